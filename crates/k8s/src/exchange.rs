//! Sends a single HTTP request on a dedicated connection.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use http::{Method, Request, StatusCode, header::HOST};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use k8s_core::sidecar::report::State;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends a request without a body. A response body of more than `bytes_max` is an error.
pub(crate) async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    method: Method,
    path: &str,
    bytes_max: usize,
) -> Result<(StatusCode, Bytes)> {
    let request = Request::builder().method(method).uri(path).header(HOST, "localhost");
    let request = request.body(Full::<Bytes>::default())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let response = async {
        let (head, body) = sender.send_request(request).await?.into_parts();
        let body = Limited::new(body, bytes_max).collect().await.map_err(|e| anyhow!(e))?;
        Ok((head.status, body.to_bytes()))
    };
    tokio::select! {
        biased;
        response = response => response,
        Err(error) = connection => bail!(error),
    }
}

/// Decodes the response of a sidecar's state endpoint. `None` if the sidecar is too old to report its state.
pub(crate) fn sidecar_state((status, body): (StatusCode, Bytes)) -> Result<Option<State>> {
    if status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    ensure!(status.is_success(), "the sidecar responded {status}");
    serde_json::from_slice(&body).context("decoding the sidecar's response")
}
