//! Places that chains lead to, as clusters.

use crate::{
    endpoints::{self, Endpoint, From},
    function::Function,
    http::{fetch_timeout, sees_requests, source, upstream_options},
    imports::Import,
    input::{AgentContext, Inputs},
    json::{seconds, some, typed},
    kind::Kind,
    peers,
    resources::Resources,
    settings::Settings,
    tls::Identity,
};
use connect_ca::SpiffeId;
use entries::proxy::{EscapeHatch, RING_SIZE_MAX};
use serde_json::{Value as Json, json};
use service_config::{
    View,
    chain::{Chain, Node, Overrides, Request, Resolver, Target, compile},
};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use types::{
    ServiceName, Str, Tenancy,
    entry::LoadBalancer,
    query::{Query, QueryResult, ServiceLookup},
    record::ServiceKind,
};

/// Envoy's minimum ring size where none is set.
const RING_SIZE_DEFAULT: i64 = 1024;

/// What all clusters of a proxy have in common.
pub(crate) struct Clusters<'a> {
    pub(crate) around: &'a AgentContext,
    pub(crate) inputs: &'a Inputs<'a>,
    pub(crate) identity: &'a Identity<'a>,
    pub(crate) tenancy: &'a Tenancy,
    pub(crate) fetch_timeout: Option<Json>,
    /// Functions that stand for a service are called from here, and not by a gateway in between.
    pub(crate) calls_functions: bool,
}

/// A cluster that chains lead to.
struct Cluster {
    name: String,
    target: Str,
    connect_timeout_ns: i64,
}

/// A cluster for a service of a peer.
pub(crate) struct PeerCluster<'a> {
    pub(crate) name: &'a str,
    /// The protocol of the listener that leads there.
    pub(crate) protocol: &'a str,
    /// The mesh gateway mode. Only `local` differs, since the imported instances are the peer's gateways.
    pub(crate) mesh_gateway: &'a str,
    pub(crate) connect_timeout_ns: i64,
    pub(crate) balancer: Option<&'a LoadBalancer>,
}

/// The chain of a service as called from `datacenter`; `None` until its entries are known.
pub(crate) fn chain(
    inputs: &Inputs<'_>,
    owner: &Tenancy,
    service: &Str,
    datacenter: &str,
    overrides: &Overrides,
) -> Option<Result<Chain, String>> {
    let query = Query::Chain { tenancy: owner.clone(), service: ServiceName::from(service.clone()) };
    let answer = inputs.read(query)?;
    let QueryResult::Chain(parts) = &*answer else { return None };
    let request = Request { service, datacenter, trust_domain: &parts.trust_domain, overrides };
    Some(compile(&View::new(&service_config::chain::EntryIndex::new(&parts.entries), owner), &request))
}

/// Starts the name of each member of an aggregate cluster.
pub(crate) const FAILOVER_PREFIX: &str = "failover-target~";

/// A cluster without endpoints, for routes and failover to name.
pub(crate) fn empty(name: &str) -> Json {
    json!({ "name": name, "type": "STATIC" })
}

/// A cluster that uses the first healthy one of its members.
fn aggregate(name: &str, members: &[String], connect_timeout_ns: i64) -> Json {
    let config =
        typed("envoy.extensions.clusters.aggregate.v3.ClusterConfig", json!({ "clusters": members }));
    json!({
        "name": name,
        "alt_stat_name": name,
        "connect_timeout": seconds(connect_timeout_ns),
        "lb_policy": "CLUSTER_PROVIDED",
        "cluster_type": { "name": "envoy.clusters.aggregate", "typed_config": config },
    })
}

/// The settings that all upstream clusters have.
fn generated(name: &str, connect_timeout_ns: i64, protocol: &str, settings: &Settings) -> Json {
    some(json!({
        "alt_stat_name": name,
        "connect_timeout": seconds(connect_timeout_ns),
        "common_lb_config": { "healthy_panic_threshold": {} },
        "circuit_breakers": limits(settings),
        "outlier_detection": outliers(settings),
        "typed_extension_protocol_options": upstream_options(protocol),
    }))
}

