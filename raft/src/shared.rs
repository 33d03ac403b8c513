//! The state shared by a server's `RaftHandle` and its background tasks.

use crate::{
    Peer, ServerId,
    caller::Caller,
    candidacy::Candidacy,
    catch_up::CatchUps,
    cluster::Cluster,
    disk::Disks,
    disk_loss_guard::DiskLossGuard,
    identity::Identity,
    lag::Lag,
    log_clock::LogClock,
    log_store::LogStore,
    machine::{Published, Raft},
    newer::Newer,
    peer_log_state::PeerLogState,
    refused_votes::RefusedVotes,
    round_trips::RoundTrips,
    serve,
    snapshot::SnapshotDir,
    status::Heard,
    storage::blocking,
    type_config::C,
    wire::{Envelope, IDENTITY_FORMAT, Identified, Request},
    write_gate::WriteGate,
};
use openraft::{RaftMetrics, ServerState, async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics};
use runtime::{Shutdown, Tasks};
use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SetOnce, watch},
    time::Instant,
};
use types::codec;

/// State shared by all clones of a handle and its tasks.
pub(crate) struct Shared {
    pub(crate) id: ServerId,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) published: Arc<Published>,
    pub(crate) server_metrics: openraft::type_config::alias::WatchReceiverOf<C, RaftServerMetrics<C>>,
    pub(crate) caller: Arc<Caller>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) clock: Arc<LogClock>,
    pub(crate) candidacy: Arc<Candidacy>,
    pub(crate) disks: Disks,
    pub(crate) catch_ups: Arc<CatchUps>,
    /// The highest index that was passed to [`Self::request_purge`].
    pub(crate) purge_requests: watch::Sender<u64>,
    pub(crate) writes: WriteGate,
    /// The log index that each server must reach before it may vote, for the servers that this leader admitted after they started with an
    /// empty disk.
    pub(crate) admitted_until: parking_lot::Mutex<BTreeMap<ServerId, u64>>,
    pub(crate) refused_votes: parking_lot::Mutex<RefusedVotes>,
    pub(crate) snapshots: SnapshotDir,
    pub(crate) receiving: tokio::sync::Mutex<Option<serve::Receiving>>,
    pub(crate) heard: Heard,
    pub(crate) lag: parking_lot::Mutex<Lag>,
    /// See [`crate::RaftHandle::has_state`].
    pub(crate) has_state: SetOnce<()>,
    pub(crate) proposals: Semaphore,
    pub(crate) propose_limit: Duration,
    pub(crate) read_limit: Duration,
    pub(crate) confirm_limit: Duration,
    pub(crate) lease: Duration,
    pub(crate) inline: bool,
    pub(crate) pristine_start: bool,
    pub(crate) disk_guard: DiskLossGuard,
    pub(crate) newer: Arc<Newer>,
    /// Set while this server, which cannot continue as leader, is transferring leadership.
    pub(crate) handing_over: AtomicBool,
    /// Whether this server is about to leave, and so may not be added again.
    pub(crate) is_leaving: AtomicBool,
    /// The servers that have asked to be admitted to replication after starting with an empty disk, and when each last asked.
    pub(crate) askers: parking_lot::Mutex<BTreeMap<ServerId, Instant>>,
    pub(crate) trips: Arc<RoundTrips>,
    pub(crate) peer_logs: Arc<PeerLogState>,
    /// The shutdown signal for this Raft instance's background tasks.
    pub(crate) stop: Shutdown,
    pub(crate) tasks: Tasks,
    /// Wakes the proposers of a batch together.
    pub(crate) relay: runtime::Relay,
}

impl Shared {
    /// The leader known now, with its address.
    pub(crate) fn leader(&self) -> Option<(ServerId, Peer)> {
        let metrics = self.server_metrics.borrow_watched();
        let id = metrics.current_leader?;
        Some((id, metrics.membership_config.get_node(&id)?.clone()))
    }
    pub(crate) fn decode(&self, request: &[u8]) -> Result<(Option<Identity>, Envelope), String> {
        let decoded = if types::format::of_message(request) >= IDENTITY_FORMAT {
            codec::decode::<Identified>(request).map(|r| (Some(r.identity), r.envelope))
        } else {
            codec::decode(request).map(|envelope| (None, envelope))
        };
        let (identity, envelope): (_, Envelope) = decoded.map_err(|e| e.to_string())?;
        let is_about_identity = identity.is_some()
            || matches!(envelope.request, Request::Identify | Request::ProposeIdentity { .. });
        match is_about_identity.then(|| self.newer.refuses(envelope.request.identified_format())).flatten() {
            Some(why) => Err(why),
            None => Ok((identity, envelope)),
        }
    }
    /// Whether `member` has answered this leader recently.
    pub(crate) fn is_answering(&self, metrics: &RaftMetrics<C>, member: ServerId) -> bool {
        let contact = metrics.heartbeat.as_ref().and_then(|all| *all.get(&member)?);
        contact.is_some_and(|at| openraft::Instant::elapsed(&*at) < self.confirm_limit)
    }
    pub(crate) fn heard_from(&self, leader: ServerId) {
        self.heard.note(leader, Instant::now());
        self.candidacy.settle();
    }
    pub(crate) fn note_leader_commit(&self, index: u64, is_latest: bool) {
        let applied = *self.published.applied.borrow();
        self.lag.lock().note(index, is_latest, applied, Instant::now());
    }
    /// Runs blocking file operations.
    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        act: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        blocking(self.inline, act).await
    }
    /// Spawns `task`, which is cancelled when Raft or the agent shuts down.
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.stop.clone();
        self.tasks.spawn_cancellable(name, async move {
            stop.race(task).await;
        });
    }
    /// The current time on the log clock, if this server is the leader and has applied all entries from earlier terms.
    pub(crate) fn leader_time(&self) -> Option<u64> {
        let term = self.published.applied_term.load(Ordering::Acquire);
        let leads = {
            let metrics = self.server_metrics.borrow_watched();
            metrics.state == ServerState::Leader && metrics.vote.leader_id.term == term
        };
        leads.then(|| self.clock.lead(term, || self.published.store.load().last_deadline()))
    }
    pub(crate) async fn wait_for_leader_time(&self) -> Option<u64> {
        let (mut metrics, mut applied) = (self.server_metrics.clone(), self.published.applied.subscribe());
        while metrics.borrow_watched().current_leader == Some(self.id) {
            if let Some(now) = self.leader_time() {
                return Some(now);
            }
            tokio::select! {
                biased;
                changed = metrics.changed() => changed.ok()?,
                changed = applied.changed() => changed.ok()?,
            }
        }
        None
    }
}
