//! Server-only components, and Raft startup.

use crate::{
    base::Base,
    connections::Connections,
    consensus::{HubObserver, PoolTransport, RaftConsensus},
    convert,
    error::StartError,
    metering::{Applied, LogMeter, TimedTransport},
    recovery,
    world::RaftStorage,
};
use federation::Dialer;
use raft::{RaftHandle, ServerId};
use rpc::ViewHub;
use std::sync::Arc;

#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) consensus: Arc<RaftConsensus>,
    /// Publishes the current replicated state.
    pub(crate) hub: Arc<ViewHub>,
    /// Autopilot's per-server state.
    pub(crate) pilot: Arc<leader::Memory>,
    pub(crate) replication: federation::Status,
    /// Dials other datacenters through mesh gateways.
    pub(crate) dialer: Option<Arc<Dialer>>,
}

impl Server {
    /// Opens the log and snapshots, and starts Raft. Returns `None` on a client agent.
    pub(crate) async fn start(base: &Base, connections: &Connections) -> Result<Option<Self>, StartError> {
        let config = base.config.load_full();
        if !config.server {
            return Ok(None);
        }
        let (metrics, id, seed) = (&base.metrics, base.server_id, base.world.seed);
        let hub = Arc::new(ViewHub::default());
        let (pool, addresses) = (connections.pool.clone(), connections.addresses.clone());
        let transport = Arc::new(TimedTransport::new(PoolTransport { pool, addresses }, metrics));
        let mut settings = convert::raft(&config, id, base.data.as_ref());
        let observer = Arc::new(Applied::new(HubObserver(hub.clone()), metrics));
        if let Some(data) = &base.data {
            data.refuse_consul_server()?;
            recovery::recover_from_peers_json(data, id).map_err(StartError::Setting)?;
        }
        let control = base.tasks.control();
        let (clock, tasks) = (base.world.clock.clone(), control.clone());
        let raft = match &base.world.raft_storage {
            None => {
                control.enter(RaftHandle::start(settings, transport, observer, clock, seed, tasks)).await?
            }
            Some(RaftStorage { storage, segment_bytes }) => {
                settings.segment_bytes = *segment_bytes;
                let storage = storage.clone();
                RaftHandle::start_on(settings, storage, transport, observer, clock, seed, tasks).await?
            }
        };
        log_leaders(base, &raft);
        name_log(base, &raft, &hub);
        let (meter, addresses) = (LogMeter::new(metrics), connections.addresses.clone());
        Ok(Some(Self {
            consensus: RaftConsensus::start(raft, id.0, addresses, &connections.pool, meter, &control),
            hub,
            pilot: Arc::default(),
            replication: federation::Status::default(),
            dialer: connections.tunnels.as_ref().map(|(dialer, _)| dialer.clone()),
        }))
    }
}

/// Tells `hub` the identity of the log, now or as soon as the servers have agreed on one.
fn name_log(base: &Base, raft: &RaftHandle, hub: &Arc<ViewHub>) {
    let (mut cluster, raft, hub) = (raft.cluster_id(), raft.clone(), hub.clone());
    let name = move || raft.identity().map(|identity| hub.set_log_id(&identity.to_tag())).is_some();
    if !name() {
        base.tasks.spawn_cancellable("identity of the log", async move {
            if cluster.wait_for(Option::is_some).await.is_ok() {
                name();
            }
        });
    }
}

/// Logs leader changes. The leader logs its own election elsewhere.
fn log_leaders(base: &Base, raft: &RaftHandle) {
    let (own, mut status, shutdown) = (base.server_id, raft.status(), base.tasks.shutdown().clone());
    base.tasks.control().spawn("log of leaders", async move {
        let mut last: Option<(ServerId, u64)> = None;
        loop {
            let (leader, term) = {
                let status = status.borrow_and_update();
                (status.leader.clone(), status.term)
            };
            match leader {
                Some((id, peer)) if last != Some((id, term)) => {
                    last = Some((id, term));
                    if id != own {
                        tracing::info!(target: "agent.server", leader = %peer.name, addr = %peer.addr, term, "New leader elected");
                    }
                }
                None if last.take().is_some() => {
                    tracing::warn!(target: "agent.server", term, "cluster leader lost, electing a new one");
                }
                _ => {}
            }
            let Some(Ok(())) = shutdown.race(status.changed()).await else { return };
        }
    });
}
