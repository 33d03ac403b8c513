//! The head of a request.

use crate::target::{self, RawTarget, Target};
use http::{HeaderMap, HeaderValue, Method, Version, header, request::Parts, uri::PathAndQuery};
use proxy_plan::access::HeaderLookup;
use std::borrow::Cow;

/// A validated request without its body. It has no hop-by-hop headers, and a single `Host` header holds its authority.
#[derive(Clone, Debug)]
pub struct Head {
    /// The method.
    pub method: Method,
    /// The normalized path, and the query.
    pub target: Target,
    /// The client's HTTP version.
    pub version: Version,
    /// The headers.
    pub headers: HeaderMap,
    /// The length of the body, if the client declared it.
    pub length: Option<u64>,
    /// Whether the request is a WebSocket upgrade.
    pub websocket: bool,
    /// The client accepts trailers.
    pub accepts_trailers: bool,
}

impl Head {
    /// Creates a request that originates in the proxy.
    pub fn new(method: Method, target: Target, headers: HeaderMap, length: Option<u64>) -> Self {
        Self {
            method,
            target,
            version: Version::HTTP_11,
            headers,
            length,
            websocket: false,
            accepts_trailers: false,
        }
    }

    /// Copies a request without validation, for logging its rejection.
    pub fn unvalidated(parts: &Parts) -> Self {
        let raw = parts.extensions.get().and_then(|RawTarget(raw)| target::read(raw));
        let parsed = || parts.uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("*")).into();
        let target = raw.map_or_else(parsed, |(_, target)| target);
        Self {
            version: parts.version,
            ..Self::new(parts.method.clone(), target, parts.headers.clone(), None)
        }
    }

    /// The host and optional port.
    pub fn authority(&self) -> &str {
        text(self.headers.get(header::HOST))
    }

    /// The scheme that the original client used, `http` or `https`, from `x-forwarded-proto`.
    pub fn scheme(&self) -> &'static str {
        if text(self.headers.get("x-forwarded-proto")).eq_ignore_ascii_case("https") {
            "https"
        } else {
            "http"
        }
    }

    /// Whether the request has a gRPC content type.
    pub fn is_grpc(&self) -> bool {
        let rest = text(self.headers.get(header::CONTENT_TYPE)).strip_prefix("application/grpc");
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('+'))
    }

    /// The query's names and values, not decoded.
    pub fn parameters(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.target.query().into_iter().flat_map(|query| query.split('&'));
        pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")))
    }

    /// The first value of a query parameter.
    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// The values of the cookies with this name.
    pub fn cookies<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let headers = self.headers.get_all(header::COOKIE).into_iter();
        let pairs = headers.flat_map(|value| value.as_bytes().split(|b| *b == b';'));
        let pairs = pairs.filter_map(|pair| str::from_utf8(pair).ok()?.trim().split_once('='));
        pairs.filter(move |(key, _)| *key == name).map(|(_, value)| value.trim_matches('"'))
    }
}

impl HeaderLookup for Head {
    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        let Some(pseudo) = name.strip_prefix(':') else { return joined(&self.headers, name) };
        let is = |known: &str| pseudo.eq_ignore_ascii_case(known);
        Some(Cow::Borrowed(match pseudo {
            _ if is("method") => self.method.as_str(),
            _ if is("authority") => self.authority(),
            _ if is("path") => self.target.as_str(),
            _ if is("scheme") => self.scheme(),
            _ => return None,
        }))
    }

    fn repeated(&self, name: &str) -> Vec<Cow<'_, str>> {
        let values = self.headers.get_all(name);
        match values.iter().nth(1) {
            Some(_) => values.iter().map(|value| String::from_utf8_lossy(value.as_bytes())).collect(),
            None => Vec::new(),
        }
    }
}

/// A header's value; empty if it is missing or not ASCII.
pub fn text(value: Option<&HeaderValue>) -> &str {
    value.and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// All values of a header, joined by commas.
pub fn joined<'a>(headers: &'a HeaderMap, name: &str) -> Option<Cow<'a, str>> {
    let mut values = headers.get_all(name).into_iter().map(|value| String::from_utf8_lossy(value.as_bytes()));
    let mut out = values.next()?;
    for value in values {
        out.to_mut().extend([",", &value]);
    }
    Some(out)
}

/// Splits an authority into its host and its port, if that is numeric.
pub fn split_port(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|b| b.is_ascii_digit()) => (host, Some(port)),
        _ => (authority, None),
    }
}
