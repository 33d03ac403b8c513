//! Prefix reads that avoid visiting every key under the prefix.
//!
//! A prefix's index is the highest index among its entries and tombstones. The key space is divided into blocks at boundary keys, which are
//! chosen by hash, and each block records its highest index. A read scans only the two partial blocks at the ends of the prefix. A change
//! query also scans the blocks that changed after the query's index.

use super::{FixedHash, KvTable};
use imbl::OrdMap;
use std::{hash::BuildHasher as _, ops::Bound, sync::Arc};
use types::{Str, record::KvEntry};

/// Average number of keys in a block, a run of adjacent keys whose newest Raft index is cached.
const BLOCK_KEYS: u64 = 256;

/// The keys under a prefix that changed after an index, each list in the order of keys.
#[derive(Default, PartialEq, Eq, Debug)]
pub struct KeyChanges {
    /// Entries that were created or modified.
    pub written: Vec<Arc<KvEntry>>,
    /// Keys that were deleted and do not exist now.
    pub deleted: Vec<Str>,
    /// The Raft index of the latest listed write or deletion; 0 if there is none.
    pub modified: u64,
}

/// Truncates `key` just after the first `separator` that follows `prefix`.
pub fn cut_key<'a>(key: &'a str, prefix: &str, separator: &str) -> &'a str {
    match key[prefix.len()..].find(separator) {
        Some(at) if !separator.is_empty() => &key[..prefix.len() + at + separator.len()],
        _ => key,
    }
}

fn starting_at<'a, V>(
    map: &'a OrdMap<Str, V>,
    key: &str,
) -> impl Iterator<Item = (&'a Str, &'a V)> + use<'a, V> {
    map.range::<_, str>((Bound::Included(key), Bound::Unbounded))
}

impl KvTable {
    /// Returns the blocking-query index for the keys under `prefix`.
    pub fn prefix_index(&self, prefix: &str) -> u64 {
        if prefix.is_empty() {
            return self.index;
        }
        let mut newest = self.scan_block(prefix, prefix);
        let mut blocks =
            starting_at(&self.blocks, prefix).take_while(|(key, _)| key.starts_with(prefix)).peekable();
        while let Some((first, index)) = blocks.next() {
            // The last block may hold keys outside the prefix, so scan it instead of using its cached index.
            newest = newest.max(if blocks.peek().is_some() {
                Some(*index)
            } else {
                self.scan_block(first, prefix)
            });
        }
        newest.map_or(self.index, |index| index.max(self.reaped))
    }

    /// The distinct keys under a prefix, each truncated after the next separator.
    pub(super) fn keys(&self, prefix: &str, separator: &str) -> Vec<Str> {
        let mut out = Vec::<Str>::new();
        let mut rest = starting_at(&self.entries, prefix);
        while let Some((key, _)) = rest.next().filter(|(key, _)| key.starts_with(prefix)) {
            let cut = cut_key(key, prefix, separator);
            if out.last().is_none_or(|last| last != cut) {
                out.push(if cut.len() == key.len() { key.clone() } else { Str::new(cut) });
                continue;
            }
            // This folder is already listed, so seek past its remaining keys.
            let end = format!("{cut}{}", char::MAX);
            if key.as_str() < end.as_str() {
                rest = starting_at(&self.entries, &end);
            }
        }
        out
    }

    /// Returns the changes under a prefix after `since`, or `None` if a later tombstone was reaped.
    pub fn changes(&self, prefix: &str, since: u64) -> Option<KeyChanges> {
        let mut changes = KeyChanges::default();
        if since < self.reaped {
            return None;
        }
        if since >= self.index {
            return Some(changes);
        }
        let blocks = starting_at(&self.blocks, prefix).take_while(|(first, _)| first.starts_with(prefix));
        let newer = blocks
            .filter(|(first, newest)| **newest > since && *first != prefix)
            .map(|(first, _)| first.as_str());
        for from in std::iter::once(prefix).chain(newer) {
            let (written, deleted) = self.block(from, prefix);
            for entry in written.filter(|entry| entry.index.modify > since) {
                changes.modified = changes.modified.max(entry.index.modify);
                changes.written.push(entry.clone());
            }
            for (key, index) in deleted.filter(|(_, index)| **index > since) {
                changes.modified = changes.modified.max(*index);
                changes.deleted.push(key.clone());
            }
        }
        Some(changes)
    }

