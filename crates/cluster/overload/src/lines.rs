//! A queue for each key, which exists only while it is used.

use ahash::AHashMap;
use parking_lot::Mutex;
use std::{collections::hash_map::Entry, hash::Hash, sync::Arc};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each line, with the number of those who wait in it or hold places.
type Open<K> = Arc<Mutex<AHashMap<K, (Arc<Semaphore>, usize)>>>;

/// Limits how many of one key go ahead at once. In front of a shared queue, that makes the keys alternate.
#[derive(Debug)]
pub struct Lines<K> {
    places: u32,
    open: Open<K>,
}

/// Places in a line, until this is dropped.
#[derive(Debug)]
pub struct Places<K: Hash + Eq + Clone> {
    open: Open<K>,
    key: K,
    permit: Option<OwnedSemaphorePermit>,
}

impl<K: Hash + Eq + Clone> Lines<K> {
    /// Each line has this many `places`.
    pub fn new(places: u32) -> Self {
        Self { places, open: Open::default() }
    }

    /// Waits for `places` in the line of `key`, or for all if it has fewer. Cancel safe.
    pub async fn enter(&self, key: K, places: u32) -> Places<K> {
        let line = {
            let mut open = self.open.lock();
            let (line, users) =
                open.entry(key.clone()).or_insert_with(|| (Semaphore::new(self.places as usize).into(), 0));
            *users += 1;
            line.clone()
        };
        let mut held = Places { open: self.open.clone(), key, permit: None };
        // The semaphore is never closed.
        held.permit = line.acquire_many_owned(places.min(self.places)).await.ok();
        held
    }
}

impl<K: Hash + Eq + Clone> Drop for Places<K> {
    fn drop(&mut self) {
        drop(self.permit.take());
        if let Entry::Occupied(mut line) = self.open.lock().entry(self.key.clone()) {
            line.get_mut().1 -= 1;
            if line.get().1 == 0 {
                line.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[test]
    fn no_two_keys_share_a_line_and_unused_lines_take_no_memory() {
        let lines = Lines::new(2);
        let held = Vec::from_iter((0..10_000).map(|key| lines.enter(key, 3).now_or_never().unwrap()));
        assert!(lines.enter(7, 1).now_or_never().is_none());
        drop(held);
        assert!(lines.open.lock().is_empty());
    }
}
