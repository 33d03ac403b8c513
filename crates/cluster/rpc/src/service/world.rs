//! In-memory datacenters for tests, on a paused clock. Each server has a real service, connection pool and listener, over in-memory
//! streams and a mock consensus that the test controls.

mod line;

use super::{ServerSide, Service, ServiceConfig};
use crate::{
    AccessConfig, Datacenters, Pool, Renewals, ServerList, ViewHub,
    consensus::{Consensus, Leadership},
    message::{
        AutoConfigRequest, AutoConfigured, DeskAnswer, DeskRequest, Enrolled, FederationView,
        RaftConfiguration,
    },
    ports,
    report::AutopilotReport,
    server::{ServerMeter, serve},
};
use acl::{Level, Permission, Resource};
use bytes::Bytes;
use catalog::{ApplyCtx, ChangeSet, Store};
use line::Line;
use parking_lot::Mutex;
use runtime::{BoxFuture, Datagram, Listener, Net, RngSeed, Shutdown, Stream, Tasks, TestClock};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io,
    net::{IpAddr, SocketAddr},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tls::Tls;
use tokio::{
    io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf},
    sync::{mpsc, watch},
    time::Instant,
};
use types::{
    DatacenterName, RequestError, SecretToken, Str,
    ca::{CaAnswer, CaRequest},
    command::{Command, CommandResponse, KvOp},
    login::{LoginAnswer, LoginRequest},
    peering::{PeeringAnswer, PeeringRequest},
};

/// How long a request waits for a leader.
pub(crate) const HOLD: Duration = Duration::from_secs(7);

/// The servers whose traffic is dropped.
type Silent = Arc<Mutex<HashSet<SocketAddr>>>;

/// One end of a connection to a server.
struct Pipe(DuplexStream, SocketAddr, Silent);

impl Stream for Pipe {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.1)
    }
}
impl AsyncRead for Pipe {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}
impl AsyncWrite for Pipe {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.2.lock().contains(&self.1) {
            return Poll::Ready(Ok(buf.len()));
        }
        Pin::new(&mut self.0).poll_write(cx, buf)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// The in-memory network, with its listeners by address.
#[derive(Default)]
struct Wire(Mutex<HashMap<SocketAddr, mpsc::Sender<Pipe>>>, Silent, Mutex<HashMap<SocketAddr, Arc<Line>>>);

struct Port(SocketAddr, tokio::sync::Mutex<mpsc::Receiver<Pipe>>);

impl Listener for Port {
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        Box::pin(async move {
            match self.1.lock().await.recv().await {
                Some(pipe) => Ok((Box::new(pipe) as Box<dyn Stream>, self.0)),
                None => std::future::pending().await,
            }
        })
    }
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.0)
    }
}

impl Net for Wire {
    fn listen(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        let (tx, rx) = mpsc::channel(1024);
        self.0.lock().insert(addr, tx);
        Box::pin(async move { Ok(Box::new(Port(addr, rx.into())) as Box<dyn Listener>) })
    }
    fn connect(
        &self,
        _local: Option<IpAddr>,
        to: SocketAddr,
        _limit: Duration,
    ) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let (here, there) =
                self.2.lock().get(&to).map_or_else(|| tokio::io::duplex(64 << 10), Line::connect);
            let port = self.0.lock().get(&to).cloned();
            let port = port.filter(|port| port.try_send(Pipe(there, to, self.1.clone())).is_ok());
            port.map(|_port| Box::new(Pipe(here, to, self.1.clone())) as Box<dyn Stream>)
                .ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
        })
    }
    fn bind_udp(&self, _addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagram>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }
}

/// The log shared by a datacenter's servers. Each server applies writes immediately, unless it is lagging.
#[derive(Default)]
struct Log {
    store: Mutex<Store>,
    hubs: Mutex<Vec<Arc<ViewHub>>>,
    /// The number of membership change entries that follow the last command in the log.
    trailing: Mutex<u64>,
}

