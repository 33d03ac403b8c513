//! The xDS resource types.

/// The name of the SDS secret that holds the local CA roots.
pub(crate) const ROOTS: &str = "roots";

/// A resource type, in send order: each type refers only to earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Kind {
    /// Keys and certificates.
    Secret,
    /// Upstream clusters.
    Cluster,
    /// Endpoints of a cluster.
    Endpoints,
    /// Listeners.
    Listener,
    /// HTTP route configurations.
    Route,
}

impl Kind {
    /// All types, in send order.
    pub const ALL: [Self; 5] = [Self::Secret, Self::Cluster, Self::Endpoints, Self::Listener, Self::Route];

    /// Full name of the protobuf message.
    pub fn message(self) -> &'static str {
        match self {
            Self::Secret => "envoy.extensions.transport_sockets.tls.v3.Secret",
            Self::Cluster => "envoy.config.cluster.v3.Cluster",
            Self::Endpoints => "envoy.config.endpoint.v3.ClusterLoadAssignment",
            Self::Listener => "envoy.config.listener.v3.Listener",
            Self::Route => "envoy.config.route.v3.RouteConfiguration",
        }
    }

    /// Returns the type's name, as shown by `connect status` and used in the built-in proxy's resource keys.
    pub fn word(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Cluster => "cluster",
            Self::Endpoints => "endpoints",
            Self::Listener => "listener",
            Self::Route => "route",
        }
    }

    /// The kind with this type URL.
    pub fn of_url(url: &str) -> Option<Self> {
        let name = url.strip_prefix(envoy::TYPE_PREFIX)?;
        Self::ALL.into_iter().find(|kind| kind.message() == name)
    }

    /// Whether proxies subscribe to this type by wildcard.
    pub(crate) fn is_complete(self) -> bool {
        matches!(self, Self::Cluster | Self::Listener)
    }
}
