//! Terminating gateways, which connect the mesh to external services. The gateway presents each service's mesh identity.

use super::{Dialing, add_by_server_name, binds};
use crate::{
    destinations,
    endpoints::{self, AddressScope, Endpoint},
    function::Function,
    guard::{Callers, Chain, Guard},
    http::{self, alpn, sees_requests, tcp_proxy},
    input::{AgentContext, Inputs, health, mesh},
    kind::Kind,
    peers::Consumers,
    plan::{
        clusters::{self as plan, locality::Preference},
        positive_nanos,
        routes::{catch_all, hash_policy, to_cluster},
    },
    planning::Planning,
    resources::{Resources, Style},
    routes::{self, Callee},
    settings::Settings,
    sidecar::rate_limits::RateLimiter,
    tls::{self, Identity},
    upstream::named,
};
use proxy_plan::{
    AltName, Certificate, Chain as FilterChain, ClientTls, Cluster, Forward, Handler, KeyPair, RouteTable,
    Source, Trust, defaults::CONNECT_TIMEOUT,
};
use service_config::{
    View,
    chain::{effective_locality, effective_policy},
    server_name,
};
use std::collections::BTreeMap;
use types::{
    Str, Tenancy,
    ca::CaRoots,
    entry::{Destination, DestinationPolicy, EntryKind, Mesh, ProxyDefaults, ServiceResolver, Subset},
    names::fold,
    query::{GatewayService, IntentionsAbout, Query, QueryResult, ServiceLookup},
    record::{AccessLogs, NodeService},
};

/// Builds a terminating gateway's resources. Returns `None` until all required inputs are available.
pub(crate) fn terminating(planning: Planning<'_>) -> Option<Resources> {
    let Planning { agent, inputs, service, requester, traced } = planning;
    let tenancy = &service.tenancy;
    let (roots, mesh_config) = (inputs.read(Query::CaRoots), inputs.shared(tenancy, EntryKind::Mesh));
    let linked =
        inputs.read(Query::GatewayServices { tenancy: tenancy.clone(), gateway: service.service.clone() });
    let (roots, mesh_config, linked) = (roots?, mesh_config?, linked?);
    let QueryResult::CaRoots(roots) = &*roots else { return None };
    let QueryResult::GatewayServices(linked) = &*linked else { return None };
    let proxy = service.proxy.as_deref();
    let settings = Settings::new(proxy.and_then(|p| p.config.as_ref()));
    let gateway = Gateway {
        agent,
        inputs,
        service,
        roots,
        mesh: mesh(&mesh_config),
        logs: proxy.and_then(|p| p.access_logs.as_deref()),
        dialing: Dialing::new(&settings),
    };
    let mut out = Resources::new(service, &settings, requester);
    out.extend(agent, service, &roots.trust_domain, requester);
    out.observe(service, &settings, requester, traced);
    let mut chains = Chains::new();
    for row in linked {
        // A service that is still loading must not delay the others.
        gateway.add_service(&mut out, row, &mut chains);
    }
    let chains: Vec<_> = chains.into_values().collect();
    for bind in binds(inputs, service, &settings) {
        let stat_prefix = format!("terminating_gateway.{}", bind.0);
        add_by_server_name(&mut out, &bind, chains.clone(), &stat_prefix, gateway.logs, traced);
    }
    Some(out)
}

/// Filter chains by their server name in lower case.
type Chains = BTreeMap<Str, FilterChain>;

/// Whether a filter chain can be added for a server name. If not, reports the reason.
fn is_free(out: &mut Resources, chains: &Chains, name: &str) -> bool {
    let free = !name.contains('*') && !chains.contains_key(&fold(name));
    if !free {
        let why = "the server name has a wildcard, or belongs to another service, subset or address";
        out.report(Kind::Listener, name, why.to_owned());
    }
    free
}

struct Gateway<'a> {
    agent: &'a AgentContext,
    inputs: &'a Inputs<'a>,
    service: &'a NodeService,
    roots: &'a CaRoots,
    mesh: Option<&'a Mesh>,
    logs: Option<&'a AccessLogs>,
    dialing: Dialing,
}

/// Settings shared by all filter chains of a service.
struct Origin<'a> {
    row: &'a GatewayService,
    tenancy: &'a Tenancy,
    protocol: &'a str,
    guard: &'a Guard,
    identity: &'a Identity<'a>,
    resolver: Option<&'a ServiceResolver>,
    defaults: Option<&'a ProxyDefaults>,
    limiter: &'a RateLimiter,
    callee: Callee,
    /// The Lambda function that replaces the service's instances, if any.
    function: Option<&'a Function>,
}