/// A mock consensus that the test controls.
pub(crate) struct Mock {
    log: Arc<Log>,
    hub: Arc<ViewHub>,
    leadership: watch::Sender<Leadership>,
    /// All proposed commands, including those that got no response.
    pub proposed: Mutex<Vec<Command>>,
    /// Requested server removals and leadership transfers.
    pub changes: Mutex<Vec<Option<u128>>>,
    /// Whether the server accepts requests but never responds.
    pub mute: Mutex<bool>,
    /// When the server was cut off from the others.
    cut_off: Mutex<Option<Instant>>,
    /// Whether the server started with an empty disk and has not caught up.
    pub empty: watch::Sender<bool>,
    /// Whether a disk problem keeps the server from applying the log.
    pub is_stalled: Mutex<bool>,
    /// The error to return from the next linearizable read, if this server leads.
    pub read_error: Mutex<Option<RequestError>>,
    /// The error to return from the next proposal.
    pub write_error: Mutex<Option<RequestError>>,
    /// The error to report for commands in newer formats.
    pub format_refusal: Mutex<Option<Str>>,
}

impl Mock {
    /// Simulates a Raft log entry that changes the membership. The test must not submit a command afterwards.
    pub fn change_membership(&self) {
        *self.log.trailing.lock() += 1;
    }

    async fn respond(&self) -> Result<(), RequestError> {
        if *self.mute.lock() {
            std::future::pending::<()>().await;
        }
        if self.leadership.borrow().is_leader { Ok(()) } else { Err(RequestError::NotLeader) }
    }
}

impl Consensus for Mock {
    fn has_taken_over(&self) -> bool {
        self.leadership().is_leader
    }
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(u64, CommandResponse), RequestError>> {
        self.proposed.lock().push(command.clone());
        Box::pin(async move {
            self.respond().await?;
            self.write_error.lock().take().map_or(Ok(()), Err)?;
            let mut store = self.log.store.lock();
            let index = store.index() + 1;
            let mut changes = ChangeSet::default();
            let response = store.apply(&ApplyCtx { index, proposed_at_ms: 0 }, &command, &mut changes);
            let new = Arc::new(store.clone());
            self.log.hubs.lock().iter().for_each(|hub| hub.publish(new.clone(), &changes));
            Ok((index, response))
        })
    }
    fn read_point_now(&self) -> Option<u64> {
        None
    }
    fn read_point(&self) -> BoxFuture<'_, Result<u64, RequestError>> {
        Box::pin(async move {
            if let Some(error) = self.read_error.lock().take() {
                return Err(error);
            }
            self.respond().await.map(|()| self.log.store.lock().index() + *self.log.trailing.lock())
        })
    }
    fn wait_applied(&self, index: u64) -> BoxFuture<'_, bool> {
        let command = index.saturating_sub(*self.log.trailing.lock());
        Box::pin(async move {
            self.hub.wait_applied(command).await;
            true
        })
    }
    fn handle_raft(&self, request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(async { request })
    }
    fn leadership(&self) -> Leadership {
        *self.leadership.borrow()
    }
    fn leadership_changes(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }
    fn last_contact(&self) -> Duration {
        self.cut_off.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }
    fn is_stalled(&self) -> bool {
        *self.is_stalled.lock()
    }
    fn has_state(&self) -> bool {
        !*self.empty.borrow()
    }
    fn wait_for_state(&self) -> BoxFuture<'_, ()> {
        Box::pin(async { drop(self.empty.subscribe().wait_for(|empty| !empty).await) })
    }
    fn peers(&self) -> Vec<SocketAddr> {
        self.leadership.borrow().leader.into_iter().collect()
    }
    fn configuration(&self) -> RaftConfiguration {
        RaftConfiguration { index: 9, ..RaftConfiguration::default() }
    }
    fn remove_server(&self, id: u128) -> BoxFuture<'_, Result<(), RequestError>> {
        self.changes.lock().push(Some(id));
        Box::pin(self.respond())
    }
    fn promise_bootstrap(&self, _servers: &[u128]) -> bool {
        true
    }
    fn transfer_leader(&self, _to: Option<u128>) -> BoxFuture<'_, Result<(), RequestError>> {
        self.changes.lock().push(None);
        Box::pin(self.respond())
    }
}

