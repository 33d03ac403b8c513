//! Parks blocking queries, so that they wait without holding hyper's buffers.
//!
//! When the handler of a blocking query starts to wait, the hyper connection is dropped and only the handler's future is kept. Once that
//! completes, [`crate::wire`] encodes the response. In the rare cases that it cannot, a new hyper connection is given a placeholder request
//! and writes the response.

use crate::{heads::Target, respond::Outcome};
use http::{HeaderMap, HeaderValue, Version, header, request::Parts};
use runtime::BoxFuture;
use std::borrow::Cow;

/// A blocked request whose hyper connection has been dropped.
pub(super) struct Parked<'a> {
    /// A minimal stand-in for the parked request, so that hyper frames the response the same way; see [`placeholder`].
    pub(super) placeholder: Cow<'static, [u8]>,
    pub(super) handler: BoxFuture<'a, Outcome>,
}

/// The placeholder request that stands in for a parked HTTP/1.1 keep-alive request.
pub(super) const PERSISTENT: &[u8] = b"GET / HTTP/1.1\r\n\r\n";

/// Whether a GET request is a blocking query.
pub(super) fn may_wait(parts: &Parts) -> bool {
    Target::of(parts).1.is_some_and(blocks)
}

/// Whether a query string has a blocking query parameter.
pub(super) fn blocks(query: &str) -> bool {
    let named = |at: usize| query[..at].ends_with("index") || query[..at].ends_with("hash");
    memchr::memchr_iter(b'=', query.as_bytes()).any(named)
}

/// Copies the request's URI and headers out of hyper's read buffer, so that the buffer can be freed. This also shrinks the header map,
/// which hyper reuses from the previous response.
pub(super) fn detach(parts: &mut Parts) {
    // Copy only the path and query, because nothing reads the scheme or the authority.
    if let Some(Ok(uri)) = parts.uri.path_and_query().map(|target| target.as_str().parse()) {
        parts.uri = uri;
    }
    let Ok(mut headers) = HeaderMap::try_with_capacity(parts.headers.keys_len()) else { return };
    for (name, value) in &parts.headers {
        let copy = HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_invalid| value.clone());
        if headers.try_append(name, copy).is_err() {
            return;
        }
    }
    parts.headers = headers;
}

/// Builds a minimal GET with this request's version and `Connection` headers, so that hyper frames the response the same way.
pub(super) fn placeholder(parts: &Parts) -> Cow<'static, [u8]> {
    let old = parts.version == Version::HTTP_10;
    let mut head = Cow::Borrowed(if old { &b"GET / HTTP/1.0\r\n\r\n"[..] } else { PERSISTENT });
    let matters = |value: &&HeaderValue| old || !value.as_bytes().eq_ignore_ascii_case(b"keep-alive");
    for value in parts.headers.get_all(header::CONNECTION).iter().filter(matters) {
        let head = head.to_mut();
        head.truncate(head.len() - b"\r\n".len());
        head.extend([b"connection:", value.as_bytes(), b"\r\n\r\n"].concat());
    }
    head
}
