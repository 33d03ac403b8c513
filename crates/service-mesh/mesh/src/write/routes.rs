//! Encodes route configurations for Envoy.

use super::{
    Writer,
    json::{duration, filter, list, some, text, typed},
    jwt,
    rbac::{LISTENER_ACCESS, REQUESTS, string_match},
};
use proxy_plan::{
    Action, AddedHeader, BackOff, Cors, Destination, FAULT_HEADER, Fault, Forward, HashKey, HashPolicy,
    Headers, NamedMatch, PathMatch, PathRewrite, Ppm, RateLimit, Redirect, Retry, Route, RouteAccess,
    RouteMatch, RouteTable, Share, Status, ValueMatch, VirtualHost,
};
use serde_json::{Value as Json, json};

const PER_FILTER: &str = "typed_per_filter_config";
pub(super) const CORS: &str = "envoy.filters.http.cors";
pub(super) const FAULT: &str = "envoy.filters.http.fault";
const FAULT_MESSAGE: &str = "http.fault.v3.HTTPFault";
pub(super) const RATE_LIMIT: &str = "envoy.filters.http.local_ratelimit";
pub(super) const RATE_LIMIT_MESSAGE: &str = "http.local_ratelimit.v3.LocalRateLimit";
pub(super) const RATE_LIMIT_STATS: &str = "rate_limit";
/// Maximum host selection attempts per retry, to avoid hosts that were already tried.
const HOST_SELECTIONS: u32 = 5;

impl Writer {
    pub(crate) fn routes(self, plan: &RouteTable) -> Json {
        let mut out = some(json!({
            "name": plan.name,
            "validate_clusters": plan.validate_clusters,
            "ignore_port_in_host_matching": plan.ignore_port.then_some(true),
        }));
        out["virtual_hosts"] = plan.hosts.iter().map(|host| self.virtual_host(host)).collect();
        if let Some(access) = &plan.access {
            out[PER_FILTER][LISTENER_ACCESS] = per_route(json!({ "rules": self.rules(access) }));
        }
        out
    }

    fn virtual_host(self, plan: &VirtualHost) -> Json {
        let mut out = json!({ "name": plan.name, "domains": plan.domains });
        out["routes"] = plan.routes.iter().map(|route| self.route(route)).collect();
        headers(&mut out, &plan.headers);
        if let Some(guard) = &plan.intentions {
            out[PER_FILTER][REQUESTS] = per_route(self.rbac(guard));
        }
        if let Some(limit) = plan.rate_limit {
            out[PER_FILTER][RATE_LIMIT] = rate_limit(limit);
        }
        for (fault, index) in plan.callee_faults.iter().zip(0..) {
            let mut settings = fault_settings(*fault);
            settings["headers"] =
                json!([{ "name": FAULT_HEADER, "string_match": { "exact": fault.label() } }]);
            out[PER_FILTER][callee_fault_name(index)] = settings;
        }
        out
    }

    pub(crate) fn route(self, plan: &Route) -> Json {
        let mut out = json!({ "match": route_match(&plan.matches) });
        match &plan.action {
            Action::Forward(plan) => out["route"] = forward(plan),
            Action::Redirect(plan) => out["redirect"] = redirect(plan),
            Action::Respond(status, body) => {
                let body = text(body).map(|body| json!({ "inline_string": body }));
                out["direct_response"] = some(json!({ "status": status, "body": body }));
            }
        }
        headers(&mut out, &plan.headers);
        let rules = plan.access.as_deref().map(|access| match access {
            RouteAccess::Rules(rules) => self.rules(rules),
            RouteAccess::Tokens(condition) => self.require(condition),
        });
        let skip = || {
            typed("envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig", json!({ "disabled": true }))
        };
        for (name, settings) in [
            (CORS, plan.cors.as_deref().map(cors)),
            (FAULT, plan.fault.as_deref().copied().map(fault_settings)),
            (RATE_LIMIT, plan.rate_limit.map(rate_limit)),
            (REQUESTS, rules.map(|rules| per_route(json!({ "rules": rules })))),
            (jwt::FILTER, plan.skip_jwt.then(skip)),
        ] {
            if let Some(settings) = settings {
                out[PER_FILTER][name] = settings;
            }
        }
        out
    }
}

fn per_route(rbac: Json) -> Json {
    let mut out = typed("envoy.extensions.filters.http.rbac.v3.RBACPerRoute", json!({}));
    out["rbac"] = rbac;
    out
}

