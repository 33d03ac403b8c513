//! The real file system.

use super::{File, Files, Space};
use platform::fs::{Existing, FileExt};
use std::{fs, io, path::Path, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The real file system.
#[derive(Clone, Copy, Default, Debug)]
pub struct OsFiles;

/// Zeros are written in pieces of this size. Linux sizes the folios of the page cache by the write that creates them, and every
/// later write and sync visits each block of its folio.
const ZEROS: usize = 16 << 10;
/// Zeros between two syncs. A commit on the same disk waits for the sync that is in progress.
const ZEROS_UNSYNCED_MAX: u64 = 512 << 10;

/// After a sync that takes longer, the rest is synced at once: the log would otherwise wait for dozens of them.
const STEP_SYNC_MAX: Duration = Duration::from_millis(200);

/// Writes `len` zeros, with a sync after each `step` bytes and at the end.
fn zero(file: &fs::File, len: u64, mut step: u64) -> io::Result<()> {
    // Reserving first makes a full disk fail at once. Whatever else the system says against it (a file system or a
    // container without this call) changes nothing: the zeros that follow take the room, and tell what is wrong.
    platform::fs::allocate(file, len)?;
    // They also turn reserved extents into written ones, without which every later sync would have to journal that change.
    let zeros = vec![0; ZEROS];
    let mut at = 0;
    while at < len {
        let n = (len - at).min(ZEROS as u64);
        file.write_all_at(&zeros[..n as usize], at)?;
        at += n;
        if at.is_multiple_of(step) && at < len {
            let begun = Instant::now();
            file.sync_data()?;
            if begun.elapsed() > STEP_SYNC_MAX {
                step = u64::MAX;
            }
        }
    }
    file.sync_all()
}

impl File for fs::File {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut done = 0;
        while done < buf.len() {
            match FileExt::read_at(self, &mut buf[done..], offset + done as u64) {
                Ok(0) => break,
                Ok(n) => done += n,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(done)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(buf, offset)
    }
    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
    fn len(&self) -> io::Result<u64> {
        self.metadata().map(|m| m.len())
    }
    fn preallocate(&self, len: u64) -> io::Result<()> {
        zero(self, len, u64::MAX)
    }
    fn preallocate_in_steps(&self, len: u64) -> io::Result<()> {
        zero(self, len, ZEROS_UNSYNCED_MAX)
    }
    fn evict(&self) {
        // Only a hint: without it the kernel evicts the pages when it needs them.
        platform::fs::evict(self);
    }
    fn reserve(&self, len: u64) -> io::Result<()> {
        match platform::fs::allocate(self, len) {
            Ok(true) => self.sync_all(),
            _ => self.preallocate(len),
        }
    }
}

impl Files for OsFiles {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        if dir.is_dir() {
            return Ok(());
        }
        let parent = dir.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
        self.create_dir(parent)?;
        platform::fs::create_dirs(dir, 0o700)?;
        // Syncing a file does not promise that the name of a new directory above it stays: without this, a power failure
        // soon after the first start may take all that was acknowledged.
        self.sync_dir(parent)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        Ok(names)
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(fs::OpenOptions::new().read(true).write(true).open(path)?))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(platform::fs::create(path, Existing::Truncate, 0o600)?))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        platform::fs::rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        platform::fs::sync_dir(dir)
    }
    fn is_missing(&self, path: &Path) -> bool {
        path.try_exists().is_ok_and(|exists| !exists)
    }
    fn space(&self, dir: &Path) -> Option<Space> {
        // Some network and FUSE file systems report no blocks at all.
        let space = platform::fs::space(dir).ok().filter(|space| space.total > 0)?;
        Some(Space { free: space.available, total: space.total })
    }
}
