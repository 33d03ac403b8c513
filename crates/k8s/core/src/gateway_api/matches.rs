//! Translates the matches of HTTPRoutes and GRPCRoutes.

use super::snapshot::{Kind, items, text};
use serde_json::{Value, json};
use types::entry::{HttpMatch, HttpNamedMatch};

/// One match of a route.
pub(super) struct Match {
    /// The entry's matches that together have its meaning.
    pub(super) expanded: Vec<Value>,
    /// What decides its precedence. A prefix stands for `PathPrefix`.
    pub(super) original: HttpMatch,
}

/// A rule without matches has one that matches everything.
pub(super) fn of_rule(rule: &Value) -> &[Value] {
    match items(&rule["matches"]) {
        [] => &[Value::Null],
        given => given,
    }
}

pub(super) fn path_type(spec: &Value) -> &str {
    spec["path"]["type"].as_str().unwrap_or("PathPrefix")
}

pub(super) fn translate(route: Kind, spec: &Value) -> Result<Match, String> {
    let (mut headers, query) = (named(&spec["headers"])?, named(&spec["queryParams"])?);
    let (paths, (how, ranked)) = if route == Kind::GRPCRoute { grpc_paths(spec)? } else { http_paths(spec)? };
    let mut original =
        typed(&json!({ "Path": { "Match": how, "Value": ranked }, "Headers": headers, "Query": query }));
    if let Some(method) = spec["method"].as_str() {
        original.method = method.into();
        // As a header, the method counts also on a listener without priorities.
        headers.push(json!({ "Match": "exact", "Name": ":method", "Value": method }));
    }
    let whole =
        |(how, path)| json!({ "Path": { "Match": how, "Value": path }, "Headers": headers, "Query": query });
    Ok(Match { expanded: paths.into_iter().map(whole).collect(), original })
}

fn named(list: &Value) -> Result<Vec<Value>, String> {
    let one = |item: &Value| {
        let how = match item["type"].as_str().unwrap_or("Exact") {
            "Exact" => "exact",
            "RegularExpression" => "regex",
            other => return Err(format!("match type {other:?} is not supported")),
        };
        Ok(json!({ "Match": how, "Name": item["name"], "Value": item["value"] }))
    };
    items(list).iter().map(one).collect()
}

/// The `Match` and `Value` of a condition on the path.
type Path = (&'static str, String);

/// The entry's paths, and the one that ranks them. A `PathPrefix` matches whole segments, so `/a` is exactly `/a`, or the
/// prefix `/a/`.
fn http_paths(spec: &Value) -> Result<(Vec<Path>, Path), String> {
    let value = spec["path"]["value"].as_str().unwrap_or("/");
    let path = match (path_type(spec), value.trim_end_matches('/')) {
        ("Exact", _) => ("exact", value.to_owned()),
        ("RegularExpression", _) => ("regex", value.to_owned()),
        ("PathPrefix", "") => ("prefix", "/".to_owned()),
        ("PathPrefix", prefix) => {
            let below = ("prefix", format!("{prefix}/"));
            return Ok((vec![("exact", prefix.to_owned()), below.clone()], below));
        }
        (other, _) => return Err(format!("path type {other:?} is not supported")),
    };
    Ok((vec![path.clone()], path))
}

/// The same for a call, whose path is `/SERVICE/METHOD`.
fn grpc_paths(spec: &Value) -> Result<(Vec<Path>, Path), String> {
    let (service, method) = (text(&spec["method"]["service"]), text(&spec["method"]["method"]));
    let path = match (spec["method"]["type"].as_str().unwrap_or("Exact"), service, method) {
        ("Exact", "", "") => ("prefix", "/".to_owned()),
        ("Exact", _, "") => ("prefix", format!("/{service}/")),
        ("Exact", "", _) if method.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') => {
            ("regex", format!("/[^/]+/{method}"))
        }
        ("Exact", "", _) => return Err(format!("{method:?} is not the name of a method")),
        ("Exact", ..) => ("exact", format!("/{service}/{method}")),
        ("RegularExpression", ..) => ("regex", format!("/{}/{}", segment(service), segment(method))),
        (other, ..) => return Err(format!("method match type {other:?} is not supported")),
    };
    // The length of the service counts first, so a method alone ranks below every service.
    let ranked = match (path.0, service, method) {
        ("regex", "", _) => ("regex", "/".to_owned()),
        ("regex", _, "") => ("regex", format!("/{service}")),
        ("regex", ..) => ("regex", format!("/{service}/")),
        _ => path.clone(),
    };
    Ok((vec![path], ranked))
}

/// A regular expression for a whole service or method, as part of one for the path.
fn segment(pattern: &str) -> String {
    let inner = pattern.strip_prefix('^').unwrap_or(pattern);
    let inner = inner.strip_suffix('$').filter(|rest| !rest.ends_with('\\')).unwrap_or(inner);
    if pattern.is_empty() { "[^/]+".to_owned() } else { format!("(?:{inner})") }
}

/// A match of an entry that this controller has made.
pub(super) fn typed(matched: &Value) -> HttpMatch {
    let one = |item: &Value| HttpNamedMatch {
        matching: text(&item["Match"]).into(),
        name: text(&item["Name"]).into(),
        value: text(&item["Value"]).into(),
        invert: item["Invert"] == true,
        ..HttpNamedMatch::default()
    };
    let list = |key: &str| items(&matched[key]).iter().map(one).collect();
    let mut out = HttpMatch { headers: list("Headers"), query: list("Query"), ..HttpMatch::default() };
    let path = &matched["Path"];
    (out.path.matching, out.path.value) = (text(&path["Match"]).into(), text(&path["Value"]).into());
    out.path.case_insensitive = path["CaseInsensitive"] == true;
    out
}
