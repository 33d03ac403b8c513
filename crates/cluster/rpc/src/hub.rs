//! The published version of the state, and those who wait for it to change.
//!
//! Order matters twice: [`ViewHub::publish`] swaps in the new version first and wakes second; a reader subscribes first
//! and looks a second time before it parks ([`crate::blocking`]). So no write between read and subscription is lost.

use crate::shared::SharedRuns;
use ahash::AHashMap;
use arc_swap::ArcSwap;
use catalog::{ChangeSet, Store, Topic};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};
use tokio::sync::{Notify, watch};
use types::{Str, Tenancy};

/// Watchers at once, across all topics.
pub const WATCHERS_MAX: usize = 1_000_000;
/// Watchers that one publication wakes on the calling worker, which also sends Raft's heartbeats.
const INLINE_WAKES: usize = 2048;

/// The state and its watchers.
pub struct ViewHub {
    current: ArcSwap<Store>,
    watchers: Arc<Mutex<Watchers>>,
    applied: watch::Sender<u64>,
    restores: AtomicU64,
    log_id: AtomicU64,
    invalidations: AtomicU64,
    replaced: watch::Sender<()>,
    shared: SharedRuns,
}

#[derive(Default)]
struct Watchers {
    next: u64,
    count: usize,
    /// Subscriptions share the keys.
    by_topic: AHashMap<Arc<Topic>, Waiting>,
    /// How many subscriptions watch prefixes of each length, by tenancy: a changed key looks up only these.
    prefix_lengths: AHashMap<Tenancy, BTreeMap<usize, usize>>,
}

/// The subscriptions of one topic, by ID. Most topics have one, and the first node of a B-tree has room for eleven.
enum Waiting {
    One(u64, Arc<Notify>),
    Many(BTreeMap<u64, Arc<Notify>>),
}

impl Waiting {
    fn insert(&mut self, id: u64, notify: Arc<Notify>) {
        match self {
            Self::One(first, its) => *self = Self::Many([(*first, its.clone()), (id, notify)].into()),
            Self::Many(all) => drop(all.insert(id, notify)),
        }
    }

    /// Returns whether no other subscription is left.
    fn remove(&mut self, id: u64) -> bool {
        match self {
            Self::One(only, _) => *only == id,
            Self::Many(all) => {
                all.remove(&id);
                all.is_empty()
            }
        }
    }

    fn ids(&self) -> smallvec::SmallVec<u64, 1> {
        match self {
            Self::One(id, _) => [*id].into(),
            Self::Many(all) => all.keys().copied().collect(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::One(..) => 1,
            Self::Many(all) => all.len(),
        }
    }

    fn wake(&self) {
        match self {
            Self::One(_, notify) => notify.notify_one(),
            Self::Many(all) => all.values().for_each(|notify| notify.notify_one()),
        }
    }
}

/// A place among the watchers of some topics; given back on drop.
pub struct Subscription {
    id: u64,
    topics: smallvec::SmallVec<Arc<Topic>, 2>,
    notify: Arc<Notify>,
    watchers: Weak<Mutex<Watchers>>,
}

impl Default for ViewHub {
    fn default() -> Self {
        Self::new(Arc::new(Store::new()))
    }
}

impl ViewHub {
    /// Starts from a state.
    pub fn new(store: Arc<Store>) -> Self {
        let applied = watch::Sender::new(store.index());
        Self {
            current: ArcSwap::new(store),
            watchers: Arc::default(),
            applied,
            restores: AtomicU64::new(0),
            log_id: AtomicU64::new(0),
            invalidations: AtomicU64::new(0),
            replaced: watch::Sender::default(),
            shared: SharedRuns::default(),
        }
    }

    /// The current version; keep the guard only briefly.
    pub fn load(&self) -> arc_swap::Guard<Arc<Store>> {
        self.current.load()
    }

    /// Index of the last applied entry.
    pub fn applied(&self) -> u64 {
        self.current.load().index()
    }

    /// Waits until the entry at `index` is applied here. Cancel safe.
    pub async fn wait_applied(&self, index: u64) {
        if self.applied() >= index {
            return;
        }
        let mut rx = self.applied.subscribe();
        // The sender lives as long as self, so this cannot fail.
        let _ = rx.wait_for(|applied| *applied >= index).await;
    }

