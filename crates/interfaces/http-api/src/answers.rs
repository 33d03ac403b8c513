//! Encoded answers, kept while the state they were made from is current.

use crate::{respond::compress, shape::Shape};
use ahash::{AHashMap, RandomState};
use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;
use rpc::Version;
use std::{
    hash::{BuildHasher as _, Hash, Hasher},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;
use types::query::{Consistency, Query, QueryMeta, QueryOptions};

/// How long an answer serves those who waited for the same index.
const SHARED_FOR: Duration = Duration::from_secs(1);
/// When an answer gives way although there is room. Most are outdated by then, and nobody asks their question again.
const KEPT_FOR: Duration = Duration::from_mins(10);
/// How many such answers each new one removes. More than one, so that the cache shrinks.
const EXPIRED_AT_ONCE: usize = 8;
/// Hashes of bodies that are kept although the bodies may have gone.
const BODIES_MIN: usize = 64;
/// What an entry costs beside its bodies.
const ENTRY_OVERHEAD: usize = 512;

/// A question.
#[derive(Clone, Copy)]
pub(crate) struct AnswerKey<'a> {
    pub(crate) query: &'a Query,
    pub(crate) options: &'a QueryOptions,
    pub(crate) shape: Shape,
    /// By which permissions the answer is made ([`types::query::QueryMeta::rights`]): callers who have the same share it. 0 where
    /// that is not known; then only the same token does.
    pub(crate) rights: u64,
}

/// A question, kept. How long to wait and from which index is not part of it.
pub(crate) struct Question {
    pub(crate) query: Query,
    pub(crate) options: QueryOptions,
    shape: Shape,
    rights: u64,
}

impl AnswerKey<'_> {
    pub(crate) fn hash(&self, state: &RandomState) -> u64 {
        let o = self.options;
        let mut h = state.build_hasher();
        self.query.hash(&mut h);
        self.shape.hash(&mut h);
        (o.consistency == Consistency::Stale, &o.datacenter, &o.filter, &o.node_meta, &o.near).hash(&mut h);
        self.rights.hash(&mut h);
        if self.rights == 0 {
            o.token.hash(&mut h);
        }
        h.finish()
    }

    /// The question, to be kept.
    pub(crate) fn keep(&self) -> Question {
        Question {
            query: self.query.clone(),
            options: self.options.clone(),
            shape: self.shape,
            rights: self.rights,
        }
    }

    pub(crate) fn is(&self, q: &Question) -> bool {
        let (a, b) = (self.options, &q.options);
        self.shape == q.shape
            && *self.query == q.query
            && (a.consistency == Consistency::Stale) == (b.consistency == Consistency::Stale)
            && a.datacenter == b.datacenter
            && self.rights == q.rights
            && (self.rights != 0 || a.token == b.token)
            && a.filter == b.filter
            && a.node_meta == b.node_meta
            && a.near == b.near
    }
}

/// An encoded answer.
pub(crate) struct Answer {
    question: Question,
    /// Version of the state it is valid for, where that can be told.
    version: Option<Version>,
    pub(crate) meta: QueryMeta,
    body: Arc<Body>,
    made: Instant,
    /// What its question adds to `Body::held`.
    question_bytes: usize,
}

impl Drop for Answer {
    fn drop(&mut self) {
        self.body.held.fetch_sub(self.question_bytes, Relaxed);
    }
}

/// Counts the bytes that a value hashes, which are about those that it holds.
struct Length(usize);

impl Hasher for Length {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += bytes.len();
    }
    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

/// Bytes of an answer.
struct Body {
    plain: Bytes,
    gzip: OnceLock<Bytes>,
    /// What all bodies and questions cost.
    held: Arc<AtomicUsize>,
}

impl Body {
    fn new(plain: Bytes, held: &Arc<AtomicUsize>) -> Self {
        held.fetch_add(cost(&plain), Relaxed);
        Self { plain, gzip: OnceLock::new(), held: held.clone() }
    }
}

impl Drop for Body {
    fn drop(&mut self) {
        self.held.fetch_sub(cost(&self.plain), Relaxed);
    }
}

/// The gzip form may come later; JSON of rows shrinks to a tenth, so this leaves room for it.
fn cost(body: &Bytes) -> usize {
    body.len() + body.len() / 8
}

impl Answer {
    pub(crate) fn body(&self) -> &Bytes {
        &self.body.plain
    }
    /// The gzip form, made once.
    pub(crate) fn gzip(&self) -> Option<Bytes> {
        Some(self.body.gzip.get_or_init(|| compress(&self.body.plain)).clone())
    }
}

/// Encoded answers, bounded by bytes, the least recently used leave first.
pub(crate) struct Answers {
    state: RandomState,
    inner: Mutex<Inner>,
}

