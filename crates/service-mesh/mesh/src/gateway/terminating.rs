//! Terminating gateways: the mesh reaches services outside it. To the mesh the gateway is each of these services.

use super::{Dialing, binds, by_server_name, extended};
use crate::{
    clusters::write,
    destinations,
    endpoints::{self, Endpoint, From},
    function::Function,
    guard::{Chain, Guard, intentions_for},
    http::{Incoming, Manager, RoutesFrom, alpn, sees_requests, tcp_proxy},
    input::{AgentContext, Inputs, Proxy, mesh},
    json::{seconds, some, typed},
    kind::Kind,
    peers::Consumers,
    plan::clusters::{ClusterPlan, Lifetime, locality::Preference},
    rbac::Callers,
    resources::Resources,
    routes::{Callee, hash_policy},
    settings::Settings,
    sidecar::rate_limits::RateLimiter,
    tls::{self, Identity},
    upstream::named,
};
use serde_json::{Value as Json, json};
use service_config::{
    View,
    chain::{effective_locality, effective_policy},
    server_name,
};
use std::collections::BTreeMap;
use types::{
    ServiceName, Str, Tenancy,
    ca::CaRoots,
    entry::{Destination, DestinationPolicy, EntryKind, Mesh, ProxyDefaults, ServiceResolver, Subset},
    names::fold,
    query::{GatewayService, Query, QueryResult, ServiceLookup},
    record::{AccessLogs, NodeService},
};

/// Patience with functions of others, nanoseconds.
const CONNECT_TIMEOUT_NS: i64 = 5_000_000_000;

/// Everything for a terminating gateway; `None` while something is missing without which it could not work.
pub(crate) fn terminating(
    around: &AgentContext,
    inputs: &Inputs<'_>,
    service: &NodeService,
    asks: &Proxy,
) -> Option<Resources> {
    let tenancy = &service.tenancy;
    let (roots, settings_of_mesh) = (inputs.read(Query::CaRoots), inputs.shared(tenancy, EntryKind::Mesh));
    let linked =
        inputs.read(Query::GatewayServices { tenancy: tenancy.clone(), gateway: service.service.clone() });
    let (roots, settings_of_mesh, linked) = (roots?, settings_of_mesh?, linked?);
    let QueryResult::CaRoots(roots) = &*roots else { return None };
    let QueryResult::GatewayServices(linked) = &*linked else { return None };
    let proxy = service.proxy.as_deref();
    let settings = Settings::new(proxy.and_then(|p| p.config.as_ref()));
    let gateway = Gateway {
        around,
        inputs,
        service,
        roots,
        mesh: mesh(&settings_of_mesh),
        logs: proxy.and_then(|p| p.access_logs.as_deref()),
        dialing: Dialing::new(&settings),
    };
    let mut out = extended(around, service, roots, asks);
    out.observe(service, &settings, asks);
    let (mut chains, mut children) = (Chains::new(), Vec::new());
    for row in linked {
        // One that is not ready yet holds up no other.
        gateway.add_service(&mut out, row, &mut chains, &mut children);
    }
    let chains: Vec<Json> = chains.into_values().collect();
    for bind in binds(service, &settings) {
        let stat_prefix = format!("terminating_gateway.{}", bind.0);
        let (name, value) = by_server_name(&bind, chains.clone(), &stat_prefix, gateway.logs);
        out.add_with(Kind::Listener, name, &value, children.clone());
    }
    Some(out)
}

/// Filter chains by their server name in lower case.
type Chains = BTreeMap<Str, Json>;

/// Whether a filter chain can be added for a server name; reports why not.
fn is_free(out: &mut Resources, chains: &Chains, name: &str) -> bool {
    let free = !name.contains('*') && !chains.contains_key(&fold(name));
    if !free {
        let why = "the server name has a wildcard, or belongs to another service, subset or address";
        out.report(Kind::Listener, name, why.to_owned());
    }
    free
}

struct Gateway<'a> {
    around: &'a AgentContext,
    inputs: &'a Inputs<'a>,
    service: &'a NodeService,
    roots: &'a CaRoots,
    mesh: Option<&'a Mesh>,
    logs: Option<&'a AccessLogs>,
    dialing: Dialing,
}

/// What all ways to a service have in common.
struct Origin<'a> {
    row: &'a GatewayService,
    /// Who owns the service.
    tenancy: &'a Tenancy,
    protocol: &'a str,
    guard: &'a Guard,
    identity: &'a Identity<'a>,
    resolver: Option<&'a ServiceResolver>,
    defaults: Option<&'a ProxyDefaults>,
    limiter: &'a RateLimiter,
    callee: Callee,
    /// What answers instead of instances.
    function: Option<&'a Function>,
}

