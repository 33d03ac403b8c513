//! Plans the writes that reconcile a replicated KV prefix with the primary. Deletions come last, so a moved key is never missing.

use std::sync::Arc;
use types::{changes::RowId, kv_replica::ReplicaWrite, record::KvEntry};

/// Soft size limit of a log entry; the last key may exceed it. Changes up to this size are applied atomically.
const BATCH_BYTES: usize = 1 << 20;
/// Per-key overhead counted towards `BATCH_BYTES`. It bounds the time to apply a batch of small keys.
const KEY_BYTES: usize = 128;

fn put(entry: &Arc<KvEntry>) -> ReplicaWrite {
    ReplicaWrite { key: entry.key.clone(), content: Some((entry.value.clone(), entry.flags)) }
}

pub(super) fn from_delta(changed: &[Arc<KvEntry>], deleted: Vec<RowId>) -> Vec<ReplicaWrite> {
    let delete = |id| if let RowId::Key(key) = id { Some(ReplicaWrite { key, content: None }) } else { None };
    changed.iter().map(put).chain(deleted.into_iter().filter_map(delete)).collect()
}

/// Returns the writes that turn `local` into `primary`. Both listings must be sorted by key.
pub(super) fn from_listings(local: &[Arc<KvEntry>], primary: &[Arc<KvEntry>]) -> Vec<ReplicaWrite> {
    let find =
        |rows: &[Arc<KvEntry>], entry: &KvEntry| rows.binary_search_by(|row| row.key.cmp(&entry.key)).ok();
    let differs = |entry: &&Arc<KvEntry>| {
        find(local, entry).is_none_or(|at| (&local[at].value, local[at].flags) != (&entry.value, entry.flags))
    };
    let deleted = local.iter().filter(|entry| find(primary, entry).is_none());
    primary
        .iter()
        .filter(differs)
        .map(put)
        .chain(deleted.map(|entry| ReplicaWrite { key: entry.key.clone(), content: None }))
        .collect()
}

/// Splits writes into batches. Always returns at least one batch, so that the replication position is stored.
pub(super) fn batches(writes: Vec<ReplicaWrite>) -> Vec<Vec<ReplicaWrite>> {
    let (mut all, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for write in writes {
        if bytes >= BATCH_BYTES {
            all.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        bytes += KEY_BYTES + write.key.len() + write.content.as_ref().map_or(0, |(value, _)| value.len());
        batch.push(write);
    }
    all.push(batch);
    all
}
