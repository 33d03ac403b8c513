//! The history of one KV prefix, as an undo log.
//!
//! Each write records the version that it replaced, so the current value is not stored twice and unchanged keys cost nothing. A version's
//! age is measured from when it was replaced. Pruning removes a key's oldest records first, so its history has no gaps.

use crate::{
    prefix_map::Prefix,
    snapshot::{Parts, Record},
};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use types::{
    Str,
    kv_history::{HistoryPrefix, HistoryRows, Retention, Stamp, Version},
    record::{KeyRange, KvEntry},
};

/// The fixed overhead, in bytes, that each history record adds to the history's size. It is part of storage format 5, because all servers
/// must prune the same records.
const RECORD_BYTES: usize = 512;

/// An undo record: one write of a KV key, with the version that the write replaced.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Undo {
    pub key: Str,
    index: u64,
    stamp: Stamp,
    /// The version that this write replaced; `None` if no earlier version is known.
    replaced: Option<StoredVersion>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct StoredVersion {
    index: u64,
    stamp: Stamp,
    /// The KV entry of this version; `None` if the version is a deletion.
    entry: Option<Arc<KvEntry>>,
}

impl Undo {
    fn bytes(&self) -> u64 {
        let entry = self.replaced.as_ref().and_then(|replaced| replaced.entry.as_ref());
        (RECORD_BYTES + self.key.len() + entry.map_or(0, |entry| entry.value.len())) as u64
    }
}

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct History {
    retention: Retention,
    /// The Raft index after which the history has a complete record of every write.
    horizon: u64,
    /// Undo records by key and index.
    records: OrdMap<(Str, u64), Arc<Undo>>,
    by_age: OrdSet<(u64, Str)>,
    /// The number of undo records for each key.
    counts: OrdMap<Str, u64>,
    bytes: u64,
}

impl History {
    pub fn new(retention: Retention, horizon: u64) -> Self {
        Self { retention, horizon, ..Self::default() }
    }

    pub fn set_retention(&mut self, retention: Retention) {
        self.retention = retention;
        for key in self.counts.clone().keys() {
            self.trim_versions(key);
        }
        self.trim_bytes();
    }

    /// Records that the log entry at `index` changed a key whose previous version was `before`.
    pub fn record(&mut self, key: &Str, index: u64, stamp: &Stamp, before: Option<&Arc<KvEntry>>) {
        let replaced = self.newest_version(key, before);
        self.insert(Arc::new(Undo { key: key.clone(), index, stamp: stamp.clone(), replaced }));
        self.trim_versions(key);
        self.trim_bytes();
    }

    pub fn insert(&mut self, undo: Arc<Undo>) {
        self.bytes += undo.bytes();
        *self.counts.entry(undo.key.clone()).or_default() += 1;
        self.by_age.insert((undo.index, undo.key.clone()));
        self.records.insert((undo.key.clone(), undo.index), undo);
    }

