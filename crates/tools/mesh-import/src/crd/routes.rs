//! Converts an `http-route` entry to HTTPRoutes and their filter objects.

use super::{CONSUL, GATEWAY_API, Writer, compact, object_name, spec};
use crate::{
    Level,
    names::{Name, regex_literal},
    output::fingerprint,
    validate::{UNAVAILABLE, respond},
};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use types::{
    entry::{HttpMatch, HttpNamedMatch, HttpPathMatch, HttpRoute, HttpRule, RouteHeaderFilter},
    record::Map,
};

const RULES_MAX: usize = 16;
/// The maximum number of matches per rule, which keeps an HTTPRoute within its limit of 128 matches.
const MATCHES_MAX: usize = 8;

/// Whether these two are `exact /a` and `prefix /a/`, which together are the Gateway API's `PathPrefix /a`.
fn is_pair(exact: &HttpMatch, prefix: &HttpMatch) -> bool {
    let path = HttpPathMatch {
        matching: "prefix".into(),
        value: format!("{}/", exact.path.value).into(),
        ..exact.path.clone()
    };
    exact.path.matching == "exact"
        && !exact.path.value.ends_with('/')
        && *prefix == HttpMatch { path, ..exact.clone() }
}

/// Returns a rule's path prefixes that cannot be written as `PathPrefix`, which matches only whole segments.
pub(super) fn text_prefixes(rule: &HttpRule) -> impl Iterator<Item = &str> {
    let is_paired = |i: usize| i > 0 && is_pair(&rule.matches[i - 1], &rule.matches[i]);
    let prefixes =
        rule.matches.iter().enumerate().filter(move |(i, m)| m.path.matching == "prefix" && !is_paired(*i));
    prefixes.map(|(_, m)| m.path.value.as_str()).filter(|value| *value != "/")
}

/// Converts header or query matches. Returns `None` if a name is invalid in the Gateway API, or is repeated.
fn named_matches<'a>(all: impl Iterator<Item = &'a HttpNamedMatch>) -> Option<Vec<Json>> {
    let mut seen = BTreeSet::new();
    let convert = |m: &HttpNamedMatch| {
        let literal = regex_literal(&m.value);
        let (kind, value) = match m.matching.as_str() {
            "exact" if !m.value.is_empty() => ("Exact", m.value.to_string()),
            "exact" => ("RegularExpression", "^$".to_owned()),
            "regex" => ("RegularExpression", m.value.to_string()),
            "prefix" => ("RegularExpression", format!("{literal}.*")),
            "suffix" => ("RegularExpression", format!(".*{literal}")),
            _ => ("RegularExpression", ".*".to_owned()),
        };
        let is_allowed = !m.name.starts_with(':') && seen.insert(m.name.clone());
        is_allowed.then(|| json!({ "type": kind, "name": m.name, "value": value }))
    };
    all.map(convert).collect()
}

fn header_filters(request: &[RouteHeaderFilter], response: &[RouteHeaderFilter]) -> Vec<Json> {
    let kinds = [
        ("RequestHeaderModifier", "requestHeaderModifier", request),
        ("ResponseHeaderModifier", "responseHeaderModifier", response),
    ];
    let filter = |(kind, key, filters): (&str, &str, &[RouteHeaderFilter])| {
        let pairs = |map: fn(&RouteHeaderFilter) -> &Map| -> Vec<Json> {
            filters
                .iter()
                .flat_map(|filter| map(filter).iter())
                .map(|(name, value)| json!({ "name": name, "value": value }))
                .collect()
        };
        let remove: Vec<_> = filters.iter().flat_map(|filter| &filter.remove).collect();
        let modifier =
            compact(json!({ "add": pairs(|f| &f.add), "set": pairs(|f| &f.set), "remove": remove }));
        (modifier != json!({})).then(|| json!({ "type": kind, key: modifier }))
    };
    kinds.into_iter().filter_map(filter).collect()
}

