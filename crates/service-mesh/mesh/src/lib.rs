//! Builds the configuration of mesh proxies, and computes the xDS updates to send.
//!
//! - [`configure`]: the resources of one proxy. It records its inputs ([`Input`]) and is called again when one arrives or changes, so a
//!   proxy watches exactly what it depends on. It produces [plans](proxy_plan), which become Envoy's messages or go to the built-in proxy.
//! - [`Session`] and [`PlanSession`]: the state of one xDS stream, for Envoy and for the built-in proxy.
//! - [`predict`]: what those plans do with a request, for the tools that explain a mesh.
//! - [`bootstrap`] and [`redirect`]: Envoy's bootstrap configuration, and the firewall rules of a transparent proxy.
//!
//! The crate is pure: `xds` watches the inputs and runs the streams.

mod access_log;
mod bind_host;
pub mod bootstrap;
mod built_in;
mod clusters;
mod configure;
mod destinations;
mod endpoints;
mod escape_hatches;
mod expose;
mod extensions;
mod function;
mod gateway;
mod guard;
mod headers;
mod http;
mod imports;
mod input;
mod jwt;
mod kind;
mod nack_fallback;
mod paths;
mod peer_upstreams;
mod peers;
mod plan;
mod plan_session;
mod planning;
mod pool;
pub mod predict;
pub mod redirect;
mod resources;
mod routes;
mod session;
mod sidecar;
mod tls;
mod tracing;
mod transparent;
mod upstream;
mod write;

use service_config::settings;

pub use bootstrap::admin_log;
pub use built_in::IGNORED_SETTING;
pub use configure::{Configured, configure};
pub use extensions::{authorizer_services, check_extensions, extensions_of, ineffective_extensions};
pub use input::{AgentContext, ExposedChecks, Input, InputSource, InputValue, Proxy, ProxyKind, Version};
pub use kind::Kind;
pub use plan::precedence::Precedence;
pub use plan_session::{PlanResponse, PlanSession, REPORT};
pub use pool::ResourcePool;
pub use proxy_plan::access;
pub use resources::{Resource, Resources};
pub use session::{Request, RequestOutcome, Response, Session};
pub use transparent::ipv6_tag;
