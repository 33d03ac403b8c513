//! Ways from this agent to servers: connections, who can be asked, and mesh gateways to other datacenters.

use crate::{
    base::Base,
    error::StartError,
    tunnels::{self, Tunnels},
};
use membership::Addresses;
use rpc::{Datacenters, Pool, ServerList};
use std::sync::Arc;

/// Ways from this agent to servers. Gossip fills them.
pub(crate) struct Connections {
    pub(crate) pool: Pool,
    /// Servers of this datacenter, in the order in which they are asked.
    pub(crate) servers: Arc<ServerList>,
    /// Where the servers of the Raft configuration are now.
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) datacenters: Arc<Datacenters>,
    pub(crate) tunnels: Option<Tunnels>,
}

impl Connections {
    /// Opens none yet.
    ///
    /// # Errors
    /// Settings of mesh gateways that do not fit.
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
