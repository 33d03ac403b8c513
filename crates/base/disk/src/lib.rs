//! Writes an agent's small files to a disk that may be full, read-only or hung.
//!
//! A [`Transaction`] changes all of its files or none. A [`Queue`] runs file operations on a thread, with a timeout for the caller.

mod queue;
mod transaction;

pub use queue::{Queue, TIMEOUT, Turn, Waiter};
use std::{io, path::Path, time::Duration};
pub use transaction::{Transaction, replace};

/// Retry interval for background writes.
pub const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Whether the disk is full, read-only or hung. Unlike a wrong path or missing permissions, these errors may be transient.
pub fn is_unwritable(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull, TimedOut};
    matches!(error.kind(), StorageFull | QuotaExceeded | ReadOnlyFilesystem | TimedOut)
}

/// Logs that `path` could not be written, and repeats `attempt` until it succeeds.
pub async fn retry<F: Future<Output = io::Result<()>>>(
    path: &Path,
    error: &io::Error,
    mut attempt: impl FnMut() -> F,
) {
    tracing::warn!(path = %path.display(), %error, "cannot write a file, retrying in the background");
    loop {
        tokio::time::sleep(RETRY_INTERVAL).await;
        if attempt().await.is_ok() {
            return tracing::info!(path = %path.display(), "wrote the file after earlier failures");
        }
    }
}
