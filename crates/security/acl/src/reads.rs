//! Runs queries with ACL filtering.

use crate::{
    caller::Caller,
    exports::{self, Exports},
    needs::{Need, keep, need},
    permission::{Level, Permission, Resource},
    writes,
};
use catalog::{Store, cut_keys, lists_service_names, run_query, run_services_filtered};
use std::sync::Arc;
use types::{
    PeerName, RequestError, Str, Tenancy,
    acl::{AclAnswer, AclQuery, HIDDEN},
    entry::{ConfigEntry, EntryBody, EntryKind, IntentionSource, LinkField, ServiceLink},
    names::SecretToken,
    prepared::{Execute, PreparedQuery},
    query::{Query, QueryResult},
    record::{HealthCheck, Node, NodeService, ServiceNode},
    txn::TxnResult,
};

/// Returns the permission needed to read a config entry, or `None` if any token may read it.
pub fn entry_permission(kind: EntryKind, tenancy: &Tenancy, name: &str) -> Option<Permission> {
    use Level::Read;
    match kind {
        EntryKind::ProxyDefaults | EntryKind::Mesh | EntryKind::SamenessGroup => None,
        EntryKind::RequestLimit | EntryKind::RateLimit | EntryKind::ProductUsage => {
            Some(Permission::of(Resource::Operator, Read))
        }
        EntryKind::ServiceIntentions => Some(Permission::named(Resource::Intention, Read, tenancy, name)),
        EntryKind::ServiceDefaults
        | EntryKind::ServiceRouter
        | EntryKind::ServiceSplitter
        | EntryKind::ServiceResolver
        | EntryKind::IngressGateway
        | EntryKind::TerminatingGateway
        | EntryKind::ApiGateway
        | EntryKind::BoundApiGateway => Some(Permission::named(Resource::Service, Read, tenancy, name)),
        EntryKind::HttpRoute
        | EntryKind::TcpRoute
        | EntryKind::InlineCertificate
        | EntryKind::FileSystemCertificate
        | EntryKind::ExportedServices
        | EntryKind::JwtProvider => {
            Some(Permission { tenancy: tenancy.clone(), ..Permission::of(Resource::Mesh, Read) })
        }
    }
}

/// A query result, its index, and whether ACLs filtered it.
pub type FilteredResult = (QueryResult, u64, bool);

/// Runs `query` and filters the result by the caller's permissions.
///
/// # Errors
/// [`RequestError::PermissionDenied`] if the query is denied as a whole.
#[expect(clippy::wildcard_enum_match_arm, reason = "the general path authorizes and filters every query")]
pub fn run(
    store: &Store,
    query: &Query,
    node_meta: &[(Str, Str)],
    caller: &Caller,
) -> Result<FilteredResult, RequestError> {
    if let Query::Acl(own @ (AclQuery::Own | AclQuery::Resolve)) = query {
        return Ok(read_own_token(store, own, caller));
    }
    if caller.rights.allows_everything() {
        let (result, index) = run_query(store, query, node_meta);
        return Ok((result, index, false));
    }
    if matches!(query, Query::Acl(AclQuery::ReplicaSummary { .. }))
        && !caller.rights.has(&Permission::of(Resource::Acl, Level::Write))
    {
        return run(store, &Query::Acl(AclQuery::Replica { tokens: true }), node_meta, caller);
    }
    let exports = authorize(store, caller, query)?;
    match query {
        _ if lists_service_names(query) => Ok(services(store, query, node_meta, caller, &mut |_| true)),
        // Authorize a read-only transaction before running it, because the error of a failed check operation reveals the key's index or
        // session.
        Query::Txn(read) if let Err(denials) = writes::txn(store, caller, &read.0) => {
            Ok((QueryResult::Txn(denials), 0, false))
        }
        Query::Execute(execute) if execute.limit > 0 => {
            // Apply the limit after ACL filtering.
            let all = Query::Execute(Box::new(Execute { limit: 0, ..Execute::clone(execute) }));
            let (mut result, index, dropped) = run(store, &all, node_meta, caller)?;
            if let QueryResult::Executed(found) = &mut result {
                found.nodes.truncate(usize::try_from(execute.limit).unwrap_or(usize::MAX));
            }
            Ok((result, index, dropped))
        }
        Query::KvKeys { tenancy, prefix, separator }
            if !caller.rights.allows_prefix(Resource::Key, Level::Read, tenancy, prefix) =>
        {
            let all = Query::KvList { tenancy: tenancy.clone(), prefix: prefix.clone() };
            let (QueryResult::KvList(mut entries), index) = run_query(store, &all, node_meta) else {
                return Err(RequestError::Malformed("keys expected".into()));
            };
            let dropped = retain(&mut entries, |e| caller.may(Resource::Key, Level::Read, tenancy, &e.key));
            Ok((QueryResult::KvKeys(cut_keys(entries.iter(), prefix, separator)), index, dropped))
        }
        _ => {
            let (mut result, index) = run_query(store, query, node_meta);
            let dropped = keep(store, caller, exports, query, &mut result)?;
            Ok((result, with_exports(store, caller, query, index), dropped))
        }
    }
}

