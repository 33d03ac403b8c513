//! Plans the clusters for discovery chain targets.

mod authorizers;

pub(crate) use crate::plan::clusters::name;

use crate::{
    endpoints::{self, AddressScope, Endpoint, Resolve},
    escape_hatches,
    function::Function,
    http::{self, sees_requests},
    imports::Import,
    input::{AgentContext, Inputs, Proxy, health, peer_health, proxy_defaults},
    peers,
    plan::{
        clusters::{
            self as plan,
            locality::{self, Preference},
        },
        nanos,
    },
    resources::{Resources, Style},
    settings::Settings,
    tls::Identity,
};
use connect_ca::SpiffeId;
use proxy_plan::{Cluster, Discovery, Handler, defaults::CONNECT_TIMEOUT};
use service_config::{
    View,
    chain::{Chain, Node, Overrides, Request, Resolver, Target, compile, effective_policy},
};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc, time::Duration};
use types::{
    PeerName, Str, Tenancy,
    entry::EntryKind,
    query::{Query, QueryResult, ServiceLookup},
    record::{AccessLogs, CheckServiceNode, Locality, ServiceKind, ServiceProxy},
};

/// Settings shared by all clusters of a proxy.
pub(crate) struct Clusters<'a> {
    pub(crate) agent: &'a AgentContext,
    pub(crate) inputs: &'a Inputs<'a>,
    pub(crate) identity: &'a Identity<'a>,
    pub(crate) tenancy: &'a Tenancy,
    /// Whether this proxy invokes Lambda services directly, instead of through a gateway.
    pub(crate) calls_functions: bool,
}

pub(crate) struct PeerCluster<'a> {
    pub(crate) name: &'a str,
    /// The protocol of the listener that uses the cluster.
    pub(crate) protocol: &'a str,
    /// The mesh gateway mode. Only `local` has an effect, because an imported service's endpoints already are the peer's gateways.
    pub(crate) mesh_gateway: &'a str,
    pub(crate) connect_timeout_ns: i64,
}

/// Compiles a service's discovery chain for `datacenter`. Returns `None` until its entries are loaded.
pub(crate) fn chain(
    inputs: &Inputs<'_>,
    owner: &Tenancy,
    service: &Str,
    datacenter: &str,
    overrides: &Overrides,
) -> Option<Result<Chain, String>> {
    let answer = inputs.chain_parts(owner, service)?;
    let QueryResult::Chain(parts) = &*answer else { return None };
    let request = Request { service, datacenter, trust_domain: &parts.trust_domain, overrides };
    Some(
        compile(&View::new(&service_config::chain::EntryIndex::new(&parts.entries), owner), &request)
            .map_err(String::from),
    )
}

/// Half of the default drain time, which leaves the last request its default timeout.
const TUNNEL_REUSE: Duration = Duration::from_secs(15);

pub(crate) const FAILOVER_PREFIX: &str = "failover-target~";

pub(crate) fn tcp_handler(
    chain: &Chain,
    resolver: &Resolver,
    stat_prefix: &str,
    logs: Option<&AccessLogs>,
) -> Handler {
    let lifetime = chain.targets.get(&resolver.target).map(|target| plan::lifetime(&target.policy));
    http::tcp(stat_prefix, Some(&name(chain, &resolver.target)), lifetime.unwrap_or_default(), logs)
}

impl<'a> Clusters<'a> {
    /// Returns the cluster settings for an ingress or API gateway.
    pub(crate) fn of_gateway(
        agent: &'a AgentContext,
        inputs: &'a Inputs<'a>,
        identity: &'a Identity<'a>,
        tenancy: &'a Tenancy,
    ) -> Self {
        Self { agent, inputs, identity, tenancy, calls_functions: false }
    }
}

