//! openraft's network over [`crate::Transport`].

mod snapshots;

use crate::{
    Peer, ServerId, TransportError,
    caller::Caller,
    candidacy::Candidacy,
    catch_up::CatchUps,
    log_store::LogStore,
    machine::Published,
    peer_log_state::PeerLogState,
    piggyback,
    round_trips::RoundTrips,
    snapshot::SnapshotFile,
    stale_stream::end_when_stale,
    transfer_limits::TransferLimits,
    type_config::{C, LogId, Vote, index},
    wire::{Request, Response, has_gap},
};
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
use std::{collections::BTreeSet, future::Future, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long a vote may take, which includes a sync on the voter. A late one still counts if its election is running.
pub(crate) const VOTE_LIMIT: Duration = Duration::from_secs(10);

/// Makes a client for each member.
#[derive(Clone)]
pub struct Network {
    pub(crate) caller: Arc<Caller>,
    pub(crate) trips: Arc<RoundTrips>,
    /// Timeout of the rare requests that need no disk, and often a new connection.
    pub(crate) request_limit: Duration,
    pub(crate) peer_logs: Arc<PeerLogState>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) log: LogStore,
    pub(crate) published: Arc<Published>,
    /// Whether disk operations run on the calling task, as in simulations.
    pub(crate) inline: bool,
    pub(crate) silent: Arc<Silent>,
    pub(crate) transfers: Arc<TransferLimits>,
    pub(crate) catch_ups: Arc<CatchUps>,
}

/// Members that did not answer the last time, so that each is logged once when it falls silent and once when it is back.
#[derive(Default)]
pub(crate) struct Silent(Mutex<BTreeSet<ServerId>>);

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
    net: Network,
    target: ServerId,
    peer: Peer,
}

impl RaftNetworkFactory<C> for Network {
    type Network = Client;

    async fn new_client(&mut self, target: ServerId, peer: &Peer) -> Client {
        Client { net: self.clone(), target, peer: peer.clone() }
    }
}

impl Client {
    async fn call(
        &self,
        action: RPCTypes,
        request: Request,
        limit: Duration,
    ) -> Result<Response, RPCError<C>> {
        let answer = self.net.caller.call(self.target, &self.peer, request, limit).await;
        self.net.silent.note(self.target, &self.peer, answer.as_ref().err());
        answer.map_err(|e| match e {
            TransportError::Unreachable(_) => RPCError::Unreachable(Unreachable::from_string(e)),
            TransportError::Timeout => RPCError::Timeout(Timeout {
                action,
                id: self.net.caller.me,
                target: self.target,
                timeout: limit,
            }),
            TransportError::Failed(_) | TransportError::Unsupported(_) => {
                RPCError::Network(NetworkError::from_string(e))
            }
        })
    }
}

impl Client {
    /// Sends entries or a chunk of a snapshot.
    async fn transfer(&self, action: RPCTypes, request: Request) -> Result<Response, RPCError<C>> {
        let (begun, transfers) = (Instant::now(), &self.net.transfers);
        let answer = self.call(action, request, transfers.of(self.target)).await;
        match &answer {
            Ok(_) => transfers.succeeded(self.target, begun.elapsed()),
            Err(RPCError::Timeout(_)) if self.net.trips.is_answering(self.target) => {
                transfers.timed_out(self.target);
            }
            Err(_) => {}
        }
        answer
    }

    /// Sends a heartbeat, and measures how long it takes.
    async fn heartbeat(&self, request: Request) -> Result<Response, RPCError<C>> {
        let begun = Instant::now();
        let answer = self.call(RPCTypes::AppendEntries, request, self.net.trips.patience(self.target)).await;
        match &answer {
            Ok(_) => self.net.trips.answered(self.target, begun.elapsed()),
            Err(RPCError::Timeout(_)) => self.net.trips.missed(self.target),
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
            Ok(upto) => self.net.peer_logs.record(self.target, vote, *upto),
            Err(AppendError::Conflict { .. }) if self.net.peer_logs.acknowledged(self.target, vote, prev) => {
                let limit = self.net.request_limit;
                let told = self.net.caller.call(self.target, &self.peer, Request::Incomplete, limit).await;
                if matches!(&told, Err(TransportError::Unsupported(_)))
                    && let Some(raft) = self.net.candidacy.raft.get()
                {
                    // One of the first release, which does not know the request: it is filled as it is.
                    let trigger = raft.trigger();
                    let allowed = trigger.allow_next_revert(&self.target, true);
                    if let Ok(Ok(Ok(()))) = tokio::time::timeout(limit, allowed).await {
                        self.net.peer_logs.forget(self.target);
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

/// The next attempt finds that the entries are gone, and sends a snapshot.
fn purged() -> RPCError<C> {
    RPCError::Network(NetworkError::from_string("the log was purged meanwhile"))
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
            return Err(purged());
        }
        // The only voter leads at once. If it forgot that, it could send its learners other entries in the same term.
        self.net.log.vote_synced(rpc.vote).await;
        let (begun, entries) = (Instant::now(), rpc.entries.len());
        let vote = rpc.vote;
        let prev = rpc.prev_log_id;
        let last = rpc.entries.last().map(|e| e.log_id).or(prev);
        let request = Request::Append(rpc);
        let answer = if entries == 0 {
            self.heartbeat(request).await
        } else {
            // On a slow link, one request could postpone the purge for minutes.
            tokio::select! {
                biased;
                () = self.net.catch_ups.overtaken(index(prev.as_ref())) => return Err(purged()),
                answer = self.transfer(RPCTypes::AppendEntries, request) => answer,
            }
        };
        match answer {
            Ok(Response::Append(r)) => {
                self.net.caller.transport.replicated(self.target, entries, begun.elapsed());
                self.compare(vote, prev, r.result(prev, last).ok_or_else(unexpected)?).await
            }
            Ok(_) => Err(unexpected()),
            Err(_) if self.net.silent.counts_as_yes(self.target) => Ok(Ok(last)),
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
        self.net.candidacy.hold_for(true, self.net.log.vote_synced(rpc.vote)).await;
        let limit = if faults::on(Fault::FixedRaftTimeouts) { self.net.request_limit } else { VOTE_LIMIT };
        let (begun, term, own_log) = (Instant::now(), rpc.vote.leader_id.term, rpc.last_log_id);
        match self.call(RPCTypes::Vote, Request::Vote(rpc.into()), limit).await {
            Ok(Response::Vote(r)) => {
                self.net.candidacy.voter_took(begun.elapsed());
                if r.last_log_id > own_log {
                    self.net.candidacy.outranked(term);
                }
                Ok(r)
            }
            Ok(_) => Err(unexpected()),
            Err(_) if self.net.silent.counts_as_yes(self.target) => Ok(yes),
            Err(e) => Err(e),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<C>,
        _option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let yes = VoteResponse::new(rpc.vote, rpc.last_log_id, true);
        match self.call(RPCTypes::Vote, Request::PreVote(rpc.into()), self.net.request_limit).await {
            Ok(Response::Vote(r)) => Ok(r),
            Ok(_) => Err(unexpected()),
            Err(_) if self.net.silent.counts_as_yes(self.target) => Ok(yes),
            Err(e) => Err(e),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<C>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        match self
            .call(RPCTypes::TransferLeader, Request::TransferLeader(rpc), self.net.request_limit)
            .await?
        {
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