    fn remove(&mut self, key: &Str, index: u64) {
        let Some(undo) = self.records.remove(&(key.clone(), index)) else { return };
        self.bytes -= undo.bytes();
        self.by_age.remove(&(index, key.clone()));
        self.horizon = self.horizon.max(index);
        match self.counts.get_mut(key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.counts.remove(key)),
        }
    }

    fn trim_versions(&mut self, key: &Str) {
        let excess = self.counts.get(key).map_or(0, |count| count.saturating_sub(self.retention.versions));
        let oldest: Vec<u64> = (0..excess).zip(self.of_key(key)).map(|(_, undo)| undo.index).collect();
        for index in oldest {
            self.remove(key, index);
        }
    }

    fn trim_bytes(&mut self) {
        self.remove_oldest_while(|history| history.bytes > history.retention.bytes);
    }

    pub fn expire(&mut self, now_ms: u64) {
        self.remove_oldest_while(|history| history.next_expiry_ms().is_some_and(|at| at <= now_ms));
    }

    fn remove_oldest_while(&mut self, is_over: impl Fn(&Self) -> bool) {
        while is_over(self)
            && let Some((index, key)) = self.by_age.get_min().cloned()
        {
            self.remove(&key, index);
        }
    }

    fn next_expiry_ms(&self) -> Option<u64> {
        let (index, key) = self.by_age.get_min()?;
        Some(self.records.get(&(key.clone(), *index))?.stamp.time_ms.saturating_add(self.retention.age_ms))
    }

    /// Removes the past versions of `key` up to the Raft index `through`, and returns how many were removed.
    pub fn purge(&mut self, key: &Str, through: u64, exists: bool) -> u64 {
        let is_purged = |undo: &&Arc<Undo>| {
            undo.replaced.as_ref().map_or(undo.index, |replaced| replaced.index) <= through
        };
        let purged: Vec<_> = self.of_key(key).take_while(is_purged).cloned().collect();
        for undo in &purged {
            self.remove(key, undo.index);
        }
        // Keep the key's newest record, but without its old value. That record also identifies who wrote the current value.
        if let Some(newest) = purged
            .last()
            .filter(|newest| !self.counts.contains_key(key) && (exists || newest.index > through))
        {
            self.insert(Arc::new(Undo { replaced: None, ..Undo::clone(newest) }));
        }
        purged.iter().filter(|undo| undo.replaced.is_some()).count() as u64
    }

    /// Returns the undo records of a key, oldest first.
    fn of_key(&self, key: &Str) -> impl DoubleEndedIterator<Item = &Arc<Undo>> + use<'_> {
        self.records.range((key.clone(), 0)..=(key.clone(), u64::MAX)).map(|(_, undo)| undo)
    }

    /// Returns the keys in `range` that have undo records.
    pub fn keys<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Str> {
        self.counts.range(range.key.clone()..).map(|(key, _)| key).take_while(|key| range.contains(key))
    }

    /// The version produced by the key's last write.
    fn newest_version(&self, key: &Str, entry: Option<&Arc<KvEntry>>) -> Option<StoredVersion> {
        let (index, stamp) = match self.of_key(key).next_back() {
            Some(last) => (last.index, last.stamp.clone()),
            None => (entry?.index.modify, Stamp::default()),
        };
        Some(StoredVersion { index, stamp, entry: entry.cloned() })
    }

    /// A key's current and earlier versions, newest first.
    fn chain(
        &self,
        key: &Str,
        current: Option<&Arc<KvEntry>>,
    ) -> impl Iterator<Item = StoredVersion> + use<'_> {
        self.newest_version(key, current)
            .into_iter()
            .chain(self.of_key(key).rev().filter_map(|undo| undo.replaced.clone()))
    }

    pub fn versions(&self, key: &Str, current: Option<&Arc<KvEntry>>) -> Vec<Version> {
        let summary = |StoredVersion { index, stamp, entry }| Version {
            key: key.clone(),
            index,
            stamp,
            size: entry.map(|entry| entry.value.len() as u64),
        };
        self.chain(key, current).map(summary).collect()
    }

    pub fn entry_at(&self, key: &Str, current: Option<&Arc<KvEntry>>, at: u64) -> HistoryRows {
        match self.chain(key, current).find(|version| version.index <= at) {
            Some(version) => HistoryRows::Entry(version.entry),
            None if at >= self.horizon => HistoryRows::Entry(None),
            None => HistoryRows::Forgotten,
        }
    }

    pub fn summary(&self, (tenancy, prefix): &Prefix) -> HistoryPrefix {
        HistoryPrefix {
            tenancy: tenancy.clone(),
            prefix: prefix.clone(),
            retention: self.retention,
            changes: self.records.len() as u64,
            bytes: self.bytes,
            next_expiry_ms: self.next_expiry_ms(),
        }
    }

    pub fn save(&self, (tenancy, prefix): Prefix, parts: &mut Parts) {
        parts.head(Record::HistoryPrefix {
            tenancy: tenancy.clone(),
            prefix,
            retention: self.retention,
            horizon: self.horizon,
        });
        parts.rows(&self.records, move |_, undo| Record::KvUndo {
            tenancy: tenancy.clone(),
            undo: undo.clone(),
        });
    }
}
