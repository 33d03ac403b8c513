//! Decides which gateway ports order their rules by `Priority`.
//!
//! Priorities need a newer storage format, so they are enabled on a port only when the default order would send a request to the
//! wrong rule. Once enabled, they stay enabled.

use super::{
    entry,
    hostnames::Scope,
    overtaking::{Ranked, is_misordered},
    release::Release,
    snapshot::Snapshot,
};
use mesh::Precedence;
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};
use types::entry::{EntryBody, HttpMatch};

/// Identifies a listener of an `api-gateway` entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port {
    namespace: String,
    gateway: String,
    section: String,
}

impl Port {
    pub(super) fn new(namespace: &str, gateway: &str, section: &str) -> Self {
        Self { namespace: namespace.to_lowercase(), gateway: gateway.to_owned(), section: section.to_owned() }
    }
}

pub(super) struct Order {
    /// The gateway ports whose `http-route` rules are ordered by an explicit `Priority`.
    prioritized: BTreeSet<Port>,
    /// The ports whose listener has `RoutePriorities` set in the `api-gateway` entry.
    enabled: BTreeSet<Port>,
    /// The rules of the ports without priorities, by virtual host.
    rules: BTreeMap<(Port, String), Vec<Ranked>>,
}

/// Returns a rule's `Priority`. It is never 0, so that it can be distinguished from an unset priority.
pub(super) fn priority(specified: Precedence) -> i64 {
    specified.as_priority() + 1
}

impl Order {
    pub(super) fn new(release: &Release, snapshot: &Snapshot, mut prioritized: BTreeSet<Port>) -> Self {
        let (mut flagged, mut with, mut without) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (key, entry) in snapshot.entries.iter().filter(|(_, entry)| release.owns(entry)) {
            for listener in entry::listeners(entry).iter().filter(|listener| listener.route_priorities) {
                flagged.insert(Port::new(&key.namespace, &entry.name, &listener.name));
            }
            if let EntryBody::HttpRoute(route) = &entry.body
                && let Some((rule, parent)) = route.rules.first().zip(route.parents.first())
            {
                let port = Port::new(&key.namespace, &parent.name, &parent.section_name);
                if rule.priority != 0 { &mut with } else { &mut without }.insert(port);
            }
        }
        // Enable `RoutePriorities` on a listener only after all its stored routes have priorities, so that its rule order changes
        // atomically.
        let enabled: BTreeSet<_> = with.difference(&without).chain(&flagged).cloned().collect();
        prioritized.extend(with.into_iter().chain(flagged));
        Self { prioritized, enabled, rules: BTreeMap::new() }
    }

    pub(super) fn is_prioritized(&self, port: &Port) -> bool {
        self.prioritized.contains(port)
    }

    pub(super) fn is_enabled(&self, port: &Port) -> bool {
        self.enabled.contains(port)
    }

    /// Records a rule and its position in its entry, for one hostname.
    pub(super) fn add(
        &mut self,
        port: &Port,
        place: (Rc<str>, usize),
        scope: &Rc<Scope>,
        matched: &HttpMatch,
        specified: Precedence,
    ) {
        if !self.is_prioritized(port) {
            let host = if scope.is_exact() { scope.pattern.clone() } else { String::new() };
            let ranked = Ranked { place, scope: Rc::clone(scope), matched: matched.clone(), specified };
            self.rules.entry((port.clone(), host)).or_default().push(ranked);
        }
    }

    /// Returns the ports that need route priorities but do not have them yet.
    pub(super) fn misordered(&mut self) -> BTreeSet<Port> {
        let mut out = BTreeSet::new();
        for ((port, _), rules) in &mut self.rules {
            if !out.contains(port) && is_misordered(rules) {
                out.insert(port.clone());
            }
        }
        out
    }
}
