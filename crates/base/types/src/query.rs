//! Reads: requests, options and typed answers. JSON is made at the edge, from these rows.

use crate::{
    acl::{AclAnswer, AclQuery},
    ca::CaRoots,
    changes::{Changes, ChangesQuery},
    command::AutopilotConfig,
    coordinate::CoordinateRow,
    entry::{ConfigEntry, EntryKind, ServiceRef},
    export_resource::StoredExports,
    external::{ExternalQuery, ExternalRows},
    kv_history::{HistoryQuery, HistoryRows},
    kv_replica::ReplicaPrefix,
    minimum::BelowMinimum,
    names::{DatacenterName, NodeName, PeerName, SecretToken, ServiceName, Str, Tenancy},
    peering::{PeeringQuery, PeeringRows},
    prepared::{Execute, Executed, PreparedQuery},
    record::{
        CheckServiceNode, FederationState, HealthCheck, KvEntry, Namespace, Node, NodeService, Partition,
        ServiceKind, ServiceNode, Session,
    },
    txn::{TxnAnswer, TxnOp},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

/// How fresh an answer must be.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum Consistency {
    /// The leader answers after its read point is confirmed (batched ReadIndex).
    #[default]
    Default,
    /// As `Default`; asked for by name.
    Consistent,
    /// Any server answers from what it has.
    Stale,
}

/// Options that every query takes.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct QueryOptions {
    /// Datacenter to ask; `None` = the agent's own.
    pub datacenter: Option<DatacenterName>,
    /// Freshness.
    pub consistency: Consistency,
    /// With `Stale`: oldest acceptable contact with the leader; an older answer is repeated against the leader.
    pub max_stale: Option<Duration>,
    /// Block until the result's index is greater; 0 = answer at once.
    pub min_index: u64,
    /// How long to block; `None` = the server's default. Already clamped and without jitter.
    pub max_wait: Option<Duration>,
    /// Caller's token.
    pub token: SecretToken,
    /// Filter expression over the rows.
    pub filter: Option<Str>,
    /// All must match the node's metadata.
    pub node_meta: Vec<(Str, Str)>,
    /// Sort by distance from this node.
    pub near: Str,
}

/// Which instances a service lookup wants.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub enum ServiceLookup {
    /// Instances of the name.
    #[default]
    Plain,
    /// Native instances, proxies and terminating gateways that stand for the name.
    Connect,
    /// Ingress gateways that expose the name.
    Ingress,
    /// API gateways with a bound route to the name: a row for each instance and listener port, with that port. Needs format 6.
    ApiGateway,
}

