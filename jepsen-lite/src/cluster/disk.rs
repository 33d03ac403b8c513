//! A small file system that can be filled.

use crate::net::run;
use anyhow::{Context, Result};
use std::{
    fs::File,
    io::{ErrorKind, Write},
    path::{Path, PathBuf},
};

/// Room for a few segments of the log and two snapshots, so that only the nemesis fills it.
const SIZE: &str = "size=320m";
const BALLAST: &str = "ballast";

/// A file system in memory, mounted. Dropping it takes it away.
#[derive(Debug)]
pub struct Disk(PathBuf);

impl Drop for Disk {
    fn drop(&mut self) {
        // Lazily, if something still looks into it; `mount` shows what is left.
        let path = self.0.display().to_string();
        let _ = run("umount", &[&path]).or_else(|_| run("umount", &["-l", &path]));
    }
}

impl Disk {
    /// Mounts one.
    ///
    /// # Errors
    /// When this process may not mount.
    pub fn mount(at: &Path) -> Result<Self> {
        std::fs::create_dir_all(at)?;
        run("mount", &["-t", "tmpfs", "-o", SIZE, "jepsen-lite", &at.display().to_string()])
            .context("a small file system cannot be mounted (it needs root)")?;
        Ok(Self(at.to_owned()))
    }

    /// Writes until nothing more fits.
    ///
    /// # Errors
    /// When writing fails otherwise.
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

    /// Whether it has been filled. The space returns some time after the ballast's name is gone.
    pub fn is_full(&self) -> bool {
        self.0.join(BALLAST).exists() || rustix::fs::statvfs(&self.0).is_ok_and(|stats| stats.f_bavail == 0)
    }

    /// Makes room again.
    pub fn free(&self) {
        // It is not there when nothing was filled.
        let _ = std::fs::remove_file(self.0.join(BALLAST));
    }
}

/// Empties a data directory, which may be a mount point. A full disk keeps its ballast.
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