fn headers(out: &mut Json, plan: &Headers) {
    let added = |h: &AddedHeader| {
        let action = h.replace.then_some("OVERWRITE_IF_EXISTS_OR_ADD");
        some(json!({ "header": { "key": h.name, "value": h.value }, "append_action": action }))
    };
    for (direction, changes) in [("request", &plan.request), ("response", &plan.response)] {
        if !changes.add.is_empty() {
            out[format!("{direction}_headers_to_add")] = changes.add.iter().map(added).collect();
        }
        if !changes.remove.is_empty() {
            out[format!("{direction}_headers_to_remove")] = json!(changes.remove);
        }
    }
}

fn route_match(plan: &RouteMatch) -> Json {
    let mut out = match &plan.path {
        PathMatch::Exact(path) => json!({ "path": path }),
        PathMatch::Prefix(prefix) => json!({ "prefix": prefix }),
        PathMatch::Regex(regex) => json!({ "safe_regex": { "regex": regex.as_str() } }),
    };
    if plan.ignore_case {
        out["case_sensitive"] = false.into();
    }
    for (field, all) in [("headers", &plan.headers), ("query_parameters", &plan.query)] {
        if !all.is_empty() {
            out[field] = all.iter().map(named_match).collect();
        }
    }
    out
}

fn named_match(plan: &NamedMatch) -> Json {
    let matcher = match &plan.value {
        ValueMatch::Present => None,
        ValueMatch::Text(text) => Some(string_match(text)),
        ValueMatch::OneOf(values) => Some(json!({ "safe_regex": { "regex": values.join("|") } })),
    };
    some(json!({
        "name": plan.name,
        "present_match": matcher.is_none().then_some(true),
        "string_match": matcher,
        "invert_match": plan.invert.then_some(true),
    }))
}

fn forward(plan: &Forward) -> Json {
    let mirror = |(cluster, share): &(_, Ppm)| json!({ "cluster": cluster, "runtime_fraction": { "default_value": fraction(*share) } });
    let mirrors: Vec<Json> = plan.mirrors.iter().map(mirror).collect();
    let hash: Vec<Json> = plan.hash.iter().map(hash_policy).collect();
    let mut out = some(json!({
        "timeout": plan.timeout.map(duration),
        "idle_timeout": plan.idle_timeout.map(duration),
        "retry_policy": plan.retry.as_deref().map(retry),
        "host_rewrite_literal": plan.host,
        "auto_host_rewrite": plan.auto_host,
        "request_mirror_policies": list(&mirrors),
        "hash_policy": list(&hash),
        "cluster_not_found_response_code": plan.missing_cluster_is_500.then_some("INTERNAL_SERVER_ERROR"),
    }));
    match &plan.to {
        Destination::Cluster(name) => out["cluster"] = name.as_str().into(),
        Destination::Weighted(shares) => {
            out["weighted_clusters"] = json!({ "clusters": shares.iter().map(share).collect::<Json>() });
        }
    }
    match plan.path.as_deref() {
        None => {}
        Some(PathRewrite::Prefix(prefix)) => out["prefix_rewrite"] = prefix.as_str().into(),
        Some(PathRewrite::Regex(regex, substitution)) => {
            out["regex_rewrite"] =
                json!({ "pattern": { "regex": regex.as_str() }, "substitution": substitution });
        }
    }
    out
}

fn share(plan: &Share) -> Json {
    let mut out =
        some(json!({ "name": plan.cluster, "weight": plan.weight, "host_rewrite_literal": plan.host }));
    headers(&mut out, &plan.headers);
    out
}

pub(super) fn back_off(plan: BackOff) -> Json {
    some(json!({ "base_interval": plan.base.map(duration), "max_interval": plan.max.map(duration) }))
}

fn retry(plan: &Retry) -> Json {
    // Retry conditions serialize to Envoy's names.
    let conditions: Vec<String> =
        plan.on.iter().filter_map(|on| Some(json!(on).as_str()?.to_owned())).collect();
    let mut out = some(json!({
        "retry_on": conditions.join(","),
        "num_retries": plan.retries,
        "retriable_status_codes": list(&plan.status_codes),
        "per_try_timeout": plan.per_try_timeout.map(duration),
        "retry_back_off": plan.back_off.map(back_off),
    }));
    if plan.other_hosts {
        let predicate =
            typed("envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate", json!({}));
        out["retry_host_predicate"] =
            json!([{ "name": "envoy.retry_host_predicates.previous_hosts", "typed_config": predicate }]);
        out["host_selection_retry_max_attempts"] = HOST_SELECTIONS.into();
    }
    out
}

