//! The observed state: Kubernetes objects and config entries.

use super::{
    endpoints::Endpoints,
    keys::{EntryKey, Key, Kind, MeshName, Target},
    object::{Content, Object},
    spec::meta::Labels,
    status::Problem,
};
use crate::crd::Crd;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};
use types::entry::ConfigEntry;

/// The result of a catalog lookup for a Service that has a ready endpoint.
#[derive(Clone, Debug)]
pub enum Instances {
    /// The service has instances, or a config entry sends its requests to another service.
    Found,
    /// The mesh service has no instances. The list holds other service names under which the backend's endpoint is registered.
    Missing(Vec<String>),
}

/// The observed state of Kubernetes and Consul, from which the gateway controller plans its writes.
#[derive(Debug, Default)]
pub struct Snapshot {
    /// The resource kinds that the Kubernetes API server offers.
    pub served: BTreeSet<Kind>,
    /// The objects of all served kinds.
    pub objects: BTreeMap<Key, Arc<Object>>,
    /// The state of the CRDs that an earlier plan listed in `unread_crds`. The caller must read these CRDs after it reads the objects.
    pub crds: BTreeMap<Kind, Crd>,
    /// The config entries of the kinds that the controller writes, in all namespaces.
    pub entries: BTreeMap<EntryKey, ConfigEntry>,
    /// The pods and EndpointSlices, once they have been listed.
    pub endpoints: Option<Endpoints>,
    /// The results of the lookups that an earlier plan requested in `unread_names`: whether the mesh has a config entry or instance with
    /// each name.
    pub mesh_names: BTreeMap<MeshName, bool>,
    /// The results of the catalog lookups that an earlier plan requested in `unread_instances`, by mesh service and endpoint address.
    pub instances: BTreeMap<(MeshName, IpAddr), Instances>,
    /// The error message for each object or config entry whose last write failed.
    pub failures: BTreeMap<Target, String>,
}

impl Snapshot {
    pub(super) fn get(&self, key: &Key) -> Option<&Object> {
        self.objects.get(key).map(Arc::as_ref)
    }

    /// Returns an object's content, or a problem with `reason` if the object is missing or malformed.
    pub(super) fn require<T: Content>(&self, key: &Key, reason: &'static str) -> Result<&T, Problem> {
        let object = self.get(key).ok_or_else(|| Problem::new(reason, format!("{key} does not exist")))?;
        object.content().map_err(|malformed| Problem::malformed(reason, &malformed.message))
    }

    pub(super) fn all(&self, kind: Kind) -> impl Iterator<Item = &Object> {
        let from = self.objects.range(Key::new(kind, "", "")..).map(|(_, object)| object.as_ref());
        from.take_while(move |object| object.key.kind == kind)
    }

    pub(super) fn within<'a>(&'a self, kind: Kind, namespace: &'a str) -> impl Iterator<Item = &'a Object> {
        let from = self.objects.range(Key::new(kind, namespace, "")..).map(|(_, object)| object.as_ref());
        from.take_while(move |object| object.key.kind == kind && object.key.namespace == namespace)
    }

    /// The objects that are not being deleted, the oldest first. The oldest wins a conflict.
    pub(super) fn by_age(&self, kind: Kind) -> Vec<&Object> {
        let mut all: Vec<_> = self.all(kind).filter(|object| !object.metadata.is_terminating()).collect();
        all.sort_by_key(|object| &object.metadata.creation_timestamp);
        all
    }

    pub(super) fn namespace_labels(&self, namespace: &str) -> Option<&Labels> {
        Some(&self.get(&Key::new(Kind::Namespace, "", namespace))?.metadata.labels)
    }
}
