//! Which cluster a write to the catalog belongs to during a migration.

use catalog::Store;
use types::{
    PeerName, RequestError, Tenancy,
    command::{Command, Register},
    migration::Origin,
    txn::{RowVerb, TxnOp},
};

/// The node metadata that every agent registers.
const AGENT_KEY: &str = "consul-network-segment";
const MIXED: &str = "the transaction names nodes of both clusters of the migration: send one for each";
const MARKED: &str = "only the migration bridge may write the node metadata praetor-mirror-of: leave it out";
const INDEXED: &str = "the index of a mirror is not that of its original: send the check-and-set, and the read before it, to a Consul agent";

fn is_from_agent(register: &Register) -> bool {
    !register.id.is_empty()
        && register.node_meta.as_ref().is_some_and(|meta| meta.contains_key(AGENT_KEY))
        && !Origin::Consul.is_mirrored(&register.node, register.node_meta.as_ref())
}

/// Whether `op` compares an index that its client has read.
fn compares_index(op: &TxnOp) -> bool {
    let (verb, index) = match op {
        TxnOp::Kv { .. } => return false,
        TxnOp::Node { verb, node } => (verb, node.index),
        TxnOp::Service { verb, service, .. } => (verb, service.index),
        TxnOp::Check { verb, check } => (verb, check.index),
    };
    matches!(verb, RowVerb::Cas | RowVerb::DeleteCas) && index.modify != 0
}

/// Whether `command` changes a mirror, which the bridge would undo. If writes are forwarded, so is a new external node, which both clusters
/// then have. An agent takes its node over.
///
/// # Errors
/// Neither cluster can apply all of it.
#[expect(clippy::wildcard_enum_match_arm, reason = "clients change nodes only with these commands")]
pub(super) fn are_consuls(store: &Store, command: &Command, forwards: bool) -> Result<bool, RequestError> {
    let local = &PeerName::default();
    let is_consuls = |tenancy: &Tenancy, name: &str, if_absent: bool| {
        store.node(&tenancy.node_scope(), local, name).map_or(if_absent && tenancy.is_default(), |node| {
            Origin::Consul.is_mirrored(&node.name, node.meta.as_ref())
        })
    };
    let refused = |why: &'static str| Err(RequestError::Refused(why.into()));
    let (are_consuls, marks) = match command.unwrapped() {
        Command::Register(register) if register.peer.is_local() => (
            !is_from_agent(register) && is_consuls(&register.tenancy, &register.node, forwards),
            Origin::Consul.is_mirrored(&register.node, register.node_meta.as_ref()),
        ),
        Command::Deregister(request) => {
            (request.peer.is_local() && is_consuls(&request.tenancy, &request.node, false), false)
        }
        Command::Txn { ops, .. } if ops.iter().any(TxnOp::writes) => {
            let owners = Vec::from_iter(ops.iter().filter_map(|op| {
                let node = match op {
                    TxnOp::Kv { .. } => return None,
                    TxnOp::Node { node, .. } if node.name.is_empty() => {
                        &store.node_by_id(&node.tenancy, local, &node.id).map_or(&**node, |known| known).name
                    }
                    TxnOp::Node { node, .. } => &node.name,
                    TxnOp::Service { node, .. } => node,
                    TxnOp::Check { check, .. } => &check.node,
                };
                Some(is_consuls(op.owner(), node, forwards))
            }));
            let marks = |op: &TxnOp| matches!(op, TxnOp::Node { node, .. } if op.writes() && Origin::Consul.is_mirrored(&node.name, node.meta.as_ref()));
            match owners.contains(&true) {
                true if owners.contains(&false) => return refused(MIXED),
                true if ops.iter().any(compares_index) => return refused(INDEXED),
                any => (any, ops.iter().any(marks)),
            }
        }
        _ => (false, false),
    };
    // The bridge would take such a node for a mirror without an original, and delete it. In Consul, that mark means nothing.
    if marks && !are_consuls { refused(MARKED) } else { Ok(are_consuls) }
}

#[cfg(test)]
mod tests;
