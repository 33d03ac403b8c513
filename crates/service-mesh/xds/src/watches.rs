//! Watches on the inputs of proxy configurations, shared by all proxies with the same token and input.

use crate::Agent;
use mesh::{Answer, Input};
use parking_lot::Mutex;
use rpc::{Follower, Pace, Reader};
use runtime::{BoxFuture, Shutdown, Tasks};
use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore},
    time::Instant,
};
use types::{
    DatacenterName, Denial, RequestError, SecretToken, Str, Tenancy,
    peering::{PeeringQuery, PeeringRows},
    query::{Consistency, Query, QueryOptions, QueryResult},
};

/// Timing of blocking queries. The first changes of a burst are delivered at once.
const PACE: Pace = Pace {
    wait: Duration::from_secs(300),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(30),
    gap: Duration::from_millis(50),
};
/// Prepared queries do not support blocking, so they are executed at this interval.
const QUERY_INTERVAL: Duration = Duration::from_secs(10);

/// Concurrent certificate requests. Thousands of proxies that start together queue here, because the CA is rate limited
/// and each request needs a new key.
const SIGNING_MAX: usize = 8;
/// Pause after hitting the CA's rate limit.
const CA_BUSY_PAUSE: Duration = Duration::from_millis(100);

/// How long the first read insists on a consistent result before it accepts a stale one.
const CONSISTENT_READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Includes the token because results are filtered by ACLs.
type Key = (SecretToken, Arc<Input>);

/// A proxy as its watches know it.
pub(crate) struct Subscriber {
    /// Its service ID.
    proxy: Str,
    /// Notified of each result that affects it.
    pub(crate) changed: Notify,
}

impl Subscriber {
    pub(crate) fn new(proxy: Str) -> Arc<Self> {
        Arc::new(Self { proxy, changed: Notify::new() })
    }
}

/// All active watches.
pub(crate) struct WatchSet {
    query: Arc<dyn Reader>,
    agent: Arc<dyn Agent>,
    tasks: Tasks,
    entries: Mutex<HashMap<Key, Weak<Entry>>>,
    seed: Mutex<u64>,
    /// Limits concurrent certificate requests.
    signing: Semaphore,
    /// The agent's node.
    node: Str,
}

struct Entry {
    input: Arc<Input>,
    answer: Mutex<Option<Answer>>,
    /// The token lacks permission to read the input.
    denied: AtomicBool,
    /// Why the last request for a leaf certificate failed, until one succeeds.
    leaf_error: Mutex<Option<Str>>,
    /// Proxies to wake for a new answer.
    waiting: Mutex<Vec<Weak<Subscriber>>>,
    /// Ends the task.
    stop: Shutdown,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

/// A subscription to a watch, which runs until the last subscription is dropped.
pub(crate) struct Subscription(Arc<Entry>);

impl Subscription {
    /// What is watched; all subscribers share one copy.
    pub(crate) fn input(&self) -> Arc<Input> {
        self.0.input.clone()
    }
    /// The newest answer.
    pub(crate) fn answer(&self) -> Option<Answer> {
        self.0.answer.lock().clone()
    }
    /// Whether there is an answer, or none is to be expected.
    pub(crate) fn is_settled(&self) -> bool {
        self.0.denied.load(Relaxed) || self.leaf_error().is_some() || self.0.answer.lock().is_some()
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
        tasks: Tasks,
        seed: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            query,
            agent,
            tasks,
            entries: Mutex::default(),
            seed: Mutex::new(seed),
            signing: Semaphore::new(SIGNING_MAX),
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
        let entry = known.unwrap_or_else(|| {
            let entry = Arc::new(Entry {
                input: key.1.clone(),
                answer: Mutex::default(),
                denied: AtomicBool::new(false),
                leaf_error: Mutex::default(),
                waiting: Mutex::default(),
                stop: self.tasks.shutdown().child(),
            });
            entries.insert(key.clone(), Arc::downgrade(&entry));
            self.start(key, &entry);
            entry
        });
        let mut waiting = entry.waiting.lock();
        if waiting.len() == waiting.capacity() {
            // Prune disconnected proxies here too, since a result that never changes causes no wake-up.
            waiting.retain(|subscriber| subscriber.strong_count() > 0);
        }
        waiting.push(Arc::downgrade(subscriber));
        drop(waiting);
        Subscription(entry)
    }