/// A read.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum Query {
    /// All nodes.
    Nodes {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
    },
    /// Service names and their tags.
    Services {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
    },
    /// Instances of a service.
    ServiceNodes {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
        /// Name.
        service: ServiceName,
        /// `Plain` or `Connect`.
        lookup: ServiceLookup,
        /// All must be present (ignored for `Connect`).
        tags: Vec<Str>,
    },
    /// One node and its services; the name may be a unique prefix of a node id.
    NodeServices {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
        /// Name or id prefix.
        node: NodeName,
    },
    /// Checks of a node.
    NodeChecks {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
        /// Node.
        node: NodeName,
    },
    /// Checks of a service.
    ServiceChecks {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
        /// Service.
        service: ServiceName,
    },
    /// Checks in a state (`any` for all).
    ChecksInState {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
        /// State.
        state: Str,
    },
    /// Instances with node and checks.
    ServiceHealth {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
        /// Service.
        service: ServiceName,
        /// Which instances.
        lookup: ServiceLookup,
        /// All must be present.
        tags: Vec<Str>,
        /// Drop instances with any check that is not passing.
        passing_only: bool,
    },
    /// One key.
    KvGet {
        /// Owner.
        tenancy: Tenancy,
        /// Key.
        key: Str,
    },
    /// All entries under a prefix.
    KvList {
        /// Owner.
        tenancy: Tenancy,
        /// Prefix.
        prefix: Str,
    },
    /// Keys under a prefix, cut after the first separator beyond it.
    KvKeys {
        /// Owner.
        tenancy: Tenancy,
        /// Prefix.
        prefix: Str,
        /// Separator, `""` for none.
        separator: Str,
    },
    /// Roots of the authority.
    CaRoots,
    /// Autopilot's settings.
    Autopilot,
    /// Nodes, else service instances, with this address (DNS PTR).
    ByAddress {
        /// The address.
        address: IpAddr,
    },
    /// The authority's configuration and whether a root exists (leader duty; never leaves the servers).
    CaConfig,
    /// All rows of one node: what anti-entropy compares with.
    NodeState {
        /// Owner.
        tenancy: Tenancy,
        /// Node.
        node: NodeName,
    },
    /// Virtual IP of a service.
    VirtualIp {
        /// Owner.
        tenancy: Tenancy,
        /// Peer.
        peer: PeerName,
        /// Service.
        service: ServiceName,
    },
    /// One configuration entry.
    ConfigEntry {
        /// Owner.
        tenancy: Tenancy,
        /// Kind.
        kind: EntryKind,
        /// Name.
        name: Str,
    },
    /// Configuration entries of a kind, or all.
    ConfigEntries {
        /// Owner.
        tenancy: Tenancy,
        /// Kind, `None` for all.
        kind: Option<EntryKind>,
    },
    /// Services that a gateway stands for or exposes.
    GatewayServices {
        /// Owner.
        tenancy: Tenancy,
        /// Gateway.
        gateway: ServiceName,
    },
    /// Instances of a kind with node and checks.
    KindHealth {
        /// Owner.
        tenancy: Tenancy,
        /// Kind.
        kind: ServiceKind,
    },
    /// Configuration entries of every partition and namespace.
    AllConfigEntries,
    /// Mesh gateways of every datacenter.
    FederationStates,
    /// Mesh gateways of one datacenter.
    FederationState {
        /// The datacenter.
        datacenter: DatacenterName,
    },
    /// One session.
    Session {
        /// Owner.
        tenancy: Tenancy,
        /// Its id.
        id: Str,
    },
    /// All sessions.
    Sessions {
        /// Owner.
        tenancy: Tenancy,
    },
    /// Sessions on a node.
    NodeSessions {
        /// Owner.
        tenancy: Tenancy,
        /// Node.
        node: NodeName,
    },
    /// What ends by itself, of every partition and namespace (leader duty).
    Deadlines {
        /// How many keys, the soonest first.
        keys_max: u32,
    },
    /// A transaction that only reads.
    Txn(TxnRead),
    /// Partitions, or the one of this name.
    Partitions {
        /// Name, `None` for all.
        name: Option<Str>,
    },
    /// Namespaces of a partition, or the one of this name.
    Namespaces {
        /// Partition.
        partition: Str,
        /// Name, `None` for all.
        name: Option<Str>,
    },
    /// Places of nodes in the network.
    Coordinates {
        /// Owner of the nodes.
        tenancy: Tenancy,
        /// Only this node, `None` for all.
        node: Option<NodeName>,
        /// Only this segment, `None` for all.
        segment: Option<Str>,
    },
    /// Prepared queries.
    PreparedQueries {
        /// Only the one with this id, `None` for all.
        id: Option<Str>,
    },
    /// Instances that a prepared query finds. Never blocks.
    Execute(Box<Execute>),
    /// As `Partitions`, with all that is known of them. Servers of format 1 do not know the question.
    PartitionDetails {
        /// Name, `None` for all.
        name: Option<Str>,
    },
    /// Access control. Servers of format 1 do not know the question.
    Acl(AclQuery),
    /// Entries with intentions about services. Servers of format 1 do not know the question.
    Intentions {
        /// Owner of the services.
        tenancy: Tenancy,
        /// What is asked of them.
        about: IntentionsAbout,
        /// Their names.
        names: Vec<Str>,
    },
    /// What the discovery chain of a service is compiled from. Servers of format 1 do not know the question.
    Chain {
        /// Owner.
        tenancy: Tenancy,
        /// Service.
        service: ServiceName,
    },
    /// The same instances, their proxies and gateways with all that configuration entries say of them. Servers of format 1 do not know the
    /// question.
    Merged(#[serde(deserialize_with = "crate::codec::nested")] Box<Self>),
    /// Every instance of every service, with node and checks. Servers of format 1 do not know the question.
    Instances {
        /// Owner.
        tenancy: Tenancy,
    },
    /// Checks that do not pass, and since when. Servers of format 1 do not know the question.
    Failing {
        /// Owner.
        tenancy: Tenancy,
    },
    /// Counts of nodes and services over all partitions and namespaces. Needs format 3.
    Usage,
    /// Counts of nodes, instances and checks by health state. Needs format 3.
    Overview {
        /// Owner.
        tenancy: Tenancy,
    },
    /// As `FederationStates`, with the gateways that the token may read instead of needing `operator:read`. Needs format 3.
    MeshGateways,
    /// The rows of a listing from all namespaces of a partition (`ns=*`). Needs format 3, and has no fallback.
    AllNamespaces {
        /// The partition.
        partition: Str,
        /// The listing. Its own tenancy is ignored.
        #[serde(deserialize_with = "crate::codec::nested")]
        query: Box<Self>,
    },
    /// Peerings, exports and imports. Needs format 3, and has no fallback.
    Peering(PeeringQuery),
    /// All partitions and their namespaces, for secondary datacenters. Needs format 3, and has no fallback.
    Tenancies,
    /// As `Instances`, with imported rows. Needs format 3.
    PeerInstances {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// Only this peer's rows. `None` selects the local rows, followed by those of every peer.
        peer: Option<PeerName>,
    },
    /// As `ServiceHealth`, from the first member of a sameness group that has an instance without a critical check, or else from the
    /// first that has any. Needs format 3.
    GroupHealth(Box<GroupLookup>),
    /// The export resources of a partition, with its `exported-services` entry. Needs format 4.
    ExportResources {
        /// The partition.
        partition: Str,
    },
    /// What changed in a listing after an index. Needs format 5.
    Changes(Box<ChangesQuery>),
    /// Earlier versions of keys. Needs format 5, and has no fallback.
    KvHistory(HistoryQuery),
    /// External checks and their checkers. Needs format 5, and has no fallback.
    External(ExternalQuery),
    /// The replicated KV prefixes of one namespace, or with `None` of all. Never blocks. Needs format 5, and has no fallback.
    KvReplicas(Option<Tenancy>),
    /// The names of the local services, as [`QueryResult::Services`] without tags. Its changes have every new name, but no deletions. Needs
    /// format 6, and has no fallback.
    ServiceNames {
        /// Owner.
        tenancy: Tenancy,
    },
    /// One service, or with `None` all, if they are below their minimum of healthy instances. Never blocks. Needs format 6, and has no
    /// fallback.
    BelowMinimum(Option<(Tenancy, ServiceName)>),
}

