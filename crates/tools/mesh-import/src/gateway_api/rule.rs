//! The rules of HTTPRoutes, GRPCRoutes, TCPRoutes and TLSRoutes.

use super::{Routes, referenced};
use crate::{
    istio::{
        gateway_order::Specificity,
        gateway_route::http_match,
        route::{Action, Backend, Route, matches_of, require_method},
    },
    names::regex_literal,
    object::{Field, Object},
};
use mesh::Precedence;
use service_config::api_gateway::redirect_port;
use std::cmp::Reverse;
use types::{
    Str,
    entry::{
        Cors, Decimal, HeaderMatch, HeaderModifiers, HttpRedirect, Mirror, OriginMatch, QueryMatch,
        RouteBackOff, RouteDestination, RouteHttpMatch, Span,
    },
};

/// Returns the sort key that orders routes by Gateway API match precedence.
pub(crate) fn precedence(route: &Route<'_>) -> Specificity {
    let mut m = http_match(&route.http);
    match m.path.matching.as_str() {
        // The precedence of regular expressions is implementation-specific. Rank them after all prefixes except `/`.
        "regex" => m.path.value = ".".into(),
        // A `PathPrefix` is expanded into an exact match and a prefix match. Rank that exact match as a prefix, below a match that the user
        // wrote as exact.
        "exact" if !route.is_exact => m.path.matching = "prefix".into(),
        _ => {}
    }
    Reverse(Precedence::of_gateway_api("", &m))
}

/// Reads a list of header or query parameter matches as `(name, exact value, regex)`.
fn named_values(list: &Field<'_>) -> Vec<(Str, Str, Str)> {
    let named = |item: &Field<'_>| {
        let (name, value) = (item.get("name").text(), item.get("value").text());
        match item.get("type").word(&["Exact", "RegularExpression"]) {
            _ if value.is_empty() => (name, value, "^$".into()),
            Some("RegularExpression") => (name, Str::default(), value),
            _ => (name, value, Str::default()),
        }
    };
    list.items().iter().map(named).collect()
}

/// Converts one route match. The returned `path_prefix` matches whole path segments, and has no trailing slash.
fn request_match(item: &Field<'_>, is_grpc: bool) -> RouteHttpMatch {
    let header = |(name, exact, regex): (Str, _, _)| HeaderMatch {
        name: name.to_ascii_lowercase().into(),
        exact,
        regex,
        ..Default::default()
    };
    let mut out = RouteHttpMatch {
        header: named_values(&item.get("headers")).into_iter().map(header).collect(),
        ..Default::default()
    };
    if is_grpc {
        let method = item.get("method");
        let is_regex = method.get("type").word(&["Exact", "RegularExpression"]) == Some("RegularExpression");
        match (method.get("service").str(), method.get("method").str()) {
            (None, None) => {}
            (service, name) if is_regex => {
                out.path_regex =
                    format!("/(?:{})/(?:{})", service.unwrap_or("[^/]+"), name.unwrap_or("[^/]+")).into();
            }
            (Some(service), Some(name)) => out.path_exact = format!("/{service}/{name}").into(),
            (Some(service), None) => out.path_prefix = format!("/{service}").into(),
            (None, Some(name)) => out.path_regex = format!("/[^/]+/{}", regex_literal(name)).into(),
        }
        return out;
    }
    let value = item.at("path.value").str().unwrap_or("/");
    match item.at("path.type").word(&["PathPrefix", "Exact", "RegularExpression"]) {
        Some("RegularExpression") => out.path_regex = value.into(),
        _ if !value.starts_with('/') => item.at("path.value").lost("expected a path that starts with /"),
        Some("Exact") => out.path_exact = value.into(),
        _ => out.path_prefix = value.trim_end_matches('/').into(),
    }
    item.get("method").str().into_iter().for_each(|method| require_method(&mut out, method));
    let query = named_values(&item.get("queryParams")).into_iter();
    out.query_param = query
        .map(|(name, exact, regex)| QueryMatch { name, present: false, exact, regex, ..Default::default() })
        .collect();
    out
}

