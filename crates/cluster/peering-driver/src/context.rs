//! State shared by all parts of the driver.

use crate::link::Link;
use catalog::{Store, TableTopic, Topic};
use parking_lot::Mutex;
use peering::Failure;
use rpc::{ViewHub, Writer, hub::Subscription};
use runtime::{BoxFuture, Net, RngSeed, Tasks, WallClock};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use telemetry::Metrics;
use tokio::{sync::watch, time::sleep};
use types::{
    RequestError, SecretToken, Str,
    command::{Command, CommandResponse},
    names::DEFAULT,
    peering::{PeeringAnswer, PeeringCommand, PeeringRequest, Remote},
    record::Locality,
};

/// Interval for polling the state, as a fallback when the `ViewHub` has reached its watcher limit.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The server's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The server's datacenter.
    pub datacenter: Str,
    /// The server's region and zone.
    pub locality: Option<Locality>,
    /// Whether cluster peering is enabled (`peering.enabled`).
    pub enabled: bool,
    /// Whether the service mesh is enabled (`connect.enabled`).
    pub connect_enabled: bool,
}

/// Sends a request to the leader with the server's own permissions.
pub type Forward =
    dyn Fn(PeeringRequest) -> BoxFuture<'static, Result<PeeringAnswer, RequestError>> + Send + Sync;

/// The driver's dependencies.
pub struct Deps {
    /// Submits Raft writes with the server's own permissions.
    pub writer: Arc<dyn Writer>,
    /// Provides this server's state store and notifications of its changes.
    pub hub: Arc<ViewHub>,
    /// `Some(term)` while this server leads.
    pub leadership: watch::Receiver<Option<u64>>,
    /// Forwards requests to the leader.
    pub leader: Arc<Forward>,
    /// `host:grpc_tls_port` of the live servers.
    pub servers: watch::Receiver<Vec<Str>>,
    /// The network.
    pub net: Arc<dyn Net>,
    /// Wall time.
    pub clock: Arc<dyn WallClock>,
    /// The seed for retry jitter. It is not used for secrets, which come from the operating system's random number generator.
    pub seed: RngSeed,
    /// Owner of the manager task.
    pub tasks: Tasks,
    /// The metrics registry.
    pub metrics: Metrics,
}

pub(crate) struct Context {
    pub config: Config,
    pub deps: Deps,
    /// The peerings that have a worker, by ID. Empty on a follower.
    pub links: Mutex<BTreeMap<Str, Arc<Link>>>,
    /// Partitions and names of the peerings that are being established.
    pub establishing: Mutex<BTreeSet<(Str, Str)>>,
}

impl Context {
    pub fn new(config: Config, deps: Deps) -> Self {
        Self { config, deps, links: Mutex::default(), establishing: Mutex::default() }
    }

    pub fn store(&self) -> Arc<Store> {
        Arc::clone(&self.deps.hub.load())
    }

    pub fn link(&self, id: &str) -> Option<Arc<Link>> {
        self.links.lock().get(id).cloned()
    }

    pub fn now_ms(&self) -> u64 {
        self.deps.clock.unix_ms()
    }

    /// Returns the partition, datacenter and locality that this cluster reports to the peers of `partition`.
    pub fn remote(&self, partition: &Str) -> Remote {
        Remote {
            partition: if partition == DEFAULT { Str::default() } else { partition.clone() },
            datacenter: self.config.datacenter.clone(),
            locality: self.config.locality.clone(),
        }
    }

    /// Writes, and waits until [`Self::store`] shows the result.
    pub async fn submit(&self, command: Command) -> Result<CommandResponse, RequestError> {
        let (index, response) = self.deps.writer.submit(None, &SecretToken::default(), command).await?;
        self.deps.hub.wait_applied(index).await;
        Ok(response)
    }

    pub async fn write(&self, command: PeeringCommand) -> Result<CommandResponse, RequestError> {
        self.submit(Command::Peering(Box::new(command))).await
    }

    /// Subscribes to topics. Read the state afterwards, or a change may be missed.
    pub fn watch(&self, topics: impl IntoIterator<Item = Topic>) -> Changes {
        Changes(self.deps.hub.subscribe(&Vec::from_iter(topics)))
    }

    /// Subscribes to the peerings and their secrets.
    pub fn watch_peerings(&self) -> Changes {
        self.watch([TableTopic::Peerings.into()])
    }
}

/// A subscription to changes in the state store. If it holds `None`, it falls back to polling.
pub(crate) struct Changes(Option<Subscription>);

impl Changes {
    /// Resolves when a topic may have changed. Cancel safe.
    pub async fn next(&self) {
        match &self.0 {
            Some(subscription) => subscription.changed().await,
            None => sleep(POLL_INTERVAL).await,
        }
    }
}

pub(crate) fn new_id() -> Str {
    Str::from(uuid::Uuid::new_v4().to_string())
}

pub(crate) fn write_failure(error: RequestError) -> Failure {
    match error {
        RequestError::NoLeader
        | RequestError::NotLeader
        | RequestError::Unknown
        | RequestError::ShuttingDown => Failure::NotLeader,
        other => Failure::Write(other.to_string()),
    }
}

/// Converts a transport error or a peer's gRPC status into a stream failure.
pub(crate) fn receive_failure(error: grpc::ReceiveError) -> Failure {
    match error {
        grpc::ReceiveError::Status(code, message) => Failure::Peer(code as i32, peering::excerpt(&message)),
        grpc::ReceiveError::TooLarge(size) => Failure::TooLarge(size),
        grpc::ReceiveError::Transport(message) => {
            Failure::Network(format!("the connection failed: {}", peering::excerpt(&message)))
        }
    }
}
