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

/// Most cached lists; there is one per token, namespace and kind. The least recently used is evicted.
const LISTS_MAX: usize = 512;
/// How long an unused list is kept up to date.
const IDLE_MAX: Duration = Duration::from_secs(15 * 60);

/// `None` until a server has answered.
type Rows = Option<Vec<Arc<ConfigEntry>>>;

/// Lists of entries by token and query.
pub(crate) struct Defaults(Mutex<LruCache<(SecretToken, Query), List>>);

/// A list that a background task keeps up to date, until it is idle or its last clone is dropped.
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
    /// The cached list for a query; starts to follow it if there is none.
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
        // A short backoff, because no request will fetch what the list is missing.
        let pace = rpc::Pace { pause_max: 2 * PACE.pause, ..PACE };
        let mut follower = Follower::new(query.clone(), options.clone(), pace, server.random());
        let (port, stop, used) = (server.query.clone(), server.tasks.shutdown().clone(), list.used.clone());
        server.tasks.spawn("cached defaults", async move {
            while used.lock().elapsed() <= IDLE_MAX {
                let answer = tokio::select! {
                    () = stop.wait() => return,
                    () = sender.closed() => return,
                    answer = follower.next(&*port) => answer,
                };
                let rows = match answer.map(|told| told.response.result) {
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
    /// The last known entries. A list younger than `first_fetch` waits until then for its first answer.
    pub(crate) async fn entries(&mut self, first_fetch: Duration) -> Vec<Arc<ConfigEntry>> {
        // After a timeout there are no entries yet.
        let _ =
            tokio::time::timeout_at(self.created + first_fetch, self.rows.wait_for(Option::is_some)).await;
        self.rows.borrow_and_update().clone().unwrap_or_default()
    }

    /// Waits for an answer newer than the last call of [`Self::entries`].
    pub(crate) async fn changed(&mut self) {
        if self.rows.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