    /// Publishes a new version and wakes those whose topics changed.
    pub fn publish(&self, store: Arc<Store>, changes: &ChangeSet) {
        if changes.everything {
            return self.replace(store);
        }
        let index = store.index();
        self.current.store(store);
        // Notifying is costly even without receivers. A later one reads the value first.
        self.applied.send_if_modified(|applied| {
            *applied = index;
            self.applied.receiver_count() > 0
        });
        let watchers = self.watchers.lock();
        if watchers.count == 0 {
            return;
        }
        let mut woken: smallvec::SmallVec<&Waiting, 8> = smallvec::SmallVec::new();
        woken.extend(changes.topics().iter().filter_map(|topic| watchers.by_topic.get(topic)));
        for (tenancy, key) in changes.kv_keys() {
            woken.extend(watchers.by_topic.get(&Topic::Kv(tenancy.clone(), key.clone())));
            woken.extend(watchers.of_prefixes(tenancy, key));
        }
        let mut wake = || woken.iter().for_each(|waiting| waiting.wake());
        if woken.iter().map(|waiting| waiting.len()).sum::<usize>() > INLINE_WAKES {
            overload::beside_workers(&mut wake);
        } else {
            wake();
        }
    }

    /// Publishes a state that replaces the old one as a whole, and wakes everybody.
    pub fn replace(&self, store: Arc<Store>) {
        let index = store.index();
        self.current.store(store);
        self.restores.fetch_add(1, Ordering::Release);
        self.replaced.send_replace(());
        self.applied.send_replace(index);
        let watchers = self.watchers.lock();
        // The map's order is random, and a simulation has to repeat.
        let mut topics: Vec<_> = watchers.by_topic.values().collect();
        topics.sort_by_cached_key(|waiting| waiting.ids());
        topics.into_iter().for_each(Waiting::wake);
    }

    /// Wakes the watchers of a topic for a change that is not in the state.
    pub(crate) fn invalidate(&self, topic: &Topic) {
        self.invalidations.fetch_add(1, Ordering::Release);
        self.watchers.lock().wake(topic);
    }

    /// How often [`Self::invalidate`] was called. A reader compares it before reading and after subscribing.
    pub(crate) fn invalidations(&self) -> u64 {
        self.invalidations.load(Ordering::Acquire)
    }

    /// Notifies each time the state is replaced as a whole.
    pub fn replacements(&self) -> watch::Receiver<()> {
        self.replaced.subscribe()
    }

    /// Joins the watchers of `topics`; `None` when there are too many.
    pub fn subscribe(&self, topics: &[Topic]) -> Option<Subscription> {
        let mut w = self.watchers.lock();
        if w.count >= WATCHERS_MAX {
            return None;
        }
        w.count += 1;
        w.next += 1;
        let (id, notify) = (w.next, Arc::new(Notify::new()));
        let topics = topics.iter().map(|topic| w.join(topic, id, &notify)).collect();
        Some(Subscription { id, topics, notify, watchers: Arc::downgrade(&self.watchers) })
    }

    /// Names the log that the indexes belong to. Another cluster, or this one after a recovery, uses the same indexes for other writes.
    pub fn set_log_id(&self, name: &str) {
        self.log_id.store(types::hash::fnv1(name.bytes()), Ordering::Release);
    }

    /// A hash of that name, or 0 while there is none.
    pub(crate) fn log_id(&self) -> u64 {
        if faults::on(faults::Fault::ChangesAcrossLogs) { 0 } else { self.log_id.load(Ordering::Acquire) }
    }

    /// How often the whole state was replaced.
    pub fn restores(&self) -> u64 {
        self.restores.load(Ordering::Acquire)
    }

    /// Answers that several who wait for the same were given together.
    pub(crate) fn shared(&self) -> &SharedRuns {
        &self.shared
    }

