//! The format version that a restart would require, determined by the newest snapshot and the log entries after it.

use crate::{log_store::LogStore, snapshot::SnapshotFile};
use parking_lot::Mutex;
use std::io;

/// Determines the format version of the data on disk. Holds the newest snapshot and its last log index.
#[derive(Default)]
pub struct StoredFormat(Mutex<Option<(u64, SnapshotFile)>>);

impl StoredFormat {
    pub(crate) fn snapshot(&self, index: u64, file: &SnapshotFile) {
        let mut newest = self.0.lock();
        if newest.as_ref().is_none_or(|(known, _)| *known <= index) {
            *newest = Some((index, file.clone()));
        }
    }

    /// Returns the stored format. This reads the snapshot's header from disk.
    pub(crate) fn get(&self, log: &LogStore) -> io::Result<u8> {
        // Hold the lock while reading the log's format, so that the log cannot be purged for a newer snapshot in between.
        let newest = self.0.lock();
        let format = log.format_after(newest.as_ref().map_or(0, |(index, _)| *index));
        newest.as_ref().map_or(Ok(format), |(_, file)| Ok(format.max(file.format()?)))
    }
}
