//! Watches on the inputs of proxy configurations, shared by all proxies with the same token and input.

use crate::{
    Agent,
    refresh::{Refresh, has_entries},
    revocation::is_revocation,
    watch_tasks::WatchTasks,
};
use mesh::{Input, InputValue};
use parking_lot::Mutex;
use poll::Backoff;
use rpc::{Pace, Poller, Reader};
use runtime::Tasks;
use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{
            AtomicBool,
            Ordering::{Relaxed, SeqCst},
        },
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore},
    task::AbortHandle,
    time::Instant,
};
use types::{
    Denial, RequestError, SecretToken, Str,
    peering::{PeeringQuery, PeeringRows},
    query::{Consistency, Query, QueryOptions, QueryResult},
};

/// Timing of blocking queries. The first changes of a burst are delivered immediately.
const PACE: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(30),
    gap: Duration::from_millis(50),
};
/// Prepared queries do not support blocking, so they are executed at this interval.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// Maximum concurrent certificate requests. When thousands of proxies start together, the rest queue, because the CA is rate limited and
/// each request needs a new key.
const SIGNING_MAX: usize = 8;
/// Pause after hitting the CA's rate limit.
const CA_BUSY_PAUSE: Duration = Duration::from_millis(100);

/// How long the first read insists on a consistent result before it accepts a stale one.
const CONSISTENT_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the watches of a polling proxy outlive a response, so that its next request finds them running.
const LINGER: Duration = Duration::from_secs(5);
/// Maximum number of finished HTTP polls whose watches keep running for `LINGER`, for reuse by the next poll. Beyond that, a poll's watches
/// stop as soon as it ends.
const LINGERING_MAX: usize = 16_384;

/// The key of a shared watch. It includes the token because results are filtered by ACLs.
type Key = (SecretToken, Arc<Input>);

pub(crate) struct Subscriber {
    /// The proxy's service ID.
    proxy: Str,
    /// Notified of each result that affects the proxy.
    pub(crate) changed: Notify,
    /// Set before the proxy can see a change of an input that has config entries.
    pub(crate) has_new_entries: AtomicBool,
    /// Set with it if the change only takes access away.
    pub(crate) has_revocation: AtomicBool,
}

impl Subscriber {
    pub(crate) fn new(proxy: Str) -> Arc<Self> {
        Arc::new(Self {
            proxy,
            changed: Notify::new(),
            has_new_entries: false.into(),
            has_revocation: false.into(),
        })
    }
}

pub(crate) struct WatchSet {
    query: Arc<dyn Reader>,
    agent: Arc<dyn Agent>,
    tasks: WatchTasks,
    entries: Mutex<HashMap<Key, Weak<Entry>>>,
    seed: Mutex<u64>,
    /// Limits concurrent certificate requests.
    signing: Semaphore,
    lingering: Arc<Semaphore>,
    node: Str,
}

struct Entry {
    input: Arc<Input>,
    answer: Mutex<Option<InputValue>>,
    /// Whether ACLs have denied the watch's token access to the watched data.
    denied: AtomicBool,
    /// Whether the watch's token has ceased to exist since the last answer.
    has_lost_token: AtomicBool,
    /// The error of the last leaf certificate request. Cleared when a request succeeds.
    leaf_error: Mutex<Option<Str>>,
    /// Proxies to wake when the value changes.
    waiting: Mutex<Vec<Weak<Subscriber>>>,
    task: OnceLock<AbortHandle>,
    /// Only an input with config entries has one.
    refresh: Option<Arc<Refresh>>,
}

impl Entry {
    fn new(input: Arc<Input>) -> Arc<Self> {
        Arc::new(Self {
            refresh: has_entries(&input).then(Arc::default),
            input,
            answer: Mutex::default(),
            denied: AtomicBool::new(false),
            has_lost_token: AtomicBool::new(false),
            leaf_error: Mutex::default(),
            waiting: Mutex::default(),
            task: OnceLock::new(),
        })
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        if let Some(task) = self.task.get() {
            task.abort();
        }
    }
}

