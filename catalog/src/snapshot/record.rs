//! What a snapshot consists of. Variants are only ever appended.

use crate::{
    scope::Scope,
    store::{
        autopilot::Autopilot,
        history::Undo,
        peerings::{PeeringIndexes, PeeringRow},
    },
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{net::Ipv4Addr, sync::Arc};
use types::{
    SecretToken, Str, Tenancy,
    acl::{AclPolicy, AclRole, AclToken, AuthMethod, BindingRule},
    ca::AuthorityState,
    coordinate::CoordinateRow,
    entry::{ConfigEntry, EntryKind},
    export_resource::ExportResource,
    kv_history::Retention,
    kv_replica::ReplicaPrefix,
    prepared::PreparedQuery,
    record::{FederationState, HealthCheck, KvEntry, Namespace, Node, NodeService, Partition, Session},
};

impl Record {
    /// What it is, as `snapshot inspect` counts it.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Node { .. } => "Node",
            Self::Service(_) => "Service",
            Self::Check(_) => "Check",
            Self::Kv(_) => "KVS",
            Self::Tombstone { .. } => "Tombstone",
            Self::Authority(_) => "ConnectCA",
            Self::Autopilot(_) => "Autopilot",
            Self::Entry(_) => "ConfigEntry",
            Self::FederationState(_) => "FederationState",
            Self::Session(_) => "Session",
            Self::KvExpiry { .. } => "KVSExpiry",
            Self::LockDelay { .. } => "LockDelay",
            Self::Coordinate { .. } => "Coordinate",
            Self::PreparedQuery(_) => "PreparedQuery",
            Self::Vip { .. } => "VirtualIP",
            Self::Namespace(_) => "Namespace",
            Self::Partition(_) | Self::PartitionWithoutGossip(_) => "Partition",
            Self::AclToken(_) => "ACLToken",
            Self::AclPolicy(_) => "ACLPolicy",
            Self::AclRole(_) => "ACLRole",
            Self::AuthMethod(_) => "ACLAuthMethod",
            Self::BindingRule(_) => "ACLBindingRule",
            Self::Peering(_) => "Peering",
            Self::ExportResources { .. } => "ExportResources",
            Self::HistoryPrefix { .. } => "KVSHistoryPrefix",
            Self::KvUndo { .. } => "KVSVersion",
            Self::ReplicaPrefix(_) => "KVSReplicaPrefix",
            Self::Checkers { .. } => "ExternalCheckers",
            Self::ExpectedPrimary(_) => "ExpectedPrimary",
            Self::MigrationFinish(_) => "Migration",
            // Indexes of tables and names, and what frames the rest.
            Self::Start { .. }
            | Self::NodeTable { .. }
            | Self::ServiceTable { .. }
            | Self::Group { .. }
            | Self::Connect { .. }
            | Self::KvTable { .. }
            | Self::End { .. }
            | Self::EntryTable { .. }
            | Self::FederationTable { .. }
            | Self::AuthoritySerial(_)
            | Self::SessionTable { .. }
            | Self::SessionsOfNode { .. }
            | Self::KvExpiries { .. }
            | Self::Lineage { .. }
            | Self::Staged { .. }
            | Self::CoordinateTable { .. }
            | Self::TenancyTable { .. }
            | Self::PreparedQueryTable { .. }
            | Self::VipTable { .. }
            | Self::AclState(_)
            | Self::GatewayVips
            | Self::PeeringTable(_)
            | Self::ReplicatedTenancy(..)
            | Self::PreparedQueryRe2(_) => "Index",
        }
    }
}

