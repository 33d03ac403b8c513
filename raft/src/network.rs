//! openraft's network over [`crate::Transport`].

use crate::{
    Peer, ServerId, TransportError,
    caller::Caller,
    peer_log_state::PeerLogState,
    piggyback,
    round_trips::RoundTrips,
    snapshot::SnapshotFile,
    stale_stream::end_when_stale,
    type_config::{C, LogId, Raft, Vote},
    wire::{Chunk, Request, Response, has_gap},
};
use bytes::Bytes;
use faults::Fault;
use futures_util::{Stream, stream::BoxStream};
use openraft::{
    RPCTypes, RaftNetworkFactory, RaftNetworkV2,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use runtime::BoxFuture;
use std::{
    collections::BTreeSet,
    future::Future,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;

/// Bytes of a snapshot in one request.
const CHUNK_BYTES: usize = 512 << 10;
/// Limit for a part of a snapshot.
const CHUNK_LIMIT: Duration = Duration::from_secs(5);
/// How often the receiver is asked whether it has installed what it got.
const INSTALL_POLL: Duration = Duration::from_millis(100);
/// Limit for entries: the receiver's disk may be slow, and giving up means sending them again.
const APPEND_LIMIT: Duration = Duration::from_secs(2);

/// Makes a client for each member.
pub struct Network {
    caller: Arc<Caller>,
    trips: Arc<RoundTrips>,
    /// How long a vote is waited for.
    vote_limit: Duration,
    peer_logs: Arc<PeerLogState>,
    silent: Arc<Silent>,
    raft: Arc<OnceLock<Raft>>,
}

impl Network {
    /// A network whose patience follows `trips`. Votes are asked for once in a while and often over a new connection, so each
    /// may take `vote_limit`.
    pub(crate) fn new(
        caller: Arc<Caller>,
        trips: Arc<RoundTrips>,
        peer_logs: Arc<PeerLogState>,
        vote_limit: Duration,
    ) -> Self {
        Self { caller, trips, peer_logs, vote_limit, silent: Arc::default(), raft: Arc::default() }
    }

    /// Where the handle of the consensus that uses this network is to be put.
    pub(crate) fn handle(&self) -> Arc<OnceLock<Raft>> {
        self.raft.clone()
    }
}

/// Members that did not answer the last time, so that each is logged once when it falls silent and once when it is back.
#[derive(Default)]
struct Silent(Mutex<BTreeSet<ServerId>>);

impl Silent {
    /// The fault `quorum-off-by-one`: whether this member's silence is to be taken for a yes. That of the first is.
    fn counts_as_yes(&self, target: ServerId) -> bool {
        faults::on(Fault::QuorumOffByOne) && self.0.lock().first() == Some(&target)
    }
}

impl Silent {
    fn note(&self, target: ServerId, peer: &Peer, error: Option<&TransportError>) {
        let mut silent = self.0.lock();
        match error {
            Some(error) if silent.insert(target) => {
                tracing::warn!(server = %target, addr = %peer.addr, %error, "server does not answer");
            }
            None if silent.remove(&target) => {
                tracing::info!(server = %target, addr = %peer.addr, "server answers again");
            }
            _ => {}
        }
    }
}

/// The way to one member.
pub struct Client {
    caller: Arc<Caller>,
    target: ServerId,
    peer: Peer,
    trips: Arc<RoundTrips>,
    vote_limit: Duration,
    peer_logs: Arc<PeerLogState>,
    silent: Arc<Silent>,
    raft: Arc<OnceLock<Raft>>,
}

impl RaftNetworkFactory<C> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: ServerId, peer: &Peer) -> Client {
        Client {
            caller: self.caller.clone(),
            target,
            peer: peer.clone(),
            trips: self.trips.clone(),
            vote_limit: self.vote_limit,
            peer_logs: self.peer_logs.clone(),
            silent: self.silent.clone(),
            raft: self.raft.clone(),
        }
    }
}

impl Client {
    async fn call(
        &self,
        action: RPCTypes,
        request: Request,
        limit: Duration,
    ) -> Result<Response, RPCError<C>> {
        let answer = self.caller.call(self.target, &self.peer, request, limit).await;
        self.silent.note(self.target, &self.peer, answer.as_ref().err());
        answer.map_err(|e| match e {
            TransportError::Unreachable(_) => RPCError::Unreachable(Unreachable::from_string(e)),
            TransportError::Timeout => {
                RPCError::Timeout(Timeout { action, id: self.caller.me, target: self.target, timeout: limit })
            }
            TransportError::Failed(_) | TransportError::Unsupported(_) => {
                RPCError::Network(NetworkError::from_string(e))
            }
        })
    }
}

impl Client {
    /// Sends a heartbeat, and measures how long it takes.
    async fn heartbeat(&self, request: Request) -> Result<Response, RPCError<C>> {
        let begun = Instant::now();
        let answer = self.call(RPCTypes::AppendEntries, request, self.trips.patience(self.target)).await;
        match &answer {
            Ok(_) => self.trips.answered(self.target, begun.elapsed()),
            Err(RPCError::Timeout(_)) => self.trips.missed(self.target),
            // Nobody was there to answer late.
            Err(_) => {}
        }
        answer
    }

