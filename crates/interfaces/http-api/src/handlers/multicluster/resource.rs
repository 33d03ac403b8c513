//! Export resources of the `multicluster.v2` API, and how they are stored in the `exported-services` entry.
//!
//! A resource adds its services to the entry's `Services`, which is what takes effect. The entry's `Meta` records the resources as
//! JSON, split over numbered keys, so that each can be read, replaced and deleted by name.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use types::{
    Str,
    entry::{ExportConsumer, ExportedService},
    names::{ANY, DEFAULT},
    record::Map,
};

/// Prefix of the `Meta` keys that record the resources.
const KEY: &str = "multicluster-v2-";
/// Longest `Meta` value of a config entry.
const CHUNK_BYTES: usize = 512;
/// Most `Meta` keys used for the record.
const CHUNKS_MAX: usize = 48;
/// Size limit of all resources of a partition, as JSON.
pub(super) const RECORD_BYTES_MAX: usize = CHUNK_BYTES * CHUNKS_MAX;

/// What a resource exports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) enum Kind {
    /// Named services of a namespace.
    Services,
    /// All services of a namespace.
    Namespace,
    /// All services of the partition.
    Partition,
}

impl Kind {
    /// The kind that a path segment names.
    pub(super) fn parse(segment: &str) -> Option<Self> {
        [Self::Services, Self::Namespace, Self::Partition]
            .into_iter()
            .find(|kind| kind.as_str().eq_ignore_ascii_case(segment))
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Services => "ExportedServices",
            Self::Namespace => "NamespaceExportedServices",
            Self::Partition => "PartitionExportedServices",
        }
    }
}

/// Identifies a resource in its partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct Id {
    pub(super) kind: Kind,
    /// `*` for [`Kind::Partition`].
    pub(super) namespace: Str,
    pub(super) name: Str,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Consumer {
    Peer(Str),
    Partition(Str),
    #[serde(alias = "sameness_group")]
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

/// The `data` of a resource.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Data {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) consumers: Vec<Consumer>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) services: Vec<Str>,
}

impl Data {
    /// Why this is not a valid resource of `kind`.
    pub(super) fn violation(&self, kind: Kind) -> Option<String> {
        if kind == Kind::Services && self.services.is_empty() {
            return Some("invalid \"services\" field: at least one service must be set".into());
        }
        if let Some(i) = self.services.iter().position(|name| name.is_empty() || name == ANY) {
            return Some(format!("invalid element at index {i} of list \"services\": must name one service"));
        }
        self.consumers.iter().enumerate().find_map(|(i, consumer)| {
            let (list, why) = match consumer {
                Consumer::Peer(name) if name.is_empty() || name == "local" => ("peer", "empty or local"),
                Consumer::Partition(name) if name.is_empty() => ("partition", "empty"),
                Consumer::SamenessGroup(name) if name.is_empty() => ("sameness_group", "empty"),
                _ => return None,
            };
            Some(format!("invalid element at index {i} of list \"{list}\": can not be {why}"))
        })
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Resource {
    pub(super) id: Id,
    pub(super) uid: Str,
    pub(super) version: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) metadata: BTreeMap<Str, Str>,
    pub(super) data: Data,
}

impl Resource {
    /// Its items in the entry.
    fn items(&self) -> Vec<ExportedService> {
        let consumers: Vec<_> = self.data.consumers.iter().map(Consumer::in_entry).collect();
        let names = match self.id.kind {
            _ if consumers.is_empty() => Vec::new(),
            Kind::Services => self.data.services.clone(),
            Kind::Namespace | Kind::Partition => vec![Str::new_static(ANY)],
        };
        let namespace = if self.id.namespace == DEFAULT { Str::default() } else { self.id.namespace.clone() };
        let item =
            |name| ExportedService { name, namespace: namespace.clone(), consumers: consumers.clone() };
        names.into_iter().map(item).collect()
    }
}

/// The resources of a partition, with the entry's `Services`.
#[derive(Default, Debug)]
pub(super) struct Resources {
    pub(super) all: BTreeMap<Id, Resource>,
    pub(super) services: Vec<ExportedService>,
}

impl Resources {
    /// Reads an entry. A resource whose exports have all been removed from the entry no longer exists.
    pub(super) fn load(meta: &Map, services: Vec<ExportedService>) -> Self {
        let chunks = (0..CHUNKS_MAX).map_while(|i| meta.get(format!("{KEY}{i}").as_str()));
        let recorded: Vec<Resource> =
            serde_json::from_str(&chunks.map(Str::as_str).collect::<String>()).unwrap_or_default();
        let mut consumers = BTreeMap::<_, Vec<&ExportConsumer>>::new();
        for item in &services {
            consumers.entry(key(item)).or_default().extend(&item.consumers);
        }
        let in_effect = |resource: &Resource| {
            let items = resource.items();
            let present = |item: &ExportedService| {
                consumers
                    .get(&key(item))
                    .is_some_and(|found| found.iter().any(|c| item.consumers.contains(c)))
            };
            items.is_empty() || items.iter().any(present)
        };
        let all = recorded.into_iter().filter(in_effect).map(|r| (r.id.clone(), r)).collect();
        Self { all, services }
    }

