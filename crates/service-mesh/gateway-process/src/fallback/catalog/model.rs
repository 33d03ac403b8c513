//! Builds a [`RoutingInputs`] from the agent's responses, and determines which queries to run. Does no I/O.

use super::peers::{PeerRead, PeerResponse, Peers};
use crate::fallback::table::{Endpoints, HostPort, RemoteGateway, RoutingInputs, Server};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of services whose endpoints are watched. Further services, in name order, get no routes.
pub const SERVICES_MAX: usize = 10_000;

/// The agent's settings, from `/v1/agent/self`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AgentSelf {
    /// The agent's datacenter.
    pub datacenter: String,
    /// The DNS domain, without a trailing dot.
    pub domain: String,
}

/// A subset of a service-resolver.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Subset {
    /// The subset's filter expression. Empty selects all instances.
    pub filter: String,
    /// Whether instances with a warning status are also excluded.
    pub only_passing: bool,
}

/// The parts of a service-resolver that a gateway uses.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Resolver {
    /// The subset to use when none is requested; empty for all instances.
    pub default_subset: String,
    /// Subsets by name.
    pub subsets: BTreeMap<String, Subset>,
}

/// Instances of one service, or one of its subsets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct InstancesOf {
    /// The service name.
    pub service: String,
    /// The subset's name and definition; `None` for all instances.
    pub subset: Option<(String, Subset)>,
}

/// A query that the gateway watches.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Read {
    /// Reads the CA roots, for the trust domain.
    Roots,
    /// Servers of the local datacenter.
    Servers,
    /// Reads the mesh gateways of all federated datacenters.
    Federation,
    /// Lists the service names in the catalog.
    Services,
    /// Lists the `service-resolver` config entries.
    Resolvers,
    /// Reads the endpoints of a service or subset.
    Endpoints(InstancesOf),
    /// Reads a part of the cluster peering state.
    Peer(PeerRead),
}

impl Read {
    /// Whether the query may keep failing in a healthy datacenter, e.g. because peering is disabled or a subset filter is invalid.
    pub fn is_optional(&self) -> bool {
        matches!(self, Self::Peer(_) | Self::Endpoints(InstancesOf { subset: Some(_), .. }))
    }
}

/// The result of a query.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Update {
    /// The agent's settings, read once at startup.
    Agent(AgentSelf),
    /// The trust domain; `None` until the CA has a root.
    TrustDomain(Option<String>),
    /// The servers of the local datacenter.
    Servers(Vec<Server>),
    /// Gateways by datacenter.
    Federation(BTreeMap<String, Vec<RemoteGateway>>),
    /// Names of services.
    Services(BTreeSet<String>),
    /// Resolvers by service.
    Resolvers(BTreeMap<String, Resolver>),
    /// The healthy endpoints of a service or subset.
    Endpoints(InstancesOf, Vec<HostPort>),
    /// A cluster peering query and its response.
    Peer(PeerRead, PeerResponse),
    /// The agent returned an error for this query.
    Refused(Read),
}

/// The latest results of all queries.
#[derive(Default, Debug)]
pub struct Model {
    inputs: RoutingInputs,
    names: Option<BTreeSet<String>>,
    resolvers: BTreeMap<String, Resolver>,
    endpoints: BTreeMap<InstancesOf, Vec<HostPort>>,
    /// The queries that have received a response. Endpoint and peering queries are not tracked here.
    answered: BTreeSet<Read>,
    peers: Peers,
}

impl Model {
    /// Creates a model with only the gateway's own settings (see [`RoutingInputs`]).
    pub fn new(expose_servers: bool, own: BTreeSet<HostPort>) -> Self {
        Self { inputs: RoutingInputs { expose_servers, own, ..RoutingInputs::default() }, ..Self::default() }
    }

    /// Returns the current routing inputs.
    pub fn inputs(&self) -> &RoutingInputs {
        &self.inputs
    }

    /// Whether any response has come from the servers. Until then the routes are unknown.
    pub fn has_catalog(&self) -> bool {
        self.names.is_some() || !self.inputs.servers.is_empty()
    }

    /// Whether every query has had a response, so that a name without a route is known not to exist.
    ///
    /// An error counts as a response.
    /// Otherwise a long-failing trust domain query would hold up the routes to servers, which do not need it.
    pub fn complete(&self) -> bool {
        let known = |read: &Read| match read {
            Read::Endpoints(of) => self.endpoints.contains_key(of),
            Read::Peer(read) => self.peers.has_answered(read),
            _ => self.answered.contains(read),
        };
        let wanted = self.wanted();
        !wanted.is_empty() && wanted.iter().all(known)
    }

