//! Disk measurements from the log writer.

use crate::storage::Space;
use parking_lot::Mutex;
use std::{io, path::Path, sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};

/// The latest disk measurements.
#[derive(Clone, Default, Debug)]
pub struct Reading {
    /// When the current disk operation started.
    pub busy_since: Option<Instant>,
    /// The smoothed time to write and sync a batch, and when the last one ended.
    pub sync: Option<(Duration, Instant)>,
    /// Bytes left in the current segment.
    pub room: u64,
    /// Whether the next segment is allocated.
    pub has_spare: bool,
    /// The file system's total and free space, if known.
    pub space: Option<Space>,
    /// The error that prevented preallocating the next log segment, if any.
    pub spare_error: Option<Arc<io::Error>>,
    /// The resource shortage, such as a full disk, that blocks the log writer. The writer retries until it clears.
    pub shortage: Option<Arc<io::Error>>,
    /// Set while the newest segment is unlinked. Writes to it would succeed but be lost.
    pub deletion: Option<Arc<io::Error>>,
    /// An older segment that was unlinked. It stays readable until the process exits.
    pub lost_segment: Option<Arc<Path>>,
    /// A fatal error, after which the log rejects writes until a restart.
    pub failure: Option<String>,
}

impl Reading {
    /// The error that currently blocks writes, if any.
    pub fn obstacle(&self) -> Option<&Arc<io::Error>> {
        self.deletion.as_ref().or(self.shortage.as_ref())
    }
}

/// Publishes the writer's measurements to the disk monitor.
#[derive(Default)]
pub struct Gauge {
    reading: Mutex<Reading>,
    notify: Notify,
}

impl Gauge {
    /// Returns the latest measurements.
    pub fn read(&self) -> Reading {
        self.reading.lock().clone()
    }

    /// Resolves when the log writer's state changes, ignoring sync times and free space. Only one task may wait at a time.
    pub async fn changed(&self) {
        self.notify.notified().await;
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut Reading)) {
        change(&mut self.reading.lock());
    }

    /// Like [`Self::update`], but also wakes the task that waits for changes to this gauge.
    pub(super) fn announce(&self, change: impl FnOnce(&mut Reading)) {
        self.update(change);
        self.notify.notify_one();
    }

    /// Records the start of a disk operation.
    pub(super) fn begin(&self) {
        self.reading.lock().busy_since = Some(Instant::now());
    }

    /// Records that the current batch is synced, with `room` bytes left in the segment.
    pub(super) fn synced(&self, room: u64) {
        let (mut reading, now) = (self.reading.lock(), Instant::now());
        if let Some(since) = reading.busy_since.take() {
            let mean = reading.sync.map_or(Duration::ZERO, |(mean, _)| mean);
            // Cap the sample, so that one long stall does not make the disk look slow for dozens of syncs.
            let took = (now - since).min(mean * 2 + Duration::from_secs(1));
            reading.sync = Some(((mean * 3 + took) / 4, now));
        }
        reading.room = room;
    }
}
