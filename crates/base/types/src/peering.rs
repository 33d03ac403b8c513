//! Cluster peering: stored records, the commands that change them, queries, and the requests that the leader serves. All need format 3.

use crate::{
    codec::extensible,
    entry::ServiceRef,
    names::{NodeName, PeerName, SecretToken, ServiceId, ServiceName, Str, Tenancy},
    record::{CheckServiceNode, Locality, Map, RaftIndex},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub use crate::record::PeerMeta;

/// The minimum format version for all peering records, commands and queries.
pub const FORMAT: u8 = 3;
/// Suffix of the synthetic service through which an imported service is reached in the mesh.
pub const SIDECAR_SUFFIX: &str = "-sidecar-proxy";

/// State of a peering. `Active` and `Failing` describe the leader's stream and are never stored.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PeeringState {
    /// This cluster has generated a peering token for the peer to use.
    #[default]
    Pending,
    /// This cluster has been given the peer's token to establish the peering.
    Establishing,
    /// The stream is open.
    Active,
    /// The stream broke, or cannot be opened.
    Failing,
    /// Imported rows are being removed, after which the peering record is deleted.
    Deleting,
    /// The peer deleted the peering.
    Terminated,
}

impl PeeringState {
    /// The value in the HTTP API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "PENDING",
            Self::Establishing => "ESTABLISHING",
            Self::Active => "ACTIVE",
            Self::Failing => "FAILING",
            Self::Deleting => "DELETING",
            Self::Terminated => "TERMINATED",
        }
    }
}

/// The peer's location, as it reports it.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Remote {
    /// The peer's partition; `""` means `default`.
    pub partition: Str,
    /// The peer's datacenter.
    pub datacenter: Str,
    /// The peer's region and zone.
    pub locality: Option<Locality>,
}

extensible! {
    /// A peering, without its secrets.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct Peering {
        /// UUID of this record.
        pub id: Str,
        /// Local name of the peer, unique in the partition.
        pub name: Str,
        /// Local partition, never `""`.
        pub partition: Str,
        /// Metadata.
        pub meta: Map,
        /// Stored state.
        pub state: PeeringState,
        /// The peering's ID in the accepting cluster. Empty if this cluster is the acceptor.
        pub peer_id: Str,
        /// The peer's CA roots.
        pub peer_ca_pems: Vec<Str>,
        /// TLS server name of the acceptor's servers.
        pub peer_server_name: Str,
        /// `host:port` of the acceptor's servers or mesh gateways.
        pub peer_server_addresses: Vec<Str>,
        /// Addresses set by the acceptor's operator. If present, they are dialed instead of `peer_server_addresses`.
        pub manual_server_addresses: Vec<Str>,
        /// The peer's location.
        pub remote: Remote,
        /// When its deletion began, Unix milliseconds.
        pub deleted_at_ms: Option<u64>,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    named by name
}

impl Peering {
    /// Whether this cluster is the dialer of the peering, rather than the acceptor.
    pub fn is_dialer(&self) -> bool {
        !self.peer_id.is_empty()
    }

    /// Whether the peering is neither terminated nor being deleted. Only then may it have a stream, imported rows and a trust bundle.
    pub fn is_live(&self) -> bool {
        !matches!(self.state, PeeringState::Deleting | PeeringState::Terminated)
    }

    /// The addresses to dial.
    pub fn dial_addresses(&self) -> &[Str] {
        match self.manual_server_addresses.is_empty() {
            true => &self.peer_server_addresses,
            false => &self.manual_server_addresses,
        }
    }
}

/// The secrets of a peering, which no query returns. An empty secret never matches.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PeeringSecrets {
    /// The single-use secret in the latest peering token. Acceptor only.
    pub establishment: SecretToken,
    /// The stream secret that was issued for the establishment secret, but that the dialer has not used yet. Acceptor only.
    pub pending: SecretToken,
    /// The current stream secret, with which the dialer authenticates its replication stream.
    pub active: SecretToken,
}

extensible! {
    /// The CA roots of a peer.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct TrustBundle {
        /// Local name of the peer.
        pub peer: Str,
        /// Local partition.
        pub partition: Str,
        /// The peer's trust domain, in lower case.
        pub trust_domain: Str,
        /// The peer's CA roots.
        pub root_pems: Vec<Str>,
        /// The peer's partition, never `""`.
        pub exported_partition: Str,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    named by peer
}

