//! Reading and verifying a snapshot archive.

use crate::{ArchiveError, META, Meta, STATE, SUMS, gzip::GzipReader, tar::TarReader, writer::hex};
use ring::digest::{Context, SHA256, digest};
use std::io::{self, BufRead, BufReader, Read, Write};

/// Maximum size of the metadata, enough for a thousand servers.
const META_BYTES_MAX: u64 = 1 << 20;
/// Maximum size of the checksum list.
const SUMS_BYTES_MAX: u64 = 64 << 10;
/// Maximum padding after the last file; `tar` pads to 10 KiB by default.
const PADDING_BYTES_MAX: u64 = 4 << 20;
const BUFFER_BYTES: usize = 256 << 10;

/// Size limits for reading an archive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum size of the uncompressed state.
    pub state_bytes_max: u64,
}

impl Default for Limits {
    /// Limits the snapshot's state to 64 GiB.
    fn default() -> Self {
        Self { state_bytes_max: 64 << 30 }
    }
}

/// Reads a whole archive, streams the state to `state`, and verifies all checksums. The data written to `state` is valid only if this
/// returns `Ok`.
///
/// # Errors
/// The archive is truncated, corrupt, too large or malformed, or writing to `state` fails.
pub fn read(input: impl Read, limits: Limits, mut state: impl Write) -> Result<Meta, ArchiveError> {
    let (meta, _bytes) = read_with(input, limits, |file| {
        io::copy(&mut BufReader::with_capacity(BUFFER_BYTES, file), &mut state)
    })?;
    state.flush().map_err(ArchiveError::Io)?;
    Ok(meta)
}

/// Like [`read`], but the callback `state` pulls the data from a reader. Bytes that the callback leaves unread are also verified.
///
/// # Errors
/// As [`read`]. An error from `state` becomes [`ArchiveError::Io`], unless it was caused by a corrupt archive.
pub fn read_with<T>(
    input: impl Read,
    limits: Limits,
    mut state: impl FnMut(&mut dyn BufRead) -> io::Result<T>,
) -> Result<(Meta, T), ArchiveError> {
    let mut tar = TarReader::new(decompress(input)?);
    let (mut meta, mut state_sum, mut sums) = (None, None, None);
    while let Some(entry) = tar.next_file()? {
        let (name, limit) = known(&entry.name)?;
        let limit = if name == STATE { limits.state_bytes_max } else { limit };
        if entry.size > limit {
            return Err(ArchiveError::TooLarge { name, size: entry.size, limit });
        }
        let twice = match name {
            META => meta.replace(whole(&mut tar)?).is_some(),
            STATE => state_sum.replace((checksummed(&mut tar, &mut state)?, entry.size)).is_some(),
            _ => sums.replace(whole(&mut tar)?).is_some(),
        };
        if twice {
            return Err(ArchiveError::Twice(name));
        }
    }
    // Read past the last file to verify the gzip checksum.
    let padding = io::copy(&mut tar.into_inner().take(PADDING_BYTES_MAX + 1), &mut io::sink())
        .map_err(|e| ArchiveError::of_read(e, "after its files"))?;
    if padding > PADDING_BYTES_MAX {
        return Err(ArchiveError::Tar(format!("more than {PADDING_BYTES_MAX} bytes follow its last file")));
    }
    let meta_json = meta.ok_or(ArchiveError::Missing(META))?;
    let ((state_sum, result), size) = state_sum.ok_or(ArchiveError::Missing(STATE))?;
    let sums = sums.ok_or(ArchiveError::Missing(SUMS))?;
    verify(&sums, &[(META, hex(digest(&SHA256, &meta_json).as_ref())), (STATE, state_sum)])?;
    let meta = Meta::decode(&meta_json)?;
    if meta.size != size {
        return Err(ArchiveError::Size { announced: meta.size, got: size });
    }
    Ok((meta, result))
}

/// Reads only the metadata, without verifying checksums.
///
/// # Errors
/// The archive does not start with metadata, or is corrupt up to that point.
pub fn read_meta(input: impl Read) -> Result<Meta, ArchiveError> {
    let mut tar = TarReader::new(decompress(input)?);
    let entry = tar.next_file()?.ok_or(ArchiveError::Missing(META))?;
    match known(&entry.name)? {
        (META, limit) if entry.size <= limit => Meta::decode(&whole(&mut tar)?),
        (META, limit) => Err(ArchiveError::TooLarge { name: META, size: entry.size, limit }),
        _ => Err(ArchiveError::Missing(META)),
    }
}