    /// Applies an update, and returns whether the routing inputs changed.
    pub fn apply(&mut self, update: Update) -> bool {
        let before = self.inputs.clone();
        match update {
            Update::Agent(agent) => {
                self.inputs.datacenter = agent.datacenter;
                self.inputs.domain = agent.domain;
            }
            Update::TrustDomain(trust_domain) => {
                self.inputs.trust_domain = trust_domain;
                self.answered.insert(Read::Roots);
            }
            Update::Servers(servers) => {
                self.inputs.servers = servers;
                self.answered.insert(Read::Servers);
            }
            Update::Federation(all) => {
                for (datacenter, gateways) in all.iter().filter(|(dc, _)| **dc != self.inputs.datacenter) {
                    for here in gateways.iter().filter(|g| self.inputs.own.contains(&g.host_port)) {
                        tracing::warn!(
                            datacenter,
                            place = %here.host_port,
                            "ignoring a remote gateway whose WAN address is this gateway's own"
                        );
                    }
                }
                self.inputs.remote = all;
                self.answered.insert(Read::Federation);
            }
            Update::Services(mut names) => {
                self.answered.insert(Read::Services);
                // The `consul` service represents the servers, which accept no mesh connections.
                names.remove("consul");
                if names.len() > SERVICES_MAX {
                    tracing::warn!(
                        services = names.len(),
                        SERVICES_MAX,
                        "too many services; those over the limit have no routes"
                    );
                    names = names.into_iter().take(SERVICES_MAX).collect();
                }
                self.names = Some(names);
                self.rebuild_services();
            }
            Update::Resolvers(resolvers) => {
                self.answered.insert(Read::Resolvers);
                self.resolvers = resolvers;
                self.rebuild_services();
            }
            Update::Endpoints(of, host_ports) => {
                let service = of.service.clone();
                self.endpoints.insert(of, host_ports);
                self.rebuild_service(&service);
            }
            Update::Peer(read, answer) => {
                self.peers.apply(read, Some(answer));
                self.inputs.peering = self.peers.routes();
            }
            // Keep the previous result.
            Update::Refused(Read::Peer(read)) => self.peers.apply(read, None),
            Update::Refused(Read::Endpoints(of)) => {
                self.endpoints.entry(of).or_default();
            }
            Update::Refused(read) => {
                self.answered.insert(read);
            }
        }
        self.inputs != before
    }

    /// Returns the queries that must currently be watched.
    pub fn wanted(&self) -> BTreeSet<Read> {
        if self.inputs.datacenter.is_empty() {
            return BTreeSet::new();
        }
        let mut out = BTreeSet::from([Read::Roots, Read::Federation, Read::Services, Read::Resolvers]);
        if self.inputs.expose_servers {
            out.insert(Read::Servers);
        }
        // Service SNIs include the trust domain, so services cannot be routed without it.
        if self.inputs.trust_domain.is_some() {
            out.extend(self.wanted_endpoints().into_iter().map(Read::Endpoints));
            out.extend(self.peers.wanted().into_iter().map(Read::Peer));
        }
        out
    }

    fn wanted_endpoints(&self) -> BTreeSet<InstancesOf> {
        let names = self.names.iter().flatten();
        names.flat_map(|name| self.reads_of(name)).collect()
    }

    /// Returns a service's endpoint queries: one for all instances, and one per subset.
    fn reads_of(&self, service: &str) -> Vec<InstancesOf> {
        let of = |subset| InstancesOf { service: service.to_owned(), subset };
        let subsets = self.resolvers.get(service).into_iter().flat_map(|r| &r.subsets);
        let subsets = subsets.map(|(name, subset)| of(Some((name.clone(), subset.clone()))));
        std::iter::once(of(None)).chain(subsets).collect()
    }

    fn rebuild_services(&mut self) {
        let wanted = self.wanted_endpoints();
        self.endpoints.retain(|of, _| wanted.contains(of));
        self.inputs.services.clear();
        let services: BTreeSet<String> = self.endpoints.keys().map(|of| of.service.clone()).collect();
        for service in services {
            self.rebuild_service(&service);
        }
    }

