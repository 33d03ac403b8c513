//! Relays the proxy's xDS stream from a Unix socket to a server.
//!
//! The proxy's bootstrap is fixed at startup. The relay keeps the token and server address out of it, so both can change without
//! restarting the proxy, and the admin API cannot leak the token. It also notes why streams end, and what the proxy rejects.

use super::{Sidecar, grpc::Executor, listen, registration, replies::Replies};
use anyhow::Result;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
use hyper::{
    body::{Frame, Incoming},
    server::conn::http2,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use k8s_core::sidecar::report::Cause;
use std::{convert::Infallible, sync::Arc};
use tonic::{Code, Status, body::Body};

const METHOD: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
/// Asks the server to end the stream with the reason, instead of staying silent, if it cannot update the proxy.
const END_IF_STUCK: &str = "x-praetor-end-if-stuck";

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
    let mut request = request.map(|body| noting_rejections(sidecar.clone(), body));
    request.headers_mut().insert(END_IF_STUCK, HeaderValue::from_static("1"));
    let response = async {
        let token = sidecar.pod.consul.token().await?;
        sidecar.channel.send(request, &token).await
    };
    Ok(match response.await {
        Ok(response) => {
            // A gRPC status in the response headers means that the stream has already ended.
            if !note_end(&sidecar, response.headers()) {
                sidecar.xds_failures.opened();
            }
            response.map(|body| noting_updates(sidecar, body))
        }
        Err(error) => {
            tracing::warn!(
                "cannot reach the servers' gRPC port; the proxy keeps its configuration: {error:#}"
            );
            sidecar.xds_failures.fail(registration::cause(&error), format!("{error:#}"));
            Status::unavailable(format!("{error:#}")).into_http()
        }
    })
}

fn noting_rejections(sidecar: Arc<Sidecar>, requests: Incoming) -> Body {
    // The server sends what was rejected on the last stream again.
    sidecar.rejections.clear();
    let mut replies = Replies::default();
    Body::new(requests.map_frame(move |frame: Frame<Bytes>| {
        if let Some(bytes) = frame.data_ref() {
            replies.read(bytes);
            match replies.rejection() {
                Some(error) => sidecar.rejections.fail(Cause::Rejected, error.to_owned()),
                None => sidecar.rejections.clear(),
            }
        }
        frame
    }))
}

fn noting_updates(sidecar: Arc<Sidecar>, responses: Incoming) -> Body {
    Body::new(responses.map_frame(move |frame: Frame<Bytes>| {
        if let Some(trailers) = frame.trailers_ref() {
            note_end(&sidecar, trailers);
        } else if frame.data_ref().is_some_and(|bytes| !bytes.is_empty()) {
            sidecar.xds_failures.clear();
        }
        frame
    }))
}

/// Records the gRPC status in `headers`, and returns whether there is one.
fn note_end(sidecar: &Sidecar, headers: &HeaderMap) -> bool {
    let Some(status) = Status::from_header_map(headers) else { return false };
    let cause = match status.code() {
        // The proxy opens another stream, to retract a rejection.
        Code::Ok => return true,
        Code::PermissionDenied | Code::Unauthenticated => Cause::Denied,
        Code::FailedPrecondition | Code::InvalidArgument => Cause::Unconfigured,
        _ => Cause::Unreachable,
    };
    sidecar.xds_failures.fail(cause, status.message().to_owned());
    true
}
