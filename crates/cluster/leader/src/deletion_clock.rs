//! The time by which the leader deletes what expires in wall time: tokens, and versions in the KV history.
//!
//! A deletion cannot be undone, so a forward step of the wall clock counts only once it has lasted. Meanwhile the time advances with the
//! monotonic clock. The log clock cannot serve here: after an outage it may stay behind wall time for good.

use runtime::WallClock;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A larger gain of the wall clock on the monotonic clock, between two readings, is a step.
const STEP_MS: u64 = 2000;
/// How long a forward step must last. An operator has this long to correct a wrong clock.
const STEP_HOLD: Duration = Duration::from_secs(15 * 60);

pub(crate) struct DeletionClock {
    wall: Arc<dyn WallClock>,
    /// The last wall time that was accepted, and when it was read.
    accepted: (u64, Instant),
    /// When the current forward step was first seen.
    stepped_at: Option<Instant>,
}

impl DeletionClock {
    pub(crate) fn new(wall: Arc<dyn WallClock>) -> Self {
        Self { accepted: (wall.unix_ms(), Instant::now()), stepped_at: None, wall }
    }

    /// The time in Unix milliseconds. It is never ahead of the wall clock.
    pub(crate) fn now_ms(&mut self) -> u64 {
        let (wall_ms, now) = (self.wall.unix_ms(), Instant::now());
        let (accepted_ms, accepted_at) = self.accepted;
        let expected_ms = accepted_ms.saturating_add((now - accepted_at).as_millis() as u64);
        let is_ahead = wall_ms.saturating_sub(expected_ms) > STEP_MS;
        if is_ahead && now - *self.stepped_at.get_or_insert(now) < STEP_HOLD {
            return expected_ms;
        }
        (self.accepted, self.stepped_at) = ((wall_ms, now), None);
        wall_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering};

    struct Settable(AtomicU64);

    impl WallClock for Settable {
        fn unix_ms(&self) -> u64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_forward_step_counts_only_once_it_has_lasted() {
        const MINUTE: u64 = 60_000;
        let wall = Arc::new(Settable(AtomicU64::new(100 * MINUTE)));
        let mut clock = DeletionClock::new(wall.clone());
        // The minutes that pass, what the wall clock then shows, and the expected time.
        for (passed, shown, expected) in [
            (1, 101, 101),
            (1, 162, 102),
            (10, 172, 112),
            (1, 113, 113),
            (1, 174, 114),
            (14, 188, 128),
            (1, 189, 189),
            (1, 50, 50),
        ] {
            tokio::time::advance(Duration::from_millis(passed * MINUTE)).await;
            wall.0.store(shown * MINUTE, Ordering::Relaxed);
            assert_eq!(clock.now_ms(), expected * MINUTE, "at minute {shown} of the wall clock");
        }
    }
}
