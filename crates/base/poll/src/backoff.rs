//! Exponential backoff. Callers add their own jitter.

use std::time::Duration;

/// A delay that doubles with each failure, from `min` up to `max`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The first delay.
    pub min: Duration,
    /// The longest delay.
    pub max: Duration,
    failures: u32,
}

impl Backoff {
    /// A backoff without failures.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, failures: 0 }
    }

    /// The delay after `n` doublings, for callers that count failures themselves.
    pub fn nth(&self, n: u32) -> Duration {
        self.min.saturating_mul(2_u32.saturating_pow(n)).min(self.max)
    }

    /// The current delay.
    pub fn delay(&self) -> Duration {
        self.nth(self.failures)
    }

    /// Returns the current delay, and doubles it for the next failure.
    pub fn advance(&mut self) -> Duration {
        let delay = self.delay();
        self.failures = self.failures.saturating_add(1);
        delay
    }

    /// Returns to the first delay.
    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Resets the delay after a success, and doubles it after a failure.
    pub fn record(&mut self, succeeded: bool) {
        self.failures = if succeeded { 0 } else { self.failures.saturating_add(1) };
    }

    /// Whether there was a failure since the last reset.
    pub fn is_failing(&self) -> bool {
        self.failures > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_maximum_until_a_success() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.advance().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        for (succeeded, seconds) in [(false, 2), (false, 4), (true, 1)] {
            backoff.record(succeeded);
            assert_eq!((backoff.delay().as_secs(), backoff.is_failing()), (seconds, !succeeded));
        }
    }

    #[test]
    fn the_delay_never_overflows() {
        assert_eq!(Backoff::new(Duration::MAX / 2, Duration::MAX).nth(u32::MAX), Duration::MAX);
    }
}
