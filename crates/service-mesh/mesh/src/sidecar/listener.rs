//! The public listener, through which callers reach the application, and the clusters behind it.

use super::{
    custom_listener::Custom,
    ports::{Admission, Context, Ports},
    rate_limits::RateLimiter,
};
use crate::{
    bind_host::BindHost,
    escape_hatches,
    guard::{self, Callers, Guard},
    http::{self, alpn, sees_requests, server_names, tcp_proxy},
    input::{AgentContext, Inputs},
    kind::Kind,
    peers::Consumers,
    plan::{
        clusters::{self, count},
        millis,
        routes::{catch_all, to_cluster},
    },
    resources::{Resources, Style},
    routes::{self, Callee},
    settings::Settings,
    tls::Identity,
};
use proxy_plan::{
    Address, Breakers, Chain, ChainMatch, Direction, Discovery, Forward, Handler, Listener, ServerTls,
    UpstreamProtocol, VirtualHost, defaults::CONNECT_TIMEOUT,
};
use service_config::{View, server_name};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    entry::{ConfigEntry, Mesh},
    record::{NodeService, ServiceProxy},
};

/// The cluster of the application's default port.
const LOCAL_APP: &str = "local_app";
const STAT_PREFIX: &str = "public_listener";
const PLAINTEXT_STAT_PREFIX: &str = "permissive_public_listener";

/// One filter chain of the public listener.
pub(super) struct Inbound {
    matches: ChainMatch,
    /// The filter chain's TLS settings; `None` for plaintext.
    tls: Option<Box<ServerTls>>,
    pub(super) guard: Guard,
    /// The application port to forward to; `None` for the application's default port.
    port: Option<u16>,
    /// The suffix of the chain's route table name, after the listener name; `None` for a TCP chain.
    pub(super) routes: Option<String>,
}

impl Inbound {
    /// Builds the filter chain with its match and TLS settings.
    pub(super) fn chain(&self, handler: Handler) -> Chain {
        Chain { matches: self.matches.clone(), tls: self.tls.clone(), ..http::chain(handler) }
    }
}

/// The filter chains that enforce intentions.
struct Chains {
    /// The filter chain for callers in the local mesh that connect to the application's default port.
    local: Inbound,
    peers: Vec<Inbound>,
    /// The inbound filter chains for the service's named ports and for connections redirected by transparent proxy.
    ports: Vec<Inbound>,
    /// The chain that rejects the SNIs of unknown ports.
    unknown_ports: Option<Inbound>,
}

impl Chains {
    fn all(&self) -> impl Iterator<Item = &Inbound> {
        std::iter::once(&self.local).chain(&self.peers).chain(&self.ports).chain(&self.unknown_ports)
    }
}

pub(super) struct Public<'a> {
    pub(super) agent: &'a AgentContext,
    pub(super) inputs: &'a Inputs<'a>,
    pub(super) service: &'a NodeService,
    pub(super) proxy: &'a ServiceProxy,
    pub(super) settings: &'a Settings,
    pub(super) identity: &'a Identity<'a>,
    pub(super) mesh: Option<&'a Mesh>,
    /// The config entries of the service's own discovery chain.
    pub(super) own: &'a View<'a>,
    pub(super) tcp_only: bool,
}

