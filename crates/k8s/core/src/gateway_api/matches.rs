//! Translates the matches of HTTPRoutes and GRPCRoutes.

use super::{
    keys::Kind,
    spec::route::{MatchSpec, MatchType, Method, NamedMatch, PathType, RuleSpec},
};
use std::borrow::Cow;
use types::entry::{HttpMatch, HttpNamedMatch, HttpPathMatch};

pub(super) struct Match {
    /// The config entry matches whose union is equivalent to this match.
    pub(super) expanded: Vec<HttpMatch>,
    /// The match as written in the route, which determines precedence. A `PathPrefix` stays one prefix match instead of being expanded.
    pub(super) original: HttpMatch,
}

/// Returns a rule's matches, or a single catch-all if it has none.
pub(super) fn of_rule(rule: &RuleSpec) -> Cow<'_, [MatchSpec]> {
    if rule.matches.is_empty() { vec![MatchSpec::default()].into() } else { Cow::Borrowed(&rule.matches) }
}

pub(super) fn translate(route: Kind, spec: &MatchSpec) -> Result<Match, String> {
    let common = HttpMatch {
        headers: named(&spec.headers)?,
        query: named(&spec.query_params)?,
        ..HttpMatch::default()
    };
    let (paths, ranked) = match (route, &spec.method) {
        (Kind::GRPCRoute, Some(Method::Grpc { r#type, service, method })) => {
            grpc_paths(r#type, service, method)?
        }
        (Kind::GRPCRoute, None) => grpc_paths(&MatchType::Exact, "", "")?,
        (Kind::GRPCRoute, _) | (_, Some(Method::Grpc { .. })) => {
            return Err(format!("method has the wrong type for a {route}"));
        }
        _ => http_paths(spec)?,
    };
    let with_path = |(match_type, value): Path| HttpMatch {
        path: HttpPathMatch { matching: match_type.into(), value: value.into(), ..HttpPathMatch::default() },
        ..common.clone()
    };
    let mut out = Match { expanded: paths.into_iter().map(with_path).collect(), original: with_path(ranked) };
    if let Some(Method::Http(method)) = &spec.method {
        out.original.method = method.clone();
        // Match the method as a header, so that it affects precedence even on a listener without route priorities.
        for matched in &mut out.expanded {
            matched.headers.push(condition("exact", ":method", method));
        }
    }
    Ok(out)
}

/// A condition on a header or query parameter.
pub(super) fn condition(match_type: &str, name: &str, value: &str) -> HttpNamedMatch {
    HttpNamedMatch {
        matching: match_type.into(),
        name: name.into(),
        value: value.into(),
        ..HttpNamedMatch::default()
    }
}

fn named(list: &[NamedMatch]) -> Result<Vec<HttpNamedMatch>, String> {
    let one = |item: &NamedMatch| match &item.r#type {
        MatchType::Exact => Ok(condition("exact", &item.name, &item.value)),
        MatchType::Regex => Ok(condition("regex", &item.name, &item.value)),
        MatchType::Other(other) => Err(format!("match type {other:?} is not supported")),
    };
    list.iter().map(one).collect()
}

/// The `Match` and `Value` of a condition on the path.
type Path = (&'static str, String);

/// Returns the path matches for the config entry, and the path that determines precedence. `PathPrefix` matches whole segments, so `/a`
/// expands to the exact path `/a` and the prefix `/a/`.
fn http_paths(spec: &MatchSpec) -> Result<(Vec<Path>, Path), String> {
    let value = spec.path.value.as_deref().unwrap_or("/");
    let path = match (&spec.path.r#type, value.trim_end_matches('/')) {
        (PathType::Exact, _) => ("exact", value.to_owned()),
        (PathType::Regex, _) => ("regex", value.to_owned()),
        (PathType::Prefix, "") => ("prefix", "/".to_owned()),
        (PathType::Prefix, prefix) => {
            let below = ("prefix", format!("{prefix}/"));
            return Ok((vec![("exact", prefix.to_owned()), below.clone()], below));
        }
        (PathType::Other(other), _) => return Err(format!("path type {other:?} is not supported")),
    };
    Ok((vec![path.clone()], path))
}

/// Like `http_paths`, for a gRPC call, whose path is `/SERVICE/METHOD`.
fn grpc_paths(match_type: &MatchType, service: &str, method: &str) -> Result<(Vec<Path>, Path), String> {
    let path = match (match_type, service, method) {
        (MatchType::Exact, "", "") => ("prefix", "/".to_owned()),
        (MatchType::Exact, _, "") => ("prefix", format!("/{service}/")),
        (MatchType::Exact, "", _) if method.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') => {
            ("regex", format!("/[^/]+/{method}"))
        }
        (MatchType::Exact, "", _) => return Err(format!("{method:?} is not the name of a method")),
        (MatchType::Exact, ..) => ("exact", format!("/{service}/{method}")),
        (MatchType::Regex, ..) => ("regex", format!("/{}/{}", segment(service), segment(method))),
        (MatchType::Other(other), ..) => return Err(format!("method match type {other:?} is not supported")),
    };
    // Choose a stand-in path by which to rank this match. The Gateway API ranks gRPC matches by the length of the service name first, so a
    // match without a service ranks last.
    let ranked = match (path.0, service, method) {
        ("regex", "", _) => ("regex", "/".to_owned()),
        ("regex", _, "") => ("regex", format!("/{service}")),
        ("regex", ..) => ("regex", format!("/{service}/")),
        _ => path.clone(),
    };
    Ok((vec![path], ranked))
}

/// Converts a regular expression for a gRPC service or method into one segment of a path expression.
fn segment(pattern: &str) -> String {
    let inner = pattern.strip_prefix('^').unwrap_or(pattern);
    let inner = inner.strip_suffix('$').filter(|rest| !rest.ends_with('\\')).unwrap_or(inner);
    if pattern.is_empty() { "[^/]+".to_owned() } else { format!("(?:{inner})") }
}
