//! Consul's public gRPC services, which `consul-dataplane` and the Kubernetes controllers use instead of a client agent.
//!
//! Each module implements one service of `proto/`. They translate messages and status codes; reads, writes and most access decisions
//! are delegated to `rpc`, as for the HTTP API.

mod connect_ca;
mod context;
mod dataplane;
mod dns_query;
mod login;
mod server_discovery;
mod status;

pub use context::{Context, ServerInfo};
use dns_server::DnsServer;
use grpc::Router;
pub use status::status;
use std::sync::Arc;

/// Adds the DNS service, which every agent has.
pub fn with_dns(router: Router, dns: DnsServer) -> Router {
    router.with(dns_query::service(dns))
}

/// Adds the services that only servers have.
pub fn with_server_services(router: Router, context: Context) -> Router {
    let context = Arc::new(context);
    router
        .with(connect_ca::service(context.clone()))
        .with(dataplane::service(context.clone()))
        .with(login::service(context.clone()))
        .with(server_discovery::service(context))
}