struct Inner {
    map: LruCache<u64, Arc<Answer>>,
    /// Bytes by their hash: callers with different permissions mostly see the same.
    bodies: AHashMap<u64, Weak<Body>>,
    held: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl Inner {
    fn cost(&self) -> usize {
        self.held.load(Relaxed) + self.map.len() * ENTRY_OVERHEAD
    }
}

impl Answers {
    pub(crate) fn new(bytes_max: usize) -> Self {
        let inner =
            Inner { map: LruCache::unbounded(), bodies: AHashMap::new(), held: Arc::default(), bytes_max };
        Self { state: RandomState::new(), inner: Mutex::new(inner) }
    }

    /// The answer for exactly this version of the state.
    pub(crate) fn get(&self, key: &AnswerKey<'_>, version: Version) -> Option<Arc<Answer>> {
        self.find(key).filter(|a| a.version == Some(version))
    }

    /// A recent answer that has the rows of a result with this `meta`.
    pub(crate) fn get_same(&self, key: &AnswerKey<'_>, meta: QueryMeta) -> Option<Arc<Answer>> {
        // A token's permissions can change while the index stays.
        let sees_same = |a: &Answer| key.rights != 0 || !(a.meta.filtered_by_acls || meta.filtered_by_acls);
        self.find(key).filter(|a| a.meta.index == meta.index && sees_same(a) && a.made.elapsed() < SHARED_FOR)
    }

    fn find(&self, key: &AnswerKey<'_>) -> Option<Arc<Answer>> {
        let hash = key.hash(&self.state);
        self.inner.lock().map.get(&hash).filter(|a| key.is(&a.question)).cloned()
    }

    /// Keeps an answer, unless it alone is beyond an eighth of the bound.
    pub(crate) fn put(
        &self,
        key: &AnswerKey<'_>,
        version: Option<Version>,
        meta: QueryMeta,
        body: Bytes,
    ) -> Arc<Answer> {
        let (hash, of_body) = (key.hash(&self.state), self.state.hash_one(&*body));
        let question = key.keep();
        let (mut length, o) = (Length(0), key.options);
        (key.query, &o.datacenter, &o.filter, &o.node_meta, &o.near, &o.token).hash(&mut length);
        // The overhead of an entry covers a usual question.
        let question_bytes = length.0.saturating_sub(ENTRY_OVERHEAD / 2);
        let mut inner = self.inner.lock();
        let same = inner.bodies.get(&of_body).and_then(Weak::upgrade).filter(|same| same.plain == body);
        let fits = cost(&body) + question_bytes + ENTRY_OVERHEAD <= inner.bytes_max / 8;
        let is_new = same.is_none();
        let body = same.unwrap_or_else(|| Arc::new(Body::new(body, &inner.held)));
        if fits && is_new {
            if inner.bodies.len() > 2 * inner.map.len() + BODIES_MIN {
                inner.bodies.retain(|_, body| body.strong_count() > 0);
            }
            inner.bodies.insert(of_body, Arc::downgrade(&body));
        }
        inner.held.fetch_add(question_bytes, Relaxed);
        let answer = Arc::new(Answer { question, version, meta, body, made: Instant::now(), question_bytes });
        if fits {
            inner.map.push(hash, answer.clone());
            while inner.cost() > inner.bytes_max && inner.map.pop_lru().is_some() {}
            for _ in 0..EXPIRED_AT_ONCE {
                if inner.map.peek_lru().is_none_or(|(_, oldest)| answer.made - oldest.made < KEPT_FOR) {
                    break;
                }
                inner.map.pop_lru();
            }
        }
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{PeerName, Tenancy};

    fn state(state: u64) -> Version {
        Version { state, rights: 1 }
    }

    fn nodes() -> Query {
        Query::Nodes { tenancy: Tenancy::default(), peer: PeerName::default() }
    }

    #[test]
    fn answers_belong_to_a_question_and_a_version() {
        let a = Answers::new(1 << 20);
        let (q, o) = (nodes(), QueryOptions::default());
        let key = AnswerKey { query: &q, options: &o, shape: Shape::Plain, rights: 0 };
        let meta = QueryMeta { index: 7, ..Default::default() };
        a.put(&key, Some(state(3)), meta, Bytes::from_static(b"[]"));
        assert!(a.get(&key, state(3)).is_some());
        assert!(a.get(&key, state(4)).is_none());
        assert!(a.get_same(&key, meta).is_some());
        assert!(a.get_same(&key, QueryMeta { index: 8, ..meta }).is_none());
        for other in [
            QueryOptions { near: "n".into(), ..Default::default() },
            QueryOptions { filter: Some("x".into()), ..Default::default() },
            QueryOptions { token: types::SecretToken::new("t"), ..Default::default() },
            QueryOptions { datacenter: Some("dc2".into()), ..Default::default() },
            QueryOptions { consistency: Consistency::Stale, ..Default::default() },
        ] {
            assert!(a.get(&AnswerKey { options: &other, ..key }, state(3)).is_none());
        }
        let waiting = QueryOptions { min_index: 5, max_wait: Some(SHARED_FOR), ..Default::default() };
        assert!(a.get(&AnswerKey { options: &waiting, ..key }, state(3)).is_some());
    }

    #[test]
    fn filtered_rows_are_shared_only_between_known_permissions() {
        let (a, q, o) = (Answers::new(1 << 20), nodes(), QueryOptions::default());
        let meta = |filtered_by_acls| QueryMeta { filtered_by_acls, ..Default::default() };
        for (rights, kept, asked, shared) in [
            (0, false, false, true),
            (0, false, true, false),
            (0, true, false, false),
            (0, true, true, false),
            (1, true, true, true),
        ] {
            let key = AnswerKey { query: &q, options: &o, shape: Shape::Plain, rights };
            a.put(&key, None, meta(kept), Bytes::from_static(b"[]"));
            assert_eq!(a.get_same(&key, meta(asked)).is_some(), shared, "{rights}, {kept}, {asked}");
        }
    }

    #[test]
    fn callers_who_see_the_same_share_its_bytes() {
        let a = Answers::new(1 << 20);
        let (q, o) = (nodes(), QueryOptions::default());
        let put = |rights: u64, text: &'static str| {
            let key = AnswerKey { query: &q, options: &o, shape: Shape::Plain, rights };
            a.put(&key, Some(state(3)), QueryMeta::default(), Bytes::copy_from_slice(text.as_bytes()))
        };
        let (all, same, less) = (put(1, "[1,2]"), put(2, "[1,2]"), put(3, "[1]"));
        assert!(Arc::ptr_eq(&all.body, &same.body) && !Arc::ptr_eq(&all.body, &less.body));
        let bodies = cost(all.body()) + cost(less.body());
        assert_eq!(a.inner.lock().cost(), bodies + 3 * ENTRY_OVERHEAD);
    }

