//! The kinds and names of Kubernetes objects and config entries.

use std::fmt;
use types::entry::{ConfigEntry, EntryKind};

pub(super) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
pub(super) const CONSUL_GROUP: &str = "consul.hashicorp.com";
pub(super) const CA_KEY: &str = "ca.crt";
/// The label, with the value `true`, on every object that the controller creates.
pub const MANAGED_LABEL: &str = "gateway.consul.hashicorp.com/managed";
/// The config entry kinds that the controller writes, in dependency order.
pub const ENTRY_KINDS: [EntryKind; 6] = [
    EntryKind::ServiceDefaults,
    EntryKind::FileSystemCertificate,
    EntryKind::ApiGateway,
    EntryKind::HttpRoute,
    EntryKind::TcpRoute,
    EntryKind::ServiceRouter,
];

/// A kind of Kubernetes object. Objects are written in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "the variants are the names of Kubernetes kinds")]
pub enum Kind {
    Namespace,
    ServiceAccount,
    Secret,
    ConfigMap,
    Service,
    Deployment,
    GatewayClassConfig,
    GatewayPolicy,
    MeshService,
    RouteAuthFilter,
    RoutePolicyFilter,
    RouteRetryFilter,
    RouteTimeoutFilter,
    GatewayClass,
    Gateway,
    ListenerSet,
    HTTPRoute,
    GRPCRoute,
    TCPRoute,
    TLSRoute,
    BackendTLSPolicy,
    ReferenceGrant,
}

impl Kind {
    /// Every kind that the controller watches.
    pub const ALL: [Self; 22] = [
        Self::Namespace,
        Self::ServiceAccount,
        Self::Secret,
        Self::ConfigMap,
        Self::Service,
        Self::Deployment,
        Self::GatewayClassConfig,
        Self::GatewayPolicy,
        Self::MeshService,
        Self::RouteAuthFilter,
        Self::RoutePolicyFilter,
        Self::RouteRetryFilter,
        Self::RouteTimeoutFilter,
        Self::GatewayClass,
        Self::Gateway,
        Self::ListenerSet,
        Self::HTTPRoute,
        Self::GRPCRoute,
        Self::TCPRoute,
        Self::TLSRoute,
        Self::BackendTLSPolicy,
        Self::ReferenceGrant,
    ];

    /// The kinds of the objects that a Gateway owns, in the order of their deletion.
    pub(super) const OWNED: [Self; 4] = [Self::Deployment, Self::Service, Self::Secret, Self::ServiceAccount];
    pub(super) const ROUTES: [Self; 4] = [Self::HTTPRoute, Self::GRPCRoute, Self::TCPRoute, Self::TLSRoute];

    /// The API group.
    pub fn group(self) -> &'static str {
        match self {
            Self::Namespace | Self::ServiceAccount | Self::Secret | Self::ConfigMap | Self::Service => "",
            Self::Deployment => "apps",
            Self::GatewayClassConfig
            | Self::GatewayPolicy
            | Self::MeshService
            | Self::RouteAuthFilter
            | Self::RoutePolicyFilter
            | Self::RouteRetryFilter
            | Self::RouteTimeoutFilter => CONSUL_GROUP,
            Self::GatewayClass
            | Self::Gateway
            | Self::ListenerSet
            | Self::HTTPRoute
            | Self::GRPCRoute
            | Self::TCPRoute
            | Self::TLSRoute
            | Self::BackendTLSPolicy
            | Self::ReferenceGrant => GATEWAY_GROUP,
        }
    }

    /// The API versions that the controller understands, the preferred one first.
    pub fn versions(self) -> &'static [&'static str] {
        match self.group() {
            _ if self == Self::BackendTLSPolicy => &["v1", "v1alpha3"],
            GATEWAY_GROUP => &["v1", "v1beta1", "v1alpha2"],
            CONSUL_GROUP => &["v1alpha1"],
            _ => &["v1"],
        }
    }

    /// The resource name in URLs.
    pub fn plural(self) -> String {
        match self {
            Self::GatewayClass => "gatewayclasses".to_owned(),
            Self::GatewayPolicy => "gatewaypolicies".to_owned(),
            Self::BackendTLSPolicy => "backendtlspolicies".to_owned(),
            _ => format!("{self}s").to_lowercase(),
        }
    }

    /// Whether a CRD defines the kind.
    pub fn is_custom(self) -> bool {
        self.group().contains('.')
    }

    pub(super) fn is(self, group: &str, kind: &str) -> bool {
        group == self.group() && kind == self.to_string()
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Identifies a Kubernetes object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The object's kind.
    pub kind: Kind,
    /// The object's namespace. Empty for a cluster-scoped object.
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

impl Key {
    /// Builds a key. `namespace` is empty for a cluster-scoped object.
    pub fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{slash}{}", self.kind, self.namespace, self.name)
    }
}

/// Identifies a config entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryKey {
    /// The entry's kind.
    pub kind: EntryKind,
    /// The entry's Consul namespace.
    pub namespace: String,
    /// The entry's name in lower case.
    pub name: String,
}

impl EntryKey {
    pub(super) fn new(kind: EntryKind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_lowercase(), name: name.to_lowercase() }
    }

    /// The key of `entry`.
    pub fn of(entry: &ConfigEntry) -> Self {
        Self::new(entry.kind(), entry.tenancy.namespace(), &entry.name)
    }
}

impl fmt::Display for EntryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "config entry {} {}/{}", self.kind, self.namespace, self.name)
    }
}

/// Identifies a service of the mesh, in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MeshName {
    /// The Consul namespace.
    pub namespace: String,
    /// The service name.
    pub name: String,
}

impl MeshName {
    /// Lowercases the namespace and name, which are case-insensitive on the servers.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.to_lowercase(), name: name.to_lowercase() }
    }
}

/// The object or entry that a change affects.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A Kubernetes object.
    Object(Key),
    /// A config entry.
    Entry(EntryKey),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Object(key) => key.fmt(f),
            Self::Entry(key) => key.fmt(f),
        }
    }
}
