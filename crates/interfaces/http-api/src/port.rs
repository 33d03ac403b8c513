//! What the server asks of the agent itself: everything that is not in the replicated state.
//!
//! The agent implements these traits over its parts (membership, local registry, Raft, logs, metrics); tests implement them
//! over plain values. [`AgentPort`] is all of them together.

use bytes::Bytes;
pub use diagnosis::pods::Audit as PodAudit;
pub use rpc::message::{KeyringOp, KeyringPool};
use runtime::BoxFuture;
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::Instant};
use types::{
    RequestError, SecretToken, Str, Tenancy,
    ca::{CaUpdate, ServiceLeaf},
    coordinate::{CoordinateRow, DatacenterCoordinates},
    definition::{CheckDefinition, ServiceDefinition},
    event::UserEvent,
    login::{LoginAnswer, LoginRequest},
    member::Member,
    peering::{PeeringAnswer, PeeringRequest},
    record::{HealthCheck, NodeService, Session},
};

/// Why the agent refused. Nothing was changed unless the text says otherwise.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PortError {
    /// The caller's mistake (400).
    #[error("{0}")]
    Invalid(Str),
    /// No such thing (404); the whole outward text.
    #[error("{0}")]
    NotFound(Str),
    /// It did not work (500); the whole outward text.
    #[error("{0}")]
    Failed(Str),
    /// A request to the servers failed.
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl From<local::LocalError> for PortError {
    fn from(e: local::LocalError) -> Self {
        use local::LocalError;
        match e {
            LocalError::BadRequest(text) => Self::Invalid(text),
            LocalError::NotFound(text) => Self::NotFound(text),
            LocalError::Internal(text) => Self::Failed(text),
        }
    }
}

/// An answer that may have to wait for the agent.
pub type PortFuture<'a, T> = BoxFuture<'a, Result<T, PortError>>;

/// `Config` of `/v1/agent/self`.
#[derive(Clone, Default, Debug)]
#[allow(missing_docs, reason = "fields are those of the API")]
pub struct SelfConfig {
    pub datacenter: Str,
    pub primary_datacenter: Str,
    pub node_name: Str,
    pub node_id: Str,
    pub partition: Str,
    pub revision: Str,
    pub server: bool,
    pub version: Str,
    /// RFC 3339.
    pub build_date: Str,
}

/// Ports of the proxy configuration service.
#[derive(Clone, Copy, Default, Debug)]
pub struct XdsPorts {
    /// Port without TLS, 0 or negative when off.
    pub plaintext: i64,
    /// Port with TLS, 0 or negative when off.
    pub tls: i64,
}

/// Answer of `/v1/agent/self`.
#[derive(Clone, Default, Debug)]
pub struct SelfInfo {
    /// Identity.
    pub config: SelfConfig,
    /// Effective settings without secrets, as a JSON object.
    pub debug_config: Value,
    /// Network coordinate as JSON, `null` when coordinates are off.
    pub coord: Value,
    /// Own member of the LAN pool.
    pub member: Option<Member>,
    /// Group, then name, then value.
    pub stats: BTreeMap<Str, BTreeMap<Str, Str>>,
    /// Node metadata.
    pub meta: BTreeMap<Str, Str>,
    /// Ports of the proxy configuration service, `None` when it is off.
    pub xds: Option<XdsPorts>,
}

/// Answer of `/v1/agent/version`.
#[derive(Clone, Default, Debug)]
#[allow(missing_docs, reason = "fields are those of the API")]
pub struct VersionInfo {
    pub sha: Str,
    /// RFC 3339.
    pub build_date: Str,
    pub human_version: Str,
}

/// A token that the agent itself uses.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs, reason = "names are those of the API")]
pub enum AgentTokenKind {
    Default,
    Agent,
    AgentRecovery,
    Replication,
    ConfigFileServiceRegistration,
    Dns,
}