    fn start(self: &Arc<Self>, key: Key, entry: &Arc<Entry>) {
        let (this, weak, stop) = (self.clone(), Arc::downgrade(entry), entry.stop.clone());
        self.tasks.spawn("answer for proxies", async move {
            tokio::select! {
                () = stop.wait() => {}
                () = this.run(&key, &weak) => {}
            }
            let mut entries = this.entries.lock();
            if entries.get(&key).is_some_and(|entry| entry.strong_count() == 0) {
                entries.remove(&key);
            }
        });
    }

    /// Keeps the answer of an entry current. Each kind of input has its own future, so that none takes the room of the largest.
    fn run<'a>(&'a self, key: &'a Key, entry: &'a Weak<Entry>) -> BoxFuture<'a, ()> {
        match &*key.1 {
            Input::Read { datacenter, query, filter } => {
                Box::pin(self.watch_query(key, datacenter.as_ref(), query, filter, entry))
            }
            // The exposed checks of other agents are unknown.
            Input::Checks { node, .. } if node.as_str() != self.node.as_str() => {
                publish(entry, Answer::Checks(Arc::default()));
                Box::pin(std::future::pending())
            }
            Input::Checks { tenancy, service, .. } => Box::pin(self.watch_checks(tenancy, service, entry)),
            Input::Leaf { tenancy, service, hosts } => {
                Box::pin(self.watch_leaf(key, tenancy, service, hosts, entry))
            }
        }
    }

    async fn watch_query(
        &self,
        (token, input): &Key,
        datacenter: Option<&DatacenterName>,
        query: &Query,
        filter: &Str,
        entry: &Weak<Entry>,
    ) {
        let follow = move |consistency| {
            let options = QueryOptions {
                datacenter: datacenter.cloned(),
                consistency,
                token: token.clone(),
                filter: Some(filter.clone()).filter(|f| !f.is_empty()),
                ..QueryOptions::default()
            };
            Follower::new(query.clone(), options, PACE, self.seed())
        };
        // The first read is consistent, because a restarted server may still be replaying its log. Later ones are stale, which keeps
        // proxies updated while there is no leader.
        let mut follower = follow(Consistency::Default);
        let (started, mut is_first, mut is_failing) = (Instant::now(), true, false);
        loop {
            match follower.next(&*self.query).await {
                Ok(latest) => {
                    is_failing = false;
                    let index = latest.response.meta.index;
                    // Also at the same index, because the token's permissions may have changed.
                    publish(entry, Answer::Read(Arc::new(ordered(latest.response.result))));
                    if std::mem::take(&mut is_first) {
                        follower = follow(Consistency::Stale).resume(index);
                    }
                }
                Err(error) => {
                    match no_peers(query, &error) {
                        Some(none) => {
                            // Older servers are expected during an upgrade.
                            if !std::mem::replace(&mut is_failing, true)
                                && matches!(error, RequestError::PermissionDenied(_))
                            {
                                tracing::warn!(%error, ?query, "a proxy is configured without peers");
                            }
                            publish(entry, Answer::Read(Arc::new(none)));
                        }
                        None => report_failure(&mut is_failing, input, &error, entry),
                    }
                    if is_first && started.elapsed() > CONSISTENT_READ_TIMEOUT {
                        is_first = false;
                        follower = follow(Consistency::Stale);
                    }
                    continue;
                }
            }
            if matches!(query, Query::Execute(_)) {
                // Its index is that of the definition, and does not move with the instances.
                follower.restart();
                tokio::time::sleep(QUERY_INTERVAL).await;
            }
        }
    }

    async fn watch_checks(&self, tenancy: &Tenancy, service: &str, entry: &Weak<Entry>) {
        let (mut changes, mut latest) = (self.agent.registrations(), None);
        loop {
            changes.mark_unchanged();
            let now = self.agent.exposed_checks(tenancy, service);
            if latest.as_ref() != Some(&now) {
                publish(entry, Answer::Checks(Arc::new(now.clone())));
                latest = Some(now);
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn watch_leaf(
        &self,
        (token, input): &Key,
        tenancy: &Tenancy,
        service: &str,
        hosts: &[Str],
        entry: &Weak<Entry>,
    ) {
        let (mut index, mut is_failing, mut pause) = (0, false, PACE.pause);
        loop {
            // Only the first request causes signing; later ones block until renewal.
            let permit = if index == 0 { self.signing.acquire().await.ok() } else { None };
            let answer = self.agent.leaf(tenancy, service, hosts, token, index, PACE.wait).await;
            let is_busy = matches!(&answer, Err(error) if Denial::of(error) == Some(Denial::CaBusy));
            if is_busy {
                tokio::time::sleep(CA_BUSY_PAUSE).await;
            }
            drop(permit);
            match answer {
                Ok(leaf) => {
                    (is_failing, pause) = (false, PACE.pause);
                    if leaf.cert.index != index {
                        index = leaf.cert.index;
                        publish(entry, Answer::Leaf(leaf));
                    }
                    set_leaf_error(entry, service, None);
                }
                Err(error) => {
                    report_failure(&mut is_failing, input, &error, entry);
                    if is_busy {
                        continue;
                    }
                    set_leaf_error(entry, service, Some(error.to_string().into()));
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(PACE.pause_max);
                }
            }
        }
    }

    /// A seed for retry jitter.
    fn seed(&self) -> u64 {
        let mut seed = self.seed.lock();
        *seed = seed.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
        *seed
    }
}

/// The empty result of a peering query that the token may not run or the servers do not know. It replaces any earlier result, so
/// peers lose access, and proxies that use no peering do not wait for it.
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

/// Stores an answer and wakes the proxies for which it differs from the previous one.
fn publish(entry: &Weak<Entry>, answer: Answer) {
    let Some(entry) = entry.upgrade() else { return };
    let previous = entry.answer.lock().replace(answer.clone());
    let (Some(Answer::Read(old)), Answer::Read(new)) = (&previous, &answer) else {
        return wake(&entry, |_| true);
    };
    match (&**old, &**new) {
        // All proxies of a node share this answer, and each reads only its own registration from it.
        (QueryResult::NodeServices(Some((_, old))), QueryResult::NodeServices(Some((_, new)))) => {
            let old: HashMap<_, _> = old.iter().map(|service| (&service.id, service)).collect();
            let same = new.iter().filter(|service| old.get(&service.id) == Some(service));
            let same: HashSet<&Str> = same.map(|service| &service.id.0).collect();
            wake(&entry, |proxy| !same.contains(proxy));
        }
        (old, new) if old == new => {}
        _ => wake(&entry, |_| true),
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

/// Logs the first failure of a series, and records the first permission error.
fn report_failure(is_failing: &mut bool, input: &Input, error: &RequestError, entry: &Weak<Entry>) {
    let is_denial = matches!(error, RequestError::PermissionDenied(_));
    let newly_denied = entry.upgrade().filter(|entry| is_denial && !entry.denied.swap(true, Relaxed));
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
        tracing::warn!(%error, what, "the token of a proxy may not read what the proxy needs");
    } else {
        tracing::debug!(%error, what, "what a proxy needs cannot be read now");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_denial_after_another_failure_is_recorded() {
        let input = Input::Read { datacenter: None, query: Query::CaRoots, filter: Str::default() };
        let entry = Arc::new(Entry {
            input: Arc::new(input.clone()),
            answer: Mutex::default(),
            denied: AtomicBool::new(false),
            leaf_error: Mutex::default(),
            waiting: Mutex::default(),
            stop: Shutdown::new(),
        });
        let mut is_failing = false;
        for (error, denied) in
            [(RequestError::NoPathToDatacenter, false), (RequestError::PermissionDenied("no".into()), true)]
        {
            report_failure(&mut is_failing, &input, &error, &Arc::downgrade(&entry));
            assert_eq!(entry.denied.load(Relaxed), denied);
        }
    }
}
