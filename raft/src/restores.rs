//! Tracks applied restores: whether one is in progress, and how much log space they use.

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

/// For this long after its last chunk, a restore in progress cannot be replaced by another restore.
const EXCLUSIVE_FOR: Duration = Duration::from_secs(30);
/// Once restore chunks total this many bytes, the log is purged regardless of its entry count.
const PURGE_BYTES_MIN: usize = 16 << 20;

pub(crate) fn chunk_at(log: &LogStore, index: u64) -> io::Result<Bytes> {
    if let Some(EntryPayload::Normal(data)) = log.entry(index)?.map(|entry| entry.payload)
        && let Ok(Proposal { command: Command::RestoreChunk { data, .. }, .. }) =
            types::codec::decode(&data.0)
    {
        return Ok(data);
    }
    Err(io::Error::other(format!("log entry {index} no longer holds its chunk")))
}

/// Tracks the snapshot restores that this server applies, so that their chunks can be purged from the log.
#[derive(Default)]
pub struct Restores {
    last_chunk: Mutex<Option<Instant>>,
    /// The index up to which the log is to be purged.
    pub(crate) purge: watch::Sender<u64>,
}

impl Restores {
    /// Resumes purging a finished restore's chunks from the log after a restart. `snapshot` is the index of a Raft snapshot that was taken
    /// while no restore was in progress.
    pub(crate) fn resume(&self, log: &LogStore, snapshot: u64) {
        if let Some(last) = self.purgeable(log, snapshot) {
            self.purge.send_replace(last);
        }
    }

    /// Records that `command` was applied at `index`. `is_restoring` is whether a snapshot restore is in progress afterwards.
    pub(crate) fn applied(&self, log: &LogStore, index: u64, command: &Command, is_restoring: bool) {
        if matches!(command, Command::RestoreChunk { .. }) {
            *self.last_chunk.lock() = Some(Instant::now());
        } else if command.committed_restore().is_none() && !matches!(command, Command::RestoreAbort) {
            return;
        }
        if !is_restoring && self.purgeable(log, index).is_some() {
            self.purge.send_replace(index);
        }
    }

    /// Returns the index of the last restore chunk up to `upto`, if the chunks since the last purge total at least [`PURGE_BYTES_MIN`].
    fn purgeable(&self, log: &LogStore, upto: u64) -> Option<u64> {
        let scheduled = *self.purge.borrow();
        let (last, bytes) = log.chunks(scheduled, upto);
        (bytes >= PURGE_BYTES_MIN).then_some(last)
    }

    /// Returns an error message if `command` would start a snapshot restore while another is in progress. The new restore would discard the
    /// running one, even if its own archive turned out to be corrupt.
    pub(crate) fn refusal(&self, command: &Command, state: impl FnOnce() -> Arc<Store>) -> Option<Str> {
        let Command::RestoreChunk { id, at: 0, .. } = command else { return None };
        let is_other = state().restore_progress().is_some_and(|(running, _)| running != *id);
        let is_active = self.last_chunk.lock().is_some_and(|at| at.elapsed() < EXCLUSIVE_FOR);
        (is_other && is_active).then(|| {
            let seconds = EXCLUSIVE_FOR.as_secs();
            format!("another restore is in progress, nothing was changed; try again when it has ended or was silent for {seconds} s").into()
        })
    }
}
