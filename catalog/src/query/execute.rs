//! Prepared query execution.

use super::{run_query, sameness::Member};
use crate::{
    scope::Scope,
    store::{Store, coordinates::Distances},
};
use std::sync::Arc;
use types::{
    NodeName, PeerName, ServiceName, Str, codec,
    minimum::Share,
    names::fold_id,
    prepared::{Execute, ExecuteTarget, Executed, PreparedQuery, QueryService},
    query::{Query, QueryResult, ServiceLookup},
    record::{CheckServiceNode, Map},
};

/// An instance on the `near` node is moved to the front if it is within this many results of the top.
const OWN_FIRST: usize = 10;

/// Executes or explains a prepared query against the local state.
pub(crate) fn execute(store: &Store, request: &Execute) -> Executed {
    let query = match &request.target {
        ExecuteTarget::Named(name) => match resolve(store, name) {
            Ok(Some(query)) => query,
            Ok(None) => return Executed::default(),
            Err(error) => return Executed { error, ..Executed::default() },
        },
        ExecuteTarget::Rendered(bytes) | ExecuteTarget::Exported { query: bytes, .. } => {
            match codec::decode::<PreparedQuery>(bytes) {
                Ok(query) => Arc::new(query),
                Err(e) => {
                    return Executed {
                        error: Str::from(format!("query of another datacenter: {e}")),
                        ..Executed::default()
                    };
                }
            }
        }
    };
    let mut out = Executed { peer: query.service.peer.clone(), ..Executed::default() };
    if !request.explain {
        for (tried, member) in (0..).zip(members(store, &query.service, &request.target)) {
            out.failovers = tried;
            let rows = instances(store, &query.service, &member, request.connect);
            let has_healthy = rows.iter().any(|row| query.service.is_healthy(row));
            if has_healthy || (out.nodes.is_empty() && !rows.is_empty()) {
                out.nodes = rows;
                if !out.peer.eq_ignore_ascii_case(member.1.as_str()) {
                    out.peer = Str::new(member.1.as_str());
                }
            }
            if has_healthy {
                break;
            }
        }
        shuffle(&mut out.nodes, request.seed);
        out.sorted = sort(store, &query.service, request, &mut out.nodes);
        if out.nodes.iter().any(|row| !query.service.is_healthy(row)) {
            out.nodes.sort_by_cached_key(|row| !query.service.is_healthy(row));
        }
        if request.limit > 0 {
            out.nodes.truncate(usize::try_from(request.limit).unwrap_or(usize::MAX));
        }
    }
    out.query = Some(query);
    out
}

/// Looks up a prepared query by ID or name, and renders it if it is a template.
fn resolve(store: &Store, id_or_name: &str) -> Result<Option<Arc<PreparedQuery>>, Str> {
    if let Some(query) = store.queries.get(&fold_id(id_or_name)) {
        if query.is_template() {
            return Err("prepared query templates can only be resolved up by name, not by ID".into());
        }
        return Ok(Some(query.clone()));
    }
    let Some(query) = store.queries.named(id_or_name) else { return Ok(None) };
    if !query.is_template() {
        return Ok(Some(query.clone()));
    }
    // Reject a name that contains NUL. The name is substituted into the template, and the result is not validated again.
    if id_or_name.contains('\0') {
        return Ok(None);
    }
    let rendered = store.queries.rendered(query, id_or_name).map_err(Str::from)?;
    Ok(Some(Arc::new(rendered)))
}

/// The targets to search for instances, in order.
fn members(store: &Store, wanted: &QueryService, target: &ExecuteTarget) -> Vec<Member> {
    let (tenancy, peer) = (wanted.tenancy(), PeerName::new(&wanted.peer));
    match target {
        // A partition cannot re-export services imported from its peers.
        ExecuteTarget::Exported { consumer, .. }
            if !(peer.is_local() && store.is_exported_to_partition(&tenancy, &wanted.service, consumer)) =>
        {
            Vec::new()
        }
        ExecuteTarget::Named(_) if peer.is_local() => {
            match store.sameness_group(&tenancy, &wanted.sameness_group) {
                Some(group) => store.members(&tenancy, group, &wanted.service),
                None => vec![(tenancy, peer)],
            }
        }
        ExecuteTarget::Named(_) | ExecuteTarget::Rendered(_) | ExecuteTarget::Exported { .. } => {
            vec![(tenancy, peer)]
        }
    }
}

