//! What the connections of one proxy share: its current plans, and whether it drains.

use crate::{
    common::{Common, Context},
    snapshot::Snapshot,
    upstream::Cluster,
};
use arc_swap::ArcSwap;
use proxy_plan::Direction;
use std::sync::Arc;
use tokio::sync::watch;

/// How a proxy prepares to exit. HTTP clients are asked to close their connections.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Drain {
    /// Only the inbound listeners are drained.
    pub inbound_only: bool,
    /// Drained listeners are closed.
    pub stop_accepting: bool,
}

impl Drain {
    pub(crate) fn covers(self, direction: Option<Direction>) -> bool {
        !self.inbound_only || direction == Some(Direction::Inbound)
    }
}

pub(crate) struct Shared {
    pub(crate) snapshot: ArcSwap<Snapshot>,
    /// The drains so far. It also changes with the listeners and routes.
    pub(crate) changes: watch::Sender<Vec<Drain>>,
    pub(crate) common: Arc<Common>,
}

impl Shared {
    pub(crate) fn new(context: Context) -> Self {
        Self {
            snapshot: ArcSwap::default(),
            changes: watch::Sender::default(),
            common: Arc::new(Common::new(context)),
        }
    }

    /// The cluster of this name, or else the one in an earlier snapshot.
    pub(crate) fn cluster(&self, name: &str, earlier: Option<&Snapshot>) -> Option<Arc<Cluster>> {
        self.snapshot.load().clusters.get(name).or_else(|| earlier?.clusters.get(name)).cloned()
    }
}
