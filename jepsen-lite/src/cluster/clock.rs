//! Wall clocks that can be set for one process: a small library that its loader puts before the system's.
//!
//! The kernel has one wall clock for all (time namespaces cover the others alone), and setting it would hit whatever else runs
//! here. Programs that are linked statically, or read the clock without the system's library, keep the true time.

use super::preload::Library;
use anyhow::Result;
use std::path::Path;

/// The clock of one server.
#[derive(Debug)]
pub struct Clock(Library);

impl Clock {
    /// A clock that is right for now.
    pub(super) fn new(dir: &Path, server: &str) -> Result<Self> {
        Library::build("clock", include_str!("clock.c"), dir, server).map(Self)
    }

    pub(super) fn library(&self) -> &Library {
        &self.0
    }

    /// Sets it to the true time and this many seconds more.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn set(&self, seconds: i64) -> Result<()> {
        self.0.set(seconds * 1_000_000_000)
    }
}
