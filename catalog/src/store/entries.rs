//! Configuration entries of one partition and namespace.
//!
//! An entry that is written or removed must leave every other one usable: `graph` looks at what the change reaches, on the
//! tables as they would be. This happens while applying, so that two writes that are fine alone cannot break each other.

mod graph;
mod groups;
mod intentions;
mod links;
mod read;
mod status;

pub(crate) use graph::{check_exports, check_growth, check_provider_deletion};
pub(crate) use read::is_told_more;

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

/// Indexes of one kind.
#[derive(Clone, Copy, Default, PartialEq, Debug)]
struct KindIndex {
    /// Last change of an entry.
    pub changed: u64,
    /// Last time an entry disappeared.
    pub extinct: u64,
}

/// Which entries a change has to fit to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum EntryScope {
    /// Those of its owner, as if there were no other.
    Own,
    /// All.
    All,
}

/// How a change is validated against other entries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryCheck {
    pub scope: EntryScope,
    pub rules: Rules,
}

impl EntryCheck {
    pub const ALL: Self = Self { scope: EntryScope::All, rules: Rules::Original };

    pub fn against(self, all: &Scoped<EntryTable>) -> Others<'_> {
        Others { tables: (self.scope == EntryScope::All).then_some(all), rules: self.rules }
    }
}

/// The tables that a change must fit besides that of its owner, and by which rules.
#[derive(Clone, Copy)]
pub(crate) struct Others<'a> {
    tables: Option<&'a Scoped<EntryTable>>,
    rules: Rules,
}

/// Keys of the intentions that apply to these destinations.
pub(crate) fn intention_keys(destinations: &[Str]) -> BTreeSet<EntryKey> {
    let names = destinations.iter().map(Str::as_str).chain(["*"]);
    names.map(|name| EntryKey::new(EntryKind::ServiceIntentions, name)).collect()
}

/// Entries by kind and name.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct EntryTable {
    rows: OrdMap<EntryKey, Arc<ConfigEntry>>,
    kinds: OrdMap<EntryKind, KindIndex>,
    links: Links,
    /// Last change of anything.
    index: u64,
}

impl EntryTable {
    /// One entry.
    pub fn get(&self, key: &EntryKey) -> Option<&Arc<ConfigEntry>> {
        self.rows.get(key)
    }
    /// Entries of a kind in the order of their names, or all in the order of their kinds.
    pub fn list(&self, kind: Option<EntryKind>) -> impl Iterator<Item = &Arc<ConfigEntry>> {
        let from = kind.map(|kind| EntryKey { kind, name: Str::default() });
        let from = from.map_or(Bound::Unbounded, Bound::Included);
        self.rows
            .range((from, Bound::Unbounded))
            .take_while(move |(key, _)| kind.is_none_or(|k| k == key.kind))
            .map(|(_, entry)| entry)
    }
    /// Folded names of the terminating gateways of this table, which `from` owns, that link `owner`'s service of this folded name.
    pub fn gateways_linking(&self, from: &Tenancy, owner: &Tenancy, service: &Str) -> Vec<Str> {
        let links = self.links.to(service).filter(|link| link.from.kind == EntryKind::TerminatingGateway);
        links
            .filter(|l| from.named(&l.partition, &l.namespace) == *owner)
            .map(|l| l.from.name.clone())
            .collect()
    }
    /// Last change of any entry of the kind.
    pub fn kind_index(&self, kind: EntryKind) -> u64 {
        self.kinds.get(&kind).map_or(0, |k| k.changed)
    }
    /// Last change of anything.
    pub fn index(&self) -> u64 {
        self.index
    }
    /// Index of one entry; that of the last one of its kind that disappeared when there is none.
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
        if old.is_some_and(|o| o.says_the_same(entry)) {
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

    /// Takes over a table in which the entry of `key` is another one, if everything still fits together.
    fn replace_with(
        &mut self,
        mut after: Self,
        index: u64,
        tenancy: &Tenancy,
        key: EntryKey,
        others: Others<'_>,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let checked = match others.tables {
            None => graph::check_alone(self, &after, &key, others.rules),
            Some(tables) => {
                let mut all = tables.clone();
                *all.get_mut(&Scope::local(tenancy)) = after.clone();
                graph::check(self, &all, tenancy, &key, others.rules)
            }
        };
        if let Err(text) = checked {
            return CommandResponse::Refused(Str::from(text));
        }
        after.moved(index, tenancy, key, changes);
        *self = after;
        CommandResponse::Bool(true)
    }

    /// Stores an entry that another datacenter checked.
    pub fn put(&mut self, index: u64, entry: &ConfigEntry, changes: &mut ChangeSet) {
        let key = entry.key();
        let old = self.rows.get(&key);
        if old.is_some_and(|o| o.says_the_same(entry)) {
            return;
        }
        let mut entry = entry.clone();
        entry.index = RaftIndex { create: old.map_or(index, |o| o.index.create), modify: index };
        let tenancy = entry.tenancy.clone();
        self.insert(Arc::new(entry));
        self.moved(index, &tenancy, key, changes);
    }

    /// Removes an entry that another datacenter removed.
    pub fn remove(&mut self, index: u64, tenancy: &Tenancy, key: &EntryKey, changes: &mut ChangeSet) {
        if self.take(key) {
            self.moved(index, tenancy, key.clone(), changes);
        }
    }

    /// Gives an entry a new index, because something that is read with it has changed.
    pub fn touch(&mut self, index: u64, key: EntryKey, changes: &mut ChangeSet) {
        let Some(entry) = self.rows.get_mut(&key) else { return };
        Arc::make_mut(entry).index.modify = index;
        let tenancy = entry.tenancy.clone();
        self.moved(index, &tenancy, key, changes);
    }

    /// Notes that the entry of `key` was stored or removed.
    fn moved(&mut self, index: u64, tenancy: &Tenancy, key: EntryKey, changes: &mut ChangeSet) {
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

    /// Puts a row where it is found; nothing else moves.
    pub fn insert(&mut self, entry: Arc<ConfigEntry>) {
        if let Some(old) = self.rows.insert(entry.key(), entry.clone()) {
            self.links.remove(&old);
        }
        self.links.add(&entry);
    }
    /// Removes a row; whether it existed.
    fn take(&mut self, key: &EntryKey) -> bool {
        self.rows.remove(key).inspect(|old| self.links.remove(old)).is_some()
    }
    /// Sets what rows do not tell.
    pub fn set_indexes(&mut self, index: u64, kinds: Vec<(EntryKind, u64, u64)>) {
        self.index = index;
        let kinds = kinds.into_iter();
        self.kinds = kinds.map(|(k, changed, extinct)| (k, KindIndex { changed, extinct })).collect();
    }
    /// Gives a snapshot what it needs to build the table again.
    pub fn save(&self, scope: &Scope, parts: &mut Parts) {
        if self.index == 0 {
            return;
        }
        let kinds = self.kinds.iter().map(|(k, i)| (*k, i.changed, i.extinct)).collect();
        parts.head(Record::EntryTable { tenancy: scope.tenancy.clone(), index: self.index, kinds });
        parts.rows(&self.rows, |_, entry| Record::Entry(entry.clone()));
    }
}
