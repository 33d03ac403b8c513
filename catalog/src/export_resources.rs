//! Keeps the export resources of a partition and its `exported-services` entry consistent.

use crate::{
    changes::ChangeSet,
    scope::Scope,
    store::{Store, entries::EntryCheck},
};
use std::sync::Arc;
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse, EntryChange},
    entry::{ConfigEntry, EntryKey, EntryKind},
    export_resource::{
        ExportChange, ExportCommand, ExportOutcome, ExportResource, ExportSet, RESOURCES_BYTES_MAX,
        StoredExports,
    },
    legacy::export_resources as legacy,
    query::QueryResult,
};

pub(crate) fn key_of(owner: &Tenancy) -> EntryKey {
    EntryKey::new(EntryKind::ExportedServices, owner.partition())
}

/// Whether `key` is the partition's `exported-services` entry.
pub(crate) fn has_exports(owner: &Tenancy, key: &EntryKey) -> bool {
    key.kind == EntryKind::ExportedServices && *key == key_of(owner) && *owner == owner.node_scope()
}

/// The `exported-services` entries that `command` writes.
fn written_exports(command: &Command) -> impl Iterator<Item = &ConfigEntry> {
    let single = if let Command::ConfigEntrySet { entry, .. } = command { Some(&**entry) } else { None };
    let entries = single.into_iter().chain(command.entry_changes().iter().filter_map(EntryChange::entry));
    entries.filter(|entry| has_exports(&entry.tenancy, &entry.key()))
}

/// Whether `command` writes an `exported-services` entry, and so may need [`Store::export_conversions`].
pub fn writes_exports(command: &Command) -> bool {
    written_exports(command).next().is_some()
}

fn text(error: impl ToString) -> Str {
    error.to_string().into()
}

fn too_large() -> Str {
    format!("the export resources of a partition exceed {RESOURCES_BYTES_MAX} bytes").into()
}

impl Store {
    fn stored_exports(&self, owner: &Tenancy) -> StoredExports {
        let entry = self.entry_table(owner).and_then(|table| table.get(&key_of(owner))).cloned();
        StoredExports { entry, rows: self.export_resources.get(owner.partition()).to_vec() }
    }

    pub(crate) fn read_export_resources(&self, partition: &str) -> (QueryResult, u64) {
        let owner = Tenancy::new(partition, "");
        let (_, index) = self.entries.read_entry(&owner, &key_of(&owner));
        (QueryResult::ExportResources(self.stored_exports(&owner)), index)
    }

    /// Returns a migration command to apply before `command` for each `exported-services` entry in storage format 3 that it changes. The
    /// migration moves the embedded export resources out of the entry.
    pub fn export_conversions(&self, command: &Command) -> Vec<Command> {
        written_exports(command).filter_map(|entry| self.export_conversion(command, entry)).collect()
    }

    fn export_conversion(&self, command: &Command, entry: &ConfigEntry) -> Option<Command> {
        let (owner, stored) = (&entry.tenancy, self.stored_exports(&entry.tenancy));
        let is_due = stored.rows.is_empty()
            && ExportSet::open(owner, &stored).is_ok_and(|set| !set.rows().is_empty())
            && stored.entry.is_some_and(|old| !old.has_same_content(entry))
            && self.dry_run(&command.clone().renewed()) == CommandResponse::Bool(true);
        let (partition, change) = (Str::new(owner.partition()), ExportChange::Convert);
        is_due
            .then(|| Command::Export(Box::new(ExportCommand { partition, change, version: Str::default() })))
    }

    /// Dry-runs a command on a copy of the state. This keeps a failing write out of the Raft log, where its storage format 4 would prevent
    /// a downgrade.
    pub(crate) fn dry_run(&self, command: &Command) -> CommandResponse {
        self.clone().simulate(command)
    }