impl Clusters<'_> {
    /// Compiles a service's discovery chain. Returns `None` until its entries are loaded.
    pub(crate) fn chain(
        &self,
        owner: &Tenancy,
        service: &Str,
        datacenter: &Str,
        overrides: &Overrides,
    ) -> Option<Result<Chain, String>> {
        let datacenter = if datacenter.is_empty() { &self.agent.datacenter } else { datacenter };
        Some(chain(self.inputs, owner, service, datacenter, overrides)?.map(|c| self.name_peer_targets(c)))
    }

    /// Sets the names of peer targets, which depend on each peer's trust domain. Unknown peers are skipped.
    pub(crate) fn name_peer_targets(&self, mut chain: Chain) -> Chain {
        for target in chain.targets.values_mut() {
            if let Some(peer) = self.peer(target) {
                target.name = peer.cluster_name(&target.service, target.tenancy.namespace()).into();
            }
        }
        chain
    }

    /// Looks up a target's peer among the peerings of the proxy's partition.
    fn peer(&self, target: &Target) -> Option<peers::Peer> {
        let partition = self.tenancy.partition();
        if target.peer.is_empty() || target.tenancy.partition() != partition {
            return None;
        }
        peers::named(&peers::all(self.inputs, partition), &target.peer).cloned()
    }

    pub(crate) fn add_all(&self, out: &mut Resources, chain: &Chain, settings: &Settings) {
        for node in chain.nodes.values() {
            if let Node::Resolver(resolver) = node {
                self.add_resolver(out, chain, resolver, &name(chain, &resolver.target), settings);
            }
        }
    }

    /// Adds a resolver's cluster and, with failover, the member clusters of the aggregate.
    fn add_resolver(
        &self,
        out: &mut Resources,
        chain: &Chain,
        resolver: &Resolver,
        name: &str,
        settings: &Settings,
    ) {
        let Some(primary) = chain.targets.get(&resolver.target) else { return };
        let plan = |name: &str, target| plan::of_target(name, chain, resolver, target, settings);
        if resolver.failover.is_empty() {
            return self.add_cluster(out, chain, primary, plan(name, primary), settings);
        }
        let others = resolver.failover.iter().filter_map(|id| chain.targets.get(id));
        // Name the aggregate's member clusters before sorting, so that reordering does not rename them and drop their connections.
        let member = |(i, target)| (format!("{FAILOVER_PREFIX}{i}~{name}"), target);
        let mut members: Vec<_> = std::iter::once(primary).chain(others).enumerate().map(member).collect();
        for (name, target) in &members {
            self.add_cluster(out, chain, target, plan(name, target), settings);
        }
        if let Some(policy) = resolver.failover_policy.as_ref().filter(|policy| locality::reorders(policy)) {
            members[1..].sort_by_cached_key(|(_, target)| {
                locality::failover_distance(
                    policy,
                    &self.inputs.locality,
                    self.localities(target).into_iter(),
                )
            });
        }
        let names = members.into_iter().map(|(name, _)| name.into()).collect();
        out.add_cluster(plan::failover(&plan(name, primary), names), Style::Upstream);
    }

    /// Returns the localities of a target's known instances. For a peer, the instances are its mesh gateways.
    fn localities(&self, target: &Target) -> Vec<Locality> {
        let found = match self.peer(target) {
            None if target.peer.is_empty() => self.rows(target),
            None => None,
            Some(peer) => {
                let peer = PeerName::new(peer.name());
                self.inputs.read(peer_health(&target.tenancy, peer, &target.service, ServiceLookup::Connect))
            }
        };
        let Some(QueryResult::ServiceHealth(rows)) = found.as_deref() else { return Vec::new() };
        rows.iter().map(|row| locality::of_instance(Some(&row.node), &row.service)).collect()
    }

    fn add_cluster(
        &self,
        out: &mut Resources,
        chain: &Chain,
        target: &Target,
        cluster: Cluster,
        settings: &Settings,
    ) {
        if self.calls_functions
            && sees_requests(&chain.protocol)
            && let Ok(Some(function)) = Function::of(&chain.extensions)
        {
            let timeout = cluster.connect_timeout.unwrap_or(CONNECT_TIMEOUT);
            return out.add_cluster(function.cluster(&cluster.name, timeout), Style::Plain);
        }
        if !target.peer.is_empty() {
            let read = |peer| Import::read(self.inputs, &peer, &target.tenancy, &target.service);
            let import = self.peer(target).and_then(read);
            return self.add_import(out, cluster, &target.mesh_gateway, import.as_ref());
        }
        let id = SpiffeId::service(
            &self.identity.roots.trust_domain,
            &target.tenancy,
            &target.datacenter,
            &target.service,
        );
        let cluster =
            Cluster { tls: Some(self.identity.outgoing(&target.sni, &[id.to_string()])), ..cluster };
        if chain.default
            && escape_hatches::add_cluster(out, settings, &cluster, || {
                self.endpoints(target, &Preference::None)
            })
        {
            return;
        }
        let mut found =
            self.endpoints(target, &Preference::new(target.locality.as_ref(), &self.inputs.locality));
        if cluster.name.starts_with(FAILOVER_PREFIX) && self.has_failed_behind_gateways(target) {
            found.iter_mut().flatten().for_each(|endpoint| endpoint.healthy = false);
        }
        let is_far = target.datacenter != self.agent.datacenter
            || target.tenancy.partition() != self.tenancy.partition();
        let is_tunneled = is_far && matches!(target.mesh_gateway.as_str(), "local" | "remote");
        let cluster = if is_tunneled { tunneled(out, cluster) } else { cluster };
        add_upstream(out, cluster, found, Resolve::ALL);
    }

    /// Adds the cluster of an upstream with a `DestinationPeer`. No service-resolver applies to it, only `DestinationDefaults`.
    pub(crate) fn add_peer(
        &self,
        out: &mut Resources,
        cluster: &PeerCluster<'_>,
        import: Option<&Import>,
        settings: &Settings,
    ) {
        let defaults = self.inputs.shared(self.tenancy, EntryKind::ProxyDefaults);
        let policy = effective_policy(defaults.as_deref().and_then(proxy_defaults), None, "");
        let mut plan = plan::of_policy(cluster.name, &policy, cluster.protocol, settings);
        if plan.connect_timeout.is_none() || settings.number("connect_timeout_ms").is_some_and(|ms| ms > 0) {
            plan.connect_timeout = Some(nanos(cluster.connect_timeout_ns));
        }
        self.add_import(out, plan, cluster.mesh_gateway, import);
    }

    /// Adds the cluster of a service imported from a peer. It has no endpoints while the peer does not export the service.
    fn add_import(&self, out: &mut Resources, cluster: Cluster, mesh_gateway: &str, import: Option<&Import>) {
        let Some(import) = import else { return out.add_cluster(plan::empty(&cluster.name), Style::Plain) };
        let tls = Some(self.identity.outgoing_to(out, &import.peer, &import.sni, &import.spiffe_ids));
        let cluster = if mesh_gateway == "local" { tunneled(out, cluster) } else { cluster };
        let endpoints = match mesh_gateway {
            "local" => self.gateways(None, self.tenancy.node_scope(), AddressScope::Lan, &import.endpoints),
            _ => Some(import.endpoints.clone()),
        };
        add_upstream(
            out,
            Cluster { tls, ..plan::for_peer(cluster, &import.protocol) },
            endpoints,
            Resolve::IN_BACKGROUND,
        );
    }

    /// Returns the instances of a target that this proxy may call, or `None` until they are loaded.
    fn rows(&self, target: &Target) -> Option<Arc<QueryResult>> {
        if !target.is_open_to(self.tenancy.partition()) {
            return Some(Arc::new(QueryResult::ServiceHealth(Vec::new())));
        }
        let datacenter = Some(&target.datacenter).filter(|name| **name != self.agent.datacenter);
        let query = health(&target.tenancy, &target.service, ServiceLookup::Connect);
        self.inputs.instances(datacenter, query, &target.instances.filter)
    }

    /// Whether only terminating gateways lead to a target, and none of its instances is healthy. The gateways' own checks do not show that.
    /// No instance at all does not count, because the token may be unable to read them.
    fn has_failed_behind_gateways(&self, target: &Target) -> bool {
        let is_gateway = |row: &CheckServiceNode| row.service.kind == ServiceKind::TerminatingGateway;
        let Some(found) = self.rows(target) else { return false };
        if !matches!(&*found, QueryResult::ServiceHealth(rows) if !rows.is_empty() && rows.iter().all(is_gateway))
        {
            return false;
        }
        let datacenter = Some(&target.datacenter).filter(|name| **name != self.agent.datacenter);
        let query = health(&target.tenancy, &target.service, ServiceLookup::Plain);
        let outside = self.inputs.read_in(datacenter, query, &target.instances.filter);
        let Some(QueryResult::ServiceHealth(rows)) = outside.as_deref() else { return false };
        !rows.is_empty()
            && !endpoints::of_rows(rows, AddressScope::Lan, target.instances.only_passing)
                .iter()
                .any(|one| one.healthy)
    }

    /// Returns the loaded instances of the chain's targets in the local datacenter.
    pub(crate) fn local_rows(&self, chain: &Chain) -> impl Iterator<Item = Arc<QueryResult>> {
        chain.targets.values().filter(|target| self.is_local(target)).filter_map(|target| self.rows(target))
    }

    fn is_local(&self, target: &Target) -> bool {
        target.datacenter == self.agent.datacenter && target.peer.is_empty()
    }

    /// Adds a passthrough cluster for each local target that has `DialedDirectly` instances. Returns each cluster with its instances' IPs.
    /// The caller's own IP is omitted, because a connection to it would reach the application instead of the proxy.
    pub(crate) fn add_direct(
        &self,
        out: &mut Resources,
        chain: &Chain,
        caller: &Proxy,
    ) -> Vec<(String, BTreeSet<IpAddr>)> {
        let mut passthroughs = Vec::new();
        for target in chain.targets.values().filter(|target| self.is_local(target)) {
            let Some(found) = self.rows(target) else { continue };
            let QueryResult::ServiceHealth(rows) = &*found else { continue };
            // Skip terminating gateways, whose IP does not identify a single instance.
            let direct = rows.iter().filter(|row| {
                (target.dialed_directly && row.service.kind != ServiceKind::TerminatingGateway)
                    || row.service.proxy.as_deref().is_some_and(is_dialed_directly)
            });
            let own = rows.iter().filter(|row| row.service.id.as_str() == caller.id.as_str());
            let own = own.filter(|row| row.node.name.eq_ignore_ascii_case(&caller.node));
            let addresses = &ips(direct) - &ips(own);
            if addresses.is_empty() {
                continue;
            }
            let name = format!("passthrough~{}", target.sni);
            let trust = &self.identity.roots.trust_domain;
            let id = SpiffeId::service(trust, &target.tenancy, &target.datacenter, &target.service);
            let timeout = chain.nodes.values().find_map(|node| match node {
                Node::Resolver(resolver) => Some(resolver.connect_timeout_ns),
                _ => None,
            });
            let policy = plan::of_policy(&name, &target.policy, "tcp", &Settings::default());
            let cluster = Cluster {
                discovery: Discovery::OriginalDestination,
                tls: Some(self.identity.outgoing(&target.sni, &[id.to_string()])),
                connect_timeout: policy
                    .connect_timeout
                    .map(|_| target.connect_timeout_ns)
                    .or(timeout)
                    .map(nanos),
                breakers: plan::if_any(policy.breakers),
                keepalive: policy.keepalive,
                ..plan::empty(&name)
            };
            out.add_cluster(cluster, Style::Plain);
            passthroughs.push((name, addresses));
        }
        passthroughs
    }

    /// The endpoints of a discovery chain target; `None` until they have been fetched.
    fn endpoints(&self, target: &Target, preference: &Preference<'_>) -> Option<Vec<Endpoint>> {
        let remote = target.datacenter != self.agent.datacenter;
        let datacenter = remote.then_some(&target.datacenter);
        let rows = self.rows(target)?;
        let QueryResult::ServiceHealth(rows) = &*rows else { return None };
        let from = if remote { AddressScope::Wan } else { AddressScope::Lan };
        let direct = endpoints::ranked(rows, from, target.instances.only_passing, preference);
        let (near, far) = (self.tenancy.node_scope(), target.tenancy.node_scope());
        let (gateways, of, from) = match target.mesh_gateway.as_str() {
            _ if !remote && near == far => return Some(direct),
            "local" => (None, near, AddressScope::Lan),
            "remote" => (datacenter, far, AddressScope::Wan),
            _ => return Some(direct),
        };
        self.gateways(gateways, of, from, &direct)
    }

    /// Returns a partition's mesh gateways as the endpoints of a target, or `None` until they are loaded. `direct` holds the target's own
    /// endpoints, which decide whether the gateways count as healthy.
    fn gateways(
        &self,
        datacenter: Option<&Str>,
        partition: Tenancy,
        from: AddressScope,
        direct: &[Endpoint],
    ) -> Option<Vec<Endpoint>> {
        let query = Query::KindHealth { tenancy: partition, kind: ServiceKind::MeshGateway };
        let rows = self.inputs.read_in(datacenter, query, &Str::default())?;
        let QueryResult::ServiceHealth(rows) = &*rows else { return None };
        // Treat the gateways as unhealthy if the target has no healthy instance, so that failover still happens.
        let reachable = direct.iter().any(|e| e.healthy);
        let mut through = endpoints::of_rows(rows, from, false);
        through.iter_mut().for_each(|gateway| gateway.healthy &= reachable);
        Some(through)
    }
}

