//! Builds requests to an external authorizer and interprets its responses, like Envoy's `ext_authz` filter.

mod grpc;
mod messages;
#[cfg(test)]
mod tests;

use crate::{
    admit::HEADER_FIELDS_MAX,
    decide::final_status,
    format::{self, Facts},
    head::{Head, joined},
    headers::is_fixed,
    reply::Reply,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use proxy_plan::{Authorizer, AuthorizerProtocol, Filter, HttpAuthorizer, XFCC, access::Text};
use std::borrow::Cow;

const PARTIAL_BODY: HeaderName = HeaderName::from_static("x-envoy-auth-partial-body");
const HEADERS_TO_REMOVE: &str = "x-envoy-auth-headers-to-remove";

/// The leading part of a request body, buffered for an external authorizer.
#[derive(Clone, Debug)]
pub struct BodyPrefix {
    /// The body's first bytes, up to the authorizer's limit.
    pub bytes: Bytes,
    /// Whether the body was truncated.
    pub is_partial: bool,
}

/// An authorizer's complete response.
#[derive(Default, Debug)]
#[allow(missing_docs, reason = "the parts of a response")]
pub struct CheckResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub trailers: HeaderMap,
}

/// An authorizer's decision.
#[derive(Debug)]
pub enum Verdict {
    /// The request proceeds, with these changes.
    Allowed(Allowed),
    /// The request is denied with this response.
    Denied(Reply),
}

/// How a header changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Edit {
    Set,
    SetIfAbsent,
    SetIfPresent,
    /// Adds another header field.
    Add,
    /// Appends to the value of an existing field.
    Append,
}

/// A header modification requested by an external authorizer.
#[derive(Debug)]
pub struct HeaderEdit(Edit, HeaderName, HeaderValue);

impl HeaderEdit {
    /// Applies the edit, unless the header controls the message's framing or destination.
    pub fn apply(self, headers: &mut HeaderMap) {
        let Self(edit, name, value) = self;
        match (edit, joined(headers, name.as_str())) {
            _ if is_fixed(&name) => {}
            (Edit::SetIfAbsent, Some(_)) | (Edit::SetIfPresent | Edit::Append, None) => {}
            (Edit::Set | Edit::SetIfAbsent | Edit::SetIfPresent, _) => drop(headers.insert(name, value)),
            (Edit::Add, _) => drop(headers.append(name, value)),
            (Edit::Append, Some(_)) => {
                let separator: &[u8] = if name == header::COOKIE { b"; " } else { b"," };
                let parts =
                    Vec::from_iter(headers.get_all(&name).iter().chain([&value]).map(HeaderValue::as_bytes));
                let all = HeaderValue::from_bytes(&parts.join(separator));
                headers.insert(name, all.unwrap_or(value));
            }
        }
    }
}

/// The modifications that an external authorizer makes to a request that it allows, and to the response.
#[derive(Default, Debug)]
pub struct Allowed {
    request: Vec<HeaderEdit>,
    removed: Vec<HeaderName>,
    target: Option<crate::target::Target>,
    response: Vec<HeaderEdit>,
}

impl Allowed {
    /// Applies the authorizer's edits to the request, and returns its edits for the response.
    ///
    /// Headers that the authorizer may set are first removed, so that a client cannot forge them.
    /// Those set by the `earlier` filters are kept.
    pub(crate) fn apply(
        self,
        authorizer: &Authorizer,
        earlier: &[Filter],
        head: &mut Head,
    ) -> Vec<HeaderEdit> {
        let is_vouched_for = |name: &HeaderName| {
            earlier.iter().any(|filter| match filter {
                Filter::Jwt(jwt) => jwt.claim_headers.iter().any(|claim| claim == name.as_str()),
                Filter::Authorize(other) => owns(other, name),
                _ => false,
            })
        };
        for name in owned_headers(authorizer, &head.headers).into_iter().filter(|name| !is_vouched_for(name))
        {
            head.headers.remove(name);
        }
        for edit in self.request {
            edit.apply(&mut head.headers);
        }
        for name in self.removed.into_iter().filter(|name| !is_fixed(name)) {
            head.headers.remove(name);
        }
        if let Some(target) = self.target {
            head.target = target;
        }
        self.response
    }
}

fn is_listed(names: &[Text], name: impl AsRef<str>) -> bool {
    names.iter().any(|listed| listed.matches(name.as_ref()) == Some(true))
}

fn owns(authorizer: &Authorizer, name: &HeaderName) -> bool {
    let AuthorizerProtocol::Http(http) = &authorizer.protocol else { return false };
    // Treat `_` as `-` in header names, because CGI servers do not distinguish them.
    let is_owned =
        is_listed(&http.to_upstream, name) || is_listed(&http.to_upstream, name.as_str().replace('_', "-"));
    is_owned && !is_fixed(name) && ![XFCC, "x-forwarded-for", "x-forwarded-proto"].contains(&name.as_str())
}

fn is_sent(plan: &HttpAuthorizer, name: &HeaderName) -> bool {
    [header::HOST, header::AUTHORIZATION, PARTIAL_BODY].contains(name)
        || !is_fixed(name) && is_listed(&plan.to_authorizer, name)
}

