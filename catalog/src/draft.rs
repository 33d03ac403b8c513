//! Dry-run writes of config entries.

use crate::{
    ChangeSet, Scope, Store,
    store::entries::{EntryCheck, EntryScope},
};
use std::sync::Arc;
use types::{
    Str,
    command::{Command, CommandResponse, EntryChange},
    entry::ConfigEntry,
    format::Rules,
};

/// A set of config entries that validates changes as the servers would.
#[derive(Debug)]
pub struct Draft {
    store: Store,
    index: u64,
}

impl Draft {
    /// Creates a draft that holds the given existing config entries, without validating them.
    pub fn new(entries: &[Arc<ConfigEntry>]) -> Self {
        let mut store = Store::new();
        for entry in entries {
            store.entries.get_mut(&Scope::local(&entry.tenancy)).insert(entry.clone());
        }
        Self { store, index: 0 }
    }

    /// Adds a prepared config entry to the draft.
    ///
    /// # Errors
    /// The message with which the servers would reject the entry.
    pub fn set(&mut self, entry: &ConfigEntry) -> Result<(), Str> {
        let check = self.admit(&Command::ConfigEntrySet { entry: Box::new(entry.clone()), cas: None })?;
        outcome(self.store.set_entry(self.index, entry, None, check, &mut ChangeSet::default()))
    }

    /// Deletes the entry of this kind and name.
    ///
    /// # Errors
    /// As [`Self::set`].
    pub fn delete(&mut self, entry: &ConfigEntry) -> Result<(), Str> {
        let (tenancy, kind, name) = (entry.tenancy.clone(), entry.kind(), entry.name.clone());
        let check = self.admit(&Command::ConfigEntryDelete { tenancy, kind, name, cas: None })?;
        outcome(self.store.delete_entry(
            self.index,
            &entry.tenancy,
            entry.key(),
            None,
            check,
            &mut ChangeSet::default(),
        ))
    }

    /// Validates changes that are written together. Their owners are not checked.
    ///
    /// # Errors
    /// As [`Self::set`].
    pub fn check_together(&self, changes: &[EntryChange]) -> Result<(), Str> {
        self.store.admit_changes(changes)
    }

    fn admit(&mut self, command: &Command) -> Result<EntryCheck, Str> {
        self.store.admit(command)?;
        self.index += 1;
        let scope = if command.is_dated() { EntryScope::All } else { EntryScope::Own };
        Ok(EntryCheck { scope, rules: Rules::Revised })
    }
}

fn outcome(response: CommandResponse) -> Result<(), Str> {
    if let CommandResponse::Refused(reason) = response { Err(reason) } else { Ok(()) }
}
