//! Connectivity to servers: the connection pool, server lists, and mesh gateway tunnels to other datacenters.

use crate::{
    base::Base,
    error::StartError,
    tunnels::{self, Tunnels},
};
use membership::Addresses;
use rpc::{Datacenters, Pool, ServerList};
use std::sync::Arc;

/// The connection pool and the server lists, which gossip populates.
pub(crate) struct Connections {
    pub(crate) pool: Pool,
    /// Servers of this datacenter, in the order in which they are tried.
    pub(crate) servers: Arc<ServerList>,
    /// Current addresses of the Raft peers.
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) datacenters: Arc<Datacenters>,
    pub(crate) tunnels: Option<Tunnels>,
}

impl Connections {
    /// Builds the pool without opening a connection.
    pub(crate) fn new(base: &Base) -> Result<Self, StartError> {
        let (config, world) = (base.config.load(), &base.world);
        let tunnels = tunnels::federate(&config, world, &base.tls, base.source())?;
        let mut pool = Pool::new(world.net.clone(), base.tls.clone(), base.source(), base.tasks.clone());
        if let Some((dialer, _)) = &tunnels {
            pool = pool.with_tunnels(dialer.clone());
        }
        Ok(Self {
            pool,
            servers: Arc::new(ServerList::new(world.seed)),
            addresses: Arc::default(),
            datacenters: Arc::new(Datacenters::new(config.node.datacenter.clone(), world.seed)),
            tunnels,
        })
    }
}
