//! Queries the local state store for peering, and detects changes to the results.

use catalog::{Store, Topic, run_query};
use types::{
    PeerName, Tenancy,
    ca::CaRoots,
    query::{Query, QueryResult, ServiceLookup},
    record::{CheckServiceNode, ServiceKind},
};

/// Detects changes to a set of state store topics by remembering their index at the last read.
#[derive(Default)]
pub(crate) struct Watch {
    pub topics: Vec<Topic>,
    index: Option<u64>,
}

impl Watch {
    pub fn new(topics: impl IntoIterator<Item = Topic>) -> Self {
        Self { topics: topics.into_iter().collect(), index: None }
    }

    /// Whether a topic changed since the last call. The first call returns `true`.
    pub fn changed(&mut self, store: &Store) -> bool {
        let index = self.topics.iter().map(|topic| store.topic_index(topic)).max().unwrap_or(0);
        self.index.replace(index) != Some(index)
    }
}

pub(crate) fn service_query(tenancy: &Tenancy, peer: &PeerName, name: &str) -> Query {
    Query::ServiceHealth {
        tenancy: tenancy.clone(),
        peer: peer.clone(),
        service: name.into(),
        lookup: ServiceLookup::Plain,
        tags: Vec::new(),
        passing_only: false,
    }
}

pub(crate) fn gateways_query(partition: &str) -> Query {
    Query::KindHealth { tenancy: Tenancy::new(partition, ""), kind: ServiceKind::MeshGateway }
}

pub(crate) fn instances(store: &Store, query: &Query) -> Vec<CheckServiceNode> {
    if let QueryResult::ServiceHealth(rows) = run_query(store, query, &[]).0 { rows } else { Vec::new() }
}

pub(crate) fn roots(store: &Store) -> Option<CaRoots> {
    let QueryResult::CaRoots(roots) = run_query(store, &Query::CaRoots, &[]).0 else { return None };
    (!roots.roots.is_empty()).then_some(roots)
}
