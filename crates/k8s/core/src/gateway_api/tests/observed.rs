//! A cluster snapshot kept as JSON so that tests can edit it. It is decoded before each plan, as in the controller.

use crate::{
    crd::Crd,
    gateway_api::{
        self, Endpoints, EntryKey, Instances, Key, Kind, MeshName, Object, Plan, Release, Snapshot, Target,
        decode_entry,
    },
};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

#[derive(Clone, Default)]
pub(super) struct Observed {
    pub(super) served: BTreeSet<Kind>,
    pub(super) objects: BTreeMap<Key, Value>,
    pub(super) crds: BTreeMap<Kind, Crd>,
    pub(super) entries: BTreeMap<EntryKey, Value>,
    pub(super) endpoints: Option<Endpoints>,
    pub(super) mesh_names: BTreeMap<MeshName, bool>,
    pub(super) instances: BTreeMap<(MeshName, IpAddr), Instances>,
    pub(super) failures: BTreeMap<Target, String>,
}

pub(super) fn plan(release: &Release, observed: &Observed, now: &str) -> Plan {
    let Observed { served, objects, crds, entries, endpoints, mesh_names, instances, failures } =
        observed.clone();
    let objects =
        objects.into_iter().map(|(key, json)| (key.clone(), Arc::new(Object::decode(key, json)))).collect();
    let entries = entries.into_iter().map(|(key, json)| (key, decode_entry(&json).unwrap())).collect();
    let snapshot = Snapshot { served, objects, crds, entries, endpoints, mesh_names, instances, failures };
    gateway_api::plan(release, &snapshot, now)
}

pub(super) fn entry_key(entry: &Value) -> EntryKey {
    EntryKey::of(&decode_entry(entry).unwrap())
}

/// Returns the value as a string, or `""`.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the value as an array, or an empty slice.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
