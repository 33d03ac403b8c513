//! State shared by a pool's tasks.

use crate::{
    DriverConfig, ExchangeError, Participation, Pool, SaveKeysError, SharedPort, Strangers,
    files::{self, Former, Snapshot},
    stream, synthetic,
};
use futures_util::FutureExt as _;
use gossip::{
    Core, Keyring, KeyringAction, KeysAnswer, MemberEvent, NodeId, Output, PoolId, Refusal, StreamBinding,
    StreamError, UserEvent,
};
use parking_lot::Mutex;
use runtime::{Shutdown, Stream, Tasks};
use std::{
    collections::VecDeque,
    io,
    net::SocketAddr,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore, mpsc, watch},
    time::Instant,
};
use types::member::{Member, MemberStatus};

/// Timeout of one request and response on a stream.
pub(crate) const STREAM_LIMIT: Duration = Duration::from_secs(10);
const STREAMS_IN_MAX: usize = 64;
/// Maximum concurrent outbound push/pulls and TCP probes. Joins and keyring requests are limited by their callers.
const STREAMS_OUT_MAX: usize = 8;
pub(crate) const PACKETS_MAX: usize = 4096;
/// Up to this pool size, the member list is republished immediately after each change.
const PUBLISH_IMMEDIATELY_MAX: usize = 128;
/// The minimum interval between publications of a large pool's member list, per member. It grows with the pool because readers scan the
/// whole list.
const PUBLISH_PAUSE_EACH: Duration = Duration::from_micros(500);
const PUBLISH_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Minimum interval between log lines about rejected clusters.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The reason for a push/pull state exchange.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Occasion {
    /// The gossip state machine requested the push/pull.
    Periodic,
    /// Rejoining a member known from an earlier run.
    Rejoin,
    /// An explicit join of an address that an operator or the configuration supplied.
    Join,
}

/// Why a push/pull state exchange failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    /// The peer belongs to another cluster. The caller counts and logs this with [`Driver::refused`].
    #[error("{0}")]
    OtherCluster(Box<Refusal>),
    #[error("{0}")]
    Failed(String),
}

/// The gossip state machine, and its member events that have not been published yet.
struct State {
    core: Core,
    published: u64,
    /// The earliest time at which the member list may be published again.
    next_publish: Duration,
    events: VecDeque<MemberEvent>,
    next_refusal_log: Duration,
}

pub(crate) struct Driver {
    pub(crate) config: DriverConfig,
    /// The pool ID that prefixes this pool's packets and stream requests.
    pub(crate) id: Option<PoolId>,
    pub(crate) local_addr: SocketAddr,
    port: SharedPort,
    pub(crate) tasks: Tasks,
    state: Mutex<State>,
    origin: Instant,
    members: Mutex<Arc<Vec<Member>>>,
    servers: Mutex<Arc<Vec<Member>>>,
    changes: watch::Sender<u64>,
    left: watch::Sender<bool>,
    events: mpsc::Sender<MemberEvent>,
    user_events: mpsc::Sender<UserEvent>,
    resync: AtomicBool,
    /// Why the last join failed, if it did.
    pub(crate) join_failure: Mutex<Option<String>>,
    pub(crate) strangers: Mutex<Strangers>,
    packets: mpsc::Sender<(SocketAddr, Vec<u8>)>,
    pub(crate) streams_in: Semaphore,
    streams_out: Semaphore,
    /// Serializes writes of the pool's files. It also acts as the lock for keyring changes.
    disk: disk::Queue,
    /// Notified when the keys in use are not yet saved to the keyring file.
    pub(crate) keys_unsaved: Notify,
    /// Notified when another process with this member's name and node ID seems to be running.
    pub(crate) name_contested: Notify,
    /// Notified when the next deadline may have changed.
    pub(crate) timers: Notify,
    this: std::sync::Weak<Self>,
}

fn is_server(member: &Member) -> bool {
    member.tag("role") == "consul"
}