/// Expands a whole-segment prefix `/a` into the exact path `/a` and the prefix `/a/`.
fn by_segments(mut route: Route<'_>, is_grpc: bool) -> Vec<Route<'_>> {
    if !route.http.path_exact.is_empty() || !route.http.path_regex.is_empty() {
        return vec![route];
    }
    let (prefix, mut itself) = (std::mem::take(&mut route.http.path_prefix), route.clone());
    let rewrite = route.action.prefix_rewrite();
    if !rewrite.is_empty() {
        *rewrite = format!("{}/", rewrite.trim_end_matches('/')).into();
    }
    if !prefix.is_empty() || !rewrite.is_empty() {
        route.http.path_prefix = format!("{prefix}/").into();
    }
    if prefix.is_empty() || is_grpc {
        return vec![route];
    }
    itself.http.path_prefix = Str::default();
    (itself.http.path_exact, itself.is_exact) = (prefix, false);
    vec![itself, route]
}

fn header_changes(field: &Field<'_>) -> Option<HeaderModifiers> {
    let pairs = |key: &str| {
        field.get(key).items().iter().map(|h| (h.get("name").text(), h.get("value").text())).collect()
    };
    let remove = field.get("remove").strings().into_iter().map(Str::new).collect();
    Some(HeaderModifiers { add: pairs("add"), set: pairs("set"), remove, ..Default::default() })
        .filter(|h| *h != HeaderModifiers::default())
}

/// Returns the full-path replacement and the prefix replacement. At most one is set.
fn path_change(field: &Field<'_>) -> (Str, Str) {
    field.get("type").skip();
    match field.get("replacePrefixMatch").str() {
        Some(prefix) => (Str::default(), if prefix.is_empty() { "/" } else { prefix }.into()),
        None => (field.get("replaceFullPath").text(), Str::default()),
    }
}

fn redirect(field: &Field<'_>) -> HttpRedirect {
    let (path, prefix_rewrite) = path_change(&field.get("path"));
    let scheme = field.get("scheme").word(&["http", "https"]).unwrap_or_default();
    let port =
        field.get("port").u32().filter(|port| !matches!((scheme, port), ("http", 80) | ("https", 443)));
    HttpRedirect {
        scheme: scheme.into(),
        host: field.get("hostname").text(),
        port: port.unwrap_or_default(),
        path,
        prefix_rewrite,
        strip_query: false,
        status: field.get("statusCode").u32().unwrap_or(302),
        ..Default::default()
    }
}

/// Defaults a redirect's port from its scheme or listener, as the Gateway API specifies.
pub(super) fn derive_redirect_port(route: &mut Route<'_>, listener: u32) {
    let Some(redirect) = route.action.settings.policy.redirect.as_mut().filter(|r| r.port == 0) else {
        return;
    };
    redirect.port = redirect_port(&redirect.scheme, !redirect.host.is_empty(), listener).unwrap_or(0);
}

fn cors(field: &Field<'_>) -> Option<Cors> {
    let list = |key: &str| field.get(key).strings().into_iter().map(Str::new).collect::<Vec<_>>();
    let origin = |origin: Str| match origin.contains('*') {
        true => OriginMatch {
            regex: regex_literal(&origin).replace(r"\*", ".+").into(),
            ..OriginMatch::default()
        },
        false => OriginMatch { exact: origin, ..OriginMatch::default() },
    };
    let cors = Cors {
        allow_origins: list("allowOrigins").into_iter().map(origin).collect(),
        allow_methods: list("allowMethods"),
        allow_headers: list("allowHeaders"),
        expose_headers: list("exposeHeaders"),
        max_age: Span(i64::from(field.get("maxAge").u32().unwrap_or(5)) * 1_000_000_000),
        allow_credentials: field.get("allowCredentials").bool().unwrap_or_default(),
        ignore_unmatched_preflights: true,
        ..Default::default()
    };
    (!cors.allow_origins.is_empty()).then_some(cors)
}

fn timeouts_and_retries(rule: &Field<'_>, out: &mut RouteDestination) {
    let limit = |path: &str| rule.at(path).duration().filter(|limit| limit.0 > 0);
    out.request_timeout = limit("timeouts.request").unwrap_or(out.request_timeout);
    out.policy.retry.per_try_timeout = limit("timeouts.backendRequest").unwrap_or_default();
    out.num_retries = rule.at("retry.attempts").u32().unwrap_or(out.num_retries);
    out.retry_on_status_codes = rule.at("retry.codes").items().iter().filter_map(Field::u32).collect();
    out.policy.retry.back_off =
        limit("retry.backoff").map(|base_interval| RouteBackOff { base_interval, ..Default::default() });
    if out.num_retries == 0 {
        (out.retry_on, out.retry_on_status_codes, out.policy.retry.back_off) = Default::default();
    }
}

impl<'a> Routes<'_, '_, 'a> {
    /// The routes of an HTTPRoute or GRPCRoute, in the order in which they apply.
    pub(super) fn http_rules(&self, object: &'a Object, at_gateway: bool) -> Vec<Route<'a>> {
        let (mut out, is_grpc) = (Vec::new(), object.kind == "GRPCRoute");
        for (i, rule) in object.spec().get("rules").items().into_iter().enumerate() {
            rule.get("name").skip();
            let action = self.action(&rule, at_gateway);
            let matches =
                matches_of(&rule, "matches", action.blocks(), |item| vec![request_match(item, is_grpc)]);
            let route = |http| Route::new(&rule, i + 1, http, action.clone());
            out.extend(
                matches
                    .into_iter()
                    .map(route)
                    .take_while(|route| route.reserve(2))
                    .flat_map(|route| by_segments(route, is_grpc)),
            );
        }
        out.sort_by_key(precedence);
        out
    }

    fn action(&self, rule: &Field<'a>, at_gateway: bool) -> Action {
        let mut action = Action::forward(self.backends(rule, at_gateway));
        let mut redirection = None;
        for filter in rule.get("filters").items() {
            let out = &mut action.settings;
            match filter.get("type").str().unwrap_or_default() {
                "RequestHeaderModifier" => {
                    out.request_headers = header_changes(&filter.get("requestHeaderModifier"));
                }
                "ResponseHeaderModifier" => {
                    out.response_headers = header_changes(&filter.get("responseHeaderModifier"));
                }
                "RequestRedirect" => redirection = Some(redirect(&filter.get("requestRedirect"))),
                "RequestMirror" => {
                    out.policy.mirrors.extend(self.mirror(&filter.get("requestMirror"), at_gateway));
                }
                "CORS" => out.policy.cors = cors(&filter.get("cors")),
                "URLRewrite" => {
                    let (path, prefix) = path_change(&filter.at("urlRewrite.path"));
                    (out.policy.host_rewrite, out.prefix_rewrite) =
                        (filter.at("urlRewrite.hostname").text(), prefix);
                    if !path.is_empty() {
                        action.rewrite_path(&path);
                    }
                }
                // Fail closed, because an unsupported filter may perform authorization.
                _ => {
                    filter.lost("the filter has no equivalent, so the rule answers 500");
                    action.backends.clear();
                }
            }
        }
        timeouts_and_retries(rule, &mut action.settings);
        action.hoist_headers();
        if redirection.is_none() && !action.backends.is_empty() {
            return action;
        }
        if action.settings.policy.cors.is_some() {
            rule.differs("CORS does not apply to a response of the proxy itself");
        }
        let mut response = if redirection.is_some() { Action::default() } else { Action::status(500) };
        (response.settings.policy.redirect, response.settings.response_headers) =
            (redirection, action.settings.response_headers);
        response
    }

    fn mirror(&self, field: &Field<'a>, at_gateway: bool) -> Option<Mirror> {
        let (fraction, percent) = (field.get("fraction"), field.get("percent").u32());
        let whole = fraction.get("denominator").u32().unwrap_or(100).max(1);
        let share =
            fraction.get("numerator").u32().map(|part| (part, whole)).or(percent.map(|part| (part, 100)));
        let percent = share
            .map(|(part, whole)| Decimal(Decimal::HUNDRED.0 * i64::from(part.min(whole)) / i64::from(whole)));
        Some(Mirror { percent, ..self.backend(&field.get("backendRef"), at_gateway)?.mirror() })
    }

    fn backend(&self, reference: &Field<'a>, at_gateway: bool) -> Option<Backend> {
        let (service, kind) = (referenced(reference), reference.get("kind").str().unwrap_or("Service"));
        if kind != "Service"
            || !matches!(reference.get("group").text().as_str(), "" | "core")
            || service.name.is_empty()
        {
            reference.lost("only a Service can be a backend");
            return None;
        }
        if at_gateway && !self.grants.allows(reference.object, kind, &service) {
            reference.lost(format!("no ReferenceGrant in the input allows {service}, so it gets no traffic"));
            return None;
        }
        self.to.check_port(&service, &reference.get("port"));
        Some(Backend::new(service, Str::default()))
    }

    fn backends(&self, rule: &Field<'a>, at_gateway: bool) -> Vec<Backend> {
        let weighted = |reference: &Field<'a>| {
            let mut backend = Backend {
                weight: reference.get("weight").u32().unwrap_or(1),
                ..self.backend(reference, at_gateway)?
            };
            for filter in reference.get("filters").items() {
                match filter.get("type").str() {
                    Some("RequestHeaderModifier") => {
                        backend.request_headers = header_changes(&filter.get("requestHeaderModifier"));
                    }
                    Some("ResponseHeaderModifier") => {
                        backend.response_headers = header_changes(&filter.get("responseHeaderModifier"));
                    }
                    _ => {
                        filter.lost("a backend can only have header filters, so this one gets no traffic");
                        backend.weight = 0;
                    }
                }
            }
            (backend.weight > 0).then_some(backend)
        };
        rule.get("backendRefs").items().iter().filter_map(weighted).collect()
    }

    /// The backends of each rule of a TCPRoute or TLSRoute.
    pub(super) fn stream_rules(
        &self,
        object: &'a Object,
        at_gateway: bool,
    ) -> Vec<(Field<'a>, Vec<Backend>)> {
        let rule = |rule: Field<'a>| {
            rule.get("name").skip();
            (rule.get("backendRefs"), self.backends(&rule, at_gateway))
        };
        object.spec().get("rules").items().into_iter().map(rule).collect()
    }
}
