//! Service instances and their proxy settings.

use super::{Locality, Map, Ports, RaftIndex};
use crate::{
    codec::extensible,
    names::{Opaque, PeerName, ServiceId, ServiceName, Str, Tenancy},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The kind of a service instance.
#[derive(Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ServiceKind {
    /// An ordinary service (`""`).
    #[default]
    Typical,
    /// `connect-proxy`
    ConnectProxy,
    /// `mesh-gateway`
    MeshGateway,
    /// `terminating-gateway`
    TerminatingGateway,
    /// `ingress-gateway`
    IngressGateway,
    /// `api-gateway`
    ApiGateway,
    /// Any other value: accepted and stored.
    Other(Str),
}

impl ServiceKind {
    /// Parses the API value.
    pub fn parse(s: &str) -> Self {
        match s {
            "" => Self::Typical,
            "connect-proxy" => Self::ConnectProxy,
            "mesh-gateway" => Self::MeshGateway,
            "terminating-gateway" => Self::TerminatingGateway,
            "ingress-gateway" => Self::IngressGateway,
            "api-gateway" => Self::ApiGateway,
            other => Self::Other(Str::new(other)),
        }
    }
    /// The API value, `""` for a typical service.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Typical => "",
            Self::ConnectProxy => "connect-proxy",
            Self::MeshGateway => "mesh-gateway",
            Self::TerminatingGateway => "terminating-gateway",
            Self::IngressGateway => "ingress-gateway",
            Self::ApiGateway => "api-gateway",
            Self::Other(s) => s,
        }
    }
    /// Whether it is one of the four gateway kinds.
    pub fn is_gateway(&self) -> bool {
        matches!(self, Self::MeshGateway | Self::TerminatingGateway | Self::IngressGateway | Self::ApiGateway)
    }
}

/// Address and port of a tagged service address.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServiceAddress {
    /// IP or host name.
    pub address: Str,
    /// Port.
    pub port: i64,
}

/// DNS weights.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Weights {
    /// Weight while all checks pass.
    pub passing: i64,
    /// Weight while the worst check is a warning.
    pub warning: i64,
}

impl Default for Weights {
    fn default() -> Self {
        Self { passing: 1, warning: 1 }
    }
}

extensible! {
    /// Where a proxy or gateway sends traffic for other datacenters (`Mode`: `""`, `none`, `local`, `remote`).
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct MeshGatewayConfig {
        /// The mode.
        pub mode: Str,
    }
}

extensible! {
    /// One upstream of a proxy.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct Upstream {
        /// `""`, `service` or `prepared_query`.
        pub destination_type: Str,
        /// Namespace of the destination.
        pub destination_namespace: Str,
        /// Partition of the destination.
        pub destination_partition: Str,
        /// Peer of the destination.
        pub destination_peer: Str,
        /// Destination service or query.
        pub destination_name: Str,
        /// Datacenter of the destination.
        pub datacenter: Str,
        /// Local listener address (`""` = 127.0.0.1).
        pub local_bind_address: Str,
        /// Local listener port.
        pub local_bind_port: i64,
        /// Local unix socket.
        pub local_bind_socket_path: Str,
        /// File mode of the socket, in octal.
        pub local_bind_socket_mode: Str,
        /// Opaque settings.
        pub config: Option<Opaque>,
        /// Gateway mode.
        pub mesh_gateway: MeshGatewayConfig,
        /// Whether the upstream comes from config entries rather than from the proxy's registration.
        pub centrally_configured: bool,
    }
    added {
        /// Named port of the destination; empty for its default port.
        pub destination_port: Str => packed(1),
    }
    packed in legacy
}

extensible! {
    /// An HTTP path that the proxy exposes without mTLS.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct ExposePath {
        /// Listener port.
        pub listener_port: i64,
        /// HTTP path.
        pub path: Str,
        /// Port of the local application.
        pub local_path_port: i64,
        /// `http` or `http2`.
        pub protocol: Str,
        /// Whether the path was derived from a health check instead of being configured explicitly.
        pub parsed_from_check: bool,
    }
}

extensible! {
    /// HTTP paths that the proxy exposes without mTLS.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct ExposeConfig {
        /// Whether to expose the paths of the service's health checks through the proxy.
        pub checks: bool,
        /// The paths.
        pub paths: Vec<ExposePath>,
    }
}

extensible! {
    /// Transparent proxy settings.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct TransparentProxy {
        /// Port of the outbound listener.
        pub outbound_listener_port: i64,
        /// Whether transparent proxies may dial this instance's IP address directly.
        pub dialed_directly: bool,
    }
}