/// The agent, its pools and its life.
pub trait MembershipPort: Send + Sync + 'static {
    /// Identity, settings and statistics.
    fn self_info(&self) -> SelfInfo;
    /// Build information.
    fn version(&self) -> VersionInfo;
    /// Facts about the machine, as the JSON object of the API.
    fn host(&self) -> PortFuture<'_, Value>;
    /// Members of the LAN pool, or of the WAN pool; `None` when this agent is in no such pool.
    fn members(&self, wan: bool) -> Option<Vec<Member>>;
    /// Whether a server of this datacenter denies connections that no intention is about.
    fn is_strict(&self) -> bool;
    /// Joins through `address` (`host`, `host:port`).
    fn join(&self, address: &str, wan: bool) -> PortFuture<'_, ()>;
    /// Leaves gracefully; the process then ends. Answers before it does.
    fn leave(&self) -> PortFuture<'_, ()>;
    /// Moves a failed member to `left`; `prune` removes it. `partition` is `None` if the request names none.
    fn force_leave(
        &self,
        node: &str,
        partition: Option<Tenancy>,
        prune: bool,
        wan: bool,
    ) -> PortFuture<'_, ()>;
    /// Reads the configuration again.
    fn reload(&self) -> PortFuture<'_, ()>;
    /// Known datacenters, nearest first.
    fn datacenters(&self) -> PortFuture<'_, Vec<Str>>;
    /// Replaces one of the agent's tokens.
    fn set_token(&self, kind: AgentTokenKind, token: SecretToken) -> PortFuture<'_, ()>;
}

/// Services and checks of this agent. Ids are unique for an owner.
pub trait RegistryPort: Send + Sync + 'static {
    /// Services by id.
    fn services(&self, owner: &Tenancy) -> BTreeMap<Str, Arc<NodeService>>;
    /// Checks by id.
    fn checks(&self, owner: &Tenancy) -> BTreeMap<Str, Arc<HealthCheck>>;
    /// One service.
    fn service(&self, owner: &Tenancy, id: &str) -> Option<Arc<NodeService>>;
    /// One check.
    fn check(&self, owner: &Tenancy, id: &str) -> Option<Arc<HealthCheck>> {
        self.checks(owner).remove(id)
    }
    /// Resolves when any local service changed after this call. Cancel safe; may resolve for no reason.
    fn services_changed(&self) -> BoxFuture<'static, ()>;
    /// Validates, expands and registers a service with its checks and sidecar; answers when it is stored, after an attempt to sync.
    /// `token` is that of the request.
    fn register_service(
        &self,
        service: ServiceDefinition,
        replace_checks: bool,
        token: SecretToken,
    ) -> PortFuture<'_, ()>;
    /// Removes a service with its checks and sidecar.
    fn deregister_service(&self, owner: &Tenancy, id: &str, token: SecretToken) -> PortFuture<'_, ()>;
    /// Registers a check.
    fn register_check(&self, check: CheckDefinition, token: SecretToken) -> PortFuture<'_, ()>;
    /// Removes a check.
    fn deregister_check(&self, owner: &Tenancy, id: &str, token: SecretToken) -> PortFuture<'_, ()>;
    /// Sets status and output of a TTL check.
    fn update_ttl(&self, owner: &Tenancy, id: &str, status: &'static str, output: &str)
    -> PortFuture<'_, ()>;
    /// Maintenance of the node; an empty reason means the default text.
    fn node_maintenance(&self, enable: bool, reason: &str, token: SecretToken) -> PortFuture<'_, ()>;
    /// Maintenance of a service.
    fn service_maintenance(
        &self,
        owner: &Tenancy,
        id: &str,
        enable: bool,
        reason: &str,
        token: SecretToken,
    ) -> PortFuture<'_, ()>;
}

/// One server of the Raft configuration.
#[derive(Clone, Default, Debug)]
#[allow(missing_docs, reason = "fields are those of the API")]
pub struct RaftServer {
    pub id: Str,
    /// `(unknown)` when not among the members.
    pub node: Str,
    pub address: Str,
    pub leader: bool,
    pub voter: bool,
    pub last_index: u64,
}

/// The Raft configuration.
#[derive(Clone, Default, Debug)]
pub struct RaftConfiguration {
    /// Servers.
    pub servers: Vec<RaftServer>,
    /// Log index of the configuration.
    pub index: u64,
}

/// Which server to remove from Raft.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum PeerSelector {
    /// By id.
    Id(Str),
    /// By `ip:port`.
    Address(Str),
}

/// What an agent has learned from the servers of all datacenters.
#[derive(Clone, Default, Debug)]
pub struct Examination {
    /// The answers, the agent's own datacenter first.
    pub datacenters: Vec<diagnosis::Datacenter>,
    /// What was not asked.
    pub unknown: Vec<diagnosis::Unknown>,
}

