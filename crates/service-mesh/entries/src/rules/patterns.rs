//! Regular expressions in entries. Envoy refuses a route or listener with one that it cannot read, and goes on with the old one.

use crate::refusal::{Checked, quote};
use pattern::Budget;
use types::{
    Str,
    entry::{EntryBody, HttpMatch, IntentionSource, RouteHttpMatch},
};

/// Largest total size of the regular expressions in one config entry.
const ENTRY_REGEX_SIZE_MAX: u64 = 1_000_000;

pub(crate) fn entry_budget() -> Budget {
    Budget::new(ENTRY_REGEX_SIZE_MAX)
}

/// Looks at all of an entry.
pub(crate) fn check(body: &EntryBody) -> Checked {
    let budget = &mut entry_budget();
    match body {
        EntryBody::ServiceIntentions(b) => crate::intentions::admission::check(budget, b),
        EntryBody::ServiceRouter(b) => b.routes.iter().enumerate().try_for_each(|(i, route)| {
            let http = route.matches.as_ref().and_then(|m| m.http.as_ref());
            http.map_or(Ok(()), |http| check_route(budget, &format!("Route[{i}]"), http))
        }),
        EntryBody::HttpRoute(b) => b.rules.iter().enumerate().try_for_each(|(i, rule)| {
            let mut matches = rule.matches.iter().enumerate();
            matches.try_for_each(|(j, m)| check_match(budget, &format!("Rule[{i}], Match[{j}]"), m))
        }),
        _ => Ok(()),
    }
}

/// Checks one expression.
pub(crate) fn one(budget: &mut Budget, place: impl FnOnce() -> String, regex: &Str) -> Checked {
    budget.lend(|budget| pattern::check(regex, budget)).map_err(|why| {
        format!("{} {} is no regular expression that Envoy reads: {why}", place(), quote(regex)).into()
    })
}

/// Whether Envoy reads all expressions of a source.
pub(crate) fn is_readable(source: &IntentionSource) -> bool {
    let permissions = source.permissions.iter();
    let matches =
        permissions.flat_map(|p| p.http.iter().chain(p.not.iter().filter_map(|not| not.http.as_ref())));
    let mut all = matches.flat_map(|http| http.header.iter().map(|h| &h.regex).chain([&http.path_regex]));
    all.all(|regex| check_stored(regex).is_ok())
}

/// Checks an expression that may predate the size limit, against roughly the size at which RE2 runs out of memory.
pub(crate) fn check_stored(regex: &str) -> Result<(), pattern::Error> {
    pattern::check(regex, &mut Budget::new(3 * pattern::SIZE_MAX))
}

fn check_route(budget: &mut Budget, place: &str, m: &RouteHttpMatch) -> Checked {
    one(budget, || format!("{place} PathRegex"), &m.path_regex)?;
    for (j, header) in m.header.iter().enumerate() {
        one(budget, || format!("{place} Header[{j}] Regex"), &header.regex)?;
    }
    m.query_param
        .iter()
        .enumerate()
        .try_for_each(|(j, q)| one(budget, || format!("{place} QueryParam[{j}] Regex"), &q.regex))
}

fn check_match(budget: &mut Budget, place: &str, m: &HttpMatch) -> Checked {
    let is_regex = |matching: &Str| matching == "regex";
    if is_regex(&m.path.matching) {
        one(budget, || format!("{place}, Path, Value"), &m.path.value)?;
    }
    for (k, header) in m.headers.iter().enumerate().filter(|(_, h)| is_regex(&h.matching)) {
        one(budget, || format!("{place}, Headers[{k}], Value"), &header.value)?;
    }
    for (k, query) in m.query.iter().enumerate().filter(|(_, q)| is_regex(&q.matching)) {
        one(budget, || format!("{place}, Query[{k}], Value"), &query.value)?;
    }
    Ok(())
}
