//! The HTTP client: redirects, timeouts and bounded response bodies.

use crate::{
    dial::{self, Dialer},
    environment::Environment,
    hop::Hop,
    request::{Request, TlsOptions},
    tail::Tail,
    wire::{self, send},
};
use http::{HeaderValue, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// Maximum number of requests in a redirect chain.
const REQUESTS_MAX: usize = 10;

/// A response with its complete body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// `Content-Type`; empty if absent.
    pub content_type: String,
    /// `Location`; empty if absent.
    pub location: String,
    /// The body.
    pub body: String,
}

/// The status of a response and the end of its body.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ResponseTail {
    /// Status code.
    pub status: u16,
    /// Code and reason phrase, such as `200 OK`.
    pub status_line: String,
    /// The last bytes received, with invalid UTF-8 replaced.
    pub body: String,
}

/// Why a request failed. Each variant holds the message for operators, with credentials redacted.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub enum FetchError {
    /// The request is invalid. Nothing was sent.
    Request(String),
    /// Connecting or sending failed, or the response headers are invalid.
    Transport(String),
    /// The timeout passed. The request may have taken effect.
    Timeout(String),
    /// A redirect cannot be followed, or there are too many.
    Redirect(String),
    /// The response body is truncated, too long or not UTF-8.
    Body(String),
}

impl From<FetchError> for String {
    fn from(error: FetchError) -> Self {
        error.to_string()
    }
}

/// Sends HTTP requests. Cheap to clone.
#[derive(Clone)]
pub struct Client(Arc<Dialer>);

impl From<Dialer> for Client {
    fn from(dialer: Dialer) -> Self {
        Self(Arc::new(dialer))
    }
}

impl Client {
    /// A client with the proxies and CAs of `environment` and no client certificate.
    pub fn new(environment: &Environment) -> Self {
        Dialer::new(environment, None).into()
    }

    /// The dialer that opens this client's connections.
    pub fn dialer(&self) -> &Dialer {
        &self.0
    }

    /// Sends a request and reads the complete response.
    ///
    /// # Errors
    /// The request fails or times out, or the body is truncated, longer than `limit` bytes or not UTF-8.
    pub async fn fetch(&self, request: &Request, limit: usize) -> Result<Response, FetchError> {
        const TIMED_OUT: &str = "context deadline exceeded";
        let deadline = Instant::now() + request.effective_timeout();
        let (hop, response) = self.final_response(request, deadline, TIMED_OUT).await?;
        let (head, body) = response.into_parts();
        let body = timeout_at(deadline, read_text(body, limit)).await;
        let body = body
            .map_err(|_elapsed| FetchError::Timeout(hop.error(TIMED_OUT)))?
            .map_err(|e| FetchError::Body(hop.error(&e)))?;
        let text = |name| head.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or_default().to_owned();
        let (content_type, location) = (text(header::CONTENT_TYPE), text(header::LOCATION));
        Ok(Response { status: head.status.as_u16(), content_type, location, body })
    }

    /// Sends a request and keeps the last `limit` bytes of the body. A body that breaks off or outlasts the timeout is not an error.
    ///
    /// # Errors
    /// The request fails, or the response headers do not arrive within the timeout.
    pub async fn fetch_tail(&self, request: &Request, limit: usize) -> Result<ResponseTail, FetchError> {
        const TIMED_OUT: &str = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
        let deadline = Instant::now() + request.effective_timeout();
        let (_, response) = self.final_response(request, deadline, TIMED_OUT).await?;
        // `head` owns the connection, so it must outlive the read.
        let (head, body) = response.into_parts();
        let mut tail = Tail::new(limit);
        let _timed_out = timeout_at(deadline, wire::read(body, &mut tail)).await;
        Ok(ResponseTail {
            status: head.status.as_u16(),
            status_line: status_line(head.status, head.extensions.get()),
            body: String::from_utf8_lossy(tail.bytes()).into_owned(),
        })
    }

