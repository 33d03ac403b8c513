//! Resolves the host names of a cluster's endpoints.

use super::Cluster;
use crate::common::Common;
use futures_util::{StreamExt as _, stream};
use proxy_plan::{Discovery, Endpoint, Str};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, timeout_at};

/// How long to wait for a cluster's remaining lookups before publishing newly resolved addresses.
const BATCH_DELAY: Duration = Duration::from_millis(50);
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of concurrent DNS lookups per cluster. Each lookup blocks a thread.
const LOOKUPS_MAX: usize = 4;

/// The addresses of each host name.
pub(super) type Known = BTreeMap<Str, BTreeSet<Str>>;

pub(super) fn addresses(endpoint: &Endpoint, known: &Known) -> Vec<Str> {
    match endpoint.host.parse::<IpAddr>() {
        Ok(_) => vec![endpoint.host.clone()],
        Err(_) => known.get(&endpoint.host).into_iter().flatten().cloned().collect(),
    }
}

/// Keeps a cluster's addresses current until the cluster is replaced. A failed lookup keeps the previous addresses.
pub(super) async fn follow(common: Arc<Common>, cluster: Weak<Cluster>, mut known: Known) {
    let mut failing = BTreeSet::new();
    while let Some(cluster) = cluster.upgrade() {
        let Discovery::Dns { groups, all, .. } = &cluster.plan.discovery else { return };
        let hosts = groups.iter().flat_map(|group| &group.endpoints).map(|endpoint| &endpoint.host);
        let names: BTreeSet<Str> = hosts.filter(|host| host.parse::<IpAddr>().is_err()).cloned().collect();
        let mut lookups = stream::iter(names).map(|name| lookup(&common, name)).buffer_unordered(LOOKUPS_MAX);
        // The deadline for publishing partial results, so that one slow lookup does not delay the others.
        let mut due = None;
        loop {
            let next = match due {
                Some(deadline) => timeout_at(deadline, lookups.next()).await,
                None => Ok(lookups.next().await),
            };
            match next {
                Ok(Some((name, Ok(found)))) => {
                    failing.remove(&name);
                    let chosen = choose(found, *all, known.get(&name));
                    if known.get(&name) != Some(&chosen) {
                        known.insert(name, chosen);
                        due.get_or_insert_with(|| Instant::now() + BATCH_DELAY);
                    }
                }
                Ok(Some((name, Err(error)))) => {
                    if failing.insert(name.clone()) {
                        tracing::warn!(%name, %error, "cannot resolve an endpoint");
                    }
                }
                Err(_elapsed) if !cluster.is_replaced() => {
                    due = None;
                    cluster.replace_endpoints(groups, common.now(), |endpoint| addresses(endpoint, &known));
                    if cluster.has_available(common.now()) {
                        cluster.set_resolved();
                    }
                }
                Err(_elapsed) => due = None,
                Ok(None) => break,
            }
        }
        let is_replaced = cluster.is_replaced();
        if !is_replaced {
            cluster.replace_endpoints(groups, common.now(), |endpoint| addresses(endpoint, &known));
        }
        cluster.set_resolved();
        if is_replaced {
            return;
        }
        drop(cluster);
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

async fn lookup(common: &Common, name: Str) -> (Str, io::Result<Vec<IpAddr>>) {
    let found = common.context.network.resolve(&name).await;
    (name, found)
}

/// Selects resolved addresses, preferring IPv4. Without `all`, selects one, and prefers the previous address if DNS still returns it.
fn choose(mut found: Vec<IpAddr>, all: bool, previous: Option<&BTreeSet<Str>>) -> BTreeSet<Str> {
    if found.iter().any(IpAddr::is_ipv4) {
        found.retain(IpAddr::is_ipv4);
    }
    let found: Vec<Str> = found.iter().map(|ip| ip.to_string().into()).collect();
    let kept =
        found.iter().find(|ip| previous.is_some_and(|previous| previous.contains(*ip))).or(found.first());
    if all { found.iter().cloned().collect() } else { kept.into_iter().cloned().collect() }
}
