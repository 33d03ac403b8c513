//! Files and their permissions.
//!
//! Permissions are Unix modes. On Windows, a mode without access for group and others becomes an ACL for this user, the system and the
//! administrators. With any other mode, the file inherits the ACL of its directory.

#[cfg(windows)]
mod acl;
#[cfg(test)]
mod tests;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

use std::{
    fs::{File, OpenOptions},
    io,
};

/// Path of the null device.
pub const NULL_DEVICE: &str = if cfg!(windows) { "NUL" } else { "/dev/null" };

/// How [`create`] treats an existing file. The file always keeps its permissions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Existing {
    /// Fail with `AlreadyExists` if the file exists.
    Refuse,
    /// Truncates the file.
    Truncate,
    /// Opens the file unchanged.
    Keep,
    /// Opens the file write-only, for appending.
    Append,
}

impl Existing {
    fn options(self) -> OpenOptions {
        let mut options = OpenOptions::new();
        options
            .write(true)
            .read(self != Self::Append)
            .append(self == Self::Append)
            .truncate(self == Self::Truncate);
        options
    }
}

/// The size of a file system.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// Total capacity in bytes. Some network file systems report 0.
    pub total: u64,
    /// Used space in bytes.
    pub used: u64,
    /// The bytes that this user may still write.
    pub available: u64,
    /// Used and total inodes, if the file system limits them.
    pub inodes: Option<(u64, u64)>,
}

/// Preallocates the first `len` bytes of a file. Returns whether the file system supports preallocation.
///
/// # Errors
/// The disk is full or has failed.
pub fn allocate(file: &File, len: u64) -> io::Result<bool> {
    cfg_select! {
        target_os = "linux" => {
            use rustix::{fs::FallocateFlags, io::Errno};
            match rustix::fs::fallocate(file, FallocateFlags::empty(), 0, len) {
                Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::FBIG | Errno::IO)) => Err(error.into()),
                other => Ok(other.is_ok()),
            }
        }
        _ => {
            let _ = (file, len);
            Ok(false)
        }
    }
}

/// Hints that a file's pages need not stay in the cache.
pub fn evict(file: &File) {
    let _ = cfg_select! {
        target_os = "linux" => { rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) }
        _ => { file }
    };
}

/// A fallback lock for file systems without file locks. It binds an abstract socket address derived from the file's identity, so it
/// excludes only processes in this network namespace. Returns `None` if the system has no abstract sockets.
///
/// # Errors
/// `AddrInUse` if another process has the lock.
pub fn lock_by_name(file: &File) -> io::Result<Option<socket2::Socket>> {
    cfg_select! {
        target_os = "linux" => {
            use std::os::unix::fs::MetadataExt as _;
            let meta = file.metadata()?;
            let name = socket2::SockAddr::unix(format!("\0praetor-data-{:x}-{:x}", meta.dev(), meta.ino()))?;
            match crate::socket::unix::datagram().and_then(|socket| socket.bind(&name).map(|()| socket)) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
                bound => Ok(bound.ok()),
            }
        }
        _ => {
            let _ = file;
            Ok(None)
        }
    }
}
