//! The size of what a transaction reads, before it runs.

use crate::response_bytes;
use catalog::{Store, run_query};
use types::{
    RequestError,
    query::Query,
    txn::{KvVerb, TXN_OPS_MAX, TxnOp},
};

/// No budget of memory is larger, so an estimate stops here.
const ESTIMATE_BYTES_MAX: usize = 256 << 20;
/// The most that a transaction returns if its `get-tree` operations overlap. Otherwise the stored data bounds it.
const OVERLAPPING_BYTES_MAX: usize = 16 << 20;

/// The reads of keys among `ops`.
pub(crate) fn queries(ops: &[TxnOp]) -> impl Iterator<Item = Query> {
    ops.iter().filter_map(|op| {
        let TxnOp::Kv { tenancy, verb, key, .. } = op else { return None };
        if *verb == KvVerb::GetTree {
            return Some(Query::KvList { tenancy: tenancy.clone(), prefix: key.clone() });
        }
        matches!(verb, KvVerb::Get | KvVerb::GetOrEmpty)
            .then(|| Query::KvGet { tenancy: tenancy.clone(), key: key.clone() })
    })
}

/// How many values those reads may return. A tree counts as the most single keys of a transaction, which fill a message too.
pub(crate) fn values(ops: &[TxnOp]) -> u32 {
    let values =
        queries(ops).map(|query| if matches!(query, Query::KvList { .. }) { TXN_OPS_MAX } else { 1 });
    values.sum::<usize>().min(TXN_OPS_MAX) as u32
}

/// About how many bytes those reads return.
pub(crate) fn result_bytes(store: &Store, ops: &[TxnOp]) -> usize {
    bytes_up_to(ESTIMATE_BYTES_MAX, store, ops)
}

/// Refuses a transaction that would multiply a large tree.
pub(crate) fn check_overlap(store: &Store, ops: &[TxnOp]) -> Result<(), RequestError> {
    if !has_overlap(ops) || bytes_up_to(OVERLAPPING_BYTES_MAX, store, ops) <= OVERLAPPING_BYTES_MAX {
        return Ok(());
    }
    let max = OVERLAPPING_BYTES_MAX >> 20;
    let text =
        format!("the get-tree operations overlap, and would return over {max} MiB: read each prefix once");
    Err(RequestError::Refused(text.into()))
}

fn has_overlap(ops: &[TxnOp]) -> bool {
    let trees = || {
        ops.iter().enumerate().filter_map(|(at, op)| {
            let TxnOp::Kv { tenancy, verb: KvVerb::GetTree, key, .. } = op else { return None };
            Some((at, tenancy, key.as_str()))
        })
    };
    trees().any(|inner| {
        trees().any(|outer| outer.0 != inner.0 && outer.1 == inner.1 && inner.2.starts_with(outer.2))
    })
}

/// The estimate stops once it exceeds `max`.
fn bytes_up_to(max: usize, store: &Store, ops: &[TxnOp]) -> usize {
    let mut bytes = 0;
    for query in queries(ops) {
        bytes += response_bytes(&run_query(store, &query, &[]).0);
        if bytes > max {
            break;
        }
    }
    bytes
}
