//! A running agent. [`crate::start`] assembles it, and [`crate::ports`] exposes it to the HTTP API.

use crate::{
    base::Base,
    events::Events,
    gauges::Gauges,
    interfaces::{DnsSettings, Http},
    metering::ApiMeter,
    reload::Reloading,
    server::Server,
};
use authority::Leaves;
use checks::LocalState;
use gossip_driver::GossipHandle;
use membership::GossipPools;
use raft::RaftHandle;
use rpc::Service;
use runtime::Shutdown;
use std::{
    path::PathBuf,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::watch;
use xds::Xds;

const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader that exits without leaving tries to finish its writes and transfer leadership.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// For how long a server that leaves asks again for its removal.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
const REMOVAL_PAUSE: Duration = Duration::from_millis(100);
/// How long it then answers the requests of servers that do not know the new leader yet.
const FORWARDING_GRACE: Duration = Duration::from_millis(500);

/// A running agent.
pub struct Agent {
    pub(crate) base: Arc<Base>,
    pub(crate) gossip: GossipPools,
    /// `None` on a client agent.
    pub(crate) server: Option<Server>,
    /// `None` on a client agent.
    pub(crate) peerings: Option<Arc<peering_driver::Peerings>>,
    pub(crate) service: Arc<Service>,
    pub(crate) streams: rpc::Streams,
    pub(crate) migrating: crate::migrating::Migrating,
    pub(crate) local: LocalState,
    /// Leaf certificates of services.
    pub(crate) leaves: Arc<Leaves>,
    /// Whether any server's default intention policy is deny. If so, this agent denies by default too, whatever its own configuration says.
    pub(crate) strict: watch::Receiver<bool>,
    pub(crate) events: Arc<Events>,
    pub(crate) gauges: Arc<Gauges>,
    pub(crate) doctor: crate::doctor::state::Doctor,
    pub(crate) api_meter: ApiMeter,
    pub(crate) dns: DnsSettings,
    pub(crate) http_client: outbound::Client,
    /// Set after the agent is built, because the HTTP server holds a reference to the agent.
    pub(crate) http: OnceLock<Http>,
    /// The xDS service, set after the agent is built.
    pub(crate) xds: OnceLock<Xds>,
    /// Unix socket files to remove at shutdown.
    pub(crate) unix: Vec<PathBuf>,
    pub(crate) reloading: Reloading,
    pub(crate) milestones: Milestones,
    /// Random source for generated IDs.
    pub(crate) ids: parking_lot::Mutex<rand_chacha::ChaCha8Rng>,
}

/// One-shot lifecycle signals.
pub(crate) struct Milestones {
    /// Triggered once the agent has joined a cluster, or at once if it has no join addresses.
    pub(crate) joined: Shutdown,
    /// Triggered once the agent has left the cluster because of a leave request to the HTTP API.
    pub(crate) left: Shutdown,
}

impl Agent {
    /// Returns the RPC service, which implements `Reader` and `Writer` for this agent.
    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// The reader and writer of the agent's interfaces.
    pub fn streams(&self) -> &rpc::Streams {
        &self.streams
    }

    /// The agent's local services and checks.
    pub fn local(&self) -> &LocalState {
        &self.local
    }

    /// The leaf certificates of services.
    pub fn leaves(&self) -> &Arc<Leaves> {
        &self.leaves
    }

    /// The agent's LAN gossip pool.
    pub fn gossip(&self) -> GossipHandle {
        self.gossip.members.pool()
    }

    /// The Raft handle, or `None` on a client agent.
    pub fn raft(&self) -> Option<&RaftHandle> {
        self.server.as_ref().map(|s| s.consensus.raft())
    }

    /// Transfers leadership to another voter, if this server is the leader. Returns whether it did.
    async fn step_down(&self) -> bool {
        let Some(raft) = self.raft().filter(|raft| raft.status_now().is_leader()) else { return false };
        if raft.membership().voters().all(|voter| voter.id == self.base.server_id) {
            return false;
        }
        let outcome = raft.transfer_leader(None).await;
        match &outcome {
            Ok(()) => tracing::info!("transferred leadership before exiting"),
            Err(error) => tracing::warn!(%error, "failed to transfer leadership"),
        }
        outcome.is_ok()
    }

    /// Prepares a leader to exit without leaving. Otherwise writes would wait for an election timeout, and those in flight would have an
    /// unknown outcome.
    pub async fn hand_over(&self) {
        if tokio::time::timeout(TRANSFER_TIMEOUT, self.step_down()).await == Ok(true) {
            tokio::time::sleep(FORWARDING_GRACE).await;
        }
    }

    /// Leaves the cluster: transfers leadership, gives up the server's vote, and broadcasts the leave over gossip.
    pub async fn leave_gracefully(&self) {
        if self.base.tasks.shutdown().is_triggered() {
            return;
        }
        tracing::info!(server = self.server.is_some(), "starting leave");
        if let Some(server) = &self.server {
            let (raft, own) = (server.consensus.raft(), self.base.server_id);
            raft.begin_leave();
            // The configuration changes by one server at a time, and the leadership may pass to another that is leaving.
            let give_up = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
            while raft.membership().voters().any(|s| s.id != own) {
                self.step_down().await;
                let Err(error) = self.service.remove_server(None, self.service.server_token(), own.0).await
                else {
                    break;
                };
                if tokio::time::Instant::now() >= give_up {
                    tracing::warn!(%error, "failed to remove this server from the Raft configuration");
                    break;
                }
                if raft.membership().servers.iter().all(|s| s.id != own) {
                    break;
                }
                tokio::time::sleep(REMOVAL_PAUSE).await;
            }
        }
        // Agents close their connections to a server that has left.
        self.service.drain().await;
        self.gossip.leave().await;
    }

    /// Stops the agent within a bounded time. Call [`Self::leave_gracefully`] or [`Self::hand_over`] first for a graceful shutdown.
    pub async fn stop(&self) {
        let close_http = async {
            if let Some(http) = self.http.get() {
                http.close().await;
            }
        };
        tokio::join!(biased; close_http, self.base.tasks.shutdown().race(self.service.drain()));
        self.base.tasks.shutdown().trigger();
        if let Some(raft) = self.raft() {
            raft.shutdown().await;
        }
        if !self.base.tasks.join(SHUTDOWN_TIMEOUT).await {
            tracing::warn!("some tasks did not end in time");
        }
        for socket in &self.unix {
            // The file may already have been removed.
            let _ = std::fs::remove_file(socket);
        }
    }
}
