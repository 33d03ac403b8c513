//! Delays rate limit rejections, so that a client that retries immediately cannot saturate a core.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::{sync::Semaphore, time::Instant};

/// Maximum number of concurrently delayed rejections. Further ones are sent immediately.
const HELD_MAX: usize = 4096;
/// Maximum time for which a rate limit rejection is delayed.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// Interval between delayed rejections, which spreads the clients' retries evenly.
pub const REFUSAL_INTERVAL: Duration = Duration::from_millis(10);

/// A queue that releases one rejection per [`REFUSAL_INTERVAL`], so the delay is significant only during a flood.
pub(super) struct Holds {
    longest: Duration,
    slots: Semaphore,
    /// When the most recently queued rejection will be sent.
    last: Mutex<Option<Instant>>,
}

impl Holds {
    /// Creates a queue that delays a rejection by at most `delay_max`.
    pub(super) fn new(delay_max: Duration) -> Self {
        Self { longest: HOLD_MAX.min(delay_max), slots: Semaphore::new(HELD_MAX), last: Mutex::default() }
    }

    /// Waits until this rejection may be sent. Cancel safe.
    pub(super) async fn wait(&self) {
        let Ok(_slot) = self.slots.try_acquire() else { return };
        let now = Instant::now();
        let release = {
            let mut last = self.last.lock();
            let turn = last.unwrap_or(now).max(now) + REFUSAL_INTERVAL;
            *last.insert(turn.min(now + self.longest))
        };
        tokio::time::sleep_until(release).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test(start_paused = true)]
    async fn refusals_are_spread_and_bounded_in_time_and_number() {
        let (holds, start) = (Arc::new(Holds::new(Duration::from_secs(60))), Instant::now());
        let held = (0..HELD_MAX + 2).map(|_| holds.clone()).map(|holds| async move {
            holds.wait().await;
            start.elapsed().as_millis()
        });
        let mut delays = held.collect::<tokio::task::JoinSet<_>>().join_all().await;
        delays.sort_unstable();
        assert_eq!(delays[..5], [0, 0, 10, 20, 30]);
        assert_eq!(delays.last(), Some(&1000));
        holds.wait().await;
        assert_eq!(start.elapsed(), HOLD_MAX + REFUSAL_INTERVAL, "a flood leaves no backlog");
    }
}
