//! The listeners and clusters of a sidecar's upstreams.

use crate::{
    built_in,
    clusters::{self, Clusters},
    endpoints::{self, AddressScope, Resolve},
    escape_hatches,
    function::{self, Function},
    http::{self, sees_requests, tcp_proxy},
    input::{Proxy, ProxyKind},
    kind::Kind,
    paths, peers,
    plan::{
        clusters as plan, millis,
        routes::{catch_all, to_cluster},
    },
    resources::{Resources, Style},
    routes::{self, Caller},
    settings::Settings,
    sidecar::named_ports::Called,
};
use connect_ca::SpiffeId;
use proxy_plan::{
    Address, Cluster, Direction, Handler, Listener, Normalization, Route, RouteTable, Routes,
    defaults::CONNECT_TIMEOUT,
};
use service_config::{
    View,
    chain::{Chain, Node, Overrides},
};
use std::collections::BTreeSet;
use types::{
    Str, Tenancy,
    entry::{DestinationPolicy, Mesh, RouteDefaults},
    names::fold,
    prepared::{Execute, ExecuteTarget},
    query::{Query, QueryResult},
    record::{AccessLogs, NodeService, Upstream},
};

/// Settings shared by all upstreams of a proxy.
pub(crate) struct Upstreams<'a> {
    pub(crate) clusters: Clusters<'a>,
    pub(crate) logs: Option<&'a AccessLogs>,
    pub(crate) validate_clusters: bool,
    kind: ProxyKind,
    caller: Caller<'a>,
    /// Route defaults for upstreams without a discovery chain.
    route_defaults: Option<RouteDefaults>,
    normalization: Normalization,
}

impl<'a> Upstreams<'a> {
    /// Creates the settings shared by the upstreams of the sidecar `instance`. `own` holds the config entries of the sidecar's own service.
    pub(crate) fn new(
        clusters: Clusters<'a>,
        instance: &'a NodeService,
        proxy: &'a Proxy,
        own: &View<'_>,
        mesh: Option<&Mesh>,
    ) -> Self {
        Self {
            logs: instance.proxy.as_ref().and_then(|p| p.access_logs.as_deref()),
            validate_clusters: mesh.is_some_and(|m| m.validate_clusters),
            kind: proxy.kind,
            caller: Caller { inputs: clusters.inputs, instance, proxy },
            route_defaults: own.proxy_defaults().and_then(|d| d.route_defaults.clone()),
            normalization: paths::outgoing(mesh),
            clusters,
        }
    }
}

/// The tenancy of an upstream, which defaults to that of the proxy.
pub(crate) fn owner(upstream: &Upstream, proxy: &Tenancy) -> Tenancy {
    proxy.named(&upstream.destination_partition, &upstream.destination_namespace)
}

/// What an upstream's settings change in its discovery chain.
pub(crate) fn overrides(upstream: &Upstream) -> Overrides {
    let settings = Settings::new(upstream.config.as_ref());
    Overrides {
        protocol: Str::from(settings.text("protocol").to_lowercase()),
        connect_timeout_ns: settings.number("connect_timeout_ms").unwrap_or(0).saturating_mul(1_000_000),
        mesh_gateway: upstream.mesh_gateway.mode.clone(),
    }
}

/// Returns a service's upstream name, with the qualifiers that distinguish it from services of the same name.
pub(crate) fn named(service: &str, owner: &Tenancy, proxy: &Tenancy, more: &[(&str, &str)]) -> String {
    let other = |own, of_proxy| if own == of_proxy { "" } else { own };
    let mut parts = vec![
        ("ap", other(owner.partition(), proxy.partition())),
        ("ns", other(owner.namespace(), proxy.namespace())),
    ];
    parts.extend(more);
    parts.retain(|(_, value)| !value.is_empty());
    parts.sort_unstable();
    let mut out = service.to_owned();
    for (i, (key, value)) in parts.into_iter().enumerate() {
        out.push_str(&format!("{}{key}={value}", if i == 0 { '?' } else { '&' }));
    }
    out
}

/// Returns an upstream's ID, which is unique within its proxy.
fn id(upstream: &Upstream, owner: &Tenancy, proxy: &Tenancy) -> String {
    let port = fold(&upstream.destination_port);
    let more = [("dc", upstream.datacenter.as_str()), ("peer", &upstream.destination_peer), ("port", &port)];
    match upstream.destination_type.as_str() {
        "prepared_query" => {
            named(&format!("prepared_query:{}", upstream.destination_name), proxy, proxy, &more)
        }
        _ => named(&upstream.destination_name, owner, proxy, &more),
    }
}

fn has_listener(upstream: &Upstream) -> bool {
    !upstream.centrally_configured
        && (upstream.local_bind_port != 0 || !upstream.local_bind_socket_path.is_empty())
}

