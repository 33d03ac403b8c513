//! An agent's gossip pools. A client joins its partition's pool; a server joins every partition's pool and the WAN pool.

mod client;
mod keys;
mod lan;
mod server;
mod upkeep;

use crate::{
    Settings,
    members::{self, Members, partitions::admit},
};
use client::PartitionClient;
use federation::{Dialer, Inbound, WanNet};
use gossip_driver::{DriverConfig, GossipHandle, JoinError, MemberEvent, SharedPort};
use lan::Lan;
use raft::RaftHandle;
use rpc::{Datacenters, Service};
use runtime::{Net, RngSeed, Tasks, WallClock};
use std::{path::PathBuf, sync::Arc};
use tokio::sync::mpsc;
use types::Tenancy;

/// The addresses, timing, keys and files of the pools.
pub struct PoolSettings {
    /// The default LAN pool. The pools of partitions derive their settings from it.
    pub lan: DriverConfig,
    /// The WAN pool's settings, if this is a server with WAN gossip.
    pub wan: Option<DriverConfig>,
    /// Where a server keeps the files of the partitions' pools.
    pub partitions_dir: Option<PathBuf>,
}

/// The parts of the agent that the pools use.
pub struct Deps {
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// Wall time.
    pub clock: Arc<dyn WallClock>,
    /// The source of randomness.
    pub seed: RngSeed,
    /// The owner of the pools' tasks.
    pub tasks: Tasks,
    /// The server's Raft handle; `None` on a client agent.
    pub raft: Option<RaftHandle>,
    /// Notified when the server's state is replaced; `None` on a client agent.
    pub restores: Option<tokio::sync::watch::Receiver<()>>,
    /// The RPC service, used to read the list of partitions and to probe other datacenters.
    pub service: Arc<Service>,
    /// The registry of known datacenters, which is updated from WAN gossip.
    pub datacenters: Arc<Datacenters>,
    /// The outbound and inbound tunnels for WAN gossip, if datacenters federate through mesh gateways.
    pub tunnels: Option<(Arc<Dialer>, Arc<Inbound>)>,
}

/// The error for a gossip pool that failed to start.
#[derive(Debug, thiserror::Error)]
#[error("failed to start the {pool} pool: {source}")]
pub struct StartError {
    /// `LAN` or `WAN`.
    pub pool: &'static str,
    /// The cause.
    pub source: gossip_driver::StartError,
}

/// The error for a node name that exists in several partitions when the caller gave no partition.
#[derive(Debug, thiserror::Error)]
#[error("agent: Several partitions have a node with name '{0}': specify the partition")]
pub struct AmbiguousNode(String);

/// The gossip pools of an agent.
#[derive(Clone)]
pub struct GossipPools {
    /// The members of the LAN pools.
    pub members: Members,
    /// The WAN pool, on a server that has a WAN address.
    pub wan: Option<GossipHandle>,
    /// Set on a client agent outside the default partition.
    client: Option<Arc<PartitionClient>>,
}

impl GossipPools {
    /// Starts the pools and the tracking of other datacenters. Also returns the LAN pool's member events.
    ///
    /// # Errors
    /// [`StartError`]
    pub async fn start(
        settings: &Settings,
        pools: PoolSettings,
        deps: Deps,
    ) -> Result<(Self, mpsc::Receiver<MemberEvent>), StartError> {
        let Deps { net, clock, seed, tasks, raft, restores, service, datacenters, tunnels } = deps;
        let cluster = raft.as_ref().map(RaftHandle::cluster_id);
        let config = DriverConfig { cluster: cluster.clone(), ..pools.lan };
        let failed = |source| StartError { pool: "LAN", source };
        let port = SharedPort::bind(config.bind, config.allowed_cidrs.clone(), net.clone(), &tasks);
        let port = port.await.map_err(failed)?;
        let lan = Lan { port, config, clock: clock.clone(), seed, tasks: tasks.clone() };
        if !settings.tenancy.is_default() {
            let (client, members, events) =
                PartitionClient::start(lan, settings.tenancy.partition()).map_err(failed)?;
            return Ok((Self { members, wan: None, client: Some(client) }, events));
        }
        let (default, pool_events) = lan.start(lan.config.clone(), &tasks).map_err(failed)?;
        let (members, events) = Members::new(default.clone());
        members.attach(&default, pool_events, &tasks);
        if let Some(raft) = raft.clone() {
            server::start(lan, pools.partitions_dir, members.clone(), raft, service.as_server());
        }
        let follow_tags = |wan| {
            if let Some(server) = raft.zip(restores) {
                crate::server_tags::follow(settings, &members, wan, server, &tasks);
            }
        };
        let Some(wan) = pools.wan else {
            follow_tags(None);
            return Ok((Self { members, wan: None, client: None }, events));
        };
        let (wan_net, routes): (Arc<dyn Net>, _) = match tunnels {
            Some((dialer, inbound)) => {
                let routes = dialer.routes.clone();
                (WanNet::new(net, dialer, inbound, tasks.clone()), Some(routes))
            }
            None => (net, None),
        };
        let wan = DriverConfig { cluster, ..wan };
        // WAN member events have no consumer; the driver logs them.
        let (wan, _events) = GossipHandle::start(wan, wan_net, clock, seed, tasks.clone())
            .await
            .map_err(|source| StartError { pool: "WAN", source })?;
        follow_tags(Some(wan.clone()));
        members::follow_wan(&wan, &members, settings, datacenters, routes, &tasks);
        tasks.spawn("datacenters", service.probe_datacenters(tasks.shutdown().clone()));
        Ok((Self { members, wan: Some(wan), client: None }, events))
    }

    /// Joins the LAN pool of this agent's partition. Returns the number of targets joined successfully.
    pub async fn join_lan(&self, targets: &[String]) -> Result<usize, JoinError> {
        match &self.client {
            Some(client) => client.join(targets).await,
            None => self.members.pool().join(targets).await,
        }
    }

    /// Leaves all pools.
    pub async fn leave(&self) {
        if let Some(client) = &self.client {
            return client.leave().await;
        }
        if let Some(wan) = &self.wan {
            wan.leave().await;
        }
        let mut pools = self.members.partition_pools();
        pools.retain(|pool| pool.members().len() > 1);
        pools.push(self.members.pool());
        futures_util::future::join_all(pools.iter().map(GossipHandle::leave)).await;
    }

    /// Returns the LAN pools that contain the member `node` of `partition`. Without a partition, the agent's own pool is searched first,
    /// then the other pools.
    ///
    /// # Errors
    /// No partition is given, and several partitions have a node of that name.
    pub fn pools_with(
        &self,
        node: &str,
        partition: Option<Tenancy>,
    ) -> Result<Vec<GossipHandle>, AmbiguousNode> {
        let find = |pool: &GossipHandle| {
            let accepted = |m: &&types::member::Member| pool.partition().is_none_or(|name| admit(name, m));
            pool.members()
                .iter()
                .filter(|m| m.name == node)
                .find(accepted)
                .map(types::member::Member::tenancy)
        };
        let own = self.members.pool();
        let during_fallback = self.client.as_ref().filter(|_| own.partition().is_none());
        let mut pools = self.members.partition_pools();
        pools.extend(during_fallback.map(|client| client.partition_pool().clone()));
        let partition = partition.or_else(|| find(&own));
        pools.push(own);
        pools.retain(|pool| {
            find(pool).is_some_and(|found| partition.as_ref().is_none_or(|wanted| found == *wanted))
        });
        if partition.is_none() && pools.len() > 1 {
            return Err(AmbiguousNode(node.to_owned()));
        }
        Ok(pools)
    }
}
