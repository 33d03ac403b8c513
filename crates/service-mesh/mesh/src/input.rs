//! The inputs of a proxy's configuration, and the tracking of which ones it reads.

use crate::{bind_host::BindHost, plan::clusters::locality};
use std::{cell::RefCell, collections::HashSet, net::IpAddr, num::NonZeroU32, sync::Arc};
use types::{
    DatacenterName, NodeName, Str, Tenancy,
    ca::ServiceLeaf,
    entry::{EntryBody, EntryKind, Mesh, ProxyDefaults},
    query::{Query, QueryResult},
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
    /// Its node in the catalog.
    pub node: NodeName,
    /// Its service ID on that node.
    pub id: Str,
    /// Its partition and namespace.
    pub tenancy: Tenancy,
    /// The Envoy version it reports, if any.
    pub version: Option<Version>,
    /// JSON of the tracing provider that it was started with, empty for none.
    pub tracer: Str,
    /// The registration to use for a proxy that is not in the catalog.
    pub given: Option<Arc<NodeService>>,
    /// The program that it is.
    pub kind: ProxyKind,
}

/// The programs that ask for a configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProxyKind {
    /// Envoy.
    Envoy,
    /// The built-in proxy of earlier releases. It reads Envoy's resources, and cannot inspect requests.
    TcpOnly,
    /// The built-in proxy that executes plans.
    Planned {
        /// The format of its plans.
        format: u32,
        /// It was started with a bootstrap configuration, which has the addresses of its metrics.
        has_bootstrap: bool,
    },
}

impl ProxyKind {
    /// A proxy that executes plans up to this format. It gets ours if that is lower.
    pub fn planned(format: NonZeroU32, has_bootstrap: bool) -> Self {
        Self::Planned { format: format.get().min(proxy_plan::FORMAT), has_bootstrap }
    }
}

/// A value to fetch and then watch.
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
        /// Its partition and namespace.
        tenancy: Tenancy,
        /// Its name.
        service: Str,
        /// Host names that clients outside the mesh use.
        hosts: Vec<Str>,
    },
    /// Health checks exposed through a proxy.
    Checks {
        /// Partition and namespace of the application.
        tenancy: Tenancy,
        /// The node that both run on.
        node: NodeName,
        /// Service ID of the application.
        service: Str,
    },
}

/// An application's health checks that are exposed through its proxy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct ExposedChecks {
    /// A port and a path for each.
    pub paths: Vec<ExposePath>,
    /// Addresses of the agent that runs the checks.
    pub callers: Vec<IpAddr>,
}

/// The value of an [`Input`].
#[derive(Clone, Debug)]
pub enum Answer {
    /// Rows.
    Read(Arc<QueryResult>),
    /// A certificate with its key.
    Leaf(Arc<ServiceLeaf>),
    /// Exposed health checks.
    Checks(Arc<ExposedChecks>),
}

/// Provides the current values of inputs.
pub trait InputSource {
    /// The latest value; `None` until the first one arrives.
    fn get(&self, ask: &Input) -> Option<Answer>;
}

/// Reads inputs and records which were requested.
pub(crate) struct Inputs<'a> {
    known: &'a dyn InputSource,
    asked: RefCell<HashSet<Input>>,
    version: Option<Version>,
    /// Where the proxy runs; see [`Self::locate`].
    pub(crate) locality: Locality,
    /// Whether its node has an IPv6 address.
    is_on_ipv6: bool,
}

impl<'a> Inputs<'a> {
    pub(crate) fn new(known: &'a dyn InputSource, version: Option<Version>) -> Self {
        Self { known, asked: RefCell::default(), version, locality: Locality::default(), is_on_ipv6: false }
    }
    /// Takes the proxy's locality from its registration, else from its node in the catalog.
    pub(crate) fn locate(&mut self, proxy: &Proxy, service: &NodeService) {
        let services = Query::NodeServices {
            tenancy: proxy.tenancy.clone(),
            peer: Default::default(),
            node: proxy.node.clone(),
        };
        // The query that found the registration, so it adds no watch.
        let found = proxy.given.is_none().then(|| self.read(Query::Merged(Box::new(services)))).flatten();
        let node = match found.as_deref() {
            Some(QueryResult::NodeServices(Some((node, _)))) => Some(&**node),
            _ => None,
        };
        self.locality = locality::of_instance(node, service);
        self.is_on_ipv6 = node.is_some_and(|node| node.address.parse::<std::net::Ipv6Addr>().is_ok());
    }
    /// Where a proxy listens by default: at its own IP address, else at the wildcard that includes its node's.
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
    pub(crate) fn into_asked(self) -> HashSet<Input> {
        self.asked.into_inner()
    }

    fn ask(&self, ask: Input) -> Option<Answer> {
        let answer = self.known.get(&ask);
        self.asked.borrow_mut().insert(ask);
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
        match self.ask(Input::Read { datacenter, query, filter: filter.clone() })? {
            Answer::Read(result) => Some(result),
            Answer::Leaf(_) | Answer::Checks(_) => None,
        }
    }

    /// Mesh instances of a service that match the filter, or else its terminating gateways. Gateways are not filtered:
    /// they select the instances behind them by subset name.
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

    /// Entries of one kind in the namespace, followed by the partition-wide ones.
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
        match self.ask(Input::Leaf { tenancy: tenancy.clone(), service: Str::new(service), hosts })? {
            Answer::Leaf(leaf) => Some(leaf),
            Answer::Read(_) | Answer::Checks(_) => None,
        }
    }

    /// The health checks to expose for an application.
    pub(crate) fn checks(
        &self,
        tenancy: &Tenancy,
        node: &NodeName,
        service: &Str,
    ) -> Option<Arc<ExposedChecks>> {
        match self.ask(Input::Checks {
            tenancy: tenancy.clone(),
            node: node.clone(),
            service: service.clone(),
        })? {
            Answer::Checks(checks) => Some(checks),
            Answer::Read(_) | Answer::Leaf(_) => None,
        }
    }
}

/// Entries of one kind, with their names.
pub(crate) fn bodies<'a, T>(
    result: &'a QueryResult,
    of: impl Fn(&'a EntryBody) -> Option<T>,
) -> Vec<(&'a Str, T)> {
    match result {
        QueryResult::ConfigEntries(rows) => {
            rows.iter().filter_map(|entry| Some((&entry.name, of(&entry.body)?))).collect()
        }
        _ => Vec::new(),
    }
}

/// The first `proxy-defaults` entry, if there is one.
pub(crate) fn proxy_defaults(result: &QueryResult) -> Option<&ProxyDefaults> {
    let found = bodies(result, |body| match body {
        EntryBody::ProxyDefaults(body) => Some(&**body),
        _ => None,
    });
    found.first().map(|(_, defaults)| *defaults)
}

/// The `mesh` configuration entry, if there is one.
pub(crate) fn mesh(result: &QueryResult) -> Option<&Mesh> {
    let found = bodies(result, |body| match body {
        EntryBody::Mesh(body) => Some(&**body),
        _ => None,
    });
    found.first().map(|(_, mesh)| *mesh)
}
