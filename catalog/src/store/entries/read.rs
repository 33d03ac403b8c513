//! Config entry queries, discovery chain inputs, and merging of central defaults.

use super::{
    EntryTable,
    groups::any_group,
    status::{IndexTracker, StatusReader},
};
use crate::scope::Scoped;
use service_config::{Entries, View, api_gateway, chain, merge, sameness};
use std::{cell::RefCell, collections::BTreeSet, sync::Arc};
use types::{
    PeerName, Tenancy,
    entry::{ConfigEntry, EntryKey, EntryKind},
    query::QueryResult,
    record::NodeService,
};

/// Looks up entries in this table only, ignoring the requested tenancy.
impl Entries for EntryTable {
    fn entry(&self, _owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.get(&EntryKey::new(kind, name)).map(Arc::as_ref)
    }

    fn default_group(&self, _partition: &Tenancy) -> Option<&ConfigEntry> {
        self.list(Some(EntryKind::SamenessGroup)).map(Arc::as_ref).find(|group| sameness::is_default(group))
    }
}

impl Entries for Scoped<EntryTable> {
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.of(owner)?.entry(owner, kind, name)
    }

    fn default_group(&self, partition: &Tenancy) -> Option<&ConfigEntry> {
        self.of(partition)?.default_group(partition)
    }
}

/// Wraps the tables and records every key that is looked up.
struct KeyRecorder<'a> {
    tables: &'a Scoped<EntryTable>,
    keys: RefCell<BTreeSet<(Tenancy, EntryKey)>>,
}

impl Entries for KeyRecorder<'_> {
    fn entry(&self, owner: &Tenancy, kind: EntryKind, name: &str) -> Option<&ConfigEntry> {
        self.keys.borrow_mut().insert((owner.clone(), EntryKey::new(kind, name)));
        self.tables.entry(owner, kind, name)
    }

    fn default_group(&self, partition: &Tenancy) -> Option<&ConfigEntry> {
        let group = self.tables.default_group(partition);
        let keys = group.map(ConfigEntry::key).into_iter().chain([any_group()]);
        self.keys.borrow_mut().extend(keys.map(|key| (partition.clone(), key)));
        group
    }
}

/// Whether entries of this kind have a status or bindings that are computed on read.
pub(crate) fn has_derived_status(kind: EntryKind) -> bool {
    kind == EntryKind::BoundApiGateway || api_gateway::WITH_STATUS.contains(&kind)
}

/// Queries that span tenancies: an entry may reference other namespaces, and inherits partition-wide entries.
impl Scoped<EntryTable> {
    /// A tenancy's table, if it ever had entries.
    pub(super) fn of(&self, owner: &Tenancy) -> Option<&EntryTable> {
        const LOCAL: &PeerName = &PeerName(None);
        self.get_for(owner, LOCAL)
    }

    /// Index of the last change to an entry of this kind, in any tenancy.
    pub fn kind_index(&self, kind: EntryKind) -> u64 {
        self.iter().map(|(_, table)| table.kind_index(kind)).max().unwrap_or(0)
    }

    /// Index of the last change that can affect the status of API gateways and routes.
    fn status_index(&self) -> u64 {
        api_gateway::STATUS_INPUTS.iter().map(|kind| self.kind_index(*kind)).max().unwrap_or(0)
    }

    /// Answers [`types::query::Query::ConfigEntry`].
    pub fn read_entry(&self, owner: &Tenancy, key: &EntryKey) -> (QueryResult, u64) {
        if !has_derived_status(key.kind) {
            return self.read(owner, |table| {
                (QueryResult::ConfigEntry(table.get(key).cloned()), table.entry_index(key))
            });
        }
        (QueryResult::ConfigEntry(self.with_status(owner, key)), self.status_index())
    }

