//! The cached answers, within a limit on their number and their bytes.
//!
//! The caller that has added the most gives way, first with the answers that were asked for only once. So a flood of different questions
//! evicts nothing that others use.

use crate::answers::{AnswerKey, Question};
use ahash::AHashMap;
use lru::LruCache;
use parking_lot::Mutex;
use rpc::response_bytes;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use types::query::QueryResponse;

pub(super) struct Entry {
    hash: u64,
    /// Who asked first.
    caller: Option<u64>,
    question: Question,
    /// The bytes of the question's filter, which its upkeep copies.
    filter_bytes: usize,
    /// `None` once the entry is removed.
    pub(super) current: watch::Sender<Option<Filled>>,
    pub(super) used: Mutex<Instant>,
}

#[derive(Clone)]
pub(super) struct Filled {
    pub(super) response: Arc<QueryResponse>,
    /// Since when it may be out of date; `None` while the refresher is at work.
    pub(super) lost: Option<Instant>,
    /// Counts the changes that did not raise the index, such as those of permissions.
    pub(super) replacements: u64,
    bytes: usize,
}

impl Filled {
    pub(super) fn age(&self) -> Duration {
        self.lost.map_or(Duration::ZERO, |t| t.elapsed())
    }
}

pub(super) struct Entries {
    asked_once: LruCache<u64, Arc<Entry>>,
    asked_again: LruCache<u64, Arc<Entry>>,
    bytes: usize,
    /// The sum of [`Self::share`] for each caller.
    shares: AHashMap<Option<u64>, usize>,
    entries_max: usize,
    bytes_max: usize,
}

impl Entries {
    pub(super) fn new(entries_max: usize, bytes_max: usize) -> Self {
        Self {
            asked_once: LruCache::unbounded(),
            asked_again: LruCache::unbounded(),
            bytes: 0,
            shares: AHashMap::new(),
            entries_max,
            bytes_max,
        }
    }

    pub(super) fn find(&mut self, hash: u64, key: &AnswerKey<'_>) -> Option<&Entry> {
        if let Some(entry) = self.asked_once.pop(&hash) {
            self.asked_again.put(hash, entry);
        }
        let entry = self.asked_again.get(&hash).filter(|entry| key.is(&entry.question))?;
        *entry.used.lock() = Instant::now();
        Some(entry)
    }

    pub(super) fn insert(
        &mut self,
        (hash, caller): (u64, Option<u64>),
        key: &AnswerKey<'_>,
        response: Arc<QueryResponse>,
    ) -> Arc<Entry> {
        if let Some(old) = self.asked_once.peek(&hash).or_else(|| self.asked_again.peek(&hash)).cloned() {
            self.remove(&old);
        }
        let entry = Arc::new(Entry {
            hash,
            caller,
            question: key.keep(),
            filter_bytes: key.options.filter.as_deref().map_or(0, str::len),
            current: watch::channel(None).0,
            used: Mutex::new(Instant::now()),
        });
        self.asked_once.put(hash, entry.clone());
        self.fill(&entry, response);
        entry
    }

    /// Replaces the answer, unless the entry was removed.
    pub(super) fn update(&mut self, entry: &Entry, response: Arc<QueryResponse>) {
        if entry.current.borrow().is_some() {
            self.fill(entry, response);
        }
    }

    pub(super) fn remove(&mut self, entry: &Entry) {
        if let Some(old) = entry.current.send_replace(None) {
            self.resize(entry, Some(old.bytes), None);
            self.asked_once.pop(&entry.hash).or_else(|| self.asked_again.pop(&entry.hash));
        }
    }

    fn fill(&mut self, entry: &Entry, response: Arc<QueryResponse>) {
        let bytes = response_bytes(&response.result) + entry.filter_bytes;
        let replacements = entry.current.borrow().as_ref().map_or(0, |old| {
            let is_replaced =
                response.meta.index <= old.response.meta.index && response.result != old.response.result;
            old.replacements + u64::from(is_replaced)
        });
        let old = entry.current.send_replace(Some(Filled { response, lost: None, replacements, bytes }));
        self.resize(entry, old.map(|old| old.bytes), Some(bytes));
        while self.bytes > self.bytes_max || self.asked_once.len() + self.asked_again.len() > self.entries_max
        {
            // The newest answer gets its chance to be asked for again, but not at the cost of a caller that has less.
            let by_age = self.asked_once.iter().rev().chain(self.asked_again.iter().rev());
            let mut others =
                by_age.map(|(_, other)| other).filter(|other| other.hash != entry.hash).peekable();
            if others.peek().is_none() {
                break;
            }
            let most = self.shares.values().max();
            match others.find(|other| self.shares.get(&other.caller) == most).cloned() {
                Some(oldest) => self.remove(&oldest),
                None => return self.remove(entry),
            }
        }
    }

    /// What an answer of `bytes` takes of the limit that it presses on most, in bytes.
    fn share(&self, bytes: Option<usize>) -> usize {
        bytes.map_or(0, |bytes| bytes.max(self.bytes_max / self.entries_max.max(1)).min(u32::MAX as usize))
    }

    /// Accounts for an answer that had `old` bytes and has `new` ones. `None` stands for no answer.
    fn resize(&mut self, entry: &Entry, old: Option<usize>, new: Option<usize>) {
        self.bytes = self.bytes + new.unwrap_or(0) - old.unwrap_or(0);
        let share = self.shares.remove(&entry.caller).unwrap_or(0) + self.share(new) - self.share(old);
        if share > 0 {
            self.shares.insert(entry.caller, share);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shape::Shape;
    use types::query::{Query, QueryMeta, QueryOptions, QueryResult};

    #[tokio::test]
    async fn a_flood_of_different_questions_stays_within_the_limit_and_spares_those_in_use() {
        let (query, options) = (Query::CaRoots, QueryOptions::default());
        let key = AnswerKey { query: &query, options: &options, shape: Shape::Plain, rights: 0 };
        let answer = |bytes: usize| {
            let result = QueryResult::KvKeys(vec!["k".repeat(bytes - 3).into()]);
            Arc::new(QueryResponse { meta: QueryMeta::default(), result })
        };
        let mut entries = Entries::new(100, 1000);
        let used = entries.insert((0, None), &key, answer(100));
        entries.find(0, &key).unwrap();
        let flood: Vec<_> = (1..=50).map(|hash| entries.insert((hash, None), &key, answer(100))).collect();
        let kept = || flood.iter().filter(|entry| entry.current.borrow().is_some()).count();
        assert_eq!((kept(), entries.bytes), (9, 1000));
        entries.update(&flood[0], answer(100));
        entries.update(&used, answer(500));
        assert_eq!((kept(), entries.bytes), (5, 1000));
        assert!(entries.find(0, &key).is_some() && entries.find(1, &key).is_none());

        entries.update(&used, answer(100));
        entries.update(&used, answer(100));
        assert_eq!(used.current.borrow().as_ref().unwrap().replacements, 2, "other rows at the same index");
        for hash in 100..200 {
            entries.insert((hash, Some(1)), &key, answer(100));
            entries.find(hash, &key).unwrap();
        }
        assert!(entries.find(0, &key).is_some(), "a flood that asks twice evicts its own answers");

        let large = entries.insert((200, Some(2)), &key, answer(950));
        assert!(large.current.borrow().is_none() && entries.bytes == 1000, "a large answer evicts itself");
    }
}
