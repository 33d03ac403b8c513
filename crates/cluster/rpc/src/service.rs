//! `Reader` and `Writer` for one agent: local on servers, forwarded otherwise.

mod admission;
mod as_server;
mod authorize;
mod callers;
mod desk;
mod direct_writes;
mod draining;
mod every_server;
mod execute;
mod export_resources;
mod failover;
mod format_report;
mod formats;
mod freshness;
mod login;
mod migration;
mod observations;
mod older_intentions;
mod older_routes;
mod operator;
mod peering;
mod primary_tokens;
mod reading;
mod relay;
mod remote;
mod resolve_token;
mod restore;
mod routing;
mod session;
#[cfg(test)]
mod slow_links;
mod snapshot;
mod submitting;
mod tenancies;
mod top;
#[cfg(test)]
pub(crate) mod world;

use crate::{
    access::{Access, AccessMeter},
    changes_meter::ChangesMeter,
    consensus::Consensus,
    datacenters::Datacenters,
    drain::Drain,
    envelope::{Body, Envelope},
    hub::ViewHub,
    leader_link::LeaderLink,
    leader_route::LeaderRoute,
    limits::{ClientLimits, RateLimits},
    message::{Response, StatusAnswer},
    pool::Pool,
    ports,
    read_points::ReadPoints,
    readiness::Readiness,
    renewals::Renewals,
    servers::ServerList,
    service_config::ServiceConfig,
};
use arc_swap::ArcSwap;
pub use as_server::AsServer;
pub use callers::name_of_query;
pub use observations::PROBE_TIMEOUT;
use overload::{Governor, current};
use rand::RngExt as _;
pub use resolve_token::request_tenancy;
pub use restore::{Restore, RestoreError};
use routing::unexpected;
use runtime::{BoxFuture, RngSeed, WallClock};
use std::sync::{Arc, OnceLock, Weak};
use tokio::{sync::watch, time::Instant};
use types::{
    DatacenterName, RequestError, SecretToken,
    ca::{CaAnswer, CaRequest},
};

/// The part that only servers have.
#[derive(Clone)]
pub struct ServerSide {
    /// Published state.
    pub hub: Arc<ViewHub>,
    /// Consensus.
    pub consensus: Arc<dyn Consensus>,
    /// The certificate authority, which acts while this server leads.
    pub authority: Arc<dyn ports::Authority>,
    /// Renewals of sessions, which count while this server leads.
    pub renewals: Arc<Renewals>,
    /// Whether this server may report a leader.
    pub readiness: Arc<Readiness>,
    /// Whether `acl.tokens.initial_management` is set, which takes the place of an ACL bootstrap.
    pub initial_management: bool,
    /// Metrics of token resolution.
    pub access_meter: Option<AccessMeter>,
    /// Metrics of change queries.
    pub changes_meter: Option<ChangesMeter>,
    /// Wall time, for token expiry and the names of archives.
    pub clock: Arc<dyn WallClock>,
}

/// `Reader` and `Writer` of one agent.
///
/// Its public futures are boxed. Each crate that awaits an `async fn` compiles its body again, and proves again that it is `Send`.
pub struct Service {
    pub(crate) config: ServiceConfig,
    server: Option<ServerSide>,
    pub(crate) servers: Arc<ServerList>,
    datacenters: Arc<Datacenters>,
    pool: Pool,
    jitter: parking_lot::Mutex<rand_chacha::ChaCha8Rng>,
    snapshots: snapshot::Snapshots,
    governor: Arc<Governor>,
    limits: RateLimits,
    client_limits: Option<Arc<ClientLimits>>,
    server_tasks: OnceLock<Arc<dyn ports::ServerTasks>>,
    observer: OnceLock<Weak<dyn ports::Observer>>,
    access: Access,
    learned: resolve_token::Learned,
    replication: ArcSwap<SecretToken>,
    migration: ArcSwap<ports::Migration>,
    /// Notified when this server has started `migrate finish`.
    finish_began: watch::Sender<()>,
    /// Why this server's last attempt to finish has failed, while it goes on.
    finish_delay: parking_lot::Mutex<Option<types::Str>>,
    /// Notified repeatedly while this server is cut off from its leader.
    doubts: watch::Sender<()>,
    leader_link: LeaderLink,
    leader_route: LeaderRoute,
    read_points: ReadPoints,
    passed_on: freshness::PassedOn,
    /// For the calls that outlive the read that began them.
    this: Weak<Self>,
    drain: Drain,
    /// Until then, a server without state holds stale reads instead of forwarding them.
    startup_end: Instant,
}

