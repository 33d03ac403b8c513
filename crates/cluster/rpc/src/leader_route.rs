//! What a client agent knows about the way of its writes to the leader.

use parking_lot::Mutex;
use std::{net::SocketAddr, sync::atomic::AtomicU32};
use tokio::{sync::Notify, time::Instant};

#[derive(Default)]
pub(crate) struct LeaderRoute {
    /// The writes since they were last counted.
    pub(crate) writes: AtomicU32,
    /// Notified when there are enough of those to look for the leader.
    pub(crate) busy: Notify,
    /// The leader, and until when it is used.
    pub(crate) leader: Mutex<Option<(SocketAddr, Instant)>>,
}
