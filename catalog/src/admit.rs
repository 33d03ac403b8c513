//! Limits that the leader enforces before it proposes a write. Names that are already stored are exempt.
//!
//! The state machine does not check these limits, so that an earlier release's log replays to the same state.
//!
//! Registrations are checked by the agent that accepts them, because rejecting one here would fail its whole anti-entropy batch. Only
//! the tags that a single registration copies depend on the stored state, and are counted here.

mod renames;
mod tag_copies;

use crate::{
    export_resources::key_of,
    snapshot::Verifier,
    store::{Store, entries::Transition, prepared},
};
use std::io::{self, Write};
use types::{
    PeerName, Str, Tenancy,
    acl::AclCommand,
    codec,
    command::{CheckStatus, Command, CommandResponse, EntryChange, Register, Writer},
    entry::{ConfigEntry, EntryKey},
    export_resource::ExportOutcome,
    record::HealthCheck,
    txn::{RowVerb, TxnOp},
    validate::{
        Violation,
        limits::{
            self, CHECK_TAGS_MAX, ENTRY_CHANGES_BYTES_MAX, ENTRY_CHANGES_MAX, NAME_LEN_MAX, RENAMED_ROWS_MAX,
            REQUEST_CHECKS_MAX,
        },
    },
};

fn text(violation: Violation) -> Str {
    Str::from(violation.to_string())
}

/// Converts a command that has passed admission into the form that is written to the Raft log.
///
/// # Errors
/// The message for the client.
#[expect(clippy::wildcard_enum_match_arm, reason = "only prepared queries are rewritten")]
pub fn prepare(command: Command) -> Result<Command, Str> {
    match command {
        Command::PreparedQuerySet { query, create } | Command::PreparedQueryRe2Set { query, create } => {
            prepared::command(query, create)
        }
        Command::Batch(commands) => {
            commands.into_iter().map(prepare).collect::<Result<_, _>>().map(Command::Batch)
        }
        other => Ok(other),
    }
}

/// Maximum nesting depth of a client's command. It is two below the codec's limit, because the leader may wrap the command twice.
const NESTING_MAX: u32 = codec::NESTED_MAX - 2;

#[expect(clippy::wildcard_enum_match_arm, reason = "no other command holds commands")]
fn nesting(command: &Command) -> u32 {
    match command {
        Command::Batch(commands) => 1 + commands.iter().map(nesting).max().unwrap_or(0),
        Command::Revised(command) | Command::Stamped { command, .. } => 1 + nesting(command),
        _ => 0,
    }
}

impl Store {
    /// For a check-and-set of an API gateway or route, translates the `ModifyIndex` shown to clients into the entry's stored index.
    ///
    /// Outdated state is harmless here: if the entry has been rewritten, the comparison fails when the command is applied.
    #[expect(clippy::wildcard_enum_match_arm, reason = "clients write entries with these commands")]
    pub fn use_stored_cas(&self, command: &mut Command) {
        let (owner, key, cas) = match command {
            Command::ConfigEntrySet { entry, cas: Some(cas) } => (&entry.tenancy, entry.key(), cas),
            Command::ConfigEntryDelete { tenancy, kind, name, cas: Some(cas) } => {
                (&*tenancy, EntryKey::new(*kind, name), cas)
            }
            Command::EntryChanges(changes) => {
                for change in changes {
                    let (owner, key) = change.place();
                    let owner = owner.clone();
                    let (EntryChange::Set { cas, .. } | EntryChange::Delete { cas, .. }) = change;
                    *cas = cas.map(|shown| self.entries.stored_index(&owner, &key, shown).unwrap_or(shown));
                }
                return;
            }
            _ => return,
        };
        *cas = self.entries.stored_index(owner, &key, *cas).unwrap_or(*cas);
    }

    /// Rewrites the accessor ID in a token write or delete to the letter case of the stored token. The state machine compares IDs
    /// case-sensitively.
    pub fn use_stored_accessor(&self, command: &mut Command) {
        if let Command::Acl(change) = command {
            if let AclCommand::TokenDelete { accessor } = &mut **change {
                *accessor = self.acl.stored_accessor(accessor);
            } else if let AclCommand::TokenSet(write) = &mut **change {
                write.token.accessor = self.acl.stored_accessor(&write.token.accessor);
            }
        }
    }

    /// Rewrites the names of linked policies and roles to their stored spelling.
    pub fn use_stored_link_names(&self, command: &mut Command) {
        if let Command::Acl(change) = command {
            self.acl.respell_links(change);
        }
    }