fn redirect(plan: &Redirect) -> Json {
    let code = match plan.status {
        302 => "FOUND",
        303 => "SEE_OTHER",
        307 => "TEMPORARY_REDIRECT",
        308 => "PERMANENT_REDIRECT",
        _ => "MOVED_PERMANENTLY",
    };
    // For an HTTPS redirect, omit `strip_query` and `response_code` if they have Envoy's default values.
    some(json!({
        "https_redirect": plan.https.then_some(true),
        "scheme_redirect": plan.scheme,
        "host_redirect": plan.host,
        "port_redirect": plan.port,
        "path_redirect": plan.path,
        "prefix_rewrite": plan.prefix,
        "strip_query": (!plan.https || plan.strip_query).then_some(plan.strip_query),
        "response_code": (!plan.https || plan.status != 301).then_some(code),
    }))
}

fn hash_policy(plan: &HashPolicy) -> Json {
    let mut out = match &plan.key {
        HashKey::SourceIp => json!({ "connection_properties": { "source_ip": true } }),
        HashKey::Header(name) => json!({ "header": { "header_name": name } }),
        HashKey::Query(name) => json!({ "query_parameter": { "name": name } }),
        HashKey::Cookie { name, ttl, path } => {
            json!({ "cookie": some(json!({ "name": name, "ttl": ttl.map(duration), "path": text(path) })) })
        }
    };
    if plan.terminal {
        out["terminal"] = true.into();
    }
    out
}

pub(super) fn callee_fault_name(index: u32) -> String {
    format!("praetor.route_fault.{index}")
}

/// Builds a fault filter. With no `fault`, it applies only the per-route settings under its name.
pub(super) fn fault_filter(name: &str, fault: Option<Fault>) -> Json {
    filter(name, FAULT_MESSAGE, fault.map_or_else(|| json!({}), fault_settings))
}

fn fault_settings(fault: Fault) -> Json {
    let delay = fault
        .delay
        .map(|(fixed, share)| json!({ "fixed_delay": duration(fixed), "percentage": fraction(share) }));
    let abort = fault.abort.map(|(status, share)| match status {
        Status::Http(code) => json!({ "http_status": code, "percentage": fraction(share) }),
        Status::Grpc(code) => json!({ "grpc_status": code, "percentage": fraction(share) }),
    });
    // Disable downstream cluster stats, whose names the caller controls through a header.
    let settings = json!({ "delay": delay, "abort": abort, "disable_downstream_cluster_stats": true });
    typed(&format!("envoy.extensions.filters.{FAULT_MESSAGE}"), some(settings))
}

fn fraction(share: Ppm) -> Json {
    json!({ "numerator": share.0, "denominator": "MILLION" })
}

fn cors(plan: &Cors) -> Json {
    let settings = json!({
        "allow_origin_string_match": plan.origins.iter().map(string_match).collect::<Json>(),
        "allow_methods": text(&plan.allow_methods),
        "allow_headers": text(&plan.allow_headers),
        "expose_headers": text(&plan.expose_headers),
        "max_age": text(&plan.max_age),
        "allow_credentials": plan.allow_credentials.then_some(true),
        "forward_not_matching_preflights": plan.answer_unmatched.then_some(false),
    });
    typed("envoy.extensions.filters.http.cors.v3.CorsPolicy", some(settings))
}

fn rate_limit(plan: RateLimit) -> Json {
    const CALLER: &str = "caller";
    let bucket =
        json!({ "max_tokens": plan.burst, "tokens_per_fill": plan.per_second, "fill_interval": "1s" });
    let always = json!({ "default_value": { "numerator": 100 } });
    let mut out = json!({
        "stat_prefix": RATE_LIMIT_STATS,
        "token_bucket": bucket,
        "filter_enabled": always,
        "filter_enforced": always,
    });
    if plan.per_caller {
        // Take the identity from the verified certificate, which no header can influence.
        let identity = typed("envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput", json!({}));
        out["rate_limits"] =
            json!([{ "actions": [{ "extension": { "name": CALLER, "typed_config": identity } }] }]);
        // Leaving out the descriptor's value makes Envoy create a bucket per caller. Callers without an identity share the default bucket.
        out["descriptors"] = json!([{ "entries": [{ "key": CALLER }], "token_bucket": bucket }]);
        out["always_consume_default_token_bucket"] = false.into();
        out["max_dynamic_descriptors"] = RateLimit::CALLERS_MAX.into();
    }
    typed(&format!("envoy.extensions.filters.{RATE_LIMIT_MESSAGE}"), out)
}