/// Raft, autopilot and keyring. `datacenter` is `None` for the agent's own.
pub trait OperatorPort: Send + Sync + 'static {
    /// How the leader of a datacenter sees the others; with `here` this server.
    fn federation(
        &self,
        datacenter: Option<&str>,
        here: bool,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FederationView>;
    /// The formats that the servers of a datacenter have written.
    fn formats(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FormatReport>;
    /// The heaviest callers of each server of a datacenter.
    fn top(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, Vec<rpc::message::ServerTop>>;
    /// Collects what this agent and all servers observe, as far as `token` may read it.
    fn examine(&self, token: SecretToken) -> PortFuture<'_, Examination>;
    /// Keeps what the controller of a Kubernetes release in `partition` reports about its pods, for later examinations.
    ///
    /// # Errors
    /// This agent cannot keep it, for the reason given.
    fn note_pods(&self, partition: &str, audit: PodAudit) -> Result<(), &'static str>;
    /// `ip:port` of the leader, `""` when there is none.
    fn raft_leader(&self, datacenter: Option<&str>) -> PortFuture<'_, Str>;
    /// `ip:port` of each server of the Raft configuration.
    fn raft_peers(&self, datacenter: Option<&str>) -> PortFuture<'_, Vec<Str>>;
    /// `ip:port` of each voter, as this server has stored them. `None` on a client agent.
    fn raft_voters(&self) -> Option<Vec<Str>>;
    /// The Raft configuration.
    fn raft_configuration(
        &self,
        datacenter: Option<&str>,
        stale: bool,
        token: SecretToken,
    ) -> PortFuture<'_, RaftConfiguration>;
    /// Removes a server.
    fn raft_remove_peer(
        &self,
        datacenter: Option<&str>,
        peer: PeerSelector,
        token: SecretToken,
    ) -> PortFuture<'_, ()>;
    /// Hands leadership to the server `id`, or to any.
    fn raft_transfer_leader(&self, id: Option<&str>, token: SecretToken) -> PortFuture<'_, ()>;
    /// What autopilot thinks of the servers.
    fn autopilot(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::report::AutopilotReport>;
    /// Shows or changes the keys of all gossip pools, those of other datacenters included; `here`: of the own one alone.
    /// `only` limits it to the pools of one partition.
    fn keyring(
        &self,
        op: KeyringOp,
        here: bool,
        only: Option<Tenancy>,
        token: SecretToken,
    ) -> PortFuture<'_, Vec<KeyringPool>>;
}

/// Severity of log lines that a monitor wants.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[allow(missing_docs, reason = "names are those of the API")]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
}

/// Whom an endpoint asks, and so which limits and metrics count its requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Load {
    /// This agent, for its own affairs or an operator's: no limit counts them.
    Agent,
    /// The servers.
    Servers,
    /// The servers, to renew a session.
    Renewal,
}

/// What a store of metrics answered.
#[derive(Clone, Debug)]
pub struct StoreAnswer {
    /// HTTP status.
    pub status: u16,
    /// JSON, usually.
    pub body: Bytes,
}

/// Metrics and logs.
pub trait TelemetryPort: Send + Sync + 'static {
    /// The last complete interval as the JSON document of `/v1/agent/metrics`.
    fn metrics_json(&self) -> Bytes;
    /// Prometheus text; `None` when its retention time is not positive.
    fn metrics_prometheus(&self) -> Option<Bytes>;
    /// One JSON document for each interval, until the receiver is dropped.
    fn metrics_stream(&self) -> mpsc::Receiver<Bytes>;
    /// Log lines at `level` or worse, each with its newline, until the receiver is dropped. Lines that a slow reader cannot take
    /// are lost.
    fn monitor(&self, level: LogLevel, json: bool) -> mpsc::Receiver<Bytes>;
    /// Asks the store of metrics that the page is configured with; `query` is encoded.
    ///
    /// # Errors
    /// There is none; the path is not among those that may be asked for; it does not answer.
    fn metrics_store<'a>(&'a self, path: &'a str, query: &'a str) -> PortFuture<'a, StoreAnswer> {
        let _ = (path, query);
        Box::pin(async { Err(PortError::NotFound("Metrics proxy is not enabled".into())) })
    }
    /// A request to the endpoint of this path, or prefix of paths, was answered.
    fn request_done(&self, path: &'static str, load: Load, method: &str, took: Duration) {
        let _ = (path, load, method, took);
    }
    /// Whether there is an audit log.
    fn audits(&self) -> bool {
        false
    }
    /// Takes a record of the audit log, a JSON object.
    fn audit(&self, record: String) {
        drop(record);
    }
    /// Whether a request of a client that came `now` may go to the servers; `writes` tells what it is.
    ///
    /// # Errors
    /// Too many came.
    fn admit(&self, writes: bool, now: Instant) -> Result<(), RequestError> {
        let _ = (writes, now);
        Ok(())
    }
    /// What shares the agent's processors and memory among requests.
    fn governor(&self) -> Arc<overload::Governor> {
        overload::Governor::new(overload::Resources::default(), [0; 4])
    }
    /// The limits per source address and per token, on a server.
    fn client_limits(&self) -> Option<&rpc::limits::ClientLimits> {
        None
    }
    /// Counts a connection or an HTTP/2 stream that the limit per client refused.
    fn client_limit_exceeded(&self) {}
    /// Counts a request that arrived over HTTP/2.
    fn http2_request(&self) {}
}