/// Name of the cluster of a place.
pub(crate) fn name(chain: &Chain, target: &Str) -> String {
    match (chain.targets.get(target), chain.customized.as_str()) {
        (None, _) => String::new(),
        (Some(target), _) if target.name.is_empty() => target.id.to_string(),
        (Some(target), "") => target.name.to_string(),
        (Some(target), mark) => format!("{mark}~{}", target.name),
    }
}

impl<'a> Clusters<'a> {
    /// Those of a gateway for callers outside the mesh.
    pub(crate) fn of_gateway(
        around: &'a AgentContext,
        inputs: &'a Inputs<'a>,
        identity: &'a Identity<'a>,
        tenancy: &'a Tenancy,
        settings: &Settings,
    ) -> Self {
        Self {
            around,
            inputs,
            identity,
            tenancy,
            fetch_timeout: fetch_timeout(settings),
            calls_functions: false,
        }
    }
}

impl Clusters<'_> {
    /// The chain of a service, as soon as its entries are known.
    pub(crate) fn chain(
        &self,
        owner: &Tenancy,
        service: &Str,
        datacenter: &Str,
        overrides: &Overrides,
    ) -> Option<Result<Chain, String>> {
        let datacenter = if datacenter.is_empty() { &self.around.datacenter } else { datacenter };
        Some(chain(self.inputs, owner, service, datacenter, overrides)?.map(|c| self.name_peer_targets(c)))
    }

    /// Names the targets at known peers, which needs their trust domains.
    pub(crate) fn name_peer_targets(&self, mut chain: Chain) -> Chain {
        for target in chain.targets.values_mut() {
            if let Some(peer) = self.peer(target) {
                target.name = peer.cluster_name(&target.service, target.tenancy.namespace()).into();
            }
        }
        chain
    }

    /// The peer of a target. Only the peerings of the proxy's own partition count.
    fn peer(&self, target: &Target) -> Option<peers::Peer> {
        let partition = self.tenancy.partition();
        if target.peer.is_empty() || target.tenancy.partition() != partition {
            return None;
        }
        peers::named(&peers::all(self.inputs, partition), &target.peer).cloned()
    }

    /// Adds a cluster for each place that a chain leads to.
    pub(crate) fn add_all(&self, out: &mut Resources, chain: &Chain, settings: &Settings) {
        for node in chain.nodes.values() {
            if let Node::Resolver(resolver) = node {
                self.add_place(out, chain, resolver, &name(chain, &resolver.target), settings);
            }
        }
    }

    /// Adds the cluster of a place; with others to fall back to, one that tries one after the other.
    fn add_place(
        &self,
        out: &mut Resources,
        chain: &Chain,
        resolver: &Resolver,
        name: &str,
        settings: &Settings,
    ) {
        let balancer = resolver.load_balancer.as_ref();
        let connect_timeout_ns = resolver.connect_timeout_ns;
        if resolver.failover.is_empty() {
            let target = resolver.target.clone();
            let cluster = Cluster { name: name.to_owned(), target, connect_timeout_ns };
            return self.add_cluster(out, chain, &cluster, balancer, settings);
        }
        let targets = std::iter::once(&resolver.target).chain(&resolver.failover).cloned();
        let members: Vec<Cluster> = targets
            .enumerate()
            .map(|(i, target)| Cluster {
                name: format!("{FAILOVER_PREFIX}{i}~{name}"),
                target,
                connect_timeout_ns,
            })
            .collect();
        members.iter().for_each(|member| self.add_cluster(out, chain, member, balancer, settings));
        let names: Vec<String> = members.into_iter().map(|member| member.name).collect();
        out.add(Kind::Cluster, name, &aggregate(name, &names, connect_timeout_ns));
    }

    fn add_cluster(
        &self,
        out: &mut Resources,
        chain: &Chain,
        cluster: &Cluster,
        balancer: Option<&LoadBalancer>,
        settings: &Settings,
    ) {
        let Some(target) = chain.targets.get(&cluster.target) else { return };
        let name = cluster.name.as_str();
        if self.calls_functions
            && sees_requests(&chain.protocol)
            && let Ok(Some(function)) = Function::of(&chain.extensions)
        {
            return out.add(Kind::Cluster, name, &function.cluster(name, cluster.connect_timeout_ns));
        }
        if !target.peer.is_empty() {
            let read = |peer| Import::read(self.inputs, &peer, &target.tenancy, &target.service);
            let cluster = PeerCluster {
                name,
                protocol: &chain.protocol,
                mesh_gateway: &target.mesh_gateway,
                connect_timeout_ns: cluster.connect_timeout_ns,
                balancer,
            };
            return self.add_peer(out, &cluster, self.peer(target).and_then(read).as_ref(), settings);
        }
        let id = SpiffeId::service(
            &self.identity.roots.trust_domain,
            &target.tenancy,
            &target.datacenter,
            &target.service,
        );
        let tls = self.identity.outgoing(&target.sni, &[id.to_string()]);
        let mut value = match EscapeHatch::CLUSTER.read(settings) {
            Ok(Some(own)) if chain.default => own,
            Err(text) if chain.default => return out.refused.push((Kind::Cluster, Str::new(name), text)),
            _ => {
                let mut value = generated(name, cluster.connect_timeout_ns, &chain.protocol, settings);
                balance(&mut value, balancer);
                value
            }
        };
        value["transport_socket"] = tls;
        self.add_discovered(out, name, value, self.endpoints(target));
    }

    /// Adds the cluster of an imported service, which is empty while the peer does not export it.
    pub(crate) fn add_peer(
        &self,
        out: &mut Resources,
        cluster: &PeerCluster<'_>,
        import: Option<&Import>,
        settings: &Settings,
    ) {
        let name = cluster.name;
        let Some(import) = import else { return out.add(Kind::Cluster, name, &empty(name)) };
        // A gateway that terminates HTTP takes both versions, so all upstreams that share the cluster can use the exporter's.
        let protocol = if sees_requests(&import.protocol) { &import.protocol } else { cluster.protocol };
        let mut value = generated(name, cluster.connect_timeout_ns, protocol, settings);
        balance(&mut value, cluster.balancer);
        // There may be only one gateway, and failover needs it ejected when the service behind it fails.
        let most = &mut value["outlier_detection"]["max_ejection_percent"];
        if most.is_null() {
            *most = 100.into();
        }
        value["transport_socket"] =
            self.identity.outgoing_to(out, &import.peer, &import.sni, &import.spiffe_ids);
        let endpoints = match cluster.mesh_gateway {
            "local" => self.gateways(None, self.tenancy.node_scope(), From::Inside, &import.endpoints),
            _ => Some(import.endpoints.clone()),
        };
        endpoints::resolve_in_background(&mut value, endpoints.as_deref().unwrap_or_default());
        self.add_discovered(out, name, value, endpoints);
    }

    /// Adds a cluster with the endpoints from the catalog, unless an escape hatch gave it another discovery type.
    pub(crate) fn add_discovered(
        &self,
        out: &mut Resources,
        name: &str,
        mut value: Json,
        endpoints: Option<Vec<Endpoint>>,
    ) {
        value["name"] = name.into();
        if value.get("cluster_type").is_some() || value.get("type").is_some_and(|kind| kind != "EDS") {
            return out.add(Kind::Cluster, name, &value);
        }
        if let Some(endpoints) = endpoints.as_ref().filter(|e| !endpoints::are_numbers(e)) {
            value["type"] = "STRICT_DNS".into();
            value["eds_cluster_config"] = Json::Null;
            value["dns_lookup_family"] = "V4_PREFERRED".into();
            value["load_assignment"] = endpoints::assignment(name, endpoints);
            return out.add(Kind::Cluster, name, &some(value));
        }
        value["type"] = "EDS".into();
        if value["eds_cluster_config"].get("eds_config").is_none() {
            value["eds_cluster_config"] = json!({ "eds_config": source(self.fetch_timeout.as_ref()) });
        }
        // A proxy waits for the addresses of each cluster that it gets.
        out.add_with(Kind::Cluster, name, &value, vec![(Kind::Endpoints, Str::new(name))]);
        if let Some(endpoints) = endpoints {
            out.add(Kind::Endpoints, name, &endpoints::assignment(name, &endpoints));
        }
    }

    /// Instances of a place that may be called from here; `None` until they are known.
    fn rows(&self, target: &Target) -> Option<Arc<QueryResult>> {
        if !target.is_open_to(self.tenancy.partition()) {
            return Some(Arc::new(QueryResult::ServiceHealth(Vec::new())));
        }
        let datacenter = Some(&target.datacenter).filter(|name| **name != self.around.datacenter);
        let query = Query::ServiceHealth {
            tenancy: target.tenancy.clone(),
            peer: Default::default(),
            service: ServiceName::from(target.service.clone()),
            lookup: ServiceLookup::Connect,
            tags: Vec::new(),
            passing_only: false,
        };
        self.inputs.instances(datacenter, query, &target.instances.filter)
    }

    /// Adds a way to those instances of this datacenter that callers may name one by one (`DialedDirectly`): what connections to these
    /// addresses go to. The instance is the one that the caller meant.
    pub(crate) fn add_direct(&self, out: &mut Resources, chain: &Chain) -> Vec<(String, BTreeSet<IpAddr>)> {
        let mut ways = Vec::new();
        let near = |target: &&Target| target.datacenter == self.around.datacenter && target.peer.is_empty();
        for target in chain.targets.values().filter(near) {
            let Some(found) = self.rows(target) else { continue };
            let QueryResult::ServiceHealth(rows) = &*found else { continue };
            let direct = rows.iter().filter(|row| {
                let proxy = row.service.proxy.as_ref().and_then(|proxy| proxy.transparent_proxy.as_ref());
                proxy.is_some_and(|settings| settings.dialed_directly)
            });
            let direct: Vec<_> = direct.cloned().collect();
            let places = endpoints::of_rows(&direct, From::Inside, false);
            let places: BTreeSet<IpAddr> = places.iter().filter_map(|e| e.address.parse().ok()).collect();
            if places.is_empty() {
                continue;
            }
            let name = format!("passthrough~{}", target.sni);
            let trust = &self.identity.roots.trust_domain;
            let id = SpiffeId::service(trust, &target.tenancy, &target.datacenter, &target.service);
            let timeout = chain.nodes.values().find_map(|node| match node {
                Node::Resolver(resolver) => Some(resolver.connect_timeout_ns),
                _ => None,
            });
            let value = json!({
                "name": name,
                "type": "ORIGINAL_DST",
                "lb_policy": "CLUSTER_PROVIDED",
                "connect_timeout": seconds(timeout.unwrap_or(5_000_000_000)),
                "transport_socket": self.identity.outgoing(&target.sni, &[id.to_string()]),
            });
            out.add(Kind::Cluster, &name, &value);
            ways.push((name, places));
        }
        ways
    }

    /// Addresses of a place; `None` until they are known.
    fn endpoints(&self, target: &Target) -> Option<Vec<Endpoint>> {
        let remote = target.datacenter != self.around.datacenter;
        let datacenter = remote.then_some(&target.datacenter);
        let rows = self.rows(target)?;
        let QueryResult::ServiceHealth(rows) = &*rows else { return None };
        let from = if remote { From::Outside } else { From::Inside };
        let direct = endpoints::of_rows(rows, from, target.instances.only_passing);
        let (near, far) = (self.tenancy.node_scope(), target.tenancy.node_scope());
        let (gateways, of, from) = match target.mesh_gateway.as_str() {
            _ if !remote && near == far => return Some(direct),
            "local" => (None, near, From::Inside),
            "remote" => (datacenter, far, From::Outside),
            _ => return Some(direct),
        };
        self.gateways(gateways, of, from, &direct)
    }

    /// The mesh gateways of a partition, in front of the endpoints `direct`; `None` until they are known.
    fn gateways(
        &self,
        datacenter: Option<&Str>,
        partition: Tenancy,
        from: From,
        direct: &[Endpoint],
    ) -> Option<Vec<Endpoint>> {
        let query = Query::KindHealth { tenancy: partition, kind: ServiceKind::MeshGateway };
        let rows = self.inputs.read_in(datacenter, query, &Str::default())?;
        let QueryResult::ServiceHealth(rows) = &*rows else { return None };
        // A gateway without a healthy instance behind it is no help: another place has to be tried.
        let reachable = direct.iter().any(|e| e.healthy);
        let mut through = endpoints::of_rows(rows, from, false);
        through.iter_mut().for_each(|gateway| gateway.healthy &= reachable);
        Some(through)
    }
}

