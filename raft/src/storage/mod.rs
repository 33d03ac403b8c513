//! File operations as arguments, so that a simulation can lose what was not synced.

mod held;
mod mem;
mod os;

pub(crate) use held::HeldFiles;
pub use mem::{Conditions, MemFiles, Names, Tail};
pub use os::OsFiles;

use std::{io, path::Path, sync::Arc, time::Duration};

/// One open file. Offsets are absolute; nothing has a cursor.
pub trait File: Send + Sync {
    /// Reads up to `buf.len()` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all of `buf` at `offset`. On disk only after [`Self::sync`].
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()>;
    /// Puts written data on disk.
    fn sync(&self) -> io::Result<()>;
    /// Length in bytes.
    fn len(&self) -> io::Result<u64>;
    /// Whether it has no bytes.
    fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|n| n == 0)
    }
    /// Makes sure that `len` bytes are really allocated and zero, so that later syncs touch no metadata.
    fn preallocate(&self, len: u64) -> io::Result<()>;
    /// As [`Self::preallocate`], but slower, so that it hardly delays the syncs of other files.
    fn preallocate_in_steps(&self, len: u64) -> io::Result<()> {
        self.preallocate(len)
    }
    /// As [`Self::preallocate`], but it may leave the blocks unwritten, so that later syncs also write metadata.
    fn reserve(&self, len: u64) -> io::Result<()> {
        self.preallocate(len)
    }
    /// Hints that the synced bytes will not be read soon.
    fn evict(&self) {}
}

/// A file system.
pub trait Files: Send + Sync + 'static {
    /// Creates a directory and its parents. Those that were missing are on disk when this answers.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// Names in a directory.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Creates a file, or empties an existing one. Mode 0600.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>>;
    /// Renames within a directory, replacing.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Puts the names of a directory on disk.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Whether a file is known not to exist. It needs no file descriptor.
    fn is_missing(&self, path: &Path) -> bool;
    /// The size of the file system that holds `dir`, if it has a known one.
    fn space(&self, dir: &Path) -> Option<Space>;
    /// How long [`Driver::Simulated`] waits for each sync, beyond its own delay.
    fn simulated_latency(&self) -> Duration {
        Duration::ZERO
    }
}

/// The size of a file system, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Space {
    /// What is available, as `df` shows it.
    pub free: u64,
    /// The capacity.
    pub total: u64,
}

/// Who executes the writes of the log.
#[derive(Clone, Debug)]
pub enum Driver {
    /// A thread of its own: the caller never waits for the disk.
    Thread,
    /// The caller, at once: for files in memory.
    Inline,
    /// A task that takes this long (simulated time) between taking a batch, writing it and syncing it.
    Simulated {
        /// Time of a write and of a sync.
        delay: Duration,
    },
}

/// Where state is kept.
#[derive(Clone)]
pub struct Storage {
    /// The file system.
    pub files: Arc<dyn Files>,
    /// Directory in it.
    pub dir: std::path::PathBuf,
    /// Who writes.
    pub driver: Driver,
}

impl Storage {
    /// On disk.
    pub fn disk(dir: impl Into<std::path::PathBuf>) -> Self {
        Self { files: Arc::new(OsFiles), dir: dir.into(), driver: Driver::Thread }
    }
    /// In memory, gone with the process.
    pub fn memory() -> Self {
        Self { files: Arc::new(MemFiles::new()), dir: "raft".into(), driver: Driver::Inline }
    }
    pub(crate) fn is_inline(&self) -> bool {
        !matches!(self.driver, Driver::Thread)
    }
}

/// Runs blocking file operations on a thread for that purpose, or with `inline` on the calling task.
pub(crate) async fn blocking<T: Send + 'static>(
    inline: bool,
    act: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    if inline { act() } else { tokio::task::spawn_blocking(act).await.map_err(io::Error::other)? }
}

/// Whether `error` says that the disk or a quota is full.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether `error` is a lack of resources, which may end by itself and leaves what is on disk intact.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    is_out_of_space(error)
        || matches!(error.kind(), io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::OutOfMemory)
        || platform::process::is_out_of_descriptors(error)
}
