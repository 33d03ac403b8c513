//! The server's face: what starts it and what it needs.

use crate::{
    agent_cache::{AgentCache, Key},
    counters::DnsCounters,
    flights::Flights,
    hot::Hot,
    limits::{Class, Client, Held, WAITING_MAX, Waiting},
    lookups::Read,
    recursor::Recursors,
    sockets::Sockets,
    tcp, udp,
};
use arc_swap::ArcSwap;
use dns::{Compressor, DnsConfig, Zone};
use parking_lot::Mutex;
use platform::socket::batch;
use rand::Rng;
use rpc::limits::{Call, ClientLimits, Source};
use runtime::{LogThrottle, Net, RngSeed, Tasks, WallClock};
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Semaphore, time::Instant};
use types::{Denial, RequestError, SecretToken, entry::RequestArea};

/// Tasks for UDP queries. It exceeds the limits of the classes, so it applies only if tasks cannot run or cannot send.
const UDP_TASKS_MAX: usize = 2 * WAITING_MAX;
/// Idle working sets kept for TCP and for questions that wait.
const SPARE_MAX: usize = 4;

/// What the server is given.
#[derive(Clone)]
pub struct Deps {
    /// Reloadable settings; storing new ones is the whole reload.
    pub config: Arc<ArcSwap<DnsConfig>>,
    /// Reads of the catalog.
    pub query: Arc<dyn rpc::Reader>,
    /// The limits per source address, on a server.
    pub limits: Option<Arc<ClientLimits>>,
    /// Shares processors and memory among callers, and counts what they use.
    pub governor: Arc<overload::Governor>,
    /// Sockets towards recursors.
    pub net: Arc<dyn Net>,
    /// Owner of the loops.
    pub tasks: Tasks,
    /// Source of shuffling and message ids.
    pub seed: RngSeed,
    /// Serial number of the SOA.
    pub clock: Arc<dyn WallClock>,
}

/// What the loops and the waiting questions share.
pub(crate) struct Shared {
    pub zone: Zone,
    pub config: Arc<ArcSwap<DnsConfig>>,
    pub query: Arc<dyn rpc::Reader>,
    pub agent_cache: AgentCache,
    limits: Option<Arc<ClientLimits>>,
    pub governor: Arc<overload::Governor>,
    pub net: Arc<dyn Net>,
    pub tasks: Tasks,
    pub clock: Arc<dyn WallClock>,
    pub counters: Arc<DnsCounters>,
    pub udp_tasks: Arc<Semaphore>,
    pub connections: Mutex<Held<IpAddr>>,
    pub reads: Flights<Key, Read>,
    pub large_results: crate::newest::Newest<Key, types::query::QueryResult>,
    pub recursors: Recursors,
    waiting: Mutex<Waiting>,
    refusal_log: Mutex<LogThrottle>,
    spare: Mutex<Vec<Hot>>,
    names: Mutex<Vec<Compressor>>,
    seeds: Mutex<Box<dyn Rng + Send>>,
    /// When an operator was last told of a token that does not exist.
    told: Mutex<Option<Instant>>,
}

/// How often that is.
const TELL_EVERY: Duration = Duration::from_secs(60);

/// A query's place among those that wait.
pub(crate) struct Slot<'a> {
    waiting: &'a Mutex<Waiting>,
    class: Class,
    client: Client,
}

impl Drop for Slot<'_> {
    fn drop(&mut self) {
        self.waiting.lock().leave(&self.class, self.client);
    }
}

