//! The endpoints of clusters.

use crate::{
    plan::{
        clamped,
        clusters::locality::{self, Preference, Rank},
    },
    resources::{Resources, Style},
};
use proxy_plan::{Address, Cluster, Discovery, Endpoints, Group};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    net::IpAddr,
};
use types::record::{CheckServiceNode, status};

/// Maximum weight of an instance.
const WEIGHT_MAX: i64 = 128;
const WAN: &str = "wan";

/// Selects which of an instance's addresses to dial.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AddressScope {
    /// For callers in the instance's datacenter.
    Lan,
    /// For callers in another datacenter.
    Wan,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Endpoint {
    pub(crate) address: String,
    pub(crate) port: i64,
    pub(crate) healthy: bool,
    pub(crate) weight: i64,
    pub(crate) rank: Rank,
}

impl Endpoint {
    /// Creates an endpoint outside the catalog, which is always considered healthy.
    pub(crate) fn fixed(address: String, port: i64) -> Self {
        Self { address, port, healthy: true, weight: 1, rank: Rank::default() }
    }

    /// Orders the endpoints of one address: healthy ones first, then by priority, then the larger locality share.
    fn precedence(&self) -> impl Ord {
        let Rank { priority, share } = &self.rank;
        (!self.healthy, *priority, Reverse(share.as_ref().map(|(pattern, weight)| (*weight, pattern))))
    }
}

/// Returns the host and port at which to dial an instance.
pub(crate) fn dial_address(row: &CheckServiceNode, from: AddressScope) -> (String, i64) {
    let (service, node) = (&row.service, &row.node);
    if from == AddressScope::Wan {
        if let Some(wan) = service.tagged_addresses.as_ref().and_then(|t| t.get(WAN)) {
            return (wan.address.to_string(), if wan.port > 0 { wan.port } else { service.port });
        }
        if service.address.is_empty()
            && let Some(wan) = node.tagged_addresses.as_ref().and_then(|t| t.get(WAN))
        {
            return (wan.to_string(), service.port);
        }
    }
    let address = if service.address.is_empty() { &node.address } else { &service.address };
    (address.to_string(), service.port)
}

/// Converts catalog rows to endpoints. With `only_passing`, a warning status counts as unhealthy.
pub(crate) fn of_rows(rows: &[CheckServiceNode], from: AddressScope, only_passing: bool) -> Vec<Endpoint> {
    ranked(rows, from, only_passing, &Preference::None)
}

/// Like `of_rows`, with the endpoints ranked by locality.
pub(crate) fn ranked(
    rows: &[CheckServiceNode],
    from: AddressScope,
    only_passing: bool,
    preference: &Preference<'_>,
) -> Vec<Endpoint> {
    let each = rows.iter().map(|row| {
        let (address, port) = dial_address(row, from);
        let is = |status: &str| row.checks.iter().any(|c| c.status == status);
        let warned = is(status::WARNING);
        let failed =
            row.checks.iter().any(|c| !matches!(c.status.as_str(), status::PASSING | status::WARNING));
        let weight = if warned { row.service.weights.warning } else { row.service.weights.passing };
        Endpoint {
            address,
            port,
            healthy: weight >= 1 && !(failed || warned && only_passing),
            weight: weight.clamp(1, WEIGHT_MAX),
            rank: preference.rank(&locality::of_instance(Some(&row.node), &row.service)),
        }
    });
    each.collect()
}

/// How a proxy resolves the host names among a cluster's endpoints.
#[derive(Clone, Copy)]
pub(crate) struct Resolve {
    /// Whether to use every address of every host name (strict DNS). If false, the cluster supports only one host name.
    pub(crate) all: bool,
    /// Whether the cluster becomes ready before its names resolve, so that slow DNS does not delay other clusters.
    pub(crate) background: bool,
}

impl Resolve {
    pub(crate) const ALL: Self = Self { all: true, background: false };
    pub(crate) const IN_BACKGROUND: Self = Self { all: true, background: true };
}

