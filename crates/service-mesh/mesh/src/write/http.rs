//! HTTP connection managers and their filters.

use super::{
    Writer, access_log,
    json::{ads, duration, filter, some, typed},
    jwt,
    rbac::{LISTENER_ACCESS, REQUESTS, forwarded_for},
    routes::{
        CORS, FAULT, RATE_LIMIT, RATE_LIMIT_MESSAGE, RATE_LIMIT_STATS, callee_fault_name, fault_filter,
    },
    tracing::no_sampling,
};
use proxy_plan::{
    Edge, EscapedSlashes, FAULT_HEADER, Filter, ForwardCert, ForwardedFor, Http, Normalization, Protocol,
    Routes, Underscores, XFCC,
};
use serde_json::{Value as Json, json};

/// Matches a normalized path in which an application may still see a `..` segment: `..` next to an escaped slash or backslash, or followed
/// by path parameters, as in `..;a`.
const HIDDEN_PARENT: &str = r"(?i).*(?:/|%2f|%5c)(?:\.|%2e){2}(?:(?:/|%2f|%5c|;|%3b).*)?";
/// Matches a canonical authority: an IPv6 address or a host without a trailing dot, followed by an optional port.
const PLAIN_AUTHORITY: &str = r"(?:[^:;%'\[\]]*[^:;%'.\[\]]|\[[0-9A-Fa-f:.]+\])?(?::[0-9]{1,5})?";
/// Headers in which Envoy tells the application about the original request.
/// A client could forge them, because Envoy does not reliably strip them.
const ENVOY_HEADERS: [&str; 3] =
    ["x-envoy-original-path", "x-envoy-original-host", "x-envoy-external-address"];
/// The HTTP/2 flow-control window for clients outside the mesh, in bytes.
const EDGE_WINDOW: u32 = 1 << 20;

impl Writer {
    /// Encodes the HTTP connection manager of a filter chain.
    pub(super) fn manager(self, plan: &Http, edge: Option<Edge>) -> Json {
        let mut out = json!({
            "stat_prefix": plan.stat_prefix,
            "tracing": no_sampling(),
            "access_log": plan.access_log.as_deref().map(|log| [access_log::of_filter(log)]),
            "upgrade_configs": [{ "upgrade_type": "websocket" }],
            "http2_protocol_options": (plan.protocol != Protocol::Http).then(|| json!({})),
            "max_request_headers_kb": plan.max_request_headers_kb.or(self.max_request_headers_kb),
            "server_name": Some(&plan.server_header).filter(|name| !name.is_empty()),
        });
        out["http_filters"] = self.http_filters(plan).into();
        match &plan.routes {
            Routes::Inline(routes) => out["route_config"] = self.routes(routes),
            Routes::Named(name) => {
                out["rds"] = json!({ "config_source": ads(self.fetch_timeout), "route_config_name": name });
            }
        }
        (out["forward_client_cert_details"], out["set_current_client_cert_details"]) = match plan.forward_cert
        {
            ForwardCert::Remove => (Json::Null, Json::Null),
            ForwardCert::Append => (
                "APPEND_FORWARD".into(),
                json!({ "subject": true, "cert": true, "chain": true, "dns": true, "uri": true }),
            ),
            ForwardCert::Consume => ("FORWARD_ONLY".into(), Json::Null),
            ForwardCert::Replace => ("SANITIZE_SET".into(), json!({ "uri": true })),
        };
        match plan.forwarded_for {
            None => {}
            // Subtract one, because without `use_remote_address` Envoy's count of 0 already selects the last `X-Forwarded-For` address.
            Some(ForwardedFor::Trust(hops)) => out["xff_num_trusted_hops"] = hops.saturating_sub(1).into(),
            Some(ForwardedFor::Append(hops)) => {
                (out["use_remote_address"], out["xff_num_trusted_hops"]) = (true.into(), hops.into());
            }
        }
        normalize(&mut out, plan.normalize);
        edge.into_iter().for_each(|edge| protect_edge(&mut out, edge, &plan.filters));
        let message = "network.http_connection_manager.v3.HttpConnectionManager";
        filter("envoy.filters.network.http_connection_manager", message, some(out))
    }

