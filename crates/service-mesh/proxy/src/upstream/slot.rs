//! Counts the connections to an endpoint.

use crate::stats::{ClusterStats, Counter, Gauge};
use std::sync::Arc;
use tokio::sync::Notify;

/// The counters that all connections to one endpoint share. They are separate from the connection pool, so that removing the endpoint drops
/// the pool and closes its connections.
#[derive(Default)]
pub(super) struct Load {
    pub(super) connections: Gauge,
    /// Requests and TCP connections in flight.
    pub(super) active: Gauge,
    pub(super) total: Counter,
    /// Wakes a request that waits for a connection.
    pub(super) freed: Notify,
}

/// Counts an upstream connection until it is dropped.
pub(crate) struct Slot {
    pub(super) stats: Arc<ClusterStats>,
    pub(super) load: Arc<Load>,
    pub(super) is_tcp: bool,
}

impl Slot {
    pub(crate) fn count(&self, received: usize, sent: usize) {
        match sent {
            0 => self.stats.received.add(received),
            _ => self.stats.sent.add(sent),
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.stats.open.lower();
        self.load.connections.lower();
        if self.is_tcp {
            self.load.active.lower();
        }
        self.load.freed.notify_one();
    }
}
