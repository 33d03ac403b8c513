//! The kinds of custom resources.

/// The API group.
pub const GROUP: &str = "consul.hashicorp.com";
/// The API version.
pub const VERSION: &str = "v1alpha1";

/// A kind of custom resource.
#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    /// The `kind` in manifests.
    pub kind: &'static str,
    /// The resource name in URLs and RBAC rules.
    pub plural: &'static str,
    /// The config entry kind, empty for [`REGISTRATION`] and [`PEERING_KINDS`].
    pub entry: &'static str,
    /// Whether the entry applies to the whole partition, and is therefore in the Consul namespace `default`.
    pub global: bool,
}

const fn global(kind: &'static str, plural: &'static str, entry: &'static str) -> Kind {
    Kind { kind, plural, entry, global: true }
}

const fn local(kind: &'static str, plural: &'static str, entry: &'static str) -> Kind {
    Kind { kind, plural, entry, global: false }
}

/// The resource kind that registers an external service in the catalog.
pub const REGISTRATION: &Kind = &local("Registration", "registrations", "");
/// The resource kind that links services to a terminating gateway.
pub const TERMINATING_GATEWAY: &Kind =
    &local("TerminatingGateway", "terminatinggateways", "terminating-gateway");

/// The resource kind for the side of a peering that generates the peering token.
pub const PEERING_ACCEPTOR: &Kind = &global("PeeringAcceptor", "peeringacceptors", "");
/// The resource kind for the side that establishes a peering with the acceptor's token.
pub const PEERING_DIALER: &Kind = &global("PeeringDialer", "peeringdialers", "");
/// The kinds that exist only with `global.peering.enabled`.
pub const PEERING_KINDS: [&Kind; 2] = [PEERING_ACCEPTOR, PEERING_DIALER];

/// All kinds except the peering kinds, in dependency order.
pub const KINDS: &[&Kind] = &[
    &global("ProxyDefaults", "proxydefaults", "proxy-defaults"),
    &global("Mesh", "meshes", "mesh"),
    &global("JWTProvider", "jwtproviders", "jwt-provider"),
    &global("SamenessGroup", "samenessgroups", "sameness-group"),
    &global("ControlPlaneRequestLimit", "controlplanerequestlimits", "control-plane-request-limit"),
    &local("ServiceDefaults", "servicedefaults", "service-defaults"),
    &local("ServiceResolver", "serviceresolvers", "service-resolver"),
    &local("ServiceSplitter", "servicesplitters", "service-splitter"),
    &local("ServiceRouter", "servicerouters", "service-router"),
    &local("ServiceIntentions", "serviceintentions", "service-intentions"),
    &local("IngressGateway", "ingressgateways", "ingress-gateway"),
    TERMINATING_GATEWAY,
    &global("ExportedServices", "exportedservices", "exported-services"),
    REGISTRATION,
];

impl Kind {
    /// Looks up a resource kind by the `kind` field of a manifest.
    pub fn named(kind: &str) -> Option<&'static Self> {
        KINDS.iter().copied().chain(PEERING_KINDS).find(|known| known.kind == kind)
    }

    /// Whether the kind is namespaced in Kubernetes.
    pub fn namespaced(&self) -> bool {
        self != REGISTRATION
    }

    /// Whether entries of this kind are written in the primary datacenter and replicated.
    pub fn replicated(&self) -> bool {
        types::entry::EntryKind::parse(self.entry).is_some_and(types::entry::EntryKind::is_shared)
    }

    /// Whether entries of this kind define a service that needs no instances of its own.
    pub fn routes(&self) -> bool {
        matches!(self.entry, "service-resolver" | "service-splitter" | "service-router")
    }
}