/// One piece of the state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Record {
    /// Comes first.
    Start {
        index: u64,
        rows_index: u64,
        /// Highest virtual address handed out so far.
        vips_used: u32,
    },
    NodeTable {
        scope: Scope,
        index: u64,
        extinct: u64,
    },
    ServiceTable {
        scope: Scope,
        names_index: u64,
        rows_index: u64,
        extinct: u64,
        connect_extinct: u64,
        checks_index: u64,
        state_index: [u64; 4],
    },
    /// Its services and checks follow.
    Node {
        node: Arc<Node>,
        services_index: u64,
        checks_index: u64,
    },
    Service(Arc<NodeService>),
    Check(Arc<HealthCheck>),
    /// Index of a service name; its instances came before.
    Group {
        scope: Scope,
        name: Str,
        index: u64,
    },
    /// Index of a name in the mesh; its instances came before.
    Connect {
        scope: Scope,
        name: Str,
        index: u64,
    },
    KvTable {
        tenancy: Tenancy,
        index: u64,
        reaped: u64,
    },
    Kv(Arc<KvEntry>),
    Tombstone {
        tenancy: Tenancy,
        key: Str,
        index: u64,
    },
    Authority(Box<AuthorityState>),
    Autopilot(Autopilot),
    /// Comes last in a snapshot, with the number of records before it.
    End {
        records: u64,
    },
    /// Indexes of a table of configuration entries: of all, and of kinds (last change, last disappearance).
    EntryTable {
        tenancy: Tenancy,
        index: u64,
        kinds: Vec<(EntryKind, u64, u64)>,
    },
    Entry(Arc<ConfigEntry>),
    FederationTable {
        index: u64,
        extinct: u64,
    },
    FederationState(Arc<FederationState>),
    /// Last serial number of the authority.
    AuthoritySerial(u64),
    SessionTable {
        tenancy: Tenancy,
        index: u64,
    },
    Session(Arc<Session>),
    /// Last change of the sessions on a node; the sessions came before.
    SessionsOfNode {
        tenancy: Tenancy,
        node: Str,
        index: u64,
    },
    /// Last change of the times to live of keys.
    KvExpiries {
        tenancy: Tenancy,
        index: u64,
    },
    KvExpiry {
        tenancy: Tenancy,
        key: Str,
        at: u64,
    },
    LockDelay {
        tenancy: Tenancy,
        key: Str,
        until: u64,
    },
    /// What an earlier restore left behind.
    Lineage {
        offset: u64,
        floor: u64,
    },
    /// A piece of a restore that has begun.
    Staged {
        id: Str,
        data: Bytes,
    },
    CoordinateTable {
        index: u64,
        extinct: u64,
    },
    Coordinate {
        row: Arc<CoordinateRow>,
        index: u64,
    },
    TenancyTable {
        index: u64,
    },
    Partition(Arc<Partition>),
    Namespace(Arc<Namespace>),
    PreparedQueryTable {
        index: u64,
    },
    PreparedQuery(Arc<PreparedQuery>),
    VipTable {
        extinct: u64,
    },
    /// Virtual addresses of a service.
    Vip {
        scope: Scope,
        name: Str,
        number: u32,
        by_instances: bool,
        by_entries: bool,
        manual: Vec<Ipv4Addr>,
        index: u64,
    },
    /// Name of a partition whose nodes keep to themselves in gossip; its row came before. Needs format 2.
    PartitionWithoutGossip(Str),
    /// What of access control is no row. This and the following need format 2.
    AclState(Box<AclState>),
    AclToken(Arc<AclToken>),
    AclPolicy(Arc<AclPolicy>),
    AclRole(Arc<AclRole>),
    AuthMethod(Arc<AuthMethod>),
    BindingRule(Arc<BindingRule>),
    /// Services of terminating gateways have virtual IPs. Needs format 3.
    GatewayVips,
    /// ID of a query template whose regular expression earlier releases cannot compile. Needs format 3.
    PreparedQueryRe2(Str),
    /// This and the following need format 3.
    PeeringTable(PeeringIndexes),
    Peering(Arc<PeeringRow>),
    /// A partition, or with a name one of its namespaces, came from the primary datacenter.
    ReplicatedTenancy(Str, Str),
    /// Needs format 4.
    ExportResources {
        partition: Str,
        rows: Vec<Arc<ExportResource>>,
    },
    /// This and the following need format 5.
    HistoryPrefix {
        tenancy: Tenancy,
        prefix: Str,
        retention: Retention,
        horizon: u64,
    },
    /// Its prefix came before.
    KvUndo {
        tenancy: Tenancy,
        undo: Arc<Undo>,
    },
    Checkers {
        partition: Str,
        heartbeats: Vec<(Str, u64)>,
    },
    ReplicaPrefix(ReplicaPrefix),
    /// Needs format 6.
    ExpectedPrimary(Str),
    /// Needs format 6.
    MigrationFinish(types::migration::Finish),
}

/// ACL state that belongs to no row.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct AclState {
    /// Index at which the first management token was made, 0 = never.
    pub bootstrapped: u64,
    /// Authenticates requests between servers.
    pub server_secret: SecretToken,
    /// Last change of tokens, policies, roles, auth methods, binding rules.
    pub changed: [u64; 5],
}