extensible! {
    /// A change to the instances of one imported service.
    #[derive(Clone, Default, PartialEq, Debug)]
    pub struct Import {
        /// The peer's namespace, which need not exist locally.
        pub namespace: Str,
        /// The service.
        pub service: ServiceName,
        /// Instances to store, each with its node and all its checks. Their partition, namespace, peer and service name are overwritten.
        pub set: Vec<CheckServiceNode>,
        /// Instances to remove. Nodes left without instances are removed too.
        pub remove: Vec<(NodeName, ServiceId)>,
    }
    named by service
    packed in legacy
}

/// A Raft command that changes a peering. An `id` must name an existing peering, which must not have ended, except for `Purge`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PeeringCommand {
    /// Stores a peering on the acceptor, with a new establishment secret. An existing one keeps its ID, stream secrets and imports.
    Accept {
        /// Only `id`, `name`, `partition` and `meta` are used.
        peering: Box<Peering>,
        /// The establishment secret.
        secret: SecretToken,
    },
    /// Stores a peering on the dialer. An existing peering keeps its ID, stream secret and imports.
    Dial(Box<Peering>),
    /// Acceptor: replaces the establishment secret by a pending stream secret. Returns `Bool(false)` if `establishment` is wrong.
    Exchange {
        /// The peering's ID.
        id: Str,
        /// The secret that the dialer presented.
        establishment: SecretToken,
        /// The new stream secret.
        pending: SecretToken,
    },
    /// Acceptor: makes the pending secret the active one. Returns `Bool(false)` if `pending` is wrong.
    Promote {
        /// The peering's ID.
        id: Str,
        /// The secret that the dialer presented.
        pending: SecretToken,
        /// The dialer's location.
        remote: Remote,
    },
    /// Dialer: stores the stream secret.
    SetStreamSecret {
        /// The peering's ID.
        id: Str,
        /// The secret.
        secret: SecretToken,
    },
    /// Stores the peer's trust bundle, and copies its roots to `peer_ca_pems`. Rejected if the trust domain is this cluster's own, or if
    /// another peering in the partition has the same trust domain with different roots.
    SetTrustBundle {
        /// The peering's ID.
        id: Str,
        /// The trust bundle to store. Its `peer`, `partition` and `index` fields are overwritten.
        bundle: Box<TrustBundle>,
    },
    /// Dialer: replaces `peer_server_addresses`.
    SetServerAddresses {
        /// The peering's ID.
        id: Str,
        /// The addresses.
        addresses: Vec<Str>,
    },
    /// Changes imported instances.
    Import {
        /// The peering's ID.
        id: Str,
        /// The changes, in order.
        imports: Vec<Import>,
    },
    /// Stores the names of the services that the peer exports. The leader removes instances separately, with `Import`.
    SetImportedNames {
        /// The peering's ID.
        id: Str,
        /// The namespace and name of each service that the peer exports, sorted.
        names: Vec<(Str, Str)>,
    },
    /// The peer ended the peering: marks it `Terminated`, and drops its secrets and trust bundle.
    Terminate {
        /// The peering's ID.
        id: Str,
    },
    /// Marks a peering `Deleting` and drops its trust bundle. An unknown name is not an error.
    Delete {
        /// The peering's partition.
        partition: Str,
        /// The peering's name.
        name: Str,
    },
    /// Removes a batch of the rows imported by an ended peering. Once none remain, it returns `Bool(true)`, and also removes the peering
    /// itself if its state is `Deleting`.
    Purge {
        /// The peering's ID.
        id: Str,
        /// Maximum number of instances to remove.
        limit: u32,
    },
}

/// A read of peerings, exports or imports of one partition.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum PeeringQuery {
    /// Stored peerings, by name.
    Peerings {
        /// The partition.
        partition: Str,
        /// If set, returns only the peering with this name.
        name: Option<Str>,
    },
    /// Trust bundles of live peerings, by peer name.
    TrustBundles {
        /// The partition.
        partition: Str,
        /// If set, returns only the peers that can reach this service, directly or through the discovery chain of an exported
        /// service.
        service: Option<ServiceRef>,
    },
    /// The `exported-services` entry with wildcards and sameness groups expanded, by namespace and name.
    Exports {
        /// The partition.
        partition: Str,
    },
    /// Services that peers and other partitions export to this partition.
    Imports {
        /// The partition.
        partition: Str,
    },
}

