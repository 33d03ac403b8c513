//! Filters of listeners: what happens to a connection, and to the requests on it.

use crate::{
    access_log,
    json::{milliseconds, some, typed},
    paths,
    settings::Settings,
};
use serde_json::{Value as Json, json};
use service_config::is_http;
use types::{
    entry::{Mesh, RequestNormalization},
    record::AccessLogs,
};

/// The listener filter that reads the SNI before a filter chain is chosen.
pub(crate) fn tls_inspector() -> Json {
    let message = "envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector";
    json!({ "name": "envoy.filters.listener.tls_inspector", "typed_config": typed(message, json!({})) })
}

/// Where the routes of a listener are found.
pub(crate) enum RoutesFrom<'a> {
    /// In the listener.
    Inline(Json),
    /// In a resource of their own.
    Named(&'a str),
}

/// What handles requests.
pub(crate) struct Manager<'a> {
    pub(crate) stat_prefix: &'a str,
    pub(crate) protocol: &'a str,
    pub(crate) routes: RoutesFrom<'a>,
    /// Filters in front of the one that follows the routes.
    pub(crate) filters: Vec<Json>,
    pub(crate) logs: Option<&'a AccessLogs>,
    /// For requests of the mesh, which come with a certificate.
    pub(crate) incoming: Option<Incoming<'a>>,
    /// How long the first routes may take to come, nanoseconds; `None` = Envoy's default.
    pub(crate) fetch_timeout: Option<Json>,
}

/// How requests of the mesh are treated.
#[derive(Clone, Copy)]
pub(crate) struct Incoming<'a> {
    pub(crate) mesh: Option<&'a Mesh>,
    pub(crate) via: Via,
    /// Whether something may read the caller's identity from dynamic metadata.
    pub(crate) metadata: bool,
}

/// How the caller of a request is identified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Via {
    /// By its certificate.
    Direct,
    /// Also by [`XFCC`], if the certificate is a mesh gateway's.
    Gateway,
    /// It is a peer's service at a mesh gateway, which replaces [`XFCC`].
    Peer,
}

/// The header in which a proxy passes on the client's certificate.
pub(crate) const XFCC: &str = "x-forwarded-client-cert";

impl Incoming<'_> {
    /// Whether the application is told who calls.
    fn forwards(&self, protocol: &str) -> bool {
        let sanitized =
            self.mesh.and_then(|m| m.http.as_ref()).is_some_and(|h| h.sanitize_x_forwarded_client_cert);
        !sanitized && protocol != "grpc" && self.via != Via::Peer
    }
}

/// Traces only the requests that ask for it.
pub(crate) fn no_sampling() -> Json {
    json!({ "random_sampling": {} })
}

/// `xds_fetch_timeout_ms`; 0 waits without limit.
pub(crate) fn fetch_timeout(settings: &Settings) -> Option<Json> {
    settings.number("xds_fetch_timeout_ms").filter(|ms| *ms >= 0).map(milliseconds)
}

/// Where resources of their own come from.
pub(crate) fn source(fetch_timeout: Option<&Json>) -> Json {
    some(json!({ "ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": fetch_timeout }))
}

pub(crate) fn filter(name: &str, message: &str, settings: Json) -> Json {
    json!({ "name": name, "typed_config": typed(&format!("envoy.extensions.filters.{message}"), settings) })
}

/// Passes bytes on as they are.
pub(crate) fn tcp_proxy(stat_prefix: &str, cluster: &str, logs: Option<&AccessLogs>) -> Json {
    let settings = some(json!({
        "stat_prefix": stat_prefix, "cluster": cluster, "access_log": access_log::of_filter(logs) }));
    filter("envoy.filters.network.tcp_proxy", "network.tcp_proxy.v3.TcpProxy", settings)
}

/// Copies the caller's identity from [`XFCC`] to dynamic metadata. Its regular expressions nearly double Envoy's CPU time.
fn caller_to_metadata() -> Json {
    const REGEX: &str = ".*URI=spiffe://([^/]+.[^/]+)(?:/ap/([^/]+))?/ns/([^/]+)/dc/([^/]+)/svc/([^/;,]+).*";
    let keys = ["trust-domain", "partition", "namespace", "datacenter", "service"];
    let rules: Vec<Json> = keys
        .iter()
        .zip(1..)
        .map(|(key, group)| {
            let rewrite = json!({ "pattern": { "regex": REGEX }, "substitution": format!("\\{group}") });
            let on = json!({ "metadata_namespace": "consul", "key": key, "regex_value_rewrite": rewrite });
            json!({ "header": XFCC, "on_header_present": on })
        })
        .collect();
    let message = "http.header_to_metadata.v3.Config";
    filter("envoy.filters.http.header_to_metadata", message, json!({ "request_rules": rules }))
}

