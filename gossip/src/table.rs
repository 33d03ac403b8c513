//! A copy-on-write sorted set in which entries can be marked. It can count the marked entries before a key, and find the nth one.

use std::{cell::Cell, cmp::Ordering, sync::Arc};

/// Maximum entries per chunk, since each has one bit in [`Chunk::marks`].
const CHUNK_MAX: usize = u64::BITS as usize;
/// A full chunk grows by this many entries, which wastes less memory than doubling.
const GROWTH: usize = 4;

/// An entry that contains its key.
pub(crate) trait Keyed: Clone {
    type Key: Ord + Clone;
    fn key(&self) -> Self::Key;
    fn compare(&self, key: &Self::Key) -> Ordering {
        self.key().cmp(key)
    }
}

/// A non-empty run of consecutive table entries.
#[derive(Clone)]
struct Chunk<V: Keyed> {
    /// A copy of the chunk's first key, so that a binary search dereferences only the chunk that it selects.
    first: V::Key,
    marks: u64,
    entries: Arc<Vec<V>>,
}

impl<V: Keyed> Chunk<V> {
    fn new(entries: Vec<V>, marks: u64) -> Self {
        Self { first: entries[0].key(), marks, entries: Arc::new(entries) }
    }
}

/// A mask of the bits below position `at`, which must be less than [`CHUNK_MAX`].
fn below(at: usize) -> u64 {
    (1 << at) - 1
}

/// Sorted entries in copy-on-write chunks.
#[derive(Clone)]
pub(crate) struct Table<V: Keyed> {
    chunks: Vec<Chunk<V>>,
    len: usize,
    marked: usize,
    /// The chunk and offset at which the last lookup ended, cached because most lookups are for the same key or the next.
    finger: Cell<(usize, usize)>,
}

impl<V: Keyed> Default for Table<V> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0, marked: 0, finger: Cell::default() }
    }
}

