//! Listeners and filter chains.

use crate::{AccessLog, Authorizer, Http, ServerTls, access::Access};
use std::{fmt, net::IpAddr, time::Duration};
use types::Str;

plans! {
    /// A TCP or Unix socket address.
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
        /// Only the listed ports.
        Only(Vec<u16>),
        /// All ports except those listed.
        Except(Vec<u16>),
    }

    /// How a filter chain handles its connections.
    #[derive(Default)]
    pub enum Handler {
        /// Closes the connection.
        #[default]
        Close,
        /// Proxies the connection as TCP.
        Tcp(Box<Tcp>),
        /// Routes HTTP requests.
        Http(Box<Http>),
    }

    /// The access rules of a service.
    pub struct Guard {
        /// The enforced rules.
        pub rules: Access,
        /// Dry-run rules, whose decisions are only counted in metrics.
        pub dry_run: Option<Access>,
    }
}

sparse_plans! {
    /// One address that a proxy accepts connections on.
    pub struct Listener {
        /// The name, unique among the proxy's listeners.
        pub name: Str,
        /// The bind address.
        pub address: Address,
        /// The traffic direction; `None` for mesh and terminating gateways.
        pub direction: Option<Direction>,
        /// Whether connections are redirected here and matched by their original destination.
        pub original_destination: bool,
        /// Whether the listener also accepts redirected IPv6 connections on its port, if the host has IPv6.
        pub dual_stack: bool,
        /// Whether Envoy also accepts IPv4 connections on `::`. Not sent to the built-in proxy, which always does.
        #[serde(skip)]
        pub ipv4_compat: bool,
        /// The ports on which the SNI is read before a chain is selected.
        pub inspect_tls: Option<Ports>,
        /// The ports on which HTTP is recognized before a chain is selected.
        pub inspect_http: Option<Ports>,
        /// The filter chains. The most specific match wins, comparing fields in this order without backtracking: port, address,
        /// server name, TLS, HTTP, source.
        pub chains: Vec<Chain>,
        /// Whether filter chains are matched by destination address before port. In this mode, a chain that leaves a field unset is the
        /// fallback when no chain matches that field's value.
        pub address_first: bool,
        /// The chain for connections that match no other chain. Without it, such connections are closed.
        pub default_chain: Option<Box<Chain>>,
        /// Whether Envoy balances connections exactly across its workers. The built-in proxy's workers always share connections.
        pub exact_balance: bool,
        /// The limits of a listener for clients outside the mesh.
        pub edge: Option<Edge>,
        /// The access log for connections that match no chain.
        pub access_log: Option<Box<AccessLog>>,
    }

    /// The limits of an ingress or API gateway listener, where `None` means unlimited.
    /// Such a listener does not let clients set proxy-internal headers.
    #[derive(Copy)]
    pub struct Edge {
        /// Maximum connections per filter chain.
        pub connections: Option<u32>,
        /// Maximum concurrent streams per HTTP/2 connection.
        pub streams: Option<u32>,
        /// The timeout for request headers, and for the TLS handshake.
        pub headers_timeout: Option<Duration>,
    }

    /// A filter chain.
    pub struct Chain {
        /// The conditions that select this chain.
        pub matches: ChainMatch,
        /// The TLS termination settings; `None` for plaintext or TLS passthrough.
        pub tls: Option<Box<ServerTls>>,
        /// Connection-level access rules. When they change, established connections that are now denied are closed.
        pub access: Option<Box<Guard>>,
        /// The connection limit. Excess connections are closed.
        pub max_connections: Option<u32>,
        /// The connection handler.
        pub handler: Handler,
    }

    /// Conditions on a new connection. An empty or false field matches anything.
    pub struct ChainMatch {
        /// The destination port.
        pub port: Option<u16>,
        /// The destination addresses to match.
        pub addresses: Vec<IpAddr>,
        /// The SNI names to match, ignoring case. `*.example` matches any subdomain of `example`.
        pub server_names: Vec<Str>,
        /// The connection starts with a TLS `ClientHello`.
        pub tls: bool,
        /// The connection starts with an HTTP request.
        pub http: bool,
        /// Matches if the client's address is a loopback address or is in this list.
        pub loopback_or: Vec<IpAddr>,
    }

    /// The settings of a filter chain that proxies raw TCP.
    pub struct Tcp {
        /// The metric name prefix.
        pub stat_prefix: Str,
        /// The upstream cluster; `None` uses the cluster named by the SNI.
        pub cluster: Option<Str>,
        /// External authorizers, all of which must allow a new connection.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub authorizers: Vec<Authorizer>,
        /// Connection time limits. For the built-in proxy, unset or zero means unlimited.
        pub lifetime: Lifetime,
        /// The access log, written when a connection ends.
        pub access_log: Option<Box<AccessLog>>,
    }

    /// Time limits for each connection. Zero means unlimited.
    #[derive(Copy)]
    pub struct Lifetime {
        /// The idle timeout.
        pub idle: Option<Duration>,
        /// The maximum connection duration.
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

    /// Whether `port` is in the set. `port` is `None` for a Unix socket.
    pub fn contains(&self, port: Option<u16>) -> bool {
        let is_listed = |ports: &[u16]| port.is_some_and(|port| ports.contains(&port));
        match self {
            Self::Only(ports) => is_listed(ports),
            Self::Except(ports) => !is_listed(ports),
        }
    }
}

impl Listener {
    /// Iterates over the filter chains, with the default chain last.
    pub fn all_chains(&self) -> impl Iterator<Item = &Chain> {
        self.chains.iter().chain(self.default_chain.as_deref())
    }
}

impl Chain {
    /// Returns the HTTP settings, if this is an HTTP chain.
    pub fn http(&self) -> Option<&Http> {
        match &self.handler {
            Handler::Http(http) => Some(http),
            Handler::Close | Handler::Tcp(_) => None,
        }
    }
}