    /// Answers [`types::query::Query::ConfigEntries`].
    pub fn read_list(&self, owner: &Tenancy, kind: Option<EntryKind>) -> (QueryResult, u64) {
        let list = QueryResult::ConfigEntries;
        match kind {
            Some(kind) if !has_derived_status(kind) => {
                self.read(owner, |t| (list(t.list(Some(kind)).cloned().collect()), t.kind_index(kind)))
            }
            Some(kind) => (list(self.all_with_status(owner, Some(kind))), self.status_index()),
            None => (list(self.all_with_status(owner, None)), self.read(owner, EntryTable::index)),
        }
    }

    /// Reads an entry with its computed status. Its kind must satisfy [`has_derived_status`].
    pub(super) fn with_status(&self, owner: &Tenancy, key: &EntryKey) -> Option<Arc<ConfigEntry>> {
        let table = self.of(owner)?;
        let of = if key.kind == EntryKind::BoundApiGateway { EntryKind::ApiGateway } else { key.kind };
        let entry = table.get(&EntryKey { kind: of, name: key.name.clone() })?;
        let tracker = IndexTracker::new(self);
        StatusReader::new(&tracker, owner).read(entry, key.kind)
    }

    /// Lists the entries of one kind or of all, with their computed status.
    fn all_with_status(&self, owner: &Tenancy, kind: Option<EntryKind>) -> Vec<Arc<ConfigEntry>> {
        let Some(table) = self.of(owner) else { return Vec::new() };
        let tracker = IndexTracker::new(self);
        let reader = StatusReader::new(&tracker, owner);
        let shown = |entry: &Arc<ConfigEntry>| match has_derived_status(entry.kind()) {
            true => reader.read(entry, entry.kind()),
            false => Some(entry.clone()),
        };
        let bound = || {
            let gateways = table.list(Some(EntryKind::ApiGateway));
            gateways.filter_map(|entry| reader.read(entry, EntryKind::BoundApiGateway))
        };
        match kind {
            Some(EntryKind::BoundApiGateway) => bound().collect(),
            Some(kind) => table.list(Some(kind)).filter_map(shown).collect(),
            None => table.list(None).filter_map(shown).chain(bound()).collect(),
        }
    }

    /// Returns the keys of all config entries, existing or not, that a service's discovery chain depends on.
    pub fn chain_keys(&self, owner: &Tenancy, service: &str) -> BTreeSet<(Tenancy, EntryKey)> {
        let recorder = KeyRecorder { tables: self, keys: RefCell::default() };
        chain::trace(&View::new(&recorder, owner), service);
        recorder.keys.into_inner()
    }

    /// The entries that a service's discovery chain is compiled from, and the highest index at which any of these entries changed.
    pub fn of_chain(&self, owner: &Tenancy, service: &str) -> (Vec<Arc<ConfigEntry>>, u64) {
        let keys = self.chain_keys(owner, service);
        let tables = || keys.iter().filter_map(|(owner, key)| Some((self.of(owner)?, key)));
        let index = tables().map(|(table, key)| table.entry_index(key)).max().unwrap_or(0);
        (tables().filter_map(|(table, key)| table.get(key).cloned()).collect(), index)
    }

    /// Merges central defaults into the proxy and gateway registrations in `result`.
    #[expect(clippy::wildcard_enum_match_arm, reason = "`merge_tenancy` selects the queries")]
    pub fn merge_into(&self, tenancy: &Tenancy, result: &mut QueryResult) {
        let view = View::new(self, tenancy);
        let fill = |service: &mut Arc<NodeService>| {
            if let Some(merged) = merge::displayed(&view.of(&service.tenancy), service) {
                *service = Arc::new(merged);
            }
        };
        match result {
            QueryResult::ServiceNodes(rows) => rows.iter_mut().for_each(|row| fill(&mut row.service)),
            QueryResult::ServiceHealth(rows) => rows.iter_mut().for_each(|row| fill(&mut row.service)),
            QueryResult::NodeServices(Some((_, services))) => services.iter_mut().for_each(fill),
            _ => {}
        }
    }
}