    /// Adds or replaces a resource.
    pub(super) fn insert(&mut self, resource: Resource) {
        self.remove(&resource.id);
        self.services.extend(resource.items());
        self.all.insert(resource.id.clone(), resource);
    }

    /// Removes a resource and one occurrence of each of its exports, so that equal exports of others stay.
    pub(super) fn remove(&mut self, id: &Id) {
        let items = self.all.remove(id).iter().flat_map(Resource::items).collect::<Vec<_>>();
        let mut pending = BTreeMap::<_, Vec<ExportConsumer>>::new();
        for item in items {
            pending.entry(key(&item)).or_default().extend(item.consumers);
        }
        for item in self.services.iter_mut().rev() {
            let Some(pending) = pending.get_mut(&key(item)) else { continue };
            item.consumers.retain(|consumer| {
                pending.iter().position(|c| c == consumer).map(|at| pending.swap_remove(at)).is_none()
            });
        }
        self.services.retain(|item| !item.consumers.is_empty());
    }

    /// Records the resources in the entry's `Meta`. `None` if they exceed [`RECORD_BYTES_MAX`].
    pub(super) fn record(&self, meta: &Map) -> Option<Map> {
        let mut meta = meta.clone();
        meta.retain(|key, _| !key.starts_with(KEY));
        if self.all.is_empty() {
            return Some(meta);
        }
        let text = serde_json::to_string(&self.all.values().collect::<Vec<_>>()).ok()?;
        let mut rest = text.as_str();
        for i in 0..CHUNKS_MAX {
            let (chunk, tail) = (0..=CHUNK_BYTES).rev().find_map(|at| rest.split_at_checked(at))?;
            meta.insert(format!("{KEY}{i}").into(), Str::new(chunk));
            if tail.is_empty() {
                return Some(meta);
            }
            rest = tail;
        }
        None
    }
}

/// Namespace and name of an item.
fn key(item: &ExportedService) -> (Str, Str) {
    let namespace = if item.namespace.is_empty() { DEFAULT } else { item.namespace.as_str() };
    (types::names::fold(namespace), item.name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resource(name: &str, services: &[&str]) -> Resource {
        Resource {
            id: Id { kind: Kind::Services, namespace: DEFAULT.into(), name: Str::new(name) },
            uid: "u".into(),
            version: 1,
            metadata: BTreeMap::new(),
            data: Data {
                consumers: vec![Consumer::Peer("p".into())],
                services: services.iter().map(Str::new).collect(),
            },
        }
    }

    #[test]
    fn removal_keeps_equal_exports_of_others() {
        let by_operator = resource("x", &["web"]).items();
        let mut resources = Resources::load(&Map::new(), by_operator.clone());
        resources.insert(resource("a", &["web", "db"]));
        resources.insert(resource("b", &["db"]));
        resources.remove(&resource("a", &[]).id);
        assert_eq!(resources.services, resource("x", &["web", "db"]).items());
        resources.remove(&resource("b", &[]).id);
        assert_eq!(resources.services, by_operator);
        assert_eq!(resources.record(&Map::new()), Some(Map::new()));
    }

    #[test]
    fn the_record_is_split_and_bounded() {
        let long = "é".repeat(600);
        let mut resources = Resources::default();
        resources.insert(resource("a", &[&long]));
        let meta = resources.record(&[("team".into(), "x".into())].into()).unwrap();
        assert!(meta.len() > 3 && meta.contains_key("team") && meta.values().all(|v| v.len() <= CHUNK_BYTES));
        assert_eq!(Resources::load(&meta, resources.services.clone()).all, resources.all);
        assert!(Resources::load(&meta, Vec::new()).all.is_empty());
        resources.insert(resource("b", &[&"x".repeat(RECORD_BYTES_MAX)]));
        assert_eq!(resources.record(&meta), None);
    }
}
