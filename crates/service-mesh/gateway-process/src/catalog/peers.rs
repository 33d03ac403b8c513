//! Builds the peering routes from the agent's responses, and decides which reads that takes. Pure.

use super::model::SERVICES_MAX;
use crate::table::{Export, Peering, Place, Target};
use std::collections::{BTreeMap, BTreeSet};

/// A read for cluster peering.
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
    /// Whether the number of such reads grows with the catalog.
    pub(super) fn is_one_of_many(&self) -> bool {
        matches!(self, Self::Chain(_) | Self::Imports(_) | Self::Import { .. })
    }
}

/// The response to a [`PeerRead`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerAnswer {
    /// `PeerThroughMeshGateways`.
    Mesh(bool),
    /// Live peerings by name, with the server name and addresses of those that this cluster dials.
    Peerings(BTreeMap<String, Option<(String, Vec<Place>)>>),
    /// The peers of each exported service.
    Exports(BTreeMap<String, BTreeSet<String>>),
    /// Addresses.
    Servers(Vec<Place>),
    /// The chain's result.
    Chain(Target),
    /// Service names.
    Imports(BTreeSet<String>),
    /// Healthy addresses, by SNI.
    Import(BTreeMap<String, Vec<Place>>),
}

/// The latest response to each read; `None` if it was only ever refused.
#[derive(Default, Debug)]
pub(super) struct Peers(BTreeMap<PeerRead, Option<PeerAnswer>>);

impl Peers {
    /// Stores a response. A refusal keeps the previous one.
    pub(super) fn apply(&mut self, read: PeerRead, answer: Option<PeerAnswer>) {
        if let (PeerRead::Chain(service), Some(PeerAnswer::Chain(Target::Http))) = (&read, &answer)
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

    fn get(&self, read: &PeerRead) -> Option<&PeerAnswer> {
        self.0.get(read)?.as_ref()
    }

    fn through_gateways(&self) -> bool {
        self.get(&PeerRead::Mesh) == Some(&PeerAnswer::Mesh(true))
    }

    /// Exported services and their peers. Without `peering:read`, every named peer is assumed to exist.
    fn exports(&self) -> impl Iterator<Item = (&String, BTreeSet<String>)> {
        let exists = |peer: &&String| match self.get(&PeerRead::Peerings) {
            Some(PeerAnswer::Peerings(live)) => live.contains_key(*peer),
            _ => true,
        };
        let all = match self.get(&PeerRead::Exports) {
            Some(PeerAnswer::Exports(all)) => Some(all),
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
        if let Some(PeerAnswer::Peerings(live)) = self.get(&PeerRead::Peerings) {
            for peer in live.keys() {
                let names = PeerRead::Imports(peer.clone());
                if let Some(PeerAnswer::Imports(services)) = self.get(&names) {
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
            if let Some(PeerAnswer::Chain(target)) = self.get(&PeerRead::Chain(service.clone())) {
                out.exports.insert(service.clone(), Export { peers, target: target.clone() });
            }
        }
        for answer in self.0.values().flatten() {
            match answer {
                PeerAnswer::Servers(places) => out.local_servers.clone_from(places),
                PeerAnswer::Peerings(live) if self.through_gateways() => {
                    for (name, places) in live.values().flatten() {
                        out.peer_servers.entry(name.clone()).or_default().extend_from_slice(places);
                    }
                }
                PeerAnswer::Import(by_name) => {
                    for (name, places) in by_name {
                        out.imports.entry(name.clone()).or_default().extend_from_slice(places);
                    }
                }
                _ => {}
            }
        }
        out
    }
}
