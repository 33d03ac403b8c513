//! A streaming tar reader and writer for regular files. The `tar` crate only encodes and decodes the headers.
//!
//! `tar::Builder` is not used, because it needs a seekable output to accept data in pieces. `tar::Archive` is not used, because it accepts
//! a missing end marker and distinguishes truncation from corruption only in its error text.
//!
//! Long-name and PAX records are rejected unread, so memory use does not depend on the input.

use crate::ArchiveError;
use std::io::{self, Read, Write};
use tar::{EntryType, Header};

const BLOCK: usize = 512;
/// Longest name that fits a header's name field.
const NAME_MAX: usize = 100;
/// The permissions of every archived file: owner only, because archives hold secrets.
const MODE: u32 = 0o600;

/// A streaming writer of tar archives.
pub struct TarWriter<W: Write> {
    out: W,
    /// Unwritten bytes of the current file.
    remaining: u64,
    /// Padding after the current file.
    padding: usize,
    mtime: u64,
}

impl<W: Write> std::fmt::Debug for TarWriter<W> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TarWriter").field("remaining", &self.remaining).finish_non_exhaustive()
    }
}

impl<W: Write> TarWriter<W> {
    /// Creates a writer that gives every file the modification time `mtime`, in Unix seconds.
    pub fn new(out: W, mtime: u64) -> Self {
        Self { out, remaining: 0, padding: 0, mtime }
    }

    /// Starts a file of exactly `size` bytes, to be written with [`TarWriter::put`].
    ///
    /// # Errors
    /// The previous file is incomplete, the name is empty or too long, or writing fails.
    pub fn begin(&mut self, name: &str, size: u64) -> io::Result<()> {
        self.complete()?;
        if name.is_empty() || name.len() > NAME_MAX {
            let text = format!("a file name of {} bytes does not fit an archive", name.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.out.write_all(header(name, size, self.mtime).as_bytes())?;
        self.remaining = size;
        self.padding = usize::try_from(size % BLOCK as u64).map_or(0, |over| (BLOCK - over) % BLOCK);
        Ok(())
    }

    /// Adds bytes to the file.
    ///
    /// # Errors
    /// The declared size is exceeded, or writing fails.
    pub fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.remaining = self.remaining.checked_sub(bytes.len() as u64).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, "a file of the archive exceeds its declared size")
        })?;
        self.out.write_all(bytes)
    }

    /// Writes a complete file.
    ///
    /// # Errors
    /// As [`TarWriter::begin`].
    pub fn file(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.begin(name, bytes.len() as u64)?;
        self.put(bytes)
    }

    fn complete(&mut self) -> io::Result<()> {
        if self.remaining > 0 {
            let text = format!("a file of the archive lacks {} bytes", self.remaining);
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        }
        self.out.write_all(&[0; BLOCK][..std::mem::take(&mut self.padding)])
    }

    /// Writes the end marker and returns the output.
    ///
    /// # Errors
    /// The last file is not complete, or the output fails.
    pub fn finish(mut self) -> io::Result<W> {
        self.complete()?;
        self.out.write_all(&[0; 2 * BLOCK])?;
        Ok(self.out)
    }
}

fn header(name: &str, size: u64, mtime: u64) -> Header {
    let mut header = Header::new_ustar();
    // Copy the name directly into the header, because `set_path` would normalise it.
    header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
    header.set_entry_type(EntryType::Regular);
    header.set_mode(MODE);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(size);
    header.set_mtime(mtime);
    header.set_cksum();
    // Format the checksum as earlier releases did: six digits, NUL and a space. The `tar` crate writes seven digits and NUL.
    let checksum = &mut header.as_old_mut().cksum;
    checksum[0] = b' ';
    checksum.rotate_left(1);
    header
}

fn has_valid_checksum(header: &Header) -> bool {
    let mut expected = header.clone();
    expected.set_cksum();
    matches!((header.cksum(), expected.cksum()), (Ok(stored), Ok(computed)) if stored == computed)
}

/// A file in an archive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// File name.
    pub name: String,
    /// Size in bytes.
    pub size: u64,
}

/// A streaming reader of tar archives.
#[derive(Debug)]
pub struct TarReader<R: Read> {
    input: R,
    /// Bytes of the current file that were not read yet.
    remaining: u64,
    padding: u64,
}

impl<R: Read> TarReader<R> {
    /// A reader positioned before the first file.
    pub fn new(input: R) -> Self {
        Self { input, remaining: 0, padding: 0 }
    }

    /// Advances to the next file, skipping the rest of the current one. `None` at the end.
    ///
    /// # Errors
    /// The input is truncated or corrupt, or the entry is not a regular file.
    pub fn next_file(&mut self) -> Result<Option<Entry>, ArchiveError> {
        let skip = self.remaining + self.padding;
        self.remaining = 0;
        let skipped = io::copy(&mut self.input.by_ref().take(skip), &mut io::sink());
        if skipped.map_err(|e| ArchiveError::of_read(e, "within a file"))? != skip {
            return Err(ArchiveError::Truncated("within a file"));
        }
        let mut head = [0; BLOCK];
        self.fill(&mut head)?;
        if head == [0; BLOCK] {
            self.fill(&mut head)?;
            return Ok(None);
        }
        let header = Header::from_byte_slice(&head);
        if !has_valid_checksum(header) {
            return Err(ArchiveError::Tar("a file header has a wrong checksum".to_owned()));
        }
        let name = String::from_utf8_lossy(&header.path_bytes()).into_owned();
        if !header.entry_type().is_file() {
            return Err(ArchiveError::Tar(format!("{name:?} is not a plain file")));
        }
        let size = header
            .entry_size()
            .ok()
            .filter(|n| *n < 1 << 60)
            .ok_or_else(|| ArchiveError::Tar(format!("the size of {name:?} cannot be read")))?;
        self.remaining = size;
        self.padding = (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64;
        Ok(Some(Entry { name, size }))
    }

    fn fill(&mut self, block: &mut [u8; BLOCK]) -> Result<(), ArchiveError> {
        self.input.read_exact(block).map_err(|e| ArchiveError::of_read(e, "between two files"))
    }

    /// Returns the unread input.
    pub(crate) fn into_inner(self) -> R {
        self.input
    }
}

impl<R: Read> Read for TarReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let want = usize::try_from(self.remaining).unwrap_or(usize::MAX).min(buffer.len());
        if want == 0 {
            return Ok(0);
        }
        let got = self.input.read(&mut buffer[..want])?;
        if got == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.remaining -= got as u64;
        Ok(got)
    }
}

#[cfg(test)]
impl<W: Write> TarWriter<W> {
    /// Returns the output, even if the archive is incomplete.
    pub(crate) fn into_output(self) -> W {
        self.out
    }
}
