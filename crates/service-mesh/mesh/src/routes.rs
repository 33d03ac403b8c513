//! Writes planned routes for Envoy.

mod callee;
mod caller;
mod filters;
#[cfg(test)]
mod tests;

pub(crate) use callee::{Callee, HEADER as FAULT_HEADER};
pub(crate) use caller::Caller;
pub(crate) use filters::{fault_filter, filters};

use crate::{
    headers::modify,
    json::{seconds, some, typed},
    kind::Kind,
    paths,
    plan::routes::{Action, Destination, Forward, PathRewrite, Plan, Retry, Route, Timeout},
    resources::Resources,
};
use serde_json::{Value as Json, json};
use service_config::chain::Chain;
use types::entry::{HashPolicy, HeaderMatch, HttpRedirect, QueryMatch, RouteDefaults, RouteHttpMatch, Span};

/// How often a retry picks an instance again to avoid those that it has tried.
const HOST_SELECTIONS: u32 = 5;

/// The routes of a chain that apply to every caller, tried in order. What Envoy would reject is left out and reported.
pub(crate) fn of_chain(out: &mut Resources, chain: &Chain) -> Vec<Json> {
    write(out, &chain.service, Plan::new(chain, chain.route_defaults.as_ref(), |_| false))
}

/// The same with the routes whose `Callers` describe this one.
pub(crate) fn for_caller(out: &mut Resources, chain: &Chain, caller: Caller<'_>) -> Vec<Json> {
    let plan = Plan::new(chain, chain.route_defaults.as_ref(), |wanted| caller.is(wanted, &chain.tenancy));
    write(out, &chain.service, plan)
}

/// The routes of a mesh gateway for peers. Their proxies do not see the router, so it applies here. They do have default retries of
/// their own, which ours would multiply.
pub(crate) fn for_peers(out: &mut Resources, chain: &Chain) -> Vec<Json> {
    let timeouts = chain.route_defaults.as_ref().map(|d| RouteDefaults {
        request_timeout: d.request_timeout,
        idle_timeout: d.idle_timeout,
        ..RouteDefaults::default()
    });
    write(out, &chain.service, Plan::new(chain, timeouts.as_ref(), |_| false))
}

/// The only route of an upstream that has no chain.
pub(crate) fn to_cluster(cluster: &str, defaults: Option<&RouteDefaults>) -> Json {
    let plan = Forward::new(Destination::Cluster(cluster.to_owned()), None, None, defaults);
    json!({ "match": request(None), "route": forward(&plan, &mut Vec::new()) })
}

fn write(out: &mut Resources, service: &str, Plan { routes, mut left_out }: Plan<'_>) -> Vec<Json> {
    let written = routes.iter().map(|each| route(each, &mut left_out));
    let written = written.flat_map(|route| paths::rewrite_guard(&route).into_iter().chain([route])).collect();
    report(out, service, &left_out);
    written
}

/// Reports the first of the values that were left out of a service's routes.
pub(crate) fn report(out: &mut Resources, service: &str, left_out: &[String]) {
    if let Some(first) = left_out.first() {
        out.report(Kind::Route, service, format!("{} value(s) left out: {first}", left_out.len()));
    }
}

/// A route table that is part of its listener. Envoy checks the clusters of these, so a missing one would fail the listener.
pub(crate) fn inline(name: &str, host: &str, routes: &[Json], has_clusters: bool) -> Json {
    let hosts = json!([{ "name": host, "domains": ["*"], "routes": routes }]);
    some(
        json!({ "name": name, "virtual_hosts": hosts, "validate_clusters": (!has_clusters).then_some(false) }),
    )
}

fn route(route: &Route<'_>, left_out: &mut Vec<String>) -> Json {
    let mut out = json!({ "match": request(route.matches) });
    match &route.action {
        Action::Forward(plan) => out["route"] = forward(plan, left_out),
        Action::Redirect(to) => out["redirect"] = redirect(to),
        Action::Respond(response) => {
            let body = text(&response.body).map(|body| json!({ "inline_string": body }));
            out["direct_response"] = some(json!({ "status": response.status, "body": body }));
        }
    }
    modify(&mut out, route.headers.request, route.headers.response, left_out);
    filters::configure(&mut out, route);
    if let Some(fault) = route.callee_fault {
        callee::request(&mut out, fault);
    }
    out
}

