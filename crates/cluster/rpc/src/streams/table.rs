//! The streams of an agent within a limit on their memory, and the names that may get one.
//!
//! No stream is evicted for another. A read that finds no room is passed on to a server.

use super::{
    key::Key,
    stream::{Lease, Stream},
};
use ahash::{AHashMap, RandomState};
use lru::LruCache;
use overload::current;
use parking_lot::{Mutex, RwLock};
use std::{num::NonZeroUsize, sync::Arc, time::Duration};
use tokio::time::Instant;
use types::SecretToken;

/// The streams' rows take at most half of the budget for bodies, or this if that is less.
const BYTES_MIN: usize = 32 << 20;
/// What a stream counts beside its rows, for its task and for its query on a server.
const STREAM_BYTES: usize = 16 << 10;
/// A name that is asked for again within this time gets a stream. One that could not be followed gets none for as long.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
const MARKS_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();

/// What an agent follows, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamLevels {
    /// The number of streams.
    pub streams: usize,
    /// Their estimated memory.
    pub bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mark {
    Asked,
    Unfit,
}

pub(super) struct Table {
    bytes_max: usize,
    hasher: RandomState,
    open: RwLock<Open>,
    /// By the hash of a key.
    marks: Mutex<LruCache<u64, (Mark, Instant)>>,
}

#[derive(Default)]
struct Open {
    streams: AHashMap<Key, Entry>,
    /// With the number of streams that use each.
    leases: AHashMap<SecretToken, (Arc<Lease>, usize)>,
    bytes: usize,
    by_caller: AHashMap<Option<u64>, usize>,
}

struct Entry {
    stream: Arc<Stream>,
    /// Who started it.
    caller: Option<u64>,
    bytes: usize,
}

impl Open {
    fn count(&mut self, caller: Option<u64>, before: usize, after: usize) {
        self.bytes = self.bytes + after - before;
        let own = self.by_caller.remove(&caller).unwrap_or(0) + after - before;
        if own > 0 {
            self.by_caller.insert(caller, own);
        }
    }
}

impl Table {
    pub(super) fn new(budget: u64) -> Self {
        let bytes_max = usize::try_from(budget / 2).unwrap_or(0).max(BYTES_MIN);
        Self {
            bytes_max,
            hasher: RandomState::new(),
            open: RwLock::default(),
            marks: Mutex::new(LruCache::sparse(MARKS_MAX)),
        }
    }

    pub(super) fn levels(&self) -> StreamLevels {
        let open = self.open.read();
        StreamLevels { streams: open.streams.len(), bytes: open.bytes }
    }

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Stream>> {
        self.open.read().streams.get(key).map(|entry| entry.stream.clone())
    }

    pub(super) fn lease(&self, token: &SecretToken) -> Option<Arc<Lease>> {
        self.open.read().leases.get(token).map(|(lease, _)| lease.clone())
    }

    /// The stream of `key`, and whether it is new and so needs its task.
    pub(super) fn join(&self, key: &Key, is_repeated: bool) -> Option<(Arc<Stream>, bool)> {
        if let Some(stream) = self.get(key) {
            return Some((stream, false));
        }
        if !self.mark_of(key).map_or(is_repeated, |mark| mark == Mark::Asked) {
            return None;
        }
        let (caller, mut open) = (current::caller(), self.open.write());
        if let Some(entry) = open.streams.get(key) {
            return Some((entry.stream.clone(), false));
        }
        // Each caller leaves half of the rest to others.
        if open.by_caller.get(&caller).unwrap_or(&0) + STREAM_BYTES > self.bytes_max - open.bytes {
            return None;
        }
        let (lease, users) = open.leases.entry(key.token.clone()).or_default();
        *users += 1;
        let stream = Arc::new(Stream::new(key.clone(), lease.clone()));
        open.streams.insert(key.clone(), Entry { stream: stream.clone(), caller, bytes: STREAM_BYTES });
        open.count(caller, 0, STREAM_BYTES);
        Some((stream, true))
    }

    /// Counts `rows` bytes for a stream, if they fit. First rows leave a quarter of the limit to the growth of the others.
    pub(super) fn resize(&self, key: &Key, rows: usize, is_first: bool) -> bool {
        let (after, mut open) = (STREAM_BYTES + rows, self.open.write());
        let limit = if is_first { self.bytes_max / 4 * 3 } else { self.bytes_max };
        let total = open.bytes;
        let Some(entry) = open.streams.get_mut(key).filter(|entry| total + after - entry.bytes <= limit)
        else {
            return false;
        };
        let (caller, before) = (entry.caller, std::mem::replace(&mut entry.bytes, after));
        open.count(caller, before, after);
        true
    }

    pub(super) fn remove(&self, key: &Key) {
        let mut open = self.open.write();
        let Some(Entry { caller, bytes, .. }) = open.streams.remove(key) else { return };
        open.count(caller, bytes, 0);
        if let Some((lease, users @ 2..)) = open.leases.remove(&key.token) {
            open.leases.insert(key.token.clone(), (lease, users - 1));
        }
        if open.streams.is_empty() {
            *open = Open::default();
        }
    }

    /// Lets the next read of `key` start a stream.
    pub(super) fn mark_asked(&self, key: &Key) {
        if self.mark_of(key) != Some(Mark::Unfit) {
            self.marks.lock().put(self.hasher.hash_one(key), (Mark::Asked, Instant::now()));
        }
    }

    /// Passes the reads of `key` on for a while.
    pub(super) fn mark_unfit(&self, key: &Key) {
        self.marks.lock().put(self.hasher.hash_one(key), (Mark::Unfit, Instant::now()));
    }

    fn mark_of(&self, key: &Key) -> Option<Mark> {
        let marked = self.marks.lock().get(&self.hasher.hash_one(key)).copied();
        marked.filter(|(_, at)| at.elapsed() < REMEMBERED_FOR).map(|(mark, _)| mark)
    }
}