/// Where the registration of a built-in proxy comes from.
#[derive(Debug)]
pub enum ProxySource {
    /// The catalog, on the agent's own node.
    Agent,
    /// The catalog, on this node.
    Node(Str),
    /// The request: the proxy is not registered.
    Given(Box<NodeService>),
}

/// What a built-in proxy says about itself.
#[derive(Debug)]
pub struct ProxyRequest {
    /// Where its registration is.
    pub source: ProxySource,
    /// The highest format of plans that it executes; `None` for the TCP-only proxy of earlier releases.
    pub plan_format: Option<std::num::NonZeroU32>,
}

/// Certificates of the mesh.
pub trait MeshPort: Send + Sync + 'static {
    /// The proxies that this agent configures.
    fn proxies(&self) -> Vec<MeshProxy>;
    /// The version of a built-in proxy's configuration, and that configuration as JSON. Waits until the version differs from `known`, at
    /// most `wait`.
    fn proxy_configuration(
        &self,
        id: &str,
        tenancy: &Tenancy,
        request: ProxyRequest,
        known: &str,
        wait: Duration,
        token: SecretToken,
    ) -> PortFuture<'_, (Str, Value)>;
    /// The leaf certificate of a service, and whether it was there already. With `min_index` above 0, waits for one that is newer,
    /// at most `wait`.
    fn leaf(
        &self,
        tenancy: &Tenancy,
        service: &str,
        min_index: u64,
        wait: Duration,
        token: SecretToken,
    ) -> PortFuture<'_, (Arc<ServiceLeaf>, bool)>;
    /// Changes the settings of the authority of `datacenter` (`None` = the agent's own).
    fn configure_ca(
        &self,
        datacenter: Option<&str>,
        update: CaUpdate,
        token: SecretToken,
    ) -> PortFuture<'_, ()>;
}

/// A proxy that the agent configures.
#[derive(Clone, Default, Debug)]
pub struct MeshProxy {
    /// Id of its registration.
    pub id: Str,
    /// Its node.
    pub node: Str,
    /// The service that it speaks for, `""` until it is registered.
    pub service: Str,
    /// Version of Envoy, `""` where it does not say.
    pub version: Str,
    /// It is no Envoy but the program's own.
    pub built_in: bool,
    /// Since when it is connected, Unix milliseconds.
    pub since_ms: u64,
    /// End of its certificate, Unix seconds; 0 without one.
    pub certificate_end: i64,
    /// It has everything as it is now.
    pub current: bool,
    /// How many resources it should have, by type.
    pub resources: BTreeMap<Str, usize>,
    /// What it lacks: type, name, reason.
    pub refused: Vec<(Str, Str, Str)>,
}

