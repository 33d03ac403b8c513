//! Builds the gateway's proxy configuration from the catalog, as a fallback while the agent sends none. Does no I/O.
//!
//! The routes cover only the default namespace and partition, and do not terminate TLS.

mod peering;

pub use peering::{Export, Peering, Target};

use crate::routes::Kind;
use proxy_plan::{
    Chain, ChainMatch, Cluster, Discovery, Ejection, Endpoint, Group, Handler, Listener, Ports, Resource,
    Str, Tcp,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
};

/// An IP address or DNS name, and a port.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct HostPort {
    /// IP address or DNS name.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A server in the local datacenter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// Node name.
    pub node: String,
    /// The server's RPC address.
    pub host_port: HostPort,
}

/// A mesh gateway of another datacenter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteGateway {
    /// The gateway's WAN address.
    pub host_port: HostPort,
    /// Whether the gateway advertises that it routes to servers.
    pub serves_servers: bool,
}

/// The healthy mesh endpoints of a service in the local datacenter.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Endpoints {
    /// The endpoints to use when no subset is requested.
    pub whole: Vec<HostPort>,
    /// Endpoints by subset name.
    pub subsets: BTreeMap<String, Vec<HostPort>>,
}

/// The inputs of a routing table.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct RoutingInputs {
    /// The local datacenter.
    pub datacenter: String,
    /// The DNS domain of servers, without a trailing dot.
    pub domain: String,
    /// The mesh's trust domain. No service routes are built until it is known.
    pub trust_domain: Option<String>,
    /// Whether connections to servers are routed.
    pub expose_servers: bool,
    /// This gateway's own addresses. A remote gateway at any of these addresses is omitted, to avoid a routing loop.
    pub own: BTreeSet<HostPort>,
    /// Servers in the local datacenter.
    pub servers: Vec<Server>,
    /// Gateways of other datacenters, by datacenter.
    pub remote: BTreeMap<String, Vec<RemoteGateway>>,
    /// Services in the local datacenter, by name.
    pub services: BTreeMap<String, Endpoints>,
    /// The inputs of the routes to and from cluster peers.
    pub peering: Peering,
}

/// The mesh gateway's SNI routing table.
#[derive(Default, Debug)]
pub struct Table {
    /// The route kind and healthy backends for each SNI name.
    routes: BTreeMap<String, (Kind, BTreeSet<HostPort>)>,
    /// The exported HTTP services. They get no route, because the gateway would have to terminate TLS for them.
    http_exports: BTreeSet<String>,
}

impl Table {
    /// Builds the routing table. Names that differ only in case share their backends.
    pub fn new(inputs: &RoutingInputs) -> Self {
        let mut out = Self::default();
        let lower = str::to_ascii_lowercase;
        let (own, domain) = (lower(&inputs.datacenter), lower(&inputs.domain));
        let trust_domain = inputs.trust_domain.as_deref().map(lower);
        for (datacenter, gateways) in inputs.remote.iter().map(|(dc, g)| (lower(dc), g)) {
            if datacenter == own {
                continue;
            }
            let gateways: Vec<&RemoteGateway> =
                gateways.iter().filter(|g| !inputs.own.contains(&g.host_port)).collect();
            if let Some(trust_domain) = &trust_domain {
                let host_ports = gateways.iter().map(|g| &g.host_port);
                out.add(format!("{datacenter}.internal.{trust_domain}"), Kind::RemoteService, host_ports);
            }
            if inputs.expose_servers {
                // If no gateway advertises server routing, use all gateways, because older gateways may not set the flag.
                let any_serves_servers = gateways.iter().any(|g| g.serves_servers);
                let host_ports =
                    gateways.iter().filter(|g| g.serves_servers || !any_serves_servers).map(|g| &g.host_port);
                out.add(format!("server.{datacenter}.{domain}"), Kind::RemoteServer, host_ports);
            }
        }
        if inputs.expose_servers {
            let any = format!("server.{own}.{domain}");
            for server in &inputs.servers {
                let one = format!("{}.{any}", lower(&server.node));
                out.add(one, Kind::LocalServer, [&server.host_port].into_iter());
            }
            if !inputs.servers.is_empty() {
                out.add(any, Kind::LocalServer, inputs.servers.iter().map(|s| &s.host_port));
            }
        }
        if let Some(trust_domain) = &trust_domain {
            for (service, endpoints) in &inputs.services {
                let name = format!("{}.default.{own}.internal.{trust_domain}", lower(service));
                for (subset, host_ports) in &endpoints.subsets {
                    let subset = format!("{}.{name}", lower(subset));
                    out.add(subset, Kind::LocalService, host_ports.iter());
                }
                out.add(name, Kind::LocalService, endpoints.whole.iter());
            }
            out.add_peering(inputs, trust_domain);
        }
        out
    }

    fn add<'a>(&mut self, name: String, kind: Kind, host_ports: impl Iterator<Item = &'a HostPort>) {
        self.routes.entry(name).or_insert_with(|| (kind, BTreeSet::new())).1.extend(host_ports.cloned());
    }

    /// Converts the table to proxy resources, with the names that an agent would give them. The listener has no address yet.
    pub fn plans(&self) -> Vec<Resource> {
        let chain = |name: Option<String>, handler| Chain {
            matches: ChainMatch {
                server_names: name.into_iter().map(Str::from).collect(),
                ..ChainMatch::default()
            },
            handler,
            ..Chain::default()
        };
        let forward = |stat_prefix: &str, cluster| {
            Handler::Tcp(Box::new(Tcp { stat_prefix: stat_prefix.into(), cluster, ..Tcp::default() }))
        };
        let mut chains: Vec<_> =
            self.http_exports.iter().map(|name| chain(Some(name.clone()), Handler::Close)).collect();
        let mut plans = Vec::new();
        for (name, (kind, host_ports)) in &self.routes {
            plans.extend(cluster(name, host_ports));
            let Some(stat_prefix) = kind.stat_prefix() else { continue };
            let is_remote = matches!(kind, Kind::RemoteServer | Kind::RemoteService);
            let pattern = if is_remote { format!("*.{name}") } else { name.clone() };
            chains.push(chain(Some(pattern), forward(stat_prefix, Some(name.into()))));
        }
        chains.push(chain(None, forward("mesh_gateway_local", None)));
        plans.push(Resource::Listener(Box::new(Listener {
            inspect_tls: Some(Ports::ALL),
            chains,
            ..Listener::default()
        })));
        plans
    }
}

fn cluster(name: &str, host_ports: &BTreeSet<HostPort>) -> Vec<Resource> {
    let endpoint = |host_port: &HostPort| Endpoint {
        host: host_port.host.as_str().into(),
        port: host_port.port,
        healthy: true,
        weight: 1,
    };
    let groups = vec![Group { endpoints: host_ports.iter().map(endpoint).collect(), ..Group::default() }];
    let with = |discovery| {
        Resource::Cluster(Box::new(Cluster {
            name: name.into(),
            discovery,
            ejection: Some(Ejection::default()),
            ..Cluster::default()
        }))
    };
    if host_ports.iter().all(|host_port| host_port.host.parse::<IpAddr>().is_ok()) {
        vec![
            with(Discovery::Catalog),
            Resource::Endpoints(proxy_plan::Endpoints { cluster: name.into(), groups }),
        ]
    } else {
        vec![with(Discovery::Dns { groups, all: true, background: true })]
    }
}

#[cfg(test)]
pub(crate) mod tests;
