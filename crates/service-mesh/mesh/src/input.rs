//! The inputs of a proxy's configuration, with dependency tracking.

use crate::{bind_host::BindHost, plan::clusters::locality};
use std::{cell::RefCell, collections::HashSet, net::IpAddr, num::NonZeroU32, sync::Arc};
use types::{
    DatacenterName, NodeName, PeerName, ServiceName, Str, Tenancy,
    ca::ServiceLeaf,
    entry::{ConfigEntry, EntryBody, EntryKind, Mesh, ProxyDefaults},
    query::{IntentionsAbout, Query, QueryResult, ServiceLookup},
    record::{ExposePath, Locality, NodeService, ServiceKind},
};

/// Agent settings shared by all proxies.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct AgentContext {
    /// The local datacenter.
    pub datacenter: Str,
    /// Whether connections that match no intention are allowed.
    pub default_allow: bool,
    /// DNS domains, without the trailing dot.
    pub domains: Vec<Str>,
    /// The CA certificates that the agent's host trusts, as PEM.
    pub system_roots: Str,
}

/// Version of an Envoy: major, minor, patch.
pub type Version = (u64, u64, u64);

/// The proxy that requests a configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proxy {
    /// The proxy's catalog node.
    pub node: NodeName,
    /// The proxy's service ID.
    pub id: Str,
    /// The proxy's partition and namespace.
    pub tenancy: Tenancy,
    /// The Envoy version that the proxy reports, if any.
    pub version: Option<Version>,
    /// The JSON of the tracing provider in the proxy's bootstrap; empty if there is none.
    pub tracer: Str,
    /// The registration to use for a proxy that is not in the catalog.
    pub given: Option<Arc<NodeService>>,
    /// The proxy implementation.
    pub kind: ProxyKind,
}

/// The supported proxy implementations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProxyKind {
    /// Envoy.
    Envoy,
    /// The built-in proxy of earlier releases. It reads Envoy's resources, and cannot inspect requests.
    TcpOnly,
    /// The current built-in proxy, which is configured with `proxy_plan` resources instead of Envoy's.
    Planned {
        /// The plan format version.
        format: u32,
        /// Whether the proxy was started with a bootstrap configuration, which sets its metrics addresses.
        has_bootstrap: bool,
    },
}

impl ProxyKind {
    /// Returns the `ProxyKind` for a built-in proxy that supports configuration formats up to `format`. It uses the newest format that both
    /// the proxy and this agent support.
    pub fn planned(format: NonZeroU32, has_bootstrap: bool) -> Self {
        Self::Planned { format: format.get().min(proxy_plan::FORMAT), has_bootstrap }
    }
}

/// A piece of data that a proxy's configuration depends on. It is fetched once and then watched.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Input {
    /// A query of the replicated state.
    Read {
        /// The datacenter; `None` for the local one.
        datacenter: Option<DatacenterName>,
        /// The query.
        query: Query,
        /// A filter expression; empty for all rows.
        filter: Str,
    },
    /// The certificate of a service.
    Leaf {
        /// The service's partition and namespace.
        tenancy: Tenancy,
        /// The service name.
        service: Str,
        /// Extra DNS SANs: the host names by which clients outside the mesh connect.
        hosts: Vec<Str>,
    },
    /// Health checks exposed through a proxy.
    Checks {
        /// Partition and namespace of the application.
        tenancy: Tenancy,
        /// The node of the application and its proxy.
        node: NodeName,
        /// Service ID of the application.
        service: Str,
    },
}

/// An application's health checks that are exposed through its proxy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ExposedChecks {
    /// The port and path of each check.
    pub paths: Vec<ExposePath>,
    /// Addresses of the agent that runs the checks.
    pub callers: Vec<IpAddr>,
}

/// The value of an [`Input`].
#[derive(Clone, Debug)]
pub enum InputValue {
    /// A query result.
    Read(Arc<QueryResult>),
    /// A certificate with its key.
    Leaf(Arc<ServiceLeaf>),
    /// Exposed health checks.
    Checks(Arc<ExposedChecks>),
}

/// Provides the current values of inputs.
pub trait InputSource {
    /// The latest value; `None` until the first one arrives.
    fn get(&self, input: &Input) -> Option<InputValue>;
}

