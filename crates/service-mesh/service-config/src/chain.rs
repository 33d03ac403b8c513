//! The discovery chain of a service: a graph from its router through splitters to resolvers, and the places that these lead to.
//!
//! [`compile`] makes it from the entries of a namespace. All services of a chain must speak one protocol, and only HTTP can be routed or
//! split. It ends for whatever is stored: circles are found, and nesting has a bound.

mod compile;
mod hash;
mod index;

pub use compile::{
    CHAIN_BYTES_MAX, ExportValidator, SHARES_MAX, Size, Validator, compile, effective_locality,
    effective_policy, protocol, trace,
};
pub use index::EntryIndex;

use std::collections::BTreeMap;
use types::{
    Str, Tenancy,
    entry::{
        DestinationPolicy, FailoverPolicy, Hundredths, LoadBalancer, PrioritizeByLocality, Route,
        RouteDefaults, Split, Subset,
    },
    record::{EnvoyExtension, Map},
};

/// How long a connection to an instance may take where nothing is said, nanoseconds.
pub const CONNECT_TIMEOUT_NS: i64 = 5_000_000_000;

/// What a chain is compiled for.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The service.
    pub service: &'a str,
    /// The datacenter from where it is called.
    pub datacenter: &'a str,
    /// Names of the mesh end so.
    pub trust_domain: &'a str,
    /// What the caller wants otherwise than the entries.
    pub overrides: &'a Overrides,
}

/// What a caller wants otherwise than the entries; what is empty changes nothing.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Overrides {
    /// Protocol.
    pub protocol: Str,
    /// Time to connect, nanoseconds; 0 = none.
    pub connect_timeout_ns: i64,
    /// Through which gateways: `none`, `local`, `remote`.
    pub mesh_gateway: Str,
}

/// A compiled chain.
#[derive(Clone, PartialEq, Debug)]
pub struct Chain {
    /// The service.
    pub service: Str,
    /// Its owner.
    pub tenancy: Tenancy,
    /// From where it is called.
    pub datacenter: Str,
    /// Tells it from the chain without overrides; empty when these changed nothing.
    pub customized: Str,
    /// The service has no router or splitter, and no resolver with settings. It may still fail over to its partition's default sameness group.
    pub default: bool,
    /// What all of it speaks.
    pub protocol: Str,
    /// Metadata of the service's defaults.
    pub meta: Map,
    /// Extensions of the proxies of the service.
    pub extensions: Vec<EnvoyExtension>,
    /// Timeouts and retries of routes that set none.
    pub route_defaults: Option<RouteDefaults>,
    /// The node at which a request begins.
    pub start: Str,
    /// Nodes by key: `router:…`, `splitter:…`, `resolver:…`.
    pub nodes: BTreeMap<Str, Node>,
    /// Places by id.
    pub targets: BTreeMap<Str, Target>,
}

/// A step of a chain.
#[derive(Clone, PartialEq, Debug)]
pub enum Node {
    /// Chooses by the request; the first that fits counts, and the last fits always.
    Router(Vec<Routed>),
    /// Chooses by chance.
    Splitter {
        /// Shares, which make a hundred percent.
        splits: Vec<Shared>,
        /// What requests of one client have in common.
        load_balancer: Option<LoadBalancer>,
    },
    /// Leads to a place.
    Resolver(Resolver),
}

/// A route.
#[derive(Clone, PartialEq, Debug)]
pub struct Routed {
    /// As it stands in the entry.
    pub route: Route,
    /// Key of the next node; empty if the proxy responds itself.
    pub next: Str,
    /// Keys of the resolvers of its mirrors, in their order.
    pub mirrors: Vec<Str>,
}

/// A share of the traffic.
#[derive(Clone, PartialEq, Debug)]
pub struct Shared {
    /// As it stands in the entry, with changes of headers of those that it stands for.
    pub split: Split,
    /// Percent.
    pub weight: Hundredths,
    /// Key of the next node.
    pub next: Str,
}

/// How a place is reached.
#[derive(Clone, PartialEq, Debug)]
pub struct Resolver {
    /// The service there has no resolver, or one without settings.
    pub default: bool,
    /// Time to connect, nanoseconds.
    pub connect_timeout_ns: i64,
    /// Time of a request, nanoseconds; 0 = unlimited.
    pub request_timeout_ns: i64,
    /// Id of the place.
    pub target: Str,
    /// Ids of the places that are tried when no instance there is healthy.
    pub failover: Vec<Str>,
    /// How these are ordered.
    pub failover_policy: Option<FailoverPolicy>,
    /// How an instance is chosen.
    pub load_balancer: Option<LoadBalancer>,
}

/// A place with instances of a service.
#[derive(Clone, PartialEq, Debug)]
pub struct Target {
    /// Its id in the chain.
    pub id: Str,
    /// Service.
    pub service: Str,
    /// Subset of it, `""` for all.
    pub subset: Str,
    /// Owner.
    pub tenancy: Tenancy,
    /// Datacenter, empty for a peer's.
    pub datacenter: Str,
    /// Peer, `""` for none.
    pub peer: Str,
    /// Through which gateways it is reached from other datacenters.
    pub mesh_gateway: Str,
    /// Which instances belong to the subset.
    pub instances: Subset,
    /// Instances may be called by their own address.
    pub dialed_directly: bool,
    /// Time to connect, nanoseconds.
    pub connect_timeout_ns: i64,
    /// The blocks of its subset's policy, else of its resolver's, else of `DestinationDefaults`.
    pub policy: DestinationPolicy,
    /// The setting of its resolver, else of `proxy-defaults`.
    pub locality: Option<PrioritizeByLocality>,
    /// It is outside the mesh.
    pub external: bool,
    /// Other partitions that may call it, `*` for all.
    pub exported_to: Vec<Str>,
    /// Server name that TLS asks for; empty for a peer's, which names it itself.
    pub sni: Str,
    /// How proxies call it.
    pub name: Str,
}

impl Target {
    /// Whether services of a partition may call it, as far as its own partition is asked; intentions decide afterwards.
    pub fn is_open_to(&self, partition: &str) -> bool {
        let named = |to: &Str| to == "*" || to.eq_ignore_ascii_case(partition);
        self.tenancy.partition() == partition || self.exported_to.iter().any(named)
    }
}
