//! Connects a server to the Consul datacenter that it is migrating from.

use crate::{base::Base, server::Server};
use arc_swap::ArcSwapOption;
use config::RuntimeConfig;
use migration::{Consul, Finisher, InvalidSettings, Settings};
use rpc::{Service, ports::ConsulServers};
use std::sync::Arc;

/// Consul's servers, as the last configuration names them.
#[derive(Clone, Default)]
pub(crate) struct Migrating(Arc<ArcSwapOption<Consul>>);

/// Reads the files of the `migration` settings. Returns `None` if nothing is to be forwarded.
pub(crate) fn prepare(
    base: &Base,
    server: Option<&Server>,
    config: &RuntimeConfig,
) -> Result<Option<Arc<Consul>>, InvalidSettings> {
    let given = &config.migration;
    let Some(server) = server.filter(|_| !given.consul_addresses.is_empty()) else { return Ok(None) };
    let settings = Settings {
        addresses: &given.consul_addresses,
        ca_file: &given.ca_file,
        cert_file: &given.cert_file,
        key_file: &given.key_file,
        server_name: &given.tls_server_name,
        token: &config.acl.tokens.migration_bridge,
    };
    Ok(Some(Arc::new(Consul::new(&settings, server.hub.clone(), &base.tasks)?)))
}

impl Migrating {
    pub(crate) fn install(&self, service: &Service, config: &RuntimeConfig, consul: Option<Arc<Consul>>) {
        self.0.store(consul.clone());
        let consul = consul.map(|consul| consul as Arc<dyn ConsulServers>);
        service.set_migration(rpc::Migration { bridge: config.acl.tokens.migration_bridge.clone(), consul });
    }

    /// Starts the task that carries out `migrate finish`.
    pub(crate) fn start(&self, base: &Base, server: &Server, service: &Arc<Service>) {
        let disk = server.consensus.raft().disk();
        let spare_bytes = move || {
            let status = *disk.borrow();
            status.space.map(|space| space.free.saturating_sub(status.reserved))
        };
        let finisher = Finisher {
            datacenter: base.config.load().node.datacenter.0.clone(),
            service: service.clone(),
            consensus: server.consensus.clone(),
            hub: server.hub.clone(),
            consul: self.0.clone(),
            clock: base.world.clock.clone(),
            spare_bytes: Box::new(spare_bytes),
            unpack: http_api::unpack_snapshot,
        };
        base.tasks.spawn_cancellable("migration", finisher.run());
    }
}
