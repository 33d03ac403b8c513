//! The KV keys that a client's command writes.

use super::{Command, KvOp};
use crate::{
    Tenancy,
    record::KeyRange,
    txn::{KvVerb, TxnOp},
};

impl Command {
    /// Returns the keys that the command explicitly writes or deletes. Excludes keys changed by session invalidation or TTL expiry.
    #[expect(clippy::wildcard_enum_match_arm, reason = "clients name keys only in these commands")]
    pub fn key_writes(&self) -> Vec<KeyRange> {
        match self.unwrapped() {
            Self::Kv { tenancy, op } => vec![of_op(tenancy, op)],
            Self::Txn { ops, .. } => ops.iter().filter_map(of_txn_op).collect(),
            Self::Batch(commands) => commands.iter().flat_map(Self::key_writes).collect(),
            _ => Vec::new(),
        }
    }
}

fn of_op(tenancy: &Tenancy, op: &KvOp) -> KeyRange {
    match op {
        KvOp::WithTtl { write, .. } => of_op(tenancy, write),
        KvOp::Set { key, .. }
        | KvOp::Cas { key, .. }
        | KvOp::Delete { key }
        | KvOp::DeleteCas { key, .. }
        | KvOp::Lock { key, .. }
        | KvOp::Unlock { key, .. }
        | KvOp::DeleteTree { prefix: key } => KeyRange {
            tenancy: tenancy.clone(),
            key: key.clone(),
            recurse: matches!(op, KvOp::DeleteTree { .. }),
        },
    }
}

fn of_txn_op(op: &TxnOp) -> Option<KeyRange> {
    let TxnOp::Kv { tenancy, verb, key, .. } = op else { return None };
    op.writes().then(|| KeyRange {
        tenancy: tenancy.clone(),
        key: key.clone(),
        recurse: *verb == KvVerb::DeleteTree,
    })
}
