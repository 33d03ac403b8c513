//! A small file system that can be filled.

use crate::net::run;
use anyhow::{Context, Result};
use std::{
    fs::File,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
};

/// The file system's size. It holds a few Raft log segments and two snapshots, so it fills up only when the nemesis fills it.
const SIZE: &str = "size=320m";
const BALLAST: &str = "ballast";

/// A mounted tmpfs, which is unmounted on drop.
#[derive(Debug)]
pub struct Disk(PathBuf);

impl Drop for Disk {
    fn drop(&mut self) {
        // If the file system is still in use, fall back to a lazy unmount.
        let path = self.0.display().to_string();
        let _ = run("umount", &[&path]).or_else(|_| run("umount", &["-l", &path]));
    }
}

impl Disk {
    /// Mounts a tmpfs at `at`.
    ///
    /// # Errors
    /// This process is not allowed to mount.
    pub fn mount(at: &Path) -> Result<Self> {
        std::fs::create_dir_all(at)?;
        run("mount", &["-t", "tmpfs", "-o", SIZE, "jepsen-lite", &at.display().to_string()])
            .context("a small file system cannot be mounted (it needs root)")?;
        Ok(Self(at.to_owned()))
    }

    /// Writes a ballast file until the disk is full.
    ///
    /// # Errors
    /// A write fails for another reason.
    pub fn fill(&self) -> Result<()> {
        let mut file = File::create(self.0.join(BALLAST))?;
        for size in [1 << 20, 4096] {
            let zeros = vec![0; size];
            loop {
                match file.write_all(&zeros) {
                    Ok(()) => {}
                    Err(e) if e.kind() == ErrorKind::StorageFull => break,
                    Err(e) => return Err(e.into()),
                }
            }
        }
        Ok(())
    }

    /// Whether the nemesis has filled the disk. After its ballast file is unlinked, the space takes some time to become free.
    pub fn is_full(&self) -> bool {
        self.0.join(BALLAST).exists() || rustix::fs::statvfs(&self.0).is_ok_and(|stats| stats.f_bavail == 0)
    }

    /// Deletes the ballast file.
    pub fn free(&self) {
        // The file does not exist unless the disk was filled.
        let _ = std::fs::remove_file(self.0.join(BALLAST));
    }
}

/// Empties a data directory, which may be a mount point. The ballast file stays, so that a filled disk remains full.
pub(super) fn clear(dir: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() == BALLAST {
            continue;
        }
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
