//! Local replies: responses that the proxy generates itself.

use crate::head::Head;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, header};
use percent_encoding::{CONTROLS, percent_encode};

/// The header or trailer with the result of a gRPC call.
pub const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// The header or trailer with a gRPC call's error message.
pub const GRPC_MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// A local reply, with its access log fields.
#[derive(Debug)]
pub struct Reply {
    /// The status.
    pub status: StatusCode,
    /// The response body.
    pub body: Bytes,
    /// Additional headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
    /// Overrides the gRPC status that would be derived from `status`.
    pub grpc_status: Option<u32>,
    /// Envoy's response flag; empty for none.
    pub flag: &'static str,
    /// Envoy's response code details.
    pub details: &'static str,
}

impl Reply {
    /// A reply with a fixed text.
    pub fn new(status: StatusCode, body: &'static str, flag: &'static str, details: &'static str) -> Self {
        let body = Bytes::from_static(body.as_bytes());
        Self { status, body, headers: Vec::new(), grpc_status: None, flag, details }
    }

    /// Builds the reply to a malformed request.
    pub fn bad_request(details: &'static str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "Bad Request", "DPE", details)
    }

    /// Builds the reply to a request that access rules deny.
    pub fn denied() -> Self {
        Self::new(StatusCode::FORBIDDEN, "RBAC: access denied", "", "rbac_access_denied_matched_policy[none]")
    }

    /// Builds a 503 reply.
    pub fn unavailable(body: &'static str, flag: &'static str, details: &'static str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, body, flag, details)
    }

    /// Adds a header.
    #[must_use]
    pub fn with(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.headers.push((name, value));
        self
    }

    /// Converts to a response. `request` is `None` if it could not be parsed. A gRPC client gets status 200 and a `grpc-status`.
    pub fn into_response(self, request: Option<&Head>) -> Response<Bytes> {
        let (mut headers, mut out) = (HeaderMap::from_iter(self.headers), Response::new(Bytes::new()));
        if request.is_some_and(Head::is_grpc) {
            headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
            headers.insert(GRPC_STATUS, self.grpc_status.unwrap_or_else(|| grpc_code(self.status)).into());
            let message = percent_encode(&self.body, &const { CONTROLS.add(b'%') }).to_string();
            headers.extend(
                message.parse().ok().filter(|_| !message.is_empty()).map(|text| (GRPC_MESSAGE, text)),
            );
        } else {
            *out.status_mut() = self.status;
            if has_body(self.status) {
                headers.insert(header::CONTENT_LENGTH, self.body.len().into());
                if !self.body.is_empty() {
                    headers.entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static("text/plain"));
                }
                if request.is_none_or(|head| head.method != Method::HEAD) {
                    *out.body_mut() = self.body;
                }
            }
        }
        *out.headers_mut() = headers;
        out
    }
}

/// Whether a response with this status may have a body.
pub fn has_body(status: StatusCode) -> bool {
    !status.is_informational() && !matches!(status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED)
}

/// gRPC's mapping of HTTP statuses.
fn grpc_code(status: StatusCode) -> u32 {
    match status.as_u16() {
        400 => 13,
        401 => 16,
        403 => 7,
        404 => 12,
        429 | 502..=504 => 14,
        _ => 2,
    }
}

/// The `grpc-status` among headers or trailers.
pub fn grpc_status(headers: &HeaderMap) -> Option<u32> {
    crate::head::text(headers.get(GRPC_STATUS)).parse().ok()
}

/// Returns the status to use for outlier detection: the HTTP equivalent of `grpc-status` if that header is present, or else `status`.
pub fn effective_status(status: StatusCode, headers: &HeaderMap) -> u16 {
    match grpc_status(headers) {
        None | Some(0) => status.as_u16(),
        Some(4) => 504,
        Some(12) => 501,
        Some(14) => 503,
        Some(1 | 3 | 5..=11 | 16) => 400,
        Some(_) => 500,
    }
}
