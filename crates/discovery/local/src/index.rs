//! Secondary indexes, so that changing one service stays cheap on an agent with thousands.

use crate::{CheckEntry, Key, Registry, ServiceEntry};
use std::collections::{BTreeMap, BTreeSet};

/// Services whose health may have changed.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Touched {
    /// A node check changed, which affects every service.
    pub all: bool,
    /// Services that were added or removed, or whose checks changed.
    pub services: BTreeSet<Key>,
}

impl Touched {
    pub(crate) fn check(&mut self, key: &Key, entry: &CheckEntry) {
        match service_of(key, entry) {
            Some(service) => {
                self.services.insert(service);
            }
            None => self.all |= !entry.is_alias(),
        }
    }
}

#[derive(Clone, Default, Debug)]
pub(crate) struct Index {
    /// Check keys by service; node checks are under `None`.
    checks: BTreeMap<Option<Key>, BTreeSet<Key>>,
    /// Services by port.
    pub ports: BTreeSet<(i64, Key)>,
    /// The services that still need to be synced to the catalog.
    pub pending_services: BTreeSet<Key>,
    /// The checks that still need to be synced to the catalog.
    pub pending_checks: BTreeSet<Key>,
    pub touched: Touched,
}

fn service_of(key: &Key, entry: &CheckEntry) -> Option<Key> {
    (!entry.row.service_id.is_empty()).then(|| Key::new(&key.tenancy, &entry.row.service_id))
}

impl CheckEntry {
    /// Whether this is an alias check.
    pub fn is_alias(&self) -> bool {
        self.definition.as_ref().is_some_and(|d| !d.alias_service.is_empty() || !d.alias_node.is_empty())
    }
}

impl Registry {
    /// The checks of a service and of the node, in key order.
    pub fn checks_affecting(&self, service: &Key) -> impl Iterator<Item = (&Key, &CheckEntry)> {
        let owners = [None, Some(service.clone())];
        let keys: BTreeSet<&Key> =
            owners.iter().filter_map(|owner| self.index.checks.get(owner)).flatten().collect();
        keys.into_iter().filter_map(|key| self.checks.get_key_value(key))
    }

    /// Returns the services whose health may have changed since the last call.
    pub fn take_touched(&mut self) -> Touched {
        std::mem::take(&mut self.index.touched)
    }

    pub(crate) fn checks_of(&self, service: &Key) -> Vec<Key> {
        self.index.checks.get(&Some(service.clone())).into_iter().flatten().cloned().collect()
    }

    pub(crate) fn insert_service(&mut self, key: Key, entry: ServiceEntry) -> Option<ServiceEntry> {
        let old = self.remove_service(&key);
        self.index.ports.insert((entry.row.port, key.clone()));
        self.index.touched.services.insert(key.clone());
        if !entry.sync.in_sync {
            self.index.pending_services.insert(key.clone());
        }
        self.services.insert(key, entry);
        old
    }

    pub(crate) fn remove_service(&mut self, key: &Key) -> Option<ServiceEntry> {
        let entry = self.services.remove(key)?;
        self.index.ports.remove(&(entry.row.port, key.clone()));
        self.index.touched.services.insert(key.clone());
        self.index.pending_services.remove(key);
        Some(entry)
    }

    /// Adds a check whose key is not in use.
    pub(crate) fn insert_check(&mut self, key: Key, entry: CheckEntry) {
        self.index.checks.entry(service_of(&key, &entry)).or_default().insert(key.clone());
        self.index.touched.check(&key, &entry);
        if !entry.sync.in_sync {
            self.index.pending_checks.insert(key.clone());
        }
        self.checks.insert(key, entry);
    }

    pub(crate) fn remove_check(&mut self, key: &Key) -> Option<CheckEntry> {
        let entry = self.checks.remove(key)?;
        let service = service_of(key, &entry);
        if self.index.checks.get_mut(&service).is_some_and(|keys| keys.remove(key) && keys.is_empty()) {
            self.index.checks.remove(&service);
        }
        self.index.touched.check(key, &entry);
        self.index.pending_checks.remove(key);
        Some(entry)
    }

    /// Rebuilds `pending_services` and `pending_checks` from the `in_sync` flags, after those were changed in bulk.
    pub(crate) fn find_pending(&mut self) {
        let services = self.services.iter().filter(|(_, s)| !s.sync.in_sync);
        self.index.pending_services = services.map(|(key, _)| key.clone()).collect();
        let checks = self.checks.iter().filter(|(_, c)| !c.sync.in_sync);
        self.index.pending_checks = checks.map(|(key, _)| key.clone()).collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{key, put, registry, service, ttl};
    use types::definition::ServiceDefinition;

    #[test]
    fn a_check_result_touches_its_service_and_a_node_check_touches_all() {
        let mut r = registry();
        for name in ["web", "db"] {
            put(&mut r, &ServiceDefinition { checks: vec![ttl(name)], ..service(name, name) });
        }
        r.take_touched();
        r.update_check(&key("web"), "passing", "", 0, 0.0);
        assert_eq!(r.take_touched(), Touched { all: false, services: [key("web")].into() });
        r.update_check(&key("web"), "passing", "", 0, 0.0);
        assert_eq!(r.take_touched(), Touched::default());
        // Registering the check under `db` moves it away from `web`, so both services count as touched.
        put(&mut r, &ServiceDefinition { checks: vec![ttl("web")], ..service("db", "db") });
        assert_eq!(r.take_touched().services, [key("db"), key("web")].into());
        assert_eq!(r.checks_of(&key("web")), []);
        r.node_maintenance(true, "", &Default::default(), 0);
        assert!(r.take_touched().all);
        assert_eq!(r.checks_affecting(&key("db")).count(), 3);
    }
}
