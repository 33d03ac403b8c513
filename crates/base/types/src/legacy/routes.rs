//! Keeps agents of formats 1 and 2 from bypassing an `http-route` that denies requests.
//!
//! These agents drop such a route, so its requests would fall through to the listener's other routes. Those other routes are therefore sent
//! without rules. Agents of format 3 restore the rules from a copy in `Meta`.

use super::entry::with_full_body;
use crate::{
    entry::{ConfigEntry, EntryBody, HttpRoute, HttpRule, ResourceReference},
    names::{Str, Tenancy, fold},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The listeners on which a route denies requests, by gateway. An empty name means all listeners.
#[derive(Default)]
pub struct Guarded(BTreeMap<(Tenancy, Str), BTreeSet<Str>>);

impl Guarded {
    /// Collects the gateway listeners that have a route in `entries` that can deny requests.
    pub fn by<'a>(entries: impl Iterator<Item = &'a Arc<ConfigEntry>>) -> Self {
        let mut out = Self::default();
        for entry in entries {
            let guards = route(entry).filter(|route| route.rules.iter().any(may_deny));
            for parent in guards.iter().flat_map(|route| &route.parents) {
                out.0.entry(gateway(entry, parent)).or_default().insert(parent.section_name.clone());
            }
        }
        out
    }

    /// For agents of formats 1 and 2, clears the rules of every route that shares a listener with a denying route.
    pub fn close(&self, entries: &mut [Arc<ConfigEntry>]) {
        for entry in entries.iter_mut().filter(|entry| self.covers(entry)) {
            let mut closed = with_full_body(entry);
            if let EntryBody::HttpRoute(route) = &mut closed.body {
                route.rules.clear();
            }
            *entry = Arc::new(closed);
        }
    }

    /// Whether an older agent would serve the route `entry` on a listener that also has a route that can deny requests.
    fn covers(&self, entry: &ConfigEntry) -> bool {
        let is_guarded = |parent: &ResourceReference| {
            let section = &parent.section_name;
            let listeners = self.0.get(&gateway(entry, parent));
            listeners.is_some_and(|all| section.is_empty() || all.contains("") || all.contains(section))
        };
        route(entry).is_some_and(|route| route.parents.iter().any(is_guarded)) && {
            let mut fallback = entry.body.clone();
            fallback.restrict_to_released_fields();
            matches!(fallback, EntryBody::HttpRoute(route) if !route.rules.is_empty())
        }
    }
}

fn route(entry: &ConfigEntry) -> Option<&HttpRoute> {
    if let EntryBody::HttpRoute(route) = &entry.body { Some(route) } else { None }
}

fn gateway(route: &ConfigEntry, parent: &ResourceReference) -> (Tenancy, Str) {
    (parent.owner(&route.tenancy), fold(&parent.name))
}

fn may_deny(rule: &HttpRule) -> bool {
    rule.responds() || rule.authenticates()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        codec,
        entry::{DirectResponse, EntryKind, HttpRedirect, JwtFilter},
    };

    fn entry(name: &str, (gateway, listener): (&str, &str), edit: fn(&mut HttpRule)) -> Arc<ConfigEntry> {
        let mut rule = HttpRule { services: vec![Default::default()], ..Default::default() };
        edit(&mut rule);
        let parent =
            ResourceReference { name: gateway.into(), section_name: listener.into(), ..Default::default() };
        let route = HttpRoute { parents: vec![parent], rules: vec![rule], ..Default::default() };
        let body = EntryBody::HttpRoute(Box::new(route));
        Arc::new(ConfigEntry { body, ..ConfigEntry::new(EntryKind::HttpRoute, name) })
    }

    fn closed(guard: &Arc<ConfigEntry>) -> Vec<String> {
        let plain = |name, parent| entry(name, parent, |_| {});
        let whole = [
            plain("same", ("EDGE", "a")),
            plain("all", ("edge", "")),
            plain("other listener", ("edge", "b")),
            plain("other gateway", ("inner", "a")),
            entry("timeout", ("edge", "a"), |rule| rule.filters.policy.retry.per_try_timeout.0 = 1),
        ];
        let mut sent = whole.clone();
        Guarded::by([guard].into_iter()).close(&mut sent);
        let mut names = Vec::new();
        for (sent, whole) in sent.iter().zip(&whole) {
            let unpacked: ConfigEntry = codec::decode(&codec::encode_for(1, sent).unwrap()).unwrap();
            assert_eq!(unpacked, **whole, "format 3 reads the whole route");
            names.extend(route(sent).unwrap().rules.is_empty().then(|| sent.name.to_string()));
        }
        names
    }

    #[test]
    fn a_rule_that_denies_closes_the_routes_of_its_listener() {
        let edits: [fn(&mut HttpRule); 4] = [
            |rule| rule.filters.access = vec![Default::default()],
            |rule| {
                let providers = vec![Default::default()];
                rule.filters.jwt = Some(JwtFilter { providers, ..Default::default() });
            },
            |rule| rule.filters.policy.direct_response = Some(DirectResponse::default()),
            |rule| rule.filters.policy.redirect = Some(HttpRedirect::default()),
        ];
        for edit in edits {
            assert_eq!(closed(&entry("guard", ("edge", "a"), edit)), ["same", "all", "timeout"]);
            assert_eq!(
                closed(&entry("guard", ("edge", ""), edit)),
                ["same", "all", "other listener", "timeout"]
            );
        }
        assert!(closed(&entry("first", ("edge", "a"), |rule| rule.priority = 1)).is_empty());
    }

    #[test]
    fn a_route_in_another_namespace_counts_for_the_gateway_that_it_names() {
        let mut guard = entry("guard", ("edge", "a"), |rule| rule.filters.access = vec![Default::default()]);
        Arc::make_mut(&mut guard).tenancy = Tenancy::new("", "shop");
        assert!(closed(&guard).is_empty());
        let EntryBody::HttpRoute(route) = &mut Arc::make_mut(&mut guard).body else { panic!() };
        route.parents[0].namespace = "default".into();
        assert_eq!(closed(&guard), ["same", "all", "timeout"]);
    }
}
