//! The gossip pools of an agent: that of its partition, and on a server those of all partitions and the WAN pool.

mod client;
mod keys;
mod server;
mod upkeep;

use crate::{
    base::Base,
    connections::Connections,
    convert,
    error::StartError,
    members::{self, Members, partitions::admit},
    server::Server,
};
use client::PartitionClient;
use federation::WanNet;
use gossip_driver::{DriverConfig, GossipHandle, JoinError, Keyring, MemberEvent, Pool, SharedPort};
use rpc::Service;
use runtime::{Net, Tasks};
use std::{net::SocketAddr, sync::Arc};
use tokio::sync::mpsc;
use types::Tenancy;

/// The gossip pools of an agent.
#[derive(Clone)]
pub(crate) struct GossipPools {
    pub(crate) members: Members,
    pub(crate) wan: Option<GossipHandle>,
    /// On a client agent outside the default partition.
    client: Option<Arc<PartitionClient>>,
}

/// The LAN port, and what is needed to start pools on it.
#[derive(Clone)]
struct Lan {
    base: Arc<Base>,
    port: SharedPort,
    /// Settings of the default pool.
    config: DriverConfig,
}

impl Lan {
    fn start(
        &self,
        config: DriverConfig,
        tasks: &Tasks,
    ) -> Result<(GossipHandle, mpsc::Receiver<MemberEvent>), gossip_driver::StartError> {
        let world = &self.base.world;
        GossipHandle::start_on(&self.port, config, &*world.clock, world.seed, tasks.clone())
    }
}

impl GossipPools {
    /// Starts them, and has the other datacenters followed. Answers also what happens to members of the LAN pool.
    ///
    /// # Errors
    /// [`StartError`]
    pub(crate) async fn start(
        base: &Arc<Base>,
        connections: &Connections,
        server: Option<&Server>,
        service: &Arc<Service>,
    ) -> Result<(Self, mpsc::Receiver<MemberEvent>), StartError> {
        let (config, tasks) = (base.config.load_full(), &base.tasks);
        let net = &config.net;
        let keyring = convert::keyring(&config).map_err(StartError::Setting)?;
        let settings = |pool, bind: SocketAddr, advertise, keyring: Option<Keyring>| {
            let cluster = server.map(|server| server.consensus.raft().cluster_id());
            let data = base.data.as_ref();
            DriverConfig {
                cluster,
                ..convert::gossip(pool, &config, &base.node_id, bind, advertise, keyring, data)
            }
        };
        let (clock, seed) = (&base.world.clock, base.world.seed);
        let lan = settings(Pool::Lan, net.serf_lan_bind, net.serf_lan_advertise, keyring.clone());
        let failed = |source| StartError::Gossip { pool: "LAN", source };
        let port = SharedPort::bind(lan.bind, lan.allowed_cidrs.clone(), base.world.net.clone(), tasks);
        let port = port.await.map_err(failed)?;
        let lan = Lan { base: base.clone(), port, config: lan };
        if !config.node.tenancy.is_default() {
            let (client, members, events) =
                PartitionClient::start(lan, config.node.tenancy.partition()).map_err(failed)?;
            return Ok((Self { members, wan: None, client: Some(client) }, events));
        }
        let (default, pool_events) = lan.start(lan.config.clone(), tasks).map_err(failed)?;
        let (members, events) = Members::new(default.clone());
        members.attach(&default, pool_events, tasks);
        if let Some(server) = server {
            server::start(lan, members.clone(), server.consensus.clone(), service.as_server());
        }
        let (true, Some(bind), Some(advertise)) = (config.server, net.serf_wan_bind, net.serf_wan_advertise)
        else {
            return Ok((Self { members, wan: None, client: None }, events));
        };
        let (wan_net, routes): (Arc<dyn Net>, _) = match &connections.tunnels {
            Some((dialer, inbound)) => {
                let (outer, inbound) = (base.world.net.clone(), inbound.clone());
                let through = WanNet::new(outer, dialer.clone(), inbound, tasks.clone());
                (through, Some(dialer.routes.clone()))
            }
            None => (base.world.net.clone(), None),
        };
        let wan = settings(Pool::Wan, bind, advertise, keyring);
        // The driver logs what happens to members, and nobody else asks.
        let (wan, _events) = GossipHandle::start(wan, wan_net, clock.clone(), seed, tasks.clone())
            .await
            .map_err(|source| StartError::Gossip { pool: "WAN", source })?;
        members::follow_wan(&wan, &members, &config, connections.datacenters.clone(), routes, tasks);
        tasks.spawn("datacenters", service.clone().probe_datacenters(tasks.shutdown().clone()));
        Ok((Self { members, wan: Some(wan), client: None }, events))
    }

    /// Joins the LAN pool that this agent belongs in; returns how many targets worked.
    pub(crate) async fn join_lan(&self, targets: &[String]) -> Result<usize, JoinError> {
        match &self.client {
            Some(client) => client.join(targets).await,
            None => self.members.pool().join(targets).await,
        }
    }

    /// Leaves all pools.
    pub(crate) async fn leave(&self) {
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

    /// The LAN pools that have the member `node` of `partition`. Without a partition, the agent's own pool decides, and then
    /// any other that has the name.
    ///
    /// # Errors
    /// No partition is given and several have the name.
    pub(crate) fn pools_with(
        &self,
        node: &str,
        partition: Option<Tenancy>,
    ) -> Result<Vec<GossipHandle>, String> {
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
            return Err(format!(
                "agent: Several partitions have a node with name '{node}': specify the partition"
            ));
        }
        Ok(pools)
    }
}