/// Authorizes a query as a whole. Returns the services that other partitions export to the caller, for use in filtering the query's rows.
pub(crate) fn authorize<'a>(
    store: &'a Store,
    caller: &'a Caller,
    query: &Query,
) -> Result<Option<Exports<'a>>, RequestError> {
    let exports = Exports::for_read(store, caller, query);
    // For a read of another partition's exports, filter the rows instead of denying the query,
    // so that a watch sees an empty result when an export is removed.
    let needed = need(query, caller.rights.lists_keys());
    if exports.is_none() || needed == Need::Server || matches!(query, Query::GroupHealth(_)) {
        needed.check(caller)?;
    }
    Ok(exports)
}

/// Returns the blocking query index of a result. It is `index`, or the index of the last change to a relevant service export if that is
/// later.
pub(crate) fn with_exports(store: &Store, caller: &Caller, query: &Query, index: u64) -> u64 {
    exports::topics(caller, query).iter().map(|topic| store.topic_index(topic)).fold(index, u64::max)
}

/// Lists the service names of the instances that the caller may read and that `keep` accepts.
pub fn services(
    store: &Store,
    query: &Query,
    node_meta: &[(Str, Str)],
    caller: &Caller,
    keep: &mut dyn FnMut(&ServiceNode) -> bool,
) -> FilteredResult {
    let (all, mut dropped) = (caller.rights.allows_everything(), false);
    let exports = Exports::for_read(store, caller, query);
    let (result, index) = run_services_filtered(store, query, node_meta, &mut |row| {
        let visible = all
            || sees_instance(caller, &row.node, &row.service)
            || exports.is_some_and(|e| e.instance(&row.node, &row.service));
        dropped |= !visible;
        visible && keep(row)
    });
    (result, with_exports(store, caller, query, index), dropped)
}

fn read_own_token(store: &Store, query: &AclQuery, caller: &Caller) -> FilteredResult {
    if *query == AclQuery::Own {
        let (result, index) = run_query(store, &own_token(caller), &[]);
        return (result, index, false);
    }
    let token = store.acl_token(&caller.accessor);
    let index = token.as_ref().map_or(1, |t| t.index.modify);
    let answer = AclAnswer::Resolved(token.map(|t| Box::new(store.resolve_token(t))));
    (QueryResult::Acl(answer), index, false)
}

/// The query that [`AclQuery::Own`] resolves to for this caller.
pub fn own_token(caller: &Caller) -> Query {
    Query::Acl(AclQuery::Token { accessor: caller.accessor.clone() })
}

pub(crate) fn retain<T>(rows: &mut Vec<T>, keep: impl FnMut(&T) -> bool) -> bool {
    let before = rows.len();
    rows.retain(keep);
    rows.len() < before
}

pub(crate) fn sees_node(caller: &Caller, node: &Node) -> bool {
    sees_node_named(caller, &node.tenancy, &node.peer, &node.name)
}

fn sees_node_named(caller: &Caller, tenancy: &Tenancy, peer: &PeerName, name: &str) -> bool {
    if peer.is_local() {
        caller.may(Resource::Node, Level::Read, &tenancy.node_scope(), name)
    } else {
        caller.rights.reads_imports(Resource::Node, tenancy.partition())
    }
}

pub(crate) fn sees_service(caller: &Caller, service: &NodeService) -> bool {
    if service.peer.is_local() {
        caller.may(Resource::Service, Level::Read, &service.tenancy, &service.service)
    } else {
        caller.rights.reads_imports(Resource::Service, service.tenancy.partition())
    }
}

pub(crate) fn sees_instance(caller: &Caller, node: &Node, service: &NodeService) -> bool {
    sees_node(caller, node) && sees_service(caller, service)
}

pub(crate) fn sees_check(caller: &Caller, check: &HealthCheck) -> bool {
    let sees_service = || match check.peer.is_local() {
        true => caller.may(Resource::Service, Level::Read, &check.tenancy, &check.service_name),
        false => caller.rights.reads_imports(Resource::Service, check.tenancy.partition()),
    };
    sees_node_named(caller, &check.tenancy, &check.peer, &check.node)
        && (check.service_id.is_empty() || sees_service())
}

pub(crate) fn sees_entry(caller: &Caller, entry: &ConfigEntry) -> bool {
    match entry_permission(entry.kind(), &entry.tenancy, &entry.name) {
        None => true,
        Some(_) if entry.kind() == EntryKind::JwtProvider => {
            let (tenancy, kind, name) = (entry.tenancy.clone(), entry.kind(), entry.name.clone());
            need(&Query::ConfigEntry { tenancy, kind, name }, false).check(caller).is_ok()
        }
        Some(one) => caller.rights.has(&one) || configures_own_gateway(caller, entry),
    }
}

