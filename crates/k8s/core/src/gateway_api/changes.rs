//! Computes the changes from the observed state to the desired state.

use super::{
    backends::Backends,
    entry, failing,
    keys::{ENTRY_KINDS, EntryKey, Key, Kind, Target},
    manifest,
    object::Object,
    order::Order,
    release::{OWNER_META, RELEASE_ANNOTATION, Release},
    snapshot::Snapshot,
    sources::{self, Hold, Sources},
};
use serde_json::Value;
use std::collections::BTreeSet;
use types::{Tenancy, entry::ConfigEntry, record::Map};

/// A planned write to a Kubernetes object or a config entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Creates an object that is not in the snapshot. If it already exists, add it to the snapshot and plan again.
    Create(Key, Value),
    /// Applies an object that the controller owns.
    Update(Key, Value),
    /// Deletes the object with this UID.
    Delete(Key, String),
    /// Writes an entry with a check-and-set on this `ModifyIndex`, which is 0 for a new entry.
    PutEntry(EntryKey, Box<ConfigEntry>, u64),
    /// Deletes an entry with a check-and-set on this `ModifyIndex`.
    DeleteEntry(EntryKey, u64),
}

impl Change {
    /// Returns the object or entry that the change affects.
    pub fn target(&self) -> Target {
        match self {
            Self::Create(key, _) | Self::Update(key, _) | Self::Delete(key, _) => Target::Object(key.clone()),
            Self::PutEntry(key, ..) | Self::DeleteEntry(key, _) => Target::Entry(key.clone()),
        }
    }
}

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

    pub(super) fn keep(&mut self, key: Key) {
        self.objects.insert(key);
    }

    pub(super) fn keep_entry(&mut self, key: EntryKey) {
        self.entries.insert(key);
    }

    /// Adds an object to the desired state. Returns the error if the object's last write failed. The caller must have checked that no other
    /// owner has an object with this key.
    pub(super) fn object(&mut self, key: Key, object: Value) -> Option<String> {
        match self.snapshot.objects.get(&key) {
            None => self.writes.push(Change::Create(key.clone(), object)),
            Some(found)
                if found.manifest.as_ref().is_some_and(|found| manifest::contains(found, &object)) => {}
            Some(_) => self.writes.push(Change::Update(key.clone(), object)),
        }
        self.keep(key.clone());
        self.snapshot.failures.get(&Target::Object(key.clone())).map(|error| format!("{key}: {error}"))
    }

    /// Adds a desired config entry derived from `source` and `dependencies`. Returns the stored entry if it is up to date.
    pub(super) fn entry(
        &mut self,
        source: &Key,
        dependencies: &[Key],
        mut entry: ConfigEntry,
    ) -> Result<&'a ConfigEntry, String> {
        entry.tenancy = Tenancy::new(&self.release.partition, entry.tenancy.namespace());
        let base_meta = [
            ("external-source", "kubernetes"),
            ("k8s-namespace", &source.namespace),
            ("k8s-name", &source.name),
            (OWNER_META, &self.release.owner),
        ];
        let mut meta = Map::from(base_meta.map(|(name, value)| (name.into(), value.into())));
        for key in dependencies.iter().chain([source]) {
            sources::record(&mut meta, self.snapshot, key);
        }
        meta.append(&mut entry.meta);
        self.put(ConfigEntry { meta, ..entry })
    }

    fn put(&mut self, entry: ConfigEntry) -> Result<&'a ConfigEntry, String> {
        let key = EntryKey::of(&entry);
        let hash = entry::prepared(entry.clone()).map_err(|refusal| refusal.to_string())?.hash;
        let stored = self.snapshot.entries.get(&key);
        if stored.is_some_and(|stored| !self.release.owns(stored)) {
            return Err(format!("{key} exists and was not written by this release"));
        }
        let is_new = self.entries.insert(key.clone());
        if let Some(stored) = stored.filter(|stored| stored.hash == hash) {
            return Ok(stored);
        }
        if is_new {
            self.writes.push(Change::PutEntry(
                key.clone(),
                Box::new(entry),
                stored.map_or(0, |stored| stored.index.modify),
            ));
        }
        let failure = self.snapshot.failures.get(&Target::Entry(key.clone()));
        Err(format!("{key}: {}", failure.map_or("not written yet", String::as_str)))
    }

    /// Returns the error if the last write of an entry failed. The stored entry may then lack newly added access restrictions.
    pub(super) fn failure(&self, key: &EntryKey) -> Option<String> {
        self.snapshot.failures.get(&Target::Entry(key.clone())).map(|error| format!("{key}: {error}"))
    }

    /// Returns the deletions of stale entries, and the keys of the stale entries that must be kept.
    pub(super) fn stale_entries(&mut self) -> (Vec<Change>, Vec<EntryKey>) {
        let (mut deletions, mut kept) = (Vec::new(), Vec::new());
        for (key, entry) in &self.snapshot.entries {
            if !self.release.owns(entry) || self.entries.contains(key) {
                continue;
            }
            match self.sources.hold_on(entry) {
                Some(Hold::Frozen) => {}
                Some(Hold::Closed) if self.close(key, entry) => {}
                _ if self.sources.keeps(entry) => kept.push(key.clone()),
                _ => deletions.push(Change::DeleteEntry(key.clone(), entry.index.modify)),
            }
        }
        (deletions, kept)
    }

    /// Rewrites a stored entry to deny all requests. Returns false if the servers rejected the rewrite, so that the entry must be
    /// deleted instead.
    fn close(&mut self, key: &EntryKey, stored: &ConfigEntry) -> bool {
        let Some(body) = failing::entry(&stored.body) else { return true };
        if self.failure(key).is_some() {
            return false;
        }
        // Ignore the error: the status already reports the root cause, the malformed object.
        drop(self.put(ConfigEntry { body, hash: 0, index: Default::default(), ..stored.clone() }));
        self.entries.contains(key)
    }

    /// Whether `object` belongs to an existing Gateway that no longer needs it. The objects of a deleted Gateway are left to the Kubernetes
    /// garbage collector, which honours `--cascade=orphan`.
    fn is_stale(&self, object: &Object) -> bool {
        let metadata = &object.metadata;
        let mut owners = metadata.owner_references.iter().filter_map(|owner| {
            self.snapshot.get(&Key::new(Kind::Gateway, &object.key.namespace, &owner.name))
        });
        let is_active_owner = |gateway: &Object| {
            metadata.is_owned_by(&gateway.metadata)
                && !gateway.metadata.is_terminating()
                && !self.sources.is_held(&gateway.key)
        };
        !self.objects.contains(&object.key)
            && metadata.annotation(RELEASE_ANNOTATION) == Some(&self.release.name)
            && !metadata.is_terminating()
            && owners.any(is_active_owner)
    }

    /// Returns all changes in the order in which to apply them. Config entries come before Kubernetes objects, because an entry can revoke
    /// access. Entry writes come before entry deletions.
    pub(super) fn changes(mut self, deletions: Vec<Change>) -> Vec<Change> {
        let mut changes = std::mem::take(&mut self.writes);
        changes.extend(deletions);
        let owned = Kind::OWNED.into_iter().flat_map(|kind| self.snapshot.all(kind));
        let stale = owned.filter(|object| self.is_stale(object));
        changes.extend(stale.map(|object| Change::Delete(object.key.clone(), object.metadata.uid.clone())));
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
