//! Applies `/v1/changes` responses to a local copy of a listing, so that handlers still receive the full listing.

use crate::result::Pair;
use config::watch::Target;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use types::{Str, changes::RowId};

/// A response of `/v1/changes`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Changes<'a> {
    index: u64,
    epoch: String,
    modify_index: u64,
    full: bool,
    #[serde(borrow)]
    changed: Vec<&'a RawValue>,
    deleted: Vec<Deleted>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Deleted {
    Key(Str),
    Instance {
        #[serde(rename = "Node")]
        node: Str,
        #[serde(rename = "ServiceID")]
        id: Str,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
}

#[derive(Deserialize)]
struct Node {
    #[serde(rename = "Node")]
    name: Str,
}

#[derive(Deserialize)]
struct Service {
    #[serde(rename = "ID")]
    id: Str,
}

/// A local copy of the KV entries under a prefix, or of a service's instances, kept current through `/v1/changes`.
#[derive(Debug)]
pub(crate) struct Replica {
    /// The compact JSON of each row, keyed by [`RowId::sort_key`].
    rows: BTreeMap<RowId, String>,
    pub(crate) since: u64,
    pub(crate) epoch: String,
}

impl Replica {
    /// Creates a replica from a full listing that was read at index `since`.
    pub(crate) fn new(target: &Target, listing: &str, since: u64) -> serde_json::Result<Self> {
        let rows: Vec<&RawValue> = serde_json::from_str(listing)?;
        Ok(Self { rows: identified(target, &rows)?, since, epoch: String::new() })
    }

    /// Applies a `/v1/changes` response. Returns the new index, or `None` if the listing is unchanged.
    pub(crate) fn apply(&mut self, target: &Target, body: &str) -> serde_json::Result<Option<u64>> {
        let changes: Changes<'_> = serde_json::from_str(body)?;
        let changed = identified(target, &changes.changed)?;
        if changes.full {
            self.rows.clear();
        }
        for deleted in changes.deleted {
            let id = match deleted {
                Deleted::Key(key) => RowId::Key(key),
                Deleted::Instance { node, id } => RowId::Instance { node, id },
            };
            self.rows.remove(&id.sort_key());
        }
        self.rows.extend(changed);
        (self.since, self.epoch) = (changes.index, changes.epoch);
        Ok((changes.modify_index > 0).then_some(changes.modify_index))
    }

    pub(crate) fn listing(&self) -> String {
        format!("[{}]", Vec::from_iter(self.rows.values().map(String::as_str)).join(","))
    }
}

fn identified(target: &Target, rows: &[&RawValue]) -> serde_json::Result<BTreeMap<RowId, String>> {
    let identify = |row: &&RawValue| {
        if matches!(target, Target::KeyPrefix(_)) {
            let pair: Pair = serde_json::from_str(row.get())?;
            return Ok((RowId::Key(Str::new(&pair.key)), serde_json::to_string(&pair)?));
        }
        let Instance { node, service } = serde_json::from_str(row.get())?;
        Ok((RowId::Instance { node: node.name, id: service.id }.sort_key(), crate::compact(row.get())))
    };
    rows.iter().map(identify).collect()
}
