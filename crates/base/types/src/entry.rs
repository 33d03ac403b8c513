//! Config entries: central configuration of services, proxies, gateways and the mesh.
//!
//! [`ConfigEntry`] is one stored entry, and its [`EntryBody`] has one record type per kind. Records expose their fields by API name
//! through [`Value`], so that validation errors can name them and `api` needs no second field list. Records only hold data: the
//! `entries` crate validates them and applies defaults, and the state machine checks them against other entries.

mod added;
mod all_namespaces;
mod api_gateway;
mod chain;
mod fields;
mod gateway;
mod intention;
mod jwt;
mod mesh;
mod product_usage;
mod request_limit;
mod restricted;
mod service;
mod service_links;
mod service_ref;
mod shape;
mod traffic;
mod value;

pub use all_namespaces::{ALL_NAMESPACES_PRECEDENCE, inline_all_namespaces};
pub use api_gateway::*;
pub use chain::*;
pub use gateway::*;
pub use intention::*;
pub use jwt::*;
pub use mesh::*;
pub use product_usage::*;
pub use request_limit::*;
pub use service::*;
pub use service_links::{LinkField, ServiceLink};
pub use service_ref::ServiceRef;
pub use shape::{Field, Shape};
pub use traffic::*;
pub use value::{Decimal, DurationReader, Hundredths, Nanos, Origin, Reading, Sink, Span, Value, json_type};

