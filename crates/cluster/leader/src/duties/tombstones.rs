//! Garbage collection of KV tombstones.

use super::{Duties, Halt};
use parking_lot::Mutex;
use std::{collections::VecDeque, convert::Infallible, time::Duration};
use tokio::time::{Instant, sleep};
use types::command::Command;

/// How many times per tombstone TTL the Raft index is sampled. The samples are used to estimate a tombstone's age from its index.
pub(crate) const TOMBSTONE_SAMPLES: u32 = 5;

/// Samples of when log indexes were applied. Followers also sample, so that frequent leader changes do not prevent tombstone GC.
pub(crate) struct IndexAges {
    ttl: Duration,
    /// Samples of the Raft index with the time at which each was taken, oldest first.
    samples: Mutex<VecDeque<(Instant, u64)>>,
}

impl IndexAges {
    pub(crate) fn new(ttl: Duration) -> Self {
        Self { ttl, samples: Mutex::default() }
    }

    pub(crate) async fn sample(&self, applied_index: impl Fn() -> u64) -> Infallible {
        loop {
            sleep((self.ttl / TOMBSTONE_SAMPLES).max(Duration::from_millis(1))).await;
            let mut samples = self.samples.lock();
            samples.push_back((Instant::now(), applied_index()));
            if samples.get(1).is_some_and(|(at, _)| at.elapsed() >= self.ttl) {
                samples.pop_front();
            }
        }
    }

    /// Returns the highest sampled Raft index that is older than the tombstone TTL.
    fn expired(&self) -> Option<u64> {
        self.samples.lock().iter().rfind(|(at, _)| at.elapsed() >= self.ttl).map(|(_, index)| *index)
    }
}

impl<R> Duties<'_, R> {
    /// Removes tombstones older than the TTL.
    pub(crate) async fn reap_tombstones(&mut self) -> Result<(), Halt> {
        if let Some(up_to) = self.index_ages.expired() {
            self.write(Command::ReapTombstones { up_to }).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_index_expires_after_the_ttl_and_few_samples_are_kept() {
        let (ages, start) = (IndexAges::new(Duration::from_secs(100)), Instant::now());
        let check = async {
            for (second, expired) in [(119, None), (121, Some(20)), (1001, Some(900))] {
                tokio::time::sleep_until(start + Duration::from_secs(second)).await;
                assert_eq!(ages.expired(), expired);
            }
        };
        tokio::select! {
            _ = ages.sample(|| start.elapsed().as_secs()) => {}
            () = check => {}
        }
        assert_eq!(ages.samples.lock().len(), 6);
    }
}
