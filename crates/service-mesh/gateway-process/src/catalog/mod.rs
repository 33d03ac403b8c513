//! Follows the catalog through blocking queries, for a gateway whose agent sends no plans.
//!
//! One task owns the [`model::Model`] and publishes tables; each read that is repeated is a task of its own, which hands what it
//! got to the owner through a bounded channel. While the agent does not answer the last table goes on serving.

pub mod model;
pub mod peers;
mod shapes;
mod watch;

use crate::{
    metrics::Metrics,
    table::{Place, Table},
};
use bytes::Bytes;
use model::{Model, Read, Update};
use rand::Rng;
use runtime::{BoxFuture, RngSeed, Shutdown, Tasks};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};
use watch::Watch;

/// Updates that wait for the owner; watches wait when it is full.
const QUEUE: usize = 64;
/// Reads of endpoints that are under way at a time. An agent bounds the connections of one client (200 by default).
const PARALLEL: usize = 64;
/// Pause after a table, so that a catalog in motion costs one table per pause.
const TABLE_PAUSE: Duration = Duration::from_millis(20);
/// How long the first table waits for all answers.
const FIRST_TABLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pauses between attempts while the agent does not answer.
const RETRY_FIRST: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(8);

/// An answer of the agent.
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
pub trait AgentApi: Send + Sync + 'static {
    /// GET of `path` with parameters, neither of them percent-encoded, within `limit`. Cancel safe. The error says who could not be reached and why.
    fn get<'a>(
        &'a self,
        path: &'a str,
        query: &'a [(&'static str, String)],
        limit: Duration,
    ) -> BoxFuture<'a, Result<Reply, String>>;

    /// Called when the agent answers again after it did not. It is synchronous because the calling watch may be cancelled at any
    /// time, typically by the first catalog of a restarted agent.
    fn returned(&self) {}
}

/// What all watches share.
pub(crate) struct Common {
    api: Arc<dyn AgentApi>,
    metrics: Arc<Metrics>,
    updates: mpsc::Sender<Update>,
    places: Arc<Semaphore>,
    /// Watches of endpoints.
    endpoints: AtomicUsize,
    seed: RngSeed,
}

/// Follows the catalog for a gateway.
pub struct Follower {
    common: Arc<Common>,
    updates: mpsc::Receiver<Update>,
    model: Model,
    tasks: Tasks,
    running: BTreeMap<Read, Shutdown>,
}

impl Follower {
    /// `expose_servers` and `own` are as in [`crate::table::World`]. Its tasks end when it is dropped.
    pub fn new(
        api: Arc<dyn AgentApi>,
        metrics: Arc<Metrics>,
        expose_servers: bool,
        own: BTreeSet<Place>,
        tasks: Tasks,
        seed: RngSeed,
    ) -> Self {
        let (sender, updates) = mpsc::channel(QUEUE);
        let common = Common {
            api,
            metrics,
            updates: sender,
            places: Arc::new(Semaphore::new(PARALLEL)),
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

    /// Publishes a table after each change, until that fails. If the gateway `has_routes`, failed queries must not leave it with fewer.
    pub async fn run<E, F: Future<Output = Result<(), E>>>(
        mut self,
        has_routes: bool,
        publish: impl Fn(Table) -> F,
    ) -> E {
        let myself = watch::until_answered(&self.common, "/v1/agent/self", shapes::agent_self).await;
        tracing::info!(
            datacenter = myself.datacenter,
            domain = myself.domain,
            "following the agent's catalog"
        );
        self.model.apply(Update::Agent(myself));
        let deadline = Instant::now() + FIRST_TABLE_TIMEOUT;
        let mut has_published = false;
        loop {
            self.watch_what_is_wanted();
            let may_time_out = !has_published && !has_routes && self.model.has_catalog();
            let mut apply = |update| match update {
                Update::Refused(read) if has_routes && !read.is_optional() => false,
                update => self.model.apply(update),
            };
            // `common` holds a sender.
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
                if let Err(error) = publish(Table::new(self.model.world())).await {
                    return error;
                }
                tokio::time::sleep(TABLE_PAUSE).await;
            }
        }
    }

    /// Starts reads that are new and ends those that nobody wants.
    fn watch_what_is_wanted(&mut self) {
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
                // What a read had so far is read again by the next.
                tokio::select! {
                    () = stop.wait() => {}
                    () = watch.run() => {}
                }
            });
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.running.values().for_each(Shutdown::trigger);
    }
}

/// The pause before attempt `n` (from 0), with a random half.
fn pause(n: u32, rng: &mut impl Rng) -> Duration {
    let full = RETRY_FIRST.saturating_mul(1_u32.checked_shl(n).unwrap_or(u32::MAX)).min(RETRY_MAX);
    full / 2 + rng.random_range(Duration::ZERO..=full / 2)
}

#[cfg(test)]
mod tests;