/// A service lookup in a sameness group.
#[derive(Clone, Default, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct GroupLookup {
    /// The group's partition, and the service's namespace.
    pub tenancy: Tenancy,
    /// The group. `""` selects the local partition, followed by the members of the group with `DefaultForFailover`, if there is one.
    pub group: Str,
    /// The service.
    pub service: ServiceName,
    /// Which instances.
    pub lookup: ServiceLookup,
    /// All must be present.
    pub tags: Vec<Str>,
    /// Drop instances with any check that is not passing.
    pub passing_only: bool,
}

impl GroupLookup {
    /// The lookup in one member.
    pub fn at(&self, tenancy: Tenancy, peer: PeerName) -> Query {
        let Self { service, lookup, tags, passing_only, .. } = self.clone();
        Query::ServiceHealth { tenancy, peer, service, lookup, tags, passing_only }
    }
}

/// Which intentions a service is looked for in.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum IntentionsAbout {
    /// Those that have it as their source.
    Source,
    /// Those that have it as their destination.
    Destination,
    /// Those that decide about connections to the first name from the others, for whoever may see the first.
    Decision,
    /// All that there are, whatever is named: those whose source or destination the caller may know of.
    Any,
}

impl Query {
    /// The query for the `exported-services` entry of a partition.
    pub fn exported_services(partition: &str) -> Self {
        let tenancy = Tenancy::new(partition, "");
        Self::ConfigEntry { name: Str::new(tenancy.partition()), tenancy, kind: EntryKind::ExportedServices }
    }

