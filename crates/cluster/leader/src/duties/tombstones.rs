//! Garbage collection of KV tombstones.

use super::{Duties, Halt};
use tokio::time::Instant;
use types::command::Command;

/// Log index samples per tombstone TTL, used to estimate the age of a tombstone.
pub(crate) const TOMBSTONE_SAMPLES: u32 = 5;

impl<R> Duties<'_, R> {
    /// Removes tombstones older than the TTL. The index of that write becomes the next sample.
    pub(crate) async fn reap_tombstones(&mut self) -> Result<(), Halt> {
        let old = |(at, _): &(Instant, u64)| at.elapsed() >= self.config.tombstone_ttl;
        let up_to = self.samples.iter().take_while(|s| old(s)).last().map(|s| s.1);
        let (index, _) = match up_to {
            Some(up_to) => self.write(Command::ReapTombstones { up_to }).await?,
            None if self.samples.len() <= 1
                && self.started.elapsed() < self.config.tombstone_ttl / TOMBSTONE_SAMPLES =>
            {
                return Ok(());
            }
            None => self.write(Command::Noop).await?,
        };
        self.samples.retain(|s| up_to.is_none_or(|up_to| s.1 > up_to));
        self.samples.push_back((Instant::now(), index));
        Ok(())
    }
}