/// A setting as one of Envoy's 32-bit counts; a negative one is ignored.
pub(crate) fn count(settings: &Settings, key: &str) -> Option<i64> {
    settings.number(key).filter(|n| *n >= 0).map(|n| n.min(u32::MAX.into()))
}

/// Most connections and requests at a time.
pub(crate) fn limits(settings: &Settings) -> Json {
    let Some(limits) = settings.inner("limits") else { return json!({}) };
    let threshold = some(json!({
        "max_connections": count(&limits, "max_connections"),
        "max_pending_requests": count(&limits, "max_pending_requests"),
        "max_requests": count(&limits, "max_concurrent_requests"),
    }));
    match threshold.as_object().is_some_and(|t| t.is_empty()) {
        true => json!({}),
        false => json!({ "thresholds": [threshold] }),
    }
}

/// When an instance is given a rest because of its answers.
pub(crate) fn outliers(settings: &Settings) -> Json {
    let Some(check) = settings.inner("passive_health_check") else { return json!({}) };
    // Envoy's timers count milliseconds, and one of 0 would spin.
    let time = |name: &str| check.nanos(name).filter(|ns| *ns > 0).map(|ns| seconds(ns.max(1_000_000)));
    let percent = |name: &str| count(&check, name).map(|n| n.min(100));
    some(json!({
        "interval": time("interval"),
        "consecutive_5xx": count(&check, "max_failures").filter(|n| *n > 0),
        "enforcing_consecutive_5xx": percent("enforcing_consecutive_5xx"),
        "max_ejection_percent": percent("max_ejection_percent"),
        "base_ejection_time": time("base_ejection_time"),
    }))
}

/// How an instance is chosen.
pub(crate) fn balance(cluster: &mut Json, balancer: Option<&LoadBalancer>) {
    let Some(balancer) = balancer else { return };
    let policy = match balancer.policy.as_str() {
        "" => return,
        known => known.to_uppercase(),
    };
    cluster["lb_policy"] = policy.into();
    if balancer.policy == "least_request"
        && let Some(settings) = &balancer.least_request_config
        && settings.choice_count > 0
    {
        cluster["least_request_lb_config"] = json!({ "choice_count": settings.choice_count.max(2) });
    }
    if balancer.policy == "ring_hash"
        && let Some(settings) = &balancer.ring_hash_config
    {
        let size = |n: i64| (n > 0).then_some(n.min(RING_SIZE_MAX));
        let (mut least, most) = (size(settings.minimum_ring_size), size(settings.maximum_ring_size));
        if most.is_some_and(|most| most < least.unwrap_or(RING_SIZE_DEFAULT)) {
            least = most;
        }
        cluster["ring_hash_lb_config"] =
            some(json!({ "minimum_ring_size": least, "maximum_ring_size": most }));
    }
}
