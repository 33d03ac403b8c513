//! Change queries: the rows of a listing that were written or removed after an index.

use crate::{
    Str,
    names::fold,
    query::{Query, QueryResult, ServiceLookup},
    record::{CheckServiceNode, KvEntry, ServiceNode},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// A query for the incremental changes to a listing. Pass each response's index as `since` in the next query.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ChangesQuery {
    /// The list query whose changes are requested. It must satisfy [`Query::has_changes`].
    #[serde(deserialize_with = "crate::codec::nested")]
    pub listing: Query,
    /// The index at which the client's copy of the listing is current. 0 requests all rows.
    pub since: u64,
    /// The [`Changes::epoch`] of the client's copy, if known.
    pub epoch: Option<u64>,
    /// Whether to return all rows, instead of [`Rows::ListAgain`], when no delta can be computed.
    pub relist: bool,
}

impl ChangesQuery {
    /// Builds a client's first query. It accepts a full listing whenever the server cannot compute a delta.
    pub fn new(listing: Query) -> Self {
        Self { listing, since: 0, epoch: None, relist: true }
    }

    /// Converts the response to a change query into `Changes`. Servers before format 5 return the full list instead; see [`Query::older`].
    pub fn interpret(&self, result: QueryResult, index: u64) -> Changes {
        if let QueryResult::Changes(changes) = result {
            return *changes;
        }
        let rows = match (self.since > 0).then_some(Gap::Untracked) {
            Some(gap) if !self.relist => Rows::ListAgain(gap),
            gap => Rows::Full { rows: result, gap },
        };
        Changes { epoch: 0, modified: index, rows }
    }
}

impl Query {
    /// Whether this is a listing that [`Query::Changes`] supports.
    pub fn has_changes(&self) -> bool {
        matches!(
            self,
            Self::KvList { .. }
                | Self::KvKeys { .. }
                | Self::ServiceNames { .. }
                | Self::ServiceHealth { lookup: ServiceLookup::Plain | ServiceLookup::Connect, .. }
                | Self::ServiceNodes { lookup: ServiceLookup::Plain | ServiceLookup::Connect, .. }
        )
    }
}

/// The result of a [`ChangesQuery`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Changes {
    /// A hash identifying the cluster with its recoveries, the token and the default ACL policy. A change in any of them can alter a listing at the same index.
    pub epoch: u64,
    /// The index that an ordinary query for the whole list would report. In a delta, it is 0 if that index is at most
    /// [`ChangesQuery::since`]. A query that does not block then gets the index to which reaping has raised the listing instead.
    pub modified: u64,
    /// The rows.
    pub rows: Rows,
}

impl Changes {
    /// Whether the result is an empty delta, in which case a blocking query keeps waiting.
    pub fn is_unchanged(&self) -> bool {
        self.modified == 0 && matches!(self.rows, Rows::Delta { .. })
    }
}

/// An update to the client's replica of the listing.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Rows {
    /// Replaces the replica.
    Full {
        /// The listing.
        #[serde(deserialize_with = "crate::codec::nested")]
        rows: QueryResult,
        /// Why the full listing was sent instead of a delta. `None` if the client asked for all rows.
        gap: Option<Gap>,
    },
    /// The changes to apply to the client's copy of the listing. No row is in both `changed` and `deleted`.
    Delta {
        /// The rows to insert or replace, as the same `QueryResult` variant that the full listing uses.
        #[serde(deserialize_with = "crate::codec::nested")]
        changed: QueryResult,
        /// The rows to remove, which may include rows that the client never received.
        deleted: Vec<RowId>,
    },
    /// The client must discard its replica and request all rows.
    ListAgain(Gap),
}

/// Why the server cannot compute a delta, so that the client needs the full listing again.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Gap {
    /// The server no longer knows the changes since the client's index: tombstones were reaped, or its journal of instance changes starts
    /// later.
    #[error("the changes after this index are no longer kept")]
    Compacted,
    /// The state was replaced by a snapshot restore.
    #[error("a snapshot was restored after this index")]
    Restored,
    /// Permissions changed, so the client may lack readable rows or hold unreadable ones.
    #[error("the token's permissions changed after this index")]
    Permissions,
    /// The client's epoch differs from the current [`Changes::epoch`].
    #[error("the epoch belongs to another cluster, token or default ACL policy")]
    Epoch,
    /// The client's index is ahead of this server's: it comes from another cluster, or this server lags.
    #[error("the server has not reached this index")]
    Ahead,
    /// Changes are not tracked, because the listing involves a terminating gateway or the server runs an earlier release.
    #[error("the server does not track the changes of this listing")]
    Untracked,
}