    /// Returns the entry that `command` would produce, for admission checks.
    ///
    /// # Errors
    /// The resources are corrupt, or would be too large.
    pub(crate) fn entry_after(&self, command: &ExportCommand) -> Result<Option<ConfigEntry>, Str> {
        let owner = command.tenancy();
        let mut set = ExportSet::open(&owner, &self.stored_exports(&owner)).map_err(text)?;
        if matches!(set.apply(command, self.row_index() + 1), ExportOutcome::Stored(_))
            && !set.is_within_limit()
        {
            return Err(too_large());
        }
        Ok(set.entry())
    }

    /// Validates the export resources that storage format 3 embeds in an `exported-services` entry.
    ///
    /// # Errors
    /// The resources are corrupt, or would exceed the size limit together with the stored resources.
    pub(crate) fn admit_packed_resources(&self, entry: &ConfigEntry) -> Result<(), Str> {
        if !has_exports(&entry.tenancy, &entry.key()) || !legacy::is_in(entry) {
            return Ok(());
        }
        let rows = self.export_resources.get(entry.tenancy.partition());
        if ExportSet::rewritten(rows, entry.clone(), false).map_err(text)?.is_within_limit() {
            return Ok(());
        }
        Err(too_large())
    }

    /// Applies [`Command::Export`].
    ///
    /// # Errors
    /// The resources are corrupt, or the entry conflicts with other entries. Nothing was changed.
    pub(crate) fn change_export(
        &mut self,
        index: u64,
        command: &ExportCommand,
        changes: &mut ChangeSet,
    ) -> Result<ExportOutcome, Str> {
        let owner = command.tenancy();
        let mut set = ExportSet::open(&owner, &self.stored_exports(&owner)).map_err(text)?;
        let outcome = set.apply(command, index);
        if command.change == ExportChange::Convert {
            // Convert the export resources to rows without advancing the entry's index. Otherwise the check-and-set write that follows
            // would fail.
            self.export_resources.replace(owner.partition(), set.rows());
        } else if matches!(outcome, ExportOutcome::Stored(_) | ExportOutcome::Deleted) {
            let answer = match set.entry() {
                Some(entry) => self.store_with_resources(index, &entry, set.rows(), EntryCheck::ALL, changes),
                None => self.delete_entry(index, &owner, key_of(&owner), None, EntryCheck::ALL, changes),
            };
            if let CommandResponse::Refused(why) = answer {
                return Err(why);
            }
        }
        Ok(outcome)
    }

    /// Stores a new `exported-services` entry for a partition that also has export resources. A resource is deleted only if the new entry
    /// keeps none of that resource's exports.
    pub(crate) fn rewrite_exports(
        &mut self,
        index: u64,
        entry: &ConfigEntry,
        cas: Option<u64>,
        check: EntryCheck,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let stored = self.stored_exports(&entry.tenancy);
        let set = match ExportSet::rewritten(&stored.rows, entry.clone(), cas.is_some()) {
            Ok(set) => set,
            Err(damaged) => return CommandResponse::Refused(text(damaged)),
        };
        let (rows, entry) = (set.rows(), set.into_entry());
        if rows == stored.rows && stored.entry.as_ref().is_some_and(|old| old.has_same_content(&entry)) {
            return CommandResponse::Bool(true);
        }
        if cas.is_some_and(|cas| cas != stored.entry.map_or(0, |old| old.index.modify)) {
            return CommandResponse::Bool(false);
        }
        self.store_with_resources(index, &entry, rows, check, changes)
    }

    /// Stores the entry and its resources. The entry gets a new index even if only the resources differ.
    fn store_with_resources(
        &mut self,
        index: u64,
        entry: &ConfigEntry,
        rows: Vec<Arc<ExportResource>>,
        check: EntryCheck,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let answer = self.store_entry(index, entry, None, check, changes);
        if answer == CommandResponse::Bool(true) {
            self.entries.get_mut(&Scope::local(&entry.tenancy)).touch(index, entry.key(), changes);
            self.export_resources.replace(entry.tenancy.partition(), rows);
        }
        answer
    }
}
