//! The addresses at which clusters reach each other's servers.
//!
//! Servers belong to the default partition, so its `mesh` entry and gateways apply to the peerings of all partitions.

use crate::{names::is_host, read, resource::worst_status};
use catalog::{Store, Topic, run_query, topics_of};
use types::{
    Str, Tenancy,
    entry::{EntryBody, EntryKind, MESH_NAME},
    names::DEFAULT,
    query::{Query, QueryResult},
    record::{CheckServiceNode, status},
};

/// Splits and validates `host:port`.
pub fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    let port = port.parse().ok().filter(|number| *number > 0 && port.len() <= 5)?;
    is_host(host).then_some((host, port))
}

fn mesh_query() -> Query {
    Query::ConfigEntry { tenancy: Tenancy::default(), kind: EntryKind::Mesh, name: MESH_NAME.into() }
}

/// Whether `PeerThroughMeshGateways` is set.
pub fn through_gateways(store: &Store) -> bool {
    let QueryResult::ConfigEntry(Some(entry)) = run_query(store, &mesh_query(), &[]).0 else { return false };
    matches!(&entry.body, EntryBody::Mesh(mesh) if mesh.peering.as_ref().is_some_and(|p| p.peer_through_mesh_gateways))
}

/// The topics that [`advertised`] and [`local_gateways`] depend on.
pub fn topics(store: &Store) -> Vec<Topic> {
    let mut topics = topics_of(&mesh_query(), false).into_vec();
    if through_gateways(store) {
        topics.extend(topics_of(&read::gateways_query(DEFAULT), false));
    }
    topics
}

/// Returns the addresses at which peers dial this cluster:
/// the mesh gateways' WAN addresses with `PeerThroughMeshGateways`, otherwise `servers`.
///
/// Unhealthy gateways are included, because a disconnected peer would not learn that they have recovered.
pub fn advertised(store: &Store, servers: &[Str]) -> Vec<Str> {
    let mut addresses = match through_gateways(store) {
        true => gateways(store).iter().filter_map(|row| gateway_address(row, true)).collect(),
        false => servers.to_vec(),
    };
    addresses.sort();
    addresses.dedup();
    addresses
}

/// The LAN addresses of the gateways to dial through, healthy ones first. Empty without `PeerThroughMeshGateways`.
pub fn local_gateways(store: &Store) -> Vec<Str> {
    let mut rows = if through_gateways(store) { gateways(store) } else { Vec::new() };
    rows.sort_by_key(|row| worst_status(row) == Some(status::CRITICAL));
    rows.iter().filter_map(|row| gateway_address(row, false)).collect()
}

fn gateways(store: &Store) -> Vec<CheckServiceNode> {
    read::instances(store, &read::gateways_query(DEFAULT))
}

fn gateway_address(row: &CheckServiceNode, wan: bool) -> Option<Str> {
    let (node, service) = (&row.node, &row.service);
    let tagged = service.tagged_addresses.as_ref().and_then(|tagged| tagged.get("wan")).filter(|_| wan);
    let node_wan = node.tagged_addresses.as_ref().and_then(|tagged| tagged.get("wan")).filter(|_| wan);
    let hosts = [tagged.map(|tagged| &tagged.address), Some(&service.address), node_wan, Some(&node.address)];
    let host = hosts.into_iter().flatten().find(|host| !host.is_empty())?;
    let port = tagged.map(|tagged| tagged.port).filter(|port| *port > 0).unwrap_or(service.port);
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    split(&address).is_some().then(|| address.into())
}
