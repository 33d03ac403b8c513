//! Envoy's constraints on the values in an entry.
//!
//! One invalid value makes Envoy reject a whole route table, cluster or listener, so new entries with such values are rejected. Stored
//! entries and registrations may predate these checks. The code that configures proxies therefore repeats them, and omits invalid values.

pub mod bootstrap;
pub(crate) mod escape_hatch;
pub mod headers;
pub mod ingress;
pub mod route_policy;
pub mod tracing;

pub use escape_hatch::EscapeHatch;

use crate::{
    refusal::{Checked, Refusal, ensure},
    rules::patterns,
};
use serde_json::Value as Json;
use service_config::settings::Settings;
use std::{collections::BTreeSet, net::IpAddr};
use types::{
    entry::{
        EntryBody, HashPolicy, HttpRule, LoadBalancer, ProxyDefaults, Route, RouteHttpMatch, ServiceDefaults,
        Split,
    },
    record::{AccessLogs, ExposeConfig, TransparentProxy},
};

/// Largest hash ring that Envoy builds.
pub const RING_SIZE_MAX: i64 = 8 << 20;
/// Highest limit on the headers of a request that Envoy accepts, in KiB.
pub const REQUEST_HEADERS_KB_MAX: u32 = 8192;
/// Longest TLS server name, in bytes.
pub const SNI_BYTES_MAX: usize = 255;
/// Longest name of a query parameter that a route matches on, in bytes.
pub const QUERY_NAME_BYTES_MAX: usize = 1024;

fn require(holds: bool, demand: impl std::fmt::Display) -> Checked {
    ensure(holds, || demand.to_string())
}

/// Prefixes an error with its field name.
fn within(field: &str, checked: Checked) -> Checked {
    checked.map_err(|why| format!("{field}: {why}").into())
}

fn each<'a, T>(field: &str, list: &'a [T], mut check: impl FnMut(&'a T) -> Checked) -> Checked {
    list.iter()
        .enumerate()
        .try_for_each(|(i, one)| check(one).map_err(|why| format!("{field}[{i}]: {why}").into()))
}

fn one_line(field: &str, text: &str) -> Checked {
    require(!text.contains(['\0', '\r', '\n']), format_args!("{field} must not contain NUL, CR or LF"))
}

fn port(field: &str, port: i64, least: i64) -> Checked {
    require((least..=65535).contains(&port), format_args!("{field} {port} is not in the range {least}-65535"))
}

pub(crate) fn check(body: &EntryBody) -> Checked {
    match body {
        EntryBody::ServiceRouter(b) => each("Routes", &b.routes, |route| {
            check_route(route)?;
            route.destination.iter().try_for_each(|to| {
                headers::check_both(to.request_headers.as_ref(), to.response_headers.as_ref())?;
                splits(&to.splits)
            })
        }),
        EntryBody::ServiceSplitter(b) => splits(&b.splits),
        EntryBody::ServiceResolver(b) => {
            within("LoadBalancer", b.load_balancer.iter().try_for_each(load_balancer))
        }
        EntryBody::ServiceDefaults(b) => service_defaults(b),
        EntryBody::ProxyDefaults(b) => proxy_defaults(b),
        EntryBody::IngressGateway(b) => ingress::check(b),
        EntryBody::TerminatingGateway(b) => each("Services", &b.services, |s| check_sni("SNI", &s.sni)),
        EntryBody::HttpRoute(b) => each("Rules", &b.rules, http_rule),
        _ => Ok(()),
    }
}

fn splits(splits: &[Split]) -> Checked {
    each("Splits", splits, |s| headers::check_both(s.request_headers.as_ref(), s.response_headers.as_ref()))
}

/// Validates a TLS server name.
///
/// # Errors
/// Envoy would reject the name.
pub fn check_sni(field: &str, name: &str) -> Result<(), Refusal> {
    require(name.len() <= SNI_BYTES_MAX, format_args!("{field} exceeds maximum length {SNI_BYTES_MAX}"))?;
    one_line(field, name)
}

/// Validates the match and the rewrite of a route.
///
/// # Errors
/// Envoy would reject the route.
pub fn check_route(route: &Route) -> Result<(), Refusal> {
    route.matches.iter().flat_map(|m| &m.http).try_for_each(route_match)?;
    route.destination.iter().try_for_each(|to| one_line("PrefixRewrite", &to.prefix_rewrite))
}

/// Validates a regular expression, unless it is empty.
///
/// # Errors
/// Envoy would reject the expression.
pub fn check_regex(field: &str, regex: &str) -> Result<(), Refusal> {
    if regex.is_empty() {
        Ok(())
    } else {
        patterns::check_stored(regex).map_err(|why| format!("{field}: {why}").into())
    }
}

