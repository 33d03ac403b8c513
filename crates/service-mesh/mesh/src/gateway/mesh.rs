//! Mesh gateways: connections between datacenters, partitions and peers, routed by SNI. Only HTTP services exported to peers are decrypted.

mod exports;
mod peering;

use super::{Dialing, add_by_server_name, binds};
use crate::{
    endpoints::{self, AddressScope, Endpoint},
    http::{self, tcp_proxy},
    input::{AgentContext, Inputs, ProxyKind, bodies, entry_body, health, mesh, proxy_defaults},
    peers,
    plan::clusters::{self as plan, count, locality::Preference},
    planning::Planning,
    resources::{Resources, Style},
    settings::Settings,
    sidecar::named_ports,
};
use exports::Exports;
use proxy_plan::{Chain, Cluster, Keepalive};
use serde_json::json;
use service_config::{
    chain::{effective_locality, effective_policy},
    partition_name, server_name,
};
use std::collections::BTreeMap;
use types::{
    Opaque, Str, Tenancy,
    entry::{DestinationPolicy, EntryBody, EntryKind, ServiceResolver, Subset},
    names::{SERVER_SERVICE, fold},
    query::{Query, QueryResult, ServiceLookup},
    record::{AccessLogs, FederationState, NodeService, ServiceKind},
    service_ports::selectable_names,
};

/// The metadata key of gateways that route to servers.
const FEDERATION: &str = "consul-wan-federation";

/// Builds a mesh gateway's resources. Returns `None` until all required inputs are available.
pub(crate) fn mesh_gateway(planning: Planning<'_>) -> Option<Resources> {
    let Planning { agent, inputs, service, requester, traced } = planning;
    let tenancy = &service.tenancy;
    let exposes = exposes_servers(service);
    let (roots, states) = (inputs.read(Query::CaRoots), inputs.read(Query::MeshGateways));
    let partition = Str::new(tenancy.partition());
    let namespaces = inputs.read(Query::Namespaces { partition: partition.clone(), name: None });
    let own = inputs.entry(tenancy, EntryKind::ServiceDefaults, &service.service.0);
    let servers = exposes.then(|| inputs.read(health(tenancy, SERVER_SERVICE, ServiceLookup::Plain)));
    let scope = tenancy.node_scope();
    let (peers, mesh_entry) = (peers::all(inputs, &partition), inputs.entries(&scope, EntryKind::Mesh));
    let (roots, states, namespaces, own) = (roots?, states?, namespaces?, own?);
    let QueryResult::CaRoots(roots) = &*roots else { return None };
    let QueryResult::FederationStates(states) = &*states else { return None };
    let QueryResult::Namespaces(namespaces) = &*namespaces else { return None };
    let proxy = service.proxy.as_deref();
    let settings = Settings::new(proxy.and_then(|p| p.config.as_ref()));
    let mut dialing = Dialing::new(&settings);
    // The built-in proxy resolves all of a cluster's host names. Only Envoy is limited to one.
    dialing.resolve.all |= matches!(requester.kind, ProxyKind::Planned { .. });
    let gateway = Gateway {
        agent,
        inputs,
        trust_domain: &roots.trust_domain,
        limits: limits_of(&own),
        keepalive: keepalive(&settings),
        dialing,
        logs: proxy.and_then(|p| p.access_logs.as_deref()),
    };
    let mut out = Resources::new(service, &settings, requester);
    if traced.is_some() {
        out.observe(service, &settings, requester, traced);
    }
    let mut routes = gateway.to_datacenters(&mut out, states, service, exposes);
    routes.extend(gateway.to_partitions(&mut out, tenancy));
    if let Some(servers) = servers {
        let servers = servers?;
        let QueryResult::ServiceHealth(rows) = &*servers else { return None };
        let any = format!("server.{}.{}", fold(&agent.datacenter), gateway.domain());
        let mut all = Vec::new();
        for row in rows {
            // Treat every server as healthy, because any of them may become the leader and must be reachable.
            let mut server = endpoints::of_rows(std::slice::from_ref(row), AddressScope::Lan, false);
            server.iter_mut().for_each(|p| (p.healthy, p.weight) = (true, 1));
            let name = format!("{}.{any}", fold(&row.node.name));
            gateway.add(&mut out, &name, server.clone(), false);
            routes.push(SniRoute { pattern: name.clone(), cluster: name, stat: "local_server" });
            all.extend(server);
        }
        gateway.add(&mut out, &any, all, false);
    }
    gateway.add_services(&mut out, tenancy)?;
    for namespace in namespaces {
        let other = Tenancy::new(&partition, &namespace.name);
        if other != *tenancy {
            // A namespace that is still loading must not delay the others.
            let _ = gateway.add_services(&mut out, &other);
        }
    }
    let mesh = mesh_entry.as_deref().and_then(mesh);
    if mesh.and_then(|mesh| mesh.peering.as_ref()).is_some_and(|peering| peering.peer_through_mesh_gateways) {
        routes.extend(gateway.to_own_servers(&mut out));
        routes.extend(gateway.to_peer_servers(&mut out, &scope));
    }
    let mut exported = BTreeMap::new();
    // Wait for the `mesh` entry, so that exports are never served without its TLS settings.
    if !peers.is_empty() && mesh_entry.is_some() {
        exported = Exports { gateway: &gateway, partition: &scope, roots, mesh }.add(&mut out, &peers);
        gateway.add_imports(&mut out, &scope, &peers);
    }
    for bind in binds(inputs, service, &settings) {
        let others = routes.iter().map(|route| gateway.chain(route, &bind.0));
        let chains = exported.values().cloned().chain(others).collect();
        let stat_prefix = format!("mesh_gateway_local.{}", bind.0);
        add_by_server_name(&mut out, &bind, chains, &stat_prefix, gateway.logs, traced);
    }
    Some(out)
}