impl Origin<'_> {
    /// The cluster settings for the service's instances or addresses.
    fn cluster(&self, policy: &DestinationPolicy) -> Json {
        let mut value = write::cluster(&ClusterPlan::new(policy, self.protocol, &Settings::default()));
        value["transport_socket"] = origination(self.row);
        some(value)
    }
}

impl Gateway<'_> {
    /// Adds a service and its subsets; answers nothing while something of it is missing.
    fn add_service(
        &self,
        out: &mut Resources,
        row: &GatewayService,
        chains: &mut Chains,
        children: &mut Vec<(Kind, Str)>,
    ) -> Option<()> {
        let tenancy = &row.service.owner(&self.service.tenancy);
        let service = ServiceName::from(row.service.name.clone());
        let (leaf, found) =
            (self.inputs.leaf(tenancy, &row.service), intentions_for(self.inputs, tenancy, &row.service));
        let parts = self.inputs.read(Query::Chain { tenancy: tenancy.clone(), service: service.clone() });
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
            Guard::for_chain(self.around, self.inputs, tenancy, chain, intentions, out)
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
            self.add_destination(out, &origin, destination, chains, children);
            return Some(());
        }
        let resolver = origin.resolver;
        let subsets =
            resolver.iter().flat_map(|r| &r.subsets).map(|(name, subset)| (name.clone(), subset.clone()));
        for (subset, which) in std::iter::once((Str::default(), Subset::default())).chain(subsets) {
            let sni = server_name(&subset, &row.service, tenancy, &self.around.datacenter, trust);
            if !is_free(out, chains, &sni) {
                continue;
            }
            let policy = effective_policy(origin.defaults, resolver, &subset);
            self.add_cluster(out, &origin, &service, &sni, &which, &policy);
            let filters = self.filters(out, &origin, &sni, &policy, children);
            let mut chain = json!({
                "filter_chain_match": { "server_names": [sni.as_str()] },
                "filters": filters,
                "transport_socket": identity.incoming(alpn(protocol)),
            });
            origin.guard.complete(&mut chain, false);
            chains.insert(fold(&sni), chain);
        }
        let subset = resolver.map_or("", |resolver| &resolver.default_subset);
        let cluster = server_name(subset, &row.service, tenancy, &self.around.datacenter, trust);
        for peer in &consumers.direct {
            let sni = peer.export_name(&row.service, tenancy, trust);
            if !is_free(out, chains, &sni) {
                continue;
            }
            let guard = guard_of(Callers::Peer(peer), false, out)?;
            let chain = json!({
                "filter_chain_match": { "server_names": [sni] },
                "filters": [guard.of_connections(), tcp_proxy(&self.stat_prefix(&origin), &cluster, self.logs)],
                "transport_socket": identity.incoming_from(out, peer, &[]),
            });
            chains.insert(sni.into(), chain);
        }
        Some(())
    }

    fn stat_prefix(&self, origin: &Origin<'_>) -> String {
        let (tenancy, datacenter) = (origin.tenancy, &self.around.datacenter);
        ["upstream", origin.row.service.as_str(), tenancy.namespace(), tenancy.partition(), datacenter]
            .join(".")
    }

    /// What is done with connections for a place.
    fn filters(
        &self,
        out: &mut Resources,
        origin: &Origin<'_>,
        sni: &Str,
        policy: &DestinationPolicy,
        children: &mut Vec<(Kind, Str)>,
    ) -> Vec<Json> {
        let stat_prefix = self.stat_prefix(origin);
        if !sees_requests(origin.protocol) {
            let proxy = write::tcp(&stat_prefix, sni, Lifetime::of(policy), self.logs);
            return vec![origin.guard.of_connections(), proxy];
        }
        out.add(Kind::Route, sni, &routes(sni, origin, policy));
        children.push((Kind::Route, sni.clone()));
        let manager = Manager {
            stat_prefix: &stat_prefix,
            protocol: origin.protocol,
            routes: RoutesFrom::Named(sni),
            filters: [
                origin.guard.of_requests(),
                Vec::from_iter(origin.limiter.filter()),
                origin.callee.filters(),
            ]
            .concat(),
            logs: self.logs,
            incoming: Some(Incoming {
                mesh: self.mesh,
                via: origin.guard.via,
                metadata: out.reads_metadata(),
            }),
            fetch_timeout: self.dialing.fetch_timeout.clone(),
        };
        let mut manager = manager.build();
        origin.function.iter().for_each(|function| function.answer(&mut manager));
        vec![manager]
    }

    /// Adds a service that is nothing but addresses: a way to each.
    fn add_destination(
        &self,
        out: &mut Resources,
        origin: &Origin<'_>,
        destination: &Destination,
        chains: &mut Chains,
        children: &mut Vec<(Kind, Str)>,
    ) {
        let (tenancy, datacenter) = (origin.tenancy, &self.around.datacenter);
        let policy = effective_policy(origin.defaults, origin.resolver, "");
        for address in &destination.addresses {
            let trust = &self.roots.trust_domain;
            let name = destinations::name(address, &origin.row.service, tenancy, datacenter, trust);
            if !is_free(out, chains, &name) {
                continue;
            }
            let mut value = origin.cluster(&policy);
            if value["circuit_breakers"] == json!({}) {
                value["circuit_breakers"] = Json::Null;
            }
            let place = Endpoint::fixed(address.to_string(), destination.port);
            self.dialing.add(out, &name, some(value), Some(vec![place]));
            let filters = self.filters(out, origin, &name, &policy, children);
            let mut chain = json!({
                "filter_chain_match": { "server_names": [name.as_str()] },
                "filters": filters,
                "transport_socket": origin.identity.incoming(alpn(origin.protocol)),
            });
            origin.guard.complete(&mut chain, false);
            chains.insert(fold(&name), chain);
        }
    }

    fn add_cluster(
        &self,
        out: &mut Resources,
        origin: &Origin<'_>,
        service: &ServiceName,
        name: &Str,
        which: &Subset,
        policy: &DestinationPolicy,
    ) {
        if let Some(function) = origin.function {
            return out.add(Kind::Cluster, name, &function.cluster(name, CONNECT_TIMEOUT_NS));
        }
        let query = Query::ServiceHealth {
            tenancy: origin.tenancy.clone(),
            peer: Default::default(),
            service: service.clone(),
            lookup: ServiceLookup::Plain,
            tags: Vec::new(),
            passing_only: false,
        };
        let found = self.inputs.read_in(None, query, &which.filter);
        let found = match found.as_deref() {
            Some(QueryResult::ServiceHealth(rows)) => {
                let locality = effective_locality(origin.defaults, origin.resolver);
                let preference = Preference::new(locality.as_ref(), &self.inputs.locality);
                Some(endpoints::ranked(rows, From::Inside, which.only_passing, &preference))
            }
            _ => None,
        };
        self.dialing.add(out, name, origin.cluster(policy), found);
    }
}