    /// Turns a [`Command::CheckStatus`] into the registration of the stored check with that status.
    ///
    /// # Errors
    /// The check does not exist.
    pub fn use_stored_check(&self, command: &mut Command) -> Result<(), Str> {
        let Command::CheckStatus(update) = command else { return Ok(()) };
        let (CheckStatus { tenancy, node, check_id, status, output }, local) =
            (&**update, &PeerName::default());
        let stored = self.node(tenancy, local, node).zip(self.check_on(tenancy, local, node, check_id));
        let (node, check) = stored.ok_or_else(|| Str::from(format!("Unknown check ID '{check_id}'")))?;
        *command = Command::Register(Box::new(Register {
            node: node.name.clone(),
            address: node.address.clone(),
            tenancy: node.tenancy.clone(),
            skip_node_update: true,
            checks: vec![HealthCheck {
                status: status.clone(),
                output: output.clone(),
                ..HealthCheck::clone(check)
            }],
            ..Register::default()
        }));
        Ok(())
    }

    /// Checks a new write against the limits.
    ///
    /// # Errors
    /// The message for the client.
    pub fn admit(&self, command: &Command) -> Result<(), Str> {
        let copied_tags = if let Command::Register(request) = command {
            self.tags_copied_by_registration(request)
        } else if let Command::Txn { ops, .. } = command {
            let renamed = self.rows_renamed_again(ops);
            limits::count("services and checks whose node is renamed again", renamed, RENAMED_ROWS_MAX)
                .map_err(text)?;
            ops.iter().map(|op| self.tags_copied_by_operation(op)).sum()
        } else {
            0
        };
        limits::count("tags times checks", copied_tags, CHECK_TAGS_MAX).map_err(text)?;
        self.admit_part(command)
    }

    fn admit_part(&self, command: &Command) -> Result<(), Str> {
        if nesting(command) > NESTING_MAX {
            return Err("the commands are nested too deeply".into());
        }
        // Reject unknown tagged fields: they are unvalidated, and a later release that knows the tag would trust them.
        if let Some(record) = codec::needs(command).unknown
            && command.facts().writer == Writer::Agent
        {
            return Err(format!(
                "{record} has a field that the leader does not know: upgrade the servers first"
            )
            .into());
        }
        match command {
            Command::Batch(commands) => commands.iter().try_for_each(|command| self.admit_part(command)),
            Command::Revised(command) | Command::Stamped { command, .. } => self.admit_part(command),
            Command::External(command) => self.admit_external(command),
            Command::KvReplica(command) => self.admit_replica(command),
            Command::Primary(command) => Self::admit_primary(command),
            Command::CheckStatus(_) => Err("the status of a check must be written on its own".into()),
            Command::KvHistory(command) => self.admit_history(command),
            Command::Acl(change) => self.acl.admit_name(change),
            Command::ConfigEntrySet { entry, .. } => self.admit_entry(entry),
            Command::EntryChange(change) => match &**change {
                EntryChange::Set { entry, .. } => self.admit_entry(entry),
                EntryChange::Delete { tenancy, kind, name, .. } => {
                    self.admit_deletion(tenancy, &EntryKey::new(*kind, name))
                }
            },
            Command::EntryChanges(changes) => {
                self.owners_exist(command)?;
                self.admit_changes(changes)
            }
            Command::ConfigEntryDelete { tenancy, kind, name, .. } => {
                self.admit_deletion(tenancy, &EntryKey::new(*kind, name))
            }
            Command::Export(export) => {
                match self.entry_after(export)? {
                    Some(entry) => self.admit_entry(&entry)?,
                    None => self.admit_deletion(&export.tenancy(), &key_of(&export.tenancy()))?,
                }
                // Reject a write that changes nothing, to keep it out of the Raft log. The requesting agent then responds with the current
                // resource.
                let answer = self.dry_run(command);
                let changes = matches!(
                    answer,
                    CommandResponse::Export(ExportOutcome::Stored(_) | ExportOutcome::Deleted)
                );
                if changes { Ok(()) } else { Err("the write would change no export resource".into()) }
            }
            Command::Txn { ops, .. } => ops.iter().enumerate().try_for_each(|(at, op)| {
                self.admit_op(op).map_err(|e| Str::from(format!("operation {at}: {e}")))
            }),
            // Verify the first chunk of a snapshot archive here,
            // because an agent of an earlier release forwards an archive without verifying it.
            Command::RestoreChunk { at: 0, data, .. } => {
                Verifier::new(io::sink()).write_all(data).map_err(|e| Str::from(e.to_string()))
            }
            Command::PreparedQuerySet { query, .. } | Command::PreparedQueryRe2Set { query, .. } => {
                if self.prepared_query(&query.id).is_none_or(|stored| stored.name != query.name) {
                    limits::name("Query name", &query.name).map_err(text)?;
                }
                Ok(())
            }
            Command::SessionCreate(session) => {
                let checks = session.node_checks.len() + session.service_checks.as_ref().map_or(0, Vec::len);
                limits::count("checks", checks, REQUEST_CHECKS_MAX).map_err(text)?;
                limits::length("Session name", &session.name, NAME_LEN_MAX).map_err(text)
            }
            Command::Register(request) if !request.peer.is_local() => {
                Err("cannot register requests with PeerName in them".into())
            }
            // Rows imported from a peer are read-only, so they cannot be deregistered. A request with an unknown peer name is allowed, and
            // does nothing.
            Command::Deregister(request)
                if self.peering_named(request.tenancy.partition(), request.peer.as_str()).is_some() =>
            {
                let peer = request.peer.as_str();
                Err(format!(
                    "cannot deregister data imported from peer {peer:?}: only the peer can change it"
                )
                .into())
            }
            Command::Noop
            | Command::Register(_)
            | Command::Deregister(_)
            | Command::Kv { .. }
            | Command::CaSet { .. }
            | Command::AutopilotSet { .. }
            | Command::ReapTombstones { .. }
            | Command::FederationStateSet { .. }
            | Command::FederationStateDelete { .. }
            | Command::ReplicateConfigEntries { .. }
            | Command::ReplicateFederationStates { .. }
            | Command::CaSerial
            | Command::SessionDestroy { .. }
            | Command::ExpireKeys { .. }
            | Command::RestoreChunk { .. }
            | Command::RestoreCommit { .. }
            | Command::Migration(_)
            | Command::RestoreAbort
            | Command::CoordinateUpdates(_)
            | Command::PartitionSet(_)
            | Command::PartitionDelete { .. }
            | Command::NamespaceSet(_)
            | Command::NamespaceDelete { .. }
            | Command::PreparedQueryDelete { .. }
            | Command::ManualVips { .. }
            | Command::PartitionWithoutGossipSet(_)
            | Command::Peering(_)
            | Command::ReplicateTenancies(_)
            | Command::EnableGatewayVips => Ok(()),
        }
    }

