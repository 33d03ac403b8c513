//! The LAN port, which the default pool and the pools of partitions share.

use gossip_driver::{DriverConfig, GossipHandle, Keyring, MemberEvent, SharedPort, StartError};
use runtime::{RngSeed, Tasks, WallClock};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The shared LAN gossip port, with the settings and dependencies for starting pools on it.
pub(super) struct Lan {
    pub(super) port: SharedPort,
    /// Settings of the default pool.
    pub(super) config: DriverConfig,
    pub(super) clock: Arc<dyn WallClock>,
    pub(super) seed: RngSeed,
    /// The agent's task group. Pools that can be stopped while the agent keeps running use a child group.
    pub(super) tasks: Tasks,
}

impl Lan {
    pub(super) fn start(
        &self,
        config: DriverConfig,
        tasks: &Tasks,
    ) -> Result<(GossipHandle, mpsc::Receiver<MemberEvent>), StartError> {
        GossipHandle::start_on(&self.port, config, &*self.clock, self.seed, tasks.clone())
    }
}

pub(super) fn shares_a_key(pool: &GossipHandle, ring: &Keyring) -> bool {
    pool.keys().is_some_and(|own| own.keys().iter().any(|key| ring.keys().contains(key)))
}
