//! What the log's writer reports about its disk.

use crate::storage::Space;
use parking_lot::Mutex;
use std::{io, path::Path, sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};

/// The last observations.
#[derive(Clone, Default, Debug)]
pub struct Reading {
    /// Since when the current disk operation runs.
    pub busy_since: Option<Instant>,
    /// The smoothed time to write and sync a batch, and when the last one ended.
    pub sync: Option<(Duration, Instant)>,
    /// Bytes left in the current segment.
    pub room: u64,
    /// Whether the next segment is allocated.
    pub has_spare: bool,
    /// The file system, if it has a known size.
    pub space: Option<Space>,
    /// Why the next segment could not be allocated.
    pub spare_error: Option<Arc<io::Error>>,
    /// What the writer waits for. It retries until that ends.
    pub shortage: Option<Arc<io::Error>>,
    /// Set while the newest segment has no name on disk. Writes to it would succeed, and be lost.
    pub deletion: Option<Arc<io::Error>>,
    /// A segment before the newest that has no name on disk. It can be read until the process ends.
    pub lost_segment: Option<Arc<Path>>,
    /// Why the log takes no more writes before a restart.
    pub failure: Option<String>,
}

impl Reading {
    /// Why the log can store nothing at the moment.
    pub fn obstacle(&self) -> Option<&Arc<io::Error>> {
        self.deletion.as_ref().or(self.shortage.as_ref())
    }
}

/// Shared by the writer and those who watch it.
#[derive(Default)]
pub struct Gauge {
    reading: Mutex<Reading>,
    news: Notify,
}

impl Gauge {
    /// The last observations.
    pub fn read(&self) -> Reading {
        self.reading.lock().clone()
    }

    /// Resolves after a change of more than times and the room in a segment. It is for one watcher.
    pub async fn changed(&self) {
        self.news.notified().await;
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Reading)) {
        change(&mut self.reading.lock());
    }

    /// As [`Self::update`], and wakes the watcher.
    pub(super) fn announce(&self, change: impl FnOnce(&mut Reading)) {
        self.update(change);
        self.news.notify_one();
    }

    /// A disk operation begins.
    pub(super) fn begin(&self) {
        self.reading.lock().busy_since = Some(Instant::now());
    }

    /// The batch that began last is on disk, and leaves `room`.
    pub(super) fn synced(&self, room: u64) {
        let (mut reading, now) = (self.reading.lock(), Instant::now());
        if let Some(since) = reading.busy_since.take() {
            let mean = reading.sync.map_or(Duration::ZERO, |(mean, _)| mean);
            // One long stall must not count as a slow disk for dozens of syncs.
            let took = (now - since).min(mean * 2 + Duration::from_secs(1));
            reading.sync = Some(((mean * 3 + took) / 4, now));
        }
        reading.room = room;
    }
}