/// Reads the inputs of a proxy's configuration, and records each as a dependency to watch.
pub(crate) struct Inputs<'a> {
    source: &'a dyn InputSource,
    dependencies: RefCell<HashSet<Input>>,
    version: Option<Version>,
    /// The proxy's locality; see [`Self::locate`].
    pub(crate) locality: Locality,
    /// Whether the proxy's node has an IPv6 address.
    is_on_ipv6: bool,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(source: &'a dyn InputSource, version: Option<Version>) -> Self {
        Self {
            source,
            dependencies: RefCell::default(),
            version,
            locality: Locality::default(),
            is_on_ipv6: false,
        }
    }
    /// Takes the proxy's locality from its registration, else from its node in the catalog.
    pub(crate) fn locate(&mut self, proxy: &Proxy, service: &NodeService) {
        let services = Query::NodeServices {
            tenancy: proxy.tenancy.clone(),
            peer: Default::default(),
            node: proxy.node.clone(),
        };
        // Read the node from the query that found the proxy's registration, so that no extra watch is needed.
        let found = proxy.given.is_none().then(|| self.read(Query::Merged(Box::new(services)))).flatten();
        let node = match found.as_deref() {
            Some(QueryResult::NodeServices(Some((node, _)))) => Some(&**node),
            _ => None,
        };
        self.locality = locality::of_instance(node, service);
        self.is_on_ipv6 = node.is_some_and(|node| node.address.parse::<std::net::Ipv6Addr>().is_ok());
    }
    /// Returns the default bind host: the proxy's IP address, or else a wildcard that covers its node's address.
    pub(crate) fn default_bind(&self, service: &NodeService) -> BindHost {
        match service.address.parse::<IpAddr>() {
            Ok(_) => service.address.as_str().into(),
            Err(_) if self.is_on_ipv6 => BindHost::DualStack,
            Err(_) => "0.0.0.0".into(),
        }
    }
    /// Whether the proxy reports this Envoy version or a later one.
    pub(crate) fn envoy_since(&self, version: Version) -> bool {
        self.version >= Some(version)
    }
    pub(crate) fn into_dependencies(self) -> HashSet<Input> {
        self.dependencies.into_inner()
    }

    fn input(&self, input: Input) -> Option<InputValue> {
        let answer = self.source.get(&input);
        self.dependencies.borrow_mut().insert(input);
        answer
    }

    /// Queries the local datacenter.
    pub(crate) fn read(&self, query: Query) -> Option<Arc<QueryResult>> {
        self.read_in(None, query, &Str::default())
    }

    /// Queries any datacenter, with a filter.
    pub(crate) fn read_in(
        &self,
        datacenter: Option<&Str>,
        query: Query,
        filter: &Str,
    ) -> Option<Arc<QueryResult>> {
        let datacenter = datacenter.map(|name| DatacenterName::from(name.clone()));
        match self.input(Input::Read { datacenter, query, filter: filter.clone() })? {
            InputValue::Read(result) => Some(result),
            InputValue::Leaf(_) | InputValue::Checks(_) => None,
        }
    }

    /// Returns a service's mesh instances that match the subset `filter`. If none match, returns all of the service's terminating gateways,
    /// because a gateway applies the filter itself.
    pub(crate) fn instances(
        &self,
        datacenter: Option<&Str>,
        query: Query,
        filter: &Str,
    ) -> Option<Arc<QueryResult>> {
        let found = self.read_in(datacenter, query.clone(), filter)?;
        if filter.is_empty() || !matches!(&*found, QueryResult::ServiceHealth(rows) if rows.is_empty()) {
            return Some(found);
        }
        let all = self.read_in(datacenter, query, &Str::default())?;
        let QueryResult::ServiceHealth(rows) = &*all else { return Some(found) };
        let gateways = rows.iter().filter(|row| row.service.kind == ServiceKind::TerminatingGateway);
        Some(Arc::new(QueryResult::ServiceHealth(gateways.cloned().collect())))
    }

    /// Configuration entries of one kind.
    pub(crate) fn entries(&self, tenancy: &Tenancy, kind: EntryKind) -> Option<Arc<QueryResult>> {
        self.read(Query::ConfigEntries { tenancy: tenancy.clone(), kind: Some(kind) })
    }

    pub(crate) fn entry(&self, tenancy: &Tenancy, kind: EntryKind, name: &Str) -> Option<Arc<QueryResult>> {
        self.read(Query::ConfigEntry { tenancy: tenancy.clone(), kind, name: name.clone() })
    }

    /// Reads the config entries and addresses from which the discovery chain of `service` is compiled.
    pub(crate) fn chain_parts(&self, tenancy: &Tenancy, service: &str) -> Option<Arc<QueryResult>> {
        self.read(Query::Chain { tenancy: tenancy.clone(), service: ServiceName::new(service) })
    }

    /// Reads the intentions that have `service` as their source or destination.
    pub(crate) fn intentions(
        &self,
        tenancy: &Tenancy,
        about: IntentionsAbout,
        service: &str,
    ) -> Option<Arc<QueryResult>> {
        self.read(Query::Intentions { tenancy: tenancy.clone(), about, names: vec![Str::new(service)] })
    }

    /// The config entries of `kind` in the tenancy's namespace, followed by the partition-wide entries of that kind.
    pub(crate) fn shared(&self, tenancy: &Tenancy, kind: EntryKind) -> Option<Arc<QueryResult>> {
        let (own, partition) = (self.entries(tenancy, kind), tenancy.node_scope());
        if *tenancy == partition {
            return own;
        }
        let (own, all) = (own, self.entries(&partition, kind));
        match (&*own?, &*all?) {
            (QueryResult::ConfigEntries(own), QueryResult::ConfigEntries(all)) => {
                Some(Arc::new(QueryResult::ConfigEntries(own.iter().chain(all).cloned().collect())))
            }
            _ => None,
        }
    }

    pub(crate) fn leaf(&self, tenancy: &Tenancy, service: &str) -> Option<Arc<ServiceLeaf>> {
        self.leaf_for(tenancy, service, Vec::new())
    }

    /// A leaf certificate that is also valid for these host names.
    pub(crate) fn leaf_for(
        &self,
        tenancy: &Tenancy,
        service: &str,
        hosts: Vec<Str>,
    ) -> Option<Arc<ServiceLeaf>> {
        match self.input(Input::Leaf { tenancy: tenancy.clone(), service: Str::new(service), hosts })? {
            InputValue::Leaf(leaf) => Some(leaf),
            InputValue::Read(_) | InputValue::Checks(_) => None,
        }
    }

    /// The health checks to expose for an application.
    pub(crate) fn checks(
        &self,
        tenancy: &Tenancy,
        node: &NodeName,
        service: &Str,
    ) -> Option<Arc<ExposedChecks>> {
        match self.input(Input::Checks {
            tenancy: tenancy.clone(),
            node: node.clone(),
            service: service.clone(),
        })? {
            InputValue::Checks(checks) => Some(checks),
            InputValue::Read(_) | InputValue::Leaf(_) => None,
        }
    }
}

