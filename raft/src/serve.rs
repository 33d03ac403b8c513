//! Answers the requests of other servers.

use crate::{
    ServerId,
    identity::Identity,
    network::VOTE_LIMIT,
    shared::Shared,
    snapshot::Incoming,
    type_config::{C, Vote, index},
    wire::{Chunk, Envelope, Request, Response, VoteRequest, has_gap},
};
use openraft::{
    EntryPayload,
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, AppendError, SnapshotResponse, VoteResponse},
    storage::Snapshot,
    vote::RaftVote,
};
use std::{
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// Delay of a refusal for lack of space, which the leader answers by sending the same data again.
const NO_ROOM_PAUSE: Duration = Duration::from_millis(500);
/// How long a chunk of a snapshot waits for the one before it.
const CHUNK_WAIT: Duration = Duration::from_secs(30);

/// A snapshot that is being received or installed. One at a time: a newer sender replaces an older one.
pub struct Receiving {
    from: ServerId,
    vote: Vote,
    index: u64,
    stage: Stage,
}

enum Stage {
    Incoming(Incoming),
    /// All bytes are here; the sender asks again until it is done.
    Installing,
    Done(SnapshotResponse<C>),
}

impl Receiving {
    fn is(&self, from: ServerId, vote: &Vote, index: u64) -> bool {
        self.from == from && self.vote == *vote && self.index == index
    }
}

impl Shared {
    /// Answers one request. `identity` is the sender's, if it has an agreed one.
    pub(crate) async fn serve(self: &Arc<Self>, identity: Option<Identity>, envelope: Envelope) -> Response {
        if envelope.to != self.id {
            return Response::WrongServer;
        }
        let failed = |e: &dyn std::fmt::Display| Response::Failed(e.to_string());
        let refusal = self.refuse_other_cluster(envelope.from, identity, &envelope.request);
        if let Some(refusal) = refusal.or_else(|| self.refuse_for_gaps(envelope.from, &envelope.request)) {
            return refusal;
        }
        if let (Some(identity), Request::Append(_) | Request::Chunk(_)) = (identity, &envelope.request)
            && let Err(e) = self.adopt_identity(identity).await
        {
            return failed(&e);
        }
        match envelope.request {
            Request::Append(rpc) if has_gap(&rpc) => Response::Failed("entries are missing".into()),
            Request::Append(rpc) => self.append(rpc).await.unwrap_or_else(|e| failed(&e)),
            Request::Vote(rpc) => self.vote(rpc).await.unwrap_or_else(|e| failed(&e)),
            Request::PreVote(_) if !self.candidacy.is_ready() => self.no_vote(),
            Request::PreVote(rpc) => {
                let rpc = rpc.received(self.server_metrics.borrow_watched().vote);
                self.raft.pre_vote(rpc).await.map_or_else(|e| failed(&e), Response::Vote)
            }
            Request::TransferLeader(_) if self.newer.bars_from_leading() => {
                Response::Failed("its log holds what it does not understand".into())
            }
            Request::Chunk(_) if let Some(why) = self.newer.stopped() => Response::Failed(why.to_owned()),
            Request::TransferLeader(rpc) => self
                .raft
                .handle_transfer_leader(rpc)
                .await
                .map_or_else(|e| failed(&e), Response::TransferLeader),
            Request::Chunk(chunk) => {
                // In a task, because cancelling it between two steps would lose what was received.
                let (owner, (done, response)) = (self.clone(), tokio::sync::oneshot::channel());
                self.spawn(
                    "raft-chunk",
                    async move { drop(done.send(owner.chunk(envelope.from, chunk).await)) },
                );
                response.await.map_err(io::Error::other).flatten().unwrap_or_else(|e| failed(&e))
            }
            Request::ReadPoint => match self.confirm_leader().await {
                Ok(index) => Response::ReadPoint(index),
                Err(_) => Response::NotLeader(self.leader()),
            },
            Request::Applied => Response::Applied(*self.published.applied.borrow()),
            Request::Admission => self.admit(envelope.from).await,
            Request::Identify if self.is_leaving.load(Ordering::Acquire) => {
                Response::Failed("it is leaving".into())
            }
            Request::Identify => self.identify(envelope.from, None).await,
            Request::ProposeIdentity { term, identity } => {
                self.identify(envelope.from, Some((term, identity))).await
            }
            Request::Incomplete => {
                let leader = self.leader();
                if leader.as_ref().is_some_and(|(id, _)| *id == envelope.from) {
                    self.lose_past().await;
                }
                Response::NotLeader(leader)
            }
        }
    }

    fn no_vote(&self) -> Response {
        Response::Vote(VoteResponse::new(self.server_metrics.borrow_watched().vote, None, false))
    }

    async fn append(&self, rpc: AppendEntriesRequest<C>) -> io::Result<Response> {
        let bytes = || {
            let sizes = rpc.entries.iter().map(|entry| match &entry.payload {
                EntryPayload::Normal(data) => data.0.len(),
                EntryPayload::Blank | EntryPayload::Membership(_) => 0,
            });
            sizes.map(|bytes| bytes + 64).sum()
        };
        // A leader knows how far the log is committed only once it has committed an entry of its own term.
        let is_latest = rpc.leader_commit.is_some_and(|id| id.leader_id.term == rpc.vote.leader_id().term);
        self.note_leader_commit(index(rpc.leader_commit.as_ref()), is_latest);
        if !rpc.entries.is_empty() && !self.has_room_to_follow(bytes) {
            tokio::time::sleep(NO_ROOM_PAUSE).await;
            return Err(io::Error::other("its disk has no room for more entries"));
        }
        if self.newer.is_in(&rpc.entries) {
            self.candidacy.set_eligible(false);
        }
        let leader = rpc.vote.leader_id().voted_for;
        let result = self.raft.append_entries(rpc).await.map_err(io::Error::other)?;
        if !matches!(result, Err(AppendError::HigherVote(_))) {
            self.heard_from(leader);
        }
        if let Ok(Some(acknowledged)) = &result {
            self.log.entry_synced(acknowledged.index).await?;
        }
        Ok(Response::Append(result.into()))
    }

    async fn vote(&self, rpc: VoteRequest) -> io::Result<Response> {
        let rpc = rpc.received(self.server_metrics.borrow_watched().vote);
        let response = self.raft.vote(rpc).await.map_err(io::Error::other)?;
        if response.vote_granted {
            let synced = tokio::time::timeout(VOTE_LIMIT, self.log.vote_synced(response.vote));
            self.candidacy
                .hold_for(false, synced)
                .await
                .map_err(|_elapsed| io::Error::other("its disk does not store the vote"))?;
        }
        Ok(Response::Vote(response))
    }

    /// What a server answers that may lack something it acknowledged (see `disk_loss_guard.rs`); `None` when nothing stands against the
    /// request.
    fn refuse_for_gaps(self: &Arc<Self>, from: ServerId, request: &Request) -> Option<Response> {
        let committed = match request {
            Request::Append(rpc) if !self.disk_guard.accepts_entries() => rpc.leader_commit,
            Request::Chunk(chunk) if !self.disk_guard.accepts_entries() => chunk.meta.last_log_id,
            Request::Vote(_) | Request::PreVote(_) if !self.disk_guard.may_vote_for(from) => {
                self.ask_admission(from, None);
                self.refused_votes.lock().log(from, self.heard.latest());
                return Some(self.no_vote());
            }
            Request::TransferLeader(_) if !self.disk_guard.is_complete() => None,
            _ => return None,
        };
        self.ask_admission(from, committed);
        Some(Response::Failed("its disk was empty when it started, and no leader has let it in yet".into()))
    }

    async fn chunk(self: &Arc<Self>, from: ServerId, chunk: Chunk) -> io::Result<Response> {
        let mine = self.raft.metrics().borrow_watched().vote;
        if RaftVote::partial_cmp(&chunk.vote, &mine) == Some(std::cmp::Ordering::Less) {
            return Ok(Response::Snapshot(SnapshotResponse::new(mine)));
        }
        let index = index(chunk.meta.last_log_id.as_ref());
        self.heard_from(from);
        self.note_leader_commit(index, false);
        // On a hung disk, the leader's retries must not pile up.
        let mut slot = tokio::time::timeout(CHUNK_WAIT, self.receiving.lock())
            .await
            .map_err(|_elapsed| io::Error::other("its disk is still busy with the last chunk"))?;
        let mut receiving = match slot.take() {
            Some(same) if same.is(from, &chunk.vote, index) => same,
            other => {
                let (snapshots, total) = (self.snapshots.clone(), chunk.total);
                let begin = move || {
                    if let Some(Receiving { stage: Stage::Incoming(old), .. }) = other {
                        snapshots.discard(&old);
                    }
                    snapshots.check_room(total)?;
                    snapshots.receive(&format!("{from}-{index:016x}"))
                };
                let incoming = match self.on_disk(begin).await {
                    Ok(incoming) => incoming,
                    Err(error) => {
                        drop(slot);
                        tokio::time::sleep(NO_ROOM_PAUSE).await;
                        return Err(error);
                    }
                };
                Receiving { from, vote: chunk.vote, index, stage: Stage::Incoming(incoming) }
            }
        };
        let (stage, response) = match receiving.stage {
            Stage::Incoming(mut incoming) => {
                if incoming.len() == chunk.offset {
                    let (snapshots, bytes) = (self.snapshots.clone(), chunk.bytes.clone());
                    let push = move || {
                        incoming.push(&bytes).inspect_err(|_| snapshots.discard(&incoming))?;
                        Ok(incoming)
                    };
                    incoming = self.on_disk(push).await?;
                }
                let have = incoming.len();
                if have < chunk.total {
                    (Stage::Incoming(incoming), Response::ChunkNext(have))
                } else {
                    // In a task: that an answer is lost must not make the leader wait for as long as this may take.
                    let owner = self.clone();
                    let vote = chunk.vote;
                    self.tasks.spawn("raft-install", async move {
                        owner.install(from, vote, index, incoming).await;
                    });
                    (Stage::Installing, Response::ChunkNext(chunk.total))
                }
            }
            Stage::Installing => (Stage::Installing, Response::ChunkNext(chunk.total)),
            Stage::Done(response) => (Stage::Done(response.clone()), Response::Snapshot(response)),
        };
        receiving.stage = stage;
        *slot = Some(receiving);
        Ok(response)
    }

    async fn install(&self, from: ServerId, vote: Vote, index: u64, incoming: Incoming) {
        let result = async {
            let snapshots = self.snapshots.clone();
            if let Some(why) = incoming.format().map(|format| self.newer.refuses(format))? {
                snapshots.discard(&incoming);
                self.newer.stop("the snapshot of the leader", &why);
                self.candidacy.set_eligible(false);
                return Err(io::Error::other("it is newer than this server"));
            }
            let (meta, file) = self.on_disk(move || snapshots.accept(incoming)).await?;
            let snapshot = Snapshot { meta, snapshot: file };
            self.raft.install_full_snapshot(vote, snapshot).await.map_err(io::Error::other)
        };
        let result = result.await;
        let mut slot = self.receiving.lock().await;
        if slot.as_ref().is_some_and(|r| r.is(from, &vote, index)) {
            *slot = match result {
                Ok(response) => Some(Receiving { from, vote, index, stage: Stage::Done(response) }),
                Err(e) => {
                    tracing::error!(error = %e, "a snapshot from the leader could not be installed");
                    None
                }
            };
        }
    }
}
