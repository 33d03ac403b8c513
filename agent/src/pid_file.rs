//! The pid file.

use runtime::Tasks;
use std::{
    io,
    path::{Path, PathBuf},
};

/// A guard that removes the pid file on drop.
pub(crate) struct PidFile {
    path: PathBuf,
    /// The write error, if the file is not written yet.
    failure: Option<io::Error>,
}

/// Writes the PID file in place, without a rename, because the agent may lack write access to the file's directory.
fn write(path: &Path) -> io::Result<()> {
    std::fs::write(path, std::process::id().to_string())
}

impl PidFile {
    /// Writes the file. A full or read-only disk is not an error: see [`Self::keep_trying`].
    pub(crate) fn create(path: PathBuf) -> Result<Self, String> {
        match write(&path) {
            Err(e) if !disk::is_unwritable(&e) => {
                Err(format!("Could not open pid file: {}: {e}", path.display()))
            }
            written => Ok(Self { path, failure: written.err() }),
        }
    }

    /// If the first write of the PID file failed, retries it in the background until it succeeds.
    pub(crate) fn keep_trying(&mut self, tasks: &Tasks) {
        let Some(error) = self.failure.take() else { return };
        let path = self.path.clone();
        tasks.spawn_cancellable("pid file", async move {
            let queue = disk::Queue::default();
            let attempt = || {
                let path = path.clone();
                queue.run(move |_| write(&path))
            };
            disk::retry(&path, &error, attempt).await;
        });
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The file may already have been removed.
        let _ = std::fs::remove_file(&self.path);
    }
}
