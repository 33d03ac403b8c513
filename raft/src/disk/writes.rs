//! Classifies the commands that a server still accepts on a full disk.

use catalog::{Store, run_query};
use types::{
    NodeName, Tenancy,
    acl::{AclCommand, TokenPurpose},
    command::{Command, EntryChange, KvOp},
    entry::{ConfigEntry, EntryKind},
    kv_replica::ReplicaOp,
    peering::PeeringCommand,
    query::{Query, QueryResult},
    record::NodeService,
    txn::{KvVerb, RowVerb, TxnOp},
};

/// Whether `command` is rejected on a full disk. Deletions, health updates, access control changes, and cluster and mesh maintenance are
/// allowed.
pub(crate) fn adds_data(command: &Command, state: &Store) -> bool {
    let is_intention = |entry: &ConfigEntry| entry.kind() == EntryKind::ServiceIntentions;
    match command {
        Command::Batch(commands) => commands.iter().any(|command| adds_data(command, state)),
        Command::Revised(command) | Command::Stamped { command, .. } => adds_data(command, state),
        Command::Register(register) => {
            faults::on(faults::Fault::HealthNeedsSpace)
                || !exists(state, &register.tenancy, &register.node, register.service.as_deref())
        }
        Command::Kv { op, .. } => !matches!(
            op,
            KvOp::Delete { .. } | KvOp::DeleteCas { .. } | KvOp::DeleteTree { .. } | KvOp::Unlock { .. }
        ),
        Command::Txn { ops, .. } => ops.iter().any(|op| match op {
            TxnOp::Kv { verb, .. } => matches!(verb, KvVerb::Set | KvVerb::Cas | KvVerb::Lock),
            TxnOp::Node { verb, node } => {
                matches!(verb, RowVerb::Set | RowVerb::Cas) && !exists(state, &node.tenancy, &node.name, None)
            }
            TxnOp::Service { verb, node, service } => {
                matches!(verb, RowVerb::Set | RowVerb::Cas)
                    && !exists(state, &service.tenancy, node, Some(service))
            }
            TxnOp::Check { .. } => false,
        }),
        Command::ConfigEntrySet { entry, .. } => !is_intention(entry),
        Command::EntryChange(_) | Command::EntryChanges(_) => {
            command.entry_changes().iter().filter_map(EntryChange::entry).any(|entry| !is_intention(entry))
        }
        Command::Acl(acl) => match &**acl {
            // Allow logins on a full disk, because an operator or a restarted controller needs a token to delete data.
            AclCommand::TokenSet(write) => write.purpose == TokenPurpose::Create,
            AclCommand::PolicySet { create, .. }
            | AclCommand::RoleSet { create, .. }
            | AclCommand::BindingRuleSet { create, .. } => *create,
            _ => false,
        },
        Command::KvReplica(replica) => {
            matches!(&replica.op, ReplicaOp::Apply { writes, .. } if writes.iter().any(|write| write.content.is_some()))
        }
        Command::Peering(peering) => {
            matches!(**peering, PeeringCommand::Accept { .. } | PeeringCommand::Dial(_))
        }
        Command::SessionCreate(_)
        | Command::RestoreChunk { .. }
        | Command::CoordinateUpdates(_)
        | Command::PartitionSet(_)
        | Command::PartitionWithoutGossipSet(_)
        | Command::NamespaceSet(_)
        | Command::PreparedQuerySet { .. }
        | Command::PreparedQueryRe2Set { .. }
        | Command::ManualVips { .. } => true,
        Command::Noop
        | Command::Deregister(_)
        | Command::CaSet { .. }
        | Command::CaSerial
        | Command::AutopilotSet { .. }
        | Command::ReapTombstones { .. }
        | Command::ConfigEntryDelete { .. }
        | Command::FederationStateSet { .. }
        | Command::FederationStateDelete { .. }
        | Command::ReplicateConfigEntries { .. }
        | Command::ReplicateFederationStates { .. }
        | Command::ReplicateTenancies(_)
        | Command::SessionDestroy { .. }
        | Command::ExpireKeys { .. }
        | Command::KvHistory(_)
        | Command::External(_)
        | Command::Primary(_)
        | Command::Migration(_)
        | Command::CheckStatus(_)
        | Command::RestoreCommit { .. }
        | Command::RestoreAbort
        | Command::PartitionDelete { .. }
        | Command::NamespaceDelete { .. }
        | Command::PreparedQueryDelete { .. }
        | Command::EnableGatewayVips
        | Command::Export(_) => false,
    }
}

pub(super) fn is_login(command: &Command) -> bool {
    match command {
        Command::Batch(commands) => commands.iter().any(is_login),
        Command::Revised(command) | Command::Stamped { command, .. } => is_login(command),
        Command::Acl(acl) => {
            matches!(&**acl, AclCommand::TokenSet(write) if write.purpose == TokenPurpose::Login)
        }
        _ => false,
    }
}

/// Whether a node and a service on it are registered. Agents and the leader write them again to report health.
fn exists(state: &Store, tenancy: &Tenancy, node: &NodeName, service: Option<&NodeService>) -> bool {
    let query = Query::NodeState { tenancy: tenancy.clone(), node: node.clone() };
    let QueryResult::NodeState(rows) = run_query(state, &query, &[]).0 else { return false };
    rows.node.is_some() && service.is_none_or(|new| rows.services.iter().any(|old| old.id == new.id))
}
