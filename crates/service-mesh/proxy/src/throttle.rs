//! Limits the log lines that traffic can cause.

use parking_lot::Mutex;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(10);

/// Holds the earliest time at which the next line may be logged.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<Duration>);

impl Throttle {
    pub(crate) fn admits(&self, now: Duration) -> bool {
        let mut next = self.0.lock();
        let is_due = now >= *next;
        if is_due {
            *next = now + INTERVAL;
        }
        is_due
    }
}