/// A mock CA that signs nothing and reports its datacenter.
struct Authority(Str);

impl ports::Authority for Authority {
    fn authority(
        &self,
        _datacenter: Option<&str>,
        _token: &SecretToken,
        _request: CaRequest,
    ) -> BoxFuture<'_, Result<CaAnswer, RequestError>> {
        Box::pin(async { Ok(CaAnswer::Intermediate(self.0.clone())) })
    }
    fn needs(&self, _csr: &str) -> Result<Permission, RequestError> {
        Ok(Permission::named(Resource::Service, Level::Write, &types::Tenancy::default(), "web"))
    }
}

impl ports::ServerTasks for Mock {
    fn login<'a>(
        &'a self,
        _service: &'a Service,
        _token: SecretToken,
        _request: LoginRequest,
    ) -> BoxFuture<'a, Result<LoginAnswer, RequestError>> {
        Box::pin(async { Err(RequestError::Refused("no auth methods".into())) })
    }
    fn peering(&self, _request: PeeringRequest) -> BoxFuture<'_, Result<PeeringAnswer, RequestError>> {
        Box::pin(async { Ok(PeeringAnswer::Done) })
    }
    fn auto_config<'a>(
        &'a self,
        _service: &'a Service,
        _request: AutoConfigRequest,
    ) -> BoxFuture<'a, Result<AutoConfigured, RequestError>> {
        Box::pin(async { Ok(AutoConfigured::default()) })
    }
    fn renew_certificate<'a>(
        &'a self,
        _service: &'a Service,
        _csr: Str,
    ) -> BoxFuture<'a, Result<Enrolled, RequestError>> {
        Box::pin(async { Ok(Enrolled::default()) })
    }
    fn federation(&self) -> Option<FederationView> {
        None
    }
    fn autopilot(&self) -> Option<AutopilotReport> {
        None
    }
    fn format_refusal(&self, _format: u8) -> Option<Str> {
        self.format_refusal.lock().clone()
    }
    fn take_reset_index(&self, _expected: u64) -> Option<u64> {
        None
    }
    fn gossip(&self, _request: DeskRequest) -> BoxFuture<'_, Result<DeskAnswer, RequestError>> {
        Box::pin(async { Ok(DeskAnswer::Ok) })
    }
}

pub(crate) struct Server {
    pub at: SocketAddr,
    pub service: Arc<Service>,
    pub consensus: Arc<Mock>,
    pub hub: Arc<ViewHub>,
    tasks: Tasks,
}

/// Datacenters `dc1`, which is the primary, and `dc2`, of three servers each.
pub(crate) struct World {
    wire: Arc<Wire>,
    access: AccessConfig,
    pub servers: BTreeMap<&'static str, Vec<Server>>,
}

pub fn config(datacenter: &str, access: AccessConfig) -> ServiceConfig {
    ServiceConfig {
        datacenter: datacenter.into(),
        primary: "dc1".into(),
        hold: HOLD,
        default_wait: Duration::from_secs(300),
        max_wait: Duration::from_secs(600),
        access,
        resources: Default::default(),
    }
}

impl World {
    /// Starts all servers, with the first of each datacenter as leader.
    pub async fn start() -> Self {
        Self::start_with(AccessConfig::default()).await
    }

    /// Like `start`, with these ACL settings.
    pub async fn start_with(access: AccessConfig) -> Self {
        let mut world = Self { wire: Arc::default(), access, servers: BTreeMap::new() };
        let names = ["dc1", "dc2"];
        let address = |dc: usize, n: usize| SocketAddr::from(([127, 0, dc as u8 + 1, n as u8 + 1], 8300));
        let known: BTreeMap<DatacenterName, Vec<SocketAddr>> = names
            .iter()
            .enumerate()
            .map(|(dc, name)| ((*name).into(), (0..3).map(|n| address(dc, n)).collect()))
            .collect();
        for (dc, name) in names.into_iter().enumerate() {
            let log = Arc::<Log>::default();
            for n in 0..3 {
                let server = world.server(name, address(dc, n), log.clone(), &known).await;
                world.servers.entry(name).or_default().push(server);
            }
            world.elect(name, Some(0));
        }
        world
    }

