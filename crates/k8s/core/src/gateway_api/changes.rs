//! The difference between what should exist and what does.

use super::{
    backends::Backends,
    class::{RELEASE_ANNOTATION, Release},
    order::Order,
    snapshot::{
        ENTRY_KINDS, EntryKey, Key, Kind, Snapshot, Target, fields, is_terminating, items, text,
        without_nulls,
    },
    sources::{self, Sources},
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// The config entry metadata that names the release and cluster that wrote the entry.
pub const OWNER_META: &str = "k8s-gateway-controller";
/// The annotation that holds the [`digest`] of an object as it was last applied.
pub(super) const DIGEST_ANNOTATION: &str = "gateway.consul.hashicorp.com/digest";

/// One write.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Creates an object that is not in the snapshot. If it exists after all, add it and plan again.
    Create(Key, Value),
    /// Applies an object that the controller owns.
    Update(Key, Value),
    /// Deletes the object with this UID.
    Delete(Key, String),
    /// Writes an entry if its `ModifyIndex` is still this one, which is 0 for a new entry.
    PutEntry(EntryKey, Value, u64),
    /// Deletes an entry if its `ModifyIndex` is still this one.
    DeleteEntry(EntryKey, u64),
}

impl Change {
    /// What it writes.
    pub fn target(&self) -> Target {
        match self {
            Self::Create(key, _) | Self::Update(key, _) | Self::Delete(key, _) => Target::Object(key.clone()),
            Self::PutEntry(key, ..) | Self::DeleteEntry(key, _) => Target::Entry(key.clone()),
        }
    }
}

/// What should exist.
pub(super) struct Desired<'a> {
    pub(super) release: &'a Release,
    pub(super) snapshot: &'a Snapshot,
    pub(super) sources: Sources<'a>,
    pub(super) backends: Backends<'a>,
    pub(super) order: Order,
    objects: BTreeSet<Key>,
    entries: BTreeSet<EntryKey>,
    writes: Vec<Change>,
}

impl<'a> Desired<'a> {
    pub(super) fn new(release: &'a Release, snapshot: &'a Snapshot, order: Order) -> Self {
        Self {
            release,
            snapshot,
            sources: Sources::new(snapshot),
            backends: Backends::new(release, snapshot),
            order,
            objects: BTreeSet::new(),
            entries: BTreeSet::new(),
            writes: Vec::new(),
        }
    }

    /// Leaves an object as it is.
    pub(super) fn keep(&mut self, key: Key) {
        self.objects.insert(key);
    }

    /// Leaves a stored entry as it is.
    pub(super) fn keep_entry(&mut self, key: EntryKey) {
        self.entries.insert(key);
    }

    /// Wants an object, which the caller has found to be absent or its own. Returns the error of its latest write.
    pub(super) fn object(&mut self, kind: Kind, object: Value) -> Option<String> {
        let mut object = without_nulls(object);
        let key = Key::of(kind, &object);
        // The digest reveals fields that are no longer wanted, and the comparison reveals edits.
        object["metadata"]["annotations"][DIGEST_ANNOTATION] = digest(&object).into();
        match self.snapshot.objects.get(&key) {
            None => self.writes.push(Change::Create(key.clone(), object)),
            Some(found) if contains(found, &object) => {}
            Some(_) => self.writes.push(Change::Update(key.clone(), object)),
        }
        self.keep(key.clone());
        self.snapshot.failures.get(&Target::Object(key.clone())).map(|error| format!("{key}: {error}"))
    }

