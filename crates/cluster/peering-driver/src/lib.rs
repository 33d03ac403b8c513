//! Cluster peering I/O: the gRPC service, the dialer and the leader's streams. The protocol logic is in `peering`.
//!
//! On the leader, `manager` runs one `worker` task per peering. A worker dials or accepts, runs one `session` at a time, and removes the
//! imported rows once the peering ends. `service` authenticates incoming calls, and `operations` serves the HTTP API. This crate checks no
//! ACLs, because `rpc` authorizes every request to [`Peerings::handle`].

mod context;
mod dial;
mod link;
mod manager;
mod operations;
mod service;
mod session;
#[cfg(test)]
mod tests;
mod worker;

pub use context::{Config, Deps, Forward};

use context::Context;
use std::sync::Arc;
use types::{
    RequestError,
    peering::{PeeringAnswer, PeeringRequest},
};

/// Cluster peering on one server.
pub struct Peerings(Arc<Context>);

impl Peerings {
    /// Starts the manager, which is idle while another server leads.
    pub fn start(config: Config, deps: Deps) -> Arc<Self> {
        let context = Arc::new(Context::new(config, deps));
        if context.config.enabled {
            context.deps.tasks.spawn_critical("peering manager", manager::run(context.clone()));
        }
        Arc::new(Self(context))
    }

    /// Serves an authorized request on the leader.
    ///
    /// # Errors
    /// The request is invalid, the peer refuses it or cannot be reached, or a write failed.
    pub async fn handle(&self, request: PeeringRequest) -> Result<PeeringAnswer, RequestError> {
        operations::handle(&self.0, request).await
    }

    /// Adds the gRPC service that peers call.
    #[must_use]
    pub fn route(self: &Arc<Self>, router: grpc::Router) -> grpc::Router {
        router.with_peer_service(service::PeerStream::new(self.0.clone()))
    }
}