    /// The entries and tombstones from a key to the end of its block or the end of the prefix, whichever comes first.
    fn block<'a>(
        &'a self,
        from: &str,
        prefix: &'a str,
    ) -> (impl Iterator<Item = &'a Arc<KvEntry>>, impl Iterator<Item = (&'a Str, &'a u64)>) {
        let end = starting_at(&self.blocks, from).map(|(key, _)| key).find(|key| *key != from);
        let inside = move |key: &Str| key.starts_with(prefix) && end.is_none_or(|end| key < end);
        let written = starting_at(&self.entries, from).take_while(move |(key, _)| inside(key));
        let deleted = starting_at(&self.tombstones, from).take_while(move |(key, _)| inside(key));
        (written.map(|(_, entry)| entry), deleted)
    }

    /// Returns the highest Raft index among the entries and tombstones that [`Self::block`] yields.
    fn scan_block(&self, from: &str, prefix: &str) -> Option<u64> {
        let (written, deleted) = self.block(from, prefix);
        written.map(|entry| entry.index.modify).chain(deleted.map(|(_, index)| *index)).max()
    }

    /// Updates the block index for an entry or tombstone that was just stored.
    pub(super) fn record_in_block(&mut self, key: &Str, index: u64) {
        if !FixedHash.hash_one(key.as_str()).is_multiple_of(BLOCK_KEYS) || self.blocks.contains_key(key) {
            return self.raise_block(key, index);
        }
        let previous = self.blocks.get_prev(key).map(|(first, _)| first.clone());
        for first in std::iter::once(key.clone()).chain(previous) {
            let newest = self.scan_block(&first, "").unwrap_or(0);
            self.blocks.insert(first, newest);
        }
    }

    /// Removes the block boundary at `key` after its tombstone is reaped, merging that block into the previous one.
    ///
    /// The merged block may keep the tombstone's index. That is harmless, because a prefix's index is never below `reaped` anyway.
    pub(super) fn merge_block(&mut self, key: &Str) {
        if let Some(index) = self.blocks.remove(key) {
            self.raise_block(key, index);
        }
    }

    fn raise_block(&mut self, key: &Str, index: u64) {
        if let Some((first, newest)) = self.blocks.get_prev(key)
            && *newest < index
        {
            self.blocks.insert(first.clone(), index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ApplyCtx, ChangeSet, cut_keys};
    use types::{Tenancy, command::KvOp};

    #[test]
    fn keys_and_indexes_equal_those_of_a_full_scan() {
        let (mut table, mut random) = (KvTable::default(), 1u64);
        for index in 1..=20_000 {
            random = random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            let n = (random >> 33) % 6000;
            let key = Str::from(format!("{}/{}/{n}", n % 3, ["a", "b", "\u{10ffff}", ""][n as usize % 4]));
            let op = match random >> 62 {
                0 => KvOp::Delete { key },
                _ => KvOp::Set { key, value: Default::default(), flags: index },
            };
            table.apply(
                &ApplyCtx { index, proposed_at_ms: 0 },
                &Tenancy::default(),
                &op,
                &mut ChangeSet::new(),
            );
            if !index.is_multiple_of(500) {
                continue;
            }
            table.reap(index - 400);
            for prefix in ["0", "1/", "1/a", "1/b/", "2//", "2/a/1", "3"] {
                let deleted = table.tombstones.iter().filter(|(key, _)| key.starts_with(prefix));
                let newest = table.list(prefix).map(|e| e.index.modify).chain(deleted.map(|(_, i)| *i)).max();
                assert_eq!(table.prefix_index(prefix), newest.map_or(table.index, |i| i.max(table.reaped)));
                for since in [index - 400, index - 3, index] {
                    let deleted =
                        table.tombstones.iter().filter(|(key, at)| key.starts_with(prefix) && **at > since);
                    let expected = KeyChanges {
                        written: table.list(prefix).filter(|e| e.index.modify > since).cloned().collect(),
                        deleted: deleted.map(|(key, _)| key.clone()).collect(),
                        modified: newest.filter(|newest| *newest > since).unwrap_or(0),
                    };
                    assert_eq!(table.changes(prefix, since), Some(expected));
                }
                for separator in ["/", "/1", ""] {
                    assert_eq!(
                        table.keys(prefix, separator),
                        cut_keys(table.list(prefix), prefix, separator)
                    );
                }
            }
        }
        assert!(table.blocks.len() > 5);
    }
}
