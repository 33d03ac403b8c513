//! The export resources of the `multicluster.v2` API.
//!
//! The partition's `exported-services` config entry alone decides what is exported, so writing a resource adds its services to that entry.
//! A resource is deleted once all of its services have been removed from the entry.

use crate::{
    codec::{self, extensible},
    entry::{ConfigEntry, EntryBody, EntryKind, ExportConsumer, ExportedService, ExportedServices},
    hash::fnv1a,
    legacy::export_resources::{self as legacy, DamagedResources},
    names::{ANY, DEFAULT, Str, Tenancy, fold},
    record::Map,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Maximum combined size of a partition's export resources, in bytes of JSON.
pub const RESOURCES_BYTES_MAX: usize = 24 << 10;

/// The scope of an export resource.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ResourceKind {
    /// Named services of a namespace.
    Services,
    /// All services of a namespace.
    Namespace,
    /// All services of the partition.
    Partition,
}

impl ResourceKind {
    /// The kind that a path segment names.
    pub fn parse(segment: &str) -> Option<Self> {
        [Self::Services, Self::Namespace, Self::Partition]
            .into_iter()
            .find(|kind| kind.as_str().eq_ignore_ascii_case(segment))
    }

    /// Returns the kind's name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Services => "ExportedServices",
            Self::Namespace => "NamespaceExportedServices",
            Self::Partition => "PartitionExportedServices",
        }
    }
}

/// Identifies a resource in its partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct ResourceId {
    /// The scope of the export.
    pub kind: ResourceKind,
    /// The resource's namespace; `*` for [`ResourceKind::Partition`].
    pub namespace: Str,
    /// Resource name.
    pub name: Str,
}

/// A consumer of exported services.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Consumer {
    /// A peer.
    Peer(Str),
    /// Another partition.
    Partition(Str),
    /// The members of a sameness group.
    SamenessGroup(Str),
}

impl Consumer {
    fn in_entry(&self) -> ExportConsumer {
        let none = ExportConsumer::default();
        match self.clone() {
            Self::Peer(peer) => ExportConsumer { peer, ..none },
            Self::Partition(partition) => ExportConsumer { partition, ..none },
            Self::SamenessGroup(sameness_group) => ExportConsumer { sameness_group, ..none },
        }
    }
}

extensible! {
    /// A resource of the multicluster API, which exports services to peers or other partitions.
    #[derive(Clone, PartialEq, Eq, Debug)]
    pub struct ExportResource {
        /// Identifies the resource in its partition.
        pub id: ResourceId,
        /// Unique ID, stable until the resource is deleted.
        pub uid: Str,
        /// The resource's version, which increases with each write.
        pub version: u64,
        /// The client's metadata.
        pub metadata: Map,
        /// Names of the services, for [`ResourceKind::Services`].
        pub services: Vec<Str>,
        /// Consumers of the services.
        pub consumers: Vec<Consumer>,
    }
}

impl ExportResource {
    /// Returns the items that this resource adds to the `exported-services` entry.
    pub fn items(&self) -> Vec<ExportedService> {
        let consumers: Vec<_> = self.consumers.iter().map(Consumer::in_entry).collect();
        let names = match self.id.kind {
            _ if consumers.is_empty() => Vec::new(),
            ResourceKind::Services => self.services.clone(),
            ResourceKind::Namespace | ResourceKind::Partition => vec![Str::new_static(ANY)],
        };
        let namespace = if self.id.namespace == DEFAULT { Str::default() } else { self.id.namespace.clone() };
        let item = |name| ExportedService {
            name,
            namespace: namespace.clone(),
            consumers: consumers.clone(),
            ..Default::default()
        };
        names.into_iter().map(item).collect()
    }
}

/// A write to the exported-services resources of a partition.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ExportCommand {
    /// The partition.
    pub partition: Str,
    /// The change.
    pub change: ExportChange,
    /// The version that the client expects the stored resource to have (check-and-set). Empty matches any version.
    pub version: Str,
}

