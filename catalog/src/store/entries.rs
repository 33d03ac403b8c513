//! The config entries of one partition and namespace.
//!
//! A write or deletion must leave all other entries valid, which `graph` checks. The check runs when the command is applied, so that two
//! concurrent writes that are each valid cannot combine into an invalid state.

mod graph;
mod groups;
mod intentions;
mod links;
mod read;
mod status;

pub(crate) use graph::Transition;
pub(crate) use read::has_derived_status;

use crate::{
    changes::ChangeSet,
    scope::{Scope, Scoped},
    snapshot::{Parts, Record},
    topic::{TableTopic, Topic},
};
use imbl::OrdMap;
use links::Links;
use std::{collections::BTreeSet, ops::Bound, sync::Arc};
use types::{
    Str, Tenancy,
    command::CommandResponse,
    entry::{ConfigEntry, EntryKey, EntryKind},
    format::Rules,
    record::RaftIndex,
};

#[derive(Clone, Copy, Default, PartialEq, Debug)]
struct KindIndex {
    /// Index of the last change.
    pub changed: u64,
    /// Index of the last deletion.
    pub extinct: u64,
}

/// The entries against which a change is validated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryScope {
    /// Validate only against the entries in the same partition and namespace.
    Own,
    /// The entries of all tenancies.
    All,
    /// None, because the change is a part of a [`Transition`] that has been validated.
    Validated,
}

/// Options for validating a config entry change against the other config entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryCheck {
    pub scope: EntryScope,
    pub rules: Rules,
}

impl EntryCheck {
    pub const ALL: Self = Self { scope: EntryScope::All, rules: Rules::Original };

    pub fn against(self, all: &Scoped<EntryTable>) -> Others<'_> {
        Others { tables: all, check: self }
    }
}

/// The other tenancies' tables to validate a change against, and the rule set to use.
#[derive(Clone, Copy)]
pub(crate) struct Others<'a> {
    tables: &'a Scoped<EntryTable>,
    check: EntryCheck,
}

/// Returns the keys of the `service-intentions` entries that apply to these destinations.
pub(crate) fn intention_keys(destinations: &[Str]) -> BTreeSet<EntryKey> {
    let names = destinations.iter().map(Str::as_str).chain(["*"]);
    names.map(|name| EntryKey::new(EntryKind::ServiceIntentions, name)).collect()
}

#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct EntryTable {
    rows: OrdMap<EntryKey, Arc<ConfigEntry>>,
    kinds: OrdMap<EntryKind, KindIndex>,
    links: Links,
    /// Index of the last change to the table.
    index: u64,
}

