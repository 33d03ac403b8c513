//! What a server knows of the restores that it applies: whether one is running, and how much of the log they take.

use crate::log_store::LogStore;
use bytes::Bytes;
use catalog::Store;
use openraft::EntryPayload;
use parking_lot::Mutex;
use std::{io, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use types::{
    Str,
    command::{Command, Proposal},
};

/// For this long after a chunk, no other restore may replace the one in progress.
const EXCLUSIVE_FOR: Duration = Duration::from_secs(30);
/// From this many bytes of chunks on, the log is purged without regard to its number of entries.
const PURGE_BYTES_MIN: usize = 16 << 20;
/// Every chunk of a restore but the last has at least this size.
const CHUNK_BYTES_MIN: usize = 64 << 10;

/// The chunk of a restore in the log entry at `index`.
pub(crate) fn chunk_at(log: &LogStore, index: u64) -> io::Result<Bytes> {
    if let Some(EntryPayload::Normal(data)) = log.entry(index)?.map(|entry| entry.payload)
        && let Ok(Proposal { command: Command::RestoreChunk { data, .. }, .. }) =
            types::codec::decode(&data.0)
    {
        return Ok(data);
    }
    Err(io::Error::other(format!("log entry {index} no longer holds its chunk")))
}

/// The last chunk of a restore that the snapshot at index `snapshot` covers, if a restart prevented its purge.
pub(crate) fn unpurged(log: &LogStore, snapshot: u64) -> Option<u64> {
    let large = log.large_entries(snapshot, CHUNK_BYTES_MIN);
    let (last, _) = *large.last()?;
    let bytes: usize = large.iter().map(|(_, len)| len).sum();
    (bytes + CHUNK_BYTES_MIN > PURGE_BYTES_MIN && chunk_at(log, last).is_ok()).then_some(last)
}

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
