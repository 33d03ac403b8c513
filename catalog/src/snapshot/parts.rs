//! Cursors over immutable tables, with which a snapshot is written incrementally.

use super::{
    record::Record,
    survey::{Survey, released_format},
};
use imbl::OrdMap;
use std::{collections::VecDeque, ops::Bound};
use types::{
    codec,
    format::{FIRST, of_message},
};

/// Size at which a chunk is yielded; one large row may exceed it.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

/// The buffer into which records are encoded to form the next snapshot chunk.
#[derive(Default)]
pub(crate) struct Sink {
    pub(super) chunk: Vec<u8>,
    /// Number of records written, across all chunks.
    pub(super) records: u64,
    /// Whether any record has failed to encode.
    pub(super) failed: bool,
    /// The highest format version that any record written so far requires.
    pub(super) format: u8,
    /// If set, records are only inspected for their required format, and are not written.
    pub(super) survey: Option<Survey>,
}

impl Sink {
    pub(crate) fn put(&mut self, record: &Record) {
        if let Some(survey) = &mut self.survey {
            return survey.add(record);
        }
        let at = self.chunk.len();
        self.chunk.extend_from_slice(&[0; 4]);
        if codec::encode_into(FIRST, record, &mut self.chunk).is_err() {
            self.failed = true;
            self.chunk.truncate(at);
            return;
        }
        self.format = self.format.max(released_format(record)).max(of_message(&self.chunk[at + 4..]));
        let length = u32::try_from(self.chunk.len() - at - 4).unwrap_or(u32::MAX);
        self.chunk[at..at + 4].copy_from_slice(&length.to_le_bytes());
        self.records += 1;
    }
    pub(super) fn is_full(&self) -> bool {
        self.chunk.len() >= CHUNK_BYTES
    }
}

/// A resumable sequence of records.
pub(crate) trait Part: Send {
    /// Writes at least one record, if any remain. Returns whether more may follow.
    fn write(&mut self, out: &mut Sink) -> bool;
}

/// A cursor that writes the rows of a map as snapshot records, in key order.
pub(crate) struct Rows<K, V, F> {
    rows: OrdMap<K, V>,
    after: Option<K>,
    record: F,
}

impl<K: Ord + Clone, V: Clone, F: Fn(&K, &V) -> Record> Rows<K, V, F> {
    pub(crate) fn new(rows: &OrdMap<K, V>, record: F) -> Self {
        Self { rows: rows.clone(), after: None, record }
    }
}

impl<K, V, F> Part for Rows<K, V, F>
where
    K: Ord + Clone + Send + Sync,
    V: Clone + Send + Sync,
    F: Fn(&K, &V) -> Record + Send,
{
    fn write(&mut self, out: &mut Sink) -> bool {
        let from = self.after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        for (key, value) in self.rows.range::<_, K>((from, Bound::Unbounded)) {
            out.put(&(self.record)(key, value));
            if out.is_full() {
                self.after = Some(key.clone());
                return true;
            }
        }
        false
    }
}

/// A section of a snapshot whose records come from an iterator, and are cheap to produce.
struct Each<I>(I);

impl<I: Iterator<Item = Record> + Send> Part for Each<I> {
    fn write(&mut self, out: &mut Sink) -> bool {
        let next = self.0.next();
        next.iter().for_each(|record| out.put(record));
        next.is_some()
    }
}

#[derive(Default)]
pub(crate) struct Parts {
    /// Table-level records, which precede all rows.
    pub(super) heads: Vec<Record>,
    pub(super) rows: VecDeque<Box<dyn Part>>,
}

impl Parts {
    /// Adds a table-level record, or a row of a small table.
    pub(crate) fn head(&mut self, record: Record) {
        self.heads.push(record);
    }
    /// Adds a table's rows in key order.
    pub(crate) fn rows<K, V>(
        &mut self,
        rows: &OrdMap<K, V>,
        record: impl Fn(&K, &V) -> Record + Send + 'static,
    ) where
        K: Ord + Clone + Send + Sync + 'static,
        V: Clone + Send + Sync + 'static,
    {
        self.part(Rows::new(rows, record));
    }
    /// Adds records in iteration order.
    pub(crate) fn each(&mut self, records: impl Iterator<Item = Record> + Send + 'static) {
        self.part(Each(records));
    }
    pub(crate) fn part(&mut self, part: impl Part + 'static) {
        self.rows.push_back(Box::new(part));
    }
}