/// A subscription to a shared watch. The watch runs until its last subscription is dropped.
pub(crate) struct Subscription(Arc<Entry>);

impl Subscription {
    /// Returns the watched input. All subscribers share one copy.
    pub(crate) fn input(&self) -> Arc<Input> {
        self.0.input.clone()
    }
    pub(crate) fn answer(&self) -> Option<InputValue> {
        self.0.answer.lock().clone()
    }
    /// Whether there is no point in waiting longer: the watch has a value, was denied by ACLs, or failed to get a certificate.
    pub(crate) fn is_settled(&self) -> bool {
        self.0.denied.load(Relaxed) || self.leaf_error().is_some() || self.0.answer.lock().is_some()
    }
    pub(crate) fn has_lost_token(&self) -> bool {
        self.0.has_lost_token.load(Relaxed)
    }
    /// If the input has config entries, has it read again. The future waits for that.
    pub(crate) fn refresh(&self) -> Option<impl Future<Output = ()>> {
        self.0.refresh.as_deref().map(Refresh::request)
    }
    /// Why the leaf certificate cannot be issued.
    pub(crate) fn leaf_error(&self) -> Option<Str> {
        self.0.leaf_error.lock().clone()
    }
}

impl WatchSet {
    pub(crate) fn new(
        query: Arc<dyn Reader>,
        agent: Arc<dyn Agent>,
        node: Str,
        tasks: &Tasks,
        seed: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            query,
            agent,
            tasks: WatchTasks::new(tasks),
            entries: Mutex::default(),
            seed: Mutex::new(seed),
            signing: Semaphore::new(SIGNING_MAX),
            lingering: Arc::new(Semaphore::new(LINGERING_MAX)),
            node,
        })
    }

    /// Starts or joins a watch.
    pub(crate) fn follow(
        self: &Arc<Self>,
        token: &SecretToken,
        input: &Input,
        subscriber: &Arc<Subscriber>,
    ) -> Subscription {
        let key = (token.clone(), Arc::new(input.clone()));
        let mut entries = self.entries.lock();
        let known = entries.get(&key).and_then(Weak::upgrade);
        let is_new = known.is_none();
        let entry = known.unwrap_or_else(|| {
            let entry = Entry::new(key.1.clone());
            entries.insert(key.clone(), Arc::downgrade(&entry));
            entry
        });
        drop(entries);
        let mut waiting = entry.waiting.lock();
        if waiting.len() == waiting.capacity() {
            // Prune disconnected proxies here too. They are otherwise pruned when the result changes, which may never happen.
            waiting.retain(|subscriber| subscriber.strong_count() > 0);
        }
        waiting.push(Arc::downgrade(subscriber));
        drop(waiting);
        if is_new && let Some(task) = self.start(key, &entry) {
            entry.task.get_or_init(|| task);
        }
        Subscription(entry)
    }

    pub(crate) fn linger(&self, subscriptions: Vec<Subscription>) {
        let Ok(permit) = self.lingering.clone().try_acquire_owned() else { return };
        self.tasks.spawn(async move {
            tokio::time::sleep(LINGER).await;
            drop((subscriptions, permit));
        });
    }

    /// Spawns a watch. Each input kind gets its own future, so that a small watch does not take the memory of the largest.
    fn start(self: &Arc<Self>, key: Key, entry: &Arc<Entry>) -> Option<AbortHandle> {
        let watch =
            Watch { set: self.clone(), key, entry: Arc::downgrade(entry), refresh: entry.refresh.clone() };
        match &*entry.input {
            Input::Read { .. } => self.tasks.spawn(async move { watch.query().await }),
            Input::Checks { .. } => self.tasks.spawn(async move { watch.checks().await }),
            Input::Leaf { .. } => self.tasks.spawn(async move { watch.leaf().await }),
        }
    }

    /// Creates the poller that paces one watch's queries, with a fresh seed for its retry jitter.
    fn poller(&self) -> Poller {
        let mut seed = self.seed.lock();
        *seed = seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        Poller::new(PACE, *seed)
    }
}