    fn admit_entry(&self, entry: &ConfigEntry) -> Result<(), Str> {
        self.admit_content(entry)?;
        Transition::new(&self.entries, [((&entry.tenancy, entry.key()), Some(entry))]).admit()
    }

    /// Also applies the rules of the state machine, because a write that it refuses would still end the rollback to format 5.
    pub(crate) fn admit_changes(&self, changes: &[EntryChange]) -> Result<(), Str> {
        limits::count("config entries", changes.len(), ENTRY_CHANGES_MAX).map_err(text)?;
        let mut bytes = 0;
        for entry in changes.iter().filter_map(EntryChange::entry) {
            bytes +=
                self.admit_content(entry).map_err(|why| format!("{}/{}: {why}", entry.kind(), entry.name))?;
            limits::count("bytes of config entries", bytes, ENTRY_CHANGES_BYTES_MAX).map_err(text)?;
        }
        let transition = self.transition(changes)?;
        transition.admit()?;
        transition.check()
    }

    /// Returns the size of the entry.
    fn admit_content(&self, entry: &ConfigEntry) -> Result<usize, Str> {
        if self.entry_table(&entry.tenancy).is_none_or(|table| table.get(&entry.key()).is_none()) {
            limits::name("Name", &entry.name).map_err(text)?;
        }
        // Round-trip the entry through the codec, because a log entry that cannot be decoded would stop every server.
        let size =
            codec::encode(entry).and_then(|bytes| codec::decode::<ConfigEntry>(&bytes).map(|_| bytes.len()));
        let size = size.map_err(|e| format!("the entry cannot be stored: {e}"))?;
        self.admit_packed_resources(entry)?;
        Ok(size)
    }

    fn admit_deletion(&self, owner: &Tenancy, key: &EntryKey) -> Result<(), Str> {
        Transition::new(&self.entries, [((owner, key.clone()), None)]).admit()
    }

    fn admit_op(&self, op: &TxnOp) -> Result<(), Violation> {
        // Look up local rows: a transaction writes to the local catalog even if its operations name a peer.
        let local = &PeerName::default();
        match op {
            TxnOp::Node { verb: RowVerb::Set | RowVerb::Cas, node }
                if self.node(&node.tenancy, local, &node.name).is_none() =>
            {
                limits::name("Node name", &node.name)
            }
            TxnOp::Service { verb: RowVerb::Set | RowVerb::Cas, node, service } => {
                let stored = self.service_on(&service.tenancy, local, node, &service.id);
                if stored.is_some_and(|s| s.service == service.service && limits::service(s, 0).is_err()) {
                    return Ok(());
                }
                limits::service(service, 0)
            }
            TxnOp::Check { verb: RowVerb::Set | RowVerb::Cas, check } => {
                let stored = self.check_on(&check.tenancy, local, &check.node, &check.check_id);
                if stored.is_some_and(|c| c.name == check.name) { Ok(()) } else { limits::check(check) }
            }
            TxnOp::Kv { .. } | TxnOp::Node { .. } | TxnOp::Service { .. } | TxnOp::Check { .. } => Ok(()),
        }
    }
}