impl Public<'_> {
    pub(super) fn address(&self) -> (BindHost, i64) {
        let address = match self.settings.text("bind_address") {
            "" => self.inputs.default_bind(self.service),
            given => given.into(),
        };
        let port = self.settings.number("bind_port").filter(|p| *p > 0).unwrap_or(self.service.port);
        (address, port)
    }

    pub(super) fn protocol(&self) -> String {
        self.settings.text("protocol").to_lowercase()
    }

    fn sees_requests(&self) -> bool {
        !self.tcp_only && sees_requests(&self.protocol())
    }

    /// Adds the listener and its clusters. Returns `None` until all inputs are available.
    pub(super) fn add(
        &self,
        out: &mut Resources,
        intentions: &[Arc<ConfigEntry>],
        consumers: &Consumers,
    ) -> Option<()> {
        let name = &self.proxy.destination_service_name;
        let (datacenter, trust_domain) = (&self.agent.datacenter, &self.identity.roots.trust_domain);
        let custom = Custom::read(out, self.settings);
        let context = Context {
            server_name: &server_name("", name, &self.service.tenancy, datacenter, trust_domain),
            listener: self.address().1,
            allows_plaintext: self.mesh.is_some_and(|m| m.allow_enabling_permissive_mutual_tls),
            is_generated: !self.tcp_only && custom.is_none(),
        };
        let ports = Ports::plan(self.proxy, self.own, context);
        ports.problems.iter().for_each(|why| out.report(Kind::Listener, name, why.clone()));
        let chains = self.plan_chains(out, &ports, intentions, consumers)?;
        // A proxy without a port or socket has no public listener.
        if context.listener > 0 || !self.service.socket_path.is_empty() {
            self.add_application(out);
            for port in chains.ports.iter().filter_map(|chain| chain.port).collect::<BTreeSet<_>>() {
                self.add_cluster(out, &cluster_name(Some(port)), self.application_at(port));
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
        let inbound = |out: &mut Resources, callers, port: Option<u16>, matches| {
            let chain = guard::Chain { callers, http, port, trusted_hops };
            let guard = Guard::for_chain(self.agent, self.inputs, tenancy, chain, intentions, out)?;
            let other = port.filter(|_| port != ports.default);
            let (tls, routes) = match callers {
                Callers::Mesh { .. } => {
                    (Some(self.identity.incoming(alpn)), other.map(|port| format!("?port={port}")))
                }
                Callers::Peer(peer) => (
                    Some(self.identity.incoming_from(out, peer, alpn)),
                    Some(format!("?peer={}", peer.name())),
                ),
                Callers::Plaintext => (None, port.map(|port| format!("?plaintext={port}"))),
            };
            Some(Inbound {
                matches,
                tls,
                guard,
                port: other,
                routes: http.then(|| routes.unwrap_or_default()),
            })
        };
        let local = inbound(out, mesh, ports.default, ChainMatch::default())?;
        let mut chains = Chains { local, peers: Vec::new(), ports: Vec::new(), unknown_ports: None };
        for peer in &consumers.direct {
            // Match the SNI of any exported service, since another exported service may redirect to this service.
            let names = format!("*.{}", peer.export_suffix(tenancy.partition(), trust_domain));
            chains.peers.push(inbound(out, Callers::Peer(peer), ports.default, server_names([names]))?);
        }
        for (port, names) in &ports.named {
            chains.ports.push(inbound(out, mesh, Some(*port), server_names(names))?);
        }
        for (port, admission) in &ports.redirected {
            let callers = match admission {
                Admission::MutualTls => mesh,
                Admission::Plaintext => Callers::Plaintext,
                Admission::Open => continue,
            };
            chains.ports.push(inbound(out, callers, Some(*port), to_port(*port))?);
        }
        if let Some(names) = &ports.any_name {
            // Deny connections to unknown named ports. This filter chain is shaped like a cluster peer's, because the TCP-only built-in
            // proxy of earlier releases parses no other kind besides the local one. Proxies older than that serve nothing if this chain is
            // present.
            let deny = AgentContext { default_allow: false, ..self.agent.clone() };
            let chain = guard::Chain { callers: mesh, http: false, port: None, trusted_hops: 0 };
            chains.unknown_ports = Some(Inbound {
                matches: server_names([names]),
                tls: Some(self.identity.incoming_deny_all()),
                guard: Guard::for_chain(&deny, self.inputs, tenancy, chain, &[], out)?,
                port: None,
                routes: None,
            });
        }
        Some(chains)
    }

    fn add_application(&self, out: &mut Resources) {
        if escape_hatches::add_application(out, LOCAL_APP, self.settings) {
            return;
        }
        let (path, port) = (&self.proxy.local_service_socket_path, self.proxy.local_service_port);
        match port.try_into() {
            _ if !path.is_empty() => self.add_cluster(out, LOCAL_APP, Address::Unix(path.clone(), None)),
            Ok(port) => self.add_cluster(out, LOCAL_APP, self.application_at(port)),
            Err(_) => out.refused.push((
                Kind::Cluster,
                LOCAL_APP.into(),
                format!("LocalServicePort {port} is not a port"),
            )),
        }
    }

    fn application_at(&self, port: u16) -> Address {
        let address = self.proxy.local_service_address.as_str();
        Address::Tcp(if address.is_empty() { "127.0.0.1" } else { address }.into(), port)
    }

    fn add_cluster(&self, out: &mut Resources, name: &str, address: Address) {
        let timeout = self.settings.number("local_connect_timeout_ms").filter(|ms| *ms > 0);
        let mut cluster =
            clusters::plain(name, Discovery::Static(address), timeout.map_or(CONNECT_TIMEOUT, millis));
        cluster.breakers =
            self.most_connections().map(|most| Breakers { connections: Some(most), ..Breakers::default() });
        if matches!(self.protocol().as_str(), "http2" | "grpc") {
            cluster.protocol = UpstreamProtocol::Downstream;
        }
        out.add_cluster(cluster, Style::Plain);
    }

    fn most_connections(&self) -> Option<u32> {
        count(self.settings, "max_inbound_connections").filter(|n| *n > 0)
    }

    fn add_listener(&self, out: &mut Resources, ports: &Ports, chains: &Chains, custom: Option<Custom>) {
        let ((address, port), path) = (self.address(), &self.service.socket_path);
        let name = match path.as_str() {
            "" => format!("public_listener:{address}:{port}"),
            path => format!("public_listener:{path}"),
        };
        let (logs, service) = (self.proxy.access_logs.as_deref(), &self.proxy.destination_service_name);
        let open =
            ports.redirected.iter().filter(|(_, how)| **how == Admission::Open).map(|(port, _)| Chain {
                matches: to_port(*port),
                ..http::chain(tcp_proxy(PLAINTEXT_STAT_PREFIX, LOCAL_APP, logs))
            });
        let mut planned: Vec<Chain> = open.collect();
        let guards: Vec<_> = chains.all().map(|i| (&i.matches, &i.guard.plan, &i.tls)).collect();
        out.guard(&name, &(guards, &planned));
        let limiter =
            RateLimiter::new(self.own, service, self.sees_requests() && custom.is_none(), self.inputs, out);
        let policy = (limiter, Callee::new(self.own, service));
        if let Some(mut custom) = custom {
            if self.sees_requests() && crate::paths::incoming(self.mesh).path {
                custom.normalize_paths();
            }
            let closed =
                chains.unknown_ports.as_ref().map(|inbound| self.chain(out, &name, inbound, &policy));
            return custom.add(out, &name, &chains.local, &chains.peers, closed);
        }
        planned.extend(chains.all().map(|inbound| self.chain(out, &name, inbound, &policy)));
        let reads_server_names = !chains.peers.is_empty() || ports.any_name.is_some();
        let listener = Listener {
            original_destination: !ports.redirected.is_empty(),
            dual_stack: self.proxy.mode == "transparent" && path.is_empty(),
            // TLS inspection waits for the client's first bytes, which would stall server-first protocols on plaintext ports.
            inspect_tls: reads_server_names.then(|| proxy_plan::Ports::Except(ports.plaintext().collect())),
            exact_balance: self.settings.text("balance_inbound_connections") == "exact_balance",
            ..http::listener(&name, Some(Direction::Inbound), planned, logs)
        };
        match path.is_empty() {
            true => out.add_listener_at(&address, port, listener),
            false => out.add_listener(Listener { address: Address::Unix(path.clone(), None), ..listener }),
        }
    }

    /// Builds one filter chain of the listener `name`, and adds its route table to `out`.
    fn chain(
        &self,
        out: &mut Resources,
        name: &str,
        inbound: &Inbound,
        (limiter, callee): &(RateLimiter, Callee),
    ) -> Chain {
        let (guard, logs, cluster) =
            (&inbound.guard, self.proxy.access_logs.as_deref(), cluster_name(inbound.port));
        let stat_prefix = if inbound.tls.is_none() { PLAINTEXT_STAT_PREFIX } else { STAT_PREFIX };
        let (access, handler) = match &inbound.routes {
            None => (Some(guard.plan.clone()), tcp_proxy(stat_prefix, &cluster, logs)),
            Some(suffix) => {
                let mut host = self.virtual_host(&cluster, guard);
                limiter.apply(&mut host);
                callee.apply(&mut host);
                let routes = out.add_routes(routes::table(&format!("{name}{suffix}"), vec![host]));
                let mut http = http::routed(stat_prefix, &self.protocol(), routes, logs);
                guard.protect(&mut http, self.mesh);
                http.filters.extend(limiter.filter().into_iter().chain(callee.filters()));
                (None, Handler::Http(http))
            }
        };
        Chain { access, max_connections: self.most_connections(), ..inbound.chain(handler) }
    }

    /// Sends every request that the intentions allow to the application.
    fn virtual_host(&self, cluster: &str, guard: &Guard) -> VirtualHost {
        // Zero or a negative value disables a timeout. The negative form is for service-defaults, where zero means unset.
        let time = |name: &str| self.settings.number(name).map(millis);
        let (timeout, idle_timeout) = (time("local_request_timeout_ms"), time("local_idle_timeout_ms"));
        let route = catch_all(Forward { timeout, idle_timeout, ..to_cluster(cluster, None) });
        VirtualHost {
            intentions: Some(guard.plan.clone()),
            ..routes::any_host("public_listener", vec![route])
        }
    }
}

fn cluster_name(port: Option<u16>) -> String {
    port.map_or_else(|| LOCAL_APP.to_owned(), |port| format!("{LOCAL_APP}_{port}"))
}

fn to_port(port: u16) -> ChainMatch {
    ChainMatch { port: Some(port), ..ChainMatch::default() }
}
