//! Lets the queries that wait for a turn share the newest result of a large lookup. Otherwise each would keep the version that it read.

use ahash::AHashMap;
use parking_lot::Mutex;
use std::{
    hash::Hash,
    sync::{Arc, Weak},
};

/// A result and its index. A later result of the same lookup may replace it.
pub(crate) struct Slot<V>(Mutex<(u64, Arc<V>)>);

impl<V> Slot<V> {
    pub fn new(index: u64, value: V) -> Arc<Self> {
        Arc::new(Self(Mutex::new((index, Arc::new(value)))))
    }

    pub fn get(&self) -> Arc<V> {
        self.0.lock().1.clone()
    }
}

/// The slots that queries hold, so the limits on waiting queries bound it.
pub(crate) struct Newest<K, V>(Mutex<AHashMap<K, Weak<Slot<V>>>>);

impl<K, V> Default for Newest<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V> Newest<K, V> {
    /// Returns a slot with `value`, which also replaces an older result of `key`.
    pub fn share(&self, key: K, index: u64, value: V) -> Arc<Slot<V>> {
        let mut slots = self.0.lock();
        slots.retain(|_, slot| slot.strong_count() > 0);
        if let Some(slot) = slots.get(&key).and_then(Weak::upgrade).filter(|slot| slot.0.lock().0 <= index) {
            let older = std::mem::replace(&mut *slot.0.lock(), (index, Arc::new(value)));
            // Freeing a large result takes time.
            drop((slots, older));
            return slot;
        }
        let slot = Slot::new(index, value);
        slots.insert(key, Arc::downgrade(&slot));
        slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_replaces_only_older_ones_of_its_key() {
        let newest = Newest::default();
        let slots =
            [("a", 1), ("b", 5), ("a", 3), ("a", 2)].map(|(key, index)| newest.share(key, index, index));
        assert_eq!(slots.each_ref().map(|slot| *slot.get()), [3, 5, 3, 2]);
        drop(slots);
        newest.share("c", 1, 1);
        assert_eq!(newest.0.lock().len(), 1);
    }
}
