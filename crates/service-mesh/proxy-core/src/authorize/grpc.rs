//! Envoy's `ext_authz` gRPC protocol for external authorizers.

use super::{
    Allowed, CheckResponse, Edit, HeaderEdit, Verdict, denial,
    messages::{
        self, Address, AttributeContext, CheckRequest, HeaderOption, HttpRequest, Metadata, OkResponse, Peer,
        Request, SocketAddress,
    },
};
use crate::{
    decide::final_status,
    format::Facts,
    head::{Head, text},
    reply::grpc_status,
    target::Target,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Version, header, uri::PathAndQuery};
use prost::Message as _;
use prost_types::{Struct, Timestamp};
use proxy_plan::access::HeaderLookup as _;
use std::net::SocketAddr;

const PATH: &str = "/envoy.service.auth.v3.Authorization/Check";

pub(super) fn request(authority: &str, attributes: AttributeContext) -> Option<(Head, Bytes)> {
    let message = CheckRequest { attributes: Some(attributes) }.encode_to_vec();
    let body = [&[0], &u32::try_from(message.len()).ok()?.to_be_bytes()[..], &message].concat();
    let headers = HeaderMap::from_iter([
        (header::HOST, authority.parse().ok()?),
        (header::CONTENT_TYPE, HeaderValue::from_static("application/grpc")),
    ]);
    let head = Head::new(Method::POST, PathAndQuery::from_static(PATH).into(), headers, None);
    Some((Head { version: Version::HTTP_2, ..head }, body.into()))
}

pub(super) fn attributes(
    facts: &Facts<'_>,
    includes_certificate: bool,
    body: &[u8],
    as_bytes: bool,
) -> AttributeContext {
    let connection = facts.connection;
    let peer = |at: Option<SocketAddr>| {
        let socket_address =
            at.map(|at| SocketAddress { address: at.ip().to_string(), port_value: at.port().into() });
        Peer { address: Some(Address { socket_address }), ..Peer::default() }
    };
    let (mut source, mut destination) = (peer(connection.remote), peer(connection.local));
    if let Some(client) = connection.peer() {
        // Only a verified certificate identifies the client, since an untrusted certificate can claim any name.
        if connection.verifies_certificate() {
            source
                .principal
                .clone_from(client.uris.first().or(client.dns_names.first()).unwrap_or(&client.subject));
        }
        source.certificate = client.encoded(includes_certificate.into());
    }
    if let Some(session) = &connection.session {
        destination.principal = session.own_uri.to_string();
    }
    let start_ms = facts.record.start_ms;
    let time =
        Timestamp { seconds: (start_ms / 1000).cast_signed(), nanos: (start_ms % 1000) as i32 * 1_000_000 };
    AttributeContext {
        source: Some(source),
        destination: Some(destination),
        request: facts
            .request
            .map(|head| Request { time: Some(time), http: Some(http_request(head, body, as_bytes)) }),
        metadata_context: facts.request.and(connection.identity()).and_then(caller_metadata),
    }
}

fn http_request(head: &Head, body: &[u8], as_bytes: bool) -> HttpRequest {
    let names = head.headers.keys().filter(|name| *name != header::HOST).map(HeaderName::as_str);
    let names = names.chain([":authority", ":method", ":path", ":scheme"]);
    let protocol = match head.version {
        Version::HTTP_10 => "HTTP/1.0",
        Version::HTTP_2 => "HTTP/2",
        _ => "HTTP/1.1",
    };
    HttpRequest {
        id: text(head.headers.get("x-request-id")).into(),
        method: head.method.to_string(),
        headers: names.filter_map(|name| Some((name.to_owned(), head.header(name)?.into_owned()))).collect(),
        path: head.target.as_str().into(),
        host: head.authority().into(),
        scheme: head.scheme().into(),
        size: head.length.unwrap_or(body.len() as u64).try_into().unwrap_or(i64::MAX),
        protocol: protocol.into(),
        body: if as_bytes { String::new() } else { String::from_utf8_lossy(body).into() },
        raw_body: if as_bytes { body.into() } else { Vec::new() },
    }
}