/// The task that keeps one watched input current. Each proxy has several, so the state held across an `await` must stay small.
struct Watch {
    set: Arc<WatchSet>,
    key: Key,
    entry: Weak<Entry>,
    refresh: Option<Arc<Refresh>>,
}

impl Drop for Watch {
    fn drop(&mut self) {
        let mut entries = self.set.entries.lock();
        if entries.get(&self.key).is_some_and(|entry| entry.ptr_eq(&self.entry)) {
            entries.remove(&self.key);
        }
    }
}

impl Watch {
    /// Runs the blocking query loop. Avoids [`rpc::Follower`], which would hold another copy of the query and its options.
    async fn query(&self) {
        let Input::Read { datacenter, query, filter } = &*self.key.1 else { return };
        // The first read is consistent, because a restarted server may still be replaying its log. Later reads are stale, which keeps
        // proxies updated while there is no leader.
        let mut consistent_until = Some(Instant::now() + CONSISTENT_READ_TIMEOUT);
        let (mut poller, mut is_failing) = (self.set.poller(), false);
        loop {
            let started = Instant::now();
            if self.refresh.as_ref().is_some_and(|refresh| refresh.is_due()) {
                poller.restart();
            }
            let requests =
                self.refresh.as_ref().filter(|_| poller.after() == 0).map(|refresh| refresh.requested());
            let options = QueryOptions {
                datacenter: datacenter.clone(),
                consistency: consistent_until.map_or(Consistency::Stale, |_| Consistency::Default),
                min_index: poller.after(),
                max_wait: Some(PACE.wait),
                token: self.key.0.clone(),
                filter: Some(filter.clone()).filter(|f| !f.is_empty()),
                ..QueryOptions::default()
            };
            self.set.query.will_follow(query, &options);
            let answer = self.set.query.query(query.clone(), options);
            let answer =
                if requests.is_some() { Some(answer.await) } else { self.unless_refreshed(answer).await };
            let Some(answer) = answer else { continue };
            let has_failed = answer.is_err();
            let pause = match answer {
                Ok(response) => {
                    (is_failing, consistent_until) = (false, None);
                    // Publish even if the index is unchanged, because the token's permissions may have changed.
                    publish(&self.entry, InputValue::Read(Arc::new(ordered(response.result))));
                    let pause = poller.answered(response.meta.index, started.elapsed()).pause;
                    if matches!(query, Query::Execute(_)) {
                        // A prepared query's index tracks its definition, not its instances, so it cannot block.
                        poller.restart();
                        pause.max(QUERY_INTERVAL)
                    } else {
                        pause
                    }
                }
                Err(error) => {
                    self.query_failed(&mut is_failing, query, &error);
                    match consistent_until.take_if(|until| Instant::now() > *until) {
                        Some(_) => {
                            poller = self.set.poller();
                            Duration::ZERO
                        }
                        None => poller.failed(),
                    }
                }
            };
            if let Some((refresh, served)) =
                self.refresh.as_ref().zip(has_failed.then_some(u64::MAX).or(requests))
            {
                refresh.serve(served);
            }
            if !pause.is_zero() {
                self.unless_refreshed(Box::pin(tokio::time::sleep(pause))).await;
            }
        }
    }