impl Shared {
    /// Takes a slot in `class`. Returns `None` if the query must be refused.
    pub fn wait_for(&self, class: Class, client: Client) -> Option<Slot<'_>> {
        if self.waiting.lock().enter(&class, client) {
            return Some(Slot { waiting: &self.waiting, class, client });
        }
        self.counters.count_refused(&class);
        overload::current::respond(0, true);
        if self.refusal_log.lock().allows() {
            let from = client.address.map(tracing::field::display);
            tracing::warn!(from, "refusing DNS queries: too many are waiting for {class}");
        }
        None
    }

    pub fn now(&self) -> u32 {
        (self.clock.unix_ms() / 1000) as u32
    }

    /// The limits per source address, if any are in force.
    pub fn limits(&self) -> Option<&ClientLimits> {
        self.limits.as_deref().filter(|limits| limits.is_active())
    }

    /// Writes down why a question was not answered.
    pub fn tell(&self, error: &RequestError, token: &SecretToken) {
        tracing::debug!(%error, "DNS lookup failed");
        if Denial::of(error).is_some_and(Denial::is_unauthenticated) && *token == self.config.load().token {
            let mut told = self.told.lock();
            if told.is_none_or(|at| at.elapsed() >= TELL_EVERY) {
                *told = Some(Instant::now());
                tracing::warn!(
                    "questions over DNS fail: the token for them (acl.tokens.dns or default) does not exist"
                );
            }
        }
    }

    pub fn seed(&self) -> u64 {
        self.seeds.lock().next_u64()
    }

    /// Runs `work` with a working set that no UDP loop owns.
    pub fn with_hot<T>(self: &Arc<Self>, work: impl FnOnce(&mut Hot) -> T) -> T {
        let spare = self.spare.lock().pop();
        let mut hot = spare.unwrap_or_else(|| Hot::new(Arc::clone(self), self.seed()));
        hot.refresh();
        let out = work(&mut hot);
        let mut spare = self.spare.lock();
        if spare.len() < SPARE_MAX && !self.tasks.shutdown().is_triggered() {
            spare.push(hot);
        }
        out
    }

    /// Runs `work` with a compression table.
    pub fn with_names<T>(&self, work: impl FnOnce(&mut Compressor) -> T) -> T {
        let spare = self.names.lock().pop();
        let mut names = spare.unwrap_or_default();
        let out = work(&mut names);
        let mut spare = self.names.lock();
        if spare.len() < SPARE_MAX {
            spare.push(names);
        }
        out
    }
}

/// Counts a query, and returns whether its source is above its limit. All queries have the agent's token, which is not counted.
pub(crate) fn exceeds(limits: &ClientLimits, source: Source) -> bool {
    limits.admit(Call { source, area: RequestArea::Dns, writes: false }, None, Instant::now()).is_err()
}

/// A running DNS interface. Its loops end when the owner of its tasks shuts down.
#[derive(Clone)]
pub struct DnsServer {
    addrs: Vec<SocketAddr>,
    pub(crate) shared: Arc<Shared>,
}

impl DnsServer {
    /// Starts one loop for each UDP socket and one for each TCP listener. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// A socket that cannot be registered with the runtime.
    pub fn start(sockets: Sockets, zone: Zone, deps: Deps) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            zone,
            config: deps.config,
            agent_cache: AgentCache::new(deps.query.clone(), deps.tasks.clone()),
            query: deps.query,
            limits: deps.limits,
            governor: deps.governor,
            net: deps.net,
            tasks: deps.tasks,
            clock: deps.clock,
            counters: Arc::default(),
            udp_tasks: Arc::new(Semaphore::new(UDP_TASKS_MAX)),
            connections: Mutex::default(),
            reads: Flights::default(),
            large_results: Default::default(),
            recursors: Recursors::default(),
            waiting: Mutex::default(),
            refusal_log: Mutex::default(),
            spare: Mutex::new(Vec::new()),
            names: Mutex::new(Vec::new()),
            seeds: Mutex::new(Box::new(deps.seed.fork("dns"))),
            told: Mutex::default(),
        });
        for socket in sockets.udp {
            let local = socket.local_addr()?;
            if local.ip().is_unspecified()
                && let Err(error) = batch::want_packet_info(&socket, local.is_ipv6())
            {
                tracing::warn!(%error, %local, "DNS answers may leave from another address than was asked");
            }
            let socket = Arc::new(tokio::net::UdpSocket::from_std(socket)?);
            let hot = Hot::new(Arc::clone(&shared), shared.seed());
            shared.tasks.spawn_critical("dns-udp", udp::run(socket, hot, Arc::clone(&shared)));
        }
        for listener in sockets.tcp {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            shared.tasks.spawn_critical("dns-tcp", tcp::run(listener, Arc::clone(&shared)));
        }
        Ok(Self { addrs: sockets.addrs, shared })
    }

    /// Addresses it answers on.
    pub fn addrs(&self) -> &[SocketAddr] {
        &self.addrs
    }

    /// The limits that a relayed query must pass first, on a server.
    pub fn client_limits(&self) -> Option<&Arc<ClientLimits>> {
        self.shared.limits.as_ref()
    }

    /// The configured recursors that keep failing.
    pub fn failing_recursors(&self) -> Vec<SocketAddr> {
        let mut failing = self.shared.recursors.failing();
        failing.retain(|to| self.shared.config.load().recursors.contains(to));
        failing
    }

    /// Its totals.
    pub fn counters(&self) -> &Arc<DnsCounters> {
        &self.shared.counters
    }
}