    async fn server(
        &self,
        datacenter: &'static str,
        at: SocketAddr,
        log: Arc<Log>,
        known: &BTreeMap<DatacenterName, Vec<SocketAddr>>,
    ) -> Server {
        let hub = Arc::new(ViewHub::default());
        log.hubs.lock().push(hub.clone());
        let consensus = Arc::new(Mock {
            log,
            hub: hub.clone(),
            leadership: watch::Sender::default(),
            proposed: Mutex::default(),
            changes: Mutex::default(),
            mute: Mutex::default(),
            cut_off: Mutex::default(),
            empty: watch::Sender::default(),
            is_stalled: Mutex::default(),
            read_error: Mutex::default(),
            write_error: Mutex::default(),
            format_refusal: Mutex::default(),
        });
        let (seed, tasks, clock) =
            (RngSeed::fixed(1), Tasks::new(Shutdown::new()), Arc::new(TestClock::at(0)));
        let tls = Arc::new(Tls::off(clock.clone()));
        let datacenters = Arc::new(Datacenters::new(datacenter.into(), seed));
        datacenters.set(known);
        let side = ServerSide {
            hub: hub.clone(),
            consensus: consensus.clone(),
            authority: Arc::new(Authority(datacenter.into())),
            renewals: Arc::new(Renewals::default()),
            readiness: Arc::default(),
            initial_management: false,
            access_meter: None,
            changes_meter: None,
            clock,
        };
        side.readiness.set_initialized(u64::MAX);
        side.readiness.set_ready();
        let pool = Pool::new(self.wire.clone(), tls.clone(), None, tasks.clone());
        let servers = Arc::new(ServerList::new(seed));
        let service = Service::new(
            config(datacenter, self.access.clone()),
            Some(side),
            servers,
            datacenters,
            pool,
            seed,
        );
        service.set_server_tasks(consensus.clone());
        tasks.spawn("server health", service.clone().check_servers(tasks.shutdown().clone()));
        let listener = self.wire.listen(at).await.unwrap();
        let limits = crate::server::PortLimits { handshake_timeout: HOLD, open_files: None };
        serve(
            listener,
            tls,
            limits,
            service.clone(),
            crate::Sinks::default(),
            ServerMeter::default(),
            &tasks,
        );
        Server { at, service, consensus, hub, tasks }
    }

    /// A client agent of `dc1` that asks its servers in this order.
    pub fn client(&self, order: [usize; 3]) -> Arc<Service> {
        self.client_of("dc1", order)
    }

    /// Like `client`, for any datacenter.
    pub fn client_of(&self, datacenter: &str, order: [usize; 3]) -> Arc<Service> {
        let seed = RngSeed::fixed(2);
        let tls = Arc::new(Tls::off(Arc::new(TestClock::at(0))));
        let tasks = Tasks::new(Shutdown::new());
        let pool = Pool::new(self.wire.clone(), tls, None, tasks.clone());
        let servers = Arc::new(ServerList::new(seed));
        let wanted = order.map(|n| self.servers[datacenter][n].at);
        servers.set(&wanted);
        while servers.all() != wanted {
            servers.set(&[]);
            servers.set(&wanted);
        }
        let datacenters = Arc::new(Datacenters::new(datacenter.into(), seed));
        let service =
            Service::new(config(datacenter, self.access.clone()), None, servers, datacenters, pool, seed);
        tasks.spawn("server health", service.clone().check_servers(tasks.shutdown().clone()));
        service
    }

