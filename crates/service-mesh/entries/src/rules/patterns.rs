//! Validates regular expressions in entries. Envoy rejects a route or listener with an invalid regex and keeps its old version.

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

pub(crate) fn one(budget: &mut Budget, field_path: impl FnOnce() -> String, regex: &Str) -> Checked {
    budget.lend(|budget| pattern::check(regex, budget)).map_err(|why| {
        format!("{} {} is not a valid RE2 regular expression: {why}", field_path(), quote(regex)).into()
    })
}

pub(crate) fn has_valid_regexes(source: &IntentionSource) -> bool {
    let permissions = source.permissions.iter();
    let matches =
        permissions.flat_map(|p| p.http.iter().chain(p.not.iter().filter_map(|not| not.http.as_ref())));
    let mut all = matches.flat_map(|http| http.header.iter().map(|h| &h.regex).chain([&http.path_regex]));
    all.all(|regex| check_stored(regex).is_ok())
}

/// Validates a stored regex, which may predate the size limit. It applies a looser limit: roughly the size at which RE2 runs out of memory.
pub(crate) fn check_stored(regex: &str) -> Result<(), pattern::Error> {
    pattern::check(regex, &mut Budget::new(3 * pattern::SIZE_MAX))
}

fn check_route(budget: &mut Budget, field_path: &str, m: &RouteHttpMatch) -> Checked {
    one(budget, || format!("{field_path} PathRegex"), &m.path_regex)?;
    for (j, header) in m.header.iter().enumerate() {
        one(budget, || format!("{field_path} Header[{j}] Regex"), &header.regex)?;
    }
    m.query_param
        .iter()
        .enumerate()
        .try_for_each(|(j, q)| one(budget, || format!("{field_path} QueryParam[{j}] Regex"), &q.regex))
}

fn check_match(budget: &mut Budget, field_path: &str, m: &HttpMatch) -> Checked {
    let is_regex = |matching: &Str| matching == "regex";
    if is_regex(&m.path.matching) {
        one(budget, || format!("{field_path}, Path, Value"), &m.path.value)?;
    }
    for (k, header) in m.headers.iter().enumerate().filter(|(_, h)| is_regex(&h.matching)) {
        one(budget, || format!("{field_path}, Headers[{k}], Value"), &header.value)?;
    }
    for (k, query) in m.query.iter().enumerate().filter(|(_, q)| is_regex(&q.matching)) {
        one(budget, || format!("{field_path}, Query[{k}], Value"), &query.value)?;
    }
    Ok(())
}
