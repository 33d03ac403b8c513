//! Writing: parts of an immutable version of the state, framed.

use super::{
    MAGIC,
    parts::{CHUNK_BYTES, Parts, Sink},
    record::Record,
};
use crate::store::Store;

/// Yields a snapshot of one version of the state in chunks of about 64 KiB, without holding more than one.
pub struct Writer {
    /// What is still to be written.
    parts: Parts,
    out: Sink,
    /// What a reader must understand.
    format: u8,
    started: bool,
    ended: bool,
}

impl Writer {
    /// A snapshot of `store` to keep: without the pieces of a restore that has begun.
    pub fn of_state(mut store: Store) -> Self {
        store.staging = None;
        Self::new(store)
    }

    /// A snapshot of `store`.
    pub fn new(store: Store) -> Self {
        let mut parts = Parts::default();
        store.save(&mut parts);
        Self { parts, out: Sink::default(), format: store.format(), started: false, ended: false }
    }

    /// Whether a row could not be encoded; the snapshot then has no end and is of no use.
    pub fn failed(&self) -> bool {
        self.out.failed
    }

    /// Writes what fits.
    fn fill(&mut self) {
        for head in self.parts.heads.drain(..) {
            self.out.put(&head);
        }
        while !self.out.is_full() && !self.ended {
            match self.parts.rows.front_mut() {
                Some(part) => {
                    if !part.write(&mut self.out) {
                        self.parts.rows.pop_front();
                    }
                }
                None => {
                    let records = self.out.records;
                    self.out.put(&Record::End { records });
                    self.ended = true;
                }
            }
        }
    }
}

impl Iterator for Writer {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        if self.failed() {
            return None;
        }
        self.out.chunk = Vec::with_capacity(CHUNK_BYTES + CHUNK_BYTES / 4);
        if !self.started {
            self.started = true;
            self.out.chunk.extend_from_slice(MAGIC);
            self.out.chunk.extend_from_slice(&u16::from(self.format).to_le_bytes());
        }
        let frame = self.out.chunk.len();
        self.out.chunk.extend_from_slice(&[0; 8]);
        self.fill();
        let mut chunk = std::mem::take(&mut self.out.chunk);
        if chunk.len() == frame + 8 || self.failed() {
            return None;
        }
        let head = frame_head(&chunk[frame + 8..]);
        chunk[frame..frame + 8].copy_from_slice(&head);
        Some(chunk)
    }
}

/// The length and checksum that precede a payload. No reader accepts the length of one that is too long.
pub(super) fn frame_head(payload: &[u8]) -> [u8; 8] {
    let length = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    (u64::from(crc32fast::hash(payload)) << 32 | u64::from(length)).to_le_bytes()
}
