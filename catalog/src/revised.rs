//! Decides which commands the leader wraps in [`Command::Revised`]. Servers apply a wrapped command with bug fixes that older releases
//! lack.
//!
//! A wrapped command prevents a downgrade, so a command is wrapped only if the fixes can change its result.

use crate::{
    catalog::has_agent,
    store::{Store, nodes::NodeRow},
};
use std::{collections::BTreeMap, slice, sync::Arc};
use types::{
    NodeName, Str, Tenancy,
    acl::AclCommand,
    command::{Command, CommandResponse},
    names::fold,
    record::SERF_HEALTH,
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

/// Whether `Command::Revised` changes any apply rule for this kind of command.
pub(crate) fn is_revisable(command: &Command) -> bool {
    changes_entry(command)
        || matches!(command, Command::Register(_) | Command::Txn { .. })
        || matches!(command, Command::Acl(change) if matches!(**change, AclCommand::TokenSet(_) | AclCommand::RoleSet { .. }))
}

/// The effect of applying a write as [`Command::Revised`], which enables bug fixes that older releases lack.
#[derive(Default, Debug)]
pub struct Revision {
    /// The command wrapped in `Command::Revised`. `None` if the bug fixes that this enables cannot change its result.
    pub command: Option<Command>,
    /// Corrections to apply to the response.
    pub failures: RevisedFailures,
}

/// Error messages to replace in a command's response.
///
/// A command that would fail both with and without `Command::Revised` is logged unwrapped, so that a downgrade stays possible. The client
/// should still see the revised error.
#[derive(Default, Debug)]
pub struct RevisedFailures(Vec<Failure>);

#[derive(Debug)]
struct Failure {
    /// The failed command's position in its batch, or 0 if it is not in a batch.
    position: usize,
    original: CommandResponse,
    revised: CommandResponse,
}

impl RevisedFailures {
    /// Rewrites the predicted errors in `response` to the ones that the command would give as `Command::Revised`.
    pub fn correct(self, response: &mut CommandResponse) {
        let responses = if let CommandResponse::Batch(responses) = response {
            responses.as_mut_slice()
        } else {
            slice::from_mut(response)
        };
        for Failure { position, original, revised } in self.0 {
            if let Some(response) = responses.get_mut(position).filter(|response| **response == original) {
                *response = revised;
            }
        }
    }
}

impl Store {
    /// Determines whether `command` would give a different result if wrapped in `Command::Revised`. Each command of a batch is checked
    /// separately.
    pub fn revise(&self, command: &Command) -> Revision {
        let mut failures = RevisedFailures::default();
        let command = if let Command::Batch(commands) = command {
            let mut batch = None;
            for (position, command) in commands.iter().enumerate() {
                if let Some(revised) = self.revise_one(command, position, &mut failures) {
                    batch.get_or_insert_with(|| commands.clone())[position] = revised;
                }
            }
            batch.map(Command::Batch)
        } else {
            self.revise_one(command, 0, &mut failures)
        };
        Revision { command, failures }
    }

    fn revise_one(
        &self,
        command: &Command,
        position: usize,
        failures: &mut RevisedFailures,
    ) -> Option<Command> {
        if !changes_entry(command) && !self.meets_revised_rule(command) {
            return None;
        }
        let wrapped = Command::Revised(Box::new(command.clone()));
        let (original, revised) = (self.dry_run(command), self.dry_run(&wrapped));
        match (is_failure(&original), is_failure(&revised)) {
            (true, true) => {
                failures.0.push(Failure { position, original, revised });
                None
            }
            // A config entry write that succeeds either way needs no wrapping, because `Command::Revised` changes only which such writes
            // are rejected.
            (false, false) if changes_entry(command) => None,
            _ => Some(wrapped),
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the revised rules concern only these commands")]
    fn meets_revised_rule(&self, command: &Command) -> bool {
        match command {
            Command::Acl(change) => self.acl.has_unsorted_links(change),
            Command::Register(request) => self
                .renamed_node(&request.tenancy, &request.id, &request.node)
                .is_some_and(|row| !has_agent(row)),
            Command::Txn { ops, .. } => self.uses_node_ids(ops),
            _ => false,
        }
    }

    fn renamed_node(&self, tenancy: &Tenancy, id: &Str, name: &NodeName) -> Option<&Arc<NodeRow>> {
        self.node_with_id(tenancy, id).filter(|row| row.node.name.folded() != name.folded())
    }

    /// Whether a transaction reads a node by ID, or renames an external node (one without an agent). A node also counts as external if this
    /// transaction creates it or deletes its `serfHealth` check.
    fn uses_node_ids(&self, ops: &[TxnOp]) -> bool {
        let (mut names, mut has_deleted_check) = (BTreeMap::new(), false);
        ops.iter().any(|op| {
            if let TxnOp::Check { verb: RowVerb::Delete | RowVerb::DeleteCas, check } = op {
                has_deleted_check |= fold(&check.check_id) == fold(SERF_HEALTH);
            }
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
                        is_named_twice()
                            || self
                                .renamed_node(&node.tenancy, &node.id, &node.name)
                                .is_some_and(|row| has_deleted_check || !has_agent(row))
                    }
                    RowVerb::Delete | RowVerb::DeleteCas | RowVerb::Unknown(_) => false,
                }
        })
    }
}
