//! Equivalence classes of requests, by the paths and methods that routes and permissions match on.

use crate::report::Requests;
use mesh::predict::Request;
use std::fmt;
use types::Str;

/// A set of request paths: either one exact path, or the paths under a prefix, less those in more specific sets. The ordering puts a prefix
/// directly before the sets nested under it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Paths {
    pub(super) text: Str,
    pub(super) is_exact: bool,
}

impl Paths {
    /// Returns the set of paths that an exact or prefix match accepts. If both arguments are empty, that is every path.
    pub(super) fn of(exact: &Str, prefix: &Str) -> Self {
        let text = [exact, prefix].into_iter().find(|text| !text.is_empty());
        Self { text: text.cloned().unwrap_or(Str::new_static("/")), is_exact: !exact.is_empty() }
    }

    pub(super) fn all() -> Self {
        Self { text: Str::new_static("/"), is_exact: false }
    }

    fn contains(&self, other: &Self) -> bool {
        if self.is_exact { self == other } else { other.text.starts_with(self.text.as_str()) }
    }

    /// The request that stands for these paths with `method`, which is empty for the methods that no rule names. `None` if no client can
    /// send one.
    pub(super) fn request(&self, method: &str) -> Option<Request> {
        let method = if method.is_empty() { "UNNAMED" } else { method };
        let request =
            if self.is_exact { Request::new(method, &self.text) } else { Request::below(method, &self.text) };
        request.ok().filter(|_| !self.text.contains(['?', '#']))
    }

    /// Replaces the prefix `old` with `new`. Returns `None` if the path does not start with `old`.
    pub(super) fn rewritten(&self, old: &str, new: &str) -> Option<Self> {
        Some(Self { text: [new, self.text.strip_prefix(old)?].concat().into(), ..*self })
    }
}

impl fmt::Display for Paths {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.text, if self.is_exact { "" } else { "*" })
    }
}

/// Merges the sets of requests, by path and method, that have equal results. `rows` must be sorted, and each must hold one result per item
/// of `methods`. `methods[0]` must be `""`, which stands for all unlisted methods.
pub(super) fn merge<'a, T: PartialEq>(
    rows: &'a [(Paths, Vec<T>)],
    methods: &[&str],
) -> Vec<(Requests, &'a T)> {
    let mut distinct: Vec<(&Paths, &[T], Vec<String>)> = Vec::new();
    let mut enclosing = Vec::<usize>::new();
    for (paths, results) in rows {
        enclosing.retain(|at| distinct[*at].0.contains(paths));
        if let Some((_, parent_results, exceptions)) = enclosing.last().map(|at| &mut distinct[*at]) {
            if parent_results == results {
                continue;
            }
            exceptions.push(paths.to_string());
        }
        enclosing.push(distinct.len());
        distinct.push((paths, results, Vec::new()));
    }

    let mut merged = Vec::new();
    for (paths, results, except_paths) in distinct {
        for (at, result) in results.iter().enumerate().filter(|(at, result)| !results[..*at].contains(result))
        {
            let names = |is_same: bool| {
                let selected = methods.iter().zip(results).filter(|(_, other)| (*other == result) == is_same);
                selected.map(|(method, _)| (*method).to_owned()).collect()
            };
            let (methods, except_methods) =
                if at == 0 { (Vec::new(), names(false)) } else { (names(true), Vec::new()) };
            merged.push((
                Requests {
                    path: paths.to_string(),
                    except_paths: except_paths.clone(),
                    methods,
                    except_methods,
                },
                result,
            ));
        }
    }
    merged
}

/// Formats a request set, such as `GET /api* except /api/health`. Returns an empty string for all requests.
pub(super) fn describe(requests: &Requests) -> String {
    let exceptions = [&requests.except_methods[..], &requests.except_paths].concat().join(", ");
    let except = if exceptions.is_empty() { "" } else { " except " };
    match format!("{} {}{except}{exceptions}", requests.methods.join(","), requests.path).trim_start() {
        "/*" => String::new(),
        text => text.to_owned(),
    }
}
