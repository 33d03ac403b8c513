//! Validates and normalizes a request, and removes the headers that its client must not set.

use crate::{
    authorize,
    connection::Connection,
    head::{Head, joined, split_port, text},
    headers::{is_token_in, remove_hop_by_hop},
    path,
    reply::Reply,
    target::{self, RawTarget, Target},
};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, Version, header,
    request::Parts,
    uri::{Authority, PathAndQuery},
};
use proxy_plan::{
    EscapedSlashes, FAULT_HEADER, Filter, ForwardCert, ForwardedFor, Http, Normalization, Underscores, XFCC,
};
use rand::Rng;
use std::{
    borrow::Cow,
    net::{IpAddr, SocketAddr},
};

/// Maximum size of an HTTP request or response head in the built-in proxy.
pub const HEAD_BYTES_MAX: usize = 60 << 10;
/// Maximum number of header fields per HTTP request or response in the built-in proxy.
pub const HEADER_FIELDS_MAX: usize = 100;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
pub(crate) const FORWARDED_CERT: HeaderName = HeaderName::from_static(XFCC);

/// The listener and connection on which a request arrived.
#[derive(Clone, Copy)]
pub struct Arrival<'a> {
    /// The filter chain's HTTP settings.
    pub http: &'a Http,
    /// The downstream connection.
    pub connection: &'a Connection,
    /// Whether the listener serves clients outside the mesh.
    pub edge: bool,
    /// The connection's `x-forwarded-client-cert` element, in the format that `http` configures.
    pub certificate: Option<&'a HeaderValue>,
}

/// Marks a request whose body length a server in front of the proxy might interpret differently.
#[derive(Clone, Copy)]
pub struct AmbiguousFraming;

/// A request that has been validated and normalized.
#[derive(Clone, Debug)]
pub struct Admitted {
    /// The request head.
    pub head: Head,
    /// The client address that trusted proxies reported, if any.
    pub client: Option<IpAddr>,
}

impl Arrival<'_> {
    /// Validates and normalizes a parsed request.
    ///
    /// # Errors
    /// The request is ambiguous, too large or unsupported, or its path requires a redirect.
    pub fn admit(&self, parts: Parts, rng: &mut dyn Rng) -> Result<Admitted, Reply> {
        let mut head = validate(parts)?;
        normalize(&mut head, &self.http.normalize)?;
        self.remove_untrusted(&mut head.headers);
        self.forward_certificate(&mut head.headers);
        let client = self.forward_address(&mut head.headers);
        let at_edge = matches!(self.http.forwarded_for, Some(ForwardedFor::Append(_)));
        if at_edge || !head.headers.contains_key(REQUEST_ID) {
            head.headers.insert(REQUEST_ID, request_id(rng));
        }
        Ok(Admitted { head, client })
    }

    /// Whether a header must be stripped from client requests, because only a proxy may set it.
    fn is_untrusted(&self, name: &str) -> bool {
        let is_claim = |filter: &Filter| matches!(filter, Filter::Jwt(jwt) if jwt.claim_headers.iter().any(|h| h == name));
        match name.strip_prefix("x-envoy-") {
            // Within the mesh, keep the `x-envoy-*` headers in which the caller's sidecar reports the original request.
            Some(rest) => {
                self.edge || !matches!(rest, "original-path" | "original-host" | "external-address")
            }
            None => {
                self.edge && name == FAULT_HEADER
                    || self.http.filters.iter().any(is_claim)
                    || self.http.normalize.underscores == Some(Underscores::DropHeader) && name.contains('_')
            }
        }
    }

    fn remove_untrusted(&self, headers: &mut HeaderMap) {
        let has_authorizer = self.http.filters.iter().any(|filter| matches!(filter, Filter::Authorize(_)));
        let is_forged = |name: &&HeaderName| {
            self.is_untrusted(name.as_str())
                || has_authorizer && authorize::is_only_an_output(&self.http.filters, name)
        };
        let untrusted: Vec<_> = headers.keys().filter(is_forged).cloned().collect();
        untrusted.into_iter().for_each(|name| drop(headers.remove(name)));
    }

    /// Removes request trailers that could spoof a header that the proxy sets or checks.
    pub fn clean_trailers(&self, trailers: &mut HeaderMap) {
        remove_hop_by_hop(trailers);
        self.remove_untrusted(trailers);
        for filter in &self.http.filters {
            if let Filter::Authorize(authorizer) = filter {
                authorize::owned_headers(authorizer, trailers)
                    .into_iter()
                    .for_each(|name| drop(trailers.remove(name)));
            }
        }
        for name in [XFCC, FAULT_HEADER, "host", "content-length", "x-forwarded-for", "x-forwarded-proto"] {
            trailers.remove(name);
        }
    }

    fn forward_certificate(&self, headers: &mut HeaderMap) {
        match (self.http.forward_cert, self.certificate) {
            (ForwardCert::Remove, _) | (_, None) => drop(headers.remove(FORWARDED_CERT)),
            (ForwardCert::Consume, _) => {}
            (ForwardCert::Append, Some(own)) => append(headers, FORWARDED_CERT, own.clone()),
            (ForwardCert::Replace, Some(own)) => drop(headers.insert(FORWARDED_CERT, own.clone())),
        }
    }

    /// Updates the forwarding headers, and returns the client address that they contain.
    fn forward_address(&self, headers: &mut HeaderMap) -> Option<IpAddr> {
        let (hops, appends) = match self.http.forwarded_for {
            None => (0, false),
            Some(ForwardedFor::Trust(hops)) => (hops, false),
            Some(ForwardedFor::Append(hops)) => (hops, true),
        };
        let client = hops.checked_sub(1).and_then(|skipped| {
            let all = joined(headers, FORWARDED_FOR.as_str())?;
            let entry = all.rsplit(',').nth(skipped as usize)?.trim();
            entry.parse().ok().or_else(|| Some(entry.parse::<SocketAddr>().ok()?.ip()))
        });
        if appends && let Some(Ok(own)) = self.connection.remote.map(|from| from.ip().to_string().parse()) {
            append(headers, FORWARDED_FOR, own);
        }
        if appends && hops == 0 || !headers.contains_key(FORWARDED_PROTO) {
            let scheme = if self.connection.session.is_some() { "https" } else { "http" };
            headers.insert(FORWARDED_PROTO, HeaderValue::from_static(scheme));
        }
        client
    }
}

