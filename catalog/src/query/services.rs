//! Reads by service name.

use super::{
    all_namespaces,
    gateways::{exposing_gateways, standing_gateways},
};
use crate::{
    directory::topics,
    scope::Scope,
    store::{
        Store,
        nodes::{Group, Instance, read::has_meta},
    },
};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    ServiceName, Str,
    entry::{EntryKey, EntryKind},
    names::fold,
    query::{Query, QueryResult, ServiceLookup},
    record::{CheckServiceNode, Node, NodeService, ServiceKind, ServiceNode, status},
};

/// Which instances of a service are asked for.
pub(crate) struct Asked<'a> {
    pub scope: &'a Scope,
    pub service: &'a ServiceName,
    pub lookup: ServiceLookup,
    pub tags: &'a [Str],
    pub node_meta: &'a [(Str, Str)],
}

impl Asked<'_> {
    pub fn group<'s>(&self, store: &'s Store) -> (Option<&'s Arc<Group>>, u64) {
        let Some(table) = store.catalog.services.get(self.scope) else { return (None, 0) };
        table.group(self.lookup, &fold(self.service))
    }
    /// Instances of the terminating gateways that stand for the service in the mesh, and the index of their last change.
    fn gateways<'s>(&self, store: &'s Store) -> (Vec<&'s Arc<Group>>, u64) {
        if self.lookup != ServiceLookup::Connect {
            return (Vec::new(), 0);
        }
        let found = groups(store, &standing_gateways(store, self.scope, self.service)).collect();
        (found, gateways_index(store, self.scope, &fold(self.service)))
    }
    pub fn wants(&self, instance: &Instance) -> bool {
        is_selected((&instance.node, &instance.service), self.lookup, self.tags, self.node_meta)
    }
}

fn is_selected(
    (node, service): (&Arc<Node>, &NodeService),
    lookup: ServiceLookup,
    tags: &[Str],
    node_meta: &[(Str, Str)],
) -> bool {
    has_meta(node, node_meta) && (lookup == ServiceLookup::Connect || has_tags(service, tags))
}

/// Answers a [`Query::ServiceHealth`] or [`Query::ServiceNodes`] from all instances that its lookup finds. `None` for other queries.
pub fn select_instances(
    all: &[CheckServiceNode],
    query: &Query,
    node_meta: &[(Str, Str)],
) -> Option<QueryResult> {
    let (Query::ServiceHealth { lookup, tags, .. } | Query::ServiceNodes { lookup, tags, .. }) = query else {
        return None;
    };
    let rows = all.iter().filter(|row| is_selected((&row.node, &row.service), *lookup, tags, node_meta));
    Some(if let Query::ServiceHealth { passing_only, .. } = query {
        let passes = |row: &&CheckServiceNode| row.checks.iter().all(|check| check.status == status::PASSING);
        QueryResult::ServiceHealth(rows.filter(|row| !passing_only || passes(row)).cloned().collect())
    } else {
        QueryResult::ServiceNodes(
            rows.map(|row| ServiceNode { node: row.node.clone(), service: row.service.clone() }).collect(),
        )
    })
}

/// The instances of services, as far as there are any.
fn groups<'s>(store: &'s Store, services: &[(Scope, Str)]) -> impl Iterator<Item = &'s Arc<Group>> {
    services.iter().filter_map(|(scope, name)| store.catalog.services.get(scope)?.groups.get(name))
}

/// Last change of who stands for a service in the mesh; 0 in a datacenter that never had a terminating gateway.
pub(crate) fn gateways_index(store: &Store, scope: &Scope, service: &Str) -> u64 {
    let changed = store.entries.kind_index(EntryKind::TerminatingGateway);
    if changed == 0 {
        return 0;
    }
    // Whether all are meant depends on what the service itself is, and on whether its defaults say where it is.
    let defaults = EntryKey { kind: EntryKind::ServiceDefaults, name: service.clone() };
    let defaults = store.entries.get(scope).map_or(0, |t| t.entry_index(&defaults));
    let changed = changed.max(defaults);
    let own = (scope.clone(), service.clone());
    let gateways = standing_gateways(store, scope, service).into_iter().chain([own]);
    let index =
        |(scope, name): (Scope, Str)| store.catalog.services.get(&scope).map_or(0, |t| t.group_index(&name));
    gateways.map(index).fold(changed, u64::max)
}