fn exposes_servers(gateway: &NodeService) -> bool {
    gateway.meta.as_ref().and_then(|m| m.get(FEDERATION)).is_some_and(|v| v == "1")
}

/// Returns the limits for all of the gateway's clusters, from the gateway's own service-defaults.
fn limits_of(own: &QueryResult) -> Settings {
    let found = match entry_body(own) {
        Some(EntryBody::ServiceDefaults(body)) => body.upstream_config.as_ref(),
        _ => None,
    };
    let Some(limits) = found.and_then(|c| c.defaults.as_ref()).and_then(|d| d.limits.as_ref()) else {
        return Settings::default();
    };
    let limits = json!({
        "max_connections": limits.max_connections,
        "max_pending_requests": limits.max_pending_requests,
        "max_concurrent_requests": limits.max_concurrent_requests,
    });
    Settings::new(Some(&Opaque::from_json(&json!({ "limits": limits }))))
}

/// TCP keepalives on connections to other datacenters.
fn keepalive(settings: &Settings) -> Option<Keepalive> {
    if !settings.flag("envoy_gateway_remote_tcp_enable_keepalive") {
        return None;
    }
    let number = |name: &str| {
        count(settings, &format!("envoy_gateway_remote_tcp_keepalive_{name}")).filter(|n| *n > 0)
    };
    Some(Keepalive {
        time_seconds: number("time"),
        interval_seconds: number("interval"),
        probes: number("probes"),
    })
}

/// A route that sends connections whose SNI matches `pattern` to `cluster`.
struct SniRoute {
    pattern: String,
    cluster: String,
    /// The route's kind, as used in metric names.
    stat: &'static str,
}

struct Gateway<'a> {
    agent: &'a AgentContext,
    inputs: &'a Inputs<'a>,
    trust_domain: &'a str,
    limits: Settings,
    keepalive: Option<Keepalive>,
    dialing: Dialing,
    logs: Option<&'a AccessLogs>,
}