    /// Follows redirects if the request allows it. Returns the last hop and its response, with the body unread.
    async fn final_response(
        &self,
        request: &Request,
        deadline: Instant,
        timeout_message: &str,
    ) -> Result<(Hop, http::Response<Incoming>), FetchError> {
        let mut hop = Hop::first(request).map_err(FetchError::Request)?;
        for _ in 0..REQUESTS_MAX {
            let response = timeout_at(deadline, round_trip(&self.0, &hop, &request.tls)).await;
            let response = response
                .map_err(|_elapsed| FetchError::Timeout(hop.error(timeout_message)))?
                .map_err(|e| FetchError::Transport(hop.error(&e)))?;
            let next = if request.follow_redirects {
                hop.next(response.status(), response.headers())
            } else {
                Ok(None)
            };
            match next.map_err(|e| FetchError::Redirect(hop.error(&e)))? {
                Some(next) => hop = next,
                None => return Ok((hop, response)),
            }
        }
        Err(FetchError::Redirect(hop.error(&format!("stopped after {REQUESTS_MAX} redirects"))))
    }
}

async fn read_text(mut body: Incoming, limit: usize) -> Result<String, String> {
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|e| format!("the response is truncated: {e}"))?;
        bytes.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        if bytes.len() > limit {
            return Err(format!("the response is longer than {limit} bytes"));
        }
    }
    String::from_utf8(bytes).map_err(|_e| "the response is not valid UTF-8".to_owned())
}

fn status_line(code: StatusCode, reason: Option<&hyper::ext::ReasonPhrase>) -> String {
    match reason {
        Some(reason) => format!("{} {}", code.as_u16(), String::from_utf8_lossy(reason.as_bytes())),
        None => format!("{} {}", code.as_u16(), code.canonical_reason().unwrap_or("")),
    }
}

/// Connects, sends one request and waits for the response headers.
async fn round_trip(
    dialer: &Dialer,
    hop: &Hop,
    tls: &TlsOptions,
) -> Result<http::Response<Incoming>, String> {
    let (host, port) = hop.target.host_port();
    let host_header = hop.host()?;
    let mut request = http::Request::new(Full::new(hop.body.clone()));
    *request.method_mut() = hop.method.clone();
    let headers = request.headers_mut();
    headers.insert(header::HOST, host_header.clone());
    headers.extend(hop.headers.clone());
    if !hop.target.secure() {
        let proxy = dialer.proxies.choose(false, &host, port)?;
        headers.entry(header::CONNECTION).or_insert(HeaderValue::from_static("close"));
        // Send the full URL as the request target to a proxy, and only the path and query to an origin server.
        let target = if proxy.is_some() { hop.target.absolute() } else { hop.target.path() };
        *request.uri_mut() = uri(target)?;
        let stream = match proxy {
            None => dialer.tcp(&host, port).await?,
            Some(proxy) => {
                if let Some(value) = &proxy.authorization {
                    request.headers_mut().insert(header::PROXY_AUTHORIZATION, value.clone());
                }
                dialer.connect_to_proxy(proxy).await?
            }
        };
        return send(stream, request).await.map_err(|e| e.to_string());
    }
    let stream = dialer.connect_proxied(&host, port).await?;
    let (stream, http2) = dialer.handshake(stream, &host, tls, dial::HTTP).await?;
    if http2 {
        // HTTP/2 carries the host in `:authority`.
        request.headers_mut().remove(header::HOST);
        let host = host_header.to_str().map_err(|e| e.to_string())?;
        *request.uri_mut() = uri(&format!("https://{host}{}", hop.target.path()))?;
        return wire::send_http2(stream, request).await.map_err(|e| wire::with_cause(&e));
    }
    request.headers_mut().entry(header::CONNECTION).or_insert(HeaderValue::from_static("close"));
    *request.uri_mut() = uri(hop.target.path())?;
    send(stream, request).await.map_err(|e| e.to_string())
}

fn uri(text: &str) -> Result<Uri, String> {
    text.parse().map_err(|e| format!("invalid URL: {e}"))
}
