//! Connects the `membership` crate to the agent.

use crate::{base::Base, connections::Connections, convert, error::StartError, server::Server};
use gossip_driver::{MemberEvent, Pool};
use membership::{Deps, GossipPools, Members, PoolSettings, Settings, formats, members};
use rpc::Service;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};

/// Starts the gossip pools. Also returns the member events of the LAN pools.
pub(crate) async fn start(
    base: &Base,
    settings: &Settings,
    connections: &Connections,
    server: Option<&Server>,
    service: &Arc<Service>,
) -> Result<(GossipPools, mpsc::Receiver<MemberEvent>), StartError> {
    let (config, data) = (base.config.load_full(), base.data.as_ref());
    let net = &config.net;
    let keyring = convert::keyring(&config).map_err(StartError::Setting)?;
    let pool = |pool, bind, advertise| {
        convert::gossip(pool, &config, settings, bind, advertise, keyring.clone(), data)
    };
    let wan = net.serf_wan_bind.zip(net.serf_wan_advertise).filter(|_| config.server);
    let pools = PoolSettings {
        lan: pool(Pool::Lan, net.serf_lan_bind, net.serf_lan_advertise),
        wan: wan.map(|(bind, advertise)| pool(Pool::Wan, bind, advertise)),
        partitions_dir: data.map(|data| data.path("serf/partitions")),
    };
    let control = base.tasks.control();
    let deps = Deps {
        net: base.world.net.clone(),
        clock: base.world.clock.clone(),
        seed: base.world.seed,
        tasks: control.clone(),
        raft: server.map(|server| server.consensus.raft().clone()),
        restores: server.map(|server| server.hub.replacements()),
        service: service.clone(),
        datacenters: connections.datacenters.clone(),
        tunnels: connections.tunnels.clone(),
    };
    let started = control.enter(GossipPools::start(settings, pools, deps)).await;
    started.map_err(|membership::StartError { pool, source }| StartError::Gossip { pool, source })
}

/// Tracks the servers' storage formats and addresses, and stops this server if another one has the same identity.
///
/// The returned channel reports whether any server denies intentions by default.
pub(crate) fn follow_servers(
    base: &Arc<Base>,
    settings: &Settings,
    lan: &Members,
    connections: &Connections,
    server: Option<&Server>,
    service: &Arc<Service>,
) -> watch::Receiver<bool> {
    let (addresses, tasks) = (&connections.addresses, &base.tasks);
    let raft = server.map(|server| server.consensus.raft().clone());
    let strict = formats::follow(settings, lan, addresses.formats.clone(), raft, tasks);
    members::follow(settings, lan, addresses.clone(), connections.servers.clone(), tasks);
    if server.is_some() {
        let base = base.clone();
        let mark_copied = move |twin: &types::NodeName| {
            base.data.as_ref().map_or(Ok(()), |data| data.mark_copied(&base.node_id, twin))
        };
        members::cloned_server::watch(settings, lan, service.as_server(), mark_copied, tasks);
    }
    strict
}
