//! Finds routes and permissions that an earlier rule shadows. Regexes are compared only as text, so there are false negatives but no false
//! positives.

use super::{Linter, Problem};
use types::{
    Str,
    entry::{EntryBody, HeaderMatch, IntentionPermission, Route, RouteHttpMatch},
};

impl Linter<'_> {
    #[expect(clippy::wildcard_enum_match_arm, reason = "only these kinds have ordered rules")]
    pub(super) fn shadowing(&mut self) {
        match &self.entry.body {
            EntryBody::ServiceRouter(router) => self.hidden("Routes", &router.routes, route_covers),
            EntryBody::ServiceIntentions(body) => {
                for source in body.sources.iter().chain(&body.dry_run_sources) {
                    // Identify the source by name: sources are sorted by precedence, so an index would not match the file.
                    let list = format!("Sources[{}].Permissions", source.name);
                    self.hidden(&list, &source.permissions, permission_covers);
                }
            }
            _ => {}
        }
    }

    fn hidden<T>(&mut self, list: &str, rules: &[T], covers: impl Fn(&T, &T) -> bool) {
        for (i, rule) in rules.iter().enumerate() {
            if let Some(earlier) = rules.iter().take(i).position(|earlier| covers(earlier, rule)) {
                let message = format!("{list}[{earlier}] comes first and matches all its requests");
                self.add(Problem::Unreachable, &format!("{list}[{i}]"), message);
            }
        }
    }
}

fn route_covers(a: &Route, b: &Route) -> bool {
    let (no_match, no_http) = (Default::default(), RouteHttpMatch::default());
    let [a, b] = [a, b].map(|route| route.matches.as_ref().unwrap_or(&no_match));
    let callers =
        a.callers.is_empty() || (!b.callers.is_empty() && b.callers.iter().all(|c| a.callers.contains(c)));
    let [a, b] = [a, b].map(|m| m.http.as_ref().unwrap_or(&no_http));
    let [path_a, path_b] =
        [a, b].map(|m| Path::new([&m.path_exact, &m.path_prefix, &m.path_regex], m.case_insensitive));
    callers
        && path_a.covers(path_b)
        && methods_cover(&a.methods, &b.methods)
        && a.header.iter().all(|a| b.header.iter().any(|b| header_covers(a, b)))
        && a.query_param
            .iter()
            .all(|a| b.query_param.iter().any(|b| a == b || (a.present && a.name == b.name)))
}

fn permission_covers(a: &IntentionPermission, b: &IntentionPermission) -> bool {
    let conditions = (a.jwt.is_none() || a.jwt == b.jwt)
        && (a.conditions == Default::default() || a.conditions == b.conditions)
        && a.not.iter().all(|not| b.not.contains(not));
    let no_http = Default::default();
    let [a, b] = [a, b].map(|permission| permission.http.as_ref().unwrap_or(&no_http));
    let [path_a, path_b] = [a, b].map(|m| Path::new([&m.path_exact, &m.path_prefix, &m.path_regex], false));
    conditions
        && path_a.covers(path_b)
        && methods_cover(&a.methods, &b.methods)
        && a.header.iter().all(|header| b.header.contains(header))
}

fn methods_cover(a: &[Str], b: &[Str]) -> bool {
    a.is_empty() || (!b.is_empty() && b.iter().all(|method| a.contains(method)))
}

fn header_covers(a: &HeaderMatch, b: &HeaderMatch) -> bool {
    let start = if b.exact.is_empty() { &b.prefix } else { &b.exact };
    let wider = a.present || (!a.prefix.is_empty() && start.starts_with(a.prefix.as_str()));
    let same = (a.present, &a.exact, &a.prefix, &a.suffix, &a.regex, a.invert)
        == (b.present, &b.exact, &b.prefix, &b.suffix, &b.regex, b.invert);
    a.name.eq_ignore_ascii_case(&b.name) && (same || (wider && !a.invert && !b.invert))
}

#[derive(Clone, Copy)]
enum Path<'a> {
    Text { text: &'a str, exact: bool, ignore_case: bool },
    Regex(&'a str),
}

impl<'a> Path<'a> {
    fn new([exact, prefix, regex]: [&'a Str; 3], ignore_case: bool) -> Self {
        match (exact.as_str(), prefix.as_str(), regex.as_str()) {
            ("", "" | "/", "" | ".*" | "/.*") => Self::Text { text: "", exact: false, ignore_case: true },
            ("", text, "") => Self::Text { text, exact: false, ignore_case },
            (text, _, "") => Self::Text { text, exact: true, ignore_case },
            (_, _, regex) => Self::Regex(regex),
        }
    }

    fn covers(self, other: Self) -> bool {
        match (self, other) {
            (Self::Text { text: "", .. }, _) => true,
            (
                Self::Text { text, exact, ignore_case },
                Self::Text { text: b, exact: b_exact, ignore_case: b_any_case },
            ) => {
                let start = b.get(..text.len()).unwrap_or_default();
                let starts =
                    if ignore_case { start.eq_ignore_ascii_case(text) } else { !b_any_case && start == text };
                starts && (!exact || (b_exact && b.len() == text.len()))
            }
            (Self::Regex(a), Self::Regex(b)) => a == b,
            (Self::Text { .. }, Self::Regex(_)) | (Self::Regex(_), Self::Text { .. }) => false,
        }
    }
}
