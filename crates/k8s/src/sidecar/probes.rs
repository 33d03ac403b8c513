//! Runs the application's probes as the kubelet would, from inside the pod.

use super::{dial::HTTP1, pod::variable};
use anyhow::{Context as _, Error, Result, bail};
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use k8s_core::sidecar::probe::{Hop, Http, Probe, REQUESTS_MAX};
use outbound::{
    Environment, TlsOptions,
    dial::{self, Dialer},
    wire::{self, Stream},
};
use std::time::Duration;
use tokio::time::timeout;

const LOOPBACK: &str = "127.0.0.1";
/// The maximum number of response body bytes that a probe reads, as in the kubelet.
const BODY_BYTES_MAX: usize = 10 << 10;

/// Runs a probe and returns the status for the kubelet: 200 on success, otherwise the application's error status or 503.
pub(super) async fn run(probe: &Probe) -> StatusCode {
    let limit = Duration::from_secs(probe.timeout_seconds.into());
    match timeout(limit, attempt(probe)).await.context("timed out").and_then(|outcome| outcome) {
        Ok(status) if status.is_success() || status.is_redirection() => StatusCode::OK,
        Ok(status) if !status.is_informational() => status,
        Ok(_) => StatusCode::SERVICE_UNAVAILABLE,
        Err(error) => {
            tracing::debug!(port = probe.port, "a probe of the application failed: {error:#}");
            StatusCode::SERVICE_UNAVAILABLE
        }
    }
}

async fn attempt(probe: &Probe) -> Result<StatusCode> {
    let pod_ip = variable("POD_IP").context("POD_IP is not set")?;
    let Some(http) = &probe.http else {
        return connect(probe.port, Some(&pod_ip)).await.map(|_| StatusCode::OK);
    };
    let mut hop = Hop::first(http, &pod_ip, probe.port);
    for _ in 0..REQUESTS_MAX {
        // Keep `head` alive while reading the body, because it owns the connection.
        let (head, body) = send(http, &hop, &pod_ip).await?.into_parts();
        let location =
            head.headers.get(header::LOCATION).map(|value| String::from_utf8_lossy(value.as_bytes()));
        if let Some(next) = hop.follow(head.status.as_u16(), &location.unwrap_or_default(), &pod_ip) {
            hop = next;
            continue;
        }
        return match Limited::new(body, BODY_BYTES_MAX).collect().await {
            Err(error) if !error.is::<LengthLimitError>() => bail!("reading the response: {error}"),
            _ => Ok(head.status),
        };
    }
    bail!("stopped after {REQUESTS_MAX} redirects")
}

async fn send(http: &Http, hop: &Hop, pod_ip: &str) -> Result<Response<Incoming>> {
    // A plain HTTP probe connects only to loopback, so that it tests the address that the proxy uses.
    let mut stream = connect(hop.port, hop.tls.then_some(pod_ip)).await?;
    if hop.tls {
        let options = TlsOptions { skip_verify: true, ..TlsOptions::default() };
        let dialer = Dialer::new(&Environment::default(), None);
        stream = dialer.handshake(stream, pod_ip, &options, HTTP1).await.map_err(Error::msg)?.0;
    }
    let mut request =
        Request::get(&hop.path).header(header::HOST, &hop.host).header(header::CONNECTION, "close");
    for (name, value) in http.headers.iter().filter(|(name, _)| !name.eq_ignore_ascii_case("host")) {
        request = request.header(name, value);
    }
    wire::send(stream, request.body(Full::default())?).await.map_err(Error::msg)
}

/// Connects to a port on loopback or, failing that, at `fallback`.
async fn connect(port: u16, fallback: Option<&str>) -> Result<Stream> {
    let connected = match (dial::tcp(LOOPBACK, port).await, fallback) {
        (Err(_), Some(address)) => dial::tcp(address, port).await,
        (connected, _) => connected,
    };
    connected.map_err(Error::msg)
}