impl Service {
    /// Builds it; `server` is `None` on client agents.
    pub fn new(
        config: ServiceConfig,
        server: Option<ServerSide>,
        servers: Arc<ServerList>,
        datacenters: Arc<Datacenters>,
        pool: Pool,
        seed: RngSeed,
    ) -> Arc<Self> {
        let meter = server.as_ref().and_then(|server| server.access_meter.clone());
        // A client agent that waits for longer than the hold time tries another server.
        let limits =
            |s: &ServerSide| ClientLimits::new(s.hub.clone(), config.access.enabled, config.hold / 2);
        let client_limits = server.as_ref().map(limits).map(Arc::new);
        let service = Arc::new_cyclic(|this| Self {
            client_limits,
            access: Access::new(config.access.clone(), &config.datacenter, &config.primary, seed, meter),
            startup_end: Instant::now() + config.hold,
            governor: Governor::new(config.resources, seed.fork("governor").random()),
            config,
            server,
            servers,
            datacenters,
            pool,
            jitter: parking_lot::Mutex::new(seed.fork("query jitter")),
            snapshots: snapshot::Snapshots::default(),
            limits: RateLimits::default(),
            server_tasks: OnceLock::new(),
            observer: OnceLock::new(),
            replication: ArcSwap::default(),
            migration: ArcSwap::default(),
            finish_began: watch::Sender::default(),
            finish_delay: parking_lot::Mutex::default(),
            doubts: watch::Sender::default(),
            leader_link: LeaderLink::default(),
            leader_route: LeaderRoute::default(),
            read_points: ReadPoints::default(),
            passed_on: freshness::PassedOn::default(),
            this: this.clone(),
            drain: Drain::default(),
            learned: resolve_token::Learned::default(),
        });
        let weak = Arc::downgrade(&service);
        service
            .governor
            .verify_tokens(move |token| weak.upgrade().is_some_and(|service| service.knows_token(token)));
        service
    }

    /// Shares this agent's processors and memory among the requests of all its interfaces.
    pub fn governor(&self) -> &Arc<Governor> {
        &self.governor
    }

    /// Limits on what clients may ask; a reload sets them anew.
    pub fn limits(&self) -> &RateLimits {
        &self.limits
    }

    /// Connects the parts of the agent that start after the service. Only the first call has an effect.
    pub fn set_server_tasks(&self, tasks: Arc<dyn ports::ServerTasks>) {
        self.server_tasks.get_or_init(|| tasks);
    }

    fn server_tasks(&self) -> Result<&dyn ports::ServerTasks, RequestError> {
        self.server_tasks.get().map(Arc::as_ref).ok_or(RequestError::ShuttingDown)
    }

    /// Counts a request of a client of this agent's API, before it is looked at.
    ///
    /// # Errors
    /// [`RequestError::RateLimited`], [`RequestError::Overloaded`].
    pub fn admit(&self, writes: bool, now: Instant) -> Result<(), RequestError> {
        current::within_limit(match &self.server {
            Some(_) => self.count_received(writes, now),
            None => self.limits.sends(now),
        })
    }

    /// Leader and peers of a datacenter (`None` = the own one), as this agent or a server it asks knows them.
    ///
    /// # Errors
    /// When no server there answers.
    pub fn status<'a>(
        &'a self,
        datacenter: Option<&'a str>,
    ) -> BoxFuture<'a, Result<StatusAnswer, RequestError>> {
        Box::pin(async move {
            let answer = self.ask(Envelope::bare(datacenter, Body::Status)).await?;
            if let Response::Status(s) = answer { Ok(s) } else { Err(unexpected(&answer)) }
        })
    }

    /// Names of all datacenters, the own one first, then by distance.
    ///
    /// # Errors
    /// On a client, when no server answers.
    pub fn datacenters(&self) -> BoxFuture<'_, Result<Vec<DatacenterName>, RequestError>> {
        Box::pin(async move {
            let answer = self.ask(Envelope::bare(None, Body::Datacenters)).await?;
            if let Response::Datacenters(names) = answer { Ok(names) } else { Err(unexpected(&answer)) }
        })
    }

    /// How many datacenters this agent knows by itself.
    pub fn known_datacenters(&self) -> usize {
        self.datacenters.remotes().len() + 1
    }
}

impl ports::Authority for Service {
    fn authority(
        &self,
        datacenter: Option<&str>,
        token: &SecretToken,
        request: CaRequest,
    ) -> BoxFuture<'_, Result<CaAnswer, RequestError>> {
        let asked = self.ask(Envelope::new(datacenter, token, Body::Authority(request)));
        Box::pin(async move {
            let answer = asked.await?;
            if let Response::Authority(answer) = answer { Ok(answer) } else { Err(unexpected(&answer)) }
        })
    }
}
