//! An in-process client of the HTTP API, which agent components use like a local client but without a socket.

use crate::{conn::drive, server::HttpServer};
use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use runtime::Shutdown;
use std::time::Duration;
use types::SecretToken;

/// Buffer size of the in-memory pipe, per direction.
const PIPE_BYTES: usize = 64 << 10;
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// A client of this agent's own API.
#[derive(Clone)]
pub struct Loopback {
    http: HttpServer,
    shutdown: Shutdown,
}

/// A buffered response with any status.
#[derive(Clone, Debug)]
pub struct LoopbackAnswer {
    /// HTTP status.
    pub status: u16,
    /// `X-Consul-Index`, or 0 if the header is absent.
    pub index: u64,
    /// `X-Consul-ContentHash`.
    pub hash: Option<String>,
    /// The body.
    pub body: Bytes,
}

/// Why a request got no complete response.
#[derive(Debug, thiserror::Error)]
pub enum LoopbackError {
    /// The path or token is not valid in HTTP. Nothing was sent.
    #[error(transparent)]
    Request(#[from] http::Error),
    /// The connection failed.
    #[error(transparent)]
    Connection(#[from] hyper::Error),
    /// The response body broke off or is too large.
    #[error("{0}")]
    Body(Box<dyn std::error::Error + Send + Sync>),
    /// The time limit passed. The request may have taken effect.
    #[error("no response to {path} within {limit:?}")]
    Timeout { path: String, limit: Duration },
}

impl Loopback {
    /// Creates a client whose requests are cancelled by `shutdown`.
    pub fn new(http: HttpServer, shutdown: Shutdown) -> Self {
        Self { http, shutdown }
    }

    /// Sends one request. Pass `path` and the parameters unencoded.
    ///
    /// # Errors
    /// The response is malformed, or does not arrive within `limit`.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        query: &[(&'static str, String)],
        token: &SecretToken,
        body: Bytes,
        limit: Duration,
    ) -> Result<LoopbackAnswer, LoopbackError> {
        let in_flight = self.ask(method, uri(path, query), token, body);
        match tokio::time::timeout(limit, in_flight).await {
            Ok(answer) => answer,
            Err(_elapsed) => Err(LoopbackError::Timeout { path: path.to_owned(), limit }),
        }
    }

    async fn ask(
        &self,
        method: Method,
        uri: String,
        token: &SecretToken,
        body: Bytes,
    ) -> Result<LoopbackAnswer, LoopbackError> {
        let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
        let server = drive(self.http.dispatcher(), Box::new(theirs), None, self.shutdown.clone());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(ours)).await?;
        let mut request = Request::builder().method(method).uri(uri).header(header::HOST, "localhost");
        if !token.is_empty() {
            let mut value = header::HeaderValue::from_str(token.expose()).map_err(http::Error::from)?;
            value.set_sensitive(true);
            request = request.header("x-consul-token", value);
        }
        let request = request.body(Full::new(body))?;
        let answer = async {
            let response = sender.send_request(request).await?;
            let header = |name: &str| response.headers().get(name).and_then(|v| v.to_str().ok());
            let index = header("x-consul-index").and_then(|v| v.parse().ok()).unwrap_or(0);
            let hash = header("x-consul-contenthash").map(str::to_owned);
            let status = response.status().as_u16();
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX)
                .collect()
                .await
                .map_err(LoopbackError::Body)?;
            Ok(LoopbackAnswer { status, index, hash, body: body.to_bytes() })
        };
        // Run both ends of the in-memory connection in this future, so that dropping it cancels both.
        let ends = async {
            let _ = tokio::join!(server, connection);
            std::future::pending::<Result<LoopbackAnswer, LoopbackError>>().await
        };
        tokio::select! {
            answer = answer => answer,
            never = ends => never,
        }
    }
}

/// Builds a percent-encoded URI from a path and query parameters.
fn uri(path: &str, query: &[(&'static str, String)]) -> String {
    use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
    const PART: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    const PATH: &AsciiSet = &PART.remove(b'/').remove(b':');
    let mut out = utf8_percent_encode(path, PATH).to_string();
    for (i, (name, value)) in query.iter().enumerate() {
        out.push(if i == 0 { '?' } else { '&' });
        out.push_str(&format!("{name}={}", utf8_percent_encode(value, PART)));
    }
    out
}

#[cfg(test)]
mod tests {
    #[test]
    fn reserved_url_characters_are_encoded() {
        let query = [("index", "5".to_owned()), ("filter", "a == \"b&c\"".to_owned())];
        assert_eq!(
            super::uri("/v1/kv/a b/%/c", &query),
            "/v1/kv/a%20b/%25/c?index=5&filter=a%20%3D%3D%20%22b%26c%22"
        );
    }
}
