//! A slow disk for one process: a preloaded library delays its syncs.

use super::preload::Library;
use anyhow::Result;
use std::{path::Path, time::Duration};

/// Delays and counts the `fsync` and `fdatasync` calls of one server.
#[derive(Debug)]
pub struct Syncs(Library);

impl Syncs {
    pub(super) fn new(dir: &Path, server: &str) -> Result<Self> {
        Library::build("syncs", include_str!("syncs.c"), dir, server).map(Self)
    }

    pub(super) fn library(&self) -> &Library {
        &self.0
    }

    /// Sets the delay of each sync. It also applies to syncs that are already waiting.
    ///
    /// # Errors
    /// The control file cannot be written.
    pub fn delay(&self, delay: Duration) -> Result<()> {
        self.0.set(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX))
    }

    /// The number of syncs that the library has intercepted.
    ///
    /// # Errors
    /// The control file cannot be read.
    pub fn count(&self) -> Result<u64> {
        self.0.counter()
    }
}
