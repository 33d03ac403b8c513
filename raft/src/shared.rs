//! The state that the handle and the tasks of one server share.

use crate::{
    Peer, ServerId,
    caller::Caller,
    cluster::Cluster,
    disk_loss_guard::DiskLossGuard,
    identity::Identity,
    log_store::LogStore,
    machine::Published,
    newer::Newer,
    peer_log_state::PeerLogState,
    round_trips::RoundTrips,
    serve,
    snapshot::SnapshotDir,
    status::Heard,
    type_config::{C, Raft},
    wire::{Envelope, IDENTITY_FORMAT, Identified, Request},
};
use openraft::{async_runtime::watch::WatchReceiver, metrics::RaftServerMetrics};
use runtime::{Shutdown, Tasks, WallClock};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::{
    sync::{Semaphore, SetOnce},
    time::Instant,
};
use types::codec;

/// What the clones of a handle and its tasks share.
pub(crate) struct Shared {
    pub(crate) id: ServerId,
    pub(crate) raft: Raft,
    pub(crate) log: LogStore,
    pub(crate) published: Arc<Published>,
    pub(crate) server_metrics: openraft::type_config::alias::WatchReceiverOf<C, RaftServerMetrics<C>>,
    pub(crate) caller: Arc<Caller>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) snapshots: SnapshotDir,
    pub(crate) receiving: tokio::sync::Mutex<Option<serve::Receiving>>,
    pub(crate) heard: Heard,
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
    /// A server that cannot lead on looks for another that can.
    pub(crate) handing_over: AtomicBool,
    /// Servers with an empty disk, and when they last asked to be let in.
    pub(crate) askers: parking_lot::Mutex<BTreeMap<ServerId, Instant>>,
    pub(crate) trips: Arc<RoundTrips>,
    pub(crate) peer_logs: Arc<PeerLogState>,
    /// Ends this handle's own tasks.
    pub(crate) stop: Shutdown,
    pub(crate) tasks: Tasks,
}

impl Shared {
    /// The leader known now, with its address.
    pub(crate) fn leader(&self) -> Option<(ServerId, Peer)> {
        let metrics = self.server_metrics.borrow_watched();
        let id = metrics.current_leader?;
        Some((id, metrics.membership_config.get_node(&id)?.clone()))
    }
    /// Decodes a request, with the sender's identity if it has one.
    pub(crate) fn decode(&self, request: &[u8]) -> Result<(Option<Identity>, Envelope), String> {
        let decoded = if types::format::of_message(request) >= IDENTITY_FORMAT {
            codec::decode::<Identified>(request).map(|r| (Some(r.identity), r.envelope))
        } else {
            codec::decode(request).map(|envelope| (None, envelope))
        };
        let (identity, envelope): (_, Envelope) = decoded.map_err(|e| e.to_string())?;
        let is_about_identity = identity.is_some()
            || matches!(envelope.request, Request::Identify | Request::ProposeIdentity { .. });
        match is_about_identity.then(|| self.newer.refuses(IDENTITY_FORMAT)).flatten() {
            Some(why) => Err(why),
            None => Ok((identity, envelope)),
        }
    }
    /// Notes that the leader was heard of.
    pub(crate) fn heard_from(&self, leader: ServerId) {
        self.heard.note(leader, Instant::now());
    }
}