    fn http_filters(self, plan: &Http) -> Vec<Json> {
        let mut out = Vec::new();
        if plan.protocol == Protocol::Grpc {
            let stats = json!({ "stats_for_all_methods": true });
            out.push(filter("envoy.filters.http.grpc_stats", "http.grpc_stats.v3.FilterConfig", stats));
            out.push(filter(
                "envoy.filters.http.grpc_http1_bridge",
                "http.grpc_http1_bridge.v3.Config",
                json!({}),
            ));
        }
        // Put the Lambda filter last, because a later change to the request would invalidate its signature.
        let (last, first): (Vec<_>, Vec<_>) =
            plan.filters.iter().partition(|f| matches!(f, Filter::Lambda { .. }));
        out.extend(first.into_iter().flat_map(http_filter));
        match plan.forward_cert {
            ForwardCert::Append if self.reads_metadata => out.push(caller_to_metadata()),
            ForwardCert::Consume => {
                let remove = json!({ "mutations": { "request_mutations": [{ "remove": XFCC }] } });
                out.push(filter(
                    "envoy.filters.http.header_mutation",
                    "http.header_mutation.v3.HeaderMutation",
                    remove,
                ));
            }
            ForwardCert::Append | ForwardCert::Remove | ForwardCert::Replace => {}
        }
        out.extend(last.into_iter().flat_map(http_filter));
        let router = some(json!({ "suppress_envoy_headers": plan.suppress_envoy_headers.then_some(true) }));
        out.push(filter("envoy.filters.http.router", "http.router.v3.Router", router));
        out
    }
}

/// Builds an HTTP RBAC filter. Routes override its rules by filter name.
pub(crate) fn rbac_filter(name: &str, settings: Json) -> Json {
    filter(name, "http.rbac.v3.RBAC", settings)
}

pub(crate) fn http_filter(plan: &Filter) -> Vec<Json> {
    vec![match plan {
        Filter::Jwt(plan) => return jwt::filters(plan),
        // Emit a deny-all placeholder. It is not normally used, because for Envoy the ext-authz extension inserts its own filter.
        Filter::Authorize(_) => rbac_filter("envoy.filters.http.ext_authz", json!({ "rules": {} })),
        Filter::Cors => filter(CORS, "http.cors.v3.Cors", json!({})),
        Filter::RouteFault => fault_filter(FAULT, None),
        Filter::CalleeFault(index) => fault_filter(&callee_fault_name(*index), None),
        // Use a distinct filter name, so that per-route faults do not override this filter.
        Filter::Fault(fault) => fault_filter("praetor.fault", Some(*fault)),
        Filter::ListenerAccess => rbac_filter(LISTENER_ACCESS, json!({})),
        Filter::RouteAccess => rbac_filter(REQUESTS, json!({})),
        // Empty rules deny every request unless a virtual host overrides them.
        Filter::Intentions => rbac_filter(REQUESTS, json!({ "rules": {} })),
        Filter::OnlyCallers(ids) => {
            let policy =
                json!({ "permissions": [{ "any": true }], "principals": [forwarded_for(ids.as_str(), "")] });
            rbac_filter(REQUESTS, json!({ "rules": { "policies": { "peer": policy } } }))
        }
        Filter::RateLimit => {
            filter(RATE_LIMIT, RATE_LIMIT_MESSAGE, json!({ "stat_prefix": RATE_LIMIT_STATS }))
        }
        Filter::DenyAmbiguous { host } => deny_ambiguous(*host),
        Filter::Lambda { arn, payload_passthrough, asynchronous } => {
            let mode = if *asynchronous { "ASYNCHRONOUS" } else { "SYNCHRONOUS" };
            let settings =
                json!({ "arn": arn, "payload_passthrough": payload_passthrough, "invocation_mode": mode });
            filter("envoy.filters.http.aws_lambda", "http.aws_lambda.v3.Config", settings)
        }
    }]
}

fn deny_ambiguous(host: bool) -> Json {
    let policy = |permission: Json| json!({ "permissions": [permission], "principals": [{ "any": true }] });
    let path = json!({ "url_path": { "path": { "safe_regex": { "regex": HIDDEN_PARENT } } } });
    let plain = json!({ "header": { "name": ":authority", "string_match": { "safe_regex": { "regex": PLAIN_AUTHORITY } } } });
    let policies = some(json!({
        "dot-segments": policy(path),
        "authority": host.then(|| policy(json!({ "not_rule": plain }))),
    }));
    // Use a distinct filter name, so that per-route access rules do not override this filter.
    rbac_filter("praetor.dot_segments", json!({ "rules": { "action": "DENY", "policies": policies } }))
}