extensible! {
    /// Access log settings.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct AccessLogs {
        /// Whether access logging is enabled.
        pub enabled: bool,
        /// Whether to turn off listener-level access logs.
        pub disable_listener_logs: bool,
        /// The log destination: `file`, `stderr`, `stdout`, or empty for the default.
        pub kind: Str,
        /// Log file.
        pub path: Str,
        /// JSON format.
        pub json_format: Str,
        /// Text format.
        pub text_format: Str,
    }
}

extensible! {
    /// One Envoy extension.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct EnvoyExtension {
        /// Extension name.
        pub name: Str,
        /// Whether to fail closed if the extension cannot be applied.
        pub required: bool,
        /// Opaque arguments.
        pub arguments: Option<Opaque>,
        /// Consul version constraint.
        pub consul_version: Str,
        /// Envoy version constraint.
        pub envoy_version: Str,
    }
}

extensible! {
    /// Proxy block of a connect-proxy or gateway.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct ServiceProxy {
        /// Extensions.
        pub envoy_extensions: Vec<EnvoyExtension>,
        /// Service that the proxy represents.
        pub destination_service_name: Str,
        /// Instance that the proxy represents.
        pub destination_service_id: Str,
        /// Address of the application.
        pub local_service_address: Str,
        /// Port of the application.
        pub local_service_port: i64,
        /// Socket of the application.
        pub local_service_socket_path: Str,
        /// The proxy mode: `direct`, `transparent`, or empty for the default.
        pub mode: Str,
        /// Opaque settings.
        pub config: Option<Opaque>,
        /// Upstreams.
        pub upstreams: Vec<Upstream>,
        /// Gateway mode.
        pub mesh_gateway: MeshGatewayConfig,
        /// Exposed paths.
        pub expose: ExposeConfig,
        /// Transparent proxy; `None` when all fields are zero.
        pub transparent_proxy: Option<TransparentProxy>,
        /// Access logs; `None` when all fields are zero.
        pub access_logs: Option<Box<AccessLogs>>,
    }
    added {
        /// Named ports of the application. The default port equals `local_service_port`.
        pub local_ports: Ports => packed(1),
    }
    packed in legacy
}

/// Connect block of an instance.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServiceConnect {
    /// Whether the service is Connect-native, handling mesh mTLS itself without a sidecar.
    pub native: bool,
}

extensible! {
    /// A service instance, without its node.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct NodeService {
        /// Kind.
        pub kind: ServiceKind,
        /// Instance id.
        pub id: ServiceId,
        /// Service name.
        pub service: ServiceName,
        /// Tags; `None` is the API's `null`.
        pub tags: Option<Vec<Str>>,
        /// Address; `""` means the node's address.
        pub address: Str,
        /// Additional addresses by tag, such as `lan_ipv4`, `wan` or `consul-virtual`; `None` if never set.
        pub tagged_addresses: Option<BTreeMap<Str, ServiceAddress>>,
        /// Metadata.
        pub meta: Option<Map>,
        /// Port.
        pub port: i64,
        /// The path of the service's Unix socket, used instead of an address and port.
        pub socket_path: Str,
        /// DNS weights.
        pub weights: Weights,
        /// Whether the tags may be changed directly in the catalog, without anti-entropy reverting them.
        pub enable_tag_override: bool,
        /// Region and zone.
        pub locality: Option<Locality>,
        /// Proxy settings; `None` when all fields are zero. Boxed because most services have none.
        pub proxy: Option<Box<ServiceProxy>>,
        /// Connect settings.
        pub connect: ServiceConnect,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Peer it was imported from.
        pub peer: PeerName,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    added {
        /// Named ports. The default port equals `port`.
        pub ports: Ports => packed(1),
        /// How to reach an imported sidecar.
        pub peer_meta: Option<Arc<PeerMeta>> => packed(2),
        /// DNS and prepared queries return this instance despite failing checks while fewer of the service's instances are healthy.
        pub min_health_percent: i64 => optional(3, format = 6),
    }
    named by id
    packed in legacy
}

/// How to reach an imported service in the mesh: `Connect.PeerMeta` of its synthetic sidecar.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PeerMeta {
    /// The server name that the peer's mesh gateways route on.
    pub sni: Vec<Str>,
    /// SPIFFE IDs that the upstream may present.
    pub spiffe_ids: Vec<Str>,
    /// The service's protocol at the peer.
    pub protocol: Str,
}
