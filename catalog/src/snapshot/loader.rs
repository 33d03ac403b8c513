//! Builds a state from a snapshot that arrives in chunks.

use super::{SnapshotError, frames::Frames};
use crate::store::{Store, nodes::Rebuild};

/// An incremental snapshot loader. It accepts exactly the snapshots that [`super::restore`] accepts.
#[derive(Default)]
pub(crate) struct Loader {
    frames: Frames,
    store: Store,
    rebuild: Rebuild,
    failure: Option<SnapshotError>,
}

impl Loader {
    /// Loads the next chunk. [`Self::finish`] reports the first error.
    pub(crate) fn push(&mut self, chunk: &[u8]) {
        if self.failure.is_none() {
            let load = &mut |record, _| self.store.load(&mut self.rebuild, record);
            self.failure = self.frames.feed(chunk, load).err();
        }
    }

    /// Returns the loaded state, or an error unless the chunks formed a complete, valid snapshot.
    pub(crate) fn finish(self) -> Result<Store, SnapshotError> {
        self.failure.map_or_else(|| self.frames.finish(), Err).map(|()| self.store)
    }

    /// Aborts loading and returns the partial state.
    pub(crate) fn abandon(self) -> Store {
        self.store
    }
}
