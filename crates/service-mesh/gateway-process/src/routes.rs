//! Summarizes a gateway's proxy configuration as routes, for `/routes` and metric labels. Does no I/O.

use proxy_plan::{Address, Discovery, Group, Handler, Resource, Str};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The prefix of the clusters of exported services.
const EXPORTED: &str = "exported~";

/// The kind of route, used as the `route` label of metrics.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub enum Kind {
    /// A service of another datacenter, through a gateway there.
    RemoteService,
    /// A server of another datacenter, through a gateway there.
    RemoteServer,
    /// A server in the local datacenter.
    LocalServer,
    /// A service in the local datacenter.
    LocalService,
    /// A local service, called by a peer.
    ExportedService,
    /// A peer's service, through its gateways.
    PeerService,
    /// A peer's servers.
    PeerServer,
}

impl Kind {
    /// All kinds, in declaration order.
    pub const ALL: [Self; 7] = [
        Self::RemoteService,
        Self::RemoteServer,
        Self::LocalServer,
        Self::LocalService,
        Self::ExportedService,
        Self::PeerService,
        Self::PeerServer,
    ];

    /// Returns the name used in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::RemoteService => "remote_service",
            Self::RemoteServer => "remote_server",
            Self::LocalServer => "local_server",
            Self::LocalService => "local_service",
            Self::ExportedService => "exported_service",
            Self::PeerService => "peer_service",
            Self::PeerServer => "peer_server",
        }
    }

    /// Returns the start of the Envoy `stat_prefix` for this kind of route's filter chains, or `None` if it has no dedicated chain.
    pub fn stat_prefix(self) -> Option<&'static str> {
        match self {
            Self::RemoteService | Self::RemoteServer => Some("mesh_gateway_remote"),
            Self::LocalServer => Some("mesh_gateway_local_server"),
            Self::ExportedService => Some("mesh_gateway_local_peered"),
            Self::PeerServer => Some("mesh_gateway_remote_peering_servers"),
            Self::LocalService | Self::PeerService => None,
        }
    }

    /// Whether the route's backends are outside this datacenter or partition.
    pub fn is_remote(self) -> bool {
        matches!(self, Self::RemoteService | Self::RemoteServer | Self::PeerService | Self::PeerServer)
    }

    fn of_cluster(name: &str) -> Self {
        // Classify the cluster by the label that precedes the two-label trust domain.
        match name.rsplit('.').nth(2) {
            _ if name.starts_with(EXPORTED) => Self::ExportedService,
            Some("external") => Self::PeerService,
            Some("internal" | "internal-v1") => Self::LocalService,
            _ => Self::LocalServer,
        }
    }

    fn of_chain(stat_prefix: &str, cluster: &str) -> Self {
        let by_name = Self::of_cluster(cluster);
        match Self::ALL.into_iter().find(|kind| kind.stat_prefix() == stat_prefix.split('.').next()) {
            Some(Self::RemoteService) if by_name != Self::LocalService => Self::RemoteServer,
            by_prefix => by_prefix.unwrap_or(by_name),
        }
    }
}

/// The route for one server name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Route {
    pub kind: Kind,
    /// The hosts and ports of the healthy backends.
    pub backends: BTreeSet<(Str, u16)>,
}

#[derive(Default, Debug)]
pub struct Routes {
    pub by_cluster: HashMap<Str, Route>,
    /// Routes by server name or wildcard.
    pub by_name: BTreeMap<Str, Route>,
}

impl Routes {
    /// The clusters that have a healthy backend.
    pub fn served(&self) -> BTreeSet<Str> {
        let usable = self.by_cluster.iter().filter(|(_, route)| !route.backends.is_empty());
        usable.map(|(name, _)| name.clone()).collect()
    }

    pub fn of(plans: &[Resource]) -> Self {
        let mut out = Self::default();
        for (name, groups) in plans.iter().filter_map(endpoints) {
            let healthy =
                groups.iter().flat_map(|group| &group.endpoints).filter(|endpoint| endpoint.healthy);
            let backends = healthy.map(|endpoint| (endpoint.host.clone(), endpoint.port)).collect();
            out.by_cluster.insert(name.clone(), Route { kind: Kind::of_cluster(name), backends });
        }
        // One listener suffices, because all listeners have the same filter chains.
        let chains = plans
            .iter()
            .find_map(|plan| if let Resource::Listener(one) = plan { Some(&one.chains) } else { None });
        for chain in chains.into_iter().flatten() {
            let route = match &chain.handler {
                Handler::Close => None,
                // HTTP is routed per request, so the chain has no fixed backends.
                Handler::Http(_) => Some(Route { kind: Kind::ExportedService, backends: BTreeSet::new() }),
                Handler::Tcp(tcp) => tcp.cluster.as_ref().and_then(|cluster| {
                    let route = out.by_cluster.get_mut(cluster)?;
                    route.kind = Kind::of_chain(&tcp.stat_prefix, cluster);
                    Some(route.clone())
                }),
            };
            out.by_name.extend(
                chain.matches.server_names.iter().filter_map(|name| Some((name.clone(), route.clone()?))),
            );
        }
        for (name, route) in &out.by_cluster {
            if name.contains('.') && !matches!(route.kind, Kind::ExportedService | Kind::RemoteService) {
                out.by_name.insert(name.clone(), route.clone());
            }
        }
        out
    }

    /// The number of routes. A remote datacenter's servers count once, although they have both an exact and a wildcard name.
    pub fn count(&self) -> usize {
        self.by_name
            .iter()
            .filter(|(name, route)| route.kind != Kind::RemoteServer || name.starts_with('*'))
            .count()
    }

    pub fn to_json(&self) -> Json {
        let one = |(name, route): (&Str, &Route)| {
            let backends =
                route.backends.iter().map(|(host, port)| Address::Tcp(host.clone(), *port).to_string());
            (name.to_string(), json!({ "Route": route.kind.label(), "Backends": Vec::from_iter(backends) }))
        };
        self.by_name.iter().map(one).collect()
    }
}

/// Returns the cluster name and endpoints of an endpoints resource or a DNS cluster; `None` for other resources.
fn endpoints(plan: &Resource) -> Option<(&Str, &[Group])> {
    match plan {
        Resource::Endpoints(found) => Some((&found.cluster, &found.groups)),
        Resource::Cluster(cluster) => match &cluster.discovery {
            Discovery::Dns { groups, .. } => Some((&cluster.name, groups)),
            _ => None,
        },
        _ => None,
    }
}
