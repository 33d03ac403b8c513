//! The agent's `Reader` and `Writer`, and a server's RPC listener.

use crate::{base::Base, connections::Connections, convert, metering, migrating::Migrating, server::Server};
use authority::CertificateAuthority;
use rpc::{Reader, Readiness, Renewals, ServerSide, Service, Sinks, Streams, Writer};
use runtime::Listener;
use std::sync::Arc;
use tls::Lane;

/// Access to the replicated state, whether local or on a remote server.
pub(crate) struct Requests {
    pub(crate) service: Arc<Service>,
    pub(crate) streams: Streams,
    /// The reader for the agent's interfaces, which is `streams`.
    pub(crate) query: Arc<dyn Reader>,
    pub(crate) submit: Arc<dyn Writer>,
    /// The certificate authority; `None` on a client agent.
    pub(crate) authority: Option<Arc<CertificateAuthority>>,
    pub(crate) renewals: Arc<Renewals>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) migrating: Migrating,
}

impl Requests {
    /// Builds the RPC service, and serves it on `listener` if one is given.
    pub(crate) fn start(
        base: &Base,
        connections: &Connections,
        server: Option<&Server>,
        listener: Option<Box<dyn Listener>>,
        consul: Option<Arc<migration::Consul>>,
    ) -> Self {
        let (config, clock, seed) = (base.config.load(), &base.world.clock, base.world.seed);
        let authority = server.map(|server| {
            let (hub, consensus) = (server.hub.clone(), server.consensus.clone());
            let [file, directories] = ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(|name| std::env::var(name).ok());
            let host_cas = tls::HostAuthorities::at(file.as_deref(), directories.as_deref());
            let deps = authority::Deps { hub, consensus, clock: clock.clone(), seed, host_cas };
            CertificateAuthority::new(convert::authority(&config), deps)
        });
        let renewals = Arc::<Renewals>::default();
        let readiness = Arc::<Readiness>::default();
        let side = server.zip(authority.clone()).map(|(server, authority)| ServerSide {
            hub: server.hub.clone(),
            consensus: server.consensus.clone(),
            authority,
            renewals: renewals.clone(),
            readiness: readiness.clone(),
            initial_management: !config.acl.tokens.initial_management.is_empty(),
            access_meter: Some(metering::access(&base.metrics)),
            changes_meter: Some(rpc::ChangesMeter::new(&base.metrics)),
            clock: clock.clone(),
        });
        let Connections { pool, servers, datacenters, tunnels, .. } = connections;
        let (servers, datacenters) = (servers.clone(), datacenters.clone());
        let service = Service::new(
            convert::service(&config, base.world.resources),
            side,
            servers,
            datacenters,
            pool.clone(),
            seed,
        );
        service.limits().set(convert::rates(&config));
        if let Some(limits) = service.client_limits() {
            limits.measure(&base.metrics);
        }
        service.set_replication_token(base.tokens.replication());
        let migrating = Migrating::default();
        migrating.install(&service, &config, consul);
        base.tasks.spawn("server health", service.clone().check_servers(base.tasks.shutdown().clone()));
        base.tasks.spawn_cancellable("overload", service.clone().supervise());
        let ports = metering::ports(&service, config.server, &base.metrics);
        let streams =
            Streams::new(service.clone(), ports, base.tasks.requests(), config.rpc.use_streaming_backend);
        let (query, submit) = (Arc::new(streams.clone()), Arc::new(streams.clone()));
        if let Some(listener) = listener {
            let limits = rpc::server::PortLimits {
                handshake_timeout: config.rpc.handshake_timeout,
                open_files: platform::process::open_files_limit(),
            };
            let meter = metering::server_port(&base.metrics);
            let mut sinks = Sinks::default();
            if let Some((_, inbound)) = tunnels {
                sinks = sinks.with(&[Lane::Packets, Lane::Exchange], inbound.clone());
            }
            rpc::server::serve(
                listener,
                base.tls.clone(),
                limits,
                service.clone(),
                sinks,
                meter,
                &base.tasks,
            );
            if let Some((dialer, _)) = tunnels {
                federation::follow::follow(dialer.clone(), Arc::new(service.as_server()), &base.tasks);
            }
        }
        Self { service, streams, query, submit, authority, renewals, readiness, migrating }
    }
}
