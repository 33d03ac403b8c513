//! Rate limits on the RPCs that a client agent sends and that a server accepts.
//!
//! A server's internal requests (leader tasks, anti-entropy) and requests between servers are exempt, so that a flood of clients
//! cannot cause a loss of leadership.
//!
//! [`RateLimits`] holds the limits from the agent's configuration, and [`ClientLimits`] the limits per source address and per token.

mod area;
mod clients;
mod hold;
mod limiter;

pub use clients::ClientLimits;
pub use hold::REFUSAL_INTERVAL;
pub use limiter::{Call, Source};

use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;
use types::{
    RequestError, Str,
    error::text::{CLIENT_RATE_LIMITED, WRITE_RATE_LIMITED},
};

/// What happens to requests beyond a limit (`limits.request_limits.mode`).
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub enum Mode {
    /// Requests are not counted against the limits.
    #[default]
    Disabled,
    /// Excess requests are logged.
    Permissive,
    /// Excess requests are rejected.
    Enforcing,
}

/// Rate limit settings, in requests per second. `None` means unlimited.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct Rates {
    /// How `read` and `write` are enforced.
    pub mode: Mode,
    /// Rate of reads that a server accepts.
    pub read: Option<f64>,
    /// Rate of writes that a server accepts.
    pub write: Option<f64>,
    /// The rate limit on a client agent's outgoing RPCs, per second (`limits.rpc_rate`).
    pub send: Option<f64>,
    /// Burst size for `send` (`limits.rpc_max_burst`).
    pub send_burst: u32,
}

#[derive(Debug)]
pub(crate) struct Bucket {
    rate: f64,
    most: f64,
    left: f64,
    filled: Option<Instant>,
}

impl Bucket {
    pub(crate) fn new(rate: f64, burst: f64) -> Self {
        // With a positive rate, the bucket must hold at least one token. With a zero rate and no burst, no request is admitted.
        let most = if rate > 0.0 { burst.max(1.0) } else { burst };
        Self { rate, most, left: most, filled: None }
    }
    fn level(&self, now: Instant) -> f64 {
        let since = self.filled.map_or(0.0, |at| now.saturating_duration_since(at).as_secs_f64());
        (self.left + since * self.rate).min(self.most)
    }
    fn is_full(&self, now: Instant) -> bool {
        self.level(now) >= self.most
    }
    /// Returns the time until a token is available, or `None` if one is available now.
    fn wait(&self, now: Instant) -> Option<Duration> {
        let missing = 1.0 - self.level(now);
        (missing > 0.0).then(|| Duration::try_from_secs_f64(missing / self.rate).unwrap_or(Duration::MAX))
    }
    pub(crate) fn take(&mut self, now: Instant) -> bool {
        self.left = self.level(now);
        // Threads read the clock before taking the lock, so `now` may be earlier than the last refill.
        self.filled = self.filled.max(Some(now));
        if self.left < 1.0 {
            return false;
        }
        self.left -= 1.0;
        true
    }
}

#[derive(Default, Debug)]
struct Buckets {
    rates: Rates,
    read: Option<Bucket>,
    write: Option<Bucket>,
    send: Option<Bucket>,
    logged_at: Option<Instant>,
}

/// An agent's configured rate limits and their token buckets.
#[derive(Default, Debug)]
pub struct RateLimits(Mutex<Buckets>);

/// Minimum interval between log messages about rejected requests.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

impl RateLimits {
    /// Applies new settings. Unchanged settings keep the current buckets.
    pub fn set(&self, rates: Rates) {
        let mut b = self.0.lock();
        if b.rates != rates {
            let own = |rate: Option<f64>| {
                rate.filter(|_| rates.mode != Mode::Disabled).map(|rate| Bucket::new(rate, rate))
            };
            let send = rates.send.map(|rate| Bucket::new(rate, f64::from(rates.send_burst)));
            *b = Buckets { rates, read: own(rates.read), write: own(rates.write), send, logged_at: None };
        }
    }

    /// Counts a request that this agent sends to the servers against `limits.rpc_rate`.
    ///
    /// # Errors
    /// The rate limit is exceeded.
    pub fn sends(&self, now: Instant) -> Result<(), RequestError> {
        match self.0.lock().send.as_mut().is_none_or(|b| b.take(now)) {
            true => Ok(()),
            false => Err(RequestError::RateLimited(Str::new_static(CLIENT_RATE_LIMITED))),
        }
    }

    /// Counts a client request that this server receives against the read or write rate limit.
    ///
    /// # Errors
    /// The rate limit is exceeded.
    pub fn takes(&self, writes: bool, now: Instant) -> Result<(), RequestError> {
        let mut b = self.0.lock();
        let bucket = if writes { &mut b.write } else { &mut b.read };
        if bucket.as_mut().is_none_or(|bucket| bucket.take(now)) {
            return Ok(());
        }
        let mode = b.rates.mode;
        if b.logged_at.is_none_or(|at| now.saturating_duration_since(at) >= LOG_INTERVAL) {
            b.logged_at = Some(now);
            let kind = if writes { "write" } else { "read" };
            tracing::warn!(
                enforced = mode == Mode::Enforcing,
                "more requests than limits.request_limits.{kind}_rate"
            );
        }
        match mode {
            Mode::Enforcing if writes => Err(RequestError::RateLimited(Str::new_static(WRITE_RATE_LIMITED))),
            Mode::Enforcing => Err(RequestError::Overloaded),
            Mode::Permissive | Mode::Disabled => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_rate_of_zero_admits_no_write() {
        let (limits, now) = (RateLimits::default(), Instant::now());
        limits.set(Rates { mode: Mode::Enforcing, write: Some(0.0), ..Rates::default() });
        assert!(limits.takes(true, now).is_err());
        assert_eq!(limits.takes(false, now), Ok(()));
    }

    #[test]
    fn a_rate_is_kept_and_modes_differ() {
        let (limits, start) = (RateLimits::default(), Instant::now());
        let rates = |mode| Rates { mode, read: Some(2.0), write: Some(1.0), ..Rates::default() };
        for _ in 0..100 {
            assert_eq!(limits.takes(true, start), Ok(()), "nothing is limited by default");
        }
        limits.set(rates(Mode::Enforcing));
        assert_eq!((limits.takes(false, start), limits.takes(false, start)), (Ok(()), Ok(())));
        assert_eq!(limits.takes(false, start), Err(RequestError::Overloaded));
        limits.set(rates(Mode::Enforcing));
        assert!(limits.takes(false, start).is_err(), "the same settings give no new tokens");
        assert_eq!(limits.takes(false, start + Duration::from_millis(500)), Ok(()));
        assert_eq!(limits.takes(true, start), Ok(()));
        assert!(
            matches!(limits.takes(true, start), Err(RequestError::RateLimited(t)) if t.contains("leader"))
        );
        limits.set(rates(Mode::Permissive));
        assert!((0..9).all(|_| limits.takes(true, start).is_ok()));
        limits.set(Rates { send: Some(1.0), send_burst: 3, ..Rates::default() });
        assert_eq!((0..9).filter(|_| limits.sends(start).is_ok()).count(), 3);
    }
}
