//! Routes for cluster peering.

use super::{HostPort, Kind, RoutingInputs, Table};
use std::collections::{BTreeMap, BTreeSet};

/// The inputs for routes to and from peers.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Peering {
    /// Exported services, by name.
    pub exports: BTreeMap<String, Export>,
    /// The peers' healthy mesh gateways, by the SNI of an imported service.
    pub imports: BTreeMap<String, Vec<HostPort>>,
    /// Addresses of the peers that this cluster dials, by TLS server name.
    pub peer_servers: BTreeMap<String, Vec<HostPort>>,
    /// gRPC TLS addresses of the local servers, if peers reach them through gateways.
    pub local_servers: Vec<HostPort>,
}

/// An exported service.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Export {
    /// The peers that the service is exported to.
    pub peers: BTreeSet<String>,
    /// The target of the service's discovery chain.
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
    /// Adds the peering routes. The routes of local services must be added first.
    pub(super) fn add_peering(&mut self, inputs: &RoutingInputs, trust_domain: &str) {
        let peering = &inputs.peering;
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
            let name = format!("server.{}.peering.{trust_domain}", inputs.datacenter).to_ascii_lowercase();
            self.add(name, Kind::LocalServer, peering.local_servers.iter());
        }
        let local_suffix = format!(".{trust_domain}");
        for (routes, label, kind) in [
            (&peering.imports, ".external.", Kind::PeerService),
            (&peering.peer_servers, ".peering.", Kind::PeerServer),
        ] {
            for (name, host_ports) in routes {
                // Peers control these names and addresses, so they must not shadow a local name or loop back to this gateway.
                let name = name.to_ascii_lowercase();
                if name.contains(label) && !name.ends_with(&local_suffix) && !self.is_routed(&name) {
                    self.add(name, kind, host_ports.iter().filter(|p| !inputs.own.contains(p)));
                }
            }
        }
    }

    /// Whether `name` is a wildcard, already has a route, or is a subdomain of a routed name.
    fn is_routed(&self, name: &str) -> bool {
        let mut suffixes = std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1));
        name.contains('*') || suffixes.any(|suffix| self.routes.contains_key(suffix))
    }
}
