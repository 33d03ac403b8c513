//! A sorted map that also finds entries by position, and whose clones share memory.

use std::{borrow::Borrow, sync::Arc};

const CHUNK_MAX: usize = 64;
/// A full chunk grows by this many entries, which wastes less memory than doubling.
const GROWTH: usize = 8;

/// Consecutive entries; never empty.
#[derive(Clone)]
struct Chunk<K, V> {
    /// Copies of the first key and of the length, so that a search reads only the chunk that it ends in.
    first: K,
    len: usize,
    entries: Arc<Vec<(K, V)>>,
}

impl<K: Clone, V> Chunk<K, V> {
    fn new(entries: Vec<(K, V)>) -> Self {
        Self { first: entries[0].0.clone(), len: entries.len(), entries: Arc::new(entries) }
    }
}

/// Sorted entries in copy-on-write chunks.
#[derive(Clone)]
pub(crate) struct Table<K, V> {
    chunks: Vec<Chunk<K, V>>,
    len: usize,
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Self { chunks: Vec::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> Table<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The chunk of `key`, and where in it the key is or would be inserted.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> (usize, Result<usize, usize>)
    where
        K: Borrow<Q>,
    {
        let c = self.chunks.partition_point(|chunk| chunk.first.borrow() <= key).saturating_sub(1);
        let search = |chunk: &Chunk<K, V>| chunk.entries.binary_search_by(|(k, _)| k.borrow().cmp(key));
        (c, self.chunks.get(c).map_or(Err(0), search))
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (c, at) = self.find(key);
        at.ok().map(|at| &self.chunks[c].entries[at].1)
    }

    /// Copies the chunk if it is shared, so call it only to change the value.
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (c, at) = self.find(key);
        at.ok().map(|at| &mut Arc::make_mut(&mut self.chunks[c].entries)[at].1)
    }

    /// Returns the value that it replaces.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (c, at) = self.find(&key);
        let Some(chunk) = self.chunks.get_mut(c) else {
            self.chunks.push(Chunk::new(vec![(key, value)]));
            self.len = 1;
            return None;
        };
        let entries = Arc::make_mut(&mut chunk.entries);
        let at = match at {
            Ok(at) => return Some(std::mem::replace(&mut entries[at].1, value)),
            Err(at) => at,
        };
        if at == 0 {
            chunk.first = key.clone();
        }
        if entries.len() == entries.capacity() {
            entries.reserve_exact(GROWTH);
        }
        entries.insert(at, (key, value));
        chunk.len += 1;
        self.len += 1;
        if chunk.len >= CHUNK_MAX {
            let upper = entries.split_off(CHUNK_MAX / 2);
            entries.shrink_to_fit();
            chunk.len = entries.len();
            self.chunks.insert(c + 1, Chunk::new(upper));
        }
        None
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (c, at) = self.find(key);
        let at = at.ok()?;
        let chunk = &mut self.chunks[c];
        let (_, value) = Arc::make_mut(&mut chunk.entries).remove(at);
        chunk.len -= 1;
        self.len -= 1;
        match chunk.entries.first() {
            Some((first, _)) => chunk.first = first.clone(),
            None => drop(self.chunks.remove(c)),
        }
        Some(value)
    }

    /// How many keys are smaller than `key`.
    pub(crate) fn position(&self, key: &K) -> usize {
        let (c, Ok(at) | Err(at)) = self.find(key);
        self.chunks[..c].iter().map(|chunk| chunk.len).sum::<usize>() + at
    }

    /// The key that has `position` smaller ones.
    pub(crate) fn key_at(&self, mut position: usize) -> Option<&K> {
        for chunk in &self.chunks {
            if position < chunk.len {
                return Some(&chunk.entries[position].0);
            }
            position -= chunk.len;
        }
        None
    }

    /// In the order of their keys.
    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.chunks.iter().flat_map(|chunk| chunk.entries.iter().map(|(_, value)| value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{Rng as _, SeedableRng as _};
    use std::collections::BTreeMap;

    #[test]
    fn it_agrees_with_a_btree_map_and_leaves_clones_unchanged() {
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let (mut table, mut model) = (Table::default(), BTreeMap::new());
        for inserts in [0.9, 0.5, 0.0, 0.7] {
            let (clone, model_of_clone) = (table.clone(), model.clone());
            for step in 0..4000_u32 {
                let key = rng.random_range(0..400_u32);
                if rng.random_bool(inserts) {
                    assert_eq!(table.insert(key, step), model.insert(key, step));
                } else {
                    assert_eq!(table.remove(&key), model.remove(&key));
                }
                let key = rng.random_range(0..400);
                assert_eq!(table.get_mut(&key).map(|v| *v += 1), model.get_mut(&key).map(|v| *v += 1));
                assert_eq!((table.get(&key), table.len()), (model.get(&key), model.len()));
                assert_eq!(table.position(&key), model.range(..key).count());
                assert_eq!(table.key_at(key as usize), model.keys().nth(key as usize));
            }
            assert!(table.values().eq(model.values()));
            assert!(clone.values().eq(model_of_clone.values()));
        }
    }
}
