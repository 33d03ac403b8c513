//! The public listener, through which callers reach the application, and the clusters behind it.

use super::{
    custom_listener,
    ports::{Admission, Context, Ports},
    rate_limits::RateLimiter,
};
use crate::{
    access_log,
    clusters::count,
    guard::{self, Guard},
    http::{
        Incoming, Manager, RoutesFrom, alpn, fetch_timeout, filter, http_options, sees_requests, tcp_proxy,
        tls_inspector,
    },
    input::{AgentContext, Inputs},
    json::{milliseconds, socket, some, static_cluster},
    kind::Kind,
    peers::Consumers,
    rbac::Callers,
    resources::Resources,
    routes::Callee,
    settings::Settings,
    tls::Identity,
    transparent::original_destination,
};
use entries::proxy::EscapeHatch;
use serde_json::{Value as Json, json};
use service_config::{View, server_name};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str,
    entry::{ConfigEntry, Mesh},
    record::{NodeService, ServiceProxy},
};

/// The cluster of the application's default port.
const LOCAL_APP: &str = "local_app";
/// How long a connection to the application may take where nothing is said, milliseconds.
const LOCAL_CONNECT_MS: i64 = 5_000;
const STAT_PREFIX: &str = "public_listener";
const PLAINTEXT_STAT_PREFIX: &str = "permissive_public_listener";

/// One filter chain of the public listener.
pub(super) struct Inbound {
    /// Its `filter_chain_match`; `null` for the chain that takes what no other does.
    wanted: Json,
    /// Its transport socket; `null` for plaintext.
    tls: Json,
    pub(super) guard: Guard,
    /// The application's port, unless it is the default.
    port: Option<u16>,
    /// What follows the listener's name in that of its routes; `None` if it does not inspect requests.
    pub(super) routes: Option<String>,
}

impl Inbound {
    /// Completes a filter chain that has its filters: sets the match, the TLS context and what the guard needs.
    pub(super) fn secure(&self, chain: &mut Json, connections_only: bool) {
        for (field, value) in [("filter_chain_match", &self.wanted), ("transport_socket", &self.tls)] {
            if !value.is_null() {
                chain[field] = value.clone();
            }
        }
        self.guard.complete(chain, connections_only);
    }
}

/// The filter chains that have a guard.
struct Chains {
    /// For the local mesh, to the default port.
    local: Inbound,
    peers: Vec<Inbound>,
    /// For named ports and redirected connections.
    ports: Vec<Inbound>,
    /// Refuses the names of ports that are not served.
    unknown_ports: Option<Inbound>,
}

impl Chains {
    fn all(&self) -> impl Iterator<Item = &Inbound> {
        std::iter::once(&self.local).chain(&self.peers).chain(&self.ports).chain(&self.unknown_ports)
    }
}

/// What the public listener is made from.
pub(super) struct Public<'a> {
    pub(super) around: &'a AgentContext,
    pub(super) inputs: &'a Inputs<'a>,
    pub(super) service: &'a NodeService,
    pub(super) proxy: &'a ServiceProxy,
    pub(super) settings: &'a Settings,
    pub(super) identity: &'a Identity<'a>,
    pub(super) mesh: Option<&'a Mesh>,
    /// The entries of the service's own chain.
    pub(super) own: &'a View<'a>,
    pub(super) connections_only: bool,
}