fn text(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

fn request(m: Option<&RouteHttpMatch>) -> Json {
    let none = RouteHttpMatch::default();
    let m = m.unwrap_or(&none);
    let mut out = if !m.path_exact.is_empty() {
        json!({ "path": m.path_exact.as_str() })
    } else if !m.path_regex.is_empty() {
        json!({ "safe_regex": { "regex": m.path_regex.as_str() } })
    } else {
        json!({ "prefix": if m.path_prefix.is_empty() { "/" } else { &m.path_prefix } })
    };
    if m.case_insensitive {
        out["case_sensitive"] = false.into();
    }
    let mut headers: Vec<Json> = m.header.iter().map(header).collect();
    if !m.methods.is_empty() {
        let matcher = json!({ "safe_regex": { "regex": m.methods.join("|") } });
        headers.push(json!({ "name": ":method", "string_match": matcher }));
    }
    if !headers.is_empty() {
        out["headers"] = headers.into();
    }
    if !m.query_param.is_empty() {
        out["query_parameters"] = m.query_param.iter().map(parameter).collect();
    }
    out
}

fn header(h: &HeaderMatch) -> Json {
    let texts = [("exact", &h.exact), ("prefix", &h.prefix), ("suffix", &h.suffix)];
    let matcher = match texts.into_iter().find(|(_, text)| !text.is_empty()) {
        Some((how, text)) => Some(json!({ how: text.as_str() })),
        None if !h.regex.is_empty() => Some(json!({ "safe_regex": { "regex": h.regex.as_str() } })),
        None => None,
    };
    some(json!({
        "name": h.name.as_str(),
        "present_match": if matcher.is_none() { Json::Bool(true) } else { Json::Null },
        "string_match": matcher,
        "invert_match": if h.invert { Json::Bool(true) } else { Json::Null },
    }))
}

fn parameter(q: &QueryMatch) -> Json {
    let matcher = if !q.exact.is_empty() {
        json!({ "string_match": { "exact": q.exact.as_str() } })
    } else if !q.regex.is_empty() {
        json!({ "string_match": { "safe_regex": { "regex": q.regex.as_str() } } })
    } else {
        json!({ "present_match": true })
    };
    let mut out = matcher;
    out["name"] = q.name.as_str().into();
    out
}

fn forward(plan: &Forward<'_>, left_out: &mut Vec<String>) -> Json {
    let timeout = |timeout| match timeout {
        Timeout::Unset => Json::Null,
        Timeout::Disabled => seconds(0),
        Timeout::After(Span(ns)) => seconds(ns),
    };
    let list = |items: Vec<Json>| (!items.is_empty()).then_some(items);
    let mirrors = plan.mirrors.iter().map(|(cluster, percent)| {
        json!({ "cluster": cluster, "runtime_fraction": { "default_value": filters::fraction(*percent) } })
    });
    let mut out = some(json!({
        "timeout": timeout(plan.timeout),
        "idle_timeout": timeout(plan.idle_timeout),
        "retry_policy": plan.retry.as_ref().map(retry),
        "host_rewrite_literal": plan.host,
        "request_mirror_policies": list(mirrors.collect()),
        "hash_policy": list(plan.hash.iter().copied().filter_map(hash_policy).collect()),
    }));
    match &plan.to {
        Destination::Cluster(name) => out["cluster"] = name.as_str().into(),
        Destination::Weighted(shares) => {
            let clusters = shares.iter().map(|(name, weight, headers)| {
                let mut share = json!({ "name": name, "weight": weight.0 });
                modify(&mut share, headers.request, headers.response, left_out);
                share
            });
            out["weighted_clusters"] = json!({ "clusters": clusters.collect::<Json>() });
        }
    }
    match plan.path {
        None => {}
        Some(PathRewrite::Prefix(prefix)) => out["prefix_rewrite"] = prefix.into(),
        Some(PathRewrite::Regex(r)) => {
            out["regex_rewrite"] = json!({ "pattern": { "regex": r.pattern.as_str() }, "substitution": r.substitution.as_str() });
        }
    }
    out
}

fn retry(retry: &Retry<'_>) -> Json {
    let duration = |Span(ns)| (ns > 0).then(|| seconds(ns));
    let back_off = retry.options.back_off.as_ref().map(|b| {
        some(json!({ "base_interval": duration(b.base_interval), "max_interval": duration(b.max_interval) }))
    });
    let mut out = some(json!({
        "retry_on": retry.conditions.join(","),
        "num_retries": (retry.attempts > 0).then_some(retry.attempts),
        "retriable_status_codes": (!retry.status_codes.is_empty()).then_some(retry.status_codes),
        "per_try_timeout": duration(retry.options.per_try_timeout),
        "retry_back_off": back_off,
    }));
    if retry.options.other_hosts {
        let predicate =
            typed("envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate", json!({}));
        out["retry_host_predicate"] =
            json!([{ "name": "envoy.retry_host_predicates.previous_hosts", "typed_config": predicate }]);
        out["host_selection_retry_max_attempts"] = HOST_SELECTIONS.into();
    }
    out
}

fn redirect(to: &HttpRedirect) -> Json {
    let code = match to.status {
        302 => "FOUND",
        303 => "SEE_OTHER",
        307 => "TEMPORARY_REDIRECT",
        308 => "PERMANENT_REDIRECT",
        _ => "MOVED_PERMANENTLY",
    };
    some(json!({
        "scheme_redirect": text(&to.scheme),
        "host_redirect": text(&to.host),
        "port_redirect": (to.port > 0).then_some(to.port),
        "path_redirect": text(&to.path),
        "prefix_rewrite": text(&to.prefix_rewrite),
        "strip_query": to.strip_query,
        "response_code": code,
    }))
}

/// What requests of one client have in common.
pub(crate) fn hash_policy(p: &HashPolicy) -> Option<Json> {
    let value = p.field_value.as_str();
    let mut out = match p.field.as_str() {
        _ if p.source_ip => json!({ "connection_properties": { "source_ip": true } }),
        "header" => json!({ "header": { "header_name": value } }),
        "query_parameter" => json!({ "query_parameter": { "name": value } }),
        "cookie" => {
            let settings = p.cookie_config.clone().unwrap_or_default();
            let ttl = match settings.ttl.0 {
                _ if settings.session => seconds(0),
                0 => Json::Null,
                ns => seconds(ns),
            };
            let path = if settings.path.is_empty() { Json::Null } else { settings.path.as_str().into() };
            json!({ "cookie": some(json!({ "name": value, "ttl": ttl, "path": path })) })
        }
        _ => return None,
    };
    if p.terminal {
        out["terminal"] = true.into();
    }
    Some(out)
}
