//! Converts the rules of an `http-route` to `service-router` routes.

use types::entry::{
    HeaderMatch, HeaderModifiers, HttpMatch, HttpNamedMatch, HttpRule, Hundredths, Mirror, QueryMatch,
    RouteDestination, RouteHeaderFilter, RouteHttpMatch, RoutePolicy, ServiceRef, ServiceSplitter, Span,
    Split,
};

/// Returns the port to set on a redirect that has none configured, or `None` if Envoy would choose the right port itself.
///
/// The Gateway API requires the default port of the redirect's scheme, or the listener's port if no scheme is set. Envoy instead keeps the
/// request's port, unless the host is replaced or the port is 80 or 443.
pub fn redirect_port(scheme: &str, replaces_host: bool, listener: u32) -> Option<u32> {
    match (scheme, replaces_host) {
        _ if matches!(listener, 80 | 443) => None,
        ("", true) => Some(listener),
        ("http", false) => Some(80),
        ("https", false) => Some(443),
        _ => None,
    }
}

/// The services of a rule, followed by its mirrors.
pub fn backends(rule: &HttpRule) -> impl Iterator<Item = ServiceRef> {
    let mirror = |m: &Mirror| ServiceRef {
        name: m.service.clone(),
        namespace: m.namespace.clone(),
        partition: m.partition.clone(),
    };
    rule.services.iter().map(|s| s.name.clone()).chain(rule.filters.policy.mirrors.iter().map(mirror))
}

/// Converts a rule's match to a router match.
pub fn matches(m: &HttpMatch) -> RouteHttpMatch {
    let mut out = RouteHttpMatch { case_insensitive: m.path.case_insensitive, ..RouteHttpMatch::default() };
    let path = m.path.value.clone();
    match m.path.matching.as_str() {
        "exact" => out.path_exact = path,
        "regex" => out.path_regex = path,
        _ => out.path_prefix = path,
    }
    if !m.method.is_empty() {
        out.methods = vec![m.method.clone()];
    }
    let header = |h: &HttpNamedMatch| {
        let (mut out, value) = (
            HeaderMatch { name: h.name.clone(), invert: h.invert, ..HeaderMatch::default() },
            h.value.clone(),
        );
        match h.matching.as_str() {
            "exact" => out.exact = value,
            "prefix" => out.prefix = value,
            "suffix" => out.suffix = value,
            "regex" => out.regex = value,
            _ => out.present = true,
        }
        out
    };
    let parameter = |q: &HttpNamedMatch| {
        let (mut out, value) =
            (QueryMatch { name: q.name.clone(), ..QueryMatch::default() }, q.value.clone());
        match q.matching.as_str() {
            "exact" => out.exact = value,
            "regex" => out.regex = value,
            _ => out.present = true,
        }
        out
    };
    out.header = m.headers.iter().map(header).collect();
    out.query_param = m.query.iter().map(parameter).collect();
    out
}

fn headers<'a>(all: impl Iterator<Item = &'a RouteHeaderFilter>) -> Option<HeaderModifiers> {
    let mut out = HeaderModifiers::default();
    for one in all {
        out.add.extend(one.add.iter().map(|(k, v)| (k.clone(), v.clone())));
        out.set.extend(one.set.iter().map(|(k, v)| (k.clone(), v.clone())));
        out.remove.extend(one.remove.iter().cloned());
    }
    (out != HeaderModifiers::default()).then_some(out)
}

/// Returns a rule's route destination. A rule with several services targets the synthetic service `splitter`, defined by
/// [`splitter`].
pub fn destination(rule: &HttpRule, splitter: &str) -> RouteDestination {
    let (service, only) = match &rule.services[..] {
        [] => (ServiceRef::default(), None),
        [one] => (one.name.clone(), Some(one)),
        _ => (ServiceRef::from(splitter), None),
    };
    let ServiceRef { name, namespace, partition } = service;
    let policy = RoutePolicy::clone(&rule.filters.policy);
    let mut out =
        RouteDestination { service: name, namespace, partition, policy, ..RouteDestination::default() };
    let filters = || std::iter::once(&rule.filters).chain(only.map(|s| &s.filters));
    for filter in filters() {
        if let Some(rewrite) = &filter.url_rewrite {
            out.prefix_rewrite = rewrite.path.clone();
        }
        if let Some(retry) = &filter.retry_filter {
            out.num_retries = retry.num_retries;
            out.retry_on = retry.retry_on.clone();
            out.retry_on_status_codes = retry.retry_on_status_codes.clone();
            out.retry_on_connect_failure = retry.retry_on_connect_failure;
        }
        if let Some(timeout) = &filter.timeout_filter {
            out.request_timeout = Span(timeout.request_timeout.0);
            out.idle_timeout = Span(timeout.idle_timeout.0);
        }
    }
    out.request_headers = headers(filters().flat_map(|f| &f.headers));
    let responses = only.map(|s| &s.response_filters);
    out.response_headers =
        headers([&rule.response_filters].into_iter().chain(responses).flat_map(|f| &f.headers));
    out
}

/// Builds a splitter for a rule's services, with weights that sum to 100%.
pub fn splitter(rule: &HttpRule) -> ServiceSplitter {
    let weight = |w: i64| i128::from(w.max(1));
    let sum: i128 = rule.services.iter().map(|s| weight(s.weight)).sum();
    let (mut before, mut assigned) = (0, 0);
    let each = rule.services.iter().map(|service| {
        before += weight(service.weight);
        let share = before * 10_000 / sum - assigned;
        assigned += share;
        Split {
            weight: Hundredths(share.try_into().unwrap_or_default()),
            service: service.name.name.clone(),
            namespace: service.name.namespace.clone(),
            partition: service.name.partition.clone(),
            request_headers: headers(service.filters.headers.iter()),
            response_headers: headers(service.response_filters.headers.iter()),
            ..Split::default()
        }
    });
    ServiceSplitter { splits: each.collect(), unknown: Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_sum_to_100_percent() {
        let service = |weight| types::entry::HttpService { weight, ..Default::default() };
        let rule = HttpRule { services: vec![service(1), service(0), service(1)], ..HttpRule::default() };
        let shares: Vec<i64> = splitter(&rule).splits.iter().map(|s| s.weight.0).collect();
        assert_eq!((shares.iter().sum::<i64>(), shares[0]), (10_000, 3333));
    }
}