/// Whether an instance has all tags, without regard to case.
fn has_tags(service: &NodeService, wanted: &[Str]) -> bool {
    let tags = service.tags.as_deref().unwrap_or_default();
    // A set only pays for more tags than a query usually has.
    if wanted.len() <= 8 {
        return wanted.iter().all(|w| tags.iter().any(|t| t == w || fold(t) == fold(w)));
    }
    let tags: std::collections::BTreeSet<Str> = tags.iter().map(|tag| fold(tag)).collect();
    wanted.iter().all(|tag| tags.contains(&fold(tag)))
}

pub(crate) fn health(store: &Store, asked: &Asked<'_>, passing_only: bool) -> (QueryResult, u64) {
    match asked.lookup {
        ServiceLookup::Ingress => return ingress(store, asked, passing_only),
        ServiceLookup::ApiGateway => return api_gateways(store, asked, passing_only),
        ServiceLookup::Plain | ServiceLookup::Connect => {}
    }
    let (group, index) = asked.group(store);
    let mut rows = group.map(|group| health_rows(group, asked, passing_only)).unwrap_or_default();
    let (gateways, changed) = asked.gateways(store);
    rows.extend(gateways.into_iter().flat_map(|group| health_rows(group, asked, passing_only)));
    (QueryResult::ServiceHealth(rows), index.max(changed))
}

/// Instances of the ingress gateways that expose the service.
fn ingress(store: &Store, asked: &Asked<'_>, passing_only: bool) -> (QueryResult, u64) {
    let exposing = exposing_gateways(store, EntryKind::IngressGateway, asked.scope, asked.service);
    let exposing: Vec<_> = exposing.into_iter().map(|(gateway, _)| gateway).collect();
    let mut rows: Vec<_> =
        groups(store, &exposing).flat_map(|group| health_rows(group, asked, passing_only)).collect();
    rows.retain(|r| r.service.kind == ServiceKind::IngressGateway);
    (QueryResult::ServiceHealth(rows), store.newest(&topics::ingress_gateways()))
}

/// Instances of the API gateways that route to the service, once for each listener port.
fn api_gateways(store: &Store, asked: &Asked<'_>, passing_only: bool) -> (QueryResult, u64) {
    let mut out = Vec::new();
    for (gateway, ports) in exposing_gateways(store, EntryKind::ApiGateway, asked.scope, asked.service) {
        let gateway = [gateway];
        let rows = groups(store, &gateway).flat_map(|group| health_rows(group, asked, passing_only));
        for row in rows.filter(|row| row.service.kind == ServiceKind::ApiGateway) {
            out.extend(ports.iter().map(|&port| {
                let mut service =
                    NodeService { port, ports: Default::default(), ..NodeService::clone(&row.service) };
                service.tagged_addresses.iter_mut().flatten().for_each(|(_, address)| address.port = port);
                CheckServiceNode { service: Arc::new(service), ..row.clone() }
            }));
        }
    }
    (QueryResult::ServiceHealth(out), store.newest(&topics::api_gateways()))
}

/// Instances of a kind, or all, whatever their names.
pub(crate) fn of_kind(
    store: &Store,
    scope: &Scope,
    kind: Option<&ServiceKind>,
    node_meta: &[(Str, Str)],
) -> (QueryResult, u64) {
    let rows = instances(store, scope, kind, node_meta);
    (QueryResult::ServiceHealth(rows), store.newest(&topics::any_instance(scope.clone())))
}

/// The rows of [`of_kind`].
pub(crate) fn instances(
    store: &Store,
    scope: &Scope,
    kind: Option<&ServiceKind>,
    node_meta: &[(Str, Str)],
) -> Vec<CheckServiceNode> {
    let groups = store.catalog.services.get(scope).into_iter().flat_map(|t| t.groups.values());
    // The leader and the proxies watch the mesh gateways, so this runs after every change of the catalog.
    let wants_gateways = kind.is_some_and(ServiceKind::is_gateway);
    groups
        .filter(|g| !wants_gateways || g.labels.has_gateway())
        .flat_map(|g| g.instances.values())
        .filter(|i| kind.is_none_or(|kind| i.service.kind == *kind) && has_meta(&i.node, node_meta))
        .map(|i| health_row(i))
        .collect()
}

fn health_rows(group: &Group, asked: &Asked<'_>, passing_only: bool) -> Vec<CheckServiceNode> {
    let mut rows = Vec::with_capacity(group.instances.len());
    for i in group.instances.values().filter(|i| (!passing_only || i.passes()) && asked.wants(i)) {
        rows.push(health_row(i));
    }
    rows
}

