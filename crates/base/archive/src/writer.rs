//! Writing a snapshot archive.

use crate::{ArchiveError, META, Meta, STATE, SUMS, gzip::GzipWriter, tar::TarWriter};
use ring::digest::{Context, SHA256, digest};
use std::{
    io::{Read, Write},
    num::NonZeroUsize,
};

const BUFFER_BYTES: usize = 64 << 10;

/// Streams a snapshot into an archive. The state's size must be known in advance, because the size is written first.
pub struct SnapshotWriter<W: Write> {
    tar: TarWriter<GzipWriter<W>>,
    announced: u64,
    got: u64,
    meta_sum: String,
    state: Context,
}

impl<W: Write> std::fmt::Debug for SnapshotWriter<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SnapshotWriter").field("got", &self.got).finish_non_exhaustive()
    }
}

impl<W: Write> SnapshotWriter<W> {
    /// Writes the metadata; `meta.size` bytes of state must follow. `seconds` is the files' modification time, in Unix seconds.
    ///
    /// # Errors
    /// The output fails.
    pub fn begin(out: W, meta: &Meta, seconds: u64) -> Result<Self, ArchiveError> {
        Self::begin_parallel(out, meta, seconds, NonZeroUsize::MIN)
    }

    /// As [`SnapshotWriter::begin`], but compresses on `threads` threads, each with 3 MiB of buffers. The output is identical.
    ///
    /// # Errors
    /// The output fails.
    pub fn begin_parallel(
        out: W,
        meta: &Meta,
        seconds: u64,
        threads: NonZeroUsize,
    ) -> Result<Self, ArchiveError> {
        let mut tar = TarWriter::new(GzipWriter::new(out, threads).map_err(ArchiveError::Io)?, seconds);
        let json = meta.encode()?;
        tar.file(META, &json).map_err(ArchiveError::Io)?;
        tar.begin(STATE, meta.size).map_err(ArchiveError::Io)?;
        let meta_sum = hex(digest(&SHA256, &json).as_ref());
        Ok(Self { tar, announced: meta.size, got: 0, meta_sum, state: Context::new(&SHA256) })
    }

    /// Appends a chunk of the state.
    ///
    /// # Errors
    /// The state exceeds its declared size, or writing fails.
    pub fn put(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        self.got += bytes.len() as u64;
        if self.got > self.announced {
            return Err(ArchiveError::Size { announced: self.announced, got: self.got });
        }
        self.state.update(bytes);
        self.tar.put(bytes).map_err(ArchiveError::Io)
    }

    /// Writes the checksums and the trailer, and returns the output.
    ///
    /// # Errors
    /// The state is shorter than declared, or writing fails.
    pub fn finish(mut self) -> Result<W, ArchiveError> {
        if self.got != self.announced {
            return Err(ArchiveError::Size { announced: self.announced, got: self.got });
        }
        let sums = format!("{}  {META}\n{}  {STATE}\n", self.meta_sum, hex(self.state.finish().as_ref()));
        self.tar.file(SUMS, sums.as_bytes()).map_err(ArchiveError::Io)?;
        self.tar.finish().and_then(GzipWriter::finish).map_err(ArchiveError::Io)
    }
}

/// Writes a whole archive; `state` must have exactly `meta.size` bytes.
///
/// # Errors
/// The size differs, or I/O fails.
pub fn write<W: Write>(out: W, meta: &Meta, seconds: u64, mut state: impl Read) -> Result<W, ArchiveError> {
    let mut writer = SnapshotWriter::begin(out, meta, seconds)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        match state.read(&mut buffer) {
            Ok(0) => return writer.finish(),
            Ok(n) => writer.put(&buffer[..n])?,
            Err(e) if e.kind() == std::io::ErrorKind::Interrupted => {}
            Err(e) => return Err(ArchiveError::Io(e)),
        }
    }
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}
