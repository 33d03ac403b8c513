//! Combines the paths of a gateway route with the routes of its virtual service.
//!
//! App Mesh passes a gateway's rewritten request through the virtual router, but an `http-route` bypasses any `service-router`. Each pair
//! of a gateway route and a router route therefore becomes one rule.

use crate::{istio::gateway_route::named_match, object::Field};
use types::{
    Str,
    entry::{HeaderMatch, HttpMatch, HttpPathMatch, QueryMatch, RouteHttpMatch},
};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PathKind {
    Exact,
    Prefix,
    Regex,
}

/// A gateway route's path match and its rewrite.
#[derive(Clone)]
pub(super) struct Paths {
    pub kind: PathKind,
    pub value: Str,
    pub rewrite: Option<Str>,
}

pub(super) fn path(m: &RouteHttpMatch) -> (PathKind, Str) {
    match (&m.path_exact, &m.path_regex, &m.path_prefix) {
        (exact, ..) if !exact.is_empty() => (PathKind::Exact, exact.clone()),
        (_, regex, _) if !regex.is_empty() => (PathKind::Regex, regex.clone()),
        (.., prefix) => (PathKind::Prefix, if prefix.is_empty() { "/".into() } else { prefix.clone() }),
    }
}

/// Returns the path matches of a gateway route. By default, App Mesh rewrites an HTTP route's prefix to `/`.
pub(super) fn paths(m: &RouteHttpMatch, rewrite: &Field<'_>, grpc: bool) -> Vec<Paths> {
    let (kind, value) = path(m);
    if grpc || kind != PathKind::Prefix {
        let rewrite = if grpc { None } else { rewrite.at("path.exact").str().map(Str::new) };
        return vec![Paths { kind, value, rewrite }];
    }
    let is_disabled = rewrite.at("prefix.defaultPrefix").word(&["ENABLED", "DISABLED"]) == Some("DISABLED");
    let to = rewrite
        .at("prefix.value")
        .str()
        .or((!is_disabled).then_some("/"))
        .filter(|to| *to != value)
        .map(Str::new);
    if value.ends_with('/') || !to.as_ref().is_some_and(|to| to.ends_with('/')) {
        return vec![Paths { kind, value, rewrite: to }];
    }
    // Split into the exact path `/a` and the prefix `/a/`, because rewriting the prefix `/a` to `/` would turn `/a/b` into `//b`.
    let below = Paths { kind, value: format!("{value}/").into(), rewrite: to.clone() };
    vec![Paths { kind: PathKind::Exact, value, rewrite: to }, below]
}

/// The error for a regular expression that would have to be combined with another path condition.
pub(super) struct Inexpressible;

impl Paths {
    /// Narrows this gateway path match to the requests whose rewritten path `route` also matches.
    pub fn within(&self, route: &RouteHttpMatch) -> Result<Option<Self>, Inexpressible> {
        use PathKind::{Exact, Prefix, Regex};
        let (kind, route_path) = path(route);
        let rewritten = self.rewrite.as_ref().unwrap_or(&self.value);
        let is_one_path = self.kind == Exact || (self.kind == Regex && self.rewrite.is_some());
        Ok(match (self.kind, kind) {
            (_, Prefix) if route_path == "/" => Some(self.clone()),
            (Prefix, Regex) if self.value == "/" && self.rewrite.is_none() => {
                Some(Self { kind, value: route_path, rewrite: None })
            }
            (_, Regex) => return Err(Inexpressible),
            (Regex, _) if !is_one_path => return Err(Inexpressible),
            (_, Prefix) if rewritten.starts_with(route_path.as_str()) => Some(self.clone()),
            _ if is_one_path => (*rewritten == route_path).then(|| self.clone()),
            _ => route_path.strip_prefix(rewritten.as_str()).map(|rest| Self {
                kind,
                value: [&self.value, rest].concat().into(),
                rewrite: self.rewrite.as_ref().map(|_| route_path.clone()),
            }),
        })
    }

    /// Builds a match from these paths and the non-path conditions in `conditions`.
    pub fn to_match(&self, conditions: &[&RouteHttpMatch]) -> HttpMatch {
        let matching = match self.kind {
            PathKind::Exact => "exact",
            PathKind::Prefix => "prefix",
            PathKind::Regex => "regex",
        };
        let header = |h: &HeaderMatch| {
            named_match(
                &h.name,
                &[("exact", &h.exact), ("prefix", &h.prefix), ("suffix", &h.suffix), ("regex", &h.regex)],
                h.invert,
            )
        };
        let query = |q: &QueryMatch| named_match(&q.name, &[("exact", &q.exact), ("regex", &q.regex)], false);
        HttpMatch {
            headers: conditions.iter().flat_map(|m| &m.header).map(header).collect(),
            method: conditions.iter().find_map(|m| m.methods.first().cloned()).unwrap_or_default(),
            path: HttpPathMatch {
                matching: matching.into(),
                value: self.value.clone(),
                ..Default::default()
            },
            query: conditions.iter().flat_map(|m| &m.query_param).map(query).collect(),
            ..Default::default()
        }
    }
}
