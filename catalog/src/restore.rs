//! Restores a snapshot through the Raft log, so that every server replaces its state at the same index.
//!
//! Staged chunks are part of the state until the commit, so a Raft snapshot taken mid-restore includes them.

use crate::{
    changes::{ApplyCtx, ChangeSet},
    snapshot::Loader,
    store::{Lineage, Store, staging::Staging},
};
use bytes::Bytes;
use types::{Str, command::Command};

/// Maximum total size of the staged chunks.
const BYTES_MAX: u64 = 16 << 30;

const INTERRUPTED: &str = "the restore was interrupted, nothing was changed; start it again";

impl Store {
    /// Returns a copy of the state for readers. It omits the chunks of a restore in progress, so that readers do not keep them in memory.
    ///
    /// The first chunk is kept, because its header determines [`Store::format`].
    #[must_use]
    pub fn for_readers(&self) -> Self {
        let mut store = self.clone();
        if let Some(staging) = &mut store.staging {
            staging.chunks = staging.chunks.front().cloned().into_iter().collect();
            staging.loaded = 0;
        }
        store
    }

    /// Whether the chunks of a restore are being staged.
    pub fn is_restoring(&self) -> bool {
        self.staging.is_some()
    }

    /// The ID of the restore in progress, and how many bytes it has staged.
    pub fn restore_progress(&self) -> Option<(Str, u64)> {
        self.staging.as_ref().map(|staging| (staging.id.clone(), staging.bytes))
    }

    pub(crate) fn stage(&mut self, id: &Str, at: u32, data: &Bytes) -> Result<(), Str> {
        if at == 0 {
            self.staging = Some(Staging { id: id.clone(), ..Staging::default() });
        }
        let staging = self.staging.as_mut().filter(|s| s.id == *id && s.chunks.len() == at as usize);
        let staging = staging.ok_or(Str::new_static(INTERRUPTED))?;
        if staging.bytes + data.len() as u64 > BYTES_MAX {
            self.staging = None;
            return Err(Str::from(format!("the snapshot is larger than {BYTES_MAX} bytes")));
        }
        staging.push(data.clone());
        Ok(())
    }

    /// Replaces the state, or the part that Consul has owned, with the staged snapshot, if that is valid. `loader` holds the chunks that were already loaded.
    pub(crate) fn commit_restore(
        &mut self,
        ctx: &ApplyCtx,
        command: &Command,
        mut loader: Loader,
        changes: &mut ChangeSet,
    ) -> Result<(), Str> {
        let (id, chunks) = command.committed_restore().ok_or(Str::new_static(INTERRUPTED))?;
        let staging = self.staging.take_if(|s| s.id == *id).filter(|s| s.chunks.len() == chunks as usize);
        let staging = staging.ok_or(Str::new_static(INTERRUPTED))?;
        // Each chunk is freed once it is loaded, so the new state grows into the memory that the chunks occupied.
        staging.chunks.into_iter().skip(staging.loaded).for_each(|chunk| loader.push(&chunk));
        let restored = loader.finish().map_err(|e| Str::from(e.to_string()))?;
        let log = self.index();
        // New indexes must exceed every index that clients have seen, and every index of a restored row.
        let floor = ctx.index.max(restored.row_index()).max(restored.lineage.floor) + 1;
        if matches!(command, Command::Migration(_)) {
            self.take_over(&ApplyCtx { index: floor, ..*ctx }, id, restored)?;
        } else {
            *self = restored;
        }
        self.staging = None;
        self.lineage = Lineage { offset: floor - log, floor };
        self.applied(log);
        changes.everything = true;
        Ok(())
    }
}
