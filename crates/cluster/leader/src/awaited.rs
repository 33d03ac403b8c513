//! The nodes whose agents are awaited after a restore. Their lock holders cannot renew a session, so its TTL does not run.

use crate::orphans::Name;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// No session outlives this time without a renewal: twice the highest TTL.
const REMEMBERED: Duration = Duration::from_secs(2 * 86_400);

/// Each node that was awaited in this term, and when that has ended. `None` until the leader has compared the catalog with gossip.
pub(crate) struct Awaited(Mutex<Option<BTreeMap<Name, Option<Instant>>>>);

impl Awaited {
    /// Without a grace period, no node is ever awaited.
    pub(crate) fn new(grace: Duration) -> Self {
        Self(Mutex::new(grace.is_zero().then(BTreeMap::new)))
    }

    /// From `now` on, exactly `nodes` are awaited.
    pub(crate) fn set(&self, nodes: BTreeSet<Name>, now: Instant) {
        let mut all = self.0.lock();
        let all = all.get_or_insert_default();
        all.retain(|_, end| now.saturating_duration_since(*end.get_or_insert(now)) < REMEMBERED);
        all.extend(nodes.into_iter().map(|node| (node, None)));
    }

    pub(crate) fn joined(&self, node: &Name, now: Instant) {
        if let Some(end) = self.0.lock().as_mut().and_then(|all| all.get_mut(node)) {
            end.get_or_insert(now);
        }
    }

    /// The last moment at which `node` was awaited, or may have been.
    pub(crate) fn last(&self, node: &Name, now: Instant) -> Option<Instant> {
        self.0.lock().as_ref().map_or(Some(now), |all| Some(all.get(node)?.unwrap_or(now)))
    }
}