fn instances(
    store: &Store,
    wanted: &QueryService,
    (tenancy, peer): &Member,
    connect: bool,
) -> Vec<CheckServiceNode> {
    let lookup = if connect || wanted.connect { ServiceLookup::Connect } else { ServiceLookup::Plain };
    let query = Query::ServiceHealth {
        tenancy: tenancy.clone(),
        peer: peer.clone(),
        service: ServiceName::new(&wanted.service),
        lookup,
        tags: Vec::new(),
        passing_only: false,
    };
    let QueryResult::ServiceHealth(mut rows) = run_query(store, &query, &[]).0 else { return Vec::new() };
    let share = Share::of(&rows);
    rows.retain(|row| (wanted.is_healthy(row) || share.keeps(row)) && fits(wanted, row));
    rows
}

fn fits(wanted: &QueryService, row: &CheckServiceNode) -> bool {
    let tagged = wanted.tags.iter().flatten().all(|tag| {
        let (tag, present) = match tag.strip_prefix('!') {
            Some(tag) => (tag, false),
            None => (tag.as_str(), true),
        };
        let has = row.service.tags.iter().flatten().any(|t| t.to_lowercase() == tag.to_lowercase());
        has == present
    });
    let has_all = |meta: &Option<Map>, wanted: &Option<Map>| {
        wanted.iter().flatten().all(|(k, v)| meta.as_ref().and_then(|m| m.get(k)) == Some(v))
    };
    tagged && has_all(&row.node.meta, &wanted.node_meta) && has_all(&row.service.meta, &wanted.service_meta)
}

/// Shuffles deterministically by `seed`. A seed of 0 keeps the order.
fn shuffle(rows: &mut [CheckServiceNode], seed: u64) {
    if seed == 0 {
        return;
    }
    let mut state = seed;
    for i in (1..rows.len()).rev() {
        // Draw the next pseudo-random number with SplitMix64.
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^= z >> 31;
        rows.swap(i, (z % (i as u64 + 1)) as usize);
    }
}

/// Sorts by distance from the `near` node of the request or the query. Returns whether a `near` node was specified.
fn sort(store: &Store, wanted: &QueryService, request: &Execute, rows: &mut [CheckServiceNode]) -> bool {
    let near = if request.near.is_empty() { &wanted.near } else { &request.near };
    let node = match near.as_str() {
        "" => return false,
        "_agent" => request.agent.clone(),
        "_ip" => match request.source.and_then(|ip| node_at(store, ip)) {
            Some(node) => node,
            None => return false,
        },
        name => Str::new(name),
    };
    // Imported nodes have no coordinates, and cannot be the `near` node.
    let Some(first) = rows.first().filter(|row| row.node.peer.is_local()) else { return true };
    let nodes = Scope::local(&first.node.tenancy);
    if let Some(distances) = Distances::from(&store.coordinates, nodes, &node) {
        rows.sort_by_cached_key(|row| distances.to(&row.node.name));
    }
    let node = NodeName(node).folded();
    if let Some(at) = rows.iter().take(OWN_FIRST).position(|row| row.node.name.folded() == node) {
        rows.swap(0, at);
    }
    true
}

fn node_at(store: &Store, address: std::net::IpAddr) -> Option<Str> {
    let (QueryResult::ByAddress { nodes, .. }, _) = run_query(store, &Query::ByAddress { address }, &[])
    else {
        return None;
    };
    nodes.first().map(|n| n.name.0.clone())
}
