//! Sorts results by network distance from a node.

use super::all_namespaces::with_tenancy;
use crate::{
    scope::Scope,
    store::{Store, coordinates::Distances},
};
use types::{
    Tenancy,
    query::{Query, QueryResult},
};

/// Stably sorts a result by distance from `near`, with nodes that lack a coordinate last. Does nothing if `near` has no coordinate.
#[expect(clippy::wildcard_enum_match_arm, reason = "only the listed queries are sorted")]
pub fn sort_near(store: &Store, query: &Query, near: &str, result: &mut QueryResult) {
    if let Query::Merged(query) = query {
        return sort_near(store, query, near, result);
    }
    if let Query::AllNamespaces { partition, query } = query
        && let Some(query) = with_tenancy(query, &Tenancy::new(partition, ""))
    {
        return sort_near(store, &query, near, result);
    }
    if let Query::GroupHealth(lookup) = query
        && let QueryResult::ServiceHealth(rows) = result
        && let Some(node) = rows.first().map(|row| row.node.clone())
    {
        return sort_near(store, &lookup.at(node.tenancy.clone(), node.peer.clone()), near, result);
    }
    let (Query::Nodes { tenancy, peer, .. }
    | Query::ServiceNodes { tenancy, peer, .. }
    | Query::ServiceChecks { tenancy, peer, .. }
    | Query::ChecksInState { tenancy, peer, .. }
    | Query::ServiceHealth { tenancy, peer, .. }) = query
    else {
        return;
    };
    // Nodes imported from a peer have no coordinates, so a peer's results keep their order.
    let nodes = Scope::new(tenancy, peer).of_nodes();
    let Some(distances) = Distances::from(&store.coordinates, nodes, near) else { return };
    match result {
        QueryResult::Nodes(rows) => rows.sort_by_cached_key(|n| distances.to(&n.name)),
        QueryResult::ServiceNodes(rows) => rows.sort_by_cached_key(|r| distances.to(&r.node.name)),
        QueryResult::Checks(rows) => rows.sort_by_cached_key(|c| distances.to(&c.node)),
        QueryResult::ServiceHealth(rows) => rows.sort_by_cached_key(|r| distances.to(&r.node.name)),
        _ => {}
    }
}