impl Origin<'_> {
    /// The cluster settings for the service's instances or addresses.
    fn cluster(&self, name: &str, policy: &DestinationPolicy) -> Cluster {
        Cluster {
            tls: origination(self.row),
            ..plan::of_policy(name, policy, self.protocol, &Settings::default())
        }
    }
}

impl Gateway<'_> {
    /// Adds a service and its subsets. Returns `None` until its inputs are loaded.
    fn add_service(&self, out: &mut Resources, row: &GatewayService, chains: &mut Chains) -> Option<()> {
        let tenancy = &row.service.owner(&self.service.tenancy);
        let leaf = self.inputs.leaf(tenancy, &row.service);
        let found = self.inputs.intentions(tenancy, IntentionsAbout::Destination, &row.service);
        let parts = self.inputs.chain_parts(tenancy, &row.service.name);
        let consumers = Consumers::read(self.inputs, tenancy, &row.service);
        let (leaf, found, parts) = (leaf?, found?, parts?);
        let QueryResult::ConfigEntries(intentions) = &*found else { return None };
        let QueryResult::Chain(parts) = &*parts else { return None };
        let view = View::new(&parts.entries, tenancy);
        let protocol = view.protocol(&row.service);
        let http = sees_requests(protocol);
        let trust = &self.roots.trust_domain;
        let callers = Callers::Mesh { trust_domain: trust, forwarded: &consumers.forwarded };
        let trusted_hops = view.defaults(&row.service).map_or(0, |d| d.trusted_hops);
        let guard_of = |callers, http, out: &mut Resources| {
            let chain = Chain { callers, http, port: None, trusted_hops };
            Guard::for_chain(self.agent, self.inputs, tenancy, chain, intentions, out)
        };
        let guard = guard_of(callers, http, out)?;
        let qualifier = &named("", tenancy, &self.service.tenancy, &[]);
        let identity = Identity {
            leaf: &leaf,
            roots: self.roots,
            tls: self.mesh.and_then(|m| m.tls.as_ref()),
            qualifier,
        };
        identity.add_secrets(out);
        let extensions = view.defaults(&row.service).map_or(&[][..], |d| &d.envoy_extensions);
        let function = Function::of(extensions).unwrap_or_else(|text| {
            out.refused.push((Kind::Cluster, row.service.name.clone(), text));
            None
        });
        let limiter = RateLimiter::new(&view, &row.service, http, self.inputs, out);
        let origin = Origin {
            row,
            tenancy,
            protocol,
            guard: &guard,
            identity: &identity,
            resolver: view.resolver(&row.service),
            defaults: view.proxy_defaults(),
            limiter: &limiter,
            callee: Callee::new(&view, &row.service),
            function: function.as_ref().filter(|_| http),
        };
        if let Some(destination) = view.defaults(&row.service).and_then(|d| d.destination.as_ref()) {
            self.add_destination(out, &origin, destination, chains);
            return Some(());
        }
        let resolver = origin.resolver;
        let subsets =
            resolver.iter().flat_map(|r| &r.subsets).map(|(name, subset)| (name.clone(), subset.clone()));
        for (subset, which) in std::iter::once((Str::default(), Subset::default())).chain(subsets) {
            let sni = server_name(&subset, &row.service, tenancy, &self.agent.datacenter, trust);
            if !is_free(out, chains, &sni) {
                continue;
            }
            let policy = effective_policy(origin.defaults, resolver, &subset);
            self.add_cluster(out, &origin, &sni, &which, &policy);
            chains.insert(fold(&sni), self.chain(out, &origin, &sni, &policy));
        }
        let subset = resolver.map_or("", |resolver| &resolver.default_subset);
        let cluster = server_name(subset, &row.service, tenancy, &self.agent.datacenter, trust);
        for peer in &consumers.direct {
            let sni = peer.export_name(&row.service, tenancy, trust);
            if !is_free(out, chains, &sni) {
                continue;
            }
            let guard = guard_of(Callers::Peer(peer), false, out)?;
            let chain = FilterChain {
                matches: http::server_names([&sni]),
                tls: Some(identity.incoming_from(out, peer, &[])),
                access: Some(guard.plan),
                ..http::chain(tcp_proxy(&self.stat_prefix(&origin), &cluster, self.logs))
            };
            chains.insert(sni.into(), chain);
        }
        Some(())
    }

    fn stat_prefix(&self, origin: &Origin<'_>) -> String {
        let (tenancy, datacenter) = (origin.tenancy, &self.agent.datacenter);
        ["upstream", origin.row.service.as_str(), tenancy.namespace(), tenancy.partition(), datacenter]
            .join(".")
    }

    /// Builds the filter chain for local mesh connections with the given SNI. The SNI also names the chain's cluster and routes.
    fn chain(
        &self,
        out: &mut Resources,
        origin: &Origin<'_>,
        sni: &Str,
        policy: &DestinationPolicy,
    ) -> FilterChain {
        let stat_prefix = self.stat_prefix(origin);
        let (access, handler) = if sees_requests(origin.protocol) {
            let routes = out.add_routes(route_table(sni, origin, policy));
            let mut http = http::routed(&stat_prefix, origin.protocol, routes, self.logs);
            origin.guard.protect(&mut http, self.mesh);
            http.filters.extend(origin.limiter.filter().into_iter().chain(origin.callee.filters()));
            origin.function.iter().for_each(|function| function.answer(&mut http));
            (None, Handler::Http(http))
        } else {
            (
                Some(origin.guard.plan.clone()),
                http::tcp(&stat_prefix, Some(sni), plan::lifetime(policy), self.logs),
            )
        };
        let tls = Some(origin.identity.incoming(alpn(origin.protocol)));
        FilterChain { matches: http::server_names([sni]), tls, access, ..http::chain(handler) }
    }

    /// Adds a filter chain and a cluster for each address of a destination.
    fn add_destination(
        &self,
        out: &mut Resources,
        origin: &Origin<'_>,
        destination: &Destination,
        chains: &mut Chains,
    ) {
        let (tenancy, datacenter) = (origin.tenancy, &self.agent.datacenter);
        let policy = effective_policy(origin.defaults, origin.resolver, "");
        for address in &destination.addresses {
            let trust = &self.roots.trust_domain;
            let name = destinations::name(address, &origin.row.service, tenancy, datacenter, trust);
            if !is_free(out, chains, &name) {
                continue;
            }
            let mut cluster = origin.cluster(&name, &policy);
            cluster.breakers = plan::if_any(cluster.breakers);
            let endpoint = Endpoint::fixed(address.to_string(), destination.port);
            self.dialing.add(out, cluster, Style::Plain, Some(vec![endpoint]));
            chains.insert(fold(&name), self.chain(out, origin, &name, &policy));
        }
    }

    fn add_cluster(
        &self,
        out: &mut Resources,
        origin: &Origin<'_>,
        name: &Str,
        which: &Subset,
        policy: &DestinationPolicy,
    ) {
        if let Some(function) = origin.function {
            return out.add_cluster(function.cluster(name, CONNECT_TIMEOUT), Style::Plain);
        }
        let query = health(origin.tenancy, &origin.row.service.name, ServiceLookup::Plain);
        let found = self.inputs.read_in(None, query, &which.filter);
        let found = match found.as_deref() {
            Some(QueryResult::ServiceHealth(rows)) => {
                let locality = effective_locality(origin.defaults, origin.resolver);
                let preference = Preference::new(locality.as_ref(), &self.inputs.locality);
                Some(endpoints::ranked(rows, AddressScope::Lan, which.only_passing, &preference))
            }
            _ => None,
        };
        self.dialing.add(out, origin.cluster(name, policy), Style::Plain, found);
    }
}