/// Merges a header's values into one field and appends `value`.
fn append(headers: &mut HeaderMap, name: HeaderName, value: HeaderValue) {
    if headers.append(&name, value) {
        join(headers, name, b",");
    }
}

/// Merges a header's values into one field. Drops empty values, so that `X-Forwarded-For` hops are counted as in Envoy.
fn join(headers: &mut HeaderMap, name: HeaderName, separator: &[u8]) {
    let values = headers.get_all(&name).into_iter().map(HeaderValue::as_bytes);
    let values: Vec<&[u8]> = values.filter(|value| !value.is_empty()).collect();
    if let Ok(one) = HeaderValue::from_bytes(&values.join(separator)) {
        headers.insert(name, one);
    }
}

/// A version 4 UUID.
fn request_id(rng: &mut dyn Rng) -> HeaderValue {
    let mut bits = u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64());
    let mut out = *b"xxxxxxxx-xxxx-4xxx-yxxx-xxxxxxxxxxxx";
    for slot in &mut out {
        *slot = match *slot {
            b'x' => b"0123456789abcdef"[(bits & 15) as usize],
            b'y' => b"89ab"[(bits & 3) as usize],
            _ => continue,
        };
        bits >>= 4;
    }
    HeaderValue::from_bytes(&out).unwrap_or(HeaderValue::from_static(""))
}

