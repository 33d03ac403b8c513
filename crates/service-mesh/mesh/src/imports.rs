//! Services imported from peers: their endpoints, and validation of peer-supplied catalog data.

use crate::{
    endpoints::{self, AddressScope, Endpoint},
    input::{Inputs, peer_health},
    peers::{self, Peer},
};
use std::net::IpAddr;
use types::{
    PeerName, Str, Tenancy,
    peering::PeerMeta,
    query::{QueryResult, ServiceLookup},
};

/// The tagged address that holds a service's virtual IP. The local catalog sets it, never the peer.
const VIRTUAL_TAG: &str = "consul-virtual";

pub(crate) struct Import {
    pub(crate) peer: Peer,
    /// The server name that the peer's mesh gateways route on.
    pub(crate) sni: Str,
    /// The accepted server identities; never empty.
    pub(crate) spiffe_ids: Vec<String>,
    pub(crate) protocol: Str,
    /// The peer's mesh gateways.
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) virtual_ip: Option<IpAddr>,
}

impl Import {
    /// Reads an imported service. Returns `None` while it has no usable instance.
    pub(crate) fn read(inputs: &Inputs<'_>, peer: &Peer, owner: &Tenancy, service: &str) -> Option<Self> {
        let found =
            inputs.read(peer_health(owner, PeerName::new(peer.name()), service, ServiceLookup::Connect))?;
        let QueryResult::ServiceHealth(rows) = &*found else { return None };
        let mut rows = rows
            .iter()
            .filter_map(|row| Some((row, usable(row.service.peer_meta.as_deref()?.clone(), peer)?)));
        let (first, meta) = rows.next()?;
        // A cluster has a single SNI, so keep only the instances with the same SNI as the first instance.
        let same = rows.filter(|(_, other)| other.sni == meta.sni).map(|(row, _)| row);
        let rows: Vec<_> = std::iter::once(first).chain(same).cloned().collect();
        let tagged = first.service.tagged_addresses.as_ref().and_then(|all| all.get(VIRTUAL_TAG));
        Some(Self {
            peer: peer.clone(),
            sni: meta.sni.first()?.clone(),
            spiffe_ids: meta.spiffe_ids.iter().map(Str::to_string).collect(),
            protocol: meta.protocol,
            endpoints: dialable(endpoints::of_rows(&rows, AddressScope::Wan, false)),
            virtual_ip: tagged.and_then(|tagged| tagged.address.parse().ok()),
        })
    }
}

/// Drops the SNIs and SPIFFE IDs in `meta` that are outside the peer's trust domain; `None` if either list ends up empty.
fn usable(mut meta: PeerMeta, peer: &Peer) -> Option<PeerMeta> {
    let suffix = format!(".external.{}", peer.trust_domain());
    let prefix = format!("spiffe://{}/", peer.trust_domain());
    meta.sni.retain(|sni| peers::is_host_name(sni) && sni.ends_with(&suffix));
    meta.spiffe_ids.retain(|id| id.starts_with(&prefix));
    (!meta.sni.is_empty() && !meta.spiffe_ids.is_empty()).then_some(meta)
}

/// Drops those of a peer's endpoints that Envoy would reject, and sorts the others.
pub(crate) fn dialable(mut all: Vec<Endpoint>) -> Vec<Endpoint> {
    all.retain(|Endpoint { address, port, .. }| {
        let valid = address.parse::<IpAddr>().is_ok() || peers::is_host_name(address);
        valid && (1..=65_535).contains(port)
    });
    all.sort_by(|a, b| (&a.address, a.port).cmp(&(&b.address, b.port)));
    all
}