pub(crate) fn rows(store: &Store, asked: &Asked<'_>) -> (QueryResult, u64) {
    let (group, index) = asked.group(store);
    let (gateways, changed) = asked.gateways(store);
    let instances = group.into_iter().chain(gateways).flat_map(|group| group.instances.values());
    let rows = instances.filter(|i| asked.wants(i)).map(|i| row(i)).collect();
    (QueryResult::ServiceNodes(rows), index.max(changed))
}

pub(super) fn health_row(i: &Instance) -> CheckServiceNode {
    let checks = [i.node_checks.as_slice(), i.own_checks.as_slice()].concat();
    CheckServiceNode { node: i.node.clone(), service: i.service.clone(), checks }
}

pub(super) fn row(i: &Instance) -> ServiceNode {
    ServiceNode { node: i.node.clone(), service: i.service.clone() }
}

pub(crate) fn checks(
    store: &Store,
    scope: &Scope,
    service: &ServiceName,
    node_meta: &[(Str, Str)],
) -> (QueryResult, u64) {
    let asked = Asked { scope, service, lookup: ServiceLookup::Plain, tags: &[], node_meta };
    let (group, index) = asked.group(store);
    let instances = group.into_iter().flat_map(|g| g.instances.values()).filter(|i| asked.wants(i));
    let mut rows: Vec<_> = instances.flat_map(|i| i.own_checks.as_slice()).cloned().collect();
    for of_node in rows.chunk_by_mut(|a, b| a.node == b.node) {
        of_node.sort_by_cached_key(|check| check.check_id.folded());
    }
    (QueryResult::Checks(rows), index)
}

pub(crate) fn names(store: &Store, scope: &Scope, node_meta: &[(Str, Str)]) -> (QueryResult, u64) {
    if !node_meta.is_empty() {
        return names_of(store, scope, node_meta, &mut |_| true);
    }
    let Some(table) = store.catalog.services.get(scope) else {
        return (QueryResult::Services(BTreeMap::new()), 0);
    };
    let mut out = BTreeMap::<Str, Vec<Str>>::new();
    for (name, tag) in table.groups.values().flat_map(|g| g.labels.iter()) {
        out.entry(name.clone()).or_default().extend(tag.cloned());
    }
    (QueryResult::Services(out), table.names_index)
}

/// Whether this is [`Query::Services`], for one namespace or for all. Its result has no rows that could be filtered afterwards.
pub fn lists_service_names(query: &Query) -> bool {
    let listing = if let Query::AllNamespaces { query, .. } = query { query } else { query };
    matches!(listing, Query::Services { .. })
}

/// As [`crate::run_query`] where [`lists_service_names`] holds, counting only the instances that `keep` accepts. Other queries are
/// answered as they are.
pub fn run_services_filtered(
    store: &Store,
    query: &Query,
    node_meta: &[(Str, Str)],
    keep: &mut dyn FnMut(&ServiceNode) -> bool,
) -> (QueryResult, u64) {
    if let Query::AllNamespaces { partition, query } = query {
        let run = |query: &Query| run_services_filtered(store, query, node_meta, keep);
        return all_namespaces::answer(store, partition, query, run);
    }
    let Query::Services { tenancy, peer } = query else { return super::run_query(store, query, node_meta) };
    let (result, index) = names_of(store, &Scope::new(tenancy, peer), node_meta, keep);
    (result, index.max(super::lowest_index(store, query)))
}

fn names_of(
    store: &Store,
    scope: &Scope,
    node_meta: &[(Str, Str)],
    keep: &mut dyn FnMut(&ServiceNode) -> bool,
) -> (QueryResult, u64) {
    let Some(table) = store.catalog.services.get(scope) else {
        return (QueryResult::Services(BTreeMap::new()), 0);
    };
    let mut out = BTreeMap::<Str, std::collections::BTreeSet<Str>>::new();
    for i in table.groups.values().flat_map(|g| g.instances.values()) {
        if has_meta(&i.node, node_meta) && keep(&row(i)) {
            let tags = i.service.tags.as_deref().unwrap_or_default();
            out.entry(i.service.service.0.clone()).or_default().extend(tags.iter().cloned());
        }
    }
    let out = out.into_iter().map(|(name, tags)| (name, tags.into_iter().collect())).collect();
    (QueryResult::Services(out), table.rows_index)
}