    /// What to ask instead where this question is not known yet.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a query has no fallback unless it is listed")]
    pub fn older(&self) -> Option<Self> {
        match self {
            Self::PartitionDetails { name } => Some(Self::Partitions { name: name.clone() }),
            Self::Intentions { tenancy, .. } => Some(Self::ConfigEntries {
                tenancy: tenancy.clone(),
                kind: Some(EntryKind::ServiceIntentions),
            }),
            Self::Acl(AclQuery::ReplicaSummary { .. }) => Some(Self::Acl(AclQuery::Replica { tokens: true })),
            // With the tokens of all namespaces.
            Self::Acl(AclQuery::TokensIn { policy, role, auth_method, service, .. }) => {
                let [policy, role, auth_method, service] =
                    [policy, role, auth_method, service].map(Str::clone);
                Some(Self::Acl(AclQuery::Tokens { policy, role, auth_method, service }))
            }
            Self::MeshGateways => Some(Self::FederationStates),
            Self::ExportResources { partition } => Some(Self::exported_services(partition)),
            Self::Merged(query) => Some(Self::clone(query)),
            Self::Changes(query) => Some(query.listing.clone()),
            // Older servers have no imported rows and expand no group.
            Self::PeerInstances { tenancy, peer: None } => Some(Self::Instances { tenancy: tenancy.clone() }),
            Self::GroupHealth(lookup) => Some(lookup.at(lookup.tenancy.clone(), PeerName::default())),
            // Without proxies and gateways.
            Self::Instances { tenancy } => {
                Some(Self::KindHealth { tenancy: tenancy.clone(), kind: ServiceKind::Typical })
            }
            Self::Failing { tenancy } => Some(Self::ChecksInState {
                tenancy: tenancy.clone(),
                peer: PeerName::default(),
                state: Str::new_static(crate::record::status::CRITICAL),
            }),
            _ => None,
        }
    }
}

impl QueryResult {
    /// The answer to the question of [`Query::older`], as one to the question itself.
    #[expect(clippy::wildcard_enum_match_arm, reason = "only results of fallback queries are converted")]
    pub fn newer(self) -> Self {
        match self {
            Self::Partitions(rows) => Self::PartitionDetails(
                rows.into_iter().map(|row| PartitionDetails { row, disable_gossip: false }).collect(),
            ),
            Self::Checks(rows) => {
                Self::Failing(rows.into_iter().map(|check| FailingCheck { check, since_ms: 0 }).collect())
            }
            Self::ConfigEntry(entry) => Self::ExportResources(StoredExports { entry, rows: Vec::new() }),
            other => other,
        }
    }

    /// Replaces what an agent of format `reader` cannot have whole by a form that allows no more: a restricted config entry, or no token.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "other results lose optional fields, or fail to encode"
    )]
    pub fn restrict_for(&mut self, reader: u8) {
        let entries = match self {
            Self::ConfigEntry(entry) => entry.as_mut_slice(),
            Self::ConfigEntries(entries) => entries.as_mut_slice(),
            Self::Chain(parts) => parts.entries.as_mut_slice(),
            Self::Acl(AclAnswer::Resolved(token)) => {
                token.take_if(|token| crate::codec::needs(token).withheld_from(reader).is_some());
                return;
            }
            _ => return,
        };
        for entry in entries {
            if let Some(restricted) = entry.restricted_for(reader) {
                *entry = Arc::new(restricted);
            }
        }
    }
}

/// A partition and what its row does not say.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionDetails {
    /// The row.
    pub row: Arc<Partition>,
    /// Its nodes keep to themselves in gossip.
    pub disable_gossip: bool,
}

/// What a discovery chain is compiled from.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct ChainParts {
    /// Every entry that has a part in it, and maybe more.
    pub entries: Vec<Arc<ConfigEntry>>,
    /// End of the names of the mesh.
    pub trust_domain: Str,
    /// Virtual addresses of the service, if it has any.
    pub addresses: Option<VirtualAddresses>,
}

/// Virtual addresses of a service.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VirtualAddresses {
    /// The one that it was given.
    pub own: Str,
    /// Those that an operator gave it.
    pub manual: Vec<Str>,
}

/// Operations of a transaction that only reads, in order.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TxnRead(pub Vec<TxnOp>);

// Rows are compared in full, but have no hash; transactions are never kept by their question, so a poor one will do.
impl Eq for TxnRead {}
impl std::hash::Hash for TxnRead {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.len().hash(state);
    }
}

/// What ends by itself.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct Deadlines {
    /// Sessions with a time to live.
    pub sessions: Vec<Arc<Session>>,
    /// Owner, key, and the end of its time, Unix milliseconds; the soonest first.
    pub keys: Vec<(Tenancy, Str, u64)>,
}

/// A service of a gateway, from the gateway's configuration entry.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct GatewayService {
    /// Gateway.
    pub gateway: Str,
    /// Service; `*` stands for those that come later.
    pub service: ServiceRef,
    /// Kind of the gateway.
    pub gateway_kind: ServiceKind,
    /// Listener.
    pub port: i64,
    /// Protocol of the listener.
    pub protocol: Str,
    /// Host names.
    pub hosts: Vec<Str>,
    /// File of trusted certificates.
    pub ca_file: Str,
    /// File of the client certificate.
    pub cert_file: Str,
    /// File of its key.
    pub key_file: Str,
    /// Server name of TLS.
    pub sni: Str,
    /// The name comes from a `*`.
    pub from_wildcard: bool,
    /// Host names are rewritten.
    pub auto_host_rewrite: bool,
    /// `""`, `service` or `destination`.
    pub service_kind: Str,
    /// Indexes of the entry.
    pub index: crate::record::RaftIndex,
}

