//! `dns_config.use_cache`: caches lookup results, refreshes them with blocking queries, and serves them while no server is reachable.

use dns::Lookup;
use lru::LruCache;
use parking_lot::Mutex;
use rpc::{Follower, Pace, Reader};
use runtime::{Shutdown, Tasks};
use std::{num::NonZeroUsize, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    DatacenterName, RequestError, SecretToken,
    query::{Consistency, Query, QueryResponse, QueryResult},
};

/// Maximum cached lookups. Each holds a blocking query on a server.
const LOOKUPS_MAX: usize = 1024;
const ROWS_MAX: usize = 100_000;
/// An entry that is unused for this long is evicted.
const UNUSED_MAX: Duration = Duration::from_secs(3600);
/// Refresh interval of a prepared query, whose execution does not support blocking.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const PACE: Pace = Pace {
    wait: Duration::from_secs(60),
    pause: Duration::from_secs(1),
    pause_max: Duration::from_secs(10),
    gap: Duration::from_millis(100),
};

/// Identifies a read, in the cache and in flight. Results are never shared between tokens.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    query: Query,
    datacenter: Option<DatacenterName>,
    stale: bool,
    token: SecretToken,
}

impl Key {
    pub(crate) fn of(Lookup { query, options, .. }: &Lookup) -> Self {
        Self {
            query: query.clone(),
            datacenter: options.datacenter.clone(),
            stale: options.consistency == Consistency::Stale,
            token: options.token.clone(),
        }
    }
}

struct Entry {
    result: Arc<QueryResult>,
    /// The time since which the result may be stale. `None` while a blocking query keeps it current.
    unconfirmed: Option<Instant>,
    used: Instant,
    /// Stops the entry's refresh task.
    stop: Shutdown,
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.stop.trigger();
    }
}

fn rows(result: &QueryResult) -> usize {
    1 + match result {
        QueryResult::ServiceHealth(rows) => rows.len(),
        QueryResult::Executed(found) => found.nodes.len(),
        QueryResult::NodeServices(Some((_, services))) => services.len(),
        _ => 0,
    }
}

fn is_polled(query: &Query) -> bool {
    matches!(query, Query::Execute(_))
}

struct Entries {
    by_key: LruCache<Key, Entry>,
    rows: usize,
}

impl Entries {
    fn remove(&mut self, key: &Key) {
        self.rows -= self.by_key.pop(key).map_or(0, |entry| rows(&entry.result));
    }

    fn trim(&mut self) {
        while self.rows > ROWS_MAX
            && let Some((_, oldest)) = self.by_key.pop_lru()
        {
            self.rows -= rows(&oldest.result);
        }
    }

    /// Updates an entry from a server response. Removing the entry stops its refresh task.
    fn update(&mut self, key: &Key, answer: Result<QueryResult, RequestError>) {
        let Some(entry) = self.by_key.peek_mut(key) else { return };
        match answer {
            _ if entry.used.elapsed() > UNUSED_MAX => self.remove(key),
            Ok(result) => {
                self.rows = self.rows - rows(&entry.result) + rows(&result);
                (entry.result, entry.unconfirmed) =
                    (Arc::new(result), is_polled(&key.query).then(Instant::now));
                self.trim();
            }
            // Evict the entry on a permanent error, such as a deleted token.
            Err(
                RequestError::PermissionDenied(_)
                | RequestError::Refused(_)
                | RequestError::NoPathToDatacenter,
            ) => {
                self.remove(key);
            }
            Err(_) => entry.unconfirmed = entry.unconfirmed.or_else(|| Some(Instant::now())),
        }
    }
}

/// An LRU cache of lookups that this agent cannot serve from local state.
pub(crate) struct AgentCache {
    entries: Arc<Mutex<Entries>>,
    query: Arc<dyn Reader>,
    tasks: Tasks,
}

impl AgentCache {
    pub(crate) fn new(query: Arc<dyn Reader>, tasks: Tasks) -> Self {
        let by_key = LruCache::sparse(NonZeroUsize::new(LOOKUPS_MAX).unwrap_or(NonZeroUsize::MIN));
        Self { entries: Arc::new(Mutex::new(Entries { by_key, rows: 0 })), query, tasks }
    }

    /// Returns the cached result of `lookup`, unless it may have been stale for longer than `max_age`. Zero means no limit.
    pub(crate) fn get(&self, lookup: &Lookup, max_age: Duration) -> Option<Arc<QueryResult>> {
        let key = Key::of(lookup);
        let mut entries = self.entries.lock();
        let entry = entries.by_key.get_mut(&key)?;
        entry.used = Instant::now();
        let is_fresh = max_age.is_zero() || entry.unconfirmed.is_none_or(|since| since.elapsed() <= max_age);
        is_fresh.then(|| entry.result.clone())
    }