impl Public<'_> {
    /// Where the proxy listens.
    pub(super) fn address(&self) -> (String, i64) {
        let given = self.settings.text("bind_address");
        let own = self.service.address.as_str();
        let address = match given {
            "" if own.parse::<std::net::IpAddr>().is_ok() => own,
            // A name cannot be listened on.
            "" => "0.0.0.0",
            given => given,
        };
        let port = self.settings.number("bind_port").filter(|p| *p > 0).unwrap_or(self.service.port);
        (address.to_owned(), port)
    }

    pub(super) fn protocol(&self) -> String {
        self.settings.text("protocol").to_lowercase()
    }

    fn sees_requests(&self) -> bool {
        !self.connections_only && sees_requests(&self.protocol())
    }

    /// Adds the listener and the clusters behind it; `None` while something is missing.
    pub(super) fn add(
        &self,
        out: &mut Resources,
        intentions: &[Arc<ConfigEntry>],
        consumers: &Consumers,
    ) -> Option<()> {
        let name = &self.proxy.destination_service_name;
        let (datacenter, trust_domain) = (&self.around.datacenter, &self.identity.roots.trust_domain);
        let custom = EscapeHatch::PUBLIC_LISTENER.read(self.settings);
        let context = Context {
            server_name: &server_name("", name, &self.service.tenancy, datacenter, trust_domain),
            listener: self.address().1,
            allows_plaintext: self.mesh.is_some_and(|m| m.allow_enabling_permissive_mutual_tls),
            is_generated: !self.connections_only && matches!(custom, Ok(None)),
        };
        let ports = Ports::plan(self.proxy, self.own, context);
        ports.problems.iter().for_each(|why| out.report(Kind::Listener, name, why.clone()));
        let chains = self.plan_chains(out, &ports, intentions, consumers)?;
        // Nobody comes in through a proxy without a port.
        if context.listener > 0 || !self.service.socket_path.is_empty() {
            self.add_application(out);
            for port in chains.ports.iter().filter_map(|chain| chain.port).collect::<BTreeSet<_>>() {
                self.add_cluster(out, &cluster_name(Some(port)), self.application_at(port.into()));
            }
            self.add_listener(out, &ports, &chains, custom);
        }
        Some(())
    }

    fn plan_chains(
        &self,
        out: &mut Resources,
        ports: &Ports,
        intentions: &[Arc<ConfigEntry>],
        consumers: &Consumers,
    ) -> Option<Chains> {
        let (tenancy, trust_domain) = (&self.service.tenancy, &self.identity.roots.trust_domain);
        let (http, alpn) = (self.sees_requests(), alpn(&self.protocol()));
        let trusted_hops =
            self.own.defaults(&self.proxy.destination_service_name).map_or(0, |d| d.trusted_hops);
        let mesh = Callers::Mesh { trust_domain, forwarded: &consumers.forwarded };
        let inbound = |out: &mut Resources, callers, port: Option<u16>, wanted| {
            let chain = guard::Chain { callers, http, port, trusted_hops };
            let guard = Guard::for_chain(self.around, self.inputs, tenancy, chain, intentions, out)?;
            let other = port.filter(|_| port != ports.default);
            let (tls, routes) = match callers {
                Callers::Mesh { .. } => {
                    (self.identity.incoming(alpn), other.map(|port| format!("?port={port}")))
                }
                Callers::Peer(peer) => {
                    (self.identity.incoming_from(out, peer, alpn), Some(format!("?peer={}", peer.name())))
                }
                Callers::Plaintext => (Json::Null, port.map(|port| format!("?plaintext={port}"))),
            };
            Some(Inbound {
                wanted,
                tls,
                guard,
                port: other,
                routes: http.then(|| routes.unwrap_or_default()),
            })
        };
        let local = inbound(out, mesh, ports.default, Json::Null)?;
        let mut chains = Chains { local, peers: Vec::new(), ports: Vec::new(), unknown_ports: None };
        for peer in &consumers.direct {
            // Any exported name, since another service may redirect to this one.
            let names = format!("*.{}", peer.export_suffix(tenancy.partition(), trust_domain));
            chains.peers.push(inbound(
                out,
                Callers::Peer(peer),
                ports.default,
                json!({ "server_names": [names] }),
            )?);
        }
        for (port, names) in &ports.named {
            chains.ports.push(inbound(out, mesh, Some(*port), json!({ "server_names": names }))?);
        }
        for (port, admission) in &ports.redirected {
            let callers = match admission {
                Admission::MutualTls => mesh,
                Admission::Plaintext => Callers::Plaintext,
                Admission::Open => continue,
            };
            chains.ports.push(inbound(out, callers, Some(*port), json!({ "destination_port": port }))?);
        }
        if let Some(names) = &ports.any_name {
            // It has the shape of a peer's chain, the only other kind that the built-in proxy reads. An older one serves nothing then.
            let deny = AgentContext { default_allow: false, ..self.around.clone() };
            let chain = guard::Chain { callers: mesh, http: false, port: None, trusted_hops: 0 };
            chains.unknown_ports = Some(Inbound {
                wanted: json!({ "server_names": [names] }),
                tls: self.identity.incoming_from_nobody(),
                guard: Guard::for_chain(&deny, self.inputs, tenancy, chain, &[], out)?,
                port: None,
                routes: None,
            });
        }
        Some(chains)
    }

    fn add_application(&self, out: &mut Resources) {
        match EscapeHatch::LOCAL_CLUSTER.read(self.settings) {
            Ok(Some(mut own)) => {
                // A custom listener may use the cluster's own name; generated listeners use the usual one.
                if let Some(name) = own["name"].as_str().filter(|name| *name != LOCAL_APP) {
                    out.add(Kind::Cluster, name, &own);
                }
                own["name"] = LOCAL_APP.into();
                return out.add(Kind::Cluster, LOCAL_APP, &own);
            }
            Ok(None) => {}
            Err(text) => return out.refused.push((Kind::Cluster, Str::new_static(LOCAL_APP), text)),
        }
        let address = match self.proxy.local_service_socket_path.as_str() {
            "" => self.application_at(self.proxy.local_service_port),
            path => json!({ "pipe": { "path": path } }),
        };
        self.add_cluster(out, LOCAL_APP, address);
    }

    fn application_at(&self, port: i64) -> Json {
        let address = self.proxy.local_service_address.as_str();
        socket(if address.is_empty() { "127.0.0.1" } else { address }, port)
    }

    fn add_cluster(&self, out: &mut Resources, name: &str, address: Json) {
        let timeout = self.settings.number("local_connect_timeout_ms").filter(|ms| *ms > 0);
        let mut cluster = static_cluster(name, timeout.unwrap_or(LOCAL_CONNECT_MS), address);
        if let Some(most) = self.most_connections() {
            cluster["circuit_breakers"] = json!({ "thresholds": [{ "max_connections": most }] });
        }
        if matches!(self.protocol().as_str(), "http2" | "grpc") {
            // The application is called as it is called from outside.
            let both = json!({ "http_protocol_options": {}, "http2_protocol_options": {} });
            cluster["typed_extension_protocol_options"] =
                http_options(json!({ "use_downstream_protocol_config": both }));
        }
        out.add(Kind::Cluster, name, &cluster);
    }

    fn most_connections(&self) -> Option<i64> {
        count(self.settings, "max_inbound_connections").filter(|n| *n > 0)
    }

    fn add_listener(
        &self,
        out: &mut Resources,
        ports: &Ports,
        chains: &Chains,
        custom: Result<Option<Json>, String>,
    ) {
        let (address, port) = self.address();
        let (address, name) = match self.service.socket_path.as_str() {
            "" => (socket(&address, port), format!("public_listener:{address}:{port}")),
            path => (json!({ "pipe": { "path": path } }), format!("public_listener:{path}")),
        };
        let (logs, service) = (self.proxy.access_logs.as_deref(), &self.proxy.destination_service_name);
        let open = ports.redirected.iter().filter(|(_, how)| **how == Admission::Open).map(|(port, _)| {
            let plain = tcp_proxy(PLAINTEXT_STAT_PREFIX, LOCAL_APP, logs);
            json!({ "filter_chain_match": { "destination_port": port }, "filters": [plain] })
        });
        let guards = chains.all().map(|i| json!([i.wanted, i.guard.of_routes(), i.tls]));
        out.guard(&name, &guards.chain(open.clone()).collect());
        let has_routes = self.sees_requests() && matches!(custom, Ok(None));
        let limiter = RateLimiter::new(self.own, service, has_routes, self.inputs, out);
        let policy = (limiter, Callee::new(self.own, service));
        let mut children = BTreeSet::new();
        let mut write =
            |out: &mut Resources, inbound: &Inbound| self.chain(out, &name, inbound, &policy, &mut children);
        let protected = |own| {
            let closed = chains.unknown_ports.as_ref().map(|inbound| write(out, inbound));
            custom_listener::protect(own, &chains.local, &chains.peers, closed, self.connections_only)
        };
        match custom.and_then(|own| own.map(protected).transpose()) {
            Ok(Some(mut own)) => {
                own["name"] = name.clone().into();
                return out.add(Kind::Listener, &name, &own);
            }
            Ok(None) => {}
            Err(text) => return out.refused.push((Kind::Listener, Str::from(name), text)),
        }
        let written: Vec<Json> = open.chain(chains.all().map(|inbound| write(out, inbound))).collect();
        let exact = self.settings.text("balance_inbound_connections") == "exact_balance";
        let listener_filters = listener_filters(ports, !chains.peers.is_empty() || ports.any_name.is_some());
        let value = some(json!({
            "name": name,
            "address": address,
            "traffic_direction": "INBOUND",
            "filter_chains": written,
            "listener_filters": (!listener_filters.is_empty()).then_some(listener_filters),
            "connection_balance_config": if exact { json!({ "exact_balance": {} }) } else { Json::Null },
            "access_log": access_log::of_listener(logs),
        }));
        out.add_with(Kind::Listener, &name, &value, children.into_iter().collect());
    }

    /// A filter chain of the listener `name`. Adds the routes that it refers to, also to `children`.
    fn chain(
        &self,
        out: &mut Resources,
        name: &str,
        inbound: &Inbound,
        (limiter, callee): &(RateLimiter, Callee),
        children: &mut BTreeSet<(Kind, Str)>,
    ) -> Json {
        let (guard, logs, cluster) =
            (&inbound.guard, self.proxy.access_logs.as_deref(), cluster_name(inbound.port));
        let stat_prefix = if inbound.tls.is_null() { PLAINTEXT_STAT_PREFIX } else { STAT_PREFIX };
        let mut filters = Vec::from_iter(inbound.routes.is_none().then(|| guard.of_connections()));
        if let Some(most) = self.most_connections() {
            let settings = json!({ "stat_prefix": "inbound_connection_limit", "max_connections": most });
            let message = "network.connection_limit.v3.ConnectionLimit";
            filters.push(filter("envoy.filters.network.connection_limit", message, settings));
        }
        filters.push(match &inbound.routes {
            Some(suffix) => {
                let routes = format!("{name}{suffix}");
                let mut host = self.virtual_host(&cluster, guard);
                limiter.apply(&mut host);
                callee.apply(&mut host);
                out.add(Kind::Route, &routes, &json!({ "name": routes, "virtual_hosts": [host] }));
                children.insert((Kind::Route, Str::new(&routes)));
                // On a connection without a client certificate, Envoy removes the header that names the caller.
                let manager = Manager {
                    stat_prefix,
                    protocol: &self.protocol(),
                    routes: RoutesFrom::Named(&routes),
                    filters: guard
                        .of_requests()
                        .into_iter()
                        .chain(limiter.filter())
                        .chain(callee.filters())
                        .collect(),
                    logs,
                    incoming: Some(Incoming {
                        mesh: self.mesh,
                        via: guard.via,
                        metadata: out.reads_metadata(),
                    }),
                    fetch_timeout: fetch_timeout(self.settings),
                };
                manager.build()
            }
            None => tcp_proxy(stat_prefix, &cluster, logs),
        });
        let mut chain = json!({ "filters": filters });
        inbound.secure(&mut chain, self.connections_only);
        chain
    }

    /// Everything goes to the application, if it may.
    fn virtual_host(&self, cluster: &str, guard: &Guard) -> Json {
        // 0 disables a timeout. So does a negative value, as service-defaults cannot tell 0 from unset.
        let time = |name: &str| self.settings.number(name).map(milliseconds);
        let action = some(json!({
            "cluster": cluster,
            "timeout": time("local_request_timeout_ms"),
            "idle_timeout": time("local_idle_timeout_ms"),
        }));
        let route = json!({ "match": { "prefix": "/" }, "route": action });
        json!({ "name": "public_listener", "domains": ["*"], "routes": [route],
            "typed_per_filter_config": guard.of_routes() })
    }
}

fn cluster_name(port: Option<u16>) -> String {
    port.map_or_else(|| LOCAL_APP.to_owned(), |port| format!("{LOCAL_APP}_{port}"))
}

fn listener_filters(ports: &Ports, reads_server_names: bool) -> Vec<Json> {
    let mut inspector = tls_inspector();
    // It waits for the client's first bytes, which never come where the server speaks first.
    let range =
        |port: u16| json!({ "destination_port_range": { "start": port, "end": u32::from(port) + 1 } });
    match ports.plaintext().map(range).collect::<Vec<_>>().as_slice() {
        [] => {}
        [one] => inspector["filter_disabled"] = one.clone(),
        many => inspector["filter_disabled"] = json!({ "or_match": { "rules": many } }),
    }
    let redirected = (!ports.redirected.is_empty()).then(original_destination);
    redirected.into_iter().chain(reads_server_names.then_some(inspector)).collect()
}