impl Gap {
    /// Every reason, in the order of declaration.
    pub const ALL: [Self; 6] =
        [Self::Compacted, Self::Restored, Self::Permissions, Self::Epoch, Self::Ahead, Self::Untracked];

    /// Returns the name used in responses and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Compacted => "compacted",
            Self::Restored => "restored",
            Self::Permissions => "permissions",
            Self::Epoch => "epoch",
            Self::Ahead => "ahead",
            Self::Untracked => "untracked",
        }
    }
}

/// Identifies a row within its listing, preserving the case of its names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum RowId {
    /// A key, or a folder in a listing with a separator.
    Key(Str),
    /// A service instance.
    Instance {
        /// The name of its node.
        node: Str,
        /// The instance's service ID.
        id: Str,
    },
}

impl RowId {
    /// Returns the normalized ID by which listings are sorted.
    #[must_use]
    pub fn sort_key(self) -> Self {
        match self {
            Self::Key(_) => self,
            Self::Instance { node, id } => Self::Instance { node: fold(&node), id: fold(&id) },
        }
    }
}

trait Row {
    fn id(&self) -> RowId;
}

impl Row for Str {
    fn id(&self) -> RowId {
        RowId::Key(self.clone())
    }
}

impl Row for Arc<KvEntry> {
    fn id(&self) -> RowId {
        self.key.id()
    }
}

impl Row for ServiceNode {
    fn id(&self) -> RowId {
        RowId::Instance { node: self.node.name.0.clone(), id: self.service.id.0.clone() }
    }
}

impl Row for CheckServiceNode {
    fn id(&self) -> RowId {
        RowId::Instance { node: self.node.name.0.clone(), id: self.service.id.0.clone() }
    }
}

/// The row type of a delta does not match its listing.
#[derive(Debug, thiserror::Error)]
#[error("the changes do not fit the listing")]
pub struct MismatchedRows;

impl QueryResult {
    /// Returns the IDs of a listing's rows, or nothing if the listing does not support change queries (see [`Query::has_changes`]).
    #[expect(clippy::wildcard_enum_match_arm, reason = "other results have no changes")]
    pub fn row_ids(&self) -> Box<dyn ExactSizeIterator<Item = RowId> + '_> {
        match self {
            Self::KvList(rows) => Box::new(rows.iter().map(Row::id)),
            Self::KvKeys(rows) => Box::new(rows.iter().map(Row::id)),
            Self::ServiceNodes(rows) => Box::new(rows.iter().map(Row::id)),
            Self::ServiceHealth(rows) => Box::new(rows.iter().map(Row::id)),
            _ => Box::new(std::iter::empty()),
        }
    }

    /// Applies a [`Rows::Delta`] to a listing.
    ///
    /// # Errors
    /// The row types differ. The listing is left unchanged.
    pub fn apply_delta(&mut self, changed: Self, deleted: Vec<RowId>) -> Result<(), MismatchedRows> {
        match (self, changed) {
            (Self::KvList(rows), Self::KvList(changed)) => merge(rows, changed, deleted),
            (Self::KvKeys(rows), Self::KvKeys(changed)) => merge(rows, changed, deleted),
            (Self::ServiceNodes(rows), Self::ServiceNodes(changed)) => merge(rows, changed, deleted),
            (Self::ServiceHealth(rows), Self::ServiceHealth(changed)) => merge(rows, changed, deleted),
            (Self::Services(names), Self::Services(added)) => names.extend(added),
            _ => return Err(MismatchedRows),
        }
        Ok(())
    }
}

fn merge<R: Row>(rows: &mut Vec<R>, changed: Vec<R>, deleted: Vec<RowId>) {
    let replaced: BTreeSet<RowId> = changed.iter().map(Row::id).chain(deleted).collect();
    // Return before the sort if nothing changed. A listing that includes terminating gateways has a different order, which must be kept,
    // and only ever gets empty deltas.
    if replaced.is_empty() {
        return;
    }
    rows.retain(|row| !replaced.contains(&row.id()));
    rows.extend(changed);
    // The stable sort merges the two sorted runs in linear time.
    rows.sort_by_key(|row| row.id().sort_key());
}
