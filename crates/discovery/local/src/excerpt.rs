//! A partial copy of the registry for dry-running a write, so that its files can be saved before it takes effect.

use crate::{Key, Registry, SIDECAR_SUFFIX};

impl Registry {
    /// Returns a copy of the registry that has only `check`, `service`, the service's sidecar, and the checks of those two services.
    ///
    /// A write to these rows behaves as on the full registry, except for row limits and the ports assigned to exposed checks. Those ports
    /// are not persisted, so the difference is harmless.
    #[must_use]
    pub fn excerpt(&self, service: Option<&Key>, check: Option<&Key>) -> Self {
        let mut excerpt = Self::new(self.settings.clone());
        excerpt.compared = self.compared;
        let sidecar = service.map(|key| Key::new(&key.tenancy, format!("{}{SIDECAR_SUFFIX}", key.id)));
        let mut checks = Vec::from_iter(check.cloned());
        for (key, entry) in
            service.into_iter().chain(&sidecar).filter_map(|key| self.services.get_key_value(key))
        {
            excerpt.insert_service(key.clone(), entry.clone());
            checks.extend(self.checks_of(key));
        }
        for (key, entry) in checks.iter().filter_map(|key| self.checks.get_key_value(key)) {
            excerpt.insert_check(key.clone(), entry.clone());
        }
        if let Some(range) = self.settings.sidecar_ports.as_ref().filter(|_| service.is_some()) {
            // Start the scan one port early. The lower bound is a `(port, Key)` pair, and no `Key` is guaranteed to sort first.
            let from = self.index.ports.range((i64::from(*range.start()) - 1, Key::from(""))..);
            excerpt
                .index
                .ports
                .extend(from.take_while(|(port, _)| *port <= i64::from(*range.end())).cloned());
        }
        excerpt
    }
}
