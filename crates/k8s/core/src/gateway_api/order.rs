//! Decides which ports of gateways order their rules by `Priority`.
//!
//! Priorities need a newer storage format, so a port gets them only once the order of plain entries would send a request to
//! the wrong rule. It then keeps them.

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

/// A listener of a gateway's entry.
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
    /// The ports whose rules are written with priorities.
    prioritized: BTreeSet<Port>,
    /// Those whose listener is written with `RoutePriorities`.
    enabled: BTreeSet<Port>,
    /// The rules of all other ports, by virtual host.
    rules: BTreeMap<(Port, String), Vec<Ranked>>,
}

/// The `Priority` of a rule. It is never 0, so a stored rule shows whether it has one.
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
        // The listener changes last, so that the whole port changes at once.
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

    /// Records the rule at a position of an entry, for one of its hostnames.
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

    /// The ports that lack priorities although they need them.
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