    #[test]
    fn long_filters_count_towards_the_bound() {
        let (a, q) = (Answers::new(80_000), nodes());
        for n in 0..100 {
            let o = QueryOptions { filter: Some(format!("{n:8000}").into()), ..Default::default() };
            let key = AnswerKey { query: &q, options: &o, shape: Shape::Plain, rights: 0 };
            a.put(&key, Some(state(1)), QueryMeta::default(), Bytes::from_static(b"[]"));
        }
        assert_eq!(a.inner.lock().map.len(), 9);
    }

    #[tokio::test(start_paused = true)]
    async fn questions_that_are_not_asked_again_do_not_accumulate() {
        let (a, q) = (Answers::new(1 << 20), nodes());
        let put = |n: u32| {
            let o = QueryOptions { near: n.to_string().into(), ..Default::default() };
            let key = AnswerKey { query: &q, options: &o, shape: Shape::Plain, rights: 0 };
            a.put(&key, Some(state(1)), QueryMeta::default(), Bytes::from_static(b"[]"));
            a.inner.lock().map.len()
        };
        assert_eq!((0..100).map(put).max(), Some(100));
        tokio::time::advance(KEPT_FOR / 2).await;
        assert_eq!(put(100), 101);
        tokio::time::advance(KEPT_FOR / 2).await;
        assert_eq!(Vec::from_iter((101..121).map(put))[19], 21);
    }

    #[test]
    fn bytes_are_bounded() {
        let a = Answers::new(80_000);
        let q = nodes();
        for n in 0..100u32 {
            let body = Bytes::from(vec![n.to_le_bytes()[0]; 4_000]);
            let o = QueryOptions { near: n.to_string().into(), ..Default::default() };
            let key = AnswerKey { query: &q, options: &o, shape: Shape::Plain, rights: 0 };
            a.put(&key, Some(state(1)), QueryMeta::default(), body);
        }
        let inner = a.inner.lock();
        let bodies = inner.map.iter().map(|(_, answer)| cost(answer.body())).sum::<usize>();
        assert!(inner.cost() <= 80_000 && !inner.map.is_empty());
        assert_eq!(inner.cost(), bodies + inner.map.len() * ENTRY_OVERHEAD);
        drop(inner);
        let o = QueryOptions::default();
        let key = AnswerKey { query: &q, options: &o, shape: Shape::Plain, rights: 0 };
        a.put(&key, Some(state(1)), QueryMeta::default(), Bytes::from(vec![0; 20_000]));
        assert!(a.get(&key, state(1)).is_none());
    }
}
