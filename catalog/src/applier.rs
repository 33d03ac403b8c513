//! Applies log entries. During a snapshot restore, it builds the new state incrementally as the chunks arrive.
//!
//! The result matches [`Store::apply`], which buffers all chunks until the commit. Here each chunk is loaded and freed immediately, so the
//! commit takes constant time. If a Raft snapshot is taken meanwhile, [`Applier::for_snapshot`] reads the chunks back from the log.

use crate::{
    changes::{ApplyCtx, ChangeSet},
    snapshot::Loader,
    store::Store,
};
use bytes::Bytes;
use types::command::{Command, CommandResponse};

/// Owns the latest state and applies commands to it.
#[derive(Default)]
pub struct Applier {
    store: Store,
    /// Log indexes of the current restore's chunks that `loader` has consumed so far.
    loaded: Vec<u64>,
    loader: Loader,
    retired: Vec<Store>,
}

impl Applier {
    /// Applies a command, with the same result as [`Store::apply`].
    pub fn apply(&mut self, ctx: &ApplyCtx, command: &Command, changes: &mut ChangeSet) -> CommandResponse {
        let response = match command.committed_restore() {
            Some((id, _)) if self.store.staging.as_ref().is_some_and(|staging| staging.id == *id) => {
                self.retired.push(self.store.for_readers());
                let ctx = self.store.begin_entry(ctx, changes);
                let loader = std::mem::take(&mut self.loader);
                let result = self.store.commit_restore(&ctx, command, loader, changes);
                result.map_or_else(CommandResponse::Refused, |()| CommandResponse::Ok)
            }
            _ => self.store.apply(ctx, command, changes),
        };
        // Discard the partly loaded snapshot if its restore has ended or another restore has begun.
        if self.store.staging.as_ref().map_or(0, |staging| staging.loaded) != self.loaded.len() {
            self.abandon();
        }
        // Load a restore chunk immediately only if all earlier chunks were loaded. Otherwise it stays buffered until the commit.
        if let (Command::RestoreChunk { at, data, .. }, CommandResponse::Ok) = (command, &response)
            && *at as usize == self.loaded.len()
            && let Some(staging) = &mut self.store.staging
        {
            self.loader.push(data);
            self.loaded.push(ctx.index);
            staging.release_next();
        }
        response
    }

    /// Replaces the entire state.
    pub fn replace(&mut self, store: Store) {
        self.abandon();
        self.retired.push(std::mem::replace(&mut self.store, store));
    }

    /// Returns a copy of the state for serving reads; see [`Store::for_readers`].
    pub fn for_readers(&self) -> Store {
        self.store.for_readers()
    }

    /// Whether the chunks of a restore are being staged.
    pub fn is_restoring(&self) -> bool {
        self.store.is_restoring()
    }

    /// Returns the complete state for a Raft snapshot, including the chunks of any restore in progress. `chunk_at` reads a chunk back from
    /// the log by index. The chunks then stay in memory.
    ///
    /// # Errors
    /// The first error of `chunk_at`. Nothing was changed.
    pub fn for_snapshot<E>(&mut self, chunk_at: impl FnMut(u64) -> Result<Bytes, E>) -> Result<Store, E> {
        if let Some(staging) = &mut self.store.staging {
            let chunks: Result<_, E> = self.loaded.iter().copied().map(chunk_at).collect();
            staging.put_back(chunks?);
            self.abandon();
        }
        Ok(self.store.clone())
    }

    /// Returns the states that a restore has replaced.
    /// The caller should drop them on another thread, because freeing a large one takes long.
    pub fn take_retired(&mut self) -> Vec<Store> {
        std::mem::take(&mut self.retired)
    }

    fn abandon(&mut self) {
        if !self.loaded.is_empty() {
            self.loaded.clear();
            self.retired.push(std::mem::take(&mut self.loader).abandon());
        }
    }
}