    /// Rebuilds a service's endpoints. A service without mesh endpoints gets no route, since most services are not in the mesh.
    fn rebuild_service(&mut self, service: &str) {
        let mut found = Endpoints::default();
        for of in self.reads_of(service) {
            let Some(host_ports) = self.endpoints.get(&of) else { continue };
            match of.subset {
                None => found.whole.clone_from(host_ports),
                Some((name, _)) => {
                    found.subsets.insert(name, host_ports.clone());
                }
            }
        }
        // Check whether the service has mesh endpoints now, before the default subset's endpoints overwrite `found.whole`.
        let mesh = !found.whole.is_empty() || found.subsets.values().any(|p| !p.is_empty());
        let default = self.resolvers.get(service).map_or("", |r| r.default_subset.as_str());
        if let Some(host_ports) = found.subsets.get(default) {
            found.whole.clone_from(host_ports);
        }
        let listed = self.names.as_ref().is_some_and(|n| n.contains(service));
        if listed && (mesh || self.inputs.services.contains_key(service)) {
            self.inputs.services.insert(service.to_owned(), found);
        } else {
            self.inputs.services.remove(service);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host_port(host: &str) -> HostPort {
        HostPort { host: host.to_owned(), port: 1 }
    }

    fn all(service: &str) -> InstancesOf {
        InstancesOf { service: service.to_owned(), subset: None }
    }

    fn started(expose: bool) -> Model {
        let mut m = Model::new(expose, BTreeSet::new());
        assert!(m.wanted().is_empty(), "nothing before the agent has said who it is");
        m.apply(Update::Agent(AgentSelf { datacenter: "dc1".to_owned(), domain: "consul".to_owned() }));
        for read in m.peers.wanted() {
            m.apply(Update::Refused(Read::Peer(read)));
        }
        m
    }

    #[test]
    fn endpoints_are_wanted_once_there_is_a_trust_domain() {
        let mut m = started(true);
        assert!(m.wanted().contains(&Read::Servers) && !started(false).wanted().contains(&Read::Servers));
        m.apply(Update::Services(["web".to_owned(), "consul".to_owned()].into()));
        assert!(!m.wanted().iter().any(|r| matches!(r, Read::Endpoints(_))));
        m.apply(Update::Servers(Vec::new()));
        for read in [Read::Federation, Read::Resolvers, Read::Roots] {
            assert!(!m.complete(), "{read:?} is not answered");
            m.apply(Update::Refused(read));
        }
        assert!(m.complete());
        m.apply(Update::TrustDomain(Some("td".to_owned())));
        assert!(m.wanted().contains(&Read::Endpoints(all("web"))));
        assert!(!m.wanted().contains(&Read::Endpoints(all("consul"))));
        assert!(!m.complete(), "endpoints are not known");
        assert!(m.apply(Update::Endpoints(all("web"), vec![host_port("a")])));
        assert!(m.complete());
        assert!(!m.apply(Update::Endpoints(all("web"), vec![host_port("a")])), "nothing new");
        assert_eq!(m.inputs().services["web"].whole, [host_port("a")]);
        m.apply(Update::Endpoints(all("web"), vec![]));
        assert!(m.inputs().services["web"].whole.is_empty(), "known, and nobody is healthy");
        m.apply(Update::Services(BTreeSet::new()));
        assert!(m.inputs().services.is_empty() && m.endpoints.is_empty());
    }

    #[test]
    fn a_service_outside_the_mesh_has_no_route() {
        let mut m = started(false);
        m.apply(Update::TrustDomain(Some("td".to_owned())));
        m.apply(Update::Services(["db".to_owned()].into()));
        assert!(!m.apply(Update::Endpoints(all("db"), vec![])));
        assert!(m.inputs().services.is_empty());
    }

    #[test]
    fn subsets_and_the_default_one() {
        let mut m = started(false);
        m.apply(Update::TrustDomain(Some("td".to_owned())));
        m.apply(Update::Services(["web".to_owned()].into()));
        m.apply(Update::Endpoints(all("web"), vec![host_port("a"), host_port("b")]));
        let v1 = Subset { filter: "Service.Meta.v == 1".to_owned(), only_passing: true };
        let resolver =
            Resolver { default_subset: "v1".to_owned(), subsets: [("v1".to_owned(), v1.clone())].into() };
        m.apply(Update::Resolvers([("web".to_owned(), resolver)].into()));
        let of_v1 = InstancesOf { service: "web".to_owned(), subset: Some(("v1".to_owned(), v1)) };
        assert!(m.wanted().contains(&Read::Endpoints(of_v1.clone())));
        m.apply(Update::Endpoints(of_v1, vec![host_port("b")]));
        let web = &m.inputs().services["web"];
        assert_eq!((&web.whole, &web.subsets["v1"]), (&vec![host_port("b")], &vec![host_port("b")]));
        m.apply(Update::Resolvers(BTreeMap::new()));
        let web = &m.inputs().services["web"];
        assert_eq!((web.whole.len(), web.subsets.len()), (2, 0));
    }

    #[test]
    fn a_refusal_is_an_answer_and_takes_nothing_away() {
        let mut m = started(false);
        m.apply(Update::TrustDomain(Some("td".to_owned())));
        m.apply(Update::Services(["web".to_owned(), "db".to_owned()].into()));
        m.apply(Update::Endpoints(all("web"), vec![host_port("a")]));
        for of in [all("web"), all("db")] {
            assert!(!m.apply(Update::Refused(Read::Endpoints(of))));
        }
        assert_eq!(m.inputs().services["web"].whole, [host_port("a")]);
        for read in [Read::Federation, Read::Resolvers] {
            m.apply(Update::Refused(read));
        }
        assert!(m.complete());
    }

    #[test]
    fn a_late_answer_for_a_service_that_is_gone_changes_nothing() {
        let mut m = started(false);
        m.apply(Update::TrustDomain(Some("td".to_owned())));
        m.apply(Update::Services(BTreeSet::new()));
        assert!(!m.apply(Update::Endpoints(all("web"), vec![host_port("a")])));
    }
}
