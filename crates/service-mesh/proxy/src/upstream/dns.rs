//! Resolves the host names of a cluster's endpoints.

use super::Cluster;
use crate::common::Common;
use futures_util::{StreamExt as _, stream};
use proxy_core::names;
use proxy_plan::{Discovery, Str};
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

/// The addresses of each host name, the preferred one first.
pub(super) type Known = BTreeMap<Str, Vec<Str>>;

pub(super) fn addresses(host: &Str, known: &Known) -> Vec<Str> {
    match host.parse::<IpAddr>() {
        Ok(_) => vec![host.clone()],
        Err(_) => known.get(host).cloned().unwrap_or_default(),
    }
}

/// Keeps a cluster's addresses current until the cluster is replaced. A failed lookup keeps the previous addresses.
pub(super) async fn follow(common: Arc<Common>, cluster: Weak<Cluster>, mut known: Known) {
    let mut failing = BTreeSet::new();
    while let Some(cluster) = cluster.upgrade() {
        let Discovery::Dns { groups, .. } = &cluster.plan.discovery else { return };
        let hosts = groups.iter().flat_map(|group| &group.endpoints).map(|endpoint| &endpoint.host);
        let hosts: BTreeSet<Str> = hosts.filter(|host| host.parse::<IpAddr>().is_err()).cloned().collect();
        let mut lookups = stream::iter(hosts).map(|name| lookup(&common, name)).buffer_unordered(LOOKUPS_MAX);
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
                    let chosen = names::order(found, known.get(&name).and_then(|all| all.first()));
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
                    cluster.replace_endpoints(groups, common.now(), |host| addresses(host, &known));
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
            cluster.replace_endpoints(groups, common.now(), |host| addresses(host, &known));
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
