//! Records how far the connections of one request got.

use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// The progress of one request and its redirects. Clones share it, so it can be read after the request has been cancelled.
#[derive(Clone, Default)]
pub struct DialTrace(pub(crate) Arc<Mutex<Progress>>);

#[derive(Default)]
pub(crate) struct Progress {
    /// The last connection is still resolving its name, was not allowed, or failed on this host.
    pub target_untried: bool,
    pub lookup_time: Duration,
}

impl DialTrace {
    /// Whether the result of a request that took `elapsed` reflects the target's health. A timeout is inconclusive if name lookups
    /// used at least half of it.
    pub fn is_conclusive(&self, elapsed: Duration, timeout: Duration) -> bool {
        let progress = self.0.lock();
        !progress.target_untried && (elapsed < timeout || progress.lookup_time < timeout / 2)
    }
}
