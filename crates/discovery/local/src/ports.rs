//! Automatic ports of sidecars. A sidecar keeps its port across registrations, reloads and restarts.

use crate::{Key, LocalError, PersistedPorts, Registry, SIDECAR_SUFFIX, Source};
use std::collections::{BTreeMap, BTreeSet};
use types::{Str, definition::ServiceDefinition};

fn key_of(service: &ServiceDefinition, suffix: &str) -> Key {
    let id = if service.id.is_empty() { &service.name } else { &service.id };
    Key::new(&service.tenancy, format!("{id}{suffix}"))
}

fn upstream_ports(service: &ServiceDefinition) -> impl Iterator<Item = i64> {
    service.proxy.iter().flat_map(|proxy| &proxy.upstreams).map(|upstream| upstream.local_bind_port)
}

impl Registry {
    /// Returns the sidecar's current port, or else the lowest port used by neither a service nor the sidecar's upstreams.
    pub(crate) fn sidecar_port(&self, key: &Key, sidecar: &ServiceDefinition) -> Result<i64, LocalError> {
        if let Some(old) = self.services.get(key)
            && old.row.port != 0
        {
            return Ok(old.row.port);
        }
        let upstreams: BTreeSet<i64> = upstream_ports(sidecar).collect();
        let mut used = self.index.ports.iter().map(|(port, _)| *port).peekable();
        let is_free = |port: &i64| {
            while used.next_if(|used| used < port).is_some() {}
            used.peek() != Some(port) && !upstreams.contains(port)
        };
        self.sidecar_range().find(is_free).ok_or_else(|| self.no_port())
    }

    fn sidecar_range(&self) -> impl Iterator<Item = i64> {
        self.settings.sidecar_ports.clone().into_iter().flatten().map(i64::from)
    }

    fn no_port(&self) -> LocalError {
        LocalError::Internal(match &self.settings.sidecar_ports {
            None => {
                Str::new_static("no port provided for sidecar_service and auto-assignment disabled in config")
            }
            Some(range) => Str::from(format!(
                "no port provided for sidecar_service and none left in the configured range [{}, {}]",
                range.start(),
                range.end()
            )),
        })
    }

    /// The ports of the sidecars that are defined in configuration files.
    pub fn file_sidecar_ports(&self) -> PersistedPorts {
        let sidecars = self.services.iter().filter(|(_, s)| s.source == Source::File && s.is_sidecar);
        PersistedPorts { ports: sidecars.map(|(key, s)| (key.clone(), s.row.port)).collect() }
    }

    /// Assigns missing sidecar ports in file definitions. A sidecar keeps its previous port, unless that port is out of range or claimed by
    /// another definition. The other sidecars get the lowest free ports in file order.
    ///
    /// At startup the registry is empty, so `saved` supplies the last run's ports, and `restoring` the ports of persisted API
    /// registrations.
    ///
    /// # Errors
    /// No port is left. Returns the service's position and the error.
    pub fn assign_sidecar_ports(
        &self,
        services: &mut [ServiceDefinition],
        saved: &PersistedPorts,
        restoring: &[(Key, i64)],
    ) -> Result<(), (usize, LocalError)> {
        let mut previous: BTreeMap<Key, i64> = saved.ports.iter().chain(restoring).cloned().collect();
        let mut of_api: BTreeMap<Key, i64> = restoring.iter().cloned().collect();
        for (key, service) in &self.services {
            previous.insert(key.clone(), service.row.port);
            if service.source == Source::Api {
                of_api.insert(key.clone(), service.row.port);
            }
        }
        let (mut taken, mut automatic) = (BTreeSet::new(), Vec::new());
        for (position, service) in services.iter_mut().enumerate() {
            of_api.remove(&key_of(service, ""));
            taken.extend(upstream_ports(service).chain([service.port]));
            let key = key_of(service, SIDECAR_SUFFIX);
            let Some(sidecar) = &mut service.sidecar else { continue };
            of_api.remove(&key);
            taken.extend(upstream_ports(sidecar).chain([sidecar.port]));
            if sidecar.port == 0 && sidecar.socket_path.is_empty() {
                automatic.push((key, position, &mut sidecar.port));
            }
        }
        taken.extend(of_api.into_values());
        let mut free: BTreeSet<i64> = self.sidecar_range().filter(|port| !taken.contains(port)).collect();
        let mut assigned = BTreeMap::new();
        for (key, ..) in &automatic {
            if let Some(port) = previous.get(key).and_then(|port| free.take(port)) {
                assigned.insert(key.clone(), port);
            }
        }
        for (key, position, port) in automatic {
            let found = assigned.get(&key).copied().or_else(|| free.pop_first());
            *port = found.ok_or_else(|| (position, self.no_port()))?;
            assigned.insert(key, *port);
        }
        Ok(())
    }
}
