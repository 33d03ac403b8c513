//! Hostname patterns: an exact name, `*.suffix`, or `""` for any name.

/// Whether every name that matches `inner` also matches `outer`.
pub(super) fn covers(outer: &str, inner: &str) -> bool {
    outer.is_empty()
        || outer == inner
        || outer.strip_prefix('*').is_some_and(|suffix| inner.ends_with(suffix))
}

/// The patterns that a route with the hostnames `route` serves on a listener.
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

/// A regular expression for the `Host` headers that match a wildcard pattern, or an exact name followed by a port.
pub(super) fn regex<'a>(patterns: impl Iterator<Item = &'a str>) -> String {
    let one = |pattern: &str| match pattern.replace('.', r"\.").split_once('*') {
        Some((_, suffix)) => format!("[^:]+{suffix}(?::[0-9]+)?"),
        None => format!("{}:[0-9]+", pattern.replace('.', r"\.")),
    };
    format!("(?i){}", patterns.map(one).collect::<Vec<_>>().join("|"))
}
