//! The gRPC check: one `grpc.health.v1.Health/Check` call with `tonic`.
//!
//! This module parses the gRPC status before tonic sees the response, for two reasons. The check output must quote the status verbatim, and
//! tonic panics on a `grpc-status-details-bin` header that is not base64.

use super::{Outcome, tls_options};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, header, uri::PathAndQuery};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use outbound::{
    USER_AGENT,
    dial::{Dialer, HTTP2, host_port},
    wire::{Stream, send_http2},
};
use std::{
    error::Error,
    future::ready,
    task::{Context, Poll},
};
use tonic::{
    Code, Status,
    body::Body,
    client::{Grpc, GrpcService},
    codegen::BoxFuture,
};
use tonic_prost::ProstCodec;
use types::definition::CheckDefinition;

const RESPONSE_BYTES_MAX: usize = 4096;
const SERVING: i32 = 1;

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(int32, tag = "1")]
    status: i32,
}

pub(super) async fn probe(c: &CheckDefinition, dialer: &Dialer) -> Outcome {
    match check(c, dialer).await {
        Ok(SERVING) => Outcome::passing(format!("gRPC check {}: success", c.grpc)),
        Ok(status) => {
            let name = match status {
                0 => "UNKNOWN",
                2 => "NOT_SERVING",
                3 => "SERVICE_UNKNOWN",
                _ => "unexpected",
            };
            Outcome::critical(format!("gRPC {} serving status: {name}", c.grpc))
        }
        Err(text) => Outcome::critical(format!("gRPC check {}: {text}", c.grpc)),
    }
}

async fn check(c: &CheckDefinition, dialer: &Dialer) -> Result<i32, String> {
    let (target, service) = c.grpc.split_once('/').unwrap_or((&c.grpc, ""));
    let (host, port) = host_port("tcp", target)?;
    // gRPC clients use `HTTPS_PROXY` even without TLS.
    let mut stream = dialer.connect_proxied(host, port).await?;
    if c.grpc_use_tls {
        stream = dialer.handshake(stream, host, &tls_options(c), HTTP2).await?.0;
    }
    let scheme = if c.grpc_use_tls { "https" } else { "http" };
    let default_host = if target.starts_with(':') { host } else { "" };
    let origin = Uri::try_from(format!("{scheme}://{default_host}{target}")).map_err(|e| e.to_string())?;
    call(stream, origin, service).await
}

/// Returns the serving status of `service`.
async fn call(stream: Stream, origin: Uri, service: &str) -> Result<i32, String> {
    let mut client =
        Grpc::with_origin(Transport(Some(stream)), origin).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let request = tonic::Request::new(HealthCheckRequest { service: service.to_owned() });
    let path = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
    match client.unary(request, path, ProstCodec::<_, HealthCheckResponse>::default()).await {
        Ok(response) => Ok(response.get_ref().status),
        Err(status) if status.code() == Code::Unavailable => Err(status.message().to_owned()),
        Err(_undecodable) => Err("malformed answer".to_owned()),
    }
}

/// A tonic transport for a single call. Its errors are [`Code::Unavailable`], with a message that becomes the check's output.
struct Transport(Option<Stream>);

impl GrpcService<Body> for Transport {
    type ResponseBody = Body;
    type Error = Status;
    type Future = BoxFuture<Response<Body>, Status>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let stream = self.0.take().ok_or_else(|| Status::unavailable("connection closed"));
        Box::pin(async move {
            let body = exchange(stream?, request).await.map_err(Status::unavailable)?;
            let trailers = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
            Ok(Response::new(Body::new(Full::new(body).with_trailers(ready(Some(Ok(trailers)))))))
        })
    }
}

/// Sends the request and returns the body of a successful response.
async fn exchange(stream: Stream, mut request: Request<Body>) -> Result<Bytes, String> {
    request.headers_mut().insert(header::USER_AGENT, HeaderValue::from_static(USER_AGENT));
    let (head, body) = send_http2(stream, request).await.map_err(|e| describe(&e))?.into_parts();
    if head.status != StatusCode::OK {
        return Err(format!("unexpected HTTP status code {}", head.status));
    }
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await.map_err(|e| describe(&*e))?;
    match rpc_error(&head.headers).or_else(|| rpc_error(body.trailers()?)) {
        Some(error) => Err(error),
        None => Ok(body.to_bytes()),
    }
}