    /// How many queries are parked.
    pub fn watchers(&self) -> usize {
        self.watchers.lock().count
    }
}

fn prefix_of(topic: &Topic) -> Option<(Tenancy, usize)> {
    if let Topic::KvPrefix(tenancy, prefix) = topic { Some((tenancy.clone(), prefix.len())) } else { None }
}

impl Watchers {
    /// Adds a subscription to a topic, and returns the shared key.
    fn join(&mut self, topic: &Topic, id: u64, notify: &Arc<Notify>) -> Arc<Topic> {
        if let Some((tenancy, len)) = prefix_of(topic) {
            *self.prefix_lengths.entry(tenancy).or_default().entry(len).or_default() += 1;
        }
        let known = self.by_topic.get_key_value(topic).map(|(key, _)| key.clone());
        let key = known.unwrap_or_else(|| Arc::new(topic.clone()));
        self.by_topic
            .entry(key.clone())
            .and_modify(|waiting| waiting.insert(id, notify.clone()))
            .or_insert_with(|| Waiting::One(id, notify.clone()));
        key
    }

    fn wake(&self, topic: &Topic) {
        if let Some(waiting) = self.by_topic.get(topic) {
            waiting.wake();
        }
    }

    fn of_prefixes<'a>(&'a self, tenancy: &'a Tenancy, key: &'a str) -> impl Iterator<Item = &'a Waiting> {
        let lengths = self.prefix_lengths.get(tenancy).into_iter().flat_map(BTreeMap::keys);
        lengths.filter_map(|len| {
            self.by_topic.get(&Topic::KvPrefix(tenancy.clone(), Str::new(key.get(..*len)?)))
        })
    }
}

impl Subscription {
    /// Resolves when one of the topics changed since the subscription was made, or since the last call. Cancel safe.
    pub async fn changed(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let Some(watchers) = self.watchers.upgrade() else { return };
        let mut w = watchers.lock();
        w.count -= 1;
        for topic in &self.topics {
            if w.by_topic.get_mut(topic).is_some_and(|waiting| waiting.remove(self.id)) {
                w.by_topic.remove(topic);
            }
            if let Some((tenancy, len)) = prefix_of(topic)
                && let Some(lengths) = w.prefix_lengths.get_mut(&tenancy)
            {
                if let Some(n) = lengths.get_mut(&len) {
                    *n -= 1;
                    if *n == 0 {
                        lengths.remove(&len);
                    }
                }
                if lengths.is_empty() {
                    w.prefix_lengths.remove(&tenancy);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use catalog::ApplyCtx;
    use std::{
        pin::pin,
        sync::{atomic::AtomicBool, mpsc},
        task::{Context, Wake, Waker},
        time::Duration,
    };
    use tokio::task::JoinSet;
    use types::command::{Command, KvOp};

    /// A watcher whose waking lasts until another task has run.
    struct Slow {
        entered: Notify,
        gate: Mutex<mpsc::Receiver<()>>,
        was_released: AtomicBool,
    }

    impl Wake for Slow {
        fn wake(self: Arc<Self>) {
            self.entered.notify_one();
            let is_released = self.gate.lock().recv_timeout(Duration::from_secs(60)).is_ok();
            self.was_released.store(is_released, Ordering::Relaxed);
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_many_watchers_are_woken() {
        let (hub, (release, gate)) = (Arc::new(ViewHub::default()), mpsc::channel());
        let slow = Arc::new(Slow { entered: Notify::new(), gate: gate.into(), was_released: false.into() });
        let topics = [Topic::KvPrefix(Tenancy::default(), "k".into())];
        let watchers: Vec<_> = (0..=INLINE_WAKES).map(|_| hub.subscribe(&topics).unwrap()).collect();
        let mut first = pin!(watchers[0].changed());
        assert!(first.as_mut().poll(&mut Context::from_waker(&Waker::from(slow.clone()))).is_pending());
        let (mut tasks, neighbor) = (JoinSet::new(), slow.clone());
        tasks.spawn(async move {
            neighbor.entered.notified().await;
            release.send(()).unwrap();
        });
        let publisher = hub.clone();
        tasks.spawn(async move {
            let (mut store, mut changes) = (Store::new(), ChangeSet::new());
            let op = KvOp::Set { key: "key".into(), value: "v".into(), flags: 0 };
            let command = Command::Kv { tenancy: Tenancy::default(), op };
            store.apply(&ApplyCtx { index: 1, proposed_at_ms: 0 }, &command, &mut changes);
            publisher.publish(Arc::new(store), &changes);
        });
        tasks.join_all().await;
        assert!(slow.was_released.load(Ordering::Relaxed));
        watchers[INLINE_WAKES].changed().await;
    }
}