/// Checks the gzip header first, to distinguish a non-archive from a truncated archive.
fn decompress<R: Read>(mut input: R) -> Result<impl Read + use<R>, ArchiveError> {
    let mut start = [0; 4];
    let truncated = |e| ArchiveError::of_read(e, "before it begins");
    input.read_exact(&mut start[..2]).map_err(truncated)?;
    if start[..2] != [0x1f, 0x8b] {
        return Err(ArchiveError::NotGzip);
    }
    input.read_exact(&mut start[2..]).map_err(truncated)?;
    // In a gzip header, the method must be 8 (deflate) and the three reserved high flag bits must be zero.
    if start[2] != 8 || start[3] >> 5 != 0 {
        return Err(ArchiveError::NotGzip);
    }
    Ok(GzipReader::new(BufReader::with_capacity(BUFFER_BYTES, io::Cursor::new(start).chain(input))))
}

fn known(name: &str) -> Result<(&'static str, u64), ArchiveError> {
    match name {
        META => Ok((META, META_BYTES_MAX)),
        STATE => Ok((STATE, 0)),
        SUMS => Ok((SUMS, SUMS_BYTES_MAX)),
        other => Err(ArchiveError::Unexpected(other.chars().take(64).collect())),
    }
}

fn whole(file: &mut impl Read) -> Result<Vec<u8>, ArchiveError> {
    let mut out = Vec::new();
    file.read_to_end(&mut out).map_err(|e| ArchiveError::of_read(e, "within a file"))?;
    Ok(out)
}

/// A reader that computes a checksum and records its read error.
struct Checksummed<R> {
    file: R,
    sum: Context,
    failure: Option<ArchiveError>,
}

impl<R: Read> Read for Checksummed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.file.read(buffer) {
            Ok(n) => {
                self.sum.update(&buffer[..n]);
                Ok(n)
            }
            Err(e) if e.kind() == io::ErrorKind::Interrupted => Err(e),
            Err(e) => {
                let kind = e.kind();
                self.failure.get_or_insert(ArchiveError::of_read(e, "within the state"));
                Err(kind.into())
            }
        }
    }
}

/// Passes `file` to `consume`, and returns the SHA-256 checksum of the whole file together with the result of `consume`.
fn checksummed<T>(
    file: impl Read,
    consume: impl FnOnce(&mut dyn BufRead) -> io::Result<T>,
) -> Result<(String, T), ArchiveError> {
    let file = Checksummed { file, sum: Context::new(&SHA256), failure: None };
    let mut file = BufReader::with_capacity(BUFFER_BYTES, file);
    let result = consume(&mut file).and_then(|result| io::copy(&mut file, &mut io::sink()).map(|_| result));
    let Checksummed { sum, failure, .. } = file.into_inner();
    match failure {
        Some(failure) => Err(failure),
        None => Ok((hex(sum.finish().as_ref()), result.map_err(ArchiveError::Io)?)),
    }
}

fn verify(list: &[u8], files: &[(&'static str, String)]) -> Result<(), ArchiveError> {
    let text = std::str::from_utf8(list)
        .map_err(|e| ArchiveError::Sums(format!("{SUMS} is not valid UTF-8: {e}")))?;
    let lines: Vec<(&str, &str)> = text.lines().filter_map(|l| l.split_once("  ")).collect();
    if let Some((_, name)) = lines.iter().find(|(_, n)| !files.iter().any(|(f, _)| f == n)) {
        return Err(ArchiveError::Sums(format!("list missing hash for {name:?}")));
    }
    for (name, sum) in files {
        match lines.iter().find(|(_, n)| n == name) {
            None => return Err(ArchiveError::Sums(format!("{SUMS} does not list {name}"))),
            Some((listed, _)) if !listed.eq_ignore_ascii_case(sum) => {
                return Err(ArchiveError::Checksum(name));
            }
            Some(_) => {}
        }
    }
    Ok(())
}
