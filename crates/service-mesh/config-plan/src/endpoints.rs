//! The instances of each service that mesh traffic can reach, regardless of health.

use crate::cluster::{Cluster, ServiceId};
use filter::Filter;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};
use types::{Str, entry::ConfigEntry, record::CheckServiceNode};

pub(crate) struct Endpoints<'a> {
    rows: BTreeMap<ServiceId, Vec<&'a CheckServiceNode>>,
    /// Caches filter results, since many routes may target the same subset.
    has_subset: Mutex<BTreeMap<(ServiceId, Str), bool>>,
}

impl<'a> Endpoints<'a> {
    pub(crate) fn new(cluster: &'a Cluster, entries: &[Arc<ConfigEntry>]) -> Self {
        let linked = cluster.terminating_gateways(entries);
        let mut rows = BTreeMap::<_, Vec<_>>::new();
        for row in &cluster.instances {
            let own = ServiceId::new(&row.service.tenancy, &row.service.service);
            let is_linked = own.with_wildcards().iter().any(|name| linked.contains_key(name));
            if let Some(service) = ServiceId::in_mesh(&row.service).or_else(|| is_linked.then_some(own)) {
                rows.entry(service).or_default().push(row);
            }
        }
        Self { rows, has_subset: Mutex::default() }
    }

    /// Whether none of a service's instances has a sidecar or is Connect-native.
    pub(crate) fn is_only_outside(&self, service: &ServiceId) -> bool {
        self.rows.get(service).into_iter().flatten().all(|row| ServiceId::in_mesh(&row.service).is_none())
    }

    /// Whether any instance matches a subset filter. An empty filter matches all instances.
    pub(crate) fn has(&self, service: &ServiceId, filter: &Str) -> bool {
        let Some(rows) = self.rows.get(service) else { return false };
        let search = || {
            Filter::<CheckServiceNode>::compile(filter)
                .is_ok_and(|filter| rows.iter().any(|row| filter.matches(row)))
        };
        let mut known = self.has_subset.lock().unwrap_or_else(PoisonError::into_inner);
        filter.is_empty() || *known.entry((service.clone(), filter.clone())).or_insert_with(search)
    }
}
