//! Object counts for metrics and operators.

use crate::{
    store::{Store, nodes::ServiceTable},
    topic::TableTopic,
};
use std::collections::BTreeMap;
use types::{
    PeerName, Str, Tenancy,
    entry::EntryKind,
    query::{Query, QueryResult},
    record::{NodeService, ServiceKind},
    summary::{HealthOverview, ServiceUsage},
};

/// Object counts of a datacenter, across all partitions and namespaces. Rows imported from peers are excluded.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The number of nodes.
    pub nodes: usize,
    /// Distinct service names.
    pub services: usize,
    /// The number of service instances.
    pub instances: usize,
    /// Mesh instances by service kind, plus `connect-native`.
    pub connect: BTreeMap<&'static str, usize>,
    /// The number of KV keys.
    pub keys: usize,
    /// Size of the KV history in bytes, as counted against the history's size limits.
    pub history_bytes: u64,
    /// Config entries by kind, including kinds with a count of zero.
    pub entries: BTreeMap<&'static str, usize>,
    /// The replicated config entries that were stored in a form that denies access, as (kind, tenancy, name).
    pub restricted_entries: Vec<(EntryKind, Tenancy, Str)>,
    /// The number of sessions with a TTL.
    pub ttl_sessions: usize,
    /// Identifies the state that was counted: the Raft index of the last node or service change, and an index offset that changes on a
    /// restore.
    counted: (u64, u64),
}

fn in_mesh(service: &NodeService) -> Option<&'static str> {
    Some(match service.kind {
        ServiceKind::Typical | ServiceKind::Other(_) if service.connect.native => "connect-native",
        ServiceKind::Typical | ServiceKind::Other(_) => return None,
        ServiceKind::ConnectProxy => "connect-proxy",
        ServiceKind::MeshGateway => "mesh-gateway",
        ServiceKind::TerminatingGateway => "terminating-gateway",
        ServiceKind::IngressGateway => "ingress-gateway",
        ServiceKind::ApiGateway => "api-gateway",
    })
}

const IN_MESH: [&str; 6] = [
    "api-gateway",
    "connect-native",
    "connect-proxy",
    "ingress-gateway",
    "mesh-gateway",
    "terminating-gateway",
];

impl Store {
    /// Computes the counts. Scans all instances only if a node or service has changed since `old`.
    pub fn usage(&self, old: &Usage) -> Usage {
        let newest = (self.catalog.rows_index, self.lineage.offset);
        let mut new = if newest == old.counted { old.clone() } else { self.count_instances() };
        new.keys = self.kv.iter().map(|(_, table)| table.len()).sum();
        new.history_bytes =
            self.histories.0.iter().map(|(prefix, history)| history.summary(prefix).bytes).sum();
        new.entries = EntryKind::ALL
            .iter()
            .map(|kind| (kind.as_str(), self.entries.iter().map(|(_, t)| t.list(Some(*kind)).count()).sum()))
            .collect();
        let restricted = self.entries.iter().flat_map(|(_, t)| t.list(None)).filter(|e| e.is_restricted());
        new.restricted_entries = restricted.map(|e| (e.kind(), e.tenancy.clone(), e.name.clone())).collect();
        let sessions = self.sessions.iter().flat_map(|(_, table)| table.rows().values());
        new.ttl_sessions = sessions.filter(|session| session.ttl_ns > 0).count();
        new
    }

    pub(crate) fn read_usage(&self) -> (QueryResult, u64) {
        let nodes = self.catalog.nodes.iter().filter(|(scope, _)| scope.peer.is_local());
        let mut usage = ServiceUsage {
            nodes: nodes.map(|(_, table)| table.rows.len() as u64).sum(),
            ..ServiceUsage::default()
        };
        let tables = self.catalog.services.iter().filter(|(scope, _)| scope.peer.is_local());
        for group in tables.flat_map(|(_, table)| table.groups.values()) {
            usage.services += u64::from(!group.instances.is_empty());
            group.instances.values().for_each(|instance| usage.add(&instance.service));
        }
        (QueryResult::Usage(Box::new(usage)), self.catalog.rows_index)
    }

    pub(crate) fn read_overview(&self, tenancy: &Tenancy) -> (QueryResult, u64) {
        let parts = [
            Query::Nodes { tenancy: tenancy.clone(), peer: PeerName::default() },
            Query::Instances { tenancy: tenancy.clone() },
            Query::ChecksInState { tenancy: tenancy.clone(), peer: PeerName::default(), state: "any".into() },
        ];
        let overview = match parts.map(|query| self.answer(&query, &[]).0) {
            [
                QueryResult::Nodes(nodes),
                QueryResult::ServiceHealth(instances),
                QueryResult::Checks(checks),
            ] => HealthOverview::of(&nodes, &instances, &checks),
            _ => HealthOverview::default(),
        };
        let index = self.catalog.rows_index.max(self.topic_index(&TableTopic::Checks.into()));
        (QueryResult::Overview(Box::new(overview)), index)
    }

    fn count_instances(&self) -> Usage {
        let own = |scope: &crate::Scope| scope.peer.is_local();
        let nodes = self.catalog.nodes.iter().filter(|(scope, _)| own(scope));
        let tables: Vec<&ServiceTable> =
            self.catalog.services.iter().filter(|(scope, _)| own(scope)).map(|(_, table)| table).collect();
        let groups = || tables.iter().flat_map(|table| table.groups.values());
        let mut connect = BTreeMap::from(IN_MESH.map(|kind| (kind, 0)));
        for kind in groups().flat_map(|group| group.instances.values()).filter_map(|i| in_mesh(&i.service)) {
            *connect.entry(kind).or_default() += 1;
        }
        Usage {
            nodes: nodes.map(|(_, table)| table.rows.len()).sum(),
            services: groups().filter(|group| !group.instances.is_empty()).count(),
            instances: groups().map(|group| group.instances.len()).sum(),
            connect,
            counted: (self.catalog.rows_index, self.lineage.offset),
            ..Usage::default()
        }
    }
}
