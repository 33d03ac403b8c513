//! Regular expressions in entries. Envoy refuses a route or listener with one that it cannot read, and goes on with the old one.

use super::{Checked, quote};
use pattern::Budget;
use types::{
    Str,
    entry::{EntryBody, HttpMatch, IntentionSource, RouteHttpMatch},
};

/// Largest total size of the regular expressions in one config entry.
const ENTRY_REGEX_SIZE_MAX: u64 = 1_000_000;

pub(super) fn entry_budget() -> Budget {
    Budget::new(ENTRY_REGEX_SIZE_MAX)
}

/// Looks at all of an entry.
pub(crate) fn check(body: &EntryBody) -> Checked {
    match body {
        EntryBody::ServiceIntentions(b) => crate::intentions::admission::check(b),
        EntryBody::ServiceRouter(b) => b.routes.iter().enumerate().try_for_each(|(i, route)| {
            let http = route.matches.as_ref().and_then(|m| m.http.as_ref());
            http.map_or(Ok(()), |http| check_route(&format!("Route[{i}]"), http))
        }),
        EntryBody::HttpRoute(b) => b.rules.iter().enumerate().try_for_each(|(i, rule)| {
            let mut matches = rule.matches.iter().enumerate();
            matches.try_for_each(|(j, m)| check_match(&format!("Rule[{i}], Match[{j}]"), m))
        }),
        _ => Ok(()),
    }
}

fn one(place: impl FnOnce() -> String, regex: &Str) -> Checked {
    pattern::check(regex, &mut Budget::default()).map_err(|why| {
        format!("{} {} is no regular expression that Envoy reads: {why}", place(), quote(regex)).into()
    })
}

/// Looks at the source that stands at this place.
pub(crate) fn check_source(i: usize, source: &IntentionSource) -> Checked {
    for (j, http) in source.permissions.iter().enumerate().filter_map(|(j, p)| Some((j, p.http.as_ref()?))) {
        let place = format!("Sources[{i}].Permissions[{j}].HTTP");
        one(|| format!("{place}.PathRegex"), &http.path_regex)?;
        for (k, header) in http.header.iter().enumerate() {
            one(|| format!("{place}.Header[{k}].Regex"), &header.regex)?;
        }
    }
    Ok(())
}

/// Whether Envoy reads all expressions of a source.
pub(crate) fn is_readable(source: &IntentionSource) -> bool {
    check_source(0, source).is_ok()
}

fn check_route(place: &str, m: &RouteHttpMatch) -> Checked {
    one(|| format!("{place} PathRegex"), &m.path_regex)?;
    for (j, header) in m.header.iter().enumerate() {
        one(|| format!("{place} Header[{j}] Regex"), &header.regex)?;
    }
    m.query_param
        .iter()
        .enumerate()
        .try_for_each(|(j, q)| one(|| format!("{place} QueryParam[{j}] Regex"), &q.regex))
}

fn check_match(place: &str, m: &HttpMatch) -> Checked {
    let is_regex = |matching: &Str| matching == "regex";
    if is_regex(&m.path.matching) {
        one(|| format!("{place}, Path, Value"), &m.path.value)?;
    }
    for (k, header) in m.headers.iter().enumerate().filter(|(_, h)| is_regex(&h.matching)) {
        one(|| format!("{place}, Headers[{k}], Value"), &header.value)?;
    }
    for (k, query) in m.query.iter().enumerate().filter(|(_, q)| is_regex(&q.matching)) {
        one(|| format!("{place}, Query[{k}], Value"), &query.value)?;
    }
    Ok(())
}
