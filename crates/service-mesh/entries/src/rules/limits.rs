//! Validation of the limits that several kinds share: the size of request headers, circuit breakers and passive health checks.

use super::service;
use crate::{
    proxy::REQUEST_HEADERS_KB_MAX,
    refusal::{Checked, ensure},
};
use types::entry::{EntryBody, PassiveHealthCheck, UpstreamLimits};

/// The `Defaults` of an API gateway, or the `Limits` of a route's services.
fn of_backends(body: &EntryBody) -> Vec<&UpstreamLimits> {
    match body {
        EntryBody::ApiGateway(b) => b.defaults.iter().collect(),
        EntryBody::HttpRoute(b) => b.rules.iter().flat_map(|r| &r.services).flat_map(|s| &s.limits).collect(),
        EntryBody::TcpRoute(b) => b.services.iter().flat_map(|s| &s.limits).collect(),
        _ => Vec::new(),
    }
}

pub(super) fn check(body: &EntryBody) -> Checked {
    let sizes: Vec<u32> = match body {
        EntryBody::ServiceDefaults(b) => b.max_request_headers_kb.into_iter().collect(),
        EntryBody::ApiGateway(b) => b.listeners.iter().filter_map(|l| l.max_request_headers_kb).collect(),
        _ => Vec::new(),
    };
    ensure(sizes.iter().all(|size| *size <= REQUEST_HEADERS_KB_MAX), || {
        format!("MaxRequestHeadersKB must be at most {REQUEST_HEADERS_KB_MAX}")
    })?;
    of_backends(body).into_iter().find_map(service::limits).map_or(Ok(()), |why| Err(why.into()))
}

pub(super) fn warnings(body: &EntryBody) -> Vec<String> {
    let mut out = Vec::new();
    let mut checks: Vec<&PassiveHealthCheck> =
        of_backends(body).into_iter().flat_map(|limits| &limits.passive_health_check).collect();
    match body {
        EntryBody::ServiceDefaults(b) => {
            for upstream in b.upstream_config.iter().flat_map(|c| c.overrides.iter().chain(&c.defaults)) {
                let nested = upstream.limits.as_ref().and_then(|l| l.passive_health_check.as_ref());
                if nested.is_some() && upstream.passive_health_check.is_some() {
                    out.push("Limits.PassiveHealthCheck has no effect beside PassiveHealthCheck".to_owned());
                }
                checks.extend(upstream.passive_health_check.as_ref().or(nested));
            }
        }
        EntryBody::IngressGateway(b) => {
            checks.extend(b.defaults.iter().flat_map(|d| &d.passive_health_check));
            checks.extend(b.listeners.iter().flat_map(|l| &l.services).flat_map(|s| &s.passive_health_check));
        }
        _ => {}
    }
    let is_partial = |check: &PassiveHealthCheck| {
        let is_set = |number: Option<u32>| number.is_some_and(|n| n > 0);
        is_set(check.consecutive_gateway_failure) != is_set(check.enforcing_consecutive_gateway_failure)
    };
    if checks.into_iter().any(is_partial) {
        let text = "ConsecutiveGatewayFailure and EnforcingConsecutiveGatewayFailure have an effect only if both are above 0";
        out.push(text.to_owned());
    }
    out
}