/// Returns the components of a service's SPIFFE ID, as metadata under the key `consul`.
fn caller_metadata(id: &str) -> Option<Metadata> {
    let parts = match Vec::from_iter(id.strip_prefix("spiffe://")?.split('/'))[..] {
        [domain, "ap", partition, "ns", namespace, "dc", datacenter, "svc", service] => {
            [domain, partition, namespace, datacenter, service]
        }
        [domain, "ns", namespace, "dc", datacenter, "svc", service] => {
            [domain, "", namespace, datacenter, service]
        }
        _ => return None,
    };
    let fields = ["trust-domain", "partition", "namespace", "datacenter", "service"].into_iter().zip(parts);
    let fields = fields.filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.into(), value.into()));
    Some(Metadata { filter_metadata: [("consul".into(), Struct { fields: fields.collect() })].into() })
}

pub(super) fn verdict(request: Option<&Head>, response: &CheckResponse) -> Option<Verdict> {
    let ([is_compressed, length @ ..], message) = response.body.split_first_chunk::<5>()?;
    let is_one_message = *is_compressed == 0 && u32::from_be_bytes(*length) as usize == message.len();
    if response.status != StatusCode::OK || grpc_status(&response.trailers) != Some(0) || !is_one_message {
        return None;
    }
    let message =
        messages::CheckResponse::decode(message).ok().filter(|message| message.error_response.is_none())?;
    if message.status.is_none_or(|status| status.code == 0) && message.denied_response.is_none() {
        return allowed(request, &message.ok_response.unwrap_or_default()).map(Verdict::Allowed);
    }
    let denied = message.denied_response.unwrap_or_default();
    let status = denied.status.and_then(|status| status.code.try_into().ok()).filter(|code| *code > 0);
    let headers = denied.headers.iter().map(field).collect::<Option<_>>()?;
    Some(denial(status.map_or(StatusCode::FORBIDDEN, final_status), headers, denied.body.into()))
}

fn field(option: &HeaderOption) -> Option<(HeaderName, HeaderValue)> {
    let header = option.header.as_ref()?;
    let value = if header.value.is_empty() { &header.raw_value } else { header.value.as_bytes() };
    Some((header.key.parse().ok()?, HeaderValue::from_bytes(value).ok()?))
}

fn allowed(request: Option<&Head>, changes: &OkResponse) -> Option<Allowed> {
    let edit = |edit, option| field(option).map(|(name, value)| HeaderEdit(edit, name, value));
    let of_request = changes
        .headers
        .iter()
        .map(|option| edit(if option.append == Some(true) { Edit::Append } else { Edit::Set }, option));
    let of_response =
        changes.response_headers_to_add.iter().map(|option| match (option.append, option.append_action) {
            (Some(true), _) | (None, 0) => edit(Edit::Add, option),
            (None, 1) => edit(Edit::SetIfAbsent, option),
            (Some(false), _) | (None, 2) => edit(Edit::Set, option),
            (None, 3) => edit(Edit::SetIfPresent, option),
            (None, _) => None,
        });
    let changes_query =
        !changes.query_parameters_to_set.is_empty() || !changes.query_parameters_to_remove.is_empty();
    Some(Allowed {
        request: of_request.collect::<Option<_>>()?,
        removed: changes.headers_to_remove.iter().filter_map(|name| name.parse().ok()).collect(),
        target: if changes_query { Some(changed_target(request?, changes)?) } else { None },
        response: of_response.collect::<Option<_>>()?,
    })
}

fn changed_target(head: &Head, changes: &OkResponse) -> Option<Target> {
    let set = changes.query_parameters_to_set.iter().map(|pair| (pair.key.as_str(), pair.value.as_str()));
    // Compare parameter names after percent-decoding, as the application does,
    // so that a client cannot keep a parameter by encoding its name differently.
    let is = |name: &str, other: &str| {
        percent_encoding::percent_decode_str(name).eq(percent_encoding::percent_decode_str(other))
    };
    let kept = head.parameters().filter(|(name, _)| !set.clone().any(|(replaced, _)| is(name, replaced)));
    let mut pairs: Vec<_> = kept.chain(set.clone()).collect();
    pairs.retain(|(name, _)| !changes.query_parameters_to_remove.iter().any(|removed| is(name, removed)));
    pairs.sort_by_key(|(name, _)| *name);
    let mut target = head.target.path().to_owned();
    for (at, (name, value)) in pairs.into_iter().enumerate() {
        target.extend([if at == 0 { "?" } else { "&" }, name, "=", value]);
    }
    target.parse().ok()
}

#[cfg(test)]
mod tests;
