//! Computes the changes to a listing since an index, before ACLs and filter expressions apply.

use super::{
    gateways::linking_gateways,
    lowest_index,
    services::{Asked, health_row, row},
};
use crate::{
    directory::topics::topics_of,
    scope::Scope,
    store::{
        Store,
        kv::KeyChanges,
        nodes::{Instance, journal::GroupId},
    },
};
use std::{collections::BTreeMap, sync::Arc};
use types::{
    Str, Tenancy,
    changes::Gap,
    entry::EntryKind,
    query::{Query, QueryResult, ServiceLookup},
    record::KvEntry,
};

/// The changes to a service's list of instances.
#[derive(Debug)]
pub struct InstanceChanges {
    /// The changed rows, as they were at the index that the client last saw.
    pub before: QueryResult,
    /// The changed rows in their current state.
    pub after: QueryResult,
    /// The listing's index if it has advanced, otherwise 0.
    pub modified: u64,
}

impl Store {
    /// Checks that the changes since `index` can be computed. Fails if `index` is in the future, or from before a snapshot restore.
    ///
    /// # Errors
    /// The reason for the discontinuity.
    pub fn continues(&self, index: u64) -> Result<(), Gap> {
        if index > self.row_index().max(1) {
            Err(Gap::Ahead)
        } else if index < self.lineage.floor {
            Err(Gap::Restored)
        } else {
            Ok(())
        }
    }

    /// The index of the last restore, or 0 if there was none.
    pub fn restored_at(&self) -> u64 {
        self.lineage.floor
    }

    /// The keys under a prefix that were written or deleted after `since`.
    ///
    /// # Errors
    /// The changes since that index are unavailable.
    pub fn key_changes(&self, tenancy: &Tenancy, prefix: &str, since: u64) -> Result<KeyChanges, Gap> {
        self.continues(since)?;
        self.kv.read(tenancy, |table| table.changes(prefix, since)).ok_or(Gap::Compacted)
    }

    /// The index to which reaping tombstones has raised a listing of keys, although none of them has changed. 0 for other listings.
    pub fn reaped_index(&self, listing: &Query) -> u64 {
        let (Query::KvList { tenancy, .. } | Query::KvKeys { tenancy, .. }) = listing else { return 0 };
        self.kv.read(tenancy, |table| table.reaped())
    }

    /// Iterates over the KV entries under a prefix, in key order.
    pub fn keys_under<'a>(
        &'a self,
        tenancy: &Tenancy,
        prefix: &'a str,
    ) -> impl Iterator<Item = &'a Arc<KvEntry>> + use<'a> {
        self.kv_table(tenancy).into_iter().flat_map(|table| table.list(prefix))
    }

    /// The rows of a [`Query::ServiceHealth`] or [`Query::ServiceNodes`] that changed after `since`.
    ///
    /// # Errors
    /// The changes since that index are unavailable.
    pub fn instance_changes(
        &self,
        listing: &Query,
        node_meta: &[(Str, Str)],
        since: u64,
    ) -> Result<InstanceChanges, Gap> {
        self.continues(since)?;
        let (Query::ServiceHealth { tenancy, peer, service, lookup, tags, .. }
        | Query::ServiceNodes { tenancy, peer, service, lookup, tags }) = listing
        else {
            return Err(Gap::Untracked);
        };
        // Report a gap if a table of imported rows was dropped after `since`. Its per-service indexes are gone, so the changes are unknown.
        if since < lowest_index(self, listing) {
            return Err(Gap::Compacted);
        }
        let id = GroupId { name: service.folded(), lookup: *lookup, scope: Scope::new(tenancy, peer) };
        let modified = Some(self.newest(&topics_of(listing, false))).filter(|index| *index > since);
        if modified.is_some() && self.involves_gateways(&id, since) {
            return Err(Gap::Untracked);
        }
        let request = Asked { scope: &id.scope, service, lookup: *lookup, tags, node_meta };
        let (group, index) = request.group(self);
        let changed = match index > since {
            true => self.catalog.journal.changed_after(&id, since).ok_or(Gap::Compacted)?,
            false => BTreeMap::new(),
        };
        Ok(InstanceChanges {
            before: listed(listing, &request, changed.values().copied().flatten()),
            after: listed(listing, &request, changed.keys().filter_map(|key| group?.instances.get(*key))),
            modified: modified.unwrap_or(0),
        })
    }

    /// The spellings of the local services' names. With `since`, those that are new after that index, and perhaps others.
    pub fn service_names(&self, tenancy: &Tenancy, since: Option<u64>) -> QueryResult {
        let is_after = |index: u64| since.is_none_or(|since| index > since);
        let table =
            self.catalog.services.get(&Scope::local(tenancy)).filter(|table| is_after(table.names_index));
        let mut names = BTreeMap::new();
        for group in
            table.iter().flat_map(|table| table.groups.values()).filter(|group| is_after(group.index))
        {
            let spellings = || group.labels.iter().filter(|(_, tag)| tag.is_none()).map(|(name, _)| name);
            // Every instance of a new name has been written since, so the first one tells.
            let is_new =
                group.instances.get_min().is_some_and(|(_, first)| is_after(first.service.index.modify));
            if is_new || spellings().nth(1).is_some() {
                names.extend(spellings().map(|name| (name.clone(), Vec::new())));
            }
        }
        QueryResult::Services(names)
    }

    /// Whether the lookup's result may have included gateway instances at any time after the index `since`.
    fn involves_gateways(&self, group: &GroupId, since: u64) -> bool {
        match group.lookup {
            ServiceLookup::Plain => false,
            ServiceLookup::Ingress | ServiceLookup::ApiGateway => true,
            ServiceLookup::Connect => {
                self.entries.kind_index(EntryKind::TerminatingGateway) > since
                    || !linking_gateways(self, &group.scope, group.name.clone(), true).is_empty()
            }
        }
    }
}

/// Evaluates `listing` over the given instances only.
fn listed<'a>(
    listing: &Query,
    request: &Asked<'_>,
    instances: impl Iterator<Item = &'a Arc<Instance>>,
) -> QueryResult {
    let wanted = instances.map(Arc::as_ref).filter(|instance| request.wants(instance));
    if let Query::ServiceHealth { passing_only, .. } = listing {
        QueryResult::ServiceHealth(
            wanted.filter(|instance| !passing_only || instance.passes()).map(health_row).collect(),
        )
    } else {
        QueryResult::ServiceNodes(wanted.map(row).collect())
    }
}
