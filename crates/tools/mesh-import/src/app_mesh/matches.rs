//! Converts the match conditions of App Mesh routes and gateway routes.

use crate::object::Field;
use types::entry::{HeaderMatch, QueryMatch, RouteHttpMatch};

const METHODS: [&str; 9] = ["GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH"];

/// Reads the HTTP or gRPC match conditions common to routes and gateway routes.
///
/// The caller must read `port` and `hostname` itself. It must drop the route if any part of `field` is then still unconverted.
pub(super) fn read(field: &Field<'_>, grpc: bool) -> RouteHttpMatch {
    let header = field.get(if grpc { "metadata" } else { "headers" }).items().iter().map(header).collect();
    let mut out = RouteHttpMatch { header, ..Default::default() };
    if grpc {
        match (field.get("serviceName").str(), field.get("methodName").str()) {
            (Some(service), Some(method)) => out.path_exact = format!("/{service}/{method}").into(),
            (Some(service), None) => out.path_prefix = format!("/{service}/").into(),
            (None, Some(_)) => field.get("methodName").lost("it needs a serviceName"),
            (None, None) => {}
        }
        return out;
    }
    let path = |key| {
        field.at(key).parse("a path that starts with /", |path| path.starts_with('/').then(|| path.into()))
    };
    (out.path_prefix, out.path_exact) =
        (path("prefix").unwrap_or_default(), path("path.exact").unwrap_or_default());
    out.path_regex = field.at("path.regex").text();
    out.methods.extend(field.get("method").word(&METHODS).map(Into::into));
    if let Some(scheme) = field.get("scheme").word(&["http", "https"]) {
        out.header.push(HeaderMatch { name: ":scheme".into(), exact: scheme.into(), ..Default::default() });
    }
    for parameter in field.get("queryParameters").items() {
        let (name, exact) = (parameter.get("name").text(), parameter.at("match.exact"));
        let regex = if exact.str() == Some("") { "^$" } else { "" };
        out.query_param.push(QueryMatch {
            name,
            present: !exact.exists(),
            exact: exact.text(),
            regex: regex.into(),
            ..Default::default()
        });
    }
    out
}

fn header(field: &Field<'_>) -> HeaderMatch {
    let (method, range) = (field.get("match"), field.at("match.range"));
    let value = |key| {
        method.get(key).parse("a string that is not empty", |text| (!text.is_empty()).then(|| text.into()))
    };
    let [exact, prefix, suffix, mut regex] =
        ["exact", "prefix", "suffix", "regex"].map(|key| value(key).unwrap_or_default());
    match (range.get("start").i64(), range.get("end").i64()) {
        (Some(start), Some(end)) if start < end => regex = range_regex(start, end - 1).into(),
        _ if range.exists() => range.lost("expected a start below an end"),
        _ => {}
    }
    let (name, invert) = (field.get("name").text(), field.get("invert").bool().unwrap_or(false));
    HeaderMatch {
        name,
        present: method.members().is_empty(),
        exact,
        prefix,
        suffix,
        regex,
        invert,
        ..Default::default()
    }
}

pub(super) fn matches_all(m: &RouteHttpMatch) -> bool {
    m.path_exact.is_empty() && m.path_regex.is_empty() && m.path_prefix.len() <= 1 && conditions(m) == 0
}

/// Returns the number of conditions other than the path.
pub(super) fn conditions(m: &RouteHttpMatch) -> usize {
    m.header.len() + m.query_param.len() + m.methods.len()
}

/// Builds a regular expression for the integers from `low` to `high` as Envoy parses them, with an optional sign and leading zeros.
pub(super) fn range_regex(low: i64, high: i64) -> String {
    let mut signs = Vec::new();
    if high >= 0 {
        signs.push(format!(r"\+?0*({})", unsigned(low.max(0).unsigned_abs(), high.unsigned_abs())));
    }
    if low <= 0 {
        signs.push(format!("-0*({})", unsigned(high.min(0).unsigned_abs(), low.unsigned_abs())));
    }
    signs.join("|")
}

/// Builds a regex for the integers `low..=high` from alternatives such as `12[3-7][0-9]{2}`.
fn unsigned(low: u64, high: u64) -> String {
    let (mut next, end, mut blocks) = (u128::from(low), u128::from(high) + 1, Vec::new());
    while next < end {
        let (mut size, mut free_digits) = (1, 0);
        while next > 0 && next.is_multiple_of(size * 10) && next + size * 10 <= end {
            (size, free_digits) = (size * 10, free_digits + 1);
        }
        let (prefix, first) = (next / size / 10, next / size % 10);
        let count = ((end - next) / size).min(10 - first);
        let prefix = if prefix == 0 { String::new() } else { prefix.to_string() };
        let digit = if count == 1 { first.to_string() } else { format!("[{first}-{}]", first + count - 1) };
        let rest = if free_digits == 0 { String::new() } else { format!("[0-9]{{{free_digits}}}") };
        blocks.push([prefix, digit, rest].concat());
        next += count * size;
    }
    blocks.join("|")
}
