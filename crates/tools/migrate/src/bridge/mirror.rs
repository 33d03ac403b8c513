//! Mirrors each node that a watcher marks. A comparison reads the node anew from both clusters, so no state outlives a failure.

use super::{
    node::{Node, Writes},
    plan::{self, Member, SIDES, Side, Step},
    queue::Queue,
    setup,
    status::Failures,
    watch::Watcher,
};
use crate::{
    Cluster, Error,
    copy::report::plural,
    object::{items, text},
    shape::Origin,
};
use api_client::Path;
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use poll::Backoff;
use serde_json::Value;
use std::{convert::Infallible, rc::Rc, time::Duration};
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, timeout},
    try_join,
};

/// The nodes that are compared at a time.
const CONCURRENT_NODES: usize = 16;
/// Older releases of Consul take 64 operations in a transaction.
const OPERATIONS_MAX: usize = 63;
/// Half of the default size limit of a transaction.
const TRANSACTION_BYTES_MAX: usize = 256 << 10;
/// A node may be behind for this long before the bridge counts as not current.
const LAG_MAX: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));

pub(super) struct Mirror<'a> {
    /// Consul and Praetor.
    clusters: [&'a Cluster; 2],
    watchers: [Watcher<'a>; 2],
    queue: Queue,
    turns: Semaphore,
    failures: &'a Failures,
    print: &'a dyn Fn(&str),
}

/// The outcome of a comparison in which no request has failed.
enum Compared {
    Equal,
    /// It must be repeated, for this reason.
    Again(&'static str),
}

async fn read(cluster: &Cluster, route: &str, name: &str) -> Result<Value, Error> {
    let path = Path::of(route, name);
    Ok(cluster.whole(&path, &cluster.get(path.clone(), Vec::new()).await?)?.1)
}

async fn listing(cluster: &Cluster, name: &str) -> Result<Value, Error> {
    let listing = read(cluster, "/v1/catalog/node-services/", name).await?;
    // Without a node of that name, the answer is for one whose ID begins with it.
    Ok(if text(&listing["Node"], "Node").to_lowercase() == name { listing } else { Value::Null })
}

/// The services are read first, so that the checks of each are included.
async fn node(cluster: &Cluster, name: &str, other: Origin) -> Result<(Node, Value), Error> {
    let listing = listing(cluster, name).await?;
    let checks =
        if listing["Node"].is_null() { Value::Null } else { read(cluster, "/v1/health/node/", name).await? };
    Ok((Node::new(&listing, &checks, other), listing))
}

/// The state of the member `name`, and its spelling.
async fn member(cluster: &Cluster, name: &str) -> Result<(Member, String), Error> {
    let pattern = String::from_iter(name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '.' }));
    let found = cluster
        .json_with("/v1/agent/members", vec![("filter", format!("Name matches `(?i)^{pattern}$`"))])
        .await?;
    let named = items(&found).iter().filter(|one| text(one, "Name").to_lowercase() == name);
    // The states 3 and 4 are `left` and `failed`.
    let state = |one: &Value| {
        if matches!(one["Status"].as_u64(), Some(3 | 4)) { Member::Gone } else { Member::Alive }
    };
    Ok(named
        .map(|one| (state(one), text(one, "Name").to_owned()))
        .max()
        .unwrap_or((Member::Unknown, String::new())))
}

