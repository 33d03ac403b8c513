//! Which cluster a write to the catalog belongs to during a migration.

use catalog::Store;
use types::{
    PeerName, RequestError, Tenancy,
    command::{Command, Register},
    migration::MIRROR_KEY,
    txn::TxnOp,
};

/// The node metadata that every agent registers.
const AGENT_KEY: &str = "consul-network-segment";
const MIXED: &str = "the transaction names nodes of both clusters of the migration: send one for each";
const MARKED: &str = "only the migration bridge may write the node metadata praetor-mirror-of: leave it out";

fn is_from_agent(register: &Register) -> bool {
    !register.id.is_empty()
        && register
            .node_meta
            .as_ref()
            .is_some_and(|meta| meta.contains_key(AGENT_KEY) && !meta.contains_key(MIRROR_KEY))
}

/// Whether `command` changes a mirror, which the bridge would undo. If writes are forwarded, so is a new external node, which both clusters
/// then have. An agent takes its node over.
///
/// # Errors
/// Neither cluster can apply all of it.
#[expect(clippy::wildcard_enum_match_arm, reason = "clients change nodes only with these commands")]
pub(super) fn are_consuls(store: &Store, command: &Command, forwards: bool) -> Result<bool, RequestError> {
    let is_consuls = |tenancy: &Tenancy, name: &str, if_absent: bool| {
        let node = store.node(&tenancy.node_scope(), &PeerName::default(), name);
        node.map_or(if_absent && tenancy.is_default(), |node| {
            node.meta.as_ref().is_some_and(|meta| meta.contains_key(MIRROR_KEY))
        })
    };
    let marks_node = |op: &TxnOp| {
        op.writes()
            && matches!(op, TxnOp::Node { node, .. } if node.meta.as_ref().is_some_and(|meta| meta.contains_key(MIRROR_KEY)))
    };
    match command.unwrapped() {
        // A client may write back what it has read. The bridge would take the original for a mirror without one, and delete it.
        Command::Register(register)
            if register.node_meta.as_ref().is_some_and(|meta| meta.contains_key(MIRROR_KEY)) =>
        {
            Err(RequestError::Refused(MARKED.into()))
        }
        Command::Txn { ops, .. } if ops.iter().any(marks_node) => Err(RequestError::Refused(MARKED.into())),
        Command::Register(register) => Ok(register.peer.is_local()
            && !is_from_agent(register)
            && is_consuls(&register.tenancy, &register.node, forwards)),
        Command::Deregister(request) => {
            Ok(request.peer.is_local() && is_consuls(&request.tenancy, &request.node, false))
        }
        Command::Txn { ops, .. } if ops.iter().any(TxnOp::writes) => {
            let owners = Vec::from_iter(ops.iter().filter_map(|op| {
                let node = match op {
                    TxnOp::Kv { .. } => return None,
                    TxnOp::Node { node, .. } => &node.name,
                    TxnOp::Service { node, .. } => node,
                    TxnOp::Check { check, .. } => &check.node,
                };
                Some(is_consuls(op.owner(), node, forwards))
            }));
            match owners.contains(&true) {
                true if owners.contains(&false) => Err(RequestError::Refused(MIXED.into())),
                any => Ok(any),
            }
        }
        _ => Ok(false),
    }
}