fn route_match(m: &RouteHttpMatch) -> Checked {
    check_regex("PathRegex", &m.path_regex)?;
    each("Header", &m.header, |h| one_line("Name", &h.name).and_then(|()| check_regex("Regex", &h.regex)))?;
    each("QueryParam", &m.query_param, |q| query_name(&q.name).and_then(|()| check_regex("Regex", &q.regex)))
}

fn query_name(name: &str) -> Checked {
    require(
        name.len() <= QUERY_NAME_BYTES_MAX,
        format_args!("Name exceeds maximum length {QUERY_NAME_BYTES_MAX}"),
    )
}

fn http_rule(rule: &HttpRule) -> Checked {
    each("Matches", &rule.matches, |m| {
        each("Headers", &m.headers, |h| one_line("Name", &h.name))?;
        each("Query", &m.query, |q| query_name(&q.name))
    })?;
    headers::check_filters(&rule.filters, &rule.response_filters)?;
    each("Services", &rule.services, |s| headers::check_filters(&s.filters, &s.response_filters))
}

pub(crate) fn load_balancer(balancer: &LoadBalancer) -> Checked {
    if let Some(ring) = &balancer.ring_hash_config {
        let (least, most) = (ring.minimum_ring_size, ring.maximum_ring_size);
        require(
            least.max(most) <= RING_SIZE_MAX,
            format_args!("RingHashConfig: sizes must be at most {RING_SIZE_MAX}"),
        )?;
        require(most <= 0 || least <= most, "RingHashConfig: MinimumRingSize exceeds MaximumRingSize")?;
    }
    let choices = balancer.least_request_config.as_ref().map(|c| c.choice_count);
    require(choices != Some(1), "LeastRequestConfig: ChoiceCount must be at least 2")?;
    each("HashPolicies", &balancer.hash_policies, check_hash_policy)
}

/// Validates a hash policy.
///
/// # Errors
/// Envoy would reject the policy.
pub fn check_hash_policy(policy: &HashPolicy) -> Result<(), Refusal> {
    one_line("FieldValue", &policy.field_value)?;
    policy.cookie_config.iter().try_for_each(|cookie| {
        require(cookie.ttl.0 >= 0, "CookieConfig.TTL cannot be negative")?;
        one_line("CookieConfig.Path", &cookie.path)
    })
}

fn service_defaults(b: &ServiceDefaults) -> Checked {
    check_sni("ExternalSNI", &b.external_sni)?;
    listeners(&b.expose, &b.transparent_proxy)
}

fn proxy_defaults(b: &ProxyDefaults) -> Checked {
    let config = Settings::new(b.config.as_ref());
    let address = config.text("bind_address");
    require(
        address.is_empty() || address.parse::<IpAddr>().is_ok(),
        "Config: bind_address must be an IP address",
    )?;
    port("Config: bind_port", config.number("bind_port").unwrap_or(0), 0)?;
    one_line("Config: envoy_server_header_name", config.text("envoy_server_header_name"))?;
    for hatch in [EscapeHatch::LOCAL_CLUSTER, EscapeHatch::PUBLIC_LISTENER, EscapeHatch::TRACING] {
        within("Config", hatch.read(&config).map(drop))?;
    }
    within("Config", bootstrap::check(&config))?;
    if let Some(key) = types::legacy::proxy::reserved_key(b.config.as_ref()) {
        return Err(format!("Config: {key} is reserved; set LocalServicePorts on the proxy").into());
    }
    within("AccessLogs", check_access_logs(&b.access_logs))?;
    b.tracing.iter().try_for_each(|settings| tracing::Collector::of(settings).map(drop))?;
    listeners(&b.expose, &b.transparent_proxy)
}

fn listeners(expose: &ExposeConfig, transparent: &TransparentProxy) -> Checked {
    port("TransparentProxy: OutboundListenerPort", transparent.outbound_listener_port, 0)?;
    let mut ports = BTreeSet::new();
    each("Expose.Paths", &expose.paths, |path| {
        port("ListenerPort", path.listener_port, 1)?;
        port("LocalPathPort", path.local_path_port, 0)?;
        require(ports.insert(path.listener_port), "ListenerPort is used by another path")
    })
}

/// Validates access log formats.
///
/// # Errors
/// Envoy would reject a format.
pub fn check_access_logs(logs: &AccessLogs) -> Result<(), Refusal> {
    within("TextFormat", log_format(&logs.text_format.as_str().into()))?;
    within("JSONFormat", log_format(&serde_json::from_str(&logs.json_format).unwrap_or_default()))
}

fn log_format(format: &Json) -> Checked {
    match format {
        Json::String(text) => {
            envoy::format::errors(text).next().map_or(Ok(()), |(_, e)| Err(e.to_string().into()))
        }
        Json::Array(list) => list.iter().try_for_each(log_format),
        Json::Object(fields) => fields.values().try_for_each(log_format),
        _ => Ok(()),
    }
}