/// Builds the query for a service's instances, regardless of health.
pub(crate) fn health(tenancy: &Tenancy, service: &str, lookup: ServiceLookup) -> Query {
    peer_health(tenancy, PeerName::default(), service, lookup)
}

/// Like [`health`], for the instances imported from `peer`.
pub(crate) fn peer_health(tenancy: &Tenancy, peer: PeerName, service: &str, lookup: ServiceLookup) -> Query {
    Query::ServiceHealth {
        tenancy: tenancy.clone(),
        peer,
        service: ServiceName::new(service),
        lookup,
        tags: Vec::new(),
        passing_only: false,
    }
}

pub(crate) fn entry_body(result: &QueryResult) -> Option<&EntryBody> {
    match result {
        QueryResult::ConfigEntry(Some(entry)) => Some(&entry.body),
        _ => None,
    }
}

/// Returns the config entries of a list query's result.
pub(crate) fn entry_rows(result: &QueryResult) -> &[Arc<ConfigEntry>] {
    if let QueryResult::ConfigEntries(rows) = result { rows } else { &[] }
}

/// Returns the name and body of each config entry in `result` for which `of` returns `Some`.
pub(crate) fn bodies<'a, T>(
    result: &'a QueryResult,
    of: impl Fn(&'a EntryBody) -> Option<T>,
) -> Vec<(&'a Str, T)> {
    entry_rows(result).iter().filter_map(|entry| Some((&entry.name, of(&entry.body)?))).collect()
}

/// The first `proxy-defaults` entry, if there is one.
pub(crate) fn proxy_defaults(result: &QueryResult) -> Option<&ProxyDefaults> {
    entry_rows(result).iter().find_map(|entry| match &entry.body {
        EntryBody::ProxyDefaults(body) => Some(&**body),
        _ => None,
    })
}

/// The `mesh` configuration entry, if there is one.
pub(crate) fn mesh(result: &QueryResult) -> Option<&Mesh> {
    entry_rows(result).iter().find_map(|entry| match &entry.body {
        EntryBody::Mesh(body) => Some(&**body),
        _ => None,
    })
}