impl ExportCommand {
    /// Returns the tenancy of the partition's `exported-services` entry.
    pub fn tenancy(&self) -> Tenancy {
        Tenancy::new(&self.partition, "")
    }
}

/// The change of an [`ExportCommand`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ExportChange {
    /// Stores a resource with a new version. When it replaces a resource, the UID is preserved.
    Set(ExportResource),
    /// Removes a resource, if it exists.
    Delete(ResourceId),
    /// Migrates resources stored by format 3 into the resource table, without other changes.
    Convert,
}

/// The result of an [`ExportCommand`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ExportOutcome {
    /// The resource as it was stored.
    Stored(Arc<ExportResource>),
    /// The resource was removed.
    Deleted,
    /// No resource had to change.
    Unchanged,
    /// The write was rejected because its expected version differs from the stored resource's.
    Conflict,
    /// The resources would exceed [`RESOURCES_BYTES_MAX`].
    TooLarge,
    /// The write failed after retries, because the `exported-services` entry kept changing concurrently.
    Contended,
}

/// The stored export state of one partition.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct StoredExports {
    /// The partition's `exported-services` entry.
    pub entry: Option<Arc<ConfigEntry>>,
    /// The partition's stored export resources. If empty, they may instead be embedded in the config entry's `Meta`, as in format 3.
    pub rows: Vec<Arc<ExportResource>>,
}

/// A partition's export resources, together with its `exported-services` entry.
#[derive(Clone, Debug)]
pub struct ExportSet {
    resources: BTreeMap<ResourceId, Arc<ExportResource>>,
    /// The `exported-services` entry without its body.
    head: ConfigEntry,
    body: ExportedServices,
}

impl ExportSet {
    /// Loads the stored exports of `owner`'s partition.
    ///
    /// # Errors
    /// The resources that format 3 stored are damaged.
    pub fn open(owner: &Tenancy, stored: &StoredExports) -> Result<Self, DamagedResources> {
        let new = || ConfigEntry {
            tenancy: owner.node_scope(),
            ..ConfigEntry::new(EntryKind::ExportedServices, owner.partition())
        };
        let mut entry = stored.entry.as_deref().cloned().unwrap_or_else(new);
        let packed = legacy::take(&mut entry);
        Ok(Self::of(entry, if stored.rows.is_empty() { packed? } else { stored.rows.clone() }))
    }

    /// Reconciles the stored export resources `rows` with an `exported-services` entry that a client has written.
    ///
    /// An agent at format 3 embeds a copy of the resources in the entry. In a check-and-set write, that copy is current and replaces
    /// `rows`. In any other write the copy may be stale, so the highest version of each resource wins.
    ///
    /// # Errors
    /// The resources inside the entry are damaged.
    pub fn rewritten(
        rows: &[Arc<ExportResource>],
        mut entry: ConfigEntry,
        is_cas: bool,
    ) -> Result<Self, DamagedResources> {
        let is_current = is_cas && legacy::is_in(&entry);
        let mut all = legacy::take(&mut entry)?;
        if !is_current {
            all.extend_from_slice(rows);
            all.sort_by_key(|resource| resource.version);
        }
        Ok(Self::of(entry, all))
    }

    /// Builds the set from a config entry and its resources. If several resources have the same ID, the last one wins.
    fn of(mut head: ConfigEntry, resources: Vec<Arc<ExportResource>>) -> Self {
        let body = if let EntryBody::ExportedServices(body) = &mut head.body {
            std::mem::take(&mut **body)
        } else {
            ExportedServices::default()
        };
        let mut consumers = BTreeMap::<_, Vec<&ExportConsumer>>::new();
        for item in &body.services {
            consumers.entry(key(item)).or_default().extend(&item.consumers);
        }
        let is_present = |item: &ExportedService| {
            consumers.get(&key(item)).is_some_and(|found| found.iter().any(|c| item.consumers.contains(c)))
        };
        let mut resources: BTreeMap<_, _> = resources.into_iter().map(|r| (r.id.clone(), r)).collect();
        resources.retain(|_, resource| {
            let items = resource.items();
            items.is_empty() || items.iter().any(is_present)
        });
        Self { resources, head, body }
    }

