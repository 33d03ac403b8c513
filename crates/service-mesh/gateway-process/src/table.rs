//! Routes from the catalog, as plans for the proxy. They serve while the agent sends no plans. Pure.
//!
//! They cover the default namespace and partition, and terminate no TLS.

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

/// Where to connect: an IP address or a DNS name, and a port.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Place {
    /// IP address or DNS name.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A server of the own datacenter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Server {
    /// Node name.
    pub node: String,
    /// Its server port.
    pub place: Place,
}

/// A mesh gateway of another datacenter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RemoteGateway {
    /// Its WAN address.
    pub place: Place,
    /// Whether it says that it takes connections for servers.
    pub serves_servers: bool,
}

/// Endpoints of one service of the own datacenter that take mesh connections and are healthy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Endpoints {
    /// Of the service without a subset.
    pub whole: Vec<Place>,
    /// By name of the subset.
    pub subsets: BTreeMap<String, Vec<Place>>,
}

/// All that a table is made of.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct World {
    /// Own datacenter.
    pub datacenter: String,
    /// DNS domain of servers, without a dot at its end.
    pub domain: String,
    /// Trust domain; while it is unknown there are no routes for services.
    pub trust_domain: Option<String>,
    /// Whether connections for servers are taken.
    pub expose_servers: bool,
    /// Where this gateway itself is reached. A gateway of another datacenter that names one of these would lead back here, and
    /// round again, so it is left out.
    pub own: BTreeSet<Place>,
    /// Servers of the own datacenter.
    pub servers: Vec<Server>,
    /// Gateways of other datacenters, by datacenter.
    pub remote: BTreeMap<String, Vec<RemoteGateway>>,
    /// Services of the own datacenter, by name.
    pub services: BTreeMap<String, Endpoints>,
    /// Cluster peering.
    pub peering: Peering,
}

/// All routes.
#[derive(Default, Debug)]
pub struct Table {
    /// The healthy backends of each name.
    routes: BTreeMap<String, (Kind, BTreeSet<Place>)>,
    /// Exported services that have no route because they speak HTTP.
    http_exports: BTreeSet<String>,
}

impl Table {
    /// The routes of a world. Names that appear twice after folding to lower case share their backends.
    pub fn new(world: &World) -> Self {
        let mut out = Self::default();
        let lower = str::to_ascii_lowercase;
        let (own, domain) = (lower(&world.datacenter), lower(&world.domain));
        let trust_domain = world.trust_domain.as_deref().map(lower);
        for (datacenter, gateways) in world.remote.iter().map(|(dc, g)| (lower(dc), g)) {
            if datacenter == own {
                continue;
            }
            let gateways: Vec<&RemoteGateway> =
                gateways.iter().filter(|g| !world.own.contains(&g.place)).collect();
            if let Some(trust_domain) = &trust_domain {
                let places = gateways.iter().map(|g| &g.place);
                out.add(format!("{datacenter}.internal.{trust_domain}"), Kind::RemoteService, places);
            }
            if world.expose_servers {
                // A gateway that does not say so may be an old one; it is better than none.
                let any_says = gateways.iter().any(|g| g.serves_servers);
                let places = gateways.iter().filter(|g| g.serves_servers || !any_says).map(|g| &g.place);
                out.add(format!("server.{datacenter}.{domain}"), Kind::RemoteServer, places);
            }
        }
        if world.expose_servers {
            let any = format!("server.{own}.{domain}");
            for server in &world.servers {
                let one = format!("{}.{any}", lower(&server.node));
                out.add(one, Kind::LocalServer, [&server.place].into_iter());
            }
            if !world.servers.is_empty() {
                out.add(any, Kind::LocalServer, world.servers.iter().map(|s| &s.place));
            }
        }
        if let Some(trust_domain) = &trust_domain {
            for (service, endpoints) in &world.services {
                let name = format!("{}.default.{own}.internal.{trust_domain}", lower(service));
                for (subset, places) in &endpoints.subsets {
                    let subset = format!("{}.{name}", lower(subset));
                    out.add(subset, Kind::LocalService, places.iter());
                }
                out.add(name, Kind::LocalService, endpoints.whole.iter());
            }
            out.add_peering(world, trust_domain);
        }
        out
    }

    fn add<'a>(&mut self, name: String, kind: Kind, places: impl Iterator<Item = &'a Place>) {
        self.routes.entry(name).or_insert_with(|| (kind, BTreeSet::new())).1.extend(places.cloned());
    }

    /// Its plans, with the names that an agent gives them. The listener has no address yet.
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
        for (name, (kind, places)) in &self.routes {
            plans.extend(cluster(name, places));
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

fn cluster(name: &str, places: &BTreeSet<Place>) -> Vec<Resource> {
    let endpoint = |place: &Place| Endpoint {
        host: place.host.as_str().into(),
        port: place.port,
        healthy: true,
        weight: 1,
    };
    let groups = vec![Group { endpoints: places.iter().map(endpoint).collect(), ..Group::default() }];
    let with = |discovery| {
        Resource::Cluster(Box::new(Cluster {
            name: name.into(),
            discovery,
            ejection: Some(Ejection::default()),
            ..Cluster::default()
        }))
    };
    if places.iter().all(|place| place.host.parse::<IpAddr>().is_ok()) {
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