/// Limits how long the built-in proxy reuses an HTTP connection through a mesh gateway. A gateway that drains cannot ask its callers to
/// reconnect, because it does not see their requests.
fn tunneled(out: &Resources, mut cluster: Cluster) -> Cluster {
    if out.is_planned() {
        cluster.pool.lifetime.total.get_or_insert(TUNNEL_REUSE);
    }
    cluster
}

/// Whether a proxy's registration lets downstreams dial it by its IP.
pub(crate) fn is_dialed_directly(proxy: &ServiceProxy) -> bool {
    proxy.transparent_proxy.as_ref().is_some_and(|settings| settings.dialed_directly)
}

/// Returns the LAN IP addresses of instances, skipping host names.
fn ips<'a>(rows: impl Iterator<Item = &'a CheckServiceNode>) -> BTreeSet<IpAddr> {
    rows.filter_map(|row| endpoints::dial_address(row, AddressScope::Lan).0.parse().ok()).collect()
}

/// Adds an upstream's cluster and its endpoints. `found` is `None` until the endpoints have been fetched.
pub(crate) fn add_upstream(
    out: &mut Resources,
    cluster: Cluster,
    found: Option<Vec<Endpoint>>,
    resolve: Resolve,
) {
    endpoints::add(out, plan::without_panic(cluster), Style::Upstream, found, resolve);
}
