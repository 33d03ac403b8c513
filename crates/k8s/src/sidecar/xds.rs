//! Relays the proxy's xDS stream from a Unix socket to a server.
//!
//! The proxy's bootstrap is fixed at startup. The relay keeps the token and server address out of it, so both can change without
//! restarting the proxy, and the admin API cannot leak the token.

use super::{Sidecar, grpc::Executor, listen};
use anyhow::Result;
use http::{Request, Response};
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::TokioIo;
use std::{convert::Infallible, sync::Arc};
use tonic::{Status, body::Body};

const METHOD: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";

/// Listens at `socket`, which must be in a directory that only the sidecar's user can enter.
pub(super) fn start(sidecar: &Arc<Sidecar>, socket: &str) -> Result<()> {
    let shared = sidecar.clone();
    listen::spawn_private(&sidecar.pod, "xds", socket, move |stream| {
        let sidecar = shared.clone();
        let builder = http2::Builder::new(Executor::new(&sidecar.pod.tasks));
        let relay = service_fn(move |request| relay(sidecar.clone(), request));
        let connection = builder.serve_connection(TokioIo::new(stream), relay);
        Box::pin(async move {
            if let Err(error) = connection.await {
                tracing::debug!("the proxy's connection failed: {error}");
            }
        })
    })
}

async fn relay(sidecar: Arc<Sidecar>, request: Request<Incoming>) -> Result<Response<Body>, Infallible> {
    if request.uri().path() != METHOD {
        return Ok(Status::unimplemented("only xDS is relayed").into_http());
    }
    // Recheck the token: the previous xDS stream may have ended because the token expired or was deleted.
    sidecar.recheck.notify_one();
    let response = async {
        let token = sidecar.pod.consul.token().await?;
        sidecar.channel.send(request.map(Body::new), &token).await
    };
    let response = response.await;
    sidecar.xds_failures.record(match &response {
        // A gRPC status in the response headers means that the stream has already ended.
        Ok(response) => Status::from_header_map(response.headers()).map(|status| status.message().to_owned()),
        Err(error) => Some(format!("{error:#}")),
    });
    Ok(match response {
        Ok(response) => response.map(Body::new),
        Err(error) => {
            tracing::warn!(
                "cannot reach the servers' gRPC port; the proxy keeps its configuration: {error:#}"
            );
            Status::unavailable(format!("{error:#}")).into_http()
        }
    })
}