/// All rows of one node.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub struct NodeState {
    /// The node, if it exists.
    pub node: Option<Arc<Node>>,
    /// Its services.
    pub services: Vec<Arc<NodeService>>,
    /// Its checks.
    pub checks: Vec<Arc<HealthCheck>>,
}

/// Rows of an answer.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant answers the query of the same name")]
pub enum QueryResult {
    Nodes(Vec<Arc<Node>>),
    /// Union of tags for each service name.
    Services(BTreeMap<Str, Vec<Str>>),
    ServiceNodes(Vec<ServiceNode>),
    /// `None`: no such node.
    NodeServices(Option<(Arc<Node>, Vec<Arc<NodeService>>)>),
    Checks(Vec<Arc<HealthCheck>>),
    ServiceHealth(Vec<CheckServiceNode>),
    /// `None`: no such key.
    Kv(Option<Arc<KvEntry>>),
    KvList(Vec<Arc<KvEntry>>),
    KvKeys(Vec<Str>),
    CaRoots(CaRoots),
    Autopilot(AutopilotConfig, crate::record::RaftIndex),
    /// Node names, then `(service name)` of instances when no node has the address.
    ByAddress {
        nodes: Vec<Arc<Node>>,
        services: Vec<ServiceNode>,
    },
    CaConfig(Option<crate::ca::CaConfig>),
    NodeState(NodeState),
    /// `None`: the service has none.
    VirtualIp(Option<Str>),
    /// `None`: no such entry.
    ConfigEntry(Option<Arc<ConfigEntry>>),
    ConfigEntries(Vec<Arc<ConfigEntry>>),
    GatewayServices(Vec<GatewayService>),
    FederationStates(Vec<Arc<FederationState>>),
    /// `None`: nothing is known of it.
    FederationState(Option<Arc<FederationState>>),
    /// Sessions, by id.
    Sessions(Vec<Arc<Session>>),
    Deadlines(Deadlines),
    Txn(TxnAnswer),
    Partitions(Vec<Arc<Partition>>),
    /// Empty also when there is no such partition.
    Namespaces(Vec<Arc<Namespace>>),
    Coordinates(Vec<Arc<CoordinateRow>>),
    PreparedQueries(Vec<Arc<PreparedQuery>>),
    Executed(Box<Executed>),
    PartitionDetails(Vec<PartitionDetails>),
    Acl(AclAnswer),
    Chain(Box<ChainParts>),
    Failing(Vec<FailingCheck>),
    Usage(Box<crate::summary::ServiceUsage>),
    Overview(Box<crate::summary::HealthOverview>),
    Peering(PeeringRows),
    Tenancies {
        partitions: Vec<PartitionDetails>,
        namespaces: Vec<Arc<Namespace>>,
        /// Those that came from the primary datacenter, as partition and namespace; `""` for the partition itself.
        replicated: Vec<(Str, Str)>,
    },
    ExportResources(StoredExports),
    Changes(Box<Changes>),
    KvHistory(HistoryRows),
    External(ExternalRows),
    KvReplicas(Vec<ReplicaPrefix>),
    BelowMinimum(Vec<BelowMinimum>),
}

/// A check that does not pass.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FailingCheck {
    /// The check.
    pub check: Arc<HealthCheck>,
    /// Since when it does not, Unix milliseconds; 0 when the server that answers began later.
    pub since_ms: u64,
}

/// What an answer says about itself.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct QueryMeta {
    /// Index of the result, at least 1.
    pub index: u64,
    /// Whether the answering server knows a leader.
    pub known_leader: bool,
    /// Since the answering server heard from the leader.
    pub last_contact: Duration,
    /// What the answer is worth.
    pub consistency: Consistency,
    /// Rows were dropped because the token may not read them.
    pub filtered_by_acls: bool,
    /// Which permissions decided what the caller sees: answers with the same number can be shared. 0 when another agent decided;
    /// it means nothing there, and is not sent.
    #[serde(skip)]
    pub rights: u64,
}

/// A typed answer.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct QueryResponse {
    /// About the answer.
    pub meta: QueryMeta,
    /// The rows.
    pub result: QueryResult,
}
