//! Dial backoff and per-peer rate limits. Times are relative to an arbitrary epoch.

use poll::Backoff;
use std::time::Duration;

/// Number of fast retries after reaching a follower. Behind a gateway, retrying is the only way to find the peer's leader.
const FAST_ROUNDS: u32 = 8;
const FAST_BACKOFF: Backoff = Backoff::new(Duration::from_millis(8), Duration::from_secs(2));
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(16));

/// Backoff state: counts consecutive rounds in which every address failed.
#[derive(Default, Debug)]
pub struct Retry {
    rounds: u32,
    follower_rounds: u32,
}

impl Retry {
    /// Returns the backoff after dialing has failed at every address. `jitter` (0 to 1) shortens it by up to a quarter.
    pub fn pause(&mut self, reached_follower: bool, jitter: f64) -> Duration {
        let (rounds, free, backoff) = match reached_follower {
            true => (&mut self.follower_rounds, FAST_ROUNDS, FAST_BACKOFF),
            false => (&mut self.rounds, 0, BACKOFF),
        };
        let doublings = rounds.saturating_sub(free);
        *rounds = rounds.saturating_add(1);
        backoff.nth(doublings).mul_f64(1.0 - jitter / 4.0)
    }

    /// Whether the dialer is still searching for the peer's leader, so that reaching only followers is not yet a failure.
    pub fn is_searching(&self) -> bool {
        self.follower_rounds <= 2 * FAST_ROUNDS
    }
}

/// A token bucket that delays instead of refusing.
#[derive(Clone, Debug)]
pub struct Rate {
    per_second: f64,
    burst: Duration,
    /// When the bucket is full again.
    full_at: Duration,
}

impl Rate {
    fn new(per_second: u32, burst_seconds: u64) -> Self {
        Self {
            per_second: per_second.into(),
            burst: Duration::from_secs(burst_seconds),
            full_at: Duration::ZERO,
        }
    }

    /// Takes `amount` and returns how long to wait before using it.
    pub fn take(&mut self, amount: usize, now: Duration) -> Duration {
        self.full_at = self.full_at.max(now) + Duration::from_secs_f64(amount as f64 / self.per_second);
        self.full_at.saturating_sub(now + self.burst)
    }
}

/// Minimum bytes charged per message, so that [`Rates::received_bytes`] also limits the message rate.
pub const MESSAGE_COST_MIN: usize = 2048;

/// The rate limiters of one peering. Their state persists across reconnections.
#[derive(Clone, Debug)]
pub struct Rates {
    /// Limits how often streams are opened, since each new stream triggers a full export.
    pub streams: Rate,
    /// Limits the bytes received from the peer.
    pub received_bytes: Rate,
    /// Limits the Raft writes of imports. Resources that arrive while a write is delayed are batched.
    pub writes: Rate,
    /// Limits the estimated bytes of imported rows written to Raft.
    pub written_bytes: Rate,
}

impl Default for Rates {
    fn default() -> Self {
        Self {
            streams: Rate::new(1, 10),
            received_bytes: Rate::new(64 << 20, 4),
            writes: Rate::new(100, 4),
            written_bytes: Rate::new(32 << 20, 8),
        }
    }
}
