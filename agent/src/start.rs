//! Builds the agent: each part after those it needs, sockets first so that a port in use fails before anything runs.

use crate::{
    agent::{Agent, Milestones},
    auto_config,
    base::Base,
    certificates,
    connections::Connections,
    convert, coordinates, doctor, duties, enroll,
    error::StartError,
    events,
    events::Events,
    gauges,
    gauges::Gauges,
    grpc_services, interfaces, joining,
    listeners::Listeners,
    local_state, logins,
    metering::ApiMeter,
    peering, pools, readiness,
    reload::{Reloader, Reloading},
    requests::Requests,
    server::Server,
    server_tasks::AgentServerTasks,
    world::World,
};
use authority::{Leaves, LeavesDeps};
use config::RuntimeConfig;
use runtime::Shutdown;
use std::sync::{Arc, OnceLock};

impl Agent {
    /// Starts everything, in this order: data directory, TLS files, listeners, consensus, `Reader` and `Writer`, gossip, leader's duties, local
    /// state, DNS and HTTP, joining.
    ///
    /// # Errors
    /// [`StartError`]; what was started ends with `shutdown`.
    pub async fn start(
        config: RuntimeConfig,
        world: World,
        shutdown: Shutdown,
        reloader: Reloader,
    ) -> Result<Arc<Self>, StartError> {
        Self::start_with(config, world, shutdown, reloader, None).await
    }

    /// As [`Self::start`], with what `auto_config` has obtained.
    pub(crate) async fn start_with(
        config: RuntimeConfig,
        world: World,
        shutdown: Shutdown,
        reloader: Reloader,
        configured: Option<auto_config::Client>,
    ) -> Result<Arc<Self>, StartError> {
        let base = Base::start(config, world, shutdown).await?;
        if let Some(client) = &configured {
            client.install(&base.tls)?;
        }
        let listeners = Listeners::bind(&base).await?;
        let connections = Connections::new(&base)?;
        let server = Server::start(&base, &connections).await?;
        let consul = crate::migrating::prepare(&base, server.as_ref(), &base.config.load());
        let consul = consul.map_err(|e| StartError::Setting(e.to_string()))?;
        let requests = Requests::start(&base, &connections, server.as_ref(), listeners.rpc, consul);
        let (service, readiness) = (requests.service.clone(), requests.readiness.clone());

        let settings = convert::membership(&base.config.load(), &base.node_id);
        let (gossip, member_events) =
            pools::start(&base, &settings, &connections, server.as_ref(), &service).await?;
        connections.addresses.formats.set_pools(&gossip.members, gossip.wan.as_ref());
        enroll::start(&base, &connections, &service);
        let strict =
            pools::follow_servers(&base, &settings, &gossip.members, &connections, server.as_ref(), &service);
        let hints = membership::members::follow_events(
            &settings,
            &gossip.members,
            member_events,
            base.metrics.clone(),
            &base.tasks,
        );
        if let Some((server, hints)) = server.as_ref().zip(hints) {
            duties::start(&base, &connections, server, &requests, &gossip.members, hints);
        }

        let environment = checks::Environment::read(|name| std::env::var(name).ok());
        let local =
            local_state::start(&base, &requests, &gossip.members, &connections.servers, environment.clone())
                .await?;
        let (dns_server, dns) = interfaces::start_dns(&base, &requests, listeners.dns).await?;
        let peerings = server.as_ref().map(|server| peering::start(&base, server, &service, &gossip.members));
        // Before the HTTP API opens. Until here, requests on the server port that need these parts fail.
        let coordinate_updates = Arc::<coordinates::Gathered>::default();
        service.set_server_tasks(Arc::new(AgentServerTasks {
            base: base.clone(),
            gossip: gossip.clone(),
            addresses: connections.addresses.clone(),
            datacenters: connections.datacenters.clone(),
            coordinate_updates: coordinate_updates.clone(),
            server: server.clone(),
            peerings: peerings.as_ref().map(Arc::downgrade).unwrap_or_default(),
            logins: server.is_some().then(|| logins::build(&base, &environment)),
            auto_config: auto_config::Issuer::new(&base, &gossip.members),
        }));
        let leaves = Leaves::new(LeavesDeps {
            datacenter: base.config.load().node.datacenter.clone(),
            query: service.clone(),
            authority: service.clone(),
            clock: base.world.clock.clone(),
            seed: base.world.seed,
            tasks: base.tasks.clone(),
        });
        let agent = Arc::new(Self {
            gauges: Arc::new(Gauges::new(
                &base,
                &gossip,
                server.as_ref(),
                &connections.datacenters,
                &requests,
            )),
            doctor: doctor::state::Doctor::new(
                requests.authority.clone(),
                connections.datacenters.clone(),
                dns_server.clone(),
            ),
            api_meter: ApiMeter::new(&base.metrics, server.is_some()),
            events: Arc::<Events>::default(),
            gossip,
            server,
            peerings,
            service,
            streams: requests.streams.clone(),
            migrating: requests.migrating.clone(),
            local,
            leaves,
            strict,
            http_client: outbound::Client::new(&environment),
            dns,
            http: OnceLock::new(),
            xds: OnceLock::new(),
            unix: listeners.unix,
            reloading: Reloading::new(reloader),
            milestones: Milestones { joined: Shutdown::new(), left: Shutdown::new() },
            ids: parking_lot::Mutex::new(base.world.seed.fork("ids")),
            base,
        });
        let http =
            interfaces::start_http(&agent.base, requests, agent.clone(), listeners.http, &environment)?;
        // Set once, here.
        let _ = agent.http.set(http);
        let backends = grpc_services::Backends {
            service: &agent.service,
            streams: &agent.streams,
            members: &agent.gossip.members,
            server: agent.server.as_ref(),
            peerings: agent.peerings.as_ref(),
            dns: dns_server,
        };
        let _ = agent.xds.set(interfaces::start_grpc(&agent.base, backends, agent.clone(), listeners.grpc));

        let Self { base, gossip, service, .. } = &*agent;
        events::start(base, &gossip.members, &agent.events, &agent.local, service);
        coordinates::start(base, gossip, coordinate_updates, service);
        gauges::start(&agent.gauges);
        doctor::start(&agent);
        certificates::start(base, agent.server.as_ref(), agent.leaves.clone());
        if let Some(client) = configured {
            client.start_renewals(&agent, &connections.pool);
        }
        if let Some(server) = &agent.server {
            readiness::start(base, server, &connections.pool, readiness);
        }
        joining::start(base, gossip, agent.server.as_ref(), &connections.pool, &agent.milestones.joined)
            .await;
        Ok(agent)
    }
}
