//! Permissions for the KV history and for prefix replication.

use crate::{
    caller::{Caller, denied},
    permission::{Level, Permission, Resource},
    reads::retain,
    writes::{Checked, write_tree},
};
use types::{
    Tenancy,
    kv_history::{HistoryCommand, HistoryQuery, HistoryRows},
    kv_replica::{ReplicaCommand, ReplicaOp},
    query::Query,
    record::KeyRange,
};

/// Returns the ordinary KV query that needs the same permission as this history query.
pub(crate) fn current_read(query: &HistoryQuery) -> Option<Query> {
    match query.clone() {
        HistoryQuery::Prefixes(_) => None,
        HistoryQuery::Versions(KeyRange { tenancy, key, recurse: true }) => {
            Some(Query::KvList { tenancy, prefix: key })
        }
        HistoryQuery::Versions(KeyRange { tenancy, key, .. }) | HistoryQuery::Entry { tenancy, key, .. } => {
            Some(Query::KvGet { tenancy, key })
        }
    }
}

/// Removes the KV history rows that the caller may not read. Returns whether any were removed.
pub(crate) fn keep_history(caller: &Caller, query: &Query, rows: &mut HistoryRows) -> bool {
    match rows {
        HistoryRows::Prefixes(rows) => retain(rows, |row| sees_prefix(caller, &row.tenancy, &row.prefix)),
        HistoryRows::Versions(rows) => retain(rows, |row| {
            matches!(query, Query::KvHistory(HistoryQuery::Versions(keys))
                if caller.may(Resource::Key, Level::Read, &keys.tenancy, &row.key))
        }),
        HistoryRows::Entry(_) | HistoryRows::Disabled | HistoryRows::Forgotten => false,
    }
}

pub(crate) fn sees_prefix(caller: &Caller, tenancy: &Tenancy, prefix: &str) -> bool {
    caller.rights.has(&Permission::of(Resource::Operator, Level::Read))
        || caller.may(Resource::Key, Level::Read, tenancy, prefix)
}

/// Authorizes a KV history command. All need `operator:write`, because they consume server memory or erase the audit trail.
pub(crate) fn change_history(caller: &Caller, command: &HistoryCommand) -> Checked {
    caller.require(&Permission::of(Resource::Operator, Level::Write))?;
    match command {
        HistoryCommand::Enable { tenancy, prefix, .. }
        | HistoryCommand::Disable { tenancy, prefix }
        | HistoryCommand::Purge { keys: KeyRange { tenancy, key: prefix, recurse: true }, .. } => {
            write_tree(caller, tenancy, prefix)
        }
        HistoryCommand::Purge { keys, .. } => {
            caller.require(&Permission::named(Resource::Key, Level::Write, &keys.tenancy, &keys.key))
        }
        HistoryCommand::Expire { .. } => Err(denied()),
    }
}

pub(crate) fn change_replica(caller: &Caller, command: &ReplicaCommand) -> Checked {
    caller.require(&Permission::of(Resource::Operator, Level::Write))?;
    match command.op {
        ReplicaOp::Enable { .. } | ReplicaOp::Disable => {
            write_tree(caller, &command.tenancy, &command.prefix)
        }
        ReplicaOp::Apply { .. } => Err(denied()),
    }
}
