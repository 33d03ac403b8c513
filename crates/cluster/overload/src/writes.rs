//! Bounds the work that waits in a leader's log, because every later write and every linearizable read waits for it.

use crate::{Lines, Places};
use std::{sync::Arc, time::Duration};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The estimated time to replicate and apply all admitted writes.
const QUEUED_TIME_MAX: Duration = Duration::from_millis(100);
/// Values of keys that take about that time.
const VALUE_BYTES_MAX: usize = 8 << 20;
/// The same for other requests, whose parts are decoded and indexed.
const RECORD_BYTES_MAX: usize = 2 << 20;
/// The number of small requests of unknown cost that are admitted at once.
const UNKNOWN_WRITES_MAX: u32 = 128;
/// The keys that one caller's writes may read while an agent forwards them to one datacenter.
const FORWARDED_KEYS_MAX: u32 = 512;

/// What is known of a write's cost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Write {
    /// It changes one key, so its cost follows from its size.
    Key,
    /// It may change any number of rows.
    Other,
}

impl Write {
    /// The time to count for a request of `bytes`, whose kind last took `learned`. Zero if it need not wait.
    pub(crate) fn estimate(self, bytes: usize, learned: Duration) -> Duration {
        let by_size = |max: usize| QUEUED_TIME_MAX.mul_f64(bytes.min(max) as f64 / max as f64);
        match self {
            Self::Key => by_size(VALUE_BYTES_MAX),
            Self::Other => by_size(RECORD_BYTES_MAX)
                .max(learned)
                .clamp(QUEUED_TIME_MAX / UNKNOWN_WRITES_MAX, QUEUED_TIME_MAX),
        }
    }
}

/// A write's share of the log, until it is dropped.
#[derive(Debug)]
pub struct Admitted {
    _permit: OwnedSemaphorePermit,
}

/// Only the first write of each caller waits for room, so callers alternate.
pub(crate) struct Writes {
    lines: Lines<u64>,
    micros: Arc<Semaphore>,
    forwarded: Lines<u64>,
}

impl Default for Writes {
    fn default() -> Self {
        Self {
            lines: Lines::new(1),
            forwarded: Lines::new(FORWARDED_KEYS_MAX),
            micros: Semaphore::new(QUEUED_TIME_MAX.as_micros() as usize).into(),
        }
    }
}

impl Writes {
    /// Waits for room. `estimate` is asked at the head of the line, when the writes before it have shown their cost.
    pub(crate) async fn admit(&self, caller: u64, estimate: impl FnOnce() -> Duration) -> Option<Admitted> {
        let _head = self.lines.enter(caller, 1).await;
        let permit = self.micros.clone().acquire_many_owned(estimate().as_micros() as u32).await;
        permit.ok().map(|permit| Admitted { _permit: permit })
    }

    /// Waits until the line of `hash` has room for the values of `keys`.
    pub(crate) async fn admit_forwarded(&self, hash: u64, keys: u32) -> Places<u64> {
        self.forwarded.enter(hash, keys).await
    }
}
