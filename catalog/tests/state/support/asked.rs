//! Queries over the set of names that [`super::any`] writes.

use super::any::{IDS, KEYS, NODES, SERVICES, SESSIONS, STATES, WORDS, random_value, variant};
use exemplar::variants;
use std::collections::{BTreeMap, BTreeSet};
use types::{
    PeerName, Str, Tenancy,
    acl::AclQuery,
    entry::EntryKind,
    query::{IntentionsAbout, Query, ServiceLookup},
    record::ServiceKind,
};

/// Queries that never block, and so have no topics.
const NON_BLOCKING: [&str; 6] = ["Txn", "Execute", "KvHistory", "KvReplicas", "External", "BelowMinimum"];

/// Every query over the names that the generated commands use.
pub fn queries() -> Vec<Query> {
    let mut out = vec![
        Query::Autopilot,
        Query::CaRoots,
        Query::CaConfig,
        Query::AllConfigEntries,
        Query::FederationStates,
        Query::FederationState { datacenter: "dc1".into() },
        Query::FederationState { datacenter: "dc2".into() },
        Query::PreparedQueries { id: None },
        Query::PreparedQueries { id: Some(IDS[0].into()) },
        Query::PreparedQueries { id: Some(IDS[1].into()) },
        Query::Deadlines { keys_max: 100 },
        Query::Partitions { name: None },
        Query::Partitions { name: Some("p".into()) },
        Query::PartitionDetails { name: None },
        Query::Usage,
        Query::MeshGateways,
        Query::ExportResources { partition: "default".into() },
        Query::Namespaces { partition: "p".into(), name: None },
        Query::Namespaces { partition: "default".into(), name: Some("team".into()) },
        Query::ByAddress { address: [10, 0, 0, 1].into() },
        Query::ByAddress { address: [10, 1, 1, 1].into() },
    ];
    for tenancy in [Tenancy::default(), Tenancy::new("", "team"), Tenancy::new("p", "team")] {
        let (t, peer) = (|| tenancy.clone(), PeerName::default);
        out.push(Query::Nodes { tenancy: t(), peer: peer() });
        out.push(Query::Services { tenancy: t(), peer: peer() });
        out.push(Query::ServiceNames { tenancy: t() });
        out.push(Query::Coordinates { tenancy: t(), node: None, segment: None });
        out.push(Query::KindHealth { tenancy: t(), kind: ServiceKind::ConnectProxy });
        out.push(Query::Instances { tenancy: t() });
        for node in NODES.iter().chain(&["b0000000", "ghost"]) {
            let node = || (*node).into();
            out.push(Query::NodeServices { tenancy: t(), peer: peer(), node: node() });
            out.push(Query::NodeChecks { tenancy: t(), peer: peer(), node: node() });
            out.push(Query::NodeState { tenancy: t(), node: node() });
            out.push(Query::Coordinates { tenancy: t(), node: Some(node()), segment: None });
        }
        for name in SERVICES {
            let name = || name.into();
            out.push(Query::ServiceChecks { tenancy: t(), peer: peer(), service: name() });
            out.push(Query::VirtualIp { tenancy: t(), peer: peer(), service: name() });
            for lookup in [
                ServiceLookup::Plain,
                ServiceLookup::Connect,
                ServiceLookup::Ingress,
                ServiceLookup::ApiGateway,
            ] {
                for tags in [vec![], vec!["T".into()]] {
                    out.push(Query::ServiceNodes {
                        tenancy: t(),
                        peer: peer(),
                        service: name(),
                        lookup,
                        tags: tags.clone(),
                    });
                    out.push(Query::ServiceHealth {
                        tenancy: t(),
                        peer: peer(),
                        service: name(),
                        lookup,
                        tags: tags.clone(),
                        passing_only: true,
                    });
                    out.push(Query::ServiceHealth {
                        tenancy: t(),
                        peer: peer(),
                        service: name(),
                        lookup,
                        tags,
                        passing_only: false,
                    });
                }
            }
        }
        out.push(Query::ConfigEntries { tenancy: t(), kind: None });
        for kind in [EntryKind::ServiceDefaults, EntryKind::ServiceResolver, EntryKind::IngressGateway] {
            out.push(Query::ConfigEntries { tenancy: t(), kind: Some(kind) });
            for name in SERVICES {
                out.push(Query::ConfigEntry { tenancy: t(), kind, name: name.into() });
            }
        }
        for name in SERVICES {
            out.push(Query::Chain { tenancy: t(), service: name.into() });
            out.push(Query::Merged(Box::new(Query::ServiceNodes {
                tenancy: t(),
                peer: peer(),
                service: name.into(),
                lookup: ServiceLookup::Plain,
                tags: vec![],
            })));
        }
        for about in [IntentionsAbout::Source, IntentionsAbout::Destination, IntentionsAbout::Decision] {
            out.push(Query::Intentions { tenancy: t(), about, names: vec!["web".into(), "db".into()] });
        }
        out.push(Query::Failing { tenancy: t() });
        out.push(Query::Overview { tenancy: t() });
        out.push(Query::Sessions { tenancy: t() });
        for id in SESSIONS {
            out.push(Query::Session { tenancy: t(), id: id.into() });
        }
        for node in NODES {
            out.push(Query::NodeSessions { tenancy: t(), node: node.into() });
        }
        for name in SERVICES {
            out.push(Query::GatewayServices { tenancy: t(), gateway: name.into() });
        }
        for state in STATES.iter().chain(&["any"]) {
            out.push(Query::ChecksInState { tenancy: t(), peer: peer(), state: (*state).into() });
        }
        for key in KEYS.iter().chain(&["", "a/", "zz"]) {
            let key = || Str::new(key);
            out.push(Query::KvGet { tenancy: t(), key: key() });
            out.push(Query::KvList { tenancy: t(), prefix: key() });
            out.push(Query::KvKeys { tenancy: t(), prefix: key(), separator: "/".into() });
        }
    }
    out.extend(acl_queries());
    out.extend(across_namespaces(&out));
    out.extend(others(&out));
    out
}

