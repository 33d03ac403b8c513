//! The findings of `config check`, completed with the catalog.

use crate::cluster::{Cluster, ServiceId};
use entries::lint::{self, Finding, Referent};
use filter::Filter;
use std::{collections::BTreeMap, sync::Arc};
use types::{Str, Tenancy, entry::ConfigEntry, record::CheckServiceNode};

/// The problems that the cluster has with these entries, in order.
pub fn problems(cluster: &Cluster, entries: &[Arc<ConfigEntry>]) -> Vec<Finding> {
    let report = lint::check_selected(entries, |entry| entry.tenancy.partition() == cluster.partition);
    let mut findings = report.findings;
    let endpoints = endpoints(cluster, entries);
    for (target, if_empty) in report.targets {
        let filter = Filter::<CheckServiceNode>::compile(&target.filter).ok();
        let mut rows = endpoints.get(&ServiceId::new(&target.tenancy, &target.service)).into_iter().flatten();
        if !rows.any(|row| filter.as_ref().map_or(target.filter.is_empty(), |filter| filter.matches(row))) {
            findings.extend(if_empty);
        }
    }
    for (referent, references) in report.references {
        let existing: Vec<&str> = match (referent, &cluster.peers) {
            (Referent::Service, _) => {
                cluster.instances.iter().map(|row| row.service.service.as_str()).collect()
            }
            (Referent::Namespace, _) => {
                let own = cluster.namespaces.iter().filter(|one| one.partition() == cluster.partition);
                own.map(Tenancy::namespace).collect()
            }
            (Referent::Datacenter, _) => cluster.datacenters.iter().map(Str::as_str).collect(),
            (Referent::Peer, Some(peers)) => peers.iter().map(Str::as_str).collect(),
            (Referent::Peer, None) => continue,
        };
        findings.extend(referent.missing(references, existing));
    }
    findings.sort();
    findings
}

/// The instances that calls to each service can reach, healthy or not.
fn endpoints<'a>(
    cluster: &'a Cluster,
    entries: &[Arc<ConfigEntry>],
) -> BTreeMap<ServiceId, Vec<&'a CheckServiceNode>> {
    let linked = cluster.terminating_gateways(entries);
    let mut endpoints = BTreeMap::<_, Vec<_>>::new();
    for row in &cluster.instances {
        let own = ServiceId::new(&row.service.tenancy, &row.service.service);
        let is_linked = own.with_wildcards().iter().any(|name| linked.contains_key(name));
        if let Some(service) = ServiceId::in_mesh(&row.service).or_else(|| is_linked.then_some(own)) {
            endpoints.entry(service).or_default().push(row);
        }
    }
    endpoints
}