use crate::{
    codec::extensible,
    format::FIRST,
    names::{Str, Tenancy, fold},
    record::{Map, RaftIndex},
};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Name of the one proxy-defaults entry.
pub const PROXY_DEFAULTS_NAME: &str = "global";
/// Name of the one mesh entry.
pub const MESH_NAME: &str = "mesh";

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident($body:ty) = $word:literal;)*) => {
        /// The kind of a config entry. Variants are encoded by position, so new ones go last.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
        pub enum EntryKind { $($(#[$doc])* $kind),* }

        impl EntryKind {
            /// Whether this kind is replicated to all datacenters. Exports and sameness groups are not, because peers are local to a
            /// datacenter.
            pub const fn is_shared(self) -> bool {
                !matches!(self, Self::ExportedServices | Self::SamenessGroup)
            }

            /// All kinds.
            pub const ALL: &'static [Self] = &[$(Self::$kind),*];
            /// Returns the kind's name in the API.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$kind => $word),* }
            }
            /// An entry of this kind with nothing set.
            pub fn empty(self) -> EntryBody {
                match self { $(Self::$kind => EntryBody::$kind(Box::default())),* }
            }
            /// Returns the fields of this kind, excluding those common to all kinds.
            pub fn shape(self) -> Shape {
                match self { $(Self::$kind => <$body>::shape()),* }
            }
            /// An entry of this kind with every field set.
            pub fn sample(self) -> EntryBody {
                match self { $(Self::$kind => EntryBody::$kind(Value::sample())),* }
            }
        }

        /// The kind-specific content of an entry. Variants are encoded by position, so new ones go last.
        #[derive(Debug, Serialize, Deserialize)]
        pub enum EntryBody { $($(#[$doc])* $kind(Box<$body>)),* }

        // Implemented manually, because a derived impl would be large and would be compiled again in each crate that uses it.
        impl Clone for EntryBody {
            fn clone(&self) -> Self {
                match self { $(Self::$kind(b) => Self::$kind(b.clone())),* }
            }
        }
        impl PartialEq for EntryBody {
            fn eq(&self, other: &Self) -> bool {
                match (self, other) {
                    $((Self::$kind(a), Self::$kind(b)) => a == b,)*
                    _ => false,
                }
            }
        }

        impl EntryBody {
            /// Returns the entry's kind.
            pub fn kind(&self) -> EntryKind {
                match self { $(Self::$kind(_) => EntryKind::$kind),* }
            }
            /// Writes the fields to `out`.
            pub fn show_fields(&self, out: &mut dyn Sink) {
                match self { $(Self::$kind(b) => b.show_fields(out)),* }
            }
            /// Decodes the field named `key`. Returns `false` if there is no such field.
            pub fn read_field(&mut self, key: &str, from: &serde_json::Value, cx: &mut Reading<'_>) -> bool {
                match self { $(Self::$kind(b) => b.read_field(key, from, cx)),* }
            }
        }
    };
}

kinds! {
    /// Defaults of one service.
    ServiceDefaults(ServiceDefaults) = "service-defaults";
    /// Defaults of all proxies.
    ProxyDefaults(ProxyDefaults) = "proxy-defaults";
    /// Settings of the whole mesh.
    Mesh(Mesh) = "mesh";
    /// Selects the instances that serve a service's traffic.
    ServiceResolver(ServiceResolver) = "service-resolver";
    /// Splits traffic by weight.
    ServiceSplitter(ServiceSplitter) = "service-splitter";
    /// Routes requests by their L7 attributes.
    ServiceRouter(ServiceRouter) = "service-router";
    /// Which sources may connect to a service.
    ServiceIntentions(ServiceIntentions) = "service-intentions";
    /// Listeners and services of an ingress gateway.
    IngressGateway(IngressGateway) = "ingress-gateway";
    /// External services behind a terminating gateway.
    TerminatingGateway(TerminatingGateway) = "terminating-gateway";
    /// Services exported to peers and partitions.
    ExportedServices(ExportedServices) = "exported-services";
    /// Partitions and peers whose services of the same name are interchangeable.
    SamenessGroup(SamenessGroup) = "sameness-group";
    /// A JWT issuer.
    JwtProvider(JwtProvider) = "jwt-provider";
    /// Listeners of an API gateway.
    ApiGateway(ApiGateway) = "api-gateway";
    /// Routes and certificates bound to an API gateway. Only servers write it.
    BoundApiGateway(BoundApiGateway) = "bound-api-gateway";
    /// HTTP routes of API gateways.
    HttpRoute(HttpRoute) = "http-route";
    /// TCP routes of API gateways.
    TcpRoute(TcpRoute) = "tcp-route";
    /// A certificate and its key.
    InlineCertificate(Certificate) = "inline-certificate";
    /// Files with a certificate and its key on a gateway's machine.
    FileSystemCertificate(Certificate) = "file-system-certificate";
    /// Request rates per source address and per token.
    RequestLimit(RequestLimit) = "control-plane-request-limit";
    /// Request rates of each server, for all clients together.
    RateLimit(RateLimit) = "rate-limit";
    /// Consul's usage reports, which Praetor never sends.
    ProductUsage(ProductUsage) = "product-usage";
}

impl EntryKind {
    /// Parses a kind's name in the API.
    pub fn parse(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|k| k.as_str() == word)
    }
    /// Whether entries of this kind limit the requests to the servers.
    pub fn limits_requests(self) -> bool {
        matches!(self, Self::RequestLimit | Self::RateLimit)
    }
    /// Whether entries of this kind have a name. Only the singleton `mesh` entry has none.
    pub fn is_named(self) -> bool {
        self != Self::Mesh
    }
}

impl fmt::Display for EntryKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

extensible! {
    /// One configuration entry.
    #[derive(Clone, PartialEq, Debug)]
    pub struct ConfigEntry {
        /// Name, unique per kind and tenancy, ignoring case.
        pub name: Str,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// User-defined metadata.
        pub meta: Map,
        /// The kind-specific content.
        pub body: EntryBody,
        /// Content hash, computed before the write is proposed; 0 if unset.
        pub hash: u64,
        /// Raft create and modify indexes.
        pub index: RaftIndex,
    }
    named by name
    packed in legacy
}

impl ConfigEntry {
    /// An entry with nothing but its kind and name.
    pub fn new(kind: EntryKind, name: impl AsRef<str>) -> Self {
        Self {
            name: Str::new(name),
            tenancy: Tenancy::default(),
            meta: Map::new(),
            body: kind.empty(),
            hash: 0,
            index: RaftIndex::default(),
            unknown: Default::default(),
        }
    }
    /// Returns the entry's kind.
    pub fn kind(&self) -> EntryKind {
        self.body.kind()
    }
    /// Returns the lowest format version that can store this entry. Tagged fields may need a higher one; see [`crate::codec::needs`].
    pub fn format(&self) -> u8 {
        if let Some(format) = self.enforcing_format() {
            return format;
        }
        if self.is_for_all_namespaces() {
            return 4;
        }
        if self.body.has_added_fields()
            || self.uses_traffic_policy()
            || self.uses_sameness_groups()
            || self.references().any(ResourceReference::has_explicit_tenancy)
        {
            return 3;
        }
        let with_owner = match &self.body {
            EntryBody::ServiceIntentions(body) => {
                body.sources.iter().any(IntentionSource::has_explicit_tenancy)
            }
            EntryBody::ServiceDefaults(_)
            | EntryBody::ProxyDefaults(_)
            | EntryBody::Mesh(_)
            | EntryBody::ServiceResolver(_)
            | EntryBody::ServiceSplitter(_)
            | EntryBody::ServiceRouter(_)
            | EntryBody::IngressGateway(_)
            | EntryBody::TerminatingGateway(_)
            | EntryBody::ExportedServices(_)
            | EntryBody::SamenessGroup(_)
            | EntryBody::JwtProvider(_)
            | EntryBody::ApiGateway(_)
            | EntryBody::BoundApiGateway(_)
            | EntryBody::HttpRoute(_)
            | EntryBody::TcpRoute(_)
            | EntryBody::InlineCertificate(_)
            | EntryBody::RequestLimit(_)
            | EntryBody::RateLimit(_)
            | EntryBody::ProductUsage(_)
            | EntryBody::FileSystemCertificate(_) => self.services().any(ServiceRef::has_explicit_tenancy),
        };
        self.kind().format().max(if with_owner { 2 } else { FIRST })
    }
    /// Names of the sameness groups that this entry references. The groups are in the entry's partition.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only these kinds have a SamenessGroup field")]
    pub fn sameness_groups(&self) -> impl Iterator<Item = &Str> {
        let names: Vec<&Str> = match &self.body {
            EntryBody::ServiceResolver(b) => {
                let redirect = b.redirect.iter().map(|r| &r.sameness_group);
                redirect.chain(b.failover.values().map(|f| &f.sameness_group)).collect()
            }
            EntryBody::ServiceIntentions(b) => {
                b.sources.iter().chain(&b.dry_run_sources).map(|s| &s.sameness_group).collect()
            }
            EntryBody::ExportedServices(b) => {
                b.services.iter().flat_map(|s| &s.consumers).map(|c| &c.sameness_group).collect()
            }
            _ => Vec::new(),
        };
        names.into_iter().filter(|name| !name.is_empty())
    }
    /// Whether the entry sets rate limits, locality priority or a failover policy.
    /// Earlier releases decode these fields but reject their use.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only these kinds have such fields")]
    fn uses_traffic_policy(&self) -> bool {
        let by_locality = |p: &Option<PrioritizeByLocality>| p.as_ref().is_some_and(|p| !p.mode.is_empty());
        match &self.body {
            EntryBody::ServiceDefaults(b) => b.rate_limits.is_some(),
            EntryBody::ProxyDefaults(b) => by_locality(&b.prioritize_by_locality),
            EntryBody::ServiceResolver(b) => {
                let mut policies = b.failover.values().flat_map(|f| &f.policy);
                by_locality(&b.prioritize_by_locality) || policies.any(|p| *p != FailoverPolicy::default())
            }
            _ => false,
        }
    }
    fn uses_sameness_groups(&self) -> bool {
        self.kind() == EntryKind::SamenessGroup || self.sameness_groups().next().is_some()
    }
    /// The parents of a route, or the certificates of an API gateway.
    #[expect(clippy::wildcard_enum_match_arm, reason = "clients write references only in these kinds")]
    pub fn references(&self) -> impl Iterator<Item = &ResourceReference> {
        let found: Vec<&ResourceReference> = match &self.body {
            EntryBody::ApiGateway(b) => b.listeners.iter().flat_map(|l| &l.tls.certificates).collect(),
            EntryBody::HttpRoute(b) => b.parents.iter().collect(),
            EntryBody::TcpRoute(b) => b.parents.iter().collect(),
            _ => Vec::new(),
        };
        found.into_iter()
    }
    /// Returns the backend services of a gateway or gateway route, or the upstreams named in service defaults.
    fn services(&self) -> impl Iterator<Item = &ServiceRef> {
        let found: Vec<&ServiceRef> = match &self.body {
            EntryBody::IngressGateway(b) => {
                b.listeners.iter().flat_map(|l| &l.services).map(|s| &s.name).collect()
            }
            EntryBody::TerminatingGateway(b) => b.services.iter().map(|s| &s.name).collect(),
            EntryBody::ServiceDefaults(b) => {
                b.upstream_config.iter().flat_map(|c| &c.overrides).map(|u| &u.name).collect()
            }
            EntryBody::HttpRoute(b) => b.rules.iter().flat_map(|r| &r.services).map(|s| &s.name).collect(),
            EntryBody::TcpRoute(b) => b.services.iter().map(|s| &s.name).collect(),
            EntryBody::ProxyDefaults(_)
            | EntryBody::Mesh(_)
            | EntryBody::ServiceResolver(_)
            | EntryBody::ServiceSplitter(_)
            | EntryBody::ServiceRouter(_)
            | EntryBody::ServiceIntentions(_)
            | EntryBody::ExportedServices(_)
            | EntryBody::SamenessGroup(_)
            | EntryBody::JwtProvider(_)
            | EntryBody::ApiGateway(_)
            | EntryBody::BoundApiGateway(_)
            | EntryBody::InlineCertificate(_)
            | EntryBody::RequestLimit(_)
            | EntryBody::RateLimit(_)
            | EntryBody::ProductUsage(_)
            | EntryBody::FileSystemCertificate(_) => Vec::new(),
        };
        found.into_iter()
    }
    /// Whether validating this entry needs entries outside its own namespace, either because it references them or because they are
    /// partition-wide.
    pub fn looks_elsewhere(&self) -> bool {
        let named = |namespace: &Str, partition: &Str| !(namespace.is_empty() && partition.is_empty());
        let names = match &self.body {
            EntryBody::ServiceRouter(b) => b.routes.iter().filter_map(|r| r.destination.as_ref()).any(|d| {
                named(&d.namespace, &d.partition)
                    || d.splits.iter().any(|s| named(&s.namespace, &s.partition))
                    || d.policy.mirrors.iter().any(|m| named(&m.namespace, &m.partition))
            }),
            EntryBody::ServiceSplitter(b) => b.splits.iter().any(|s| named(&s.namespace, &s.partition)),
            EntryBody::ServiceResolver(b) => {
                b.redirect.iter().any(|r| named(&r.namespace, &r.partition))
                    || b.failover.values().any(|f| {
                        !f.namespace.is_empty() || f.targets.iter().any(|t| named(&t.namespace, &t.partition))
                    })
            }
            EntryBody::ServiceDefaults(_)
            | EntryBody::ProxyDefaults(_)
            | EntryBody::Mesh(_)
            | EntryBody::ServiceIntentions(_)
            | EntryBody::IngressGateway(_)
            | EntryBody::TerminatingGateway(_)
            | EntryBody::ExportedServices(_)
            | EntryBody::SamenessGroup(_)
            | EntryBody::JwtProvider(_)
            | EntryBody::ApiGateway(_)
            | EntryBody::BoundApiGateway(_)
            | EntryBody::HttpRoute(_)
            | EntryBody::TcpRoute(_)
            | EntryBody::InlineCertificate(_)
            | EntryBody::RequestLimit(_)
            | EntryBody::RateLimit(_)
            | EntryBody::ProductUsage(_)
            | EntryBody::FileSystemCertificate(_) => self.services().any(ServiceRef::has_explicit_tenancy),
        };
        names || !self.tenancy.is_default()
    }
    /// Returns the entry's lookup key.
    pub fn key(&self) -> EntryKey {
        EntryKey::new(self.kind(), &self.name)
    }
    /// Whether two entries are equal, ignoring their Raft indexes.
    pub fn has_same_content(&self, other: &Self) -> bool {
        self.name == other.name
            && self.meta == other.meta
            && self.body == other.body
            && self.unknown == other.unknown
    }
}

/// Identifies an entry within its tenancy. Ordered by kind, then name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct EntryKey {
    /// Kind.
    pub kind: EntryKind,
    /// Case-folded name.
    pub name: Str,
}

impl EntryKey {
    /// Builds a key, folding the case of `name`.
    pub fn new(kind: EntryKind, name: &str) -> Self {
        Self { kind, name: fold(name) }
    }
}
