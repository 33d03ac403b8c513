//! Deduplicates log lines for rejected connections.

use parking_lot::Mutex;
use std::{collections::HashMap, hash::Hash, time::Duration};
use tokio::time::Instant;

/// Minimum interval between log lines for the same peer and reason.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of tracked (peer, reason) pairs.
const REASONS_MAX: usize = 1024;

/// The time at which each (peer, reason) pair was last logged.
#[derive(Debug)]
pub struct Refusals<K>(Mutex<HashMap<(K, String), Instant>>);

impl<K> Default for Refusals<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> Refusals<K> {
    /// Records a rejection, and returns whether it should be logged.
    pub fn is_news(&self, peer: K, reason: &str) -> bool {
        let now = Instant::now();
        let key = (peer, reason.to_owned());
        let mut logged = self.0.lock();
        if logged.get(&key).is_some_and(|at| now.duration_since(*at) < LOG_INTERVAL) {
            return false;
        }
        if logged.len() >= REASONS_MAX {
            logged.retain(|_, at| now.duration_since(*at) < LOG_INTERVAL);
            if logged.len() >= REASONS_MAX {
                logged.clear();
            }
        }
        logged.insert(key, now);
        true
    }

    /// Clears a peer's history after a successful handshake, so that its next rejection is logged.
    pub fn forget(&self, peer: &K) {
        self.0.lock().retain(|(known, _), _| known != peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn logged_once_a_minute_and_when_the_reason_changes() {
        let refusals = Refusals::default();
        assert!(refusals.is_news(1, "expired"));
        assert!(!refusals.is_news(1, "expired"));
        assert!(refusals.is_news(1, "wrong authority") && refusals.is_news(2, "expired"));
        tokio::time::advance(LOG_INTERVAL).await;
        assert!(refusals.is_news(2, "expired"));
        refusals.forget(&2);
        assert!(refusals.is_news(2, "expired"));
        for peer in 0..10_000 {
            refusals.is_news(peer, "x");
        }
        assert!(refusals.0.lock().len() <= REASONS_MAX);
    }
}