/// Who may ask this agent for what.
pub trait AccessPort: Send + Sync + 'static {
    /// Who sends requests with this token.
    fn caller<'a>(&'a self, token: &'a SecretToken) -> PortFuture<'a, acl::Caller>;
    /// The partition and namespace of a token, if they are known without asking a server.
    fn token_tenancy_now(&self, token: &SecretToken) -> Option<Tenancy>;
    /// The same, from a server.
    fn token_tenancy<'a>(&'a self, token: &'a SecretToken) -> PortFuture<'a, Tenancy>;
    /// How replication from the primary datacenter goes, for a datacenter (`None` = the own one). Everybody may know.
    fn replication(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
    ) -> PortFuture<'_, rpc::message::FederationView>;
    /// Has a server of a datacenter (`None` = the own one) do something about auth methods.
    fn login(
        &self,
        datacenter: Option<&str>,
        token: SecretToken,
        request: LoginRequest,
    ) -> PortFuture<'_, LoginAnswer>;
    /// The token of requests that have none, empty if there is none either.
    fn default_token(&self) -> SecretToken {
        SecretToken::default()
    }
}

/// Cluster peering.
pub trait PeeringPort: Send + Sync + 'static {
    /// Sends an operation to the leader, which authorizes it.
    fn peering(&self, token: SecretToken, request: PeeringRequest) -> PortFuture<'_, PeeringAnswer>;
}

/// Names for new things.
pub trait IdPort: Send + Sync + 'static {
    /// A new random UUID (version 4), as text.
    fn fresh_id(&self) -> Str;
}

/// A migration from Consul.
pub trait MigrationPort: Send + Sync + 'static {
    /// Asks the servers of a datacenter.
    fn migrate(
        &self,
        datacenter: Option<Str>,
        token: SecretToken,
        request: rpc::migration::MigrationRequest,
    ) -> PortFuture<'_, rpc::migration::MigrationAnswer>;
}

/// What sessions need besides the replicated state.
pub trait SessionPort: Send + Sync + 'static {
    /// Begins the time to live of a session anew; `None` when there is none (any more).
    fn renew_session(
        &self,
        datacenter: Option<&str>,
        tenancy: &Tenancy,
        id: &str,
        token: SecretToken,
    ) -> PortFuture<'_, Option<Arc<Session>>>;
}

/// An archive, as it is made.
pub type ArchivePieces = mpsc::Receiver<std::io::Result<Bytes>>;

/// Archives of the replicated state.
pub trait SnapshotPort: Send + Sync + 'static {
    /// Begins an archive of the state of a datacenter; with `stale` any of its servers makes it.
    fn snapshot(
        &self,
        datacenter: Option<&str>,
        stale: bool,
        token: SecretToken,
    ) -> PortFuture<'_, (rpc::message::SnapshotHead, ArchivePieces)>;
}

/// User events and the places of nodes in the network.
pub trait NetworkPort: Send + Sync + 'static {
    /// Tells the agents of a partition in a datacenter (`None` = the own one); answers the event with its id.
    fn fire_event(
        &self,
        datacenter: Option<&str>,
        partition: Tenancy,
        event: UserEvent,
        token: SecretToken,
    ) -> PortFuture<'_, UserEvent>;
    /// The latest user events that were meant for this agent, oldest first.
    fn events(&self) -> Vec<Arc<UserEvent>>;
    /// Resolves when an event came after this call. Cancel safe; may resolve for no reason.
    fn events_changed(&self) -> BoxFuture<'static, ()>;
    /// Has the servers of a datacenter write down where a node is, before long.
    fn update_coordinate(
        &self,
        datacenter: Option<&str>,
        row: CoordinateRow,
        token: SecretToken,
    ) -> PortFuture<'_, ()>;
    /// Where the servers of all datacenters are.
    fn wan_coordinates(&self) -> PortFuture<'_, Vec<DatacenterCoordinates>>;
}

/// Everything that the server asks of the agent.
pub trait AgentPort:
    MembershipPort
    + RegistryPort
    + OperatorPort
    + TelemetryPort
    + MeshPort
    + IdPort
    + SessionPort
    + MigrationPort
    + SnapshotPort
    + NetworkPort
    + AccessPort
    + PeeringPort
{
}

impl<T> AgentPort for T where
    T: MembershipPort
        + RegistryPort
        + OperatorPort
        + TelemetryPort
        + MeshPort
        + IdPort
        + SessionPort
        + MigrationPort
        + SnapshotPort
        + NetworkPort
        + AccessPort
        + PeeringPort
{
}
