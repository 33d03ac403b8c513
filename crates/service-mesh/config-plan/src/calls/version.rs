//! The entries before or after a change, indexed for lookups.

use super::intentions::Intentions;
use crate::{
    cluster::{Cluster, Permissions, ServiceId},
    endpoints::Endpoints,
};
use service_config::{View, chain::EntryIndex};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use types::{Tenancy, entry::ConfigEntry};

pub(super) struct Version<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) entries: &'a [Arc<ConfigEntry>],
    pub(super) index: EntryIndex,
    pub(super) intentions: Intentions<'a>,
    pub(super) endpoints: Endpoints<'a>,
    linked: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
}

impl<'a> Version<'a> {
    pub(super) fn new(
        cluster: &'a Cluster,
        entries: &'a [Arc<ConfigEntry>],
        permissions: &'a dyn Permissions,
    ) -> Self {
        let index = EntryIndex::new(entries);
        let intentions = Intentions::new(cluster, entries, &index, permissions);
        Self {
            cluster,
            entries,
            index,
            intentions,
            endpoints: Endpoints::new(cluster, entries),
            linked: cluster.terminating_gateways(entries),
        }
    }

    pub(super) fn view(&self, tenancy: &Tenancy) -> View<'_> {
        View::new(&self.index, tenancy)
    }

    pub(super) fn gateways_to(&self, service: &ServiceId) -> BTreeSet<&ServiceId> {
        service.with_wildcards().iter().filter_map(|name| self.linked.get(name)).flatten().collect()
    }
}
