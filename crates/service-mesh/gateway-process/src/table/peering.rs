//! Routes for cluster peering.

use super::{Kind, Place, Table, World};
use std::collections::{BTreeMap, BTreeSet};

/// What a gateway routes to and from peers.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Peering {
    /// Exported services, by name.
    pub exports: BTreeMap<String, Export>,
    /// The peers' healthy mesh gateways, by the SNI of an imported service.
    pub imports: BTreeMap<String, Vec<Place>>,
    /// Addresses of the peers that this cluster dials, by TLS server name.
    pub peer_servers: BTreeMap<String, Vec<Place>>,
    /// gRPC TLS addresses of the local servers, if peers reach them through gateways.
    pub local_servers: Vec<Place>,
}

/// An exported service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Export {
    /// The peers that may use it.
    pub peers: BTreeSet<String>,
    /// Where its connections go.
    pub target: Target,
}

/// The result of an exported service's discovery chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// A TCP service, by the SNI of the local service or subset that it resolves to.
    Tcp(String),
    /// An HTTP or gRPC service, for which the gateway would have to terminate TLS.
    Http,
}

impl Table {
    /// Adds the peering routes. Those of local services must exist already.
    pub(super) fn add_peering(&mut self, world: &World, trust_domain: &str) {
        let peering = &world.peering;
        for (service, export) in &peering.exports {
            for peer in &export.peers {
                let name =
                    format!("{service}.default.default.{peer}.external.{trust_domain}").to_ascii_lowercase();
                match &export.target {
                    Target::Http => drop(self.http_exports.insert(name)),
                    Target::Tcp(sni) => {
                        let local = self
                            .routes
                            .get(&sni.to_ascii_lowercase())
                            .filter(|(kind, _)| *kind == Kind::LocalService);
                        let backends = local.map(|(_, backends)| backends.clone()).unwrap_or_default();
                        self.add(name, Kind::ExportedService, backends.iter());
                    }
                }
            }
        }
        if !peering.local_servers.is_empty() {
            let name = format!("server.{}.peering.{trust_domain}", world.datacenter).to_ascii_lowercase();
            self.add(name, Kind::LocalServer, peering.local_servers.iter());
        }
        let local_suffix = format!(".{trust_domain}");
        for (routes, label, kind) in [
            (&peering.imports, ".external.", Kind::PeerService),
            (&peering.peer_servers, ".peering.", Kind::PeerServer),
        ] {
            for (name, places) in routes {
                // Peers choose these names and addresses. They may neither take over a local name nor lead back here.
                let name = name.to_ascii_lowercase();
                if name.contains(label) && !name.ends_with(&local_suffix) && !self.is_routed(&name) {
                    self.add(name, kind, places.iter().filter(|p| !world.own.contains(p)));
                }
            }
        }
    }

    /// Whether a name is a wildcard, or is or lies below one that has a route.
    fn is_routed(&self, name: &str) -> bool {
        let mut suffixes = std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1));
        name.contains('*') || suffixes.any(|suffix| self.routes.contains_key(suffix))
    }
}
