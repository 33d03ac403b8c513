//! Reads by node, and of checks by state.

use super::{Catalog, NodeRow, NodeTable, RowKey};
use crate::{scope::Scope, topic::CheckState};
use imbl::OrdMap;
use std::{net::IpAddr, ops::Bound, sync::Arc};
use types::{
    NodeName, Str, Tenancy,
    names::fold,
    query::{FailingCheck, NodeState, QueryResult},
    record::{Node, ServiceNode, status},
};

pub(crate) fn all(catalog: &Catalog, scope: &Scope, node_meta: &[(Str, Str)]) -> (QueryResult, u64) {
    let Some(table) = catalog.node_table(&scope.tenancy, &scope.peer) else {
        return (QueryResult::Nodes(Vec::new()), 0);
    };
    let nodes = table.rows.values().map(|r| &r.node).filter(|n| has_meta(n, node_meta)).cloned();
    (QueryResult::Nodes(nodes.collect()), table.index)
}

/// The node of this name, else the only one whose id begins so.
fn find<'s>(table: &'s NodeTable, name: &str) -> Option<&'s Arc<NodeRow>> {
    let name = fold(name);
    table.rows.get(&name).or_else(|| {
        if !may_be_node_id(&name) {
            return None;
        }
        let from = (Bound::Included(name.as_str()), Bound::Unbounded);
        let mut found = table.by_id.range::<_, str>(from).take_while(|(id, _)| id.starts_with(name.as_str()));
        match (found.next(), found.next()) {
            (Some((_, only)), None) => table.rows.get(only),
            _ => None,
        }
    })
}

/// Rows of one namespace on a node.
fn of_namespace<'r, T: Clone>(
    rows: &'r OrdMap<RowKey, Arc<T>>,
    tenancy: &Tenancy,
) -> impl Iterator<Item = &'r Arc<T>> + use<'r, T> {
    let from = RowKey::new(tenancy, "");
    let namespace = from.namespace.clone();
    rows.range::<_, RowKey>((Bound::Included(&from), Bound::Unbounded))
        .take_while(move |(k, _)| k.namespace == namespace)
        .map(|(_, row)| row)
}

pub(crate) fn services(catalog: &Catalog, scope: &Scope, name: &NodeName) -> (QueryResult, u64) {
    let Some(table) = catalog.node_table(&scope.tenancy, &scope.peer) else {
        return (QueryResult::NodeServices(None), 0);
    };
    let row = find(table, name);
    let named = row.is_some_and(|r| fold(&r.node.name) == fold(name));
    // Which node an id prefix means depends on all other ids.
    let ids = if !named && may_be_node_id(name) { table.index } else { 0 };
    match row {
        Some(row) => {
            let services = of_namespace(&row.services, &scope.tenancy).cloned().collect();
            (QueryResult::NodeServices(Some((row.node.clone(), services))), row.services_index.max(ids))
        }
        None => (QueryResult::NodeServices(None), table.extinct.max(ids)),
    }
}

pub(crate) fn checks(catalog: &Catalog, scope: &Scope, name: &NodeName) -> (QueryResult, u64) {
    let Some(table) = catalog.node_table(&scope.tenancy, &scope.peer) else {
        return (QueryResult::Checks(Vec::new()), 0);
    };
    match table.rows.get(&fold(name)) {
        Some(row) => {
            let checks = of_namespace(&row.checks, &scope.tenancy).cloned().collect();
            (QueryResult::Checks(checks), row.checks_index)
        }
        None => (QueryResult::Checks(Vec::new()), table.extinct),
    }
}

pub(crate) fn state(catalog: &Catalog, tenancy: &Tenancy, name: &NodeName) -> (QueryResult, u64) {
    let scope = Scope::local(&tenancy.node_scope());
    let Some(table) = catalog.node_table(&scope.tenancy, &scope.peer) else {
        return (QueryResult::NodeState(NodeState::default()), 0);
    };
    match table.rows.get(&fold(name)) {
        Some(row) => {
            let state = NodeState {
                node: Some(row.node.clone()),
                services: row.services.values().cloned().collect(),
                checks: row.checks.values().cloned().collect(),
            };
            (QueryResult::NodeState(state), row.services_index.max(row.checks_index))
        }
        None => (QueryResult::NodeState(NodeState::default()), table.extinct),
    }
}

