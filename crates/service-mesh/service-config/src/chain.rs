//! The discovery chain of a service: a graph from its router through splitters and resolvers to targets.
//!
//! [`compile`] builds it from a namespace's entries. All services in a chain must use the same protocol, and only HTTP can be routed
//! or split. Compilation always terminates: cycles are detected and nesting is bounded.

mod compile;
mod hash;
mod index;

pub use compile::{
    CHAIN_BYTES_MAX, ExportValidator, InvalidChain, SHARES_MAX, Size, Validator, compile, effective_locality,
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

/// The default connect timeout, in nanoseconds.
pub const CONNECT_TIMEOUT_NS: i64 = 5_000_000_000;

/// The parameters for compiling a chain.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The service whose discovery chain is compiled.
    pub service: &'a str,
    /// The caller's datacenter.
    pub datacenter: &'a str,
    /// The mesh's trust domain, which is the suffix of SNIs.
    pub trust_domain: &'a str,
    /// The caller's overrides.
    pub overrides: &'a Overrides,
}

/// A caller's overrides of the config entries. Empty fields have no effect.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug)]
pub struct Overrides {
    /// The protocol to use instead of the service's own.
    pub protocol: Str,
    /// The connect timeout in nanoseconds; 0 for no override.
    pub connect_timeout_ns: i64,
    /// The mesh gateway mode: `none`, `local` or `remote`.
    pub mesh_gateway: Str,
}

/// A compiled discovery chain.
#[derive(Clone, PartialEq, Debug)]
pub struct Chain {
    /// The service.
    pub service: Str,
    /// The service's partition and namespace.
    pub tenancy: Tenancy,
    /// The caller's datacenter.
    pub datacenter: Str,
    /// A hash of the caller's overrides (Consul's `CustomizationHash`); empty if they changed nothing.
    pub customized: Str,
    /// Whether the service has no router, splitter or custom resolver. It may still fail over to the default sameness group.
    pub default: bool,
    /// The protocol of all services in the chain.
    pub protocol: Str,
    /// The metadata of the service's service-defaults entry.
    pub meta: Map,
    /// The Envoy extensions configured for the service's proxies.
    pub extensions: Vec<EnvoyExtension>,
    /// Timeouts and retries of routes that set none.
    pub route_defaults: Option<RouteDefaults>,
    /// The key of the start node.
    pub start: Str,
    /// Nodes by key: `router:…`, `splitter:…`, `resolver:…`.
    pub nodes: BTreeMap<Str, Node>,
    /// Targets by ID.
    pub targets: BTreeMap<Str, Target>,
}

impl Chain {
    /// The resolvers that requests for the node `key` go to, each with the split that leads to it, if the node is a splitter.
    pub fn branches(&self, key: &str) -> Vec<(Option<&CompiledSplit>, &Resolver)> {
        let resolver = |key: &str| match self.nodes.get(key)? {
            Node::Resolver(resolver) => Some(resolver),
            Node::Router(_) | Node::Splitter { .. } => None,
        };
        match self.nodes.get(key) {
            Some(Node::Splitter { splits, .. }) => {
                splits.iter().filter_map(|split| Some((Some(split), resolver(&split.next)?))).collect()
            }
            _ => Vec::from_iter(resolver(key).map(|resolver| (None, resolver))),
        }
    }
}

/// A node of a chain.
#[derive(Clone, PartialEq, Debug)]
pub enum Node {
    /// Routes by request. The first match applies, and the last route is a catch-all.
    Router(Vec<Routed>),
    /// Splits traffic by weight.
    Splitter {
        /// The splits, whose weights sum to 100%.
        splits: Vec<CompiledSplit>,
        /// The load balancer settings, whose hash policies provide session affinity.
        load_balancer: Option<LoadBalancer>,
    },
    /// Resolves to a target.
    Resolver(Resolver),
}

/// A compiled route.
#[derive(Clone, PartialEq, Debug)]
pub struct Routed {
    /// The route as defined in the entry.
    pub route: Route,
    /// Key of the next node; empty if the proxy responds itself.
    pub next: Str,
    /// The resolver node key of each of the route's mirrors, in order.
    pub mirrors: Vec<Str>,
}

/// A compiled split.
#[derive(Clone, PartialEq, Debug)]
pub struct CompiledSplit {
    /// The split as defined in the entry, merged with the header modifiers of the splits it was flattened from.
    pub split: Split,
    /// The percentage of traffic.
    pub weight: Hundredths,
    /// Key of the next node.
    pub next: Str,
}

/// A resolver node: a target with its timeouts and failover.
#[derive(Clone, PartialEq, Debug)]
pub struct Resolver {
    /// Whether the target service has no resolver entry, or one without settings.
    pub default: bool,
    /// The connect timeout, in nanoseconds.
    pub connect_timeout_ns: i64,
    /// The request timeout in nanoseconds; 0 if unset.
    pub request_timeout_ns: i64,
    /// The ID of the primary target.
    pub target: Str,
    /// The IDs of the targets to use when the primary has no healthy instance.
    pub failover: Vec<Str>,
    /// How the failover targets are ordered.
    pub failover_policy: Option<FailoverPolicy>,
    /// The load balancer settings.
    pub load_balancer: Option<LoadBalancer>,
}

/// A set of service instances that a chain resolves to.
#[derive(Clone, PartialEq, Debug)]
pub struct Target {
    /// The target's ID in the chain.
    pub id: Str,
    /// The name of the target service.
    pub service: Str,
    /// The subset name; empty for all instances.
    pub subset: Str,
    /// The partition and namespace.
    pub tenancy: Tenancy,
    /// The datacenter; empty for a peer target.
    pub datacenter: Str,
    /// The peer that exports the target service; empty if it is not imported.
    pub peer: Str,
    /// The mesh gateway mode for calls from other datacenters.
    pub mesh_gateway: Str,
    /// Which instances belong to the subset.
    pub instances: Subset,
    /// Whether instances may be dialed directly by IP.
    pub dialed_directly: bool,
    /// The connect timeout, in nanoseconds.
    pub connect_timeout_ns: i64,
    /// The effective policy. Each block comes from the subset, else the resolver, else `DestinationDefaults`.
    pub policy: DestinationPolicy,
    /// The locality setting from the resolver, or else from `proxy-defaults`.
    pub locality: Option<PrioritizeByLocality>,
    /// Whether the service is outside the mesh.
    pub external: bool,
    /// The other partitions that the service is exported to; `*` for all.
    pub exported_to: Vec<Str>,
    /// The SNI; empty for a peer target, whose SNI the peer supplies.
    pub sni: Str,
    /// The target's cluster name in proxies.
    pub name: Str,
}

impl Target {
    /// Whether the target is in `partition` or exported to it. Intentions still apply.
    pub fn is_open_to(&self, partition: &str) -> bool {
        let named = |to: &Str| to == "*" || to.eq_ignore_ascii_case(partition);
        self.tenancy.partition() == partition || self.exported_to.iter().any(named)
    }
}
