//! The handle that the rest of the agent holds.

use crate::{
    AdminError, BootstrapError, DiskProblem, DiskStatus, Membership, Observer, Peer, RaftConfig, RaftStatus,
    Role, ServerId, StartError, Transport,
    identity::Identity,
    proposals, reads, restore_cleanup, retention,
    shared::Shared,
    status,
    storage::Storage,
    type_config::Data,
    wire::{MALFORMED, Response},
};
use bytes::Bytes;
use catalog::Store;
use faults::Fault;
use openraft::{
    async_runtime::watch::WatchReceiver,
    errors::{ClientWriteError, InitializeError, RaftError},
    impls::ProgressResponder,
};
use runtime::{BoxFuture, RngSeed, Tasks, WallClock};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use types::{
    RequestError, codec,
    command::{Command, CommandResponse, Proposal},
    member::ClusterId,
};

/// Callers of a linearizable read that may wait at once.
const READERS_MAX: usize = 65_536;

fn enqueue<T>(queue: &mpsc::Sender<T>, item: T) -> Result<(), RequestError> {
    queue.try_send(item).map_err(|e| match e {
        mpsc::error::TrySendError::Full(_) => RequestError::Overloaded,
        mpsc::error::TrySendError::Closed(_) => RequestError::ShuttingDown,
    })
}

/// Consensus on this server. Clones share it.
///
/// Its futures are boxed, so that openraft is compiled here alone: what an `async fn` does is compiled by each crate that awaits it.
#[derive(Clone)]
pub struct RaftHandle {
    shared: Arc<Shared>,
    status: watch::Receiver<RaftStatus>,
    reads: mpsc::Sender<reads::Waiter>,
    proposals: mpsc::Sender<proposals::Queued>,
}

