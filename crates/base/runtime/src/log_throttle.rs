//! A rate limit for a log line that a loop would repeat.

use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(10);

/// A rate limiter that allows the first log line, and then one every ten seconds.
#[derive(Default, Debug)]
pub struct LogThrottle {
    logged_at: Option<Instant>,
}

impl LogThrottle {
    /// One that has allowed nothing yet.
    pub const fn new() -> Self {
        Self { logged_at: None }
    }

    /// Whether to log now.
    pub fn allows(&mut self) -> bool {
        let is_due = self.logged_at.is_none_or(|at| at.elapsed() >= INTERVAL);
        if is_due {
            self.logged_at = Some(Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn suppressed_lines_do_not_postpone_the_next() {
        let (mut throttle, mut allowed) = (LogThrottle::default(), Vec::new());
        for _ in 0..5 {
            allowed.push(throttle.allows());
            tokio::time::advance(INTERVAL / 2).await;
        }
        assert_eq!(allowed, [true, false, true, false, true]);
    }
}
