//! Health checks.

use super::RaftIndex;
use crate::{
    codec::extensible,
    names::{CheckId, NodeName, PeerName, ServiceId, ServiceName, Str, Tenancy},
};
use std::{collections::BTreeMap, time::Duration};

/// Status of a check.
pub mod status {
    /// Healthy.
    pub const PASSING: &str = "passing";
    /// Degraded.
    pub const WARNING: &str = "warning";
    /// Down.
    pub const CRITICAL: &str = "critical";
    /// Maintenance mode. Appears only as an aggregated status, never as a single check's status.
    pub const MAINTENANCE: &str = "maintenance";
}

/// Id of the check that gossip maintains for each node.
pub const SERF_HEALTH: &str = "serfHealth";
/// Id of the node maintenance check.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Prefix of the ids of service maintenance checks.
pub const SERVICE_MAINTENANCE_PREFIX: &str = "_service_maintenance:";

extensible! {
    /// A check's definition, stored for display. The agent runs checks from [`crate::definition::CheckDefinition`].
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    #[allow(missing_docs, reason = "field names are those of the HTTP API's HealthCheck.Definition")]
    pub struct HealthCheckDefinition {
        pub http: Str,
        pub tls_server_name: Str,
        pub tls_skip_verify: bool,
        pub header: BTreeMap<Str, Vec<Str>>,
        pub method: Str,
        pub body: Str,
        pub disable_redirects: bool,
        pub tcp: Str,
        pub tcp_use_tls: bool,
        pub udp: Str,
        pub h2ping: Str,
        pub h2ping_use_tls: bool,
        pub os_service: Str,
        pub interval: Duration,
        pub timeout: Duration,
        pub deregister_critical_service_after: Duration,
        pub output_max_size: u64,
        pub script_args: Vec<Str>,
        pub docker_container_id: Str,
        pub shell: Str,
        pub grpc: Str,
        pub grpc_use_tls: bool,
        pub alias_node: Str,
        pub alias_service: Str,
        pub session_name: Str,
        pub ttl: Duration,
    }
}

extensible! {
    /// A health check row.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct HealthCheck {
        /// Node it runs on.
        pub node: NodeName,
        /// Id, unique on the node.
        pub check_id: CheckId,
        /// Display name.
        pub name: Str,
        /// `passing`, `warning`, `critical`; any other value is stored unchanged.
        pub status: Str,
        /// Operator notes.
        pub notes: Str,
        /// Last output.
        pub output: Str,
        /// The ID of the check's service instance; `""` for a node check.
        pub service_id: ServiceId,
        /// Name of the check's service, filled in by the catalog.
        pub service_name: ServiceName,
        /// Tags of the check's service, filled in by the catalog.
        pub service_tags: Vec<Str>,
        /// The check's type, such as `http`, `tcp` or `ttl`.
        pub kind: Str,
        /// Interval as text.
        pub interval: Str,
        /// Timeout as text.
        pub timeout: Str,
        /// Listener port when exposed through a proxy.
        pub exposed_port: i64,
        /// The check's definition; `None` if all fields are zero.
        pub definition: Option<Box<HealthCheckDefinition>>,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Peer it was imported from.
        pub peer: PeerName,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    named by check_id
}