fn validate(Parts { method, uri, version, mut headers, extensions, .. }: Parts) -> Result<Head, Reply> {
    // HTTP/2 preserves whitespace around values. Trim it, so that rules see what an HTTP/1 application would.
    for value in headers.values_mut().filter(|value| value.as_bytes().trim_ascii().len() < value.len()) {
        *value = HeaderValue::from_bytes(value.as_bytes().trim_ascii())
            .map_err(|_e| Reply::bad_request("invalid_header"))?;
    }
    // An HTTP/2 client may send each cookie as a separate field.
    if headers.get_all(header::COOKIE).iter().nth(1).is_some() {
        join(&mut headers, header::COOKIE, b"; ");
    }
    if headers.len() > HEADER_FIELDS_MAX {
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Err(Reply::new(status, "Request Header Fields Too Large", "DPE", "http2.too_many_headers"));
    }
    if method == Method::CONNECT {
        return Err(Reply::new(StatusCode::FORBIDDEN, "", "", "upgrade_failed"));
    }
    // Reject lowercase methods: a case-insensitive application would see a different method than the access rules.
    if method.as_str().bytes().any(|b| b.is_ascii_lowercase()) {
        return Err(Reply::bad_request("http1.invalid_method"));
    }
    // Reject `X-Forwarded-*` names in `Connection`. Stripping them as hop-by-hop would make the last proxy look like the client.
    let forwarding = ["x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];
    if headers.contains_key(header::CONNECTION)
        && forwarding.iter().any(|name| is_token_in(&headers, &header::CONNECTION, name))
    {
        return Err(Reply::bad_request("http1.connection_header_rejected"));
    }
    let (uri, target) = match extensions.get() {
        Some(RawTarget(raw)) => target::read(raw).ok_or_else(invalid_path)?,
        None => parsed_target(uri)?,
    };
    if !target.path().starts_with('/') {
        return Err(not_a_path());
    }
    let host = authority(uri.authority(), version, &headers)?;
    if extensions.get::<AmbiguousFraming>().is_some() {
        return Err(Reply::bad_request("http1.folded_framing"));
    }
    let length = length(&headers)?;
    let websocket = is_websocket(&method, version, &headers, length)?;
    let accepts_trailers = is_token_in(&headers, &header::TE, "trailers");
    remove_hop_by_hop(&mut headers);
    // The proxy answers `100-continue` itself.
    if is_token_in(&headers, &header::EXPECT, "100-continue") {
        headers.remove(header::EXPECT);
    }
    if uri.authority().is_some() || !headers.contains_key(header::HOST) {
        headers.insert(header::HOST, host);
    }
    // Merge repeated `X-Forwarded-For` fields into one, because trusted hops are counted from the end of the whole list.
    if headers.get_all(FORWARDED_FOR).iter().nth(1).is_some() {
        join(&mut headers, FORWARDED_FOR, b",");
    }
    Ok(Head { method, target, version, headers, length, websocket, accepts_trailers })
}

fn not_a_path() -> Reply {
    Reply::new(StatusCode::NOT_FOUND, "", "NR", "absolute_path_rejected")
}

fn parsed_target(uri: Uri) -> Result<(Uri, Target), Reply> {
    let parsed = uri.path_and_query().ok_or_else(not_a_path)?;
    // Supply the path `/` that `http://host` and `http://host?query` imply.
    // For `http://host`, `Uri` reports the path as `/` but would send an empty one.
    let target = match parsed.as_str() {
        "/" => PathAndQuery::from_static("/"),
        text if text.starts_with('?') || !text.is_ascii() => {
            return target::read(uri.to_string().as_bytes()).ok_or_else(invalid_path);
        }
        _ => parsed.clone(),
    };
    Ok((uri, target.into()))
}

/// Returns the request's authority, which must be unambiguous.
fn authority(
    in_target: Option<&Authority>,
    version: Version,
    headers: &HeaderMap,
) -> Result<HeaderValue, Reply> {
    let mut hosts = headers.get_all(header::HOST).iter();
    let host = match (in_target, hosts.next(), hosts.next()) {
        (None, Some(host), None) => Some(host.clone()),
        (Some(named), None, _) => named.as_str().parse().ok(),
        (Some(named), Some(host), None)
            if host.as_bytes().eq_ignore_ascii_case(named.as_str().as_bytes()) =>
        {
            Some(host.clone())
        }
        // An absolute-form target overrides `Host` (RFC 9112, section 3.2.2).
        (Some(named), Some(_), None) if version < Version::HTTP_2 => named.as_str().parse().ok(),
        _ => None,
    };
    host.filter(|host| is_authority(text(Some(host)))).ok_or_else(|| Reply::bad_request("invalid_authority"))
}

/// Whether `text` is a host with an optional numeric port and no user info.
fn is_authority(text: &str) -> bool {
    let (host, _) = split_port(text);
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        // Allow `%`, because gRPC clients send an escaped Unix socket path. Reject `,`, which looks like two joined `Host` headers.
        None => {
            !host.is_empty()
                && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._~%!$&'()*+;=".contains(&b))
        }
    }
}

/// The declared length of the body.
fn length(headers: &HeaderMap) -> Result<Option<u64>, Reply> {
    let mut lengths = headers.get_all(header::CONTENT_LENGTH).iter().map(|value| text(Some(value)));
    let first = lengths.next();
    if headers.contains_key(header::TRANSFER_ENCODING) {
        let codings = joined(headers, header::TRANSFER_ENCODING.as_str()).unwrap_or_default();
        return match (codings.eq_ignore_ascii_case("chunked"), first) {
            (true, None) => Ok(None),
            (true, Some(_)) => Err(Reply::bad_request("http1.content_length_and_chunked_not_allowed")),
            (false, _) => {
                Err(Reply::new(StatusCode::NOT_IMPLEMENTED, "", "DPE", "http1.invalid_transfer_encoding"))
            }
        };
    }
    let Some(first) = first else { return Ok(None) };
    let valid = first.bytes().all(|b| b.is_ascii_digit()) && lengths.all(|other| other == first);
    first
        .parse()
        .ok()
        .filter(|_| valid)
        .map(Some)
        .ok_or_else(|| Reply::bad_request("http.invalid_content_length"))
}

