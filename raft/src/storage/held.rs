//! The deliberate bug `ack-before-fsync`, which tests must detect: files report data as synced before it is.
//!
//! The data is held in process memory for a while, because data in the page cache would survive a killed process.

use super::{File, Files, OsFiles, Space};
use parking_lot::Mutex;
use std::{collections::VecDeque, io, path::Path, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Minimum time for which data is buffered. The next write after that flushes it.
const HELD: Duration = Duration::from_millis(1500);

/// The real file system, except that writes to log segments are buffered.
#[derive(Clone, Copy, Default, Debug)]
pub struct HeldFiles(OsFiles);

struct Held {
    file: Arc<dyn File>,
    pending: Mutex<VecDeque<(Instant, u64, Vec<u8>)>>,
}

impl Held {
    fn over(path: &Path, file: Arc<dyn File>) -> Arc<dyn File> {
        // Also buffer writes to the preallocated spare file, because it becomes a log segment.
        if path.extension().is_some_and(|e| e == "wal") || path.file_name().is_some_and(|n| n == "spare.tmp")
        {
            return Arc::new(Self { file, pending: Mutex::default() });
        }
        file
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        for (_, offset, bytes) in self.pending.lock().drain(..) {
            // Write errors do not matter in an injected fault.
            let _ = self.file.write_at(&bytes, offset);
        }
    }
}

impl File for Held {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut read = self.file.read_at(buf, offset)?;
        for (_, at, bytes) in &*self.pending.lock() {
            for (i, byte) in bytes.iter().enumerate() {
                let place = (at + i as u64).checked_sub(offset).and_then(|p| usize::try_from(p).ok());
                if let Some(place) = place.filter(|p| *p < buf.len()) {
                    buf[place] = *byte;
                    read = read.max(place + 1);
                }
            }
        }
        Ok(read)
    }
    fn write_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        if offset == 0 {
            // Do not buffer the segment header: this fault should lose the log's tail, not make the log unreadable.
            return self.file.write_at(buf, offset);
        }
        let mut pending = self.pending.lock();
        pending.push_back((Instant::now(), offset, buf.to_vec()));
        while let Some((since, _, _)) = pending.front()
            && since.elapsed() > HELD
            && let Some((_, at, bytes)) = pending.pop_front()
        {
            self.file.write_at(&bytes, at)?;
        }
        Ok(())
    }
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
    fn len(&self) -> io::Result<u64> {
        let held = self.pending.lock().iter().map(|(_, at, b)| at + b.len() as u64).max();
        Ok(self.file.len()?.max(held.unwrap_or(0)))
    }
    fn preallocate(&self, len: u64) -> io::Result<()> {
        self.file.preallocate(len)
    }
}

impl Files for HeldFiles {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.create_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.0.open(path).map(|file| Held::over(path, file))
    }
    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        self.0.create(path).map(|file| Held::over(path, file))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_dir(dir)
    }
    fn is_missing(&self, path: &Path) -> bool {
        self.0.is_missing(path)
    }
    fn space(&self, dir: &Path) -> Option<Space> {
        self.0.space(dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_acknowledged_is_only_in_memory_and_can_be_read_there() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("0.wal");
        let file = HeldFiles::default().create(&path)?;
        file.write_at(b"abc", 2)?;
        file.sync()?;
        let mut buf = [9; 6];
        assert_eq!((file.read_at(&mut buf, 1)?, buf), (4, [9, b'a', b'b', b'c', 9, 9]));
        assert_eq!((file.len()?, std::fs::read(&path)?.len()), (5, 0));
        drop(file);
        assert_eq!(std::fs::read(&path)?, b"\0\0abc");
        Ok(())
    }
}