    /// Wants a config entry on behalf of the object `source`, which also `needs` other objects. Returns the stored entry once
    /// that is up to date.
    pub(super) fn entry(
        &mut self,
        source: &Key,
        needs: &[Key],
        namespace: &str,
        entry: Value,
    ) -> Result<&'a Value, String> {
        let mut entry = without_nulls(entry);
        entry["Namespace"] = namespace.into();
        entry["Partition"] = self.release.partition.as_str().into();
        let given = entry["Meta"].take();
        entry["Meta"] = json!({
            "external-source": "kubernetes",
            "k8s-namespace": source.namespace,
            "k8s-name": source.name,
            OWNER_META: self.release.owner,
        });
        for key in needs.iter().chain([source]) {
            sources::record(&mut entry["Meta"], self.snapshot, key);
        }
        fields(&given).for_each(|(name, value)| entry["Meta"][name] = value.clone());
        let key = EntryKey::of(&entry);
        let hash = entries::read(&entry).map_err(|refusal| refusal.to_string())?.hash;
        let stored = self.snapshot.entries.get(&key);
        if stored.is_some_and(|stored| !self.release.owns(stored)) {
            return Err(format!("{key} exists and was not written by this release"));
        }
        let is_new = self.entries.insert(key.clone());
        if let Some(stored) = stored.filter(|stored| stored["Hash"] == hash) {
            return Ok(stored);
        }
        if is_new {
            self.writes.push(Change::PutEntry(key.clone(), entry, stored.map_or(0, modify_index)));
        }
        let failure = self.snapshot.failures.get(&Target::Entry(key.clone()));
        Err(format!("{key}: {}", failure.map_or("not written yet", String::as_str)))
    }

    /// The error of the latest write of an entry. What was to guard requests is then not in effect.
    pub(super) fn failure(&self, kind: &str, namespace: &str, name: &str) -> Option<String> {
        let key = EntryKey::of(&json!({ "Kind": kind, "Namespace": namespace, "Name": name }));
        self.snapshot.failures.get(&Target::Entry(key.clone())).map(|error| format!("{key}: {error}"))
    }

    /// The deletions of the entries that are no longer wanted, and the entries that stay nevertheless.
    pub(super) fn stale_entries(&mut self) -> (Vec<Change>, Vec<EntryKey>) {
        let (mut deletions, mut kept) = (Vec::new(), Vec::new());
        for (key, entry) in &self.snapshot.entries {
            if !self.release.owns(entry) || self.entries.contains(key) {
                continue;
            }
            match self.sources.keeps(key, entry) {
                true => kept.push(key.clone()),
                false => deletions.push(Change::DeleteEntry(key.clone(), modify_index(entry))),
            }
        }
        (deletions, kept)
    }

    /// Entries come first, because they withdraw access. Each new one is written before an old one is deleted.
    pub(super) fn changes(self, deletions: Vec<Change>) -> Vec<Change> {
        let mut changes = self.writes;
        changes.extend(deletions);
        for kind in [Kind::Deployment, Kind::Service, Kind::Secret, Kind::ServiceAccount] {
            for (key, object) in self.snapshot.all(kind).filter(|(key, _)| !self.objects.contains(key)) {
                // The objects of a deleted Gateway are left to the garbage collector, which honours `--cascade=orphan`.
                let has_live_owner = items(&object["metadata"]["ownerReferences"]).iter().any(|owner| {
                    let gateway = self.snapshot.objects.get(&key.target(Kind::Gateway, owner));
                    gateway.is_some_and(|gateway| !is_terminating(gateway) && is_owned_by(object, gateway))
                });
                let is_ours = object["metadata"]["annotations"][RELEASE_ANNOTATION] == self.release.name;
                if is_ours && has_live_owner && !is_terminating(object) {
                    changes.push(Change::Delete(key.clone(), text(&object["metadata"]["uid"]).to_owned()));
                }
            }
        }
        let rank = |key: &EntryKey| ENTRY_KINDS.iter().position(|kind| *kind == key.kind).unwrap_or(0);
        changes.sort_by_key(|change| match change {
            Change::PutEntry(key, ..) => (0, rank(key)),
            Change::DeleteEntry(key, _) => (1, ENTRY_KINDS.len() - rank(key)),
            Change::Create(key, _) | Change::Update(key, _) => (2, key.kind as usize),
            Change::Delete(..) => (3, 0),
        });
        changes
    }
}

fn modify_index(entry: &Value) -> u64 {
    entry["ModifyIndex"].as_u64().unwrap_or(0)
}

pub(super) fn is_owned_by(object: &Value, owner: &Value) -> bool {
    items(&object["metadata"]["ownerReferences"]).iter().any(|item| item["uid"] == owner["metadata"]["uid"])
}

/// Sixteen hexadecimal digits that depend on `value`.
pub(super) fn digest(value: &Value) -> String {
    Sha256::digest(value.to_string()).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// Whether `found` has everything in `wanted`. The API server adds defaults, and omits what is empty.
fn contains(found: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => fields.iter().all(|(name, value)| contains(&found[name], value)),
        Value::Array(list) => list.iter().all(|value| items(found).iter().any(|item| contains(item, value))),
        _ => found == wanted,
    }
}