/// Builds a filter that copies the caller's identity from [`XFCC`] to dynamic metadata. Add it only when needed, because its regexes nearly
/// double Envoy's CPU time.
fn caller_to_metadata() -> Json {
    const REGEX: &str = ".*URI=spiffe://([^/]+.[^/]+)(?:/ap/([^/]+))?/ns/([^/]+)/dc/([^/]+)/svc/([^/;,]+).*";
    let keys = ["trust-domain", "partition", "namespace", "datacenter", "service"];
    let rules = keys.iter().zip(1..).map(|(key, group)| {
        let rewrite = json!({ "pattern": { "regex": REGEX }, "substitution": format!("\\{group}") });
        let on = json!({ "metadata_namespace": "consul", "key": key, "regex_value_rewrite": rewrite });
        json!({ "header": XFCC, "on_header_present": on })
    });
    let settings = json!({ "request_rules": rules.collect::<Json>() });
    filter("envoy.filters.http.header_to_metadata", "http.header_to_metadata.v3.Config", settings)
}

fn normalize(manager: &mut Json, plan: Normalization) {
    for (field, on) in [
        ("normalize_path", plan.path),
        ("merge_slashes", plan.merge_slashes),
        ("strip_any_host_port", plan.strip_host_port),
        ("strip_trailing_host_dot", plan.strip_host_dot),
    ] {
        manager[field] = on.then_some(true).into();
    }
    let slashes = plan.escaped_slashes.map(|action| match action {
        EscapedSlashes::ImplementationSpecificDefault => "IMPLEMENTATION_SPECIFIC_DEFAULT",
        EscapedSlashes::KeepUnchanged => "KEEP_UNCHANGED",
        EscapedSlashes::RejectRequest => "REJECT_REQUEST",
        EscapedSlashes::UnescapeAndRedirect => "UNESCAPE_AND_REDIRECT",
        EscapedSlashes::UnescapeAndForward => "UNESCAPE_AND_FORWARD",
    });
    manager["path_with_escaped_slashes_action"] = slashes.into();
    if let Some(action) = plan.underscores {
        let action = match action {
            Underscores::Allow => "ALLOW",
            Underscores::RejectRequest => "REJECT_REQUEST",
            Underscores::DropHeader => "DROP_HEADER",
        };
        manager["common_http_protocol_options"] = json!({ "headers_with_underscores_action": action });
    }
}

fn protect_edge(manager: &mut Json, edge: Edge, filters: &[Filter]) {
    manager["http2_protocol_options"] = json!({
        "max_concurrent_streams": edge.streams.unwrap_or(u32::MAX).min(i32::MAX.cast_unsigned()),
        "initial_stream_window_size": EDGE_WINDOW,
        "initial_connection_window_size": EDGE_WINDOW,
    });
    // Strip claim headers early: filters run after routing, so a forged header could otherwise select a route.
    let claims = filters.iter().flat_map(|filter| match filter {
        Filter::Jwt(jwt) => &jwt.claim_headers[..],
        _ => &[],
    });
    let untrusted = [FAULT_HEADER].into_iter().chain(ENVOY_HEADERS).chain(claims.map(types::Str::as_str));
    let remove = typed(
        "envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation",
        json!({ "mutations": untrusted.map(|name| json!({ "remove": name })).collect::<Json>() }),
    );
    manager["early_header_mutation_extensions"] =
        json!([{ "name": "envoy.http.early_header_mutation.header_mutation", "typed_config": remove }]);
    manager["request_headers_timeout"] = edge.headers_timeout.map(duration).into();
}

#[cfg(test)]
mod tests {
    use super::*;
    use pattern::Regex;

    #[test]
    fn only_hidden_parent_segments_are_refused() {
        let regex = Regex::anchored(HIDDEN_PARENT).unwrap();
        for path in ["/a/..%2fb", "/a/%2E%2e%2Fb", "/a/b%2f..%2f..%2fc", "/a/..%5cb", "/a/..;x/b", "/a%2f.."]
        {
            assert!(regex.is_match(path), "{path}");
        }
        for path in ["/projects/group%2Fname", "/a//b", "/compare/a..b", "/a/.../b", "/a/..b", "/a;v=1/b"] {
            assert!(!regex.is_match(path), "{path}");
        }
    }
}