impl Gateway<'_> {
    fn domain(&self) -> Str {
        self.agent.domains.first().map_or(Str::new_static("consul"), |domain| fold(domain))
    }

    /// Builds a cluster for TLS passthrough.
    fn cluster(&self, name: &str, remote: bool) -> Cluster {
        Cluster {
            keepalive: self.keepalive.filter(|_| remote),
            ..plan::of_policy(name, &DestinationPolicy::default(), "tcp", &self.limits)
        }
    }

    fn add(&self, out: &mut Resources, name: &str, found: Vec<Endpoint>, remote: bool) {
        self.dialing.add(out, self.cluster(name, remote), Style::Plain, Some(found));
    }

    /// Adds routes to the mesh gateways of other datacenters, for service traffic and, if servers are exposed, for server traffic.
    fn to_datacenters(
        &self,
        out: &mut Resources,
        states: &[std::sync::Arc<FederationState>],
        own: &NodeService,
        exposes: bool,
    ) -> Vec<SniRoute> {
        let mut routes = Vec::new();
        let here = fold(&self.agent.datacenter);
        for state in states.iter().filter(|state| state.key() != here) {
            let datacenter = state.key();
            // Skip remote gateways registered with this gateway's address, which would cause a routing loop.
            let rows: Vec<_> = state
                .mesh_gateways
                .iter()
                .filter(|row| {
                    row.service.tagged_addresses.is_none()
                        || row.service.tagged_addresses != own.tagged_addresses
                })
                .cloned()
                .collect();
            let services = format!("{datacenter}.internal.{}", self.trust_domain);
            self.add(out, &services, endpoints::of_rows(&rows, AddressScope::Wan, false), true);
            routes.push(SniRoute { pattern: format!("*.{services}"), cluster: services, stat: "remote" });
            if !exposes {
                continue;
            }
            // Prefer gateways that advertise server routing. This is not required, because older gateways may lack the metadata.
            let preferred: Vec<_> =
                rows.iter().filter(|row| exposes_servers(&row.service)).cloned().collect();
            let preferred = if preferred.is_empty() { rows } else { preferred };
            let servers = format!("server.{datacenter}.{}", self.domain());
            self.add(out, &servers, endpoints::of_rows(&preferred, AddressScope::Wan, false), true);
            routes.push(SniRoute { pattern: format!("*.{servers}"), cluster: servers, stat: "remote" });
        }
        routes
    }

    /// Adds routes to the gateways of this datacenter's other partitions. Partitions that are still loading are skipped.
    fn to_partitions(&self, out: &mut Resources, own: &Tenancy) -> Vec<SniRoute> {
        let partitions = self.inputs.read(Query::Partitions { name: None });
        let Some(QueryResult::Partitions(partitions)) = partitions.as_deref() else { return Vec::new() };
        let mut routes = Vec::new();
        for partition in partitions.iter().filter(|p| *p.name != *own.partition()) {
            let tenancy = Tenancy::new(&partition.name, "");
            let gateways = self.inputs.read(Query::KindHealth { tenancy, kind: ServiceKind::MeshGateway });
            let Some(QueryResult::ServiceHealth(rows)) = gateways.as_deref() else { continue };
            if rows.is_empty() {
                continue;
            }
            let name =
                partition_name(&partition.name, &self.agent.datacenter, self.trust_domain).to_lowercase();
            self.add(out, &name, endpoints::of_rows(rows, AddressScope::Wan, false), true);
            routes.push(SniRoute { pattern: format!("*.{name}"), cluster: name, stat: "remote" });
        }
        routes
    }

    /// Adds the services of a namespace. Returns `None` until its service list is loaded.
    fn add_services(&self, out: &mut Resources, owner: &Tenancy) -> Option<()> {
        let names = self.inputs.read(Query::Services { tenancy: owner.clone(), peer: Default::default() });
        let resolvers = self.inputs.entries(owner, EntryKind::ServiceResolver);
        let (names, resolvers) = (names?, resolvers?);
        let QueryResult::Services(names) = &*names else { return None };
        let resolvers: BTreeMap<Str, &ServiceResolver> = bodies(&resolvers, |body| match body {
            EntryBody::ServiceResolver(body) => Some(&**body),
            _ => None,
        })
        .into_iter()
        .map(|(name, body)| (fold(name), body))
        .collect();
        for name in names.keys().filter(|name| *name != SERVER_SERVICE) {
            self.add_service(out, owner, name, resolvers.get(&fold(name)).copied());
        }
        Some(())
    }

    /// Adds clusters for a local service, its subsets and its named ports, if the service has mesh instances.
    fn add_service(
        &self,
        out: &mut Resources,
        owner: &Tenancy,
        name: &Str,
        resolver: Option<&ServiceResolver>,
    ) {
        let defaults = self.inputs.shared(owner, EntryKind::ProxyDefaults);
        let defaults = defaults.as_deref().and_then(proxy_defaults);
        let locality = effective_locality(defaults, resolver);
        let preference = Preference::new(locality.as_ref(), &self.inputs.locality);
        let mut add = |cluster: &str, subset: &str, which: &Subset| {
            let found =
                self.inputs.instances(None, health(owner, name, ServiceLookup::Connect), &which.filter);
            if let Some(QueryResult::ServiceHealth(rows)) = found.as_deref()
                && !rows.is_empty()
            {
                let cluster = plan::of_policy(
                    cluster,
                    &effective_policy(defaults, resolver, subset),
                    "tcp",
                    &self.limits,
                );
                let cluster = plan::or_balancer(cluster, resolver.and_then(|r| r.load_balancer.as_ref()));
                let found = endpoints::ranked(rows, AddressScope::Lan, which.only_passing, &preference);
                self.dialing.add(out, plan::passed_through(cluster), Style::Plain, Some(found));
            }
        };
        // Cluster names are matched against the SNI, which is lowercase.
        let cluster = |subset: &str| {
            server_name(subset, name, owner, &self.agent.datacenter, self.trust_domain).to_lowercase()
        };
        let default = resolver.map_or("", |r| r.default_subset.as_str());
        add(
            &cluster(""),
            default,
            resolver.and_then(|r| r.subsets.get(default)).unwrap_or(&Subset::default()),
        );
        for (subset, which) in resolver.into_iter().flat_map(|r| &r.subsets) {
            add(&cluster(subset), subset, which);
        }
        let all = self.inputs.read(health(owner, name, ServiceLookup::Connect));
        let Some(QueryResult::ServiceHealth(all)) = all.as_deref() else { return };
        for port in selectable_names(all) {
            if let Some(name) = named_ports::server_name(&port, &cluster("")) {
                add(&name, "", &Subset { filter: named_ports::offered_by(&port), ..Subset::default() });
            }
        }
    }

    fn chain(&self, route: &SniRoute, bind: &str) -> Chain {
        // Metric names use a short label for the destination instead of the full SNI.
        let label = match route.stat {
            "local_server" => fold(&self.agent.datacenter).to_string(),
            _ => {
                let name = route.cluster.strip_prefix("server.").unwrap_or(&route.cluster);
                name.split('.').next().unwrap_or_default().to_owned()
            }
        };
        let stat_prefix = match route.stat {
            "remote_peering_servers" => format!("mesh_gateway_{}.{}", route.stat, route.cluster),
            stat => format!("mesh_gateway_{stat}.{bind}.{label}"),
        };
        Chain {
            matches: http::server_names([&route.pattern]),
            ..http::chain(tcp_proxy(&stat_prefix, &route.cluster, self.logs))
        }
    }
}