impl PeeringQuery {
    /// Returns the default namespace of the query's partition.
    pub fn tenancy(&self) -> Tenancy {
        let (Self::Peerings { partition, .. }
        | Self::TrustBundles { partition, .. }
        | Self::Exports { partition }
        | Self::Imports { partition }) = self;
        Tenancy::new(partition, "")
    }
}

/// An exported service, with the peers and partitions that it is exported to.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Export {
    /// The service's partition and namespace.
    pub tenancy: Tenancy,
    /// Service name.
    pub service: ServiceName,
    /// The peers that the service is exported to, sorted, including those without a peering.
    pub peers: Vec<Str>,
    /// The other partitions that the service is exported to, sorted.
    pub partitions: Vec<Str>,
    /// Whether the service is in the mesh: it is native, or has a sidecar, router, splitter, resolver or terminating gateway.
    pub in_mesh: bool,
}

/// A service of a peer or of another partition.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ImportedService {
    /// The tenancy in which to query the service: the importing partition for a peer's service, otherwise the exporting partition.
    pub tenancy: Tenancy,
    /// The exporting peer, if any.
    pub peer: PeerName,
    /// Service name.
    pub service: ServiceName,
    /// Whether the service is reachable through the mesh.
    pub in_mesh: bool,
}

/// Result of a [`PeeringQuery`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(missing_docs, reason = "each variant answers the query of the same name")]
pub enum PeeringRows {
    Peerings(Vec<Arc<Peering>>),
    TrustBundles(Vec<Arc<TrustBundle>>),
    Exports(Vec<Export>),
    Imports(Vec<ImportedService>),
}

/// A request that the leader of the local datacenter serves.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PeeringRequest {
    /// The local partition, never `""`.
    pub partition: Str,
    /// The operation.
    pub op: PeeringOp,
}

/// The operation of a [`PeeringRequest`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PeeringOp {
    /// Creates or renews a peering on the accepting side. Returns `Token` with the peering token.
    GenerateToken {
        /// Local name of the peer.
        name: Str,
        /// Metadata.
        meta: Map,
        /// `host:port` to put in the token instead of the servers' addresses.
        external_addresses: Vec<Str>,
    },
    /// Creates or renews a peering on the dialing side, and exchanges the token's secret for a stream secret. Returns `Done`.
    Establish {
        /// Local name of the peer.
        name: Str,
        /// The peering token.
        token: SecretToken,
        /// Metadata.
        meta: Map,
    },
    /// Begins a deletion. Returns `Done`.
    Delete {
        /// Local name of the peer.
        name: Str,
    },
    /// Returns `Streams`, with one row for each peering of the partition.
    Streams,
    /// A dialer's `ExchangeSecret` call that a follower forwards to the leader.
    /// Returns `Token` with the stream secret. The request's `partition` is ignored.
    Exchange {
        /// The peering's ID in the accepting cluster.
        id: Str,
        /// The establishment secret.
        secret: SecretToken,
    },
}

/// The leader's view of one peering's stream. Times are Unix milliseconds.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamStatus {
    /// ID of the peering.
    pub id: Str,
    /// The state to report: the stored one, `Active` or `Failing`.
    pub state: PeeringState,
    /// The services that the peer exports, sorted. Outside the default namespace, each is written `namespace/name`.
    pub imported: Vec<Str>,
    /// The services exported to the peer, in the same form as `imported`.
    pub exported: Vec<Str>,
    /// Last heartbeat received.
    pub last_heartbeat_ms: Option<u64>,
    /// Last resource received.
    pub last_receive_ms: Option<u64>,
    /// Last resource sent.
    pub last_send_ms: Option<u64>,
    /// The most recent error. Cleared once it no longer applies.
    pub last_error: Option<StreamError>,
}

/// Why a stream failed or a resource was refused.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StreamError {
    /// The error message.
    pub message: Str,
    /// What the operator can do.
    pub remedy: Str,
    /// Time of the error, in Unix milliseconds.
    pub at_ms: u64,
}

/// Result of a [`PeeringRequest`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum PeeringAnswer {
    /// Success.
    Done,
    /// A peering token or a stream secret.
    Token(SecretToken),
    /// The stream status of each peering in a partition.
    Streams(Vec<StreamStatus>),
}