impl Manager<'_> {
    /// The filter.
    pub(crate) fn build(self) -> Json {
        let mut filters = Vec::new();
        if self.protocol == "grpc" {
            let stats = json!({ "stats_for_all_methods": true });
            filters.push(filter("envoy.filters.http.grpc_stats", "http.grpc_stats.v3.FilterConfig", stats));
            let message = "http.grpc_http1_bridge.v3.Config";
            filters.push(filter("envoy.filters.http.grpc_http1_bridge", message, json!({})));
        }
        filters.extend(self.filters);
        let forwards = self.incoming.is_some_and(|i| i.forwards(self.protocol));
        let via = self.incoming.map(|incoming| incoming.via);
        if forwards {
            filters.extend(self.incoming.is_some_and(|i| i.metadata).then(caller_to_metadata));
        } else if via == Some(Via::Gateway) {
            // The rules have read the header; the application must not see it.
            let remove = json!({ "mutations": { "request_mutations": [{ "remove": XFCC }] } });
            let message = "http.header_mutation.v3.HeaderMutation";
            filters.push(filter("envoy.filters.http.header_mutation", message, remove));
        }
        filters.push(filter("envoy.filters.http.router", "http.router.v3.Router", json!({})));
        let (inline, named) = match &self.routes {
            RoutesFrom::Inline(routes) => (Some(routes), None),
            RoutesFrom::Named(name) => (
                None,
                Some(
                    json!({ "config_source": source(self.fetch_timeout.as_ref()), "route_config_name": name }),
                ),
            ),
        };
        let mut out = json!({
            "stat_prefix": self.stat_prefix,
            "route_config": inline,
            "rds": named,
            "http_filters": filters,
            "tracing": no_sampling(),
            "access_log": access_log::of_filter(self.logs),
            "upgrade_configs": [{ "upgrade_type": "websocket" }],
        });
        if matches!(self.protocol, "http2" | "grpc") {
            out["http2_protocol_options"] = json!({});
        }
        if forwards {
            out["forward_client_cert_details"] = "APPEND_FORWARD".into();
            out["set_current_client_cert_details"] =
                json!({ "subject": true, "cert": true, "chain": true, "dns": true, "uri": true });
        } else if via == Some(Via::Gateway) {
            out["forward_client_cert_details"] = "FORWARD_ONLY".into();
        } else if via == Some(Via::Peer) {
            // The subject and the DNS names are free text of the peer's CA, and could imitate other fields.
            out["forward_client_cert_details"] = "SANITIZE_SET".into();
            out["set_current_client_cert_details"] = json!({ "uri": true });
        }
        if let Some(incoming) = self.incoming {
            normalize(&mut out, &paths::settings(incoming.mesh));
        }
        let message = "network.http_connection_manager.v3.HttpConnectionManager";
        filter("envoy.filters.network.http_connection_manager", message, some(out))
    }
}

/// Makes a built manager take the client's address from `X-Forwarded-For`, `hops` entries from its end; with 0, from the connection.
/// It also appends the address of the connection to the header.
pub(crate) fn trust_hops(manager: &mut Json, hops: u32) {
    let settings = &mut manager["typed_config"];
    settings["use_remote_address"] = true.into();
    settings["xff_num_trusted_hops"] = hops.into();
}

/// Odd paths and headers are made plain before rules look at them.
fn normalize(manager: &mut Json, n: &RequestNormalization) {
    paths::normalize(manager, n);
    if !n.headers_with_underscores_action.is_empty() {
        manager["common_http_protocol_options"] =
            json!({ "headers_with_underscores_action": n.headers_with_underscores_action.as_str() });
    }
}

/// Protocols that a listener offers within TLS.
pub(crate) fn alpn(protocol: &str) -> &'static [&'static str] {
    match protocol {
        "http" => &["http/1.1"],
        "http2" | "grpc" => &["h2", "http/1.1"],
        _ => &[],
    }
}

/// Options of a cluster that is called by HTTP/2.
pub(crate) fn upstream_options(protocol: &str) -> Json {
    match protocol {
        "http2" | "grpc" => http_options(json!({ "explicit_http_config": { "http2_protocol_options": {} } })),
        _ => Json::Null,
    }
}

pub(crate) fn http_options(settings: Json) -> Json {
    let message = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    json!({ message: typed(message, settings) })
}

/// A field of a message that a user wrote, by its name in the protocol or in JSON.
pub(crate) fn field<'a>(of: &'a mut Json, name: &str, in_json: &str) -> Option<&'a mut Json> {
    let name = if of.get(name).is_some() { name } else { in_json };
    of.get_mut(name)
}

/// What handles requests in a listener, for each way through it.
pub(crate) fn managers(listener: &mut Json) -> impl Iterator<Item = &mut Json> {
    let chains = field(listener, "filter_chains", "filterChains").and_then(Json::as_array_mut);
    let filters = chains.into_iter().flatten().filter_map(|chain| chain.get_mut("filters")?.as_array_mut());
    filters.flatten().filter_map(|filter| {
        let settings = field(filter, "typed_config", "typedConfig")?;
        let is = settings["@type"].as_str().is_some_and(|kind| kind.ends_with(".HttpConnectionManager"));
        is.then_some(settings)
    })
}

/// Whether requests of a protocol can be looked at.
pub(crate) fn sees_requests(protocol: &str) -> bool {
    is_http(protocol)
}
