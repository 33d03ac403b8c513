//! Typed descriptions, called plans, of a proxy's listeners, routes, clusters and access rules.
//!
//! `mesh` builds them, and either translates them into Envoy resources or sends them as JSON to the built-in proxy.
//!
//! Every type rejects unknown fields and variants, so that a proxy never silently ignores a restriction from a later release. New fields
//! must therefore be omitted when unset. An unset `Option` takes its value from [`defaults`], so those values are part of the [`FORMAT`].

/// Declares plan types.
macro_rules! plans {
    ($($item:item)*) => {$(
        #[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
        #[serde(deny_unknown_fields)]
        $item
    )*};
}

/// Declares plan structs whose fields may be omitted.
macro_rules! sparse_plans {
    ($($item:item)*) => {
        plans! {$(#[derive(Default)] #[serde(default)] $item)*}
    };
}

pub mod access;
mod authorizer;
mod cluster;
pub mod defaults;
mod http;
mod jwt;
mod listener;
mod observe;
mod pattern;
mod route;
pub mod sni;
mod tls;

pub use self::{
    authorizer::*, cluster::*, http::*, jwt::*, listener::*, observe::*, pattern::Pattern, route::*, tls::*,
};
pub use types::Str;

/// The messages of the incremental xDS protocol.
#[allow(missing_docs, unused_qualifications, clippy::all, clippy::use_self, reason = "generated code")]
pub mod xds {
    include!("../proto/generated/envoy.service.discovery.v3.rs");
}

/// The version of the plan format. A proxy advertises the version it supports.
/// The agent fails closed for any setting that needs a newer one.
pub const FORMAT: u32 = 3;
/// The xDS node metadata key under which a proxy reports its [`FORMAT`], as a decimal string.
pub const FORMAT_KEY: &str = "plan_format";
/// The xDS type URL of all plans. With a single type, one response can update a listener, its routes and clusters atomically.
pub const TYPE_URL: &str = "type.googleapis.com/praetor.plan.Resource";

plans! {
    /// A unit of proxy configuration that is sent and replaced as a whole, like an xDS resource.
    #[allow(missing_docs, reason = "each variant holds its type")]
    pub enum Resource {
        Secret(Secret),
        Cluster(Box<Cluster>),
        Endpoints(Endpoints),
        Listener(Box<Listener>),
        Routes(Box<RouteTable>),
    }
}

impl Resource {
    /// Returns the resource's name on the wire, `KIND/NAME`, such as `cluster/local_app`. `connect status` shows the same kind names.
    pub fn key(&self) -> String {
        let (kind, name) = match self {
            Self::Secret(secret) => ("secret", &secret.name),
            Self::Cluster(cluster) => ("cluster", &cluster.name),
            Self::Endpoints(endpoints) => ("endpoints", &endpoints.cluster),
            Self::Listener(listener) => ("listener", &listener.name),
            Self::Routes(routes) => ("route", &routes.name),
        };
        format!("{kind}/{name}")
    }
}

/// A set of resource changes that the proxy applies together.
#[derive(Default, Debug)]
pub struct Update {
    /// New and changed resources.
    pub changed: Vec<Resource>,
    /// The [keys](Resource::key) of removed resources.
    pub removed: Vec<String>,
}
