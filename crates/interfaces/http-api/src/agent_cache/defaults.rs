//! Cached `proxy-defaults` and `service-defaults`, so that a client agent lists its services without waiting for a server.

use super::PACE;
use crate::shared::Shared;
use lru::LruCache;
use parking_lot::Mutex;
use rpc::Follower;
use std::{num::NonZeroUsize, sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};
use types::{
    RequestError, SecretToken,
    entry::ConfigEntry,
    query::{Query, QueryOptions, QueryResult},
};

/// Maximum number of cached lists, with LRU eviction. There is one list per token, namespace and kind.
const LISTS_MAX: usize = 512;
/// How long a cached list of config entries keeps being refreshed after its last use.
const IDLE_MAX: Duration = Duration::from_secs(15 * 60);

/// The cached entries; `None` until the first response from a server.
type Rows = Option<Vec<Arc<ConfigEntry>>>;

/// An LRU cache of `proxy-defaults` and `service-defaults` lists, keyed by ACL token and query.
pub(crate) struct Defaults(Mutex<LruCache<(SecretToken, Query), List>>);

/// A cached list of config entries. A background task refreshes it until it has been idle for too long or its last clone is dropped.
#[derive(Clone)]
pub(crate) struct List {
    rows: watch::Receiver<Rows>,
    created: Instant,
    used: Arc<Mutex<Instant>>,
}

impl Default for Defaults {
    fn default() -> Self {
        Self(Mutex::new(LruCache::new(NonZeroUsize::new(LISTS_MAX).unwrap_or(NonZeroUsize::MIN))))
    }
}

impl Defaults {
    /// Returns the cached list for a query, and starts a watch on a cache miss.
    pub(crate) fn list(&self, server: &Shared, query: &Query, options: &QueryOptions) -> List {
        let (key, now) = ((options.token.clone(), query.clone()), Instant::now());
        let mut lists = self.0.lock();
        if let Some(list) = lists.get(&key).filter(|list| list.rows.has_changed().is_ok()) {
            *list.used.lock() = now;
            return list.clone();
        }
        let (sender, rows) = watch::channel(None);
        let list = List { rows, created: now, used: Arc::new(Mutex::new(now)) };
        lists.push(key, list.clone());
        // Retry with a short backoff, because HTTP requests only read this cache and cannot fetch the list themselves.
        let pace = rpc::Pace { pause_max: 2 * PACE.pause, ..PACE };
        let mut follower = Follower::new(query.clone(), options.clone(), pace, server.random());
        let (port, stop, used) = (server.query.clone(), server.tasks.shutdown().clone(), list.used.clone());
        server.tasks.spawn("cached defaults", async move {
            while used.lock().elapsed() <= IDLE_MAX {
                let result = tokio::select! {
                    () = stop.wait() => return,
                    () = sender.closed() => return,
                    result = follower.next(&*port) => result,
                };
                let rows = match result.map(|update| update.result) {
                    Ok(QueryResult::ConfigEntries(rows)) => rows,
                    Err(RequestError::PermissionDenied(_)) => Vec::new(),
                    _ => continue,
                };
                sender.send_replace(Some(rows));
            }
        });
        list
    }
}

impl List {
    /// Returns the cached entries. Waits for the initial fetch, but no later than `first_fetch` after the list was created.
    pub(crate) async fn entries(&mut self, first_fetch: Duration) -> Vec<Arc<ConfigEntry>> {
        // Wait for the first fetch. If it times out, return an empty list.
        let _ =
            tokio::time::timeout_at(self.created + first_fetch, self.rows.wait_for(Option::is_some)).await;
        self.rows.borrow_and_update().clone().unwrap_or_default()
    }

    /// Waits for an update since the last call to [`Self::entries`].
    pub(crate) async fn changed(&mut self) {
        if self.rows.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