/// Returns the discovery settings for a single server outside the catalog.
pub(crate) fn of_server(host: &str, port: u16, Resolve { all, background }: Resolve) -> Discovery {
    match host.parse::<IpAddr>() {
        Ok(_) => Discovery::Static(Address::Tcp(host.into(), port)),
        Err(_) => {
            Discovery::Dns { groups: groups(&[Endpoint::fixed(host.into(), port.into())]), all, background }
        }
    }
}

/// Sets a cluster's discovery type, and returns the endpoints to send separately over EDS. `found` is `None` until they are loaded.
pub(crate) fn discover(
    cluster: &mut Cluster,
    found: Option<Vec<Endpoint>>,
    resolve: Resolve,
) -> Option<Endpoints> {
    cluster.discovery = Discovery::Catalog;
    let mut found = found?;
    found.retain(|e| u16::try_from(e.port).is_ok());
    cluster.weighs_localities = found.iter().any(|e| e.rank.share.is_some());
    if found.iter().all(|e| e.address.parse::<IpAddr>().is_ok()) {
        return Some(Endpoints { cluster: cluster.name.clone(), groups: groups(&found) });
    }
    if !resolve.all {
        found = Vec::from_iter(found.iter().find(|e| e.healthy).or_else(|| found.last()).cloned());
    }
    cluster.discovery =
        Discovery::Dns { groups: groups(&found), all: resolve.all, background: resolve.background };
    None
}

/// Adds a cluster and its endpoints. `found` is `None` until the endpoints have been fetched.
pub(crate) fn add(
    out: &mut Resources,
    mut cluster: Cluster,
    style: Style,
    found: Option<Vec<Endpoint>>,
    resolve: Resolve,
) {
    let endpoints = discover(&mut cluster, found, resolve);
    out.add_cluster(cluster, style);
    endpoints.into_iter().for_each(|endpoints| out.add_endpoints(endpoints));
}

/// Merges endpoints that share an address, such as gateways behind a load balancer, because a proxy would keep only the first. The
/// endpoint with the highest precedence stands for the address, and gains the weights of its equals.
fn merged(endpoints: &[Endpoint]) -> Vec<(&Endpoint, i64)> {
    let mut merged = Vec::with_capacity(endpoints.len());
    let mut positions = HashMap::with_capacity(endpoints.len());
    for e in endpoints {
        let host = e.address.parse::<IpAddr>().map_err(|_name| e.address.to_ascii_lowercase());
        let at = *positions.entry((host, e.port)).or_insert(merged.len());
        match merged.get_mut(at) {
            None => merged.push((e, e.weight)),
            Some(best) if e.precedence() < best.0.precedence() => *best = (e, e.weight),
            Some((best, weight)) if e.precedence() == best.precedence() => *weight += e.weight,
            Some(_) => {}
        }
    }
    merged
}

/// Groups endpoints by rank, with each address once. Skips endpoints without a valid port.
pub(crate) fn groups(endpoints: &[Endpoint]) -> Vec<Group> {
    let mut by_rank = BTreeMap::<&Rank, Vec<proxy_plan::Endpoint>>::new();
    for (e, weight) in merged(endpoints) {
        let Ok(port) = e.port.try_into() else { continue };
        let (host, healthy, weight) = (e.address.as_str().into(), e.healthy, clamped(weight));
        by_rank.entry(&e.rank).or_default().push(proxy_plan::Endpoint { host, port, healthy, weight });
    }
    // Renumber the priorities, because the proxy requires them to start at 0 and have no gaps.
    let (mut priority, mut previous) = (0, None);
    let group = |(rank, endpoints): (&Rank, _)| {
        priority += u32::from(previous.replace(rank.priority).is_some_and(|before| before != rank.priority));
        Group { priority, share: rank.share.clone(), endpoints }
    };
    by_rank.into_iter().map(group).collect()
}

#[cfg(test)]
mod tests;