/// Whether this entry configures an API gateway that the caller may run. Such a caller may read the entry without `mesh:read`. Gateways
/// should not need that permission, because it also reveals the private keys of inline certificates.
fn configures_own_gateway(caller: &Caller, entry: &ConfigEntry) -> bool {
    let parents = if let EntryBody::HttpRoute(route) = &entry.body {
        &route.parents
    } else if let EntryBody::TcpRoute(route) = &entry.body {
        &route.parents
    } else {
        // A `file-system-certificate` entry contains only file paths, no key material.
        return entry.kind() == EntryKind::FileSystemCertificate
            && caller.rights.writes_a_service(entry.tenancy.partition());
    };
    parents.iter().any(|gateway| {
        caller.may(Resource::Service, Level::Write, &gateway.owner(&entry.tenancy), &gateway.name)
    })
}

/// Removes the intentions for which the caller may read neither the source nor the destination.
pub(crate) fn hide_intentions(caller: &Caller, rows: &mut Vec<Arc<ConfigEntry>>) -> bool {
    let mut dropped = false;
    rows.retain_mut(|entry| {
        let may = |owner: &Tenancy, name: &str| caller.may(Resource::Intention, Level::Read, owner, name);
        let destination = entry.tenancy.clone();
        let sees = |source: &IntentionSource| {
            source.peer.is_empty() && may(&source.owner(&destination), &source.name)
        };
        let EntryBody::ServiceIntentions(body) = &entry.body else { return false };
        if may(&entry.tenancy, &entry.name) || body.sources.iter().chain(&body.dry_run_sources).all(sees) {
            return true;
        }
        dropped = true;
        let mut body = body.clone();
        body.sources.retain(sees);
        body.dry_run_sources.retain(sees);
        let left = !body.sources.is_empty() || !body.dry_run_sources.is_empty();
        Arc::make_mut(entry).body = EntryBody::ServiceIntentions(body);
        left
    });
    dropped
}

pub(crate) fn sees_query(caller: &Caller, query: &PreparedQuery) -> bool {
    let tenancy = Tenancy::default();
    let has_rule = !query.name.is_empty() || query.is_template();
    caller.rights.allows(Resource::Acl, Level::Write, &tenancy, None)
        || (has_rule && caller.may(Resource::Query, Level::Read, &tenancy, &query.name))
}

pub(crate) fn sees_partition(caller: &Caller, name: &str) -> bool {
    let tenancy = Tenancy::new(name, "");
    // Operators of the default partition manage all partitions, so they may read every partition.
    [&tenancy, &Tenancy::default()]
        .iter()
        .any(|of| caller.rights.allows(Resource::Operator, Level::Read, of, None))
        || caller.rights.sees_namespace(&tenancy)
}

pub(crate) fn sees_namespace(caller: &Caller, tenancy: &Tenancy) -> bool {
    caller.rights.allows(Resource::Operator, Level::Read, tenancy, None)
        || caller.rights.allows(Resource::Acl, Level::Read, &tenancy.node_scope(), None)
        || caller.may(Resource::Namespace, Level::Read, tenancy, tenancy.namespace())
        || caller.rights.sees_namespace(tenancy)
}

/// Whether the caller may read the result of a transaction operation.
pub fn sees_result(caller: &Caller, result: &TxnResult) -> bool {
    match result {
        TxnResult::Kv(e, _) => caller.may(Resource::Key, Level::Read, &e.tenancy, &e.key),
        TxnResult::Node(n) => sees_node(caller, n),
        TxnResult::Service(s) => sees_service(caller, s),
        TxnResult::Check(c) => sees_check(caller, c),
    }
}

/// Redacts the tokens of prepared queries unless the caller has `acl:write`.
pub(crate) fn hide_tokens(caller: &Caller, rows: &mut [Arc<PreparedQuery>]) {
    if caller.rights.allows(Resource::Acl, Level::Write, &Tenancy::default(), None) {
        return;
    }
    for row in rows.iter_mut().filter(|row| !row.token.is_empty()) {
        Arc::make_mut(row).token = SecretToken::new(HIDDEN);
    }
}

/// Returns the services that an entry routes requests to. Writing the entry needs `service:read` on each.
pub(crate) fn references(entry: &ConfigEntry) -> Vec<(Tenancy, Str)> {
    let needs_read = |to: &ServiceLink<'_>| match to.field {
        LinkField::Route { .. }
        | LinkField::RouteSplit { .. }
        | LinkField::RouteMirror { .. }
        | LinkField::Split { .. }
        | LinkField::Redirect(_)
        | LinkField::Failover { .. } => true,
        LinkField::FailoverTarget { target, .. } => target.peer.is_empty(),
        LinkField::ListenerService { .. }
        | LinkField::LinkedService { .. }
        | LinkField::RuleService { .. }
        | LinkField::RuleMirror { .. }
        | LinkField::TcpService { .. } => false,
    };
    let links = entry.service_links().into_iter().filter(needs_read);
    let mut found: Vec<(Tenancy, Str)> =
        links.map(|to| (entry.tenancy.named(to.partition, to.namespace), Str::new(to.service))).collect();
    let is_itself = |(owner, name): &(Tenancy, Str)| *name == entry.name && *owner == entry.tenancy;
    found.retain(|one| !one.1.is_empty() && !is_itself(one));
    found.sort();
    found.dedup();
    found
}
