//! Per-process wall clock offsets, through a small preloaded library.
//!
//! The kernel has a single wall clock (time namespaces cover only the other clocks), and setting it would affect the whole machine.
//! Programs that are statically linked or bypass libc keep the true time.

use super::preload::Library;
use anyhow::Result;
use std::path::Path;

/// The clock of one server.
#[derive(Debug)]
pub struct Clock(Library);

impl Clock {
    /// Creates a clock with no offset.
    pub(super) fn new(dir: &Path, server: &str) -> Result<Self> {
        Library::build("clock", include_str!("clock.c"), dir, server).map(Self)
    }

    pub(super) fn library(&self) -> &Library {
        &self.0
    }

    /// Sets the offset from the true time, in seconds.
    ///
    /// # Errors
    /// The control file cannot be written.
    pub fn set(&self, seconds: i64) -> Result<()> {
        self.0.set(seconds * 1_000_000_000)
    }
}
