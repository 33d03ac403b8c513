//! Index from a name or a secret to the id of its row.

use imbl::OrdMap;
use smallvec::SmallVec;
use std::borrow::Borrow;
use types::Str;

/// Maps a name or secret to row IDs. Each key holds a list, because two rows can briefly share a key during ACL replication. The result is
/// therefore independent of the order of the changes.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct Lookup<K: Ord + Clone>(OrdMap<K, SmallVec<Str, 1>>);

impl<K: Ord + Clone> Lookup<K> {
    /// Returns the ID for this key. If several rows share the key, the highest ID wins.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&Str>
    where
        K: Borrow<Q>,
    {
        self.0.get(key)?.last()
    }

    /// All IDs with this key, highest first.
    pub fn holders(&self, key: &K) -> impl Iterator<Item = &Str> + use<'_, K> {
        self.0.get(key).into_iter().flat_map(|ids| ids.iter().rev())
    }

    pub fn insert(&mut self, key: K, id: Str) {
        let ids = self.0.entry(key).or_default();
        ids.push(id);
        ids.sort();
    }

    pub fn remove(&mut self, key: &K, id: &str) {
        let Some(ids) = self.0.get_mut(key) else { return };
        ids.retain(|held| held.as_str() != id);
        if ids.is_empty() {
            self.0.remove(key);
        }
    }
}