impl Writer<'_> {
    pub(super) fn http_route(&mut self, route: &HttpRoute) {
        let mut rules = Vec::<(Vec<Json>, Json)>::new();
        for (i, rule) in route.rules.iter().enumerate() {
            let all = [HttpMatch::default()];
            let mut rest = if rule.matches.is_empty() { &all } else { rule.matches.as_slice() };
            while let [first, others @ ..] = rest {
                let segments = others
                    .first()
                    .is_some_and(|second| is_pair(first, second) && self.keeps_segments(rule, second));
                rest = &others[usize::from(segments)..];
                let Some((matched, action)) = self.rule(i, rule, first, segments) else { continue };
                match rules.last_mut() {
                    Some((matches, last)) if *last == action && matches.len() < MATCHES_MAX => {
                        matches.push(matched);
                    }
                    _ => rules.push((vec![matched], action)),
                }
            }
        }
        let parents = self.parents(&route.parents, |listener| listener.protocol == "http");
        for (i, chunk) in rules.chunks(RULES_MAX).enumerate() {
            let rule = |(matches, action): &(Vec<Json>, Json)| {
                let mut rule = action.clone();
                rule["matches"] = json!(matches);
                rule
            };
            let rules: Vec<Json> = chunk.iter().map(rule).collect();
            let name = if i == 0 {
                self.entry.name.to_string()
            } else {
                format!("{}.part-{:03}", self.entry.name, i + 1)
            };
            let spec =
                compact(json!({ "parentRefs": parents, "hostnames": route.hostnames, "rules": rules }));
            self.add_spec(GATEWAY_API, "v1", "HTTPRoute", &Name::new(self.namespace(), &name), spec);
        }
    }

    /// Whether an `exact /a` and a `prefix /a/` match can be merged into one Gateway API `PathPrefix`.
    ///
    /// They cannot if a shorter prefix of the path became a regular expression. That expression could outrank the `PathPrefix`, because the
    /// longest match value wins.
    fn keeps_segments(&self, rule: &HttpRule, prefix: &HttpMatch) -> bool {
        let value = prefix.path.value.as_str();
        let is_below = value.char_indices().any(|(end, _)| self.index.text_prefixes.contains(&value[..end]));
        !is_below && rule.filters.url_rewrite.as_ref().is_none_or(|rewrite| rewrite.path == "/")
    }

    /// Converts the match `m` and the actions of its rule. If `segments` is set, an `exact /a` and a `prefix /a/` match are merged into one
    /// `PathPrefix`.
    fn rule(&mut self, i: usize, rule: &HttpRule, m: &HttpMatch, segments: bool) -> Option<(Json, Json)> {
        let (value, filters) = (m.path.value.as_str(), &rule.filters);
        let is_prefix = !["exact", "regex"].contains(&m.path.matching.as_str());
        let flags = if m.path.case_insensitive { "(?i)" } else { "" };
        let rewrite = filters.url_rewrite.as_ref().map(|rewrite| &rewrite.path);
        let mut policy = spec(&filters.policy);
        let (kind, path) = match m.path.matching.as_str() {
            _ if segments => ("PathPrefix", value.to_owned()),
            "exact" => ("Exact", value.to_owned()),
            "regex" => ("RegularExpression", value.to_owned()),
            _ if value.len() <= 1 => ("PathPrefix", "/".to_owned()),
            _ => ("RegularExpression", format!("{flags}{}.*", regex_literal(value))),
        };
        let mut out = header_filters(&filters.headers, &rule.response_filters.headers);
        if let Some(to) = rewrite {
            let modifier = match kind {
                "Exact" => Some(json!({ "type": "ReplaceFullPath", "replaceFullPath": to })),
                "PathPrefix" if to.ends_with('/') => {
                    Some(json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": to }))
                }
                _ => None,
            };
            if let Some(path) = modifier {
                out.push(json!({ "type": "URLRewrite", "urlRewrite": { "path": path } }));
            } else {
                let pattern = if is_prefix {
                    format!("{flags}^{}", regex_literal(if value.is_empty() { "/" } else { value }))
                } else {
                    "^.*$".to_owned()
                };
                policy["pathRegexRewrite"] =
                    json!({ "pattern": pattern, "substitution": to.replace('\\', "\\\\") });
            }
        }
        if m.path.case_insensitive && kind != "RegularExpression" {
            policy["caseInsensitive"] = true.into();
        }
        let without = |h: &HttpNamedMatch| spec(&HttpNamedMatch { invert: false, ..h.clone() });
        policy["withoutHeaders"] = m.headers.iter().filter(|h| h.invert).map(without).collect();
        let (headers, query) =
            (named_matches(m.headers.iter().filter(|h| !h.invert)), named_matches(m.query.iter()));
        let is_exact = headers.is_some() && query.is_some();
        let method = Some(m.method.to_uppercase()).filter(|method| !method.is_empty());
        let matched = compact(
            json!({ "path": { "type": kind, "value": path }, "method": method, "headers": headers, "queryParams": query }),
        );
        let redirects_prefix =
            filters.policy.redirect.as_ref().is_some_and(|redirect| !redirect.prefix_rewrite.is_empty());
        if !is_exact || (redirects_prefix && kind == "RegularExpression") {
            // If the rule restricts access, replace it with a 503 response. Omitting it would pass its requests to a broader rule.
            let guards = filters.jwt.is_some() || rule.services.is_empty();
            let text = format!(
                "an HTTPRoute cannot match pseudo-headers or one name twice, or redirect part of a path segment; {}",
                if guards { "its path answers 503" } else { "the match is left out" }
            );
            self.note(Level::Lost, format!("Rules[{i}].Matches"), &text);
            return guards.then(|| {
                (
                    matched,
                    json!({ "filters": [self.filter("RoutePolicyFilter", spec(&respond(UNAVAILABLE)))] }),
                )
            });
        }
        let mut timeouts = spec(&filters.timeout_filter);
        let unlimited = filters.timeout_filter.as_ref().is_some_and(|timeout| timeout.request_timeout.0 < 0);
        if unlimited {
            timeouts["requestTimeout"] = Json::Null;
        }
        for (kind, spec) in [
            ("RouteTimeoutFilter", timeouts),
            ("RouteRetryFilter", spec(&filters.retry_filter)),
            ("RouteAuthFilter", json!({ "jwt": spec(&filters.jwt) })),
            ("RoutePolicyFilter", policy),
        ] {
            let spec = compact(spec);
            if spec.as_object().is_some_and(|members| !members.is_empty()) {
                out.push(self.filter(kind, spec));
            }
        }
        for mirror in &filters.policy.mirrors {
            let name =
                Name::new(self.entry.tenancy.named("", &mirror.namespace).namespace(), &mirror.service);
            self.grant("HTTPRoute", ("", "Service"), &name);
        }
        let mut backends = Vec::new();
        for service in &rule.services {
            let mut backend = self.backend("HTTPRoute", &service.name);
            backend["weight"] = json!((rule.services.len() > 1).then_some(service.weight.max(1)));
            backend["filters"] =
                header_filters(&service.filters.headers, &service.response_filters.headers).into();
            backends.push(compact(backend));
        }
        let timeouts = unlimited.then(|| json!({ "request": "0s" }));
        Some((matched, compact(json!({ "filters": out, "timeouts": timeouts, "backendRefs": backends }))))
    }

    /// Adds a filter object, named by its content so that rules share it, and returns the reference to it.
    fn filter(&mut self, kind: &str, spec: Json) -> Json {
        let name = object_name(&format!("{}-{:08x}", self.entry.name, fingerprint(&spec.to_string()) >> 32));
        self.add_resource(kind, &name, spec);
        json!({ "type": "ExtensionRef", "extensionRef": { "group": CONSUL, "kind": kind, "name": name } })
    }
}