    /// The resources, ordered by ID.
    pub fn rows(&self) -> Vec<Arc<ExportResource>> {
        self.resources.values().cloned().collect()
    }

    /// Returns the entry, or `None` if it is empty and has no resources.
    pub fn entry(&self) -> Option<ConfigEntry> {
        let is_empty =
            self.resources.is_empty() && self.body.services.is_empty() && self.head.meta.is_empty();
        (!is_empty).then(|| self.clone().into_entry())
    }

    /// Converts into the `exported-services` config entry, even if nothing is exported.
    pub fn into_entry(self) -> ConfigEntry {
        ConfigEntry { body: EntryBody::ExportedServices(Box::new(self.body)), ..self.head }
    }

    /// Whether the entry `written` amounts to deleting this set's only resource, that is, it has exactly the exports that would then
    /// remain.
    pub fn is_emptied_by(mut self, written: &ConfigEntry) -> bool {
        let ([only], EntryBody::ExportedServices(body)) = (&self.rows()[..], &written.body) else {
            return false;
        };
        self.remove(&only.id);
        let exports = |body: &ExportedServices| {
            let each = body.services.iter().flat_map(|item| item.consumers.iter().map(|_| key(item)));
            let mut keys: Vec<_> = each.collect();
            keys.sort();
            keys
        };
        exports(&self.body) == exports(body)
    }

    /// Whether the resources are within [`RESOURCES_BYTES_MAX`].
    pub fn is_within_limit(&self) -> bool {
        legacy::insert(&mut Map::new(), &self.rows())
    }

    /// Applies a change to a resource and its exports. A resource that the command writes is assigned `version`.
    pub fn apply(&mut self, command: &ExportCommand, version: u64) -> ExportOutcome {
        let (id, new) = match &command.change {
            ExportChange::Set(resource) => (&resource.id, Some(resource)),
            ExportChange::Delete(id) if self.resources.contains_key(id) => (id, None),
            ExportChange::Delete(_) | ExportChange::Convert => return ExportOutcome::Unchanged,
        };
        let stored = self.resources.get(id).map(|old| old.version.to_string());
        if !command.version.is_empty() && stored.as_deref() != Some(command.version.as_str()) {
            return ExportOutcome::Conflict;
        }
        let old = self.remove(id);
        let outcome = new.map_or(ExportOutcome::Deleted, |new| {
            let uid = old.map_or_else(|| new.uid.clone(), |old| old.uid.clone());
            let resource = Arc::new(ExportResource { uid, version, ..new.clone() });
            self.body.services.extend(resource.items());
            self.resources.insert(id.clone(), resource.clone());
            ExportOutcome::Stored(resource)
        });
        // Any hash function will do, because clients only compare hashes for equality. The encoding cannot fail.
        self.head.hash = fnv1a(&codec::encode(&(&self.head.meta, &self.body)).unwrap_or_default());
        outcome
    }

    /// Removes a resource and one occurrence of each of its exports, so that identical exports of other resources remain.
    fn remove(&mut self, id: &ResourceId) -> Option<Arc<ExportResource>> {
        let old = self.resources.remove(id)?;
        let mut pending = BTreeMap::<_, Vec<ExportConsumer>>::new();
        for item in old.items() {
            pending.entry(key(&item)).or_default().extend(item.consumers);
        }
        for item in self.body.services.iter_mut().rev() {
            let Some(pending) = pending.get_mut(&key(item)) else { continue };
            item.consumers.retain(|consumer| {
                pending.iter().position(|c| c == consumer).map(|at| pending.swap_remove(at)).is_none()
            });
        }
        self.body.services.retain(|item| !item.consumers.is_empty());
        Some(old)
    }
}

/// Returns the lower-cased namespace and the name of an exported service.
fn key(item: &ExportedService) -> (Str, Str) {
    let namespace = if item.namespace.is_empty() { DEFAULT } else { item.namespace.as_str() };
    (fold(namespace), item.name.clone())
}