impl RaftHandle {
    /// Opens log and snapshot, restores the state and takes part from now on.
    ///
    /// # Errors
    /// [`StartError`] says what stands in the way and where; it never starts from a log it cannot trust.
    pub fn start(
        config: RaftConfig,
        transport: Arc<dyn Transport>,
        observer: Arc<dyn Observer>,
        clock: Arc<dyn WallClock>,
        seed: RngSeed,
        tasks: Tasks,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let storage = match &config.data_dir {
                Some(dir) if faults::on(Fault::AckBeforeFsync) => Storage {
                    files: Arc::new(crate::storage::HeldFiles::default()),
                    ..Storage::disk(dir.join("raft"))
                },
                Some(dir) => Storage::disk(dir.join("raft")),
                None => Storage::memory(),
            };
            Self::start_on(config, storage, transport, observer, clock, seed, tasks).await
        })
    }

    /// [`Self::start`] on given storage; the data directory of the configuration is not looked at.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_on(
        config: RaftConfig,
        storage: Storage,
        transport: Arc<dyn Transport>,
        observer: Arc<dyn Observer>,
        clock: Arc<dyn WallClock>,
        seed: RngSeed,
        tasks: Tasks,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let (proposals, queued) = mpsc::channel(config.proposals_max.max(1));
            let policy =
                retention::Policy { trailing: config.trailing_logs, catch_up_bytes: config.catch_up_bytes };
            let (shared, status) =
                crate::start::start(config, storage, transport, observer, clock, seed, tasks).await?;
            let shared = Arc::new(shared);
            let (reads, waiting) = mpsc::channel(READERS_MAX);
            shared.tasks.requests().spawn("raft-reads", reads::run(shared.clone(), waiting));
            crate::own_state::start(&shared);
            let candidacy = shared.candidacy.clone();
            shared.spawn("raft-candidacy", async move { candidacy.run().await });
            shared.spawn("raft-disk", crate::disk::monitor::run(shared.clone()));
            shared.spawn("raft-retention", retention::run(shared.clone(), policy));
            shared.spawn("raft-stuck", crate::stuck::watch(shared.clone()));
            shared.tasks.spawn("raft-left-out", crate::left_out::watch(shared.clone()));
            proposals::start(&shared, queued);
            let fresh = Identity::random(&mut seed.fork("cluster id"));
            shared.tasks.spawn("raft-identity", shared.clone().agree_on_identity(fresh));
            let (tx, status_rx) = watch::channel(status);
            shared.tasks.spawn("raft-status", status::run(shared.clone(), tx));
            let handle = Self { shared, status: status_rx, reads, proposals };
            let stalled = restore_cleanup::discard_stalled(handle.clone(), handle.shared.stop.clone());
            handle.shared.tasks.spawn("raft-stalled-restore", stalled);
            handle
                .shared
                .tasks
                .spawn("raft-ended-restore", restore_cleanup::purge_ended(handle.shared.clone()));
            Ok(handle)
        })
    }

    /// Whether this server belongs to a cluster: its log, vote or snapshot is not empty.
    pub fn is_initialized(&self) -> bool {
        if !self.shared.pristine_start {
            return true;
        }
        let metrics = self.shared.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_log_index.is_some() || metrics.vote.leader_id.term > 0 || metrics.snapshot.is_some()
    }

    /// Lets this server vote although its disk is empty, because it is to form a new cluster with others. Each of them needs
    /// that before [`Self::bootstrap`] is called on one. Answers false when it belongs to a cluster already.
    pub fn agree_to_bootstrap(&self) -> bool {
        let agrees = !self.is_initialized();
        if agrees {
            self.shared.begin_complete();
        }
        agrees
    }

    /// As [`Self::agree_to_bootstrap`], for a server that restarted during the first election. Returns false unless it has voted for
    /// `proposer` and knows of no committed entry. The proposer must have seen that no other member has a log.
    pub fn resume_bootstrap(&self, proposer: ServerId) -> bool {
        let has_voted = self.shared.server_metrics.borrow_watched().vote.leader_id.voted_for == proposer;
        let agrees = has_voted && self.status_now().commit == 0;
        if agrees {
            self.shared.begin_complete();
        }
        agrees
    }

    /// Whether this server holds everything that it ever acknowledged. One that started with an empty disk does not until the
    /// others have filled it; it has no vote until then.
    pub fn is_complete(&self) -> bool {
        self.shared.disk_guard.is_complete()
    }

    /// Why this server applies nothing any more: it met an entry or a snapshot that only newer programs understand.
    pub fn stopped(&self) -> Option<&str> {
        self.shared.newer.stopped()
    }

    /// Starts a new cluster with these voters. Every one of them may call it with the same set, or only one.
    ///
    /// # Errors
    /// [`BootstrapError`]; a server that ever took part in a cluster refuses.
    pub fn bootstrap(&self, voters: BTreeMap<ServerId, Peer>) -> BoxFuture<'_, Result<(), BootstrapError>> {
        Box::pin(async move {
            if !voters.contains_key(&self.shared.id) {
                return Err(BootstrapError::NotInMembers);
            }
            if self.is_initialized() {
                return Err(BootstrapError::AlreadyInitialized);
            }
            self.shared.begin_complete();
            match self.shared.raft.initialize(voters).await {
                Ok(()) => Ok(()),
                Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                    Err(BootstrapError::AlreadyInitialized)
                }
                Err(RaftError::APIError(
                    InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_),
                )) => Err(BootstrapError::NotInMembers),
                Err(RaftError::Fatal(e)) => Err(BootstrapError::Stopped(e.to_string())),
            }
        })
    }

    /// Puts `command` into the log and answers once it is applied here, with its index. Once it is handed over it runs to
    /// the end even if the future is dropped.
    ///
    /// # Errors
    /// `NotLeader`, `NoLeader`, `Overloaded`, `ShuttingDown`, `Refused`: certainly not applied. `Unknown`: leadership was lost while it was in
    /// flight, or no quorum stored it in time.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        Box::pin(async move {
            let shared = &self.shared;
            // A new leader knows the time of the log only when it has applied the earlier terms.
            let now = match shared.leader_time() {
                Some(now) => now,
                None => match timeout(shared.propose_limit, shared.wait_for_leader_time()).await {
                    Ok(now) => now.ok_or(RequestError::NotLeader)?,
                    Err(_) => return Err(RequestError::NoLeader),
                },
            };
            if let Some(why) = shared.published.restores.refusal(&command, || self.state()) {
                return Err(RequestError::Refused(why));
            }
            let Some(_in_flight) = shared.writes.enter() else { return Err(RequestError::NotLeader) };
            let Ok(_permit) = shared.proposals.try_acquire() else { return Err(RequestError::Overloaded) };
            let proposal = Proposal { proposed_at_ms: shared.clock.stamp(&command, now), command };
            let bytes = proposal.encode().map_err(|e| RequestError::Malformed(e.to_string().into()))?;
            // What this server could not apply itself would end its leadership.
            if let Some(why) = shared.newer.refuses(types::format::of_message(&bytes)) {
                return Err(RequestError::Refused(format!("this {why}; nothing was changed").into()));
            }
            if let Some(why) = shared.disk_refusal(&proposal.command, bytes.len()) {
                return Err(RequestError::Refused(why));
            }
            let (responder, mut committed, answer) = ProgressResponder::new();
            let mut answer = shared.relay.wait(answer);
            enqueue(&self.proposals, (Data(bytes.into()), responder))?;
            let outcome = loop {
                let outcome = timeout(shared.propose_limit, &mut answer).await;
                // The limit is for reaching a quorum. A committed entry will be applied, however long that takes, and the only
                // voter needs nobody else to commit.
                if outcome.is_err() && committed.try_recv().is_ok() {
                    break Ok(answer.await);
                }
                if outcome.is_ok() || shared.read_point_now().is_none() {
                    break outcome;
                }
            };
            match outcome {
                Ok(Ok(Ok(done))) => Ok((done.log_id.index, done.data)),
                Ok(Ok(Err(ClientWriteError::ForwardToLeader(_)))) => Err(RequestError::NotLeader),
                // Discarded on a change of leader, consensus ended, or no answer in time: it may be in the log of others.
                Ok(Ok(Err(_)) | Err(_)) | Err(_) => Err(RequestError::Unknown),
            }
        })
    }

    /// Whether less than a sixteenth of the room for waiting proposals is left.
    pub fn is_congested(&self) -> bool {
        self.shared.proposals.available_permits() < self.proposals.max_capacity() / 16
    }

    /// How long this server took to apply the entry at `index`. Zero if that was quick, or long ago.
    pub fn apply_time(&self, index: u64) -> Duration {
        self.shared.published.apply_times.of(index)
    }

    /// Whether `command` would make the state larger. Deletions and changes of health or access do not count.
    pub fn adds_data(&self, command: &Command) -> bool {
        crate::disk::writes::adds_data(command, &self.state())
    }

    /// The format that a program must understand to start on this server's data.
    ///
    /// # Errors
    /// The header of the newest snapshot cannot be read.
    pub fn stored_format(&self) -> std::io::Result<u8> {
        self.shared.published.stored_format.get(&self.shared.log)
    }

    /// An index such that the local state, which has applied it when this answers, reflects every write that was
    /// acknowledged anywhere before the call. Callers share rounds of confirmation. On a follower it asks the leader.
    ///
    /// # Errors
    /// `NoLeader` when none is known or it could not confirm that it still leads.
    pub async fn read_point(&self) -> Result<u64, RequestError> {
        if let Some(index) = self.shared.read_point_now() {
            return Ok(index);
        }
        let (tx, rx) = oneshot::channel();
        enqueue(&self.reads, tx)?;
        rx.await.unwrap_or(Err(RequestError::ShuttingDown))
    }

    /// [`Self::read_point`] without waiting, where no confirmation is needed (the leader that is the only voter).
    pub fn read_point_now(&self) -> Option<u64> {
        self.shared.read_point_now()
    }

    /// Whether this server leads and has applied an entry of its own term, and so all that was acknowledged before it led.
    pub fn has_taken_over(&self) -> bool {
        self.shared.has_taken_over()
    }

    /// Waits until `index` is applied and published here; false if consensus ended before.
    pub fn wait_applied(&self, index: u64) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.shared.wait_applied(index).await })
    }

    /// The newest published state.
    pub fn state(&self) -> Arc<Store> {
        self.shared.published.store.load_full()
    }

    /// State of consensus. Receivers are woken when role, term, leader or members change. Indexes and times may
    /// lag by some milliseconds; [`Self::status_now`] has the current ones.
    pub fn status(&self) -> watch::Receiver<RaftStatus> {
        self.status.clone()
    }

    /// State of consensus now.
    pub fn status_now(&self) -> RaftStatus {
        let published = self.status.borrow().clone();
        // After a panic, openraft's metrics keep the last role.
        if published.role == Role::Stopped { published } else { status::update(&self.shared, &published) }
    }

    /// Time since a leader was last heard from; `None` if none was since the start. On a leader that has taken over it is zero, or
    /// the time since a quorum last answered if that is overdue. While the disk keeps this server from following, or no other leader is
    /// heard, it is at least the time by which this server lags.
    pub fn since_leader_contact(&self) -> Option<Duration> {
        status::since_leader_contact(&self.shared, &self.status.borrow())
    }

    /// Whether a leader goes on while this server lags by seconds, or has not caught up with it since the start.
    pub fn is_stalled(&self) -> bool {
        status::is_stalled(&self.shared)
    }

    /// Whether the published state is one that the cluster has had while this server belonged to it. A server that starts without
    /// data has none until it has caught up with a leader.
    pub fn has_state(&self) -> bool {
        self.shared.has_state()
    }

    /// Waits until [`Self::has_state`] is true.
    pub async fn wait_for_state(&self) {
        self.shared.has_state.wait().await;
    }

    /// This server's id.
    pub fn id(&self) -> ServerId {
        self.shared.id
    }

    /// The ID of this server's cluster. It is set once, when all members have agreed on it.
    pub fn cluster_id(&self) -> watch::Receiver<Option<ClusterId>> {
        self.shared.cluster.id.subscribe()
    }

    /// The identity of this server's log, once [`Self::cluster_id`] is set.
    pub fn identity(&self) -> Option<Identity> {
        self.shared.cluster.agreed()
    }

    /// Another server has `identity`. If that comes from a recovery that left this server out, the agent ends.
    pub fn hear_of(&self, identity: Identity) {
        self.shared.cluster.hear_of(identity);
    }

    /// The state of this server's disk. Receivers are woken when its problem changes.
    pub fn disk(&self) -> watch::Receiver<DiskStatus> {
        self.shared.disks.own.subscribe()
    }

    /// The bytes of the log that this leader keeps only for followers that are catching up.
    pub fn retained_bytes(&self) -> u64 {
        self.shared.catch_ups.retained_bytes()
    }

    /// Sets the problems that the other live servers report. A leader refuses writes that no majority could store.
    pub fn set_peer_disks(&self, problems: BTreeMap<ServerId, DiskProblem>) {
        self.shared.disks.set_peers(problems);
    }

    /// How often this server and one of another cluster have refused each other.
    pub fn cluster_refusals(&self) -> u64 {
        self.shared.cluster.refusals.load(Ordering::Relaxed)
    }

    /// Answers a request that another server sent through its [`Transport`].
    pub fn handle(&self, request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            let response = match self.shared.decode(&request) {
                Ok((identity, envelope)) => self.shared.serve(identity, envelope).await,
                Err(e) => Response::Failed(format!("{MALFORMED}: {e}")),
            };
            match codec::encode(&response) {
                Ok(bytes) => bytes.into(),
                Err(e) => {
                    tracing::error!(error = %e, "an answer to another server cannot be encoded");
                    Bytes::new()
                }
            }
        })
    }

    /// The members.
    pub fn membership(&self) -> Arc<Membership> {
        self.status.borrow().membership.clone()
    }

    /// Whether `server` is a voter, and its promotion is complete. Until the last step of a promotion is committed, an election may still
    /// need a majority of the earlier voters, so the new one does not raise the failure tolerance.
    pub fn has_committed_vote(&self, server: &crate::Server) -> bool {
        let metrics = self.shared.server_metrics.borrow_watched();
        let committed = metrics.committed_membership_config.get_joint_config();
        server.voter && committed.iter().all(|voters| voters.contains(&server.id))
    }

    /// Adds a server that receives the log without voting, or changes name and address of a member. A new server must
    /// answer, and hold no other cluster's log.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn add_learner(&self, id: ServerId, peer: Peer) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { self.shared.add_learner(id, peer).await })
    }

    /// Lets a learner vote.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn promote(&self, id: ServerId) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { self.shared.promote(id).await })
    }

    /// Takes a voter's vote away; it keeps receiving the log.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn demote(&self, id: ServerId) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { self.shared.demote(id).await })
    }

    /// Refuses to be added from now on. Gossip lists a server that leaves as alive for seconds after its removal, and it would get a vote again.
    pub fn begin_leave(&self) {
        self.shared.is_leaving.store(true, Ordering::Release);
    }

    /// Removes a member. A leader that is asked to remove itself hands leadership over and answers `NotLeader`: ask the
    /// next one.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn remove(&self, id: ServerId) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { self.shared.remove(id).await })
    }

    /// Hands leadership to `to`, or to the voter that is furthest, and waits until another server leads. The proposals in flight
    /// complete first, and later ones get `NotLeader`.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn transfer_leader(&self, to: Option<ServerId>) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(async move { self.shared.transfer_leader(to).await })
    }

    /// Makes a snapshot now; answers the index it covers once it is on disk.
    ///
    /// # Errors
    /// [`AdminError`].
    pub fn trigger_snapshot(&self) -> BoxFuture<'_, Result<u64, AdminError>> {
        Box::pin(async move { self.shared.trigger_snapshot().await })
    }

    /// The transport saw the connection to `id` break. If that is the leader, an election follows as soon as its lease
    /// ends, without the random wait; a leader that is alive is not disturbed.
    pub fn hint_unreachable(&self, id: ServerId) {
        crate::admin::hint_unreachable(&self.shared, id);
    }

    /// Stops taking part. The log is flushed and closed when this answers.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.shared.stop.trigger();
            if let Err(e) = self.shared.raft.shutdown().await {
                tracing::warn!(error = %e, "consensus did not end in order");
            }
            self.shared.log.close().await;
        })
    }
}

/// The time in which the deadlines of keys and lock delays are stored. It may differ from wall time.
impl WallClock for RaftHandle {
    fn unix_ms(&self) -> u64 {
        self.shared.leader_time().unwrap_or_else(|| self.shared.clock.now())
    }
}