fn bind_address(upstream: &Upstream) -> &str {
    if upstream.local_bind_address.is_empty() { "127.0.0.1" } else { &upstream.local_bind_address }
}

fn listener_name(id: &str, upstream: &Upstream) -> String {
    match upstream.local_bind_socket_path.as_str() {
        "" => format!("{id}:{}:{}", bind_address(upstream), upstream.local_bind_port),
        path => format!("{id}:{path}"),
    }
}

impl Upstreams<'_> {
    /// Adds the resources of one upstream, once its discovery chain is loaded.
    pub(crate) fn add(&self, out: &mut Resources, upstream: &Upstream) {
        let settings = Settings::new(upstream.config.as_ref());
        let owner = owner(upstream, self.clusters.tenancy);
        let id = id(upstream, &owner, self.clusters.tenancy);
        if let Some(key) =
            built_in::unsupported_in_upstream(&settings).filter(|_| self.kind != ProxyKind::Envoy)
        {
            return out.report_closed(Kind::Listener, &id, key);
        }
        if upstream.destination_type == "prepared_query" {
            return self.add_query(out, upstream, &settings, &id);
        }
        if !upstream.destination_peer.is_empty() {
            let peers = peers::all(self.clusters.inputs, self.clusters.tenancy.partition());
            let (handler, _) = self.add_imported(out, &peers, upstream);
            if has_listener(upstream) {
                self.add_listener(out, &listener_name(&id, upstream), upstream, handler, &settings);
            }
            return;
        }
        let overrides = overrides(upstream);
        let called = Called {
            owner: &owner,
            service: &upstream.destination_name,
            datacenter: &upstream.datacenter,
            overrides: &overrides,
        };
        let chain = match self.clusters.chain_to_port(called, &upstream.destination_port) {
            Some(Ok(chain)) => chain,
            Some(Err(text)) => return out.refused.push((Kind::Listener, Str::from(id), text)),
            None => return,
        };
        self.clusters.add_all(out, &chain, &settings);
        let name = listener_name(&id, upstream);
        if !has_listener(upstream) || chain.default && escape_hatches::add_listener(out, &name, &settings) {
            return;
        }
        match self.handler(out, &id, &chain) {
            Ok(handler) => self.add_listener(out, &name, upstream, handler, &settings),
            Err(text) => out.refused.push((Kind::Listener, Str::from(name), text)),
        }
    }

    pub(crate) fn routes_requests(&self, protocol: &str) -> bool {
        self.kind != ProxyKind::TcpOnly && sees_requests(protocol)
    }

    /// Builds the connection handler for a discovery chain, and adds the routes that it refers to.
    pub(crate) fn handler(&self, out: &mut Resources, id: &str, chain: &Chain) -> Result<Handler, String> {
        let cluster = |target: &Str| clusters::name(chain, target);
        let tenancy = &chain.tenancy;
        let host =
            format!("{}.{}.{}.{}", chain.service, tenancy.namespace(), tenancy.partition(), chain.datacenter);
        let stat_prefix = format!("upstream.{host}").replace(':', "_");
        if self.kind == ProxyKind::TcpOnly
            && sees_requests(&chain.protocol)
            && Function::of(&chain.extensions) != Ok(None)
        {
            return Err(built_in::closed_by(function::NAME));
        }
        if !self.routes_requests(&chain.protocol) {
            let Some(Node::Resolver(resolver)) = chain.nodes.get(&chain.start) else {
                let text = "it has a router or splitter, which this TCP-only proxy cannot apply: run Envoy";
                return Err(text.to_owned());
            };
            return Ok(clusters::tcp_handler(chain, resolver, &stat_prefix, self.logs));
        }
        let function = match Function::of(&chain.extensions) {
            Err(text) if !function::is_required(&chain.extensions) => {
                out.refused.push((Kind::Listener, Str::new(id), text));
                None
            }
            // For the built-in proxy, fail closed with a handler that rejects connections. Returning an error would omit the filter chain,
            // and a transparent proxy would then pass the connections through.
            Err(_) if out.is_planned() => {
                out.report_closed(Kind::Listener, id, function::NAME);
                return Ok(Handler::Close);
            }
            found => found?,
        };
        let each = routes::for_caller(out, chain, self.caller);
        let filters = routes::filters(each.iter());
        let has_clusters = chain.nodes.values().all(|node| match node {
            Node::Resolver(resolver) => out.has_cluster(&cluster(&resolver.target)),
            _ => true,
        });
        // Inline the routes only if no config entry customizes them, because changing inline routes drains the listener's connections.
        let (routes, normalize) = if chain.default && chain.route_defaults.is_none() {
            (routes::inline(id, &host, each, has_clusters), Normalization::default())
        } else {
            let validate_clusters = (self.validate_clusters && has_clusters).then_some(true);
            let table =
                RouteTable { validate_clusters, ..routes::table(id, vec![routes::any_host(id, each)]) };
            // Normalize paths even without a service-router, so that adding a router later does not drain the listener.
            (out.add_routes(table), self.normalization)
        };
        let mut http = http::routed(&stat_prefix, &chain.protocol, routes, self.logs);
        (http.filters, http.normalize) = (filters, normalize);
        function.iter().for_each(|function| function.answer(&mut http));
        Ok(Handler::Http(http))
    }

    /// The catch-all route to `cluster`, for an upstream without a discovery chain.
    pub(crate) fn default_route(&self, cluster: &str) -> Route {
        catch_all(to_cluster(cluster, self.route_defaults.as_ref()))
    }

    /// Builds an HTTP handler without filters.
    pub(crate) fn routed(&self, stat_prefix: &str, protocol: &str, routes: Routes) -> Handler {
        Handler::Http(http::routed(stat_prefix, protocol, routes, self.logs))
    }

    fn add_listener(
        &self,
        out: &mut Resources,
        name: &str,
        upstream: &Upstream,
        handler: Handler,
        settings: &Settings,
    ) {
        let listener = Listener {
            exact_balance: settings.text("balance_outbound_connections") == "exact_balance",
            ..http::listener(name, Some(Direction::Outbound), vec![http::chain(handler)], self.logs)
        };
        if upstream.local_bind_socket_path.is_empty() {
            return out.add_listener_at(&bind_address(upstream).into(), upstream.local_bind_port, listener);
        }
        let mode = u32::from_str_radix(&upstream.local_bind_socket_mode, 8).ok().filter(|m| *m > 0);
        out.add_listener(Listener {
            address: Address::Unix(upstream.local_bind_socket_path.clone(), mode),
            ..listener
        });
    }

    fn add_query(&self, out: &mut Resources, upstream: &Upstream, settings: &Settings, id: &str) {
        let datacenter = match upstream.datacenter.as_str() {
            "" => self.clusters.agent.datacenter.as_str(),
            given => given,
        };
        let query = upstream.destination_name.as_str();
        let name =
            format!("{query}.default.{datacenter}.query.{}", self.clusters.identity.roots.trust_domain);
        let asked = Execute { connect: true, ..Execute::new(ExecuteTarget::Named(Str::new(query))) };
        let remote = (datacenter != self.clusters.agent.datacenter.as_str()).then_some(&upstream.datacenter);
        let found = self.clusters.inputs.read_in(remote, Query::Execute(Box::new(asked)), &Str::default());
        let Some(QueryResult::Executed(found)) = found.as_deref() else { return };
        // Drop the instances that the query found by failing over to a peer, because a cluster trusts only one set of CA roots.
        let nodes: Vec<_> = found.nodes.iter().filter(|row| row.service.peer.is_local()).cloned().collect();
        // Accept one identity per service and datacenter in the result.
        let names: BTreeSet<String> = nodes
            .iter()
            .map(|row| {
                let proxy = row.service.proxy.as_ref().map(|p| &p.destination_service_name);
                let service = proxy.filter(|name| !name.is_empty()).unwrap_or(&row.service.service.0);
                let trust = &self.clusters.identity.roots.trust_domain;
                SpiffeId::service(trust, &row.service.tenancy, &row.node.datacenter, service).to_string()
            })
            .collect();
        let names: Vec<String> = names.into_iter().collect();
        let here = found.datacenter == self.clusters.agent.datacenter.as_str() || found.datacenter.is_empty();
        let from = if here { AddressScope::Lan } else { AddressScope::Wan };
        let endpoints = endpoints::of_rows(&nodes, from, false);
        let protocol = settings.text("protocol").to_lowercase();
        let timeout = settings.number("connect_timeout_ms").filter(|ms| *ms > 0);
        let cluster = Cluster {
            connect_timeout: Some(timeout.map_or(CONNECT_TIMEOUT, millis)),
            tls: Some(self.clusters.identity.outgoing(&name, &names)),
            ..plan::of_policy(&name, &DestinationPolicy::default(), &protocol, settings)
        };
        if !escape_hatches::add_cluster(out, settings, &cluster, || Some(endpoints.clone())) {
            endpoints::add(out, cluster, Style::Plain, Some(endpoints), Resolve::ALL);
        }
        let listener = listener_name(id, upstream);
        if escape_hatches::add_listener(out, &listener, settings) {
            return;
        }
        let stat_prefix = format!("upstream.prepared_query_{query}").replace(':', "_");
        let handler = if self.routes_requests(&protocol) {
            let routes = routes::inline(id, query, vec![self.default_route(&name)], out.has_cluster(&name));
            self.routed(&stat_prefix, &protocol, routes)
        } else {
            tcp_proxy(&stat_prefix, &name, self.logs)
        };
        self.add_listener(out, &listener, upstream, handler, settings);
    }
}