fn describe(error: &(dyn Error + 'static)) -> String {
    if error.is::<LengthLimitError>() {
        return "response too large".to_owned();
    }
    // Prefer the source error, because hyper's own message is only a category, such as "http2 error".
    error.source().unwrap_or(error).to_string()
}

fn rpc_error(headers: &HeaderMap) -> Option<String> {
    let code = headers.get("grpc-status")?.to_str().ok().filter(|code| *code != "0")?;
    let message = headers.get("grpc-message").and_then(|m| m.to_str().ok()).unwrap_or("");
    Some(format!("rpc error: code = {code} desc = {message}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::{body::Incoming, server::conn::http2, service::service_fn};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use parking_lot::Mutex;
    use std::sync::Arc;

    const HEALTHY: &[u8] = &[0, 0, 0, 0, 2, 8, 1];

    /// Calls an in-memory server that sends `body` and `trailers`. Returns the request body and the result.
    #[tokio::main(flavor = "current_thread")]
    async fn run(service: &str, body: &[u8], trailers: &[(&str, &str)]) -> (Bytes, Result<i32, String>) {
        let trailers: HeaderMap =
            trailers.iter().map(|(k, v)| (k.parse().unwrap(), v.parse().unwrap())).collect();
        let received = Arc::new(Mutex::new(Bytes::new()));
        let respond = service_fn(|request: Request<Incoming>| {
            let body =
                Full::new(Bytes::copy_from_slice(body)).with_trailers(ready(Some(Ok(trailers.clone()))));
            let received = Arc::clone(&received);
            async move {
                let request = request.collect().await?.to_bytes();
                *received.lock() = request;
                hyper::Result::Ok(Response::new(body))
            }
        });
        let (client, server) = tokio::io::duplex(1 << 16);
        let server =
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(server), respond);
        let (result, _closed) =
            tokio::join!(call(Box::pin(client), Uri::from_static("http://test"), service), server);
        (received.lock().clone(), result)
    }

    #[test]
    fn frames() {
        let ok = [("grpc-status", "0")];
        let encode = |service: &str| run(service, HEALTHY, &ok).0;
        assert_eq!(&encode("ab")[..], [0, 0, 0, 0, 4, 0x0a, 2, b'a', b'b']);
        assert_eq!(&encode("")[..], [0; 5]);
        assert_eq!(encode(&"x".repeat(200)).len(), 5 + 3 + 200);
        let decode = |body: &[u8]| run("", body, &ok).1;
        assert_eq!(decode(HEALTHY), Ok(1));
        assert_eq!(decode(&[0, 0, 0, 0, 0]), Ok(0));
        assert_eq!(decode(&[0, 0, 0, 0, 5, 0x12, 1, 9, 8, 2]), Ok(2));
        for body in [&[][..], &HEALTHY[..6], &[1, 0, 0, 0, 2, 8, 1], &[0, 255, 255, 255, 255]] {
            assert_eq!(decode(body).unwrap_err(), "malformed answer");
        }
        assert_eq!(decode(&[0; RESPONSE_BYTES_MAX + 1]).unwrap_err(), "response too large");
    }

    #[test]
    fn the_status_decides_and_its_details_are_ignored() {
        let with = |code| {
            run(
                "",
                HEALTHY,
                &[("grpc-status", code), ("grpc-message", "down"), ("grpc-status-details-bin", "!")],
            )
            .1
        };
        assert_eq!(with("0"), Ok(SERVING));
        assert_eq!(with("13").unwrap_err(), "rpc error: code = 13 desc = down");
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_bodies_never_panic(bytes: Vec<u8>) {
            let _ = run("", &bytes, &[("grpc-status", "0")]);
        }
    }
}
