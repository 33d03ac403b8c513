//! Reads, and those among them that more than one table answers.

pub(crate) mod all_namespaces;
pub(crate) mod difference;
pub(crate) mod execute;
pub(crate) mod gateways;
mod minimum;
mod near;
pub(crate) mod sameness;
pub(crate) mod services;

use crate::{store::Store, topic::TableTopic};
use types::{
    Str,
    query::{Deadlines, Query, QueryResult},
};

pub use near::sort_near;
pub use services::{lists_service_names, run_services_filtered, select_instances};

/// Answers `query` from one version of the state, keeping rows whose node has all of `node_meta`; with it the index of the
/// result, at least 1.
///
/// The index is the newest change among what the answer was made from, deletions included. What does not exist reports the
/// last time anything of its kind disappeared, so that unrelated writes do not move it.
pub fn run_query(store: &Store, query: &Query, node_meta: &[(Str, Str)]) -> (QueryResult, u64) {
    let (result, index) = store.answer(query, node_meta);
    (result, index.max(lowest_index(store, query)))
}

/// The lowest index that a result may report. Restores and dropped tables of imported rows would otherwise lower it.
fn lowest_index(store: &Store, query: &Query) -> u64 {
    if let Query::Merged(query) | Query::AllNamespaces { query, .. } = query {
        return lowest_index(store, query);
    }
    let imported = matches!(query,
        Query::Nodes { peer, .. }
        | Query::Services { peer, .. }
        | Query::ServiceNodes { peer, .. }
        | Query::ServiceHealth { peer, .. }
        | Query::ServiceChecks { peer, .. }
        | Query::NodeServices { peer, .. }
        | Query::NodeChecks { peer, .. }
        | Query::ChecksInState { peer, .. } if !peer.is_local());
    let dropped = if imported { store.peerings.index.dropped } else { 0 };
    dropped.max(store.lineage.floor).max(1)
}

impl Store {
    /// The latest end of a key's TTL or of a lock delay, in the time of proposals. It may have passed.
    pub fn last_deadline(&self) -> Option<u64> {
        self.kv.iter().filter_map(|(_, table)| table.last_deadline()).max()
    }
}

/// Sessions with a time to live, and the keys whose time ends first.
pub(crate) fn deadlines(store: &Store, keys_max: usize) -> (QueryResult, u64) {
    let sessions = store
        .sessions
        .iter()
        .flat_map(|(_, t)| t.rows().values())
        .filter(|s| s.ttl_ns > 0)
        .cloned()
        .collect();
    let mut keys: Vec<_> = store
        .kv
        .iter()
        .flat_map(|(scope, t)| {
            t.soonest().take(keys_max).map(move |(at, key)| (scope.tenancy.clone(), key.clone(), *at))
        })
        .collect();
    keys.sort_by_key(|(_, _, at)| *at);
    keys.truncate(keys_max);
    (QueryResult::Deadlines(Deadlines { sessions, keys }), store.topic_index(&TableTopic::Deadlines.into()))
}
