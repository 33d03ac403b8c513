//! Hostname patterns: an exact name, `*.suffix`, or `""` for any name.

use super::matches::condition;
use std::collections::BTreeSet;
use types::entry::HttpNamedMatch;

/// Whether every name that matches `inner` also matches `outer`.
pub(super) fn covers(outer: &str, inner: &str) -> bool {
    outer.is_empty()
        || outer == inner
        || outer.strip_prefix('*').is_some_and(|suffix| inner.ends_with(suffix))
}

/// Intersects a listener's hostname with a route's hostnames, giving the patterns that the route serves on that listener.
pub(super) fn intersect<'a>(listener: &'a str, route: &[&'a str]) -> Vec<&'a str> {
    if route.is_empty() {
        return vec![listener];
    }
    let narrower = |host: &&'a str| match covers(listener, host) {
        true => Some(*host),
        false => covers(host, listener).then_some(listener),
    };
    route.iter().filter_map(narrower).collect()
}

/// The hostnames that one hostname pattern of a route serves on a port.
pub(super) struct Scope {
    pub(super) pattern: String,
    /// Hostnames that belong to more specific listeners, and that this route therefore must not serve.
    excluded: BTreeSet<String>,
}

impl Scope {
    /// Returns the set of hosts that match `pattern` but no more specific hostname in `listeners`, the listeners on the same port.
    pub(super) fn new<'a>(pattern: &str, listeners: impl Iterator<Item = &'a str>) -> Self {
        let narrower = listeners.filter(|other| *other != pattern && covers(pattern, other));
        Self { pattern: pattern.to_owned(), excluded: narrower.map(str::to_owned).collect() }
    }

    pub(super) fn is_exact(&self) -> bool {
        !self.pattern.is_empty() && !self.pattern.starts_with('*')
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let includes = |outer: &Self, inner: &Self| {
            covers(&outer.pattern, &inner.pattern)
                && !outer.excluded.iter().any(|name| covers(name, &inner.pattern))
        };
        includes(self, other) || includes(other, self)
    }

    /// Returns header conditions that limit a match to this scope's hostnames, for an entry without `Hostnames`.
    pub(super) fn conditions(&self) -> Vec<HttpNamedMatch> {
        let mut out = Vec::new();
        if self.pattern.starts_with('*') {
            let value = format!("(?i){}(?::[0-9]+)?", regex(&self.pattern));
            out.push(condition("regex", ":authority", &value));
        }
        // Exclude each hostname with its own match condition, because one combined regex could exceed the size limit.
        for name in &self.excluded {
            if !self.excluded.iter().any(|wider| wider != name && covers(wider, name)) {
                // Also exclude the name in any letter case, with a trailing dot or with a port.
                let value = format!(r"(?i){}\.?(?::.*)?", regex(name));
                out.push(HttpNamedMatch { invert: true, ..condition("regex", ":authority", &value) });
            }
        }
        out
    }
}

fn regex(pattern: &str) -> String {
    pattern.replace('.', r"\.").replace('*', "[^:]+")
}