/// Whether a request is a WebSocket upgrade. Upgrades to `h2c` or TLS are ignored, because later requests would bypass the rules.
fn is_websocket(
    method: &Method,
    version: Version,
    headers: &HeaderMap,
    length: Option<u64>,
) -> Result<bool, Reply> {
    if !headers.contains_key(header::UPGRADE) || !is_token_in(headers, &header::CONNECTION, "upgrade") {
        return Ok(false);
    }
    let offer = joined(headers, header::UPGRADE.as_str()).unwrap_or_default().to_ascii_lowercase();
    let has_body = length.is_some_and(|n| n > 0) || headers.contains_key(header::TRANSFER_ENCODING);
    match offer.as_str() {
        "websocket" if method == Method::GET && version == Version::HTTP_11 && !has_body => Ok(true),
        "websocket" => Err(Reply::bad_request("http1.body_disallowed")),
        _ if offer == "h2c" || offer.starts_with("tls/") => Ok(false),
        _ => Err(Reply::new(StatusCode::FORBIDDEN, "", "", "upgrade_failed")),
    }
}

/// Normalizes the host and the path of a request.
///
/// # Errors
/// The settings refuse or redirect the request.
pub fn normalize(head: &mut Head, settings: &Normalization) -> Result<(), Reply> {
    let has_underscore = |name: &HeaderName| name.as_str().contains('_');
    if settings.underscores == Some(Underscores::RejectRequest) && head.headers.keys().any(has_underscore) {
        return Err(Reply::bad_request("http1.unexpected_underscore"));
    }
    normalize_host(head, settings);
    normalize_path(head, settings)
}

fn normalize_host(head: &mut Head, settings: &Normalization) {
    if !settings.strip_host_port && !settings.strip_host_dot {
        return;
    }
    let (host, port) = split_port(head.authority());
    let host = host.strip_suffix('.').filter(|_| settings.strip_host_dot).unwrap_or(host);
    let plain = match port.filter(|_| !settings.strip_host_port) {
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    };
    if let Ok(plain) = plain.parse() {
        head.headers.insert(header::HOST, plain);
    }
}

fn invalid_path() -> Reply {
    Reply::new(StatusCode::BAD_REQUEST, "", "", "path_normalization_failed")
}

fn normalize_path(head: &mut Head, settings: &Normalization) -> Result<(), Reply> {
    let (mut path, mut redirects) = (Cow::Borrowed(head.target.path()), false);
    if let Some(action) = settings.escaped_slashes
        && let Some(unescaped) = path::unescape_slashes(&path)
    {
        match action {
            EscapedSlashes::ImplementationSpecificDefault | EscapedSlashes::KeepUnchanged => {}
            EscapedSlashes::RejectRequest => return Err(invalid_path()),
            EscapedSlashes::UnescapeAndRedirect if head.is_grpc() => return Err(invalid_path()),
            EscapedSlashes::UnescapeAndRedirect => (path, redirects) = (unescaped.into(), true),
            EscapedSlashes::UnescapeAndForward => path = unescaped.into(),
        }
    }
    if settings.path
        && let Cow::Owned(canonical) = path::canonical(&path).ok_or_else(invalid_path)?
    {
        path = canonical.into();
    }
    if settings.merge_slashes
        && let Some(merged) = path::merge_slashes(&path)
    {
        path = merged.into();
    }
    let Cow::Owned(mut target) = path else { return Ok(()) };
    target.extend(head.target.query().into_iter().flat_map(|query| ["?", query]));
    if redirects {
        // Collapse leading slashes, because a `Location` that starts with `//` would redirect to another host.
        let location = format!("/{}", target.trim_start_matches(['/', '\\']));
        let location = location.parse().map_err(|_e| invalid_path())?;
        return Err(Reply { status: StatusCode::TEMPORARY_REDIRECT, ..invalid_path() }
            .with(header::LOCATION, location));
    }
    head.target = target.parse().map_err(|_e| invalid_path())?;
    Ok(())
}

#[cfg(test)]
mod tests;
