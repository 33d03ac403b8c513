//! Answers incremental change queries under ACLs. A delta reveals nothing that the caller could not read in the full listing.

use crate::{
    caller::Caller,
    exports::Exports,
    needs::keep,
    permission::{Level, Resource},
    reads::{self, FilteredResult, authorize, retain, with_exports},
};
use catalog::{InstanceChanges, KeyChanges, Store, cut_key, cut_keys};
use std::collections::BTreeSet;
use types::{
    RequestError, Str, Tenancy,
    changes::{Changes, ChangesQuery, Gap, RowId, Rows},
    hash::fnv1,
    query::{Query, QueryResult},
};

/// Applies the filter expression of a request to rows that the caller may read.
pub type Filter<'a> = &'a dyn Fn(&mut QueryResult) -> Result<(), RequestError>;

/// Runs `query` and filters the result by the caller's permissions. The returned index is that of the whole state. `log_id` identifies
/// the log of `store`, because a restore brings the trust domain into another cluster.
///
/// # Errors
/// The underlying listing or the filter fails.
pub fn run(
    (store, log_id): (&Store, u64),
    query: &ChangesQuery,
    node_meta: &[(Str, Str)],
    caller: &Caller,
    filter: Filter<'_>,
) -> Result<FilteredResult, RequestError> {
    if !query.listing.has_changes() {
        return Err(RequestError::Refused(
            "change queries support only listings of keys and service instances".into(),
        ));
    }
    let exports = authorize(store, caller, &query.listing)?;
    if let Query::ServiceNames { tenancy } = &query.listing
        && (exports.is_some() || store.fails_over_by_default(tenancy))
    {
        return Err(RequestError::Refused("a lookup may find other services than these names".into()));
    }
    let epoch = epoch(store, caller) ^ log_id;
    let read = Read { store, query, node_meta, caller, exports, filter };
    let Visible { rows, modified, filtered } = match query.since {
        0 => read.full(None)?,
        _ => match read.difference(epoch) {
            Ok(Difference::Keys(tenancy, changes)) => read.keys(tenancy, changes),
            Ok(Difference::Instances(changes)) => read.instances(changes)?,
            Ok(Difference::Names(added)) => read.names(added)?,
            Err(gap) if query.relist => read.full(Some(gap))?,
            Err(gap) => Visible { rows: Rows::ListAgain(gap), modified: 0, filtered: false },
        },
    };
    let changes = Changes { epoch, modified, rows };
    Ok((QueryResult::Changes(Box::new(changes)), store.row_index(), filtered))
}

fn epoch(store: &Store, caller: &Caller) -> u64 {
    fnv1(
        store
            .trust_domain()
            .bytes()
            .chain([u8::from(caller.rights.is_open())])
            .chain(caller.accessor.bytes()),
    )
}

struct Read<'a> {
    store: &'a Store,
    query: &'a ChangesQuery,
    node_meta: &'a [(Str, Str)],
    caller: &'a Caller,
    exports: Option<Exports<'a>>,
    filter: Filter<'a>,
}

enum Difference<'a> {
    Keys(&'a Tenancy, KeyChanges),
    Instances(InstanceChanges),
    Names(QueryResult),
}

struct Visible {
    rows: Rows,
    modified: u64,
    /// Whether ACL filtering removed any row.
    filtered: bool,
}

impl Read<'_> {
    fn full(&self, gap: Option<Gap>) -> Result<Visible, RequestError> {
        let (mut rows, modified, filtered) =
            reads::run(self.store, &self.query.listing, self.node_meta, self.caller)?;
        (self.filter)(&mut rows)?;
        Ok(Visible { rows: Rows::Full { rows, gap }, modified, filtered })
    }

    fn difference(&self, epoch: u64) -> Result<Difference<'_>, Gap> {
        let ChangesQuery { listing, since, .. } = self.query;
        self.store.continues(*since)?;
        if self.query.epoch.is_some_and(|given| given != epoch) {
            return Err(Gap::Epoch);
        }
        if !self.caller.rights.allows_everything() {
            let token = self.store.acl_token(&self.caller.accessor).ok_or(Gap::Permissions)?;
            if with_exports(self.store, self.caller, listing, self.store.permissions_index(&token)) > *since {
                return Err(Gap::Permissions);
            }
        }
        if let Query::KvList { tenancy, prefix } | Query::KvKeys { tenancy, prefix, .. } = listing {
            Ok(Difference::Keys(tenancy, self.store.key_changes(tenancy, prefix, *since)?))
        } else if let Query::ServiceNames { tenancy } = listing {
            Ok(Difference::Names(self.store.service_names(tenancy, Some(*since))))
        } else {
            self.store.instance_changes(listing, self.node_meta, *since).map(Difference::Instances)
        }
    }

    fn keys(&self, tenancy: &Tenancy, changes: KeyChanges) -> Visible {
        let KeyChanges { mut written, mut deleted, modified } = changes;
        let readable = |key: &Str| self.caller.may(Resource::Key, Level::Read, tenancy, key);
        let filtered = retain(&mut written, |entry| readable(&entry.key)) | retain(&mut deleted, readable);
        let changed = if let Query::KvKeys { prefix, separator, .. } = &self.query.listing {
            deleted = deleted.iter().map(|key| Str::new(cut_key(key, prefix, separator))).collect();
            deleted.dedup();
            // Do not report a folder as deleted while it still contains a readable key.
            deleted.retain(|name| {
                let mut inside = self
                    .store
                    .keys_under(tenancy, name)
                    .take_while(|entry| cut_key(&entry.key, prefix, separator) == name);
                !inside.any(|entry| readable(&entry.key))
            });
            let created = written.iter().filter(|entry| entry.index.create > self.query.since);
            QueryResult::KvKeys(cut_keys(created, prefix, separator))
        } else {
            QueryResult::KvList(written)
        };
        let deleted = deleted.into_iter().map(RowId::Key).collect();
        Visible { rows: Rows::Delta { changed, deleted }, modified, filtered }
    }

    fn names(&self, mut changed: QueryResult) -> Result<Visible, RequestError> {
        let filtered = keep(self.store, self.caller, self.exports, &self.query.listing, &mut changed)?;
        let is_news = matches!(&changed, QueryResult::Services(added) if !added.is_empty());
        let modified = if is_news { self.store.row_index() } else { 0 };
        Ok(Visible { rows: Rows::Delta { changed, deleted: Vec::new() }, modified, filtered })
    }

    /// Filters instance changes for the caller. An instance that leaves the caller's listing for any reason is reported as deleted.
    fn instances(&self, changes: InstanceChanges) -> Result<Visible, RequestError> {
        let InstanceChanges { mut before, mut after, modified } = changes;
        let mut filtered = false;
        for rows in [&mut before, &mut after] {
            if !self.caller.rights.allows_everything() {
                filtered |= keep(self.store, self.caller, self.exports, &self.query.listing, rows)?;
            }
            (self.filter)(rows)?;
        }
        let remaining: BTreeSet<RowId> = after.row_ids().collect();
        let deleted = before.row_ids().filter(|id| !remaining.contains(id)).collect();
        Ok(Visible { rows: Rows::Delta { changed: after, deleted }, modified, filtered })
    }
}