/// Builds `ns=*` queries for both partitions from a sample of `listed`: the first and the last query of each kind.
fn across_namespaces(listed: &[Query]) -> Vec<Query> {
    let mut kinds = BTreeMap::<String, Vec<&Query>>::new();
    for query in listed.iter().filter(|query| catalog::spans_namespaces(query)) {
        kinds.entry(variant(query)).or_default().push(query);
    }
    let sample = kinds.values().flat_map(|all| [all[0], all[all.len() - 1]]);
    let spanning = |query: &Query| {
        ["default", "p"].map(|p| Query::AllNamespaces { partition: p.into(), query: Box::new(query.clone()) })
    };
    sample.flat_map(spanning).collect()
}

/// Generates a few sample queries for each blocking query kind that does not occur in `listed`.
fn others(listed: &[Query]) -> Vec<Query> {
    let listed: BTreeSet<_> = listed.iter().map(variant).collect();
    let others =
        variants::<Query>().iter().filter(|name| !listed.contains(**name) && !NON_BLOCKING.contains(name));
    let thrown = (0..WORDS.len() as u8).map(|n| [n; 4]);
    others.flat_map(|name| thrown.clone().map(|thrown| random_value(name, &thrown))).collect()
}

fn acl_queries() -> Vec<Query> {
    let (t, none) = (Tenancy::default, Str::default);
    let mut out = vec![
        AclQuery::Tokens { policy: none(), role: none(), auth_method: none(), service: none() },
        AclQuery::Policies { tenancy: t() },
        AclQuery::Roles { tenancy: t(), policy: none() },
        AclQuery::AuthMethods { tenancy: t() },
        AclQuery::BindingRules { tenancy: t(), auth_method: none() },
        AclQuery::Replica { tokens: true },
        AclQuery::ReplicaSummary { known: (0..=u8::MAX).map(|bucket| (bucket, 0)).collect() },
        AclQuery::ReplicaRows { keys: vec![types::acl::ReplicaKey::Token(types::acl::ANONYMOUS.into())] },
        AclQuery::Expired { now_ms: 25 },
    ];
    for id in IDS {
        let id = || Str::new(id);
        out.push(AclQuery::Token { accessor: id() });
        out.push(AclQuery::Policy { tenancy: t(), id: id(), name: none() });
        out.push(AclQuery::Role { tenancy: t(), id: id(), name: none() });
        out.push(AclQuery::BindingRule { id: id() });
    }
    for name in ["a", "b"] {
        out.push(AclQuery::Policy { tenancy: t(), id: none(), name: name.into() });
        out.push(AclQuery::AuthMethod { tenancy: t(), name: name.into() });
    }
    out.into_iter().map(Query::Acl).collect()
}