/// Whether some external authorizer sets this header and none reads it. If the client sends such a header, it must be stripped before
/// routing and access checks.
pub(crate) fn is_only_an_output(filters: &[Filter], name: &HeaderName) -> bool {
    let mut authorizers = filters
        .iter()
        .filter_map(|filter| if let Filter::Authorize(one) = filter { Some(one) } else { None });
    authorizers.clone().any(|one| owns(one, name))
        && authorizers
            .all(|one| matches!(&one.protocol, AuthorizerProtocol::Http(http) if !is_sent(http, name)))
}

/// Returns the headers in `headers` that the authorizer may set. The application trusts them as coming from the authorizer.
pub(crate) fn owned_headers(authorizer: &Authorizer, headers: &HeaderMap) -> Vec<HeaderName> {
    headers.keys().filter(|name| owns(authorizer, name)).cloned().collect()
}

/// Builds the check request for an HTTP request, or for the connection if no request is given. `None` if encoding fails.
pub fn check_request(
    authorizer: &Authorizer,
    facts: &Facts<'_>,
    body: Option<&BodyPrefix>,
) -> Option<(Head, Bytes)> {
    let mut request = facts.request.map(Cow::Borrowed);
    if let Some((request, body)) = request.as_mut().zip(body) {
        request
            .to_mut()
            .headers
            .insert(PARTIAL_BODY, HeaderValue::from_static(if body.is_partial { "true" } else { "false" }));
    }
    let body = body.map(|body| body.bytes.clone()).unwrap_or_default();
    let (mut head, body) = match &authorizer.protocol {
        AuthorizerProtocol::Http(http) => (http_request(http, request.as_deref()?, body.len())?, body),
        AuthorizerProtocol::Grpc { authority, includes_certificate } => {
            let facts = Facts { request: request.as_deref(), ..*facts };
            let as_bytes = authorizer.body.is_some_and(|body| body.as_bytes);
            let attributes = grpc::attributes(&facts, *includes_certificate, &body, as_bytes);
            grpc::request(authority.as_ref().unwrap_or(&authorizer.cluster), attributes)?
        }
    };
    for (name, value) in &authorizer.headers {
        let value = HeaderValue::from_bytes(format::expand(value, facts, "").as_bytes()).ok()?;
        HeaderEdit(Edit::Set, name.parse().ok()?, value).apply(&mut head.headers);
    }
    Some((head, body))
}

fn http_request(plan: &HttpAuthorizer, request: &Head, length: usize) -> Option<Head> {
    let mut headers = HeaderMap::new();
    // Join repeated headers into one field, so that the authorizer cannot overlook a second value.
    for name in request.headers.keys().filter(|name| is_sent(plan, name)) {
        headers
            .insert(name, HeaderValue::from_bytes(joined(&request.headers, name.as_str())?.as_bytes()).ok()?);
    }
    let target = format!("{}{}", plan.path_prefix, request.target.as_str()).parse().ok()?;
    Some(Head::new(request.method.clone(), target, headers, Some(length as u64)))
}

/// Parses an authorizer's response. Returns `None` if it is an error or malformed.
pub fn verdict(authorizer: &Authorizer, request: Option<&Head>, response: CheckResponse) -> Option<Verdict> {
    let verdict = match &authorizer.protocol {
        AuthorizerProtocol::Http(http) => http_verdict(http, response)?,
        AuthorizerProtocol::Grpc { .. } => grpc::verdict(request, &response)?,
    };
    let fields = match &verdict {
        Verdict::Allowed(allowed) => allowed.request.len().max(allowed.response.len()),
        Verdict::Denied(reply) => reply.headers.len(),
    };
    (fields <= HEADER_FIELDS_MAX).then_some(verdict)
}

fn http_verdict(plan: &HttpAuthorizer, response: CheckResponse) -> Option<Verdict> {
    let fields = || response.headers.iter().map(|(name, value)| (name.clone(), value.clone()));
    if response.status.is_server_error() {
        return None;
    }
    if response.status != StatusCode::OK {
        let is_kept = |(name, _): &(HeaderName, HeaderValue)| {
            plan.to_denied_client.is_empty()
                || [header::LOCATION, header::WWW_AUTHENTICATE].contains(name)
                || is_listed(&plan.to_denied_client, name)
        };
        return Some(denial(response.status, fields().filter(is_kept).collect(), response.body));
    }
    let edits = |names, edit| {
        fields()
            .filter(move |(name, _)| is_listed(names, name))
            .map(move |(name, value)| HeaderEdit(edit, name, value))
    };
    let removed = joined(&response.headers, HEADERS_TO_REMOVE).unwrap_or_default();
    Some(Verdict::Allowed(Allowed {
        request: edits(&plan.to_upstream, Edit::Set)
            .chain(edits(&plan.appended_to_upstream, Edit::Add))
            .collect(),
        removed: removed
            .split(',')
            .chain([HEADERS_TO_REMOVE])
            .filter_map(|name| name.trim().parse().ok())
            .collect(),
        target: None,
        response: edits(&plan.to_allowed_client, Edit::Add).collect(),
    }))
}

fn denial(status: StatusCode, mut headers: Vec<(HeaderName, HeaderValue)>, body: Bytes) -> Verdict {
    headers.retain(|(name, _)| !is_fixed(name));
    Verdict::Denied(Reply { body, headers, ..Reply::new(status, "", "UAEX", "ext_authz_denied") })
}

/// Returns the response for the client when the authorizer fails.
pub fn failure(authorizer: &Authorizer) -> Reply {
    Reply::new(final_status(authorizer.status_on_error), "", "UAEX", "ext_authz_error")
}