/// Returns the TLS origination settings for a service, which refer to files on the gateway's host.
fn origination(row: &GatewayService) -> Option<Box<ClientTls>> {
    let file = |path: &Str| Source::File(path.clone());
    let kinds = [AltName::Uri, AltName::Dns, AltName::Email, AltName::Ip];
    let names = kinds.into_iter().filter(|_| !row.sni.is_empty()).map(|kind| kind(row.sni.clone()));
    let pair = || Certificate::Pair(KeyPair { chain: file(&row.cert_file), key: file(&row.key_file) });
    (!row.ca_file.is_empty()).then(|| {
        Box::new(ClientTls {
            params: None,
            alpn: Vec::new(),
            sni: tls::server_name(&row.sni).into(),
            certificate: (!row.cert_file.is_empty()).then(pair),
            trust: Trust::External(file(&row.ca_file), names.collect()),
        })
    })
}

fn route_table(name: &str, origin: &Origin<'_>, policy: &DestinationPolicy) -> RouteTable {
    let forward = Forward {
        hash: policy.load_balancer.iter().flat_map(|b| &b.hash_policies).filter_map(hash_policy).collect(),
        auto_host: Some(origin.row.auto_host_rewrite && origin.function.is_none()),
        timeout: origin.resolver.and_then(|r| positive_nanos(r.request_timeout.0)),
        ..to_cluster(name, None)
    };
    let mut host = routes::any_host(name, vec![catch_all(forward)]);
    host.intentions = Some(origin.guard.plan.clone());
    origin.limiter.apply(&mut host);
    origin.callee.apply(&mut host);
    routes::table(name, vec![host])
}
