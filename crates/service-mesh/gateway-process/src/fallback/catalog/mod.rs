//! Watches the catalog with blocking queries, for a gateway whose agent cannot supply proxy configuration.
//!
//! One task owns the [`model::Model`] and publishes routing tables. Each watch runs in its own task and sends updates to the owner through
//! a bounded channel. While the agent is unreachable, the last table stays in use.

pub mod model;
pub mod peers;
mod shapes;
mod watch;

use crate::{
    fallback::table::{HostPort, Table},
    metrics::Metrics,
};
use bytes::Bytes;
use model::{Model, Read, Update};
use poll::Backoff;
use rand::RngExt;
use runtime::{BoxFuture, RngSeed, Shutdown, Tasks};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};
use watch::Watch;

/// Capacity of the update channel. Watches block when it is full.
const QUEUE: usize = 64;
/// Maximum concurrent endpoint queries. An agent limits the connections per client (200 by default).
const PARALLEL: usize = 64;
/// Minimum interval between routing table rebuilds while the catalog is changing.
const REBUILD_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for the first response to every catalog query before publishing the first routing table anyway.
const FIRST_TABLE_TIMEOUT: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(8));

/// An HTTP response from the agent.
#[derive(Clone, Debug)]
pub struct Reply {
    /// HTTP status.
    pub status: u16,
    /// `X-Consul-Index`, 0 if there is none.
    pub index: u64,
    /// Body.
    pub body: Bytes,
}

/// The HTTP API of an agent.
pub(crate) trait AgentApi: Send + Sync + 'static {
    /// Sends a GET request. The caller must not percent-encode `path` or `query`. Errors include the address and cause. Cancel safe.
    fn get<'a>(
        &'a self,
        path: &'a str,
        query: &'a [(&'static str, String)],
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Reply, String>>;

    /// Called when the agent is reachable again after an outage. It is synchronous so that it completes even if the calling watch is
    /// cancelled, which often happens right after an agent restart.
    fn reconnected(&self) {}
}

/// State shared by all watches.
pub(crate) struct Common {
    api: Arc<dyn AgentApi>,
    metrics: Arc<Metrics>,
    updates: mpsc::Sender<Update>,
    permits: Arc<Semaphore>,
    /// The number of endpoint watches.
    endpoints: AtomicUsize,
    seed: RngSeed,
}

/// Watches the catalog and builds a gateway's routing tables.
pub struct CatalogWatcher {
    common: Arc<Common>,
    updates: mpsc::Receiver<Update>,
    model: Model,
    tasks: Tasks,
    running: BTreeMap<Read, Shutdown>,
}

impl CatalogWatcher {
    /// Creates a watcher, whose tasks stop when it is dropped. See [`crate::fallback::table::RoutingInputs`] for `expose_servers` and `own`.
    pub(crate) fn new(
        api: Arc<dyn AgentApi>,
        metrics: Arc<Metrics>,
        expose_servers: bool,
        own: BTreeSet<HostPort>,
        tasks: Tasks,
        seed: RngSeed,
    ) -> Self {
        let (sender, updates) = mpsc::channel(QUEUE);
        let common = Common {
            api,
            metrics,
            updates: sender,
            permits: Arc::new(Semaphore::new(PARALLEL)),
            endpoints: AtomicUsize::new(0),
            seed,
        };
        Self {
            common: Arc::new(common),
            updates,
            model: Model::new(expose_servers, own),
            tasks,
            running: BTreeMap::new(),
        }
    }

    /// Publishes a routing table after each change, until publishing fails. Set `has_routes` if the gateway already serves routes, so that
    /// failed queries do not remove them.
    pub async fn run<E, F: Future<Output = Result<(), E>>>(
        mut self,
        has_routes: bool,
        publish: impl Fn(Table) -> F,
    ) -> E {
        let myself = watch::get_with_retry(&self.common, "/v1/agent/self", shapes::agent_self).await;
        tracing::info!(
            datacenter = myself.datacenter,
            domain = myself.domain,
            "watching the agent's catalog"
        );
        self.model.apply(Update::Agent(myself));
        let deadline = Instant::now() + FIRST_TABLE_TIMEOUT;
        let mut has_published = false;
        loop {
            self.reconcile_watches();
            let may_time_out = !has_published && !has_routes && self.model.has_catalog();
            let mut apply = |update| match update {
                Update::Refused(read) if has_routes && !read.is_optional() => false,
                update => self.model.apply(update),
            };
            // The channel never closes, because `common` holds a sender.
            let mut changed = tokio::select! {
                Some(update) = self.updates.recv() => apply(update),
                () = sleep_until(deadline), if may_time_out => false,
            };
            while let Ok(more) = self.updates.try_recv() {
                changed |= apply(more);
            }
            let is_due = if has_published {
                changed
            } else {
                self.model.has_catalog()
                    && (self.model.complete() || !has_routes && Instant::now() >= deadline)
            };
            if is_due {
                has_published = true;
                if let Err(error) = publish(Table::new(self.model.inputs())).await {
                    return error;
                }
                tokio::time::sleep(REBUILD_INTERVAL).await;
            }
        }
    }

    /// Starts newly required watches and stops obsolete ones.
    fn reconcile_watches(&mut self) {
        let wanted = self.model.wanted();
        self.running.retain(|read, stop| {
            let keep = wanted.contains(read);
            if !keep {
                stop.trigger();
            }
            keep
        });
        for read in wanted {
            if self.running.contains_key(&read) {
                continue;
            }
            let stop = self.tasks.shutdown().child();
            let watch = Watch::new(Arc::clone(&self.common), read.clone());
            self.running.insert(read, stop.clone());
            self.tasks.spawn("catalog watch", async move {
                // Cancelling a watch loses nothing, because a new watch fetches the full result.
                stop.race(watch.run()).await;
            });
        }
    }
}

impl Drop for CatalogWatcher {
    fn drop(&mut self) {
        self.running.values().for_each(Shutdown::trigger);
    }
}

/// Returns the backoff before attempt `n` (0-based). Half of it is jitter.
fn pause(n: u32, rng: &mut impl RngExt) -> Duration {
    let full = BACKOFF.nth(n);
    full / 2 + rng.random_range(Duration::ZERO..=full / 2)
}

#[cfg(test)]
mod tests;