impl<'a> Mirror<'a> {
    pub(super) fn new(clusters: [&'a Cluster; 2], failures: &'a Failures, print: &'a dyn Fn(&str)) -> Self {
        let watchers = clusters.map(|cluster| Watcher::new(cluster, &failures.watch));
        let turns = Semaphore::new(CONCURRENT_NODES);
        Self { clusters, watchers, queue: Queue::default(), turns, failures, print }
    }

    /// How far the mirror is behind. That is unknown while a query is not in effect.
    pub(super) fn lag(&self) -> Option<Duration> {
        self.watchers.iter().all(|watcher| watcher.problem().is_none()).then(|| self.queue.lag())
    }

    /// Why a mirror may be out of date.
    pub(super) fn problem(&self) -> Option<String> {
        self.watchers.iter().find_map(Watcher::problem).or_else(|| self.queue.overdue(LAG_MAX))
    }

    /// `pairing` is the value of the pairing key, without which a cluster's lack of a node means nothing.
    pub(super) async fn run(&self, pairing: &[u8]) -> Infallible {
        let comparing = async {
            let mut active = FuturesUnordered::new();
            loop {
                tokio::select! {
                    nodes = self.queue.next() => {
                        active.extend(nodes.into_iter().map(|(name, changed)| self.settle(name, changed, pairing)));
                    }
                    Some(()) = active.next() => {}
                }
            }
        };
        tokio::select! {
            never = self.watchers[0].run(&self.queue, Origin::Praetor) => never,
            never = self.watchers[1].run(&self.queue, Origin::Consul) => never,
            never = comparing => never,
        }
    }

    async fn settle(&self, name: String, changed: Rc<Notify>, pairing: &[u8]) {
        let mut backoff = BACKOFF;
        loop {
            let turn = self.turns.acquire().await;
            let (began, _included) = (Instant::now(), changed.notified().now_or_never());
            let outcome = Box::pin(self.compare(&name, pairing)).await;
            drop(turn);
            let problem = match outcome {
                Ok(Compared::Equal) if self.queue.finish(&name, began) => return,
                Ok(Compared::Equal) => {
                    backoff.reset();
                    continue;
                }
                Ok(Compared::Again(why)) => why.to_owned(),
                Err(error) => {
                    self.failures.mirror.update(|count| count + 1);
                    error.to_string()
                }
            };
            self.queue.fail(&name, problem);
            let _due = timeout(backoff.advance(), changed.notified()).await;
        }
    }

    async fn compare(&self, name: &str, pairing: &[u8]) -> Result<Compared, Error> {
        let [consul, praetor] = self.clusters;
        let (old, new) = try_join!(node(consul, name, Origin::Praetor), node(praetor, name, Origin::Consul))?;
        let (nodes, listings) = ([old.0, new.0], [old.1, new.1]);
        let (step, spellings) = if let Some(step) = plan::usual(&nodes) {
            (step, Default::default())
        } else {
            let (old, new) = try_join!(member(consul, name), member(praetor, name))?;
            (plan::decide(&nodes, [old.0, new.0]), [old.1, new.1])
        };
        let again = |why: &'static str| Ok(Compared::Again(why));
        match step {
            Step::Nothing => Ok(Compared::Equal),
            Step::Wait(why) => again(why),
            Step::Prune(side) => {
                let path = Path::of("/v1/agent/force-leave/", &spellings[side]);
                self.clusters[side].put(path, vec![("prune", String::new())], &Value::Null).await?;
                again("its former member is not pruned yet")
            }
            Step::Delete(side) => {
                if setup::pairing(self.clusters[1 - side]).await? != pairing {
                    return again("its cluster has lost the pairing key, so nothing is deleted");
                }
                self.transact(side, &[nodes[side].deletion()]).await?;
                (self.print)(&format!("delete node {name} in {}", SIDES[side].as_str()));
                Ok(Compared::Equal)
            }
            Step::Mirror(from) => {
                let writes = nodes[from].writes(SIDES[from], &nodes[1 - from]);
                if writes.needs_confirmation && listing(self.clusters[from], name).await? != listings[from] {
                    return again("it has changed while it was read");
                }
                self.write(1 - from, name, &writes).await.map(|()| Compared::Equal)
            }
        }
    }

    async fn transact(&self, side: Side, operations: &[Value]) -> Result<Value, Error> {
        self.clusters[side].put("/v1/txn".into(), Vec::new(), &operations.into()).await
    }

    async fn write(&self, side: Side, name: &str, writes: &Writes) -> Result<(), Error> {
        let mut guard = writes.guard.clone();
        let alone = (writes.has_transaction() && writes.operations.is_empty()).then_some(&[][..]);
        let largest =
            writes.operations.iter().map(|operation| operation.to_string().len()).max().unwrap_or(1);
        let together = (TRANSACTION_BYTES_MAX / largest).clamp(1, OPERATIONS_MAX);
        for operations in writes.operations.chunks(together).chain(alone) {
            let done = self.transact(side, &[&[guard.clone()], operations].concat()).await?;
            guard["Node"]["Node"]["ModifyIndex"] = done["Results"][0]["Node"]["ModifyIndex"].clone();
        }
        // A service that the destination refuses does not hold back the others.
        let mut outcome = Ok(());
        for registration in &writes.registrations {
            let registered =
                self.clusters[side].put("/v1/catalog/register".into(), Vec::new(), registration).await;
            outcome = outcome.and(registered.map(drop));
        }
        let count = usize::from(writes.changes_node) + writes.operations.len() + writes.registrations.len();
        if count > 0 && outcome.is_ok() {
            (self.print)(&format!(
                "mirror node {name} to {}: {}",
                SIDES[side].as_str(),
                plural(count, "change")
            ));
        }
        outcome
    }
}
