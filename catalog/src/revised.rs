//! Decides which commands the leader proposes as [`Command::Revised`]. That ends the rollback, so it is used only where it matters.

use crate::{catalog::has_agent, store::Store};
use std::collections::BTreeMap;
use types::{
    NodeName, Str, Tenancy,
    acl::AclCommand,
    command::{Command, CommandResponse},
    names::fold,
    txn::{RowVerb, TxnOp},
};

fn changes_entry(command: &Command) -> bool {
    matches!(
        command,
        Command::ConfigEntrySet { .. } | Command::ConfigEntryDelete { .. } | Command::EntryChange(_)
    )
}

fn is_failure(response: &CommandResponse) -> bool {
    matches!(response, CommandResponse::Refused(_))
        || matches!(response, CommandResponse::Txn(txn) if !txn.errors.is_empty())
}

/// Whether any revised rule concerns commands of this kind.
pub(crate) fn is_revisable(command: &Command) -> bool {
    changes_entry(command)
        || matches!(command, Command::Register(_) | Command::Txn { .. })
        || matches!(command, Command::Acl(change) if matches!(**change, AclCommand::TokenSet(_) | AclCommand::RoleSet { .. }))
}

impl Store {
    /// The revised form of a command, if its result on this state can differ.
    pub fn revised(&self, command: &Command) -> Option<Command> {
        if let Command::Batch(commands) = command {
            return self.revised_batch(commands);
        }
        if !changes_entry(command) && !self.meets_revised_rule(command) {
            return None;
        }
        let revised = Command::Revised(Box::new(command.clone()));
        let (before, after) = (self.would_accept(command), self.would_accept(&revised));
        // For config entries, the rules differ only in what they refuse.
        let differs = if changes_entry(command) { before != after } else { before || after };
        differs.then_some(revised)
    }

    /// Replaces the failure of a config entry or a transaction with that of the revised rules. A command that fails under both is
    /// proposed in its original form, whose reasons may no longer hold.
    pub fn revise_failure(&self, command: &Command, response: &mut CommandResponse) {
        let may_differ = || {
            changes_entry(command) || matches!(command, Command::Txn { ops, .. } if self.uses_node_ids(ops))
        };
        if is_failure(response) && may_differ() {
            let revised = self.would_answer(&Command::Revised(Box::new(command.clone().renewed())));
            if is_failure(&revised) {
                *response = revised;
            }
        }
    }

    /// Decides for each command on the state before the batch, as if they were concurrent writes.
    fn revised_batch(&self, commands: &[Command]) -> Option<Command> {
        let mut batch = None;
        for (at, command) in commands.iter().enumerate() {
            if let Some(revised) = self.revised(command) {
                batch.get_or_insert_with(|| commands.to_vec())[at] = revised;
            }
        }
        batch.map(Command::Batch)
    }

    fn would_accept(&self, command: &Command) -> bool {
        !is_failure(&self.would_answer(command))
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the revised rules concern only these commands")]
    fn meets_revised_rule(&self, command: &Command) -> bool {
        match command {
            Command::Acl(change) => self.acl.has_unsorted_links(change),
            Command::Register(request) => {
                self.renames_external_node(&request.tenancy, &request.id, &request.node)
            }
            Command::Txn { ops, .. } => self.uses_node_ids(ops),
            _ => false,
        }
    }

    fn renames_external_node(&self, tenancy: &Tenancy, id: &Str, name: &NodeName) -> bool {
        self.node_with_id(tenancy, id)
            .is_some_and(|row| row.node.name.folded() != name.folded() && !has_agent(row))
    }

    /// Whether a transaction gets a node by its ID, or renames one, possibly after creating it.
    fn uses_node_ids(&self, ops: &[TxnOp]) -> bool {
        let mut names = BTreeMap::new();
        ops.iter().any(|op| {
            let TxnOp::Node { verb, node } = op else { return false };
            let mut is_named_twice = || {
                names
                    .insert(fold(&node.id), node.name.folded())
                    .is_some_and(|name| name != node.name.folded())
            };
            !node.id.is_empty()
                && match verb {
                    RowVerb::Get => true,
                    RowVerb::Set | RowVerb::Cas => {
                        is_named_twice() || self.renames_external_node(&node.tenancy, &node.id, &node.name)
                    }
                    RowVerb::Delete | RowVerb::DeleteCas | RowVerb::Unknown(_) => false,
                }
        })
    }
}
