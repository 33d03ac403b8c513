//! Precedence among API gateway rules that match the same request.

use types::entry::HttpMatch;

/// The rank of a route match. The highest rank wins, and a tie goes to the earlier rule.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Precedence {
    priority: i64,
    hostname: usize,
    exact_path: bool,
    path_length: usize,
    method: bool,
    headers: usize,
    query: usize,
}

/// The rank of an exact hostname, which exceeds the length of any wildcard hostname.
const EXACT_HOSTNAME: usize = 999;

impl Precedence {
    /// Ranks an `http-route` match by priority and then in Consul's order, which ignores the method.
    pub fn of_entry(priority: i64, m: &HttpMatch) -> Self {
        Self {
            priority,
            exact_path: m.path.matching == "exact",
            path_length: m.path.value.len(),
            headers: m.headers.len(),
            query: m.query.len(),
            ..Self::default()
        }
    }

    /// Ranks a match in Gateway API order. `hostname` is exact, a wildcard or empty, and a prefix match means `PathPrefix`.
    pub fn of_gateway_api(hostname: &str, m: &HttpMatch) -> Self {
        let is_exact = !hostname.is_empty() && !hostname.starts_with('*');
        let path =
            if m.path.matching == "prefix" { m.path.value.trim_end_matches('/') } else { &m.path.value };
        Self {
            hostname: if is_exact { EXACT_HOSTNAME } else { hostname.len() },
            path_length: path.len(),
            method: !m.method.is_empty(),
            ..Self::of_entry(0, m)
        }
    }

    /// Encodes this Gateway API rank as a rule's `Priority`, by concatenating the criteria as fixed-width decimal fields. The value does
    /// not depend on other rules, so each route can be written on its own.
    pub fn as_priority(self) -> i64 {
        let criteria = [
            (self.hostname, 1000),
            (self.exact_path.into(), 10),
            (self.path_length, 10_000),
            (self.method.into(), 10),
            (self.headers, 100),
            (self.query, 100),
        ];
        let append = |high: i64, (value, base): (usize, i64)| {
            high * base + i64::try_from(value).unwrap_or(i64::MAX).min(base - 1)
        };
        criteria.into_iter().fold(0, append)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(path: &str, method: &str, headers: usize, query: usize) -> HttpMatch {
        let mut m = HttpMatch { method: method.into(), ..HttpMatch::default() };
        let (matching, value) = path.split_once(' ').unwrap();
        (m.path.matching, m.path.value) = (matching.into(), value.into());
        m.headers.resize(headers, Default::default());
        m.query.resize(query, Default::default());
        m
    }

    #[test]
    fn priorities_keep_the_order_of_the_gateway_api() {
        let descending = [
            ("a.b", rule("prefix /", "", 0, 0)),
            ("*.long.example", rule("prefix /", "", 0, 0)),
            ("*.example", rule("prefix /", "", 0, 0)),
            ("", rule("exact /a", "", 0, 0)),
            ("", rule("prefix /abc", "", 0, 0)),
            ("", rule("prefix /a", "GET", 0, 0)),
            ("", rule("prefix /a/", "", 16, 0)),
            ("", rule("prefix /a", "", 1, 0)),
            ("", rule("prefix /a", "", 0, 16)),
            ("", rule("prefix /", "GET", 16, 16)),
        ];
        let ranks = descending.map(|(hostname, m)| Precedence::of_gateway_api(hostname, &m));
        assert!(ranks.is_sorted_by(|a, b| a > b), "{ranks:?}");
        assert!(ranks.map(Precedence::as_priority).is_sorted_by(|a, b| a > b));
    }

    #[test]
    fn an_entry_is_ordered_by_priority_and_not_by_method() {
        let of = |priority, m| Precedence::of_entry(priority, &m);
        assert!(of(1, rule("prefix /", "", 0, 0)) > of(0, rule("exact /a", "GET", 1, 1)));
        assert_eq!(of(0, rule("prefix /a", "GET", 0, 0)), of(0, rule("prefix /a", "", 0, 0)));
    }
}
