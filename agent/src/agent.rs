//! A running agent as a whole. [`crate::start`] puts it together, [`crate::ports`] shows it to the HTTP API.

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

/// How long tasks may take to end.
const END_LIMIT: Duration = Duration::from_secs(5);

/// A running agent.
pub struct Agent {
    pub(crate) base: Arc<Base>,
    pub(crate) gossip: GossipPools,
    /// On a server.
    pub(crate) server: Option<Server>,
    /// On a server.
    pub(crate) peerings: Option<Arc<peering_driver::Peerings>>,
    pub(crate) service: Arc<Service>,
    pub(crate) local: LocalState,
    /// Leaf certificates of services.
    pub(crate) leaves: Arc<Leaves>,
    /// Whether a server denies what no intention is about. Then this agent does, whatever its own files say.
    pub(crate) strict: watch::Receiver<bool>,
    pub(crate) events: Arc<Events>,
    pub(crate) gauges: Arc<Gauges>,
    pub(crate) api_meter: ApiMeter,
    pub(crate) dns: DnsSettings,
    /// Asks others over HTTP.
    pub(crate) http_client: outbound::Client,
    /// Set once, when the agent is whole: HTTP asks it.
    pub(crate) http: OnceLock<Http>,
    /// Serves proxies; set once, as HTTP is.
    pub(crate) xds: OnceLock<Xds>,
    /// Files of Unix sockets, which go with the agent.
    pub(crate) unix: Vec<PathBuf>,
    pub(crate) reloading: Reloading,
    pub(crate) milestones: Milestones,
    /// Source of the ids of new things.
    pub(crate) ids: parking_lot::Mutex<rand_chacha::ChaCha8Rng>,
}

/// How far an agent is; each is triggered once.
pub(crate) struct Milestones {
    /// Others were joined, or nobody is to be joined.
    pub(crate) joined: Shutdown,
    /// It was asked to leave over the API, and has left.
    pub(crate) left: Shutdown,
}

impl Agent {
    /// `Reader` and `Writer` of this agent.
    pub fn service(&self) -> &Arc<Service> {
        &self.service
    }

    /// Its own services and checks.
    pub fn local(&self) -> &LocalState {
        &self.local
    }

    /// The leaf certificates of services.
    pub fn leaves(&self) -> &Arc<Leaves> {
        &self.leaves
    }

    /// Its own LAN gossip pool.
    pub fn gossip(&self) -> GossipHandle {
        self.gossip.members.pool()
    }

    /// Consensus, on a server.
    pub fn raft(&self) -> Option<&RaftHandle> {
        self.server.as_ref().map(|s| s.consensus.raft())
    }

    /// Transfers leadership to another voter, if this server is the leader. Returns whether it did.
    pub(crate) async fn step_down(&self) -> bool {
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

    /// Tells the others that this agent leaves for good: leadership is handed over, the server gives up its vote, gossip hears
    /// of it.
    pub async fn leave_gracefully(&self) {
        if self.base.tasks.shutdown().is_triggered() {
            return;
        }
        tracing::info!(server = self.server.is_some(), "starting leave");
        if let Some(server) = &self.server {
            let (raft, own) = (server.consensus.raft(), self.base.server_id);
            if raft.membership().voters().any(|s| s.id != own) {
                self.step_down().await;
                if let Err(error) = self.service.remove_server(None, self.service.server_token(), own.0).await
                {
                    tracing::warn!(%error, "failed to remove this server from the Raft configuration");
                }
            }
        }
        self.gossip.leave().await;
    }

    /// Ends the agent: everything stops within a bound. Call after [`Self::leave_gracefully`] for a graceful end.
    pub async fn stop(&self) {
        self.base.tasks.shutdown().trigger();
        if let Some(raft) = self.raft() {
            raft.shutdown().await;
        }
        if !self.base.tasks.join(END_LIMIT).await {
            tracing::warn!("some tasks did not end in time");
        }
        for socket in &self.unix {
            // It may be gone already.
            let _ = std::fs::remove_file(socket);
        }
    }
}