    /// Runs `work`, unless a read is requested first.
    async fn unless_refreshed<T>(&self, work: impl Future<Output = T> + Unpin) -> Option<T> {
        let Some(refresh) = &self.refresh else { return Some(work.await) };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = Box::pin(refresh.due()) => None,
        }
    }

    fn query_failed(&self, is_failing: &mut bool, query: &Query, error: &RequestError) {
        let Some(none) = no_peers(query, error) else {
            return report_failure(is_failing, &self.key.1, error, &self.entry);
        };
        // Warn only about ACL denials. A server that does not support the query is normal during an upgrade.
        if !std::mem::replace(is_failing, true) && matches!(error, RequestError::PermissionDenied(_)) {
            tracing::warn!(%error, ?query, "a proxy is configured without peers");
        }
        publish(&self.entry, InputValue::Read(Arc::new(none)));
    }

    async fn checks(&self) {
        let Input::Checks { tenancy, node, service } = &*self.key.1 else { return };
        if node.as_str() != self.set.node.as_str() {
            // The proxy is on another node, whose exposed checks this agent does not know.
            publish(&self.entry, InputValue::Checks(Arc::default()));
            return std::future::pending().await;
        }
        let (mut changes, mut latest) = (self.set.agent.registrations(), None);
        loop {
            changes.mark_unchanged();
            let now = self.set.agent.exposed_checks(tenancy, service);
            if latest.as_ref() != Some(&now) {
                publish(&self.entry, InputValue::Checks(Arc::new(now.clone())));
                latest = Some(now);
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn leaf(&self) {
        let Input::Leaf { tenancy, service, hosts } = &*self.key.1 else { return };
        let (mut index, mut is_failing) = (0, false);
        let mut backoff = Backoff::new(PACE.pause, PACE.pause_max);
        loop {
            // Only the first leaf request needs a signing permit; later requests just block until the certificate is renewed.
            let permit = if index == 0 { Box::pin(self.set.signing.acquire()).await.ok() } else { None };
            let is_busy =
                match self.set.agent.leaf(tenancy, service, hosts, &self.key.0, index, PACE.wait).await {
                    Ok(leaf) => {
                        is_failing = false;
                        backoff.reset();
                        if leaf.cert.index != index {
                            index = leaf.cert.index;
                            publish(&self.entry, InputValue::Leaf(leaf));
                        }
                        set_leaf_error(&self.entry, service, None);
                        continue;
                    }
                    Err(error) => {
                        report_failure(&mut is_failing, &self.key.1, &error, &self.entry);
                        let is_busy = Denial::of(&error) == Some(Denial::CaBusy);
                        if !is_busy {
                            set_leaf_error(&self.entry, service, Some(error.to_string().into()));
                        }
                        is_busy
                    }
                };
            if is_busy {
                // Hold the permit while sleeping, so that queued requests back off too.
                Box::pin(tokio::time::sleep(CA_BUSY_PAUSE)).await;
            } else {
                drop(permit);
                Box::pin(tokio::time::sleep(backoff.advance())).await;
            }
        }
    }
}

/// Returns an empty result for a peering query that is denied or unsupported. The empty result replaces any earlier result, so peers lose
/// access. It also keeps proxies that do not use peering from waiting for the query.
fn no_peers(query: &Query, error: &RequestError) -> Option<QueryResult> {
    let Query::Peering(query) = query else { return None };
    let rows = match query {
        PeeringQuery::Peerings { .. } => PeeringRows::Peerings(Vec::new()),
        PeeringQuery::TrustBundles { .. } => PeeringRows::TrustBundles(Vec::new()),
        PeeringQuery::Exports { .. } => PeeringRows::Exports(Vec::new()),
        PeeringQuery::Imports { .. } => PeeringRows::Imports(Vec::new()),
    };
    let lasting = matches!(
        error,
        RequestError::PermissionDenied(_) | RequestError::Malformed(_) | RequestError::NotBuilt(_)
    );
    lasting.then_some(QueryResult::Peering(rows))
}

/// Undoes the shuffling of a prepared query, so that the same instances give the same configuration.
fn ordered(mut result: QueryResult) -> QueryResult {
    if let QueryResult::Executed(found) = &mut result {
        found.nodes.sort_by(|a, b| (&a.node.name, &a.service.id).cmp(&(&b.node.name, &b.service.id)));
    }
    result
}

/// Stores a value, and wakes the proxies that the change affects.
fn publish(entry: &Weak<Entry>, answer: InputValue) {
    let Some(entry) = entry.upgrade() else { return };
    let previous = entry.answer.lock().clone();
    let (mut is_changed, mut revokes, mut same) = (true, false, HashSet::new());
    if let (Some(InputValue::Read(old)), InputValue::Read(new)) = (&previous, &answer) {
        if let (QueryResult::NodeServices(Some((_, old))), QueryResult::NodeServices(Some((_, new)))) =
            (&**old, &**new)
        {
            // Wake only the proxies whose own registration changed, although all proxies on the node share this result.
            let old: HashMap<_, _> = old.iter().map(|service| (&service.id, service)).collect();
            let unchanged = new.iter().filter(|service| old.get(&service.id) == Some(service));
            same.extend(unchanged.map(|service| &service.id.0));
        } else {
            is_changed = old != new;
            revokes = is_changed && is_revocation(&entry.input, old, new);
        }
    }
    if is_changed && previous.is_some() && entry.refresh.is_some() {
        for subscriber in entry.waiting.lock().iter().filter_map(Weak::upgrade) {
            subscriber.has_revocation.fetch_or(revokes, SeqCst);
            subscriber.has_new_entries.fetch_or(!same.contains(&subscriber.proxy), SeqCst);
        }
    }
    entry.has_lost_token.store(false, Relaxed);
    *entry.answer.lock() = Some(answer.clone());
    if is_changed {
        wake(&entry, |proxy| !same.contains(proxy));
    }
}

fn wake(entry: &Entry, is_affected: impl Fn(&Str) -> bool) {
    entry.waiting.lock().retain(|subscriber| {
        let Some(subscriber) = subscriber.upgrade() else { return false };
        if is_affected(&subscriber.proxy) {
            subscriber.changed.notify_one();
        }
        true
    });
}

/// Records the outcome of a certificate request, and logs the first of a series of failures.
fn set_leaf_error(entry: &Weak<Entry>, service: &str, error: Option<Str>) {
    let Some(entry) = entry.upgrade() else { return };
    let previous = std::mem::replace(&mut *entry.leaf_error.lock(), error.clone());
    if let (None, Some(error)) = (&previous, &error) {
        tracing::warn!(service, %error, "cannot get a leaf certificate for a proxy, retrying");
    }
    if previous != error {
        wake(&entry, |_| true);
    }
}

/// Logs a watch's error unless the watch was already failing, and records the first permission denial.
fn report_failure(is_failing: &mut bool, input: &Input, error: &RequestError, entry: &Weak<Entry>) {
    let is_denial = matches!(error, RequestError::PermissionDenied(_));
    let newly_denied = entry.upgrade().filter(|entry| is_denial && !entry.denied.swap(true, Relaxed));
    if let Some(entry) = entry.upgrade().filter(|_| Denial::of(error).is_some_and(Denial::is_unauthenticated))
    {
        entry.has_lost_token.store(true, Relaxed);
    }
    if let Some(entry) = &newly_denied {
        wake(entry, |_| true);
    }
    if std::mem::replace(is_failing, true) && newly_denied.is_none() {
        return;
    }
    let what = match input {
        Input::Read { query, .. } => format!("{query:?}"),
        Input::Leaf { service, .. } => format!("certificate of {service}"),
        Input::Checks { service, .. } => format!("checks of {service}"),
    };
    if is_denial {
        tracing::warn!(%error, what, "a proxy's token lacks permission to read a configuration input");
    } else {
        tracing::debug!(%error, what, "cannot read an input of a proxy's configuration");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_after_another_failure_is_recorded() {
        let input = Input::Read { datacenter: None, query: Query::CaRoots, filter: Str::default() };
        let entry = Entry::new(Arc::new(input.clone()));
        let mut is_failing = false;
        for (error, denied) in
            [(RequestError::NoPathToDatacenter, false), (RequestError::PermissionDenied("no".into()), true)]
        {
            report_failure(&mut is_failing, &input, &error, &Arc::downgrade(&entry));
            assert_eq!(entry.denied.load(Relaxed), denied);
        }
    }
}
