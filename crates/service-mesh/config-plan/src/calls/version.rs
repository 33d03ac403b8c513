//! The entries before or after a change, indexed for lookups.

use super::intentions::Intentions;
use crate::{
    cluster::{Cluster, Permissions, ServiceId},
    endpoints::Endpoints,
};
use mesh::predict;
use service_config::{View, chain::EntryIndex, is_http};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
};
use types::{
    Str, Tenancy,
    entry::{ConfigEntry, EntryBody, RequestNormalization},
};

pub(super) struct Version<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) entries: &'a [Arc<ConfigEntry>],
    pub(super) index: EntryIndex,
    pub(super) intentions: Intentions<'a>,
    pub(super) endpoints: Endpoints<'a>,
    linked: BTreeMap<ServiceId, BTreeSet<ServiceId>>,
    /// The results of [`Self::extensions`].
    extensions: Mutex<BTreeMap<ServiceId, Str>>,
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
            extensions: Mutex::default(),
        }
    }

    pub(super) fn view(&self, tenancy: &Tenancy) -> View<'_> {
        View::new(&self.index, tenancy)
    }

    /// The extensions of a service's sidecar that may refuse a request, as an opaque string for comparison.
    pub(super) fn extensions(&self, service: &ServiceId) -> Str {
        let describe = || {
            let view = self.view(&service.tenancy);
            let lists = [
                view.proxy_defaults().map(|one| &one.envoy_extensions),
                view.defaults(&service.name).map(|one| &one.envoy_extensions),
            ];
            let is_http = is_http(view.upstream_protocol(&service.name));
            let acts = |one: &&_| {
                !predict::extensions(std::slice::from_ref(*one), &service.tenancy, None, is_http).is_empty()
            };
            let acting = Vec::from_iter(lists.into_iter().flatten().flatten().filter(acts));
            if acting.is_empty() { Str::default() } else { format!("{acting:?}").into() }
        };
        self.extensions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(service.clone())
            .or_insert_with(describe)
            .clone()
    }

    /// The request normalization of each partition that sets one.
    pub(super) fn normalizations(&self) -> BTreeMap<&str, &RequestNormalization> {
        let each = self.entries.iter().filter_map(|entry| {
            let EntryBody::Mesh(mesh) = &entry.body else { return None };
            Some((
                entry.tenancy.partition(),
                mesh.http.as_ref()?.incoming.as_ref()?.request_normalization.as_ref()?,
            ))
        });
        each.collect()
    }

    pub(super) fn gateways_to(&self, service: &ServiceId) -> BTreeSet<&ServiceId> {
        service.with_wildcards().iter().filter_map(|name| self.linked.get(name)).flatten().collect()
    }
}