    /// Caches a response that was known without asking, unless its lookup has an entry. That then counts as used.
    pub(crate) fn keep(&self, lookup: &Lookup, response: &QueryResponse, seed: u64) {
        if rows(&response.result) > 1 && self.get(lookup, Duration::ZERO).is_none() {
            self.insert(lookup, response, seed);
        }
    }

    /// Caches a response and starts watching it for changes. `seed` provides the retry jitter.
    pub(crate) fn insert(&self, lookup: &Lookup, response: &QueryResponse, seed: u64) {
        let (key, stop, now) = (Key::of(lookup), self.tasks.shutdown().child(), Instant::now());
        let (result, unconfirmed) = (Arc::new(response.result.clone()), is_polled(&key.query).then_some(now));
        {
            let mut entries = self.entries.lock();
            entries.rows += rows(&result);
            let entry = Entry { result, unconfirmed, used: now, stop: stop.clone() };
            entries.rows -= entries.by_key.push(key.clone(), entry).map_or(0, |(_, old)| rows(&old.result));
            entries.trim();
        }
        let mut follower = Follower::new(lookup.query.clone(), lookup.options.clone(), PACE, seed)
            .resume(response.meta.index);
        let (entries, query) = (self.entries.clone(), self.query.clone());
        self.tasks.spawn("dns-cache", async move {
            loop {
                let next = async {
                    if is_polled(&key.query) {
                        follower.restart();
                        sleep(POLL_INTERVAL).await;
                    }
                    follower.next(&*query).await
                };
                let answer = tokio::select! {
                    biased;
                    () = stop.wait() => return,
                    answer = next => answer,
                };
                let mut entries = entries.lock();
                // Do not update the cache after being stopped, because the key may belong to a newer entry by now.
                if !stop.is_triggered() {
                    entries.update(&key, answer.map(|update| update.result));
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dns::{DnsConfig, Name, Plan, Zone, plan_name, rtype};
    use rpc::Script;
    use types::query::QueryMeta;

    fn lookup(service: &str, token: &str) -> Lookup {
        let zone = Zone::new("consul.", "", DatacenterName::new("dc1"), false).unwrap();
        let config = DnsConfig { token: SecretToken::new(token), ..DnsConfig::default() };
        let name = Name::from_text(&format!("{service}.service.consul")).unwrap();
        let Plan::Lookup(lookup) = plan_name(name.wire(), rtype::A, &zone, &config) else {
            panic!("no lookup")
        };
        *lookup
    }

    fn cache(script: &Arc<Script>, services: impl IntoIterator<Item = String>) -> AgentCache {
        let cache = AgentCache::new(script.clone(), Tasks::new(Shutdown::new()));
        let meta = QueryMeta { index: 1, ..QueryMeta::default() };
        let response = QueryResponse { meta, result: QueryResult::Kv(None) };
        services.into_iter().for_each(|service| cache.insert(&lookup(&service, "a"), &response, 1));
        cache
    }

    #[tokio::test(start_paused = true)]
    async fn a_result_follows_changes_and_ages_only_while_no_server_answers() {
        let changed = QueryResult::ServiceHealth(Vec::new());
        let script = Arc::new(Script::new([
            Ok((2, changed.clone())),
            Ok((2, changed.clone())),
            Err(RequestError::NoServers),
        ]));
        let (cache, web, minute) =
            (cache(&script, ["web".into()]), lookup("web", "a"), Duration::from_secs(60));
        assert_eq!(script.played().await, [1, 2, 2, 0]);
        assert_eq!(cache.get(&web, minute / 2).as_deref(), Some(&changed));
        assert_eq!(cache.get(&lookup("web", "another token"), minute), None);
        sleep(minute).await;
        assert_eq!(cache.get(&web, minute / 2), None);
        assert!(cache.get(&web, minute * 2).is_some() && cache.get(&web, Duration::ZERO).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_revoked_token_loses_its_results() {
        let script = Arc::new(Script::new([Err(RequestError::PermissionDenied("ACL not found".into()))]));
        let cache = cache(&script, ["web".into()]);
        sleep(PACE.wait).await;
        assert_eq!(cache.get(&lookup("web", "a"), Duration::ZERO), None);
        assert_eq!((script.asked().len(), cache.entries.lock().rows), (1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_lookup_leaves_with_its_blocking_query() {
        let script = Arc::new(Script::new([]));
        let cache = cache(&script, (0..=LOOKUPS_MAX).map(|n| format!("s{n}")));
        sleep(PACE.wait).await;
        assert_eq!(cache.get(&lookup("s0", "a"), Duration::ZERO), None);
        assert_eq!((script.asked().len(), cache.entries.lock().rows), (LOOKUPS_MAX, LOOKUPS_MAX));
    }
}
