//! Replication status, for metrics and the API.

use crate::replicate::Kind;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc};
use tokio::time::Instant;
use types::Str;

/// The replication status of one kind of data.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct Replication {
    /// The primary's index up to which this datacenter is in sync.
    pub index: u64,
    /// Time of the last success.
    pub succeeded: Option<Instant>,
    /// Time of the last failure.
    pub failed: Option<Instant>,
    /// The most recent error.
    pub last_error: Str,
    /// Consecutive failures.
    pub failures: u32,
}

impl Replication {
    /// Whether the most recent replication attempt succeeded.
    pub fn is_healthy(&self) -> bool {
        self.succeeded.is_some() && self.failures == 0
    }
}

/// The replication status by kind, shared between clones. Empty unless this server leads a secondary datacenter.
#[derive(Clone, Default, Debug)]
pub struct Status {
    kinds: Arc<Mutex<BTreeMap<Kind, Replication>>>,
    hold: Arc<Mutex<Option<Str>>>,
}

impl Status {
    /// Returns the current status of each kind.
    pub fn all(&self) -> Vec<(Kind, Replication)> {
        self.kinds.lock().iter().map(|(k, r)| (*k, r.clone())).collect()
    }

    /// Why deletions are held, if they are.
    pub fn hold(&self) -> Option<Str> {
        self.hold.lock().clone()
    }

    pub(crate) fn replace_hold(&self, reason: Option<Str>) -> Option<Str> {
        std::mem::replace(&mut self.hold.lock(), reason)
    }

    pub(crate) fn clear(&self) {
        self.replace_hold(None);
        self.kinds.lock().clear();
    }

    pub(crate) fn set(&self, kind: Kind, replication: Replication) {
        self.kinds.lock().insert(kind, replication);
    }

    /// Records a success. Returns whether the previous attempt had failed.
    pub(crate) fn succeeded(&self, kind: Kind, index: u64) -> bool {
        let mut all = self.kinds.lock();
        let one = all.entry(kind).or_default();
        (one.index, one.succeeded) = (index, Some(Instant::now()));
        std::mem::take(&mut one.failures) > 0
    }

    /// Records a failure, and returns the number of consecutive failures.
    pub(crate) fn failed(&self, kind: Kind, error: Str) -> u32 {
        let mut all = self.kinds.lock();
        let one = all.entry(kind).or_default();
        (one.failed, one.last_error) = (Some(Instant::now()), error);
        one.failures = one.failures.saturating_add(1);
        one.failures
    }
}
