//! Caches prepared record sets (views) by name, until their catalog rows change. Each receive loop has its own cache, so no lock is needed.

use dns::{Lookup, Request, View, rtype};
use lru::LruCache;
use rpc::Version;
use std::num::NonZeroUsize;
use tokio::time::Instant;

const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");
/// The maximum total number of rows in all cached record sets, at about 200 bytes each.
const ROWS_MAX: usize = 100_000;
const KEY_INLINE_BYTES: usize = 64;

/// The cache key: the lowercased name and a code for the query type. Query types that need the same lookup share a code.
pub(crate) type Key = smallvec::SmallVec<u8, KEY_INLINE_BYTES>;

pub(crate) fn key(request: &Request<'_>) -> Key {
    let mut key = Key::from(request.name_wire());
    key.make_ascii_lowercase();
    key.push(match request.qtype() {
        rtype::A | rtype::AAAA | rtype::ANY | rtype::TXT => 0,
        rtype::SRV => 1,
        rtype::SOA | rtype::NS => 2,
        rtype::AXFR => 3,
        _ => 4,
    });
    key
}

pub(crate) struct Entry {
    pub lookup: Lookup,
    pub version: Version,
    pub view: View,
    pub made: Instant,
}

pub(crate) struct Cache {
    entries: LruCache<Key, Entry, ahash::RandomState>,
    rows: usize,
}

impl Cache {
    pub fn new() -> Self {
        Self { entries: LruCache::with_hasher(ENTRIES_MAX, ahash::RandomState::new()), rows: 0 }
    }

    pub fn get(&mut self, key: &Key) -> Option<&mut Entry> {
        self.entries.get_mut(key)
    }

    pub fn insert(&mut self, key: Key, entry: Entry) {
        self.rows += entry.view.weight();
        if let Some((_, old)) = self.entries.push(key, entry) {
            self.rows -= old.view.weight();
        }
        while self.rows > ROWS_MAX && self.entries.len() > 1 {
            let Some((_, old)) = self.entries.pop_lru() else { break };
            self.rows -= old.view.weight();
        }
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.rows = 0;
    }
}
