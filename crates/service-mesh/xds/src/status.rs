//! The status of the proxies that this agent serves.

use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;
use types::{Str, Tenancy};

/// How long a polling built-in proxy stays listed after its last response.
const POLL_EXPIRY: Duration = Duration::from_secs(30);
/// Maximum number of polling built-in proxies whose status is tracked.
const POLLING_MAX: usize = 16_384;

/// A resource that failed to build, or that the proxy rejected.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Refused {
    /// The resource type, such as `cluster`.
    pub kind: Str,
    /// The resource name; empty if a whole response was rejected.
    pub name: Str,
    /// The error message.
    pub why: Str,
}

/// The status of one proxy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ProxyStatus {
    /// The proxy's service ID.
    pub id: Str,
    /// The proxy's node.
    pub node: Str,
    /// The proxy's partition and namespace.
    pub tenancy: Tenancy,
    /// The service that the proxy represents; empty until the proxy is registered.
    pub service: Str,
    /// The version of Envoy or of the built-in proxy, as `1.36.2`, empty if it reports none.
    pub version: Str,
    /// Whether this is the built-in proxy instead of Envoy.
    pub built_in: bool,
    /// When the proxy connected, in Unix milliseconds.
    pub since_ms: u64,
    /// The expiry of the proxy's certificate in Unix seconds; 0 if it has none.
    pub certificate_end: i64,
    /// Whether the proxy has the current configuration.
    pub current: bool,
    /// The number of configured resources, by type.
    pub resources: Vec<(Str, usize)>,
    /// The resources that failed to build or were rejected.
    pub refused: Vec<Refused>,
}

/// The status of each proxy. Streaming proxies are keyed by stream, and polling proxies by tenancy, node and ID.
#[derive(Default)]
pub(crate) struct Statuses {
    /// The status of each streaming proxy. The values are boxed to save memory, because ascending keys leave B-tree nodes half empty.
    streams: Mutex<BTreeMap<u64, Box<ProxyStatus>>>,
    polling: Mutex<BTreeMap<(Tenancy, Str, Str), Polling>>,
}

/// A proxy that polls over HTTP.
struct Polling {
    status: ProxyStatus,
    /// The number of pending requests.
    open: usize,
    /// When the last request ended.
    seen: Instant,
}

impl Polling {
    fn is_active(&self) -> bool {
        self.open > 0 || self.seen.elapsed() < POLL_EXPIRY
    }
}

impl Statuses {
    pub(crate) fn all(&self) -> Vec<ProxyStatus> {
        let mut polling = self.polling.lock();
        polling.retain(|_, a| a.is_active());
        let mut all: Vec<ProxyStatus> =
            self.streams.lock().values().map(|status| (**status).clone()).collect();
        all.extend(polling.values().map(|a| a.status.clone()));
        all
    }
    /// Returns the number of streaming proxies.
    pub(crate) fn len(&self) -> usize {
        self.streams.lock().len()
    }
    /// Records a poll, which stays pending until the returned guard is dropped. Returns `None` if too many proxies are tracked.
    pub(crate) fn begin_poll(self: &Arc<Self>, tenancy: &Tenancy, status: ProxyStatus) -> Option<PollGuard> {
        let mut polling = self.polling.lock();
        if polling.len() >= POLLING_MAX {
            polling.retain(|_, a| a.is_active());
        }
        let key = (tenancy.clone(), status.node.clone(), status.id.clone());
        if polling.len() >= POLLING_MAX && !polling.contains_key(&key) {
            return None;
        }
        let seen = Instant::now();
        let now =
            polling.entry(key.clone()).or_insert_with(|| Polling { status: status.clone(), open: 0, seen });
        let since_ms = if now.is_active() { now.status.since_ms } else { status.since_ms };
        now.status = ProxyStatus { since_ms, ..status };
        now.open += 1;
        Some(PollGuard { all: self.clone(), key })
    }
    /// Lists a streaming proxy until the returned entry is dropped.
    pub(crate) fn add(self: &Arc<Self>, status: ProxyStatus) -> Entry {
        let mut all = self.streams.lock();
        let key = all.last_key_value().map_or(0, |(key, _)| key + 1);
        all.insert(key, Box::new(status));
        Entry { all: self.clone(), key }
    }
}

/// A streaming proxy's entry in the status list, removed on drop.
pub(crate) struct Entry {
    all: Arc<Statuses>,
    key: u64,
}

impl Entry {
    pub(crate) fn change(&self, change: impl FnOnce(&mut ProxyStatus)) {
        if let Some(status) = self.all.streams.lock().get_mut(&self.key) {
            change(status);
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.all.streams.lock().remove(&self.key);
    }
}

pub(crate) struct PollGuard {
    all: Arc<Statuses>,
    key: (Tenancy, Str, Str),
}

impl Drop for PollGuard {
    fn drop(&mut self) {
        if let Some(polling) = self.all.polling.lock().get_mut(&self.key) {
            polling.open -= 1;
            polling.seen = Instant::now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_proxy_that_stops_polling_is_removed() {
        let all = Arc::new(Statuses::default());
        let status = |since_ms| ProxyStatus { id: "web".into(), since_ms, ..ProxyStatus::default() };
        let poll = |since_ms| all.begin_poll(&Tenancy::default(), status(since_ms)).unwrap();
        let first = poll(1);
        tokio::time::advance(POLL_EXPIRY * 3).await;
        assert_eq!(all.all().len(), 1, "it waits for an answer");
        drop(first);
        tokio::time::advance(POLL_EXPIRY / 2).await;
        drop(poll(2));
        assert_eq!(all.all()[0].since_ms, 1, "it is the same that asks again");
        tokio::time::advance(POLL_EXPIRY).await;
        assert!(all.all().is_empty());
    }
}
