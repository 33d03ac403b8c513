//! What a server knows of the restores that it applies: whether one is running, and how much of the log they take.

use catalog::Store;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use types::{Str, command::Command};

/// For this long after a chunk, no other restore may replace the one in progress.
const EXCLUSIVE_FOR: Duration = Duration::from_secs(30);
/// From this many bytes of chunks on, the log is purged without regard to its number of entries.
const PURGE_BYTES_MIN: usize = 16 << 20;

/// The chunks that this server has applied.
#[derive(Default)]
pub struct Restores {
    chunks: Mutex<Chunks>,
    /// The index up to which the log is to be purged.
    pub(crate) purge: watch::Sender<u64>,
}

#[derive(Default)]
struct Chunks {
    last: Option<Instant>,
    /// Since the last purge.
    bytes: usize,
}

impl Restores {
    /// Records a command that was applied at `index`. `is_restoring` describes the state after it.
    pub(crate) fn applied(&self, index: u64, command: &Command, is_restoring: bool) {
        if !matches!(
            command,
            Command::RestoreChunk { .. } | Command::RestoreCommit { .. } | Command::RestoreAbort
        ) {
            return;
        }
        let mut chunks = self.chunks.lock();
        if let Command::RestoreChunk { data, .. } = command {
            *chunks = Chunks { last: Some(Instant::now()), bytes: chunks.bytes + data.len() };
        }
        if !is_restoring && chunks.bytes >= PURGE_BYTES_MIN {
            chunks.bytes = 0;
            self.purge.send_replace(index);
        }
    }

    /// Why `command` may not be proposed. A first chunk discards the restore in progress, although its own archive may be damaged.
    pub(crate) fn refusal(&self, command: &Command, state: impl FnOnce() -> Arc<Store>) -> Option<Str> {
        let Command::RestoreChunk { id, at: 0, .. } = command else { return None };
        let is_other = state().restore_progress().is_some_and(|(running, _)| running != *id);
        let is_active = self.chunks.lock().last.is_some_and(|at| at.elapsed() < EXCLUSIVE_FOR);
        (is_other && is_active).then(|| {
            let seconds = EXCLUSIVE_FOR.as_secs();
            format!("another restore is in progress, nothing was changed; try again when it has ended or was silent for {seconds} s").into()
        })
    }
}
