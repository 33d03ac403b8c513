//! Builds the peering routes from the agent's responses, and determines which queries to run. Does no I/O.

use super::model::SERVICES_MAX;
use crate::fallback::table::{Export, HostPort, Peering, Target};
use std::collections::{BTreeMap, BTreeSet};

/// A query for cluster peering.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PeerRead {
    /// The `mesh` config entry.
    Mesh,
    /// The peerings.
    Peerings,
    /// The exported services.
    Exports,
    /// The gRPC TLS addresses of the local servers.
    Servers,
    /// The discovery chain of an exported service.
    Chain(String),
    /// The names of the mesh services imported from a peer.
    Imports(String),
    /// The instances of an imported service.
    Import {
        /// The peer.
        peer: String,
        /// The service.
        service: String,
    },
}

impl PeerRead {
    /// Whether the number of queries of this kind grows with the catalog.
    pub(super) fn scales_with_catalog(&self) -> bool {
        matches!(self, Self::Chain(_) | Self::Imports(_) | Self::Import { .. })
    }
}

/// The response to a [`PeerRead`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerResponse {
    /// The `PeerThroughMeshGateways` setting of the `mesh` config entry.
    Mesh(bool),
    /// Active peerings by name. The value is the peer's TLS server name and addresses if this cluster is the dialer.
    Peerings(BTreeMap<String, Option<(String, Vec<HostPort>)>>),
    /// The peers to which each service is exported, by service name.
    Exports(BTreeMap<String, BTreeSet<String>>),
    /// The gRPC TLS addresses of the local servers.
    Servers(Vec<HostPort>),
    /// The target that the discovery chain resolves to.
    Chain(Target),
    /// The names of the mesh services imported from a peer.
    Imports(BTreeSet<String>),
    /// The healthy addresses of an imported service, by SNI.
    Import(BTreeMap<String, Vec<HostPort>>),
}

/// The latest response to each query; `None` if it has only returned errors.
#[derive(Default, Debug)]
pub(super) struct Peers(BTreeMap<PeerRead, Option<PeerResponse>>);

impl Peers {
    /// Stores a response. An error (`None`) keeps the previous response.
    pub(super) fn apply(&mut self, read: PeerRead, answer: Option<PeerResponse>) {
        if let (PeerRead::Chain(service), Some(PeerResponse::Chain(Target::Http))) = (&read, &answer)
            && self.get(&read) != answer.as_ref()
        {
            tracing::warn!(
                service,
                "peers cannot reach an exported HTTP service until the agent configures this gateway"
            );
        }
        let stored = self.0.entry(read).or_default();
        if answer.is_some() {
            *stored = answer;
        }
        let wanted = self.wanted();
        self.0.retain(|read, _| wanted.contains(read));
    }

    pub(super) fn has_answered(&self, read: &PeerRead) -> bool {
        self.0.contains_key(read)
    }

    fn get(&self, read: &PeerRead) -> Option<&PeerResponse> {
        self.0.get(read)?.as_ref()
    }

    fn through_gateways(&self) -> bool {
        self.get(&PeerRead::Mesh) == Some(&PeerResponse::Mesh(true))
    }

    /// Returns each exported service with its consumer peers. If the token lacks `peering:read`, every named peer is assumed to exist.
    fn exports(&self) -> impl Iterator<Item = (&String, BTreeSet<String>)> {
        let exists = |peer: &&String| match self.get(&PeerRead::Peerings) {
            Some(PeerResponse::Peerings(live)) => live.contains_key(*peer),
            _ => true,
        };
        let all = match self.get(&PeerRead::Exports) {
            Some(PeerResponse::Exports(all)) => Some(all),
            _ => None,
        };
        all.into_iter()
            .flatten()
            .map(move |(service, peers)| {
                (service, peers.iter().filter(exists).cloned().collect::<BTreeSet<_>>())
            })
            .filter(|(_, peers)| !peers.is_empty())
            .take(SERVICES_MAX)
    }

    pub(super) fn wanted(&self) -> BTreeSet<PeerRead> {
        let mut out = BTreeSet::from([PeerRead::Mesh, PeerRead::Peerings, PeerRead::Exports]);
        out.extend(self.through_gateways().then_some(PeerRead::Servers));
        out.extend(self.exports().map(|(service, _)| PeerRead::Chain(service.clone())));
        if let Some(PeerResponse::Peerings(live)) = self.get(&PeerRead::Peerings) {
            for peer in live.keys() {
                let names = PeerRead::Imports(peer.clone());
                if let Some(PeerResponse::Imports(services)) = self.get(&names) {
                    let read =
                        |service: &String| PeerRead::Import { peer: peer.clone(), service: service.clone() };
                    out.extend(services.iter().take(SERVICES_MAX).map(read));
                }
                out.insert(names);
            }
        }
        out
    }

    pub(super) fn routes(&self) -> Peering {
        let mut out = Peering::default();
        for (service, peers) in self.exports() {
            if let Some(PeerResponse::Chain(target)) = self.get(&PeerRead::Chain(service.clone())) {
                out.exports.insert(service.clone(), Export { peers, target: target.clone() });
            }
        }
        for answer in self.0.values().flatten() {
            match answer {
                PeerResponse::Servers(host_ports) => out.local_servers.clone_from(host_ports),
                PeerResponse::Peerings(live) if self.through_gateways() => {
                    for (name, host_ports) in live.values().flatten() {
                        out.peer_servers.entry(name.clone()).or_default().extend_from_slice(host_ports);
                    }
                }
                PeerResponse::Import(by_name) => {
                    for (name, host_ports) in by_name {
                        out.imports.entry(name.clone()).or_default().extend_from_slice(host_ports);
                    }
                }
                _ => {}
            }
        }
        out
    }
}
