//! The findings of `config check`, including the checks that need the catalog.

use crate::{
    cluster::{Cluster, ServiceId},
    endpoints::Endpoints,
    pause,
};
use entries::lint::{self, Finding, Referent};
use service_config::{View, chain::EntryIndex, is_http, merge::configured_by};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryKind},
    record::ServiceKind,
};

/// Returns the sorted problems that the cluster would have with `entries`.
pub async fn problems(cluster: &Cluster, entries: &[Arc<ConfigEntry>]) -> Vec<Finding> {
    pause().await;
    let report = lint::check_selected(entries, |entry| entry.tenancy.partition() == cluster.partition);
    let mut findings = report.findings;
    let endpoints = Endpoints::new(cluster, entries);
    for (target, if_empty) in report.targets {
        pause().await;
        if !endpoints.has(&ServiceId::new(&target.tenancy, &target.service), &target.filter) {
            findings.extend(if_empty);
        }
    }
    for (referent, references) in report.references {
        pause().await;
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
    findings.extend(of_extensions(cluster, entries).await);
    findings.extend(missing_authorizers(cluster, entries, &endpoints).await);
    let is_absence =
        |one: &&mut Finding| matches!(one.problem, lint::Problem::MissingTarget | lint::Problem::EmptySubset);
    for finding in findings.iter_mut().filter(is_absence).filter(|_| cluster.is_filtered) {
        finding.message += " (or ACLs hide it)";
    }
    findings.sort();
    findings
}

/// Finds the authorizers that have no instance in the mesh, unless a resolver or an upstream may lead elsewhere.
async fn missing_authorizers(
    cluster: &Cluster,
    entries: &[Arc<ConfigEntry>],
    endpoints: &Endpoints<'_>,
) -> Vec<Finding> {
    let resolvers = entries.iter().filter(|entry| entry.kind() == EntryKind::ServiceResolver);
    let proxies = cluster.instances.iter().filter_map(|row| row.service.proxy.as_ref());
    let remote = proxies
        .flat_map(|proxy| &proxy.upstreams)
        .filter(|one| !one.datacenter.is_empty() && one.datacenter != cluster.datacenter);
    let elsewhere: BTreeSet<_> =
        resolvers.map(|entry| &entry.name).chain(remote.map(|one| &one.destination_name)).collect();
    let mut findings = Vec::new();
    for entry in
        entries.iter().filter(|entry| has_extensions(entry) && entry.tenancy.partition() == cluster.partition)
    {
        pause().await;
        for (i, tenancy, name) in mesh::authorizer_services(entry) {
            let service = ServiceId::new(&tenancy, &name);
            if tenancy.partition() == cluster.partition
                && !elsewhere.contains(&name)
                && !endpoints.has(&service, &Str::default())
            {
                findings.push(Finding {
                    entry: lint::label(entry),
                    field: format!("EnvoyExtensions[{i}]"),
                    problem: lint::Problem::MissingTarget,
                    message: format!(
                        "the authorizer {service} has no instance with a sidecar or terminating gateway"
                    ),
                });
            }
        }
    }
    findings
}

/// Whether an entry has `EnvoyExtensions`.
pub fn has_extensions(entry: &ConfigEntry) -> bool {
    !mesh::extensions_of(entry).is_empty()
}

/// Finds the extensions that no proxy can apply, which earlier releases stored, and those that the registered proxies skip.
async fn of_extensions(cluster: &Cluster, entries: &[Arc<ConfigEntry>]) -> Vec<Finding> {
    let mut proxies = BTreeMap::<_, BTreeSet<_>>::new();
    for service in
        cluster.instances.iter().map(|row| &*row.service).filter(|one| one.kind != ServiceKind::Typical)
    {
        let id = ServiceId::new(&service.tenancy, configured_by(service).unwrap_or(&service.service));
        proxies.entry(id).or_default().insert(service.kind.as_str());
    }
    let (index, mut findings) = (EntryIndex::new(entries), Vec::new());
    for entry in entries
        .iter()
        .filter(|entry| has_extensions(entry))
        .filter(|entry| entry.tenancy.partition() == cluster.partition)
    {
        pause().await;
        let kinds = proxies.get(&ServiceId::new(&entry.tenancy, &entry.name)).into_iter().flatten();
        findings.extend(extension_problems(entry, &index, &Vec::from_iter(kinds.copied())));
    }
    findings
}

/// The problems of the extensions of one of the entries in `index`. `proxies` are the kinds of its service's registered proxies.
pub fn extension_problems(entry: &ConfigEntry, index: &EntryIndex, proxies: &[&str]) -> Vec<Finding> {
    let finding = |problem, field, message| Finding { entry: lint::label(entry), field, problem, message };
    let refusal = mesh::check_extensions(entry)
        .err()
        .map(|why| finding(lint::Problem::Invalid, String::new(), why.to_string()));
    let proxies = if entry.kind() == EntryKind::ServiceDefaults { proxies } else { &[] };
    let is_http = is_http(View::new(index, &entry.tenancy).upstream_protocol(&entry.name));
    let skipped = mesh::ineffective_extensions(entry, proxies, is_http).into_iter();
    refusal
        .into_iter()
        .chain(skipped.map(|(i, why)| finding(lint::Problem::NoEffect, format!("EnvoyExtensions[{i}]"), why)))
        .collect()
}
