//! Chunks of a snapshot restore that is in progress.

use crate::snapshot::{Parts, Record};
use bytes::Bytes;
use imbl::Vector;
use types::Str;

/// The snapshot chunks received so far for the restore in progress.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct Staging {
    pub id: Str,
    pub chunks: Vector<Bytes>,
    pub bytes: u64,
    /// Number of chunks that the [`crate::Applier`] has loaded. Loaded chunks are emptied, except the first, which has the format header.
    pub loaded: usize,
}

impl Staging {
    /// Adds the chunks to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        let id = self.id.clone();
        parts.each(self.chunks.clone().into_iter().map(move |data| Record::Staged { id: id.clone(), data }));
    }

    pub fn push(&mut self, data: Bytes) {
        self.bytes += data.len() as u64;
        self.chunks.push_back(data);
    }

    /// Marks the next chunk as loaded and frees it.
    pub fn release_next(&mut self) {
        if let Some(chunk) = self.chunks.get_mut(self.loaded).filter(|_| self.loaded > 0) {
            *chunk = Bytes::new();
        }
        self.loaded += 1;
    }

    /// Reinserts the released chunks.
    pub fn put_back(&mut self, mut released: Vector<Bytes>) {
        released.extend(self.chunks.iter().skip(self.loaded).cloned());
        (self.chunks, self.loaded) = (released, 0);
    }
}
