//! Records the progress of a request's name lookups and connection attempts, to tell a local failure from an unhealthy target.

use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};

/// The progress of one request and its redirects. Clones share it, so it can be read after the request has been cancelled.
#[derive(Clone, Default)]
pub struct DialTrace(pub(crate) Arc<Mutex<Progress>>);

#[derive(Default)]
pub(crate) struct Progress {
    /// Whether the target was never dialed, because its name lookup is pending, its address is not allowed, or a local error occurred.
    pub target_untried: bool,
    pub lookup_time: Duration,
}

impl DialTrace {
    /// Whether the result of a request that took `elapsed` reflects the target's health. A timed-out request is inconclusive if name
    /// lookups took at least half of `timeout`.
    pub fn is_conclusive(&self, elapsed: Duration, timeout: Duration) -> bool {
        let progress = self.0.lock();
        !progress.target_untried && (elapsed < timeout || progress.lookup_time < timeout / 2)
    }
}
