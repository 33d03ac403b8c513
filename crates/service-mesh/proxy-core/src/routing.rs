//! Chooses the virtual host and the route of a request.

use crate::{
    head::{Head, split_port},
    rate_limit::Limiters,
};
use proxy_plan::{
    NamedMatch, PathMatch, RouteMatch, RouteTable, Str, ValueMatch,
    access::{HeaderLookup, header_matches},
};
use std::{
    borrow::Cow,
    collections::{BTreeSet, HashMap},
};

/// The index of a virtual host in its table, and of a route within the host.
pub type Position = (usize, usize);

/// A route table's virtual hosts indexed by domain, and the state of its rate limits.
#[derive(Default)]
pub struct Router {
    exact: HashMap<Str, usize>,
    suffixes: Wildcards,
    prefixes: Wildcards,
    any: Option<usize>,
    pub(crate) limiters: Limiters,
}

#[derive(Default)]
struct Wildcards {
    hosts: HashMap<Str, usize>,
    lengths: BTreeSet<usize>,
}

impl Wildcards {
    fn insert(&mut self, fixed: &str, host: usize) {
        self.hosts.entry(fixed.into()).or_insert(host);
        self.lengths.insert(fixed.len());
    }

    /// Finds the longest matching wildcard domain. `*` matches at least one character.
    fn find<'a>(&self, name: &str, part: impl Fn(usize) -> Option<&'a str>) -> Option<usize> {
        self.lengths.range(..name.len()).rev().find_map(|length| self.hosts.get(part(*length)?).copied())
    }
}

impl Router {
    /// Indexes the domains of a table.
    pub fn new(table: &RouteTable) -> Self {
        let mut out = Self::default();
        for (at, host) in table.hosts.iter().enumerate() {
            for domain in host.domains.iter().map(|domain| domain.to_ascii_lowercase()) {
                match (domain.strip_prefix('*'), domain.strip_suffix('*')) {
                    (Some(""), _) => drop(out.any.get_or_insert(at)),
                    (Some(suffix), _) => out.suffixes.insert(suffix, at),
                    (_, Some(prefix)) => out.prefixes.insert(prefix, at),
                    _ => drop(out.exact.entry(domain.into()).or_insert(at)),
                }
            }
        }
        out
    }

    /// Selects the virtual host for a request. `table` must be the table that this router was built from.
    pub fn host(&self, table: &RouteTable, head: &Head) -> Option<usize> {
        if self.exact.is_empty() && self.suffixes.hosts.is_empty() && self.prefixes.hosts.is_empty() {
            return self.any;
        }
        let authority = head.authority();
        let name = &if table.ignore_port { split_port(authority).0 } else { authority }.to_ascii_lowercase();
        (self.exact.get(name.as_str()).copied())
            .or_else(|| self.suffixes.find(name, |length| name.get(name.len() - length..)))
            .or_else(|| self.prefixes.find(name, |length| name.get(..length)))
            .or(self.any)
    }
}

/// Whether a request meets all conditions of a route.
pub fn is_match(wanted: &RouteMatch, head: &Head) -> bool {
    has_path(wanted, head)
        && wanted.headers.iter().all(|header| has_header(header, head))
        && wanted.query.iter().all(|parameter| has_parameter(parameter, head))
}

/// Whether a request meets a route's condition on a header.
pub fn has_header(wanted: &NamedMatch, head: &Head) -> bool {
    holds(wanted, head)
}

/// Whether a request meets a route's condition on a query parameter.
pub fn has_parameter(wanted: &NamedMatch, head: &Head) -> bool {
    holds(wanted, &Parameters(head))
}

/// Whether a request meets a route's condition on the path.
pub fn has_path(wanted: &RouteMatch, head: &Head) -> bool {
    let path = head.target.path();
    let equal = |a: &str, b: &str| if wanted.ignore_case { a.eq_ignore_ascii_case(b) } else { a == b };
    match &wanted.path {
        PathMatch::Prefix(prefix) => path.get(..prefix.len()).is_some_and(|start| equal(start, prefix)),
        PathMatch::Exact(exact) => equal(path, exact),
        PathMatch::Regex(pattern) => pattern.is_match(path),
    }
}

/// The first value of each query parameter.
struct Parameters<'a>(&'a Head);

impl HeaderLookup for Parameters<'_> {
    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.0.parameter(name).map(Cow::Borrowed)
    }
}

fn holds(wanted: &NamedMatch, fields: &dyn HeaderLookup) -> bool {
    let test = |found: &str| match &wanted.value {
        ValueMatch::Present => Some(true),
        ValueMatch::Text(text) => text.matches(found),
        ValueMatch::OneOf(values) => Some(values.iter().any(|value| value == found)),
    };
    let test = (wanted.value != ValueMatch::Present).then_some(test);
    header_matches(fields, &wanted.name, test, wanted.invert) == Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{head, plan};
    use serde_json::json;

    #[test]
    fn names_precede_suffixes_and_those_precede_prefixes() {
        let hosts = ["*", "A.b.c", "*.c", "*.b.c", "x.*"].map(|domain| json!({ "domains": [domain] }));
        let table: RouteTable = plan(json!({ "hosts": hosts, "ignore_port": true }));
        let find = |host| Router::new(&table).host(&table, &head("GET /", &[("host", host)]));
        assert_eq!(["a.B.c:80", "x.b.c", "x.c", "x.d", "x.", "d"].map(find), [1, 3, 2, 4, 0, 0].map(Some));
    }

    #[test]
    fn repeated_headers_match_joined_or_singly_and_a_missing_one_has_no_value() {
        let request = head("GET /A?q=1&q=2&r", &[("x", "a"), ("x", "b")]);
        let exact = |name, value, invert| json!([{ "name": name, "value": { "Text": { "Exact": [value, false] } }, "invert": invert }]);
        for (wanted, expected) in [
            (json!({ "headers": exact("X", "a,b", false) }), true),
            (json!({ "headers": exact("x", "b", false) }), true),
            (json!({ "headers": exact("x", "b", true) }), false),
            (json!({ "headers": exact("x", "c", true) }), true),
            (json!({ "headers": exact("y", "a", true) }), false),
            (json!({ "headers": [{ "name": "y", "invert": true }], "query": [{ "name": "r" }] }), true),
            (json!({ "query": exact("q", "2", false) }), false),
            (json!({ "path": { "Exact": "/a" } }), false),
            (json!({ "path": { "Exact": "/a" }, "ignore_case": true }), true),
        ] {
            assert_eq!(is_match(&plan(wanted.clone()), &request), expected, "{wanted}");
        }
    }
}
