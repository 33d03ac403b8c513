//! Records the newest segment outside the log, so that startup can detect that the end of the log was deleted.
//!
//! The record is the name of an empty file, so it can be written on a full disk. It is updated after the segment is on disk, so it never
//! names a segment that does not exist yet. Earlier releases ignore it.

use crate::storage::Files;
use std::{io, path::PathBuf, sync::Arc};

const PREFIX: &str = "log-end-";

/// The newest segment of a log. Both fields are 0 for a log without segments.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LogEnd {
    /// The segment's number.
    pub segment: u64,
    /// The segment file's length.
    pub len: u64,
}

impl LogEnd {
    fn name(self) -> String {
        format!("{PREFIX}{:x}-{:x}", self.segment, self.len)
    }

    fn parse(name: &str) -> Option<Self> {
        let (segment, len) = name.strip_prefix(PREFIX)?.split_once('-')?;
        Some(Self {
            segment: u64::from_str_radix(segment, 16).ok()?,
            len: u64::from_str_radix(len, 16).ok()?,
        })
    }
}

/// The marker file whose name records where the Raft log ends.
#[derive(Clone)]
pub struct EndMarker {
    files: Arc<dyn Files>,
    dir: PathBuf,
}

impl EndMarker {
    /// Creates a handle for the marker in `dir`, which is separate from the WAL's segment directory.
    pub fn new(files: Arc<dyn Files>, dir: PathBuf) -> Self {
        Self { files, dir }
    }

    /// Reads the recorded end of the log. Does blocking I/O.
    ///
    /// # Errors
    /// The disk fails.
    pub fn read(&self) -> io::Result<Option<LogEnd>> {
        Ok(self.files.list(&self.dir)?.iter().filter_map(|name| LogEnd::parse(name)).max())
    }

    /// Records `end` as the end of the log. Does blocking I/O.
    ///
    /// # Errors
    /// The disk fails; the previous marker may then remain.
    pub fn write(&self, end: LogEnd) -> io::Result<()> {
        let path = self.dir.join(end.name());
        match self.read()? {
            Some(old) if old == end => return Ok(()),
            Some(old) => self.files.rename(&self.dir.join(old.name()), &path)?,
            None => drop(self.files.create(&path)?),
        }
        self.files.sync_dir(&self.dir)
    }
}
