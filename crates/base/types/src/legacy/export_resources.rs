//! Format 3 stores export resources as JSON in the `Meta` of the partition's `exported-services` entry, split over numbered keys.

use crate::{
    Str,
    entry::ConfigEntry,
    export_resource::{Consumer, ExportResource, ExportSet, RESOURCES_BYTES_MAX, ResourceId},
    record::Map,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const KEY_PREFIX: &str = "multicluster-v2-";
/// Longest `Meta` value of a config entry.
const CHUNK_BYTES: usize = 512;

/// An entry's `Meta` keys do not hold a valid list of resources.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "the export resources in the Meta keys {KEY_PREFIX}N of the exported-services entry {entry:?} are damaged: {why}; write the entry \
     without those keys, then create the resources again"
)]
pub struct DamagedResources {
    entry: Str,
    why: String,
}

#[derive(Serialize, Deserialize)]
struct Recorded {
    id: ResourceId,
    uid: Str,
    version: u64,
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    metadata: Map,
    data: Data,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Data {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    consumers: Vec<Consumer>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    services: Vec<Str>,
}

fn is_chunk(key: &str) -> bool {
    key.strip_prefix(KEY_PREFIX).is_some_and(|number| number.parse::<u8>().is_ok())
}

/// Whether a config entry has export resources embedded in its `Meta`.
pub fn is_in(entry: &ConfigEntry) -> bool {
    entry.meta.keys().any(|key| is_chunk(key))
}

/// Extracts the export resources that are embedded in an entry's `Meta`. Their keys are removed from `Meta` even if the resources are
/// corrupt.
pub(crate) fn take(entry: &mut ConfigEntry) -> Result<Vec<Arc<ExportResource>>, DamagedResources> {
    if !is_in(entry) {
        return Ok(Vec::new());
    }
    let chunks = (0..).map_while(|at: usize| entry.meta.remove(format!("{KEY_PREFIX}{at}").as_str()));
    let text: String = chunks.map(String::from).collect();
    let has_gap = is_in(entry);
    entry.meta.retain(|key, _| !is_chunk(key));
    let damaged = |why| DamagedResources { entry: entry.name.clone(), why };
    if has_gap {
        return Err(damaged("a key is missing".to_owned()));
    }
    let recorded: Vec<Recorded> = serde_json::from_str(&text).map_err(|e| damaged(e.to_string()))?;
    let resource = |Recorded { id, uid, version, metadata, data: Data { consumers, services } }| {
        Arc::new(ExportResource {
            id,
            uid,
            version,
            metadata,
            services,
            consumers,
            unknown: Default::default(),
        })
    };
    Ok(recorded.into_iter().map(resource).collect())
}

/// Adds the `Meta` keys that encode `resources`. Returns whether the resources fit.
pub(crate) fn insert(meta: &mut Map, resources: &[Arc<ExportResource>]) -> bool {
    if resources.is_empty() {
        return true;
    }
    let record = |resource: &Arc<ExportResource>| {
        let ExportResource { id, uid, version, metadata, services, consumers, .. } = (**resource).clone();
        Recorded { id, uid, version, metadata, data: Data { consumers, services } }
    };
    let Ok(text) = serde_json::to_string(&resources.iter().map(record).collect::<Vec<_>>()) else {
        return false;
    };
    let mut rest = text.as_str();
    for at in 0..RESOURCES_BYTES_MAX / CHUNK_BYTES {
        let (chunk, tail) = rest.split_at(rest.floor_char_boundary(CHUNK_BYTES));
        meta.insert(format!("{KEY_PREFIX}{at}").into(), Str::new(chunk));
        if tail.is_empty() {
            return true;
        }
        rest = tail;
    }
    false
}

/// Embeds an explicit, empty resource list in the entry's `Meta`. Format 3 writes no key for an empty list, so there it cannot be told
/// apart from a missing list.
pub fn insert_empty(entry: &mut ConfigEntry) {
    entry.meta.insert(format!("{KEY_PREFIX}0").into(), Str::new_static("[]"));
}

/// Returns the entry with the resources packed into its `Meta`, for format 3 agents. `None` if the resources do not fit.
pub fn packed(set: ExportSet) -> Option<ConfigEntry> {
    let resources = set.rows();
    let mut entry = set.into_entry();
    insert(&mut entry.meta, &resources).then_some(entry)
}
