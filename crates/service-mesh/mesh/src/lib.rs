//! What Envoy proxies of the mesh are configured with, and what of it has to be sent.
//!
//! - [`configure`]: the resources of one proxy, from what is known. It asks for what it needs ([`Input`]) and is called again when an answer
//!   comes or changes, so a proxy follows exactly what it depends on, and proxies that ask the same share the answer.
//! - [`Session`]: the bookkeeping of one stream: what a proxy subscribed to, has, and refused.
//! - [`bootstrap`] and [`redirect`]: Envoy's bootstrap configuration, and the firewall rules of a transparent proxy.
//!
//! Pure: who asks, waits and sends is `xds`. Resources are JSON until the last moment, in the form in which Envoy shows them, so that users'
//! own pieces (`envoy_cluster_json` and others) go the same way.

mod access_log;
pub mod bootstrap;
mod built_in;
mod clusters;
mod configure;
mod destinations;
mod endpoints;
mod expose;
mod extensions;
mod function;
mod gateway;
mod guard;
mod headers;
mod http;
mod imports;
mod input;
mod json;
mod jwt;
mod kind;
mod nack_fallback;
mod paths;
mod peer_upstreams;
mod peers;
mod plan;
mod pool;
mod rbac;
pub mod redirect;
mod resources;
mod routes;
mod session;
mod sidecar;
mod tls;
mod tracing;
mod transparent;
mod upstream;

use service_config::settings;

pub use access_log::admin_log;
pub use built_in::IGNORED_SETTING;
pub use configure::{Configured, configure};
pub use input::{AgentContext, Answer, ExposedChecks, Input, InputSource, Proxy, Version};
pub use kind::Kind;
pub use plan::{access, precedence::Precedence};
pub use pool::ResourcePool;
pub use resources::{Resource, Resources};
pub use session::{Heard, Request, Response, Session};
