//! The standard health service, for load balancers and probes of the gRPC port.

use crate::MESSAGE_MAX;
use proto::{
    HealthCheckRequest, HealthCheckResponse,
    health_check_response::ServingStatus,
    health_server::{Health, HealthServer},
};
use tonic::{Request, Response, Status};

crate::include_proto!("grpc.health.v1");

/// `grpc.health.v1.Health`. It reports `SERVING` for any service name while the port is open.
pub fn health() -> HealthServer<impl Health> {
    HealthServer::new(Serving).max_decoding_message_size(MESSAGE_MAX)
}

struct Serving;

#[tonic::async_trait]
impl Health for Serving {
    async fn check(&self, _: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        Ok(Response::new(HealthCheckResponse { status: ServingStatus::Serving.into() }))
    }
}