/// Answers [`types::query::Query::Failing`].
pub(crate) fn failing(catalog: &Catalog, scope: &Scope) -> (QueryResult, u64) {
    let Some(table) = catalog.services.get(scope) else { return (QueryResult::Failing(Vec::new()), 0) };
    let rows = table.failing.values();
    let rows = rows.map(|f| FailingCheck { check: f.check.clone(), since_ms: f.since_ms }).collect();
    let index = CheckState::FAILING.map(|state| table.state_index(state)).into_iter().max();
    (QueryResult::Failing(rows), index.unwrap_or(0))
}

pub(crate) fn checks_in_state(
    catalog: &Catalog,
    scope: &Scope,
    state: &str,
    node_meta: &[(Str, Str)],
) -> (QueryResult, u64) {
    let any = state == "any";
    let services = catalog.services.get(scope);
    let mut index =
        services.map_or(0, |t| if any { t.checks_index } else { t.state_index(CheckState::of(state)) });
    let Some(table) = catalog.node_table(&scope.tenancy, &scope.peer) else {
        return (QueryResult::Checks(Vec::new()), index);
    };
    if !node_meta.is_empty() {
        index = index.max(table.index);
    }
    let on_node = |row: Option<&Arc<NodeRow>>| row.is_some_and(|r| has_meta(&r.node, node_meta));
    let checks = if any || state == status::PASSING {
        let rows = table.rows.values().filter(|r| on_node(Some(r)));
        rows.flat_map(|r| of_namespace(&r.checks, &scope.tenancy))
            .filter(|c| any || c.status.as_str() == state)
            .cloned()
            .collect()
    } else {
        let failing = services.into_iter().flat_map(|t| t.failing.iter());
        failing
            .filter(|((node, _), f)| {
                f.check.status.as_str() == state && (node_meta.is_empty() || on_node(table.rows.get(node)))
            })
            .map(|(_, f)| f.check.clone())
            .collect()
    };
    (QueryResult::Checks(checks), index)
}

/// Nodes of this cluster with the address, else service instances.
pub(crate) fn by_address(catalog: &Catalog, address: IpAddr) -> (QueryResult, u64) {
    let (mut nodes, mut services) = (Vec::new(), Vec::new());
    for (_, table) in catalog.nodes.iter().filter(|(scope, _)| scope.peer.is_local()) {
        for (name, service) in table.addresses.find(address) {
            let Some(row) = table.rows.get(name) else { continue };
            match service {
                None => nodes.push(row.node.clone()),
                Some(key) => services.extend(
                    row.services.get(key).map(|s| ServiceNode { node: row.node.clone(), service: s.clone() }),
                ),
            }
        }
    }
    if !nodes.is_empty() {
        services.clear();
    }
    services.sort_by_cached_key(|row| (row.node.name.folded(), row.service.id.folded()));
    (QueryResult::ByAddress { nodes, services }, catalog.rows_index)
}

/// Whether a node has all of the metadata asked for.
pub(crate) fn has_meta(node: &Arc<Node>, wanted: &[(Str, Str)]) -> bool {
    wanted.is_empty()
        || node.meta.as_ref().is_some_and(|meta| wanted.iter().all(|(k, v)| meta.get(k) == Some(v)))
}

/// Shortest prefix of a node id that finds a node.
const NODE_ID_PREFIX_MIN: usize = 2;

/// Whether a node name in a query may also mean a node id.
pub(crate) fn may_be_node_id(name: &str) -> bool {
    (NODE_ID_PREFIX_MIN..=36).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_hexdigit() || b == b'-')
}