    /// A server of `dc1` that does not report its leader yet.
    pub fn unready(&self, n: usize) -> (Arc<Service>, Arc<crate::Readiness>) {
        let (running, readiness) = (&self.dc1(n).service, Arc::<crate::Readiness>::default());
        let side = running.server.clone().map(|side| ServerSide { readiness: readiness.clone(), ..side });
        let (servers, datacenters) = (running.servers.clone(), running.datacenters.clone());
        let (config, pool) = (running.config.clone(), running.pool.clone());
        (Service::new(config, side, servers, datacenters, pool, RngSeed::fixed(3)), readiness)
    }

    /// Returns the leader of `dc1` as it is during startup, before `server_tasks` is set.
    pub fn starting_leader(&self) -> Arc<Service> {
        let running = &self.dc1(0).service;
        let tls = Arc::new(Tls::off(Arc::new(TestClock::at(0))));
        let pool = Pool::new(self.wire.clone(), tls, None, Tasks::new(Shutdown::new()));
        let (servers, datacenters) = (running.servers.clone(), running.datacenters.clone());
        Service::new(
            running.config.clone(),
            running.server.clone(),
            servers,
            datacenters,
            pool,
            RngSeed::fixed(3),
        )
    }

    pub fn dc1(&self, n: usize) -> &Server {
        &self.servers["dc1"][n]
    }

    pub fn dc2(&self, n: usize) -> &Server {
        &self.servers["dc2"][n]
    }

    /// Sets a datacenter's leader; `None` leaves it without one.
    pub fn elect(&self, datacenter: &str, leader: Option<usize>) {
        let servers = &self.servers[datacenter];
        let at = leader.map(|n| servers[n].at);
        for (n, server) in servers.iter().enumerate() {
            server.consensus.leadership.send_modify(|l| {
                *l = Leadership { is_leader: leader == Some(n), leader: at, term: l.term + 1 };
            });
        }
    }

    /// Makes `server` believe that `leader` is the leader.
    pub fn mislead(&self, server: &Server, leader: SocketAddr) {
        server
            .consensus
            .leadership
            .send_modify(|l| *l = Leadership { is_leader: false, leader: Some(leader), term: l.term });
    }

    /// Drops all traffic in both directions on a server's RPC port. The connections stay open.
    pub fn silence(&self, server: &Server) {
        self.wire.1.lock().insert(server.at);
    }

    /// Limits new connections to a server to `rate` bytes per second. With `is_older`, the server rejects fragmentation.
    pub fn throttle(&self, server: &Server, rate: usize, is_older: bool) -> Arc<Line> {
        let line = Line::new(rate, is_older);
        self.wire.2.lock().insert(server.at, line.clone());
        line
    }

    /// Stops replication to a follower, which clients can still reach.
    pub fn cut_off(&self, server: &Server) {
        *server.consensus.cut_off.lock() = Some(Instant::now());
        server.consensus.log.hubs.lock().retain(|hub| !Arc::ptr_eq(hub, &server.hub));
    }

    /// Restarts a follower with an empty disk and no leader.
    pub fn wipe(&self, server: &Server) {
        self.cut_off(server);
        server.consensus.empty.send_replace(true);
        server.consensus.leadership.send_replace(Leadership::default());
        server.hub.replace(Arc::new(Store::new()));
    }

    /// Stops a server, closing its connections and its listener.
    pub fn kill(&self, server: &Server) {
        self.wire.0.lock().remove(&server.at);
        server.tasks.shutdown().trigger();
    }
}

pub(crate) fn put(key: &str, flags: u64) -> Command {
    let op = KvOp::Set { key: key.into(), value: Bytes::new(), flags };
    Command::Kv { tenancy: types::Tenancy::default(), op }
}

/// An operation of a transaction on the key `k`.
pub(crate) fn key_op(verb: types::txn::KvVerb) -> types::txn::TxnOp {
    let (tenancy, key, session) = (types::Tenancy::default(), "k".into(), Str::default());
    types::txn::TxnOp::Kv { tenancy, verb, key, value: Bytes::new(), flags: 0, index: 1, session }
}