    /// Notes what the target says to have. One that lacks what it acknowledged is told so, and asks to be let in again.
    async fn compare(
        &self,
        vote: Vote,
        prev: Option<LogId>,
        answer: AppendResult<C>,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        match &answer {
            Ok(upto) => self.peer_logs.record(self.target, vote, *upto),
            Err(AppendError::Conflict { .. }) if self.peer_logs.acknowledged(self.target, vote, prev) => {
                let limit = self.vote_limit;
                let told = self.caller.call(self.target, &self.peer, Request::Incomplete, limit).await;
                if matches!(&told, Err(TransportError::Unsupported(_)))
                    && let Some(raft) = self.raft.get()
                {
                    // One of the first release, which does not know the request: it is filled as it is.
                    let trigger = raft.trigger();
                    let allowed = trigger.allow_next_revert(&self.target, true);
                    if let Ok(Ok(Ok(()))) = tokio::time::timeout(limit, allowed).await {
                        self.peer_logs.forget(self.target);
                    }
                }
                tracing::warn!(server = %self.target, "a server lacks what it acknowledged; it is filled again");
                // Not an answer to go by: it would be taken for a mistake of the protocol.
                return Err(RPCError::Network(NetworkError::from_string("its log went back")));
            }
            Err(_) => {}
        }
        Ok(answer)
    }
}

fn unexpected() -> RPCError<C> {
    RPCError::Network(NetworkError::from_string("an answer to another question"))
}

impl RaftNetworkV2<C> for Client {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        _option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        if has_gap(&rpc) {
            // The next attempt finds that the entries are gone, and sends a snapshot.
            return Err(RPCError::Network(NetworkError::from_string("the log was purged meanwhile")));
        }
        let (begun, entries) = (Instant::now(), rpc.entries.len());
        let vote = rpc.vote;
        let prev = rpc.prev_log_id;
        let last = rpc.entries.last().map(|e| e.log_id).or(prev);
        let request = Request::Append(rpc);
        let answer = if entries == 0 {
            self.heartbeat(request).await
        } else {
            self.call(RPCTypes::AppendEntries, request, APPEND_LIMIT).await
        };
        match answer {
            Ok(Response::Append(r)) => {
                self.caller.transport.replicated(self.target, entries, begun.elapsed());
                self.compare(vote, prev, r.result(prev, last).ok_or_else(unexpected)?).await
            }
            Ok(_) => Err(unexpected()),
            Err(_) if self.silent.counts_as_yes(self.target) => Ok(Ok(last)),
            Err(e) => Err(e),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<C>, RPCError<C>>>, RPCError<C>>>
    where
        S: Stream<Item = AppendEntriesRequest<C>> + Send + Unpin + 'static,
    {
        let requests = Box::pin(end_when_stale(requests));
        stream_append_sequential(self, Box::pin(piggyback::coalesce(requests)), option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<C>,
        _option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let yes = VoteResponse::new(rpc.vote, rpc.last_log_id, true);
        match self.call(RPCTypes::Vote, Request::Vote(rpc.into()), self.vote_limit).await {
            Ok(Response::Vote(r)) => Ok(r),
            Ok(_) => Err(unexpected()),
            Err(_) if self.silent.counts_as_yes(self.target) => Ok(yes),
            Err(e) => Err(e),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<C>,
        _option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let yes = VoteResponse::new(rpc.vote, rpc.last_log_id, true);
        match self.call(RPCTypes::Vote, Request::PreVote(rpc.into()), self.vote_limit).await {
            Ok(Response::Vote(r)) => Ok(r),
            Ok(_) => Err(unexpected()),
            Err(_) if self.silent.counts_as_yes(self.target) => Ok(yes),
            Err(e) => Err(e),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<C>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        match self.call(RPCTypes::TransferLeader, Request::TransferLeader(rpc), self.vote_limit).await? {
            Response::TransferLeader(r) => Ok(r),
            _ => Err(unexpected()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<C, SnapshotFile>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = self.send_snapshot(vote, snapshot) => result,
        }
    }
}

impl Client {
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<C, SnapshotFile>,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let file = &snapshot.snapshot;
        let mut offset = 0;
        loop {
            let bytes = file.bytes_at(offset, CHUNK_BYTES).map_err(|e| NetworkError::<C>::new(&e))?;
            let chunk = Chunk {
                vote,
                meta: snapshot.meta.clone(),
                offset,
                total: file.len,
                bytes: Bytes::from(bytes),
            };
            match self.call(RPCTypes::InstallSnapshot, Request::Chunk(chunk), CHUNK_LIMIT).await? {
                Response::Snapshot(r) => return Ok(r),
                // The receiver says where to go on: at the next part, or from the start if it lost what it had.
                Response::ChunkNext(next) if next < file.len => offset = next,
                // It has everything and is busy installing.
                Response::ChunkNext(next) if next == file.len => {
                    offset = next;
                    tokio::time::sleep(INSTALL_POLL).await;
                }
                _ => return Err(unexpected().into()),
            }
        }
    }
}
