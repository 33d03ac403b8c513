//! Questions about what entries make of services.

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

/// One table alone, whoever owns what is looked for.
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

/// Tables that remember what was looked for.
struct Watched<'a> {
    tables: &'a Scoped<EntryTable>,
    keys: RefCell<BTreeSet<(Tenancy, EntryKey)>>,
}

impl Entries for Watched<'_> {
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

/// Whether entries of a kind are shown with more than what is stored.
pub(crate) fn is_told_more(kind: EntryKind) -> bool {
    kind == EntryKind::BoundApiGateway || api_gateway::WITH_STATUS.contains(&kind)
}

/// Questions that the entries of several owners answer: those of a namespace may name others, and obey their partition's.
impl Scoped<EntryTable> {
    /// Entries of an owner, if there ever were any.
    pub(super) fn of(&self, owner: &Tenancy) -> Option<&EntryTable> {
        const LOCAL: &PeerName = &PeerName(None);
        self.get_for(owner, LOCAL)
    }

    /// Last change of an entry of the kind, whoever owns it.
    pub fn kind_index(&self, kind: EntryKind) -> u64 {
        self.iter().map(|(_, table)| table.kind_index(kind)).max().unwrap_or(0)
    }

    /// Last change of what the status of API gateways and their routes follows from.
    fn status_index(&self) -> u64 {
        api_gateway::DECIDING.iter().map(|kind| self.kind_index(*kind)).max().unwrap_or(0)
    }

    /// Answers [`types::query::Query::ConfigEntry`].
    pub fn read_entry(&self, owner: &Tenancy, key: &EntryKey) -> (QueryResult, u64) {
        if !is_told_more(key.kind) {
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
            Some(kind) if !is_told_more(kind) => {
                self.read(owner, |t| (list(t.list(Some(kind)).cloned().collect()), t.kind_index(kind)))
            }
            Some(kind) => (list(self.all_with_status(owner, Some(kind))), self.status_index()),
            None => (list(self.all_with_status(owner, None)), self.read(owner, EntryTable::index)),
        }
    }

    /// An entry for which [`is_told_more`] holds.
    pub(super) fn with_status(&self, owner: &Tenancy, key: &EntryKey) -> Option<Arc<ConfigEntry>> {
        let table = self.of(owner)?;
        let of = if key.kind == EntryKind::BoundApiGateway { EntryKind::ApiGateway } else { key.kind };
        let entry = table.get(&EntryKey { kind: of, name: key.name.clone() })?;
        let tracker = IndexTracker::new(self);
        StatusReader::new(&tracker, owner).read(entry, key.kind)
    }

    /// Entries of a kind, or all.
    fn all_with_status(&self, owner: &Tenancy, kind: Option<EntryKind>) -> Vec<Arc<ConfigEntry>> {
        let Some(table) = self.of(owner) else { return Vec::new() };
        let tracker = IndexTracker::new(self);
        let reader = StatusReader::new(&tracker, owner);
        let shown = |entry: &Arc<ConfigEntry>| match is_told_more(entry.kind()) {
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

    /// Keys of the entries, existing or not, that the chain of a service depends on.
    pub fn chain_keys(&self, owner: &Tenancy, service: &str) -> BTreeSet<(Tenancy, EntryKey)> {
        let watched = Watched { tables: self, keys: RefCell::default() };
        chain::trace(&View::new(&watched, owner), service);
        watched.keys.into_inner()
    }

    /// Entries that the chain of a service is compiled from, and the index of the last change to one of them.
    pub fn of_chain(&self, owner: &Tenancy, service: &str) -> (Vec<Arc<ConfigEntry>>, u64) {
        let keys = self.chain_keys(owner, service);
        let tables = || keys.iter().filter_map(|(owner, key)| Some((self.of(owner)?, key)));
        let index = tables().map(|(table, key)| table.entry_index(key)).max().unwrap_or(0);
        (tables().filter_map(|(table, key)| table.get(key).cloned()).collect(), index)
    }

    /// Fills up the proxies and gateways of an answer with what entries say of them.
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
