//! Listeners, and what happens to a connection.

use crate::{AccessLog, Authorizer, Http, ServerTls, access::Access};
use std::{fmt, net::IpAddr, time::Duration};
use types::Str;

plans! {
    /// Where something listens.
    pub enum Address {
        /// An IP address or host name, and a port.
        Tcp(Str, u16),
        /// The path of a Unix socket, and the permissions that a listener gives it.
        Unix(Str, Option<u32>),
    }

    /// The traffic direction, relative to the application.
    #[derive(Copy)]
    #[allow(missing_docs, reason = "self-explanatory")]
    pub enum Direction {
        Inbound,
        Outbound,
    }

    /// A set of destination ports.
    pub enum Ports {
        /// These ports.
        Only(Vec<u16>),
        /// All other ports.
        Except(Vec<u16>),
    }

    /// What serves the connections of a chain.
    #[derive(Default)]
    pub enum Handler {
        /// They are closed.
        #[default]
        Close,
        /// Their bytes are forwarded.
        Tcp(Box<Tcp>),
        /// Their requests are routed.
        Http(Box<Http>),
    }

    /// The rules of a service.
    pub struct Guard {
        /// The enforced rules.
        pub rules: Access,
        /// Rules whose decisions are only counted.
        pub dry_run: Option<Access>,
    }
}

sparse_plans! {
    /// One address that a proxy accepts connections on.
    pub struct Listener {
        /// Unique among the proxy's listeners.
        pub name: Str,
        /// Where it listens.
        pub address: Address,
        /// `None` for mesh and terminating gateways.
        pub direction: Option<Direction>,
        /// Connections were redirected here, and are matched by the address that their client dialed.
        pub original_destination: bool,
        /// It also accepts redirected IPv6 connections on its port, if the host has IPv6.
        pub dual_stack: bool,
        /// Envoy also accepts IPv4 connections on `::`. It is not sent to the built-in proxy, which always does.
        #[serde(skip)]
        pub ipv4_compat: bool,
        /// The ports on which the SNI is read before a chain is selected.
        pub inspect_tls: Option<Ports>,
        /// The ports on which HTTP is recognized before a chain is selected.
        pub inspect_http: Option<Ports>,
        /// The most specific match is selected. Its fields count in this order, without backtracking: port, address, server name, TLS,
        /// HTTP, source.
        pub chains: Vec<Chain>,
        /// The address counts before the port, and a field without a match falls back to the chains that do not set it.
        pub address_first: bool,
        /// For connections that match no chain. Without it they are closed.
        pub default_chain: Option<Box<Chain>>,
        /// Envoy spreads connections evenly over its workers. The workers of the built-in proxy share all connections anyway.
        pub exact_balance: bool,
        /// The limits of a listener for clients outside the mesh.
        pub edge: Option<Edge>,
        /// For connections that no chain takes.
        pub access_log: Option<Box<AccessLog>>,
    }

    /// The limits of an ingress or API gateway. `None` is no limit. Its clients cannot set the headers of proxies.
    #[derive(Copy)]
    pub struct Edge {
        /// Connections of each chain.
        pub connections: Option<u32>,
        /// Streams of each HTTP/2 connection.
        pub streams: Option<u32>,
        /// For a request's head, and for the TLS handshake.
        pub headers_timeout: Option<Duration>,
    }

    /// One kind of connection of a listener.
    pub struct Chain {
        /// Which connections it takes.
        pub matches: ChainMatch,
        /// `None` for plaintext, or TLS that is passed through.
        pub tls: Option<Box<ServerTls>>,
        /// Rules for connections. They also close those that they deny later.
        pub access: Option<Box<Guard>>,
        /// Further connections are closed.
        pub max_connections: Option<u32>,
        /// What serves them.
        pub handler: Handler,
    }

    /// Conditions on a new connection. One that is empty or false always holds.
    pub struct ChainMatch {
        /// The destination port.
        pub port: Option<u16>,
        /// The destination address is one of these.
        pub addresses: Vec<IpAddr>,
        /// The SNI is one of these, ignoring case. `*.example` matches any name below `example`.
        pub server_names: Vec<Str>,
        /// It begins with a TLS hello.
        pub tls: bool,
        /// It begins with an HTTP request.
        pub http: bool,
        /// The client has a loopback address, or one of these.
        pub loopback_or: Vec<IpAddr>,
    }

    /// Forwards the bytes of a connection.
    pub struct Tcp {
        /// Names its metrics.
        pub stat_prefix: Str,
        /// `None` is the cluster that the SNI names.
        pub cluster: Option<Str>,
        /// Each must allow a new connection.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub authorizers: Vec<Authorizer>,
        /// Unset or zero, the built-in proxy has no limit.
        pub lifetime: Lifetime,
        /// Gets a line when a connection ends.
        pub access_log: Option<Box<AccessLog>>,
    }

    /// Limits of each connection. Zero is no limit.
    #[derive(Copy)]
    pub struct Lifetime {
        /// Without traffic.
        pub idle: Option<Duration>,
        /// In all.
        pub total: Option<Duration>,
    }
}

impl Default for Address {
    fn default() -> Self {
        Self::Tcp(Str::new_static("127.0.0.1"), 0)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Unix(path, _) => f.write_str(path),
        }
    }
}

impl Ports {
    /// Every port.
    pub const ALL: Self = Self::Except(Vec::new());

    /// Whether `port` is in the set. A Unix socket has none.
    pub fn contains(&self, port: Option<u16>) -> bool {
        let is_listed = |ports: &[u16]| port.is_some_and(|port| ports.contains(&port));
        match self {
            Self::Only(ports) => is_listed(ports),
            Self::Except(ports) => !is_listed(ports),
        }
    }
}

impl Listener {
    /// Its chains, with the default one last.
    pub fn all_chains(&self) -> impl Iterator<Item = &Chain> {
        self.chains.iter().chain(self.default_chain.as_deref())
    }
}

impl Chain {
    /// Its HTTP settings, if it routes requests.
    pub fn http(&self) -> Option<&Http> {
        match &self.handler {
            Handler::Http(http) => Some(http),
            Handler::Close | Handler::Tcp(_) => None,
        }
    }
}
