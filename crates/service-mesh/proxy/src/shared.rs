//! State shared by a proxy's connections: the current configuration and the drain state.

use crate::{
    budget::{Budget, Reserved},
    common::{Common, Context},
    drain::{Drain, Role},
    limits::{SourcePermit, Sources},
    observer::Refusal,
    snapshot::Snapshot,
    upstream::Cluster,
};
use arc_swap::ArcSwap;
use std::{net::SocketAddr, sync::Arc};
use tokio::sync::watch;

pub(crate) struct Shared {
    pub(crate) snapshot: ArcSwap<Snapshot>,
    /// The drains started so far. Receivers are also notified when listeners or routes change.
    pub(crate) changes: watch::Sender<Vec<Drain>>,
    pub(crate) common: Arc<Common>,
    /// The connection budget for all clients other than the sidecar's own application.
    pub(crate) public_connections: Arc<Budget>,
    /// Counts the local application's outbound connections. Shutdown swaps in a new counter, so that it can wait for only the connections
    /// that already exist.
    pub(crate) application_connections: ArcSwap<Budget>,
    sources: Arc<Sources>,
}

/// A guard that counts a downstream connection against the connection limits until dropped.
pub(crate) struct Permit {
    _budgets: [Reserved; 2],
    _source: Option<SourcePermit>,
}

impl Shared {
    pub(crate) fn new(context: Context) -> Self {
        Self {
            snapshot: ArcSwap::default(),
            changes: watch::Sender::default(),
            common: Arc::new(Common::new(context)),
            public_connections: Budget::new(usize::MAX),
            application_connections: Budget::new(usize::MAX).into(),
            sources: Arc::default(),
        }
    }

    /// Admits a new downstream connection, unless a connection limit has been reached.
    pub(crate) fn admit(&self, role: Role, client: Option<SocketAddr>) -> Result<Permit, Refusal> {
        let by_role = match role {
            Role::Upstream => self.application_connections.load().take(1),
            Role::Inbound | Role::Other => self.public_connections.take(1),
        };
        let budgets = self.common.connections.take(1).zip(by_role).ok_or(Refusal::Limit)?;
        let source = match client.zip(self.common.context.limits.connections_per_source) {
            Some((client, max)) => Some(self.sources.enter(client.ip(), max).ok_or(Refusal::SourceLimit)?),
            None => None,
        };
        Ok(Permit { _budgets: budgets.into(), _source: source })
    }

    /// Looks up a cluster in the current snapshot, falling back to `earlier`.
    pub(crate) fn cluster(&self, name: &str, earlier: Option<&Snapshot>) -> Option<Arc<Cluster>> {
        self.snapshot.load().clusters.get(name).or_else(|| earlier?.clusters.get(name)).cloned()
    }
}