/// Logs a member event. Operators' alerts match these messages.
fn log_event(config: &DriverConfig, event: &MemberEvent) {
    let (member, addr) = (&event.member().name, event.member().addr);
    let text = match event {
        MemberEvent::Join(_) => "EventMemberJoin",
        MemberEvent::Update(_) => "EventMemberUpdate",
        MemberEvent::Leave(_) => "EventMemberLeave",
        MemberEvent::Failed(_) => "EventMemberFailed",
        MemberEvent::Reap(_) => "EventMemberReap",
    };
    let partition = config.partition.as_deref();
    match config.pool {
        Pool::Lan => tracing::info!(target: "agent.serf.lan", %member, %addr, partition, "{text}"),
        Pool::Wan => {
            // Behind mesh gateways, a member's address is synthetic, and this tag has the real one.
            let addr = event.member().tag("wan_addr").parse().unwrap_or(addr);
            tracing::info!(target: "agent.serf.wan", %member, %addr, "{text}");
        }
    }
}

impl Driver {
    #[expect(clippy::too_many_arguments, reason = "called once, from the start")]
    pub(crate) fn new(
        config: DriverConfig,
        port: SharedPort,
        tasks: Tasks,
        core: Core,
        origin: Instant,
        events: mpsc::Sender<MemberEvent>,
        user_events: mpsc::Sender<UserEvent>,
        packets: mpsc::Sender<(SocketAddr, Vec<u8>)>,
    ) -> Arc<Self> {
        let driver = Arc::new_cyclic(|this| Self {
            id: config.partition.as_deref().map(PoolId::of),
            config,
            local_addr: port.local_addr(),
            port,
            tasks,
            state: Mutex::new(State {
                core,
                published: 0,
                next_publish: Duration::ZERO,
                events: VecDeque::new(),
                next_refusal_log: Duration::ZERO,
            }),
            origin,
            members: Mutex::default(),
            servers: Mutex::default(),
            changes: watch::Sender::new(0),
            left: watch::Sender::new(false),
            events,
            user_events,
            resync: AtomicBool::new(false),
            join_failure: Mutex::default(),
            strangers: Mutex::default(),
            packets,
            streams_in: Semaphore::new(STREAMS_IN_MAX),
            streams_out: Semaphore::new(STREAMS_OUT_MAX),
            disk: disk::Queue::default(),
            keys_unsaved: Notify::new(),
            name_contested: Notify::new(),
            timers: Notify::new(),
            this: this.clone(),
        });
        driver.with_core(|_, _| ());
        driver
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    pub(crate) fn shutdown(&self) -> &Shutdown {
        self.tasks.shutdown()
    }
    pub(crate) fn members(&self) -> Arc<Vec<Member>> {
        self.members.lock().clone()
    }
    pub(crate) fn servers(&self) -> Arc<Vec<Member>> {
        self.servers.lock().clone()
    }
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
    pub(crate) fn left(&self) -> watch::Receiver<bool> {
        self.left.subscribe()
    }
    pub(crate) fn take_resync(&self) -> bool {
        self.resync.swap(false, Ordering::AcqRel)
    }
    pub(crate) fn local_member(&self) -> Member {
        self.state.lock().core.local_member()
    }

    /// Runs `f` on the gossip state machine and processes its outputs. It never blocks, because packets and events go to bounded queues.
    pub(crate) fn with_core<R>(&self, f: impl FnOnce(&mut Core, Duration) -> R) -> R {
        let mut state = self.state.lock();
        let (deadline, now) = (self.deadline(&state), self.now());
        let cluster = state.core.cluster();
        let result = f(&mut state.core, now);
        if let Some(cluster_id) = state.core.cluster().filter(|new| cluster != Some(*new)) {
            let pool = self.config.pool.as_str();
            if let Some(old) = cluster {
                tracing::warn!(cluster = pool, %cluster_id, %old, "the servers were replaced: moved to their cluster");
            }
            // Wake the snapshot task to persist the new cluster ID.
            self.changes.send_modify(|_| ());
        }
        while let Some(output) = state.core.poll_output() {
            match output {
                Output::Send { to, mut packet } => {
                    if let Some(id) = self.id {
                        packet = [id.as_bytes(), &packet].concat();
                    }
                    if !self.send_immediately(to, &packet) && self.packets.try_send((to, packet)).is_err() {
                        state.core.counters_mut().dropped_full += 1;
                    }
                }
                Output::Event(_) if self.config.participation == Participation::Observer => {}
                Output::Event(event) => {
                    log_event(&self.config, &event);
                    state.events.push_back(event);
                    if state.events.len() > self.config.events_max {
                        state.events.pop_front();
                        self.resync.store(true, Ordering::Release);
                    }
                }
                Output::User(event) => {
                    // User events are best effort, so a slow consumer loses some.
                    if self.user_events.try_send(event).is_err() {
                        state.core.counters_mut().dropped_full += 1;
                    }
                }
                Output::Conflict(c)
                    if c.ours && state.core.predecessor().is_some_and(|id| id.addr() == c.other) =>
                {
                    self.name_contested.notify_one();
                }
                Output::Conflict(c) => {
                    let cluster = self.config.pool.as_str();
                    if c.ours {
                        tracing::error!(cluster, name = %c.name, mine = %c.holder, theirs = %c.other, "another member claims the name of this one; give one of them another node_name");
                    } else {
                        tracing::warn!(cluster, name = %c.name, holder = %c.holder, other = %c.other, "two live members claim the same name");
                    }
                }
                Output::Refused(refusal) => self.log_refusal(&mut state, &refusal),
                Output::UdpBlocked(addr) => {
                    if let Some(member) = synthetic::udp_peer(&self.config.name, &self.members(), addr) {
                        tracing::warn!(
                            cluster = self.config.pool.as_str(),
                            %member,
                            "a member answers probes over TCP but not over UDP; allow UDP on the gossip port in both directions"
                        );
                    }
                }
                Output::Sync { to } => self.spawn_sync(to),
                Output::Ping { id, number } => self.spawn_ping(id, number),
                Output::Left => {
                    self.left.send_replace(true);
                }
            }
        }
        self.publish(&mut state, now);
        // Reschedule the timer task even if the deadline moved later, so that it does not wake at the old deadline for nothing.
        if self.deadline(&state) != deadline {
            self.timers.notify_one();
        }
        result
    }

    /// Tries a non-blocking send, which avoids waking the sender task on another thread.
    fn send_immediately(&self, to: SocketAddr, packet: &[u8]) -> bool {
        let sends = self.config.participation != Participation::Observer && !self.shutdown().is_triggered();
        let Some(socket) = self.port.socket().filter(|_| sends) else { return false };
        let sent = socket.send_to(packet, to).now_or_never();
        if let Some(Err(error)) = &sent {
            tracing::debug!(%to, %error, "sending failed");
        }
        sent.is_some()
    }

    /// Counts and logs the rejection of another cluster.
    pub(crate) fn refused(&self, refusal: &Refusal) {
        self.log_refusal(&mut self.state.lock(), refusal);
    }

    fn log_refusal(&self, state: &mut State, refusal: &Refusal) {
        state.core.counters_mut().clusters_refused += 1;
        self.strangers.lock().other_cluster = Some(refusal.addr.ip());
        if self.now() >= state.next_refusal_log {
            state.next_refusal_log = self.now() + REFUSAL_LOG_INTERVAL;
            tracing::error!(cluster = self.config.pool.as_str(), "refused to merge gossip pools: {refusal}");
        }
    }

    /// Publishes the member list, then sends its events, so that readers never see an event before its change.
    fn publish(&self, state: &mut State, now: Duration) {
        let version = state.core.version();
        if version != state.published {
            if now < state.next_publish {
                return;
            }
            let mut members = self.members.lock();
            let mut concerns_servers = false;
            state.core.refresh_members(Arc::make_mut(&mut members), state.published, |changed| {
                concerns_servers |= is_server(changed);
            });
            if concerns_servers {
                *self.servers.lock() = Arc::new(members.iter().filter(|m| is_server(m)).cloned().collect());
            }
            if members.len() > PUBLISH_IMMEDIATELY_MAX {
                state.next_publish = now + (PUBLISH_PAUSE_EACH * members.len() as u32).min(PUBLISH_PAUSE_MAX);
            }
            drop(members);
            state.published = version;
            self.changes.send_replace(version);
        }
        while let Some(event) = state.events.pop_front() {
            if self.events.try_send(event).is_err() {
                // The receiver is slow or closed, so this event is lost. Set a flag that tells the receiver to resynchronize from the full
                // member list.
                self.resync.store(true, Ordering::Release);
            }
        }
    }

    /// The next deadline for the core's timers or a pending publication.
    fn deadline(&self, state: &State) -> Option<Duration> {
        let core = &state.core;
        // Suspend the timers of a partition's pool while it has no other members, because a server may host many such pools.
        let asleep = self.id.is_some() && core.is_alone() && !core.is_leaving();
        let publish = (core.version() != state.published).then_some(state.next_publish);
        core.next_deadline().filter(|_| !asleep).into_iter().chain(publish).min()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.deadline(&self.state.lock()).map(|at| self.origin + at)
    }

    /// Sends a request on a new stream and reads the response.
    pub(crate) async fn exchange(
        &self,
        to: SocketAddr,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, ExchangeError> {
        self.exchange_or(to, body, timeout, |_| ()).await
    }

    /// Like [`Self::exchange`], and calls `unreachable` with the error if connecting fails.
    async fn exchange_or(
        &self,
        to: SocketAddr,
        body: &[u8],
        timeout: Duration,
        unreachable: impl FnOnce(&io::Error),
    ) -> Result<Vec<u8>, ExchangeError> {
        let work = async {
            let local = Some(self.local_addr.ip()).filter(|ip| !ip.is_unspecified());
            let connected = self.port.net().connect(local, to, timeout).await;
            let mut stream =
                connected.inspect_err(unreachable).map_err(|error| ExchangeError::Dial { to, error })?;
            let binding = stream::write(self, &mut *stream, self.id, body, StreamBinding::REQUEST).await?;
            Ok(stream::read(self, &mut *stream, binding, None).await?.0)
        };
        tokio::time::timeout(timeout, work).await.unwrap_or(Err(ExchangeError::Timeout(to)))
    }

    /// Runs a push/pull with `to`. `former` is the name of the member last known at that address.
    pub(crate) async fn sync(
        &self,
        to: SocketAddr,
        occasion: Occasion,
        former: Option<&str>,
    ) -> Result<NodeId, SyncError> {
        if let Some(former) = former.filter(|_| self.pool() == Pool::Wan) {
            self.check_datacenter(to, former).await.map_err(SyncError::Failed)?;
        }
        let mut may_retry = true;
        loop {
            let body = self.with_core(|core, now| core.sync_request(now, occasion == Occasion::Join));
            let response =
                self.exchange(to, &body, STREAM_LIMIT).await.map_err(|e| SyncError::Failed(e.to_string()))?;
            return match self.with_core(|core, now| match occasion {
                Occasion::Periodic => core.sync_answered(now, &response),
                Occasion::Rejoin | Occasion::Join => core.join_answered(now, &response),
            }) {
                Err(StreamError::Repeat) if std::mem::take(&mut may_retry) => continue,
                Err(StreamError::OtherCluster(refusal)) => Err(SyncError::OtherCluster(refusal)),
                outcome => outcome.map_err(|error| SyncError::Failed(error.to_string())),
            };
        }
    }

    /// Before rejoining the WAN member `former`, checks that its address `to` has not been reused by a server of another datacenter.
    async fn check_datacenter(&self, to: SocketAddr, former: &str) -> Result<(), String> {
        let response =
            self.exchange(to, &Core::peek_request(false), STREAM_LIMIT).await.map_err(|e| e.to_string())?;
        let members = Core::peek_answered(&response).map_err(|e| e.to_string())?;
        let datacenter = |name: &str| name.rsplit_once('.').map(|(_, dc)| types::names::fold(dc));
        match members.first() {
            Some(found) if datacenter(&found.name) == datacenter(former) => Ok(()),
            _ => Err(format!("{to} does not belong to the datacenter of {former}")),
        }
    }

    fn spawn_sync(&self, to: SocketAddr) {
        self.spawn_stream(move |driver| async move {
            match driver.sync(to, Occasion::Periodic, None).await {
                Ok(_) => {}
                Err(SyncError::OtherCluster(refusal)) => driver.refused(&refusal),
                Err(error) => {
                    driver.with_core(|core, _| core.counters_mut().streams_failed += 1);
                    tracing::debug!(%to, %error, "full state exchange failed");
                }
            }
        });
    }

    fn spawn_ping(&self, id: NodeId, number: u8) {
        self.spawn_stream(move |driver| async move {
            let body = driver.with_core(|core, _| core.ping_request(id));
            let timeout = driver.config.timing.probe_interval;
            let unreachable = |e: &io::Error| {
                // A refused connection indicates a dead process only on the LAN. On the WAN, the refusal may come from a mesh gateway.
                if e.kind() == io::ErrorKind::ConnectionRefused && driver.pool() == Pool::Lan {
                    driver.with_core(|core, now| core.ping_refused(now, id, number));
                }
            };
            match driver.exchange_or(id.addr(), &body, timeout, unreachable).await {
                Ok(response) => {
                    if let Err(error) =
                        driver.with_core(|core, now| core.ping_answered(now, number, &response))
                    {
                        tracing::debug!(to = %id.addr(), %error, "probe over a stream failed");
                    }
                }
                Err(error) => {
                    driver.with_core(|core, _| core.counters_mut().streams_failed += 1);
                    tracing::debug!(to = %id.addr(), %error, "probe over a stream failed");
                }
            }
        });
    }

    /// Spawns an outbound push/pull or TCP probe. If too many are already running, it is skipped, which is safe because both are repeated
    /// periodically.
    fn spawn_stream<F>(&self, work: impl FnOnce(Arc<Self>) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send,
    {
        let Some(driver) = self.this.upgrade() else { return };
        self.tasks.spawn("gossip stream", async move {
            let Ok(_permit) = driver.streams_out.try_acquire() else { return };
            // Cancelling closes the stream, which the peer treats as a failed exchange.
            driver.shutdown().race(work(driver.clone())).await;
        });
    }

    /// Serves an inbound stream. `header` is the header of its first record.
    pub(crate) async fn serve(&self, stream: &mut dyn Stream, header: [u8; 4]) -> Result<(), ExchangeError> {
        let (body, binding) = stream::read(self, stream, StreamBinding::REQUEST, Some(header)).await?;
        if let Some(response) = self.pool_keys(&body) {
            return stream::write(self, stream, None, &response, binding).await.map(drop);
        }
        let handled = self.change_keys(|core, now| {
            let response = core.handle_request(now, &body);
            let keys_changed = response.as_ref().is_ok_and(|response| response.keys_changed);
            (response, keys_changed)
        });
        let response = match handled.await {
            Ok(response) => response?.body,
            Err(error) => self.with_core(|core, _| core.keys_refused(&error.to_string())),
        };
        stream::write(self, stream, None, &response, binding).await.map(drop)
    }

    /// Answers a request for the keys of another pool on this port. Only holders of the default LAN pool's key may ask.
    fn pool_keys(&self, request: &[u8]) -> Option<Vec<u8>> {
        let trusted = self.id.is_none() && self.config.pool == Pool::Lan && self.config.verify_incoming;
        let partition = Core::pool_keys_wanted(request)
            .filter(|_| trusted && self.with_core(|core, _| core.encrypts()))?;
        Some(match self.port.pool(Some(PoolId::of(&partition))) {
            Some(pool) => Core::pool_keys_answer(
                pool.with_core(|core, _| core.keyring_action(KeyringAction::List, "").0),
            ),
            None => self.with_core(|core, _| core.keys_refused("no such pool")),
        })
    }

    /// Replaces the local keyring, if encryption is enabled.
    pub(crate) async fn set_keys(&self, ring: Keyring) -> Result<(), SaveKeysError> {
        if self.with_core(|core, _| core.keyring() == Some(&ring)) {
            return Ok(());
        }
        // Install the keys even if the disk hangs, because this member cannot communicate without them.
        let turn = self.disk.turn().await;
        self.with_core(|core, _| core.restore_keyring(ring));
        drop(turn);
        self.save_keys().await.inspect_err(|_| self.keys_unsaved.notify_one()).map_err(SaveKeysError::Write)
    }

    pub(crate) async fn keyring_locally(&self, action: KeyringAction, key: &str) -> KeysAnswer {
        let response = self.change_keys(|core, _| core.keyring_action(action, key)).await;
        response.unwrap_or_else(|e| KeysAnswer { error: e.to_string(), keys: Vec::new() })
    }

    /// Runs a keyring operation, `request`, which returns whether it changed the keys. A change takes effect only once it is saved to disk.
    async fn change_keys<T>(
        &self,
        request: impl Fn(&mut Core, Duration) -> (T, bool),
    ) -> Result<T, SaveKeysError> {
        let Some(path) = &self.config.keyring_file else { return Ok(self.with_core(request).0) };
        let preview = || {
            self.with_core(|core, now| {
                let before = core.keyring().cloned();
                let (result, changed) = request(core, now);
                let after = core.keyring().filter(|_| changed).cloned();
                if let Some(before) = before.filter(|_| changed) {
                    core.restore_keyring(before);
                }
                (result, after)
            })
        };
        if let (result, None) = preview() {
            return Ok(result);
        }
        let turn = self.disk.turn().await.map_err(SaveKeysError::Write)?;
        // Recompute the result: another request may have changed the keyring while this one waited for the disk.
        let (result, after) = preview();
        if let Some(ring) = after {
            let (path, saved) = (path.clone(), ring.clone());
            let written = turn.run(move |waiter| files::save_keyring(&path, &saved, waiter));
            written.await.map_err(SaveKeysError::Write)?;
            self.with_core(|core, _| core.restore_keyring(ring));
        }
        Ok(result)
    }

    pub(crate) async fn ask_keyring(
        &self,
        to: SocketAddr,
        action: KeyringAction,
        key: &str,
    ) -> Result<KeysAnswer, ExchangeError> {
        let body = self.with_core(|core, _| core.keyring_request(action, key));
        let response = self.exchange(to, &body, STREAM_LIMIT).await?;
        self.with_core(|core, _| core.keyring_answered(&response)).map_err(ExchangeError::Message)
    }

    pub(crate) async fn save_keys(&self) -> io::Result<()> {
        let Some(path) = self.config.keyring_file.clone() else { return Ok(()) };
        let turn = self.disk.turn().await?;
        let Some(ring) = self.with_core(|core, _| core.keyring().cloned()) else { return Ok(()) };
        turn.run(move |_| files::save_keyring(&path, &ring, &disk::Waiter::default())).await
    }

    pub(crate) async fn save_snapshot(&self, path: &Path, snapshot: Snapshot) -> io::Result<()> {
        let path = path.to_owned();
        self.disk.run(move |_| snapshot.save(&path)).await
    }

    /// The members to persist for rejoining after a restart.
    pub(crate) fn snapshot(&self) -> Snapshot {
        let (own, leaving, cluster) =
            self.with_core(|core, _| (core.id(), core.is_leaving(), core.cluster()));
        let members = self.members();
        let others = members
            .iter()
            .filter(|m| {
                m.addr != own.addr() && matches!(m.status, MemberStatus::Alive | MemberStatus::Failed)
            })
            .map(|m| Former { name: m.name.clone(), addr: m.addr });
        let mut snapshot = Snapshot::new(own.bump(), leaving, others.collect());
        snapshot.cluster = cluster.map(|id| id.to_string());
        snapshot
    }

    pub(crate) fn stats(&self) -> Vec<(&'static str, String)> {
        let members = self.members();
        let count = |s: MemberStatus| members.iter().filter(|m| m.status == s).count().to_string();
        let state = self.state.lock();
        let (broadcasts, updates) = state.core.backlog();
        vec![
            ("cluster_id", state.core.cluster().map(|id| id.to_string()).unwrap_or_default()),
            ("coordinate_resets", state.core.coordinate_resets().to_string()),
            ("encrypted", state.core.encrypts().to_string()),
            ("event_queue", broadcasts.to_string()),
            ("event_time", state.core.event_time().to_string()),
            ("failed", count(MemberStatus::Failed)),
            ("health_score", state.core.health_score().to_string()),
            ("intent_queue", updates.to_string()),
            ("left", count(MemberStatus::Left)),
            ("member_time", state.core.version().to_string()),
            ("members", members.len().to_string()),
            ("query_queue", "0".to_owned()),
            ("query_time", "1".to_owned()),
        ]
    }

    pub(crate) fn counters(&self) -> gossip::Counters {
        *self.state.lock().core.counters()
    }

    pub(crate) fn has_live_peers(&self) -> bool {
        self.state.lock().core.count(MemberStatus::Alive) > 1
    }

    pub(crate) fn pool(&self) -> Pool {
        self.config.pool
    }
}
