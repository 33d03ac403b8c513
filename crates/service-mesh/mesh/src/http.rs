//! Listener building blocks shared by all kinds of proxy.

use crate::{access_log, paths};
use proxy_plan::{
    Chain, ChainMatch, Direction, ForwardCert, Handler, Http, Lifetime, Listener, Protocol, Routes, Tcp,
};
use types::{Str, entry::Mesh, record::AccessLogs};

pub(crate) use service_config::is_http as sees_requests;

/// How the caller of a request is identified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    /// By the client certificate.
    Direct,
    /// The caller is identified by the client certificate, or by `x-forwarded-client-cert` if the client is a mesh gateway.
    Gateway,
    /// This proxy is a mesh gateway and the caller is a peer's service. The gateway replaces `x-forwarded-client-cert`.
    Peer,
}

/// Builds a listener without an address.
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

/// A plaintext filter chain that matches every connection.
pub(crate) fn chain(handler: Handler) -> Chain {
    Chain { handler, ..Chain::default() }
}

/// Matches the connections with one of these SNIs.
pub(crate) fn server_names(names: impl IntoIterator<Item = impl AsRef<str>>) -> ChainMatch {
    ChainMatch { server_names: names.into_iter().map(Str::new).collect(), ..ChainMatch::default() }
}

/// Builds a TCP proxy to a cluster. If none is given, the SNI names the cluster.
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

/// Builds a TCP proxy to a cluster, without setting an idle timeout or a maximum duration.
pub(crate) fn tcp_proxy(stat_prefix: &str, cluster: &str, logs: Option<&AccessLogs>) -> Handler {
    tcp(stat_prefix, Some(cluster), Lifetime::default(), logs)
}

/// Builds an HTTP handler with routes, but no filters or normalization.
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

/// Configures request normalization and client certificate forwarding for requests from the mesh.
pub(crate) fn accept_from_mesh(http: &mut Http, mesh: Option<&Mesh>, via: Via) {
    let sanitized = mesh.and_then(|m| m.http.as_ref()).is_some_and(|h| h.sanitize_x_forwarded_client_cert);
    http.normalize = paths::incoming(mesh);
    http.forward_cert = match via {
        // Do not forward the subject and DNS names: the peer's CA could use them to spoof other `x-forwarded-client-cert` fields.
        Via::Peer => ForwardCert::Replace,
        _ if !sanitized && http.protocol != Protocol::Grpc => ForwardCert::Append,
        Via::Gateway => ForwardCert::Consume,
        Via::Direct => ForwardCert::Remove,
    };
}

pub(crate) fn alpn(protocol: &str) -> &'static [&'static str] {
    match protocol {
        "http" => &["http/1.1"],
        "http2" | "grpc" => &["h2", "http/1.1"],
        _ => &[],
    }
}

/// Reads the limit on a request's headers, in KiB, from a proxy's `Config`.
pub(crate) fn max_request_headers_kb(settings: &crate::settings::Settings) -> Option<u32> {
    let size = crate::plan::clusters::count(settings, "max_request_headers_kb").filter(|size| *size > 0)?;
    Some(size.min(entries::proxy::REQUEST_HEADERS_KB_MAX))
}