/// TLS towards the service itself, with files on the gateway's machine; `null` where none is wanted.
fn origination(row: &GatewayService) -> Json {
    if row.ca_file.is_empty() {
        return Json::Null;
    }
    let file = |path: &Str| json!({ "filename": path.as_str() });
    let names: Vec<Json> = match row.sni.as_str() {
        "" => Vec::new(),
        sni => ["URI", "DNS", "EMAIL", "IP_ADDRESS"]
            .iter()
            .map(|kind| json!({ "san_type": kind, "matcher": { "exact": sni } }))
            .collect(),
    };
    let certificates = match row.cert_file.as_str() {
        "" => Json::Null,
        _ => json!([{ "certificate_chain": file(&row.cert_file), "private_key": file(&row.key_file) }]),
    };
    let context = json!({
        "common_tls_context": some(json!({
            "tls_certificates": certificates,
            "validation_context": some(json!({
                "trusted_ca": file(&row.ca_file),
                "match_typed_subject_alt_names": if names.is_empty() { Json::Null } else { names.into() },
            })),
        })),
        "sni": tls::server_name(&row.sni),
    });
    let message = "envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext";
    json!({ "name": "tls", "typed_config": typed(message, context) })
}

fn routes(name: &str, origin: &Origin<'_>, policy: &DestinationPolicy) -> Json {
    let hashes: Vec<Json> =
        policy.load_balancer.iter().flat_map(|b| &b.hash_policies).filter_map(hash_policy).collect();
    let timeout = origin.resolver.map_or(0, |r| r.request_timeout.0);
    let action = some(json!({
        "cluster": name,
        "hash_policy": (!hashes.is_empty()).then_some(hashes),
        "auto_host_rewrite": origin.row.auto_host_rewrite && origin.function.is_none(),
        "timeout": if timeout > 0 { seconds(timeout) } else { Json::Null },
    }));
    let route = json!({ "match": { "prefix": "/" }, "route": action });
    let mut host = json!({ "name": name, "domains": ["*"], "routes": [route],
        "typed_per_filter_config": origin.guard.of_routes() });
    origin.limiter.apply(&mut host);
    origin.callee.apply(&mut host);
    json!({ "name": name, "virtual_hosts": [host] })
}