impl EntryTable {
    /// Looks up an entry.
    pub fn get(&self, key: &EntryKey) -> Option<&Arc<ConfigEntry>> {
        self.rows.get(key)
    }
    /// Lists the entries of one kind or of all, sorted by kind and name.
    pub fn list(&self, kind: Option<EntryKind>) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        let from = kind.map(|kind| EntryKey { kind, name: Str::default() });
        let from = from.map_or(Bound::Unbounded, Bound::Included);
        self.rows
            .range((from, Bound::Unbounded))
            .take_while(move |(key, _)| kind.is_none_or(|k| k == key.kind))
            .map(|(_, entry)| entry)
    }
    /// Returns the case-folded names of the terminating gateways linked to `service`.
    /// `from` is this table's tenancy, and `owner` the service's.
    pub fn gateways_linking(&self, from: &Tenancy, owner: &Tenancy, service: &Str) -> Vec<Str> {
        let links = self.links.to(service).filter(|link| link.from.kind == EntryKind::TerminatingGateway);
        links
            .filter(|l| from.named(&l.partition, &l.namespace) == *owner)
            .map(|l| l.from.name.clone())
            .collect()
    }
    /// Index of the last change to any entry of this kind.
    pub fn kind_index(&self, kind: EntryKind) -> u64 {
        self.kinds.get(&kind).map_or(0, |k| k.changed)
    }
    /// Index of the last change to the table.
    pub fn index(&self) -> u64 {
        self.index
    }
    /// An entry's modify index or, if it is absent, the index of the last deletion of its kind.
    pub fn entry_index(&self, key: &EntryKey) -> u64 {
        match self.rows.get(key) {
            Some(entry) => entry.index.modify,
            None if *key == groups::any_group() => self.kind_index(key.kind),
            None => self.kinds.get(&key.kind).map_or(0, |k| k.extinct),
        }
    }

    /// Stores an entry, see [`types::command::Command::ConfigEntrySet`].
    pub fn set(
        &mut self,
        index: u64,
        entry: &ConfigEntry,
        cas: Option<u64>,
        others: Others<'_>,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let key = entry.key();
        let old = self.rows.get(&key);
        if old.is_some_and(|o| o.has_same_content(entry)) {
            return CommandResponse::Bool(true);
        }
        if cas.is_some_and(|cas| cas != old.map_or(0, |o| o.index.modify)) {
            return CommandResponse::Bool(false);
        }
        let mut entry = entry.clone();
        entry.index = RaftIndex { create: old.map_or(index, |o| o.index.create), modify: index };
        let tenancy = entry.tenancy.clone();
        let mut after = self.clone();
        after.insert(Arc::new(entry));
        self.replace_with(after, index, &tenancy, key, others, changes)
    }

    /// Removes an entry, see [`types::command::Command::ConfigEntryDelete`].
    pub fn delete(
        &mut self,
        index: u64,
        tenancy: &Tenancy,
        key: EntryKey,
        cas: Option<u64>,
        others: Others<'_>,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let Some(old) = self.rows.get(&key) else { return CommandResponse::Bool(true) };
        if cas.is_some_and(|cas| cas != old.index.modify) {
            return CommandResponse::Bool(false);
        }
        let mut after = self.clone();
        after.take(&key);
        self.replace_with(after, index, tenancy, key, others, changes)
    }

    /// Replaces this table with an updated copy, if the copy passes cross-entry validation. Only the entry at `key` may differ.
    fn replace_with(
        &mut self,
        mut after: Self,
        index: u64,
        tenancy: &Tenancy,
        key: EntryKey,
        others: Others<'_>,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let EntryCheck { scope, rules } = others.check;
        let checked = match scope {
            EntryScope::Own => graph::check_alone(self, &after, &key, rules),
            EntryScope::All => {
                let mut all = others.tables.clone();
                *all.get_mut(&Scope::local(tenancy)) = after.clone();
                graph::check(self, &all, tenancy, &key, rules)
            }
            EntryScope::Validated => Ok(()),
        };
        if let Err(text) = checked {
            return CommandResponse::Refused(Str::from(text));
        }
        after.record_change(index, tenancy, key, changes);
        *self = after;
        CommandResponse::Bool(true)
    }

    /// Stores a replicated entry, which the source datacenter has already validated.
    pub fn put(&mut self, index: u64, entry: &ConfigEntry, changes: &mut ChangeSet) {
        let key = entry.key();
        let old = self.rows.get(&key);
        if old.is_some_and(|o| o.has_same_content(entry)) {
            return;
        }
        let mut entry = entry.clone();
        entry.index = RaftIndex { create: old.map_or(index, |o| o.index.create), modify: index };
        let tenancy = entry.tenancy.clone();
        self.insert(Arc::new(entry));
        self.record_change(index, &tenancy, key, changes);
    }

    /// Applies a replicated deletion.
    pub fn remove(&mut self, index: u64, tenancy: &Tenancy, key: &EntryKey, changes: &mut ChangeSet) {
        if self.take(key) {
            self.record_change(index, tenancy, key.clone(), changes);
        }
    }

    /// Bumps an entry's index. Used when data that is returned along with the entry has changed.
    pub fn touch(&mut self, index: u64, key: EntryKey, changes: &mut ChangeSet) {
        let Some(entry) = self.rows.get_mut(&key) else { return };
        Arc::make_mut(entry).index.modify = index;
        let tenancy = entry.tenancy.clone();
        self.record_change(index, &tenancy, key, changes);
    }

    /// Advances the indexes and notifies watchers after the entry at `key` was stored or removed.
    fn record_change(&mut self, index: u64, tenancy: &Tenancy, key: EntryKey, changes: &mut ChangeSet) {
        let kind = self.kinds.entry(key.kind).or_default();
        kind.changed = index;
        if !self.rows.contains_key(&key) {
            kind.extinct = index;
        }
        self.index = index;
        changes.touch(Topic::ConfigKind(tenancy.clone(), key.kind));
        changes.touch(Topic::EveryConfigKind(key.kind));
        if key.kind == EntryKind::SamenessGroup {
            changes.touch(Topic::ConfigEntry(tenancy.clone(), groups::any_group()));
        }
        changes.touch(Topic::ConfigEntry(tenancy.clone(), key));
        changes.touch(Topic::ConfigEntries(tenancy.clone()));
        changes.touch(TableTopic::ConfigEntries);
    }

    /// Inserts an entry, without advancing Raft indexes or notifying watchers.
    pub fn insert(&mut self, entry: Arc<ConfigEntry>) {
        if let Some(old) = self.rows.insert(entry.key(), entry.clone()) {
            self.links.remove(&old);
        }
        self.links.add(&entry);
    }
    /// Removes a row, and returns whether it existed.
    fn take(&mut self, key: &EntryKey) -> bool {
        self.rows.remove(key).inspect(|old| self.links.remove(old)).is_some()
    }
    /// Restores the indexes that cannot be derived from the rows.
    pub fn set_indexes(&mut self, index: u64, kinds: Vec<(EntryKind, u64, u64)>) {
        self.index = index;
        let kinds = kinds.into_iter();
        self.kinds = kinds.map(|(k, changed, extinct)| (k, KindIndex { changed, extinct })).collect();
    }
    /// Adds the table's records to a snapshot.
    pub fn save(&self, scope: &Scope, parts: &mut Parts) {
        if self.index == 0 {
            return;
        }
        let kinds = self.kinds.iter().map(|(k, i)| (*k, i.changed, i.extinct)).collect();
        parts.head(Record::EntryTable { tenancy: scope.tenancy.clone(), index: self.index, kinds });
        parts.rows(&self.rows, |_, entry| Record::Entry(entry.clone()));
    }
}
