//! Validating a snapshot while it is received, without building its state.

use super::{SnapshotError, frames::Frames};
use std::io::{self, Write};

/// A writer that validates a snapshot while forwarding it to `out`. It fails at the first bad header, checksum or record.
pub struct Verifier<W> {
    out: W,
    frames: Frames,
}

impl<W> Verifier<W> {
    /// A verifier at the start of a snapshot.
    pub fn new(out: W) -> Self {
        Self { out, frames: Frames::default() }
    }

    /// Ends the input and returns the writer.
    ///
    /// # Errors
    /// The snapshot is incomplete.
    pub fn finish(self) -> Result<W, SnapshotError> {
        self.frames.finish().map(|()| self.out)
    }
}

impl<W: Write> Write for Verifier<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.frames.feed(bytes, &mut |_, _| Ok(())).map_err(io::Error::other)?;
        self.out.write_all(bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}
