//! Archive errors.

use std::io;

/// An error writing or reading an archive. A failed read may already have written part of the state to the caller's writer.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// Reading the input or writing the output failed. The operation may be retried.
    #[error("{0}")]
    Io(#[source] io::Error),
    /// The input has no valid gzip header.
    #[error("failed to decompress snapshot: gzip: invalid header")]
    NotGzip,
    /// The compressed data is damaged.
    #[error("failed to decompress snapshot: the compressed data is damaged ({0})")]
    Damaged(String),
    /// The input ends before the archive does.
    #[error("the archive is truncated: it ends {0}")]
    Truncated(&'static str),
    /// The tar stream is malformed or unsupported.
    #[error("the archive is damaged: {0}")]
    Tar(String),
    /// A required file is missing.
    #[error("the archive has no {0}")]
    Missing(&'static str),
    /// The archive contains an unexpected file.
    #[error("unexpected file \"{0}\" in snapshot")]
    Unexpected(String),
    /// A file appears twice.
    #[error("the archive has {0} twice")]
    Twice(&'static str),
    /// A file exceeds its size limit.
    #[error("{name} in the archive is too large: {size} bytes, the limit is {limit}")]
    TooLarge {
        /// File name.
        name: &'static str,
        /// Size in bytes.
        size: u64,
        /// Limit in bytes.
        limit: u64,
    },
    /// The metadata cannot be decoded.
    #[error("failed to decode snapshot metadata: {0}")]
    Meta(String),
    /// The metadata has an unknown version.
    #[error("snapshot metadata of unknown version {0}; this program reads version 1")]
    Version(i64),
    /// A file does not match its checksum.
    #[error("checksum verification failed: hash check failed for \"{0}\"")]
    Checksum(&'static str),
    /// The list of checksums cannot be read or lacks a file.
    #[error("checksum verification failed: {0}")]
    Sums(String),
    /// The size of the state differs from the size in the metadata.
    #[error("the state has {got} bytes, expected {announced}")]
    Size {
        /// Declared size in bytes.
        announced: u64,
        /// Actual size in bytes.
        got: u64,
    },
}

impl ArchiveError {
    pub(crate) fn of_read(error: io::Error, place: &'static str) -> Self {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Truncated(place),
            io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData => Self::Damaged(error.to_string()),
            _ => Self::Io(error),
        }
    }
}