impl<V: Keyed> Table<V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn marked(&self) -> usize {
        self.marked
    }

    /// The chunk of `key`, and where in it the key is or would be inserted.
    fn find(&self, key: &V::Key) -> (usize, Result<usize, usize>) {
        let (c, found) = self.near_finger(key).unwrap_or_else(|| {
            let c = self.chunks.partition_point(|chunk| chunk.first <= *key).saturating_sub(1);
            let search = |chunk: &Chunk<V>| chunk.entries.binary_search_by(|entry| entry.compare(key));
            (c, self.chunks.get(c).map_or(Err(0), search))
        });
        self.finger.set((c, found.unwrap_or_else(|at| at.saturating_sub(1))));
        (c, found)
    }

    fn near_finger(&self, key: &V::Key) -> Option<(usize, Result<usize, usize>)> {
        let (c, at) = self.finger.get();
        let entries = &self.chunks.get(c)?.entries;
        let found = match entries.get(at)?.compare(key) {
            Ordering::Equal => Ok(at),
            Ordering::Greater => return None,
            Ordering::Less => match entries.get(at + 1).map(|next| next.compare(key)) {
                Some(Ordering::Equal) => Ok(at + 1),
                Some(Ordering::Less) => return None,
                None if self.chunks.get(c + 1).is_some_and(|next| next.first <= *key) => return None,
                Some(Ordering::Greater) | None => Err(at + 1),
            },
        };
        Some((c, found))
    }

    pub(crate) fn get(&self, key: &V::Key) -> Option<&V> {
        let (c, at) = self.find(key);
        at.ok().map(|at| &self.chunks[c].entries[at])
    }

    /// Returns an entry for modification, which must not change its key. This copies a shared chunk, so do not use it just to read.
    pub(crate) fn get_mut(&mut self, key: &V::Key) -> Option<&mut V> {
        let (c, at) = self.find(key);
        at.ok().map(|at| &mut Arc::make_mut(&mut self.chunks[c].entries)[at])
    }

    /// Inserts an entry, and returns the one replaced. A replacement keeps its mark, and a new entry is unmarked.
    pub(crate) fn insert(&mut self, entry: V) -> Option<V> {
        let key = entry.key();
        let (c, at) = self.find(&key);
        let Some(chunk) = self.chunks.get_mut(c) else {
            self.chunks.push(Chunk::new(vec![entry], 0));
            self.len = 1;
            return None;
        };
        let entries = Arc::make_mut(&mut chunk.entries);
        let at = match at {
            Ok(at) => return Some(std::mem::replace(&mut entries[at], entry)),
            Err(at) => at,
        };
        if at == 0 {
            chunk.first = key;
        }
        if entries.len() == entries.capacity() {
            entries.reserve_exact(GROWTH);
        }
        entries.insert(at, entry);
        chunk.marks = chunk.marks & below(at) | (chunk.marks & !below(at)) << 1;
        self.len += 1;
        self.finger.set((c, at));
        if entries.len() >= CHUNK_MAX {
            let half = CHUNK_MAX / 2;
            let upper = Chunk::new(entries.split_off(half), chunk.marks >> half);
            entries.shrink_to_fit();
            chunk.marks &= below(half);
            self.chunks.insert(c + 1, upper);
        }
        None
    }

    pub(crate) fn remove(&mut self, key: &V::Key) -> Option<V> {
        self.mark(key, false);
        let (c, at) = self.find(key);
        let at = at.ok()?;
        let chunk = &mut self.chunks[c];
        let entry = Arc::make_mut(&mut chunk.entries).remove(at);
        chunk.marks = chunk.marks & below(at) | (chunk.marks & !below(at)) >> 1;
        self.len -= 1;
        match chunk.entries.first() {
            Some(first) => chunk.first = first.key(),
            None => drop(self.chunks.remove(c)),
        }
        Some(entry)
    }

    /// Sets or clears the mark of an entry, if there is one.
    pub(crate) fn mark(&mut self, key: &V::Key, marked: bool) {
        let (c, Ok(at)) = self.find(key) else { return };
        let marks = &mut self.chunks[c].marks;
        if (*marks >> at & 1 == 1) != marked {
            *marks ^= 1 << at;
            self.marked = if marked { self.marked + 1 } else { self.marked - 1 };
        }
    }

    /// The number of marked entries whose key is less than `key`.
    pub(crate) fn position(&self, key: &V::Key) -> usize {
        let (c, Ok(at) | Err(at)) = self.find(key);
        let within = self.chunks.get(c).map(|chunk| chunk.marks & below(at));
        self.chunks[..c].iter().map(|chunk| chunk.marks).chain(within).map(|m| m.count_ones() as usize).sum()
    }

    /// The marked entry at rank `position`.
    pub(crate) fn marked_at(&self, mut position: usize) -> Option<&V> {
        for chunk in &self.chunks {
            let count = chunk.marks.count_ones() as usize;
            if position < count {
                let marks = (0..position).fold(chunk.marks, |marks, _| marks & (marks - 1));
                return chunk.entries.get(marks.trailing_zeros() as usize);
            }
            position -= count;
        }
        None
    }

    /// Iterates in key order.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.chunks.iter().flat_map(|chunk| chunk.entries.iter())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt as _, SeedableRng as _};
    use std::collections::{BTreeMap, BTreeSet};

    impl Keyed for (u32, u32) {
        type Key = u32;
        fn key(&self) -> u32 {
            self.0
        }
    }

    #[test]
    fn it_agrees_with_a_btree_map_and_leaves_clones_unchanged() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let (mut table, mut model, mut marks) = (Table::default(), BTreeMap::new(), BTreeSet::new());
        let mut last = 0_u32;
        // Half of the keys are near the previous one.
        let mut next_key = |rng: &mut rand_chacha::ChaCha8Rng| {
            last =
                (last + if rng.random() { rng.random_range(0..3) } else { rng.random_range(0..400) }) % 400;
            last
        };
        for inserts in [0.9, 0.5, 0.0, 0.7] {
            let (clone, model_of_clone) = (table.clone(), model.clone());
            for step in 0..4000_u32 {
                let key = next_key(&mut rng);
                if rng.random_bool(inserts) {
                    assert_eq!(table.insert((key, step)).map(|e| e.1), model.insert(key, step));
                } else {
                    assert_eq!(table.remove(&key).map(|e| e.1), model.remove(&key));
                    marks.remove(&key);
                }
                let (key, marked) = (next_key(&mut rng), rng.random_bool(0.7));
                table.mark(&key, marked);
                if marked && model.contains_key(&key) {
                    marks.insert(key);
                } else {
                    marks.remove(&key);
                }
                let key = next_key(&mut rng);
                assert_eq!(table.get_mut(&key).map(|e| e.1 += 1), model.get_mut(&key).map(|v| *v += 1));
                assert_eq!((table.get(&key).map(|e| &e.1), table.len()), (model.get(&key), model.len()));
                assert_eq!((table.position(&key), table.marked()), (marks.range(..key).count(), marks.len()));
                assert_eq!(table.marked_at(key as usize).map(|e| &e.0), marks.iter().nth(key as usize));
            }
            assert!(table.values().copied().eq(model.clone()));
            assert!(clone.values().copied().eq(model_of_clone));
        }
    }
}
