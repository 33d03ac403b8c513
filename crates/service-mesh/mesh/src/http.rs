//! The parts that the listeners of all proxies are made of.

use crate::{access_log, paths};
use proxy_plan::{
    Chain, ChainMatch, Direction, ForwardCert, Handler, Http, Lifetime, Listener, Protocol, Routes, Tcp,
};
use types::{Str, entry::Mesh, record::AccessLogs};

pub(crate) use service_config::is_http as sees_requests;

/// How the caller of a request is identified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    /// By its certificate.
    Direct,
    /// Also by `x-forwarded-client-cert`, if the certificate is a mesh gateway's.
    Gateway,
    /// It is a peer's service at a mesh gateway, which replaces that header.
    Peer,
}

/// A listener without its address.
pub(crate) fn listener(
    name: &str,
    direction: Option<Direction>,
    chains: Vec<Chain>,
    logs: Option<&AccessLogs>,
) -> Listener {
    Listener {
        name: name.into(),
        direction,
        chains,
        access_log: access_log::of_listener(logs),
        ..Listener::default()
    }
}

/// A plaintext chain for all connections.
pub(crate) fn chain(handler: Handler) -> Chain {
    Chain { handler, ..Chain::default() }
}

/// Matches the connections with one of these SNIs.
pub(crate) fn server_names(names: impl IntoIterator<Item = impl AsRef<str>>) -> ChainMatch {
    ChainMatch { server_names: names.into_iter().map(Str::new).collect(), ..ChainMatch::default() }
}

/// Forwards bytes to a cluster, or without one to the cluster that the SNI names.
pub(crate) fn tcp(
    stat_prefix: &str,
    cluster: Option<&str>,
    lifetime: Lifetime,
    logs: Option<&AccessLogs>,
) -> Handler {
    let (stat_prefix, cluster) = (stat_prefix.into(), cluster.map(Str::new));
    Handler::Tcp(Box::new(Tcp {
        stat_prefix,
        cluster,
        authorizers: Vec::new(),
        lifetime,
        access_log: access_log::of_traffic(logs),
    }))
}

/// Forwards bytes to a cluster, without limits of its own.
pub(crate) fn tcp_proxy(stat_prefix: &str, cluster: &str, logs: Option<&AccessLogs>) -> Handler {
    tcp(stat_prefix, Some(cluster), Lifetime::default(), logs)
}

/// Routes requests, without filters or normalization.
pub(crate) fn routed(
    stat_prefix: &str,
    protocol: &str,
    routes: Routes,
    logs: Option<&AccessLogs>,
) -> Box<Http> {
    let protocol = match protocol {
        "grpc" => Protocol::Grpc,
        "http2" => Protocol::Http2,
        _ => Protocol::Http,
    };
    let access_log = access_log::of_traffic(logs);
    Box::new(Http { stat_prefix: stat_prefix.into(), protocol, routes, access_log, ..Http::default() })
}

/// Sets how requests from the mesh are normalized, and what the upstream learns about their caller.
pub(crate) fn accept_from_mesh(http: &mut Http, mesh: Option<&Mesh>, via: Via) {
    let sanitized = mesh.and_then(|m| m.http.as_ref()).is_some_and(|h| h.sanitize_x_forwarded_client_cert);
    http.normalize = paths::incoming(mesh);
    http.forward_cert = match via {
        // The subject and the DNS names are free text of the peer's CA, and could imitate other fields.
        Via::Peer => ForwardCert::Replace,
        _ if !sanitized && http.protocol != Protocol::Grpc => ForwardCert::Append,
        Via::Gateway => ForwardCert::Consume,
        Via::Direct => ForwardCert::Remove,
    };
}

/// Protocols that a listener offers within TLS.
pub(crate) fn alpn(protocol: &str) -> &'static [&'static str] {
    match protocol {
        "http" => &["http/1.1"],
        "http2" | "grpc" => &["h2", "http/1.1"],
        _ => &[],
    }
}
