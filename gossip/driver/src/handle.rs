//! The handle that the agent holds.

use crate::{
    DriverConfig, ExchangeError, ForceLeaveError, JoinError, KeyringError, KeyringOp, KeyringResponse,
    Participation, PeekError, PoolKeysError, ResolveError, RetryJoin, RetryJoinError, SaveKeysError,
    SetTagsError, SharedPort, StartError, TargetError,
    driver::{Driver, Occasion, PACKETS_MAX, STREAM_LIMIT},
    files::{self, Snapshot},
    keyring, retry, target, tasks,
};
use bytes::Bytes;
use gossip::{Core, CoreConfig, Counters, EventTooLarge, Evidence, Key, Keyring, MemberEvent, UserEvent};
use parking_lot::Mutex;
use runtime::{Net, RngSeed, Tasks, WallClock};
use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};
use types::{
    Str,
    coordinate::Coordinate,
    member::{ClusterId, Member},
};

/// User events that wait for the agent.
const USER_EVENTS_MAX: usize = 1024;

/// The last sender that a pool has refused, for each reason.
#[derive(Clone, Copy, Default, Debug)]
pub struct Strangers {
    /// It lacks the pool's keys, or disagrees on whether to encrypt.
    pub other_key: Option<std::net::IpAddr>,
    /// It belongs to another cluster.
    pub other_cluster: Option<std::net::IpAddr>,
}

/// A running pool. Cloning shares it; it ends with the shutdown signal of the tasks it was started with.
#[derive(Clone)]
pub struct GossipHandle {
    driver: Arc<Driver>,
    former: Arc<[(Str, SocketAddr)]>,
    rejoin: Arc<[SocketAddr]>,
    user_events: Arc<Mutex<Option<mpsc::Receiver<UserEvent>>>>,
}

impl std::fmt::Debug for GossipHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("GossipHandle").field("local_addr", &self.driver.local_addr).finish_non_exhaustive()
    }
}

impl GossipHandle {
    /// Binds UDP and TCP at once, loads keys and former members, and starts to gossip.
    ///
    /// # Errors
    /// [`StartError`]; a port that was bound closes with the shutdown of `tasks`.
    pub async fn start(
        config: DriverConfig,
        net: Arc<dyn Net>,
        clock: Arc<dyn WallClock>,
        seed: RngSeed,
        tasks: Tasks,
    ) -> Result<(Self, mpsc::Receiver<MemberEvent>), StartError> {
        let port = SharedPort::bind(config.bind, config.allowed_cidrs.clone(), net, &tasks).await?;
        Self::start_on(&port, config, &*clock, seed, tasks)
    }

    /// Starts a pool on a port that others may share. The port's address and allowed sources apply, not those of `config`.
    ///
    /// # Errors
    /// [`StartError`]; the pool is not running then.
    pub fn start_on(
        port: &SharedPort,
        mut config: DriverConfig,
        clock: &dyn WallClock,
        seed: RngSeed,
        tasks: Tasks,
    ) -> Result<(Self, mpsc::Receiver<MemberEvent>), StartError> {
        let are_keys_saved = load_keys(&mut config)?;
        let local_addr = port.local_addr();
        let advertise = SocketAddr::new(
            if config.advertise.ip().is_unspecified() { local_addr.ip() } else { config.advertise.ip() },
            if config.advertise.port() == 0 { local_addr.port() } else { config.advertise.port() },
        );
        let former = config.snapshot_file.as_deref().map(Snapshot::load).unwrap_or_default();
        let (pool, name) = (config.pool.as_str(), &config.name);
        // Nonces come from this generator, and pools share keys: no two on a port may draw the same numbers.
        let mut rng = seed.fork(&match port.next_serial() {
            0 => format!("gossip {pool} {name}"),
            serial => format!("gossip {serial} {pool} {name}"),
        });
        let core_config = CoreConfig {
            name: config.name.clone(),
            addr: advertise,
            bump: clock.unix_ms().max(former.bump + 1),
            wall_clock: Duration::from_millis(clock.unix_ms()),
            label: Str::from(match &config.partition {
                None => format!("{pool}:{}", config.label),
                Some(partition) => format!("{pool}/{partition}:{}", config.label),
            }),
            tags: config.tags.clone(),
            timing: config.timing.clone(),
            keyring: config.keyring.take(),
            verify_incoming: config.verify_incoming,
            verify_outgoing: config.verify_outgoing,
            reconnect_timeout: config.reconnect_timeout,
            tombstone_timeout: config.tombstone_timeout,
            coordinates: config.coordinates,
        };
        let origin = Instant::now();
        let returns = !former.left || config.rejoin_after_leave;
        let mut rejoin = if returns { former.members.clone() } else { Vec::new() };
        let known = rejoin.iter().map(|m| (m.name.clone(), m.addr)).collect();
        // Everybody restarts with the same list; a random order spreads them over it.
        for i in (1..rejoin.len()).rev() {
            rejoin.swap(i, rand::RngExt::random_range(&mut rng, 0..=i));
        }
        let mut core = Core::new(core_config, Duration::ZERO, rng).map_err(StartError::Member)?;
        let (source, remembered) =
            (config.cluster.clone(), former.cluster.as_deref().and_then(ClusterId::parse));
        if let Some(cluster) = source.as_ref().and_then(|id| *id.borrow()) {
            core.set_cluster(Duration::ZERO, cluster);
        } else if let Some(cluster) = remembered.filter(|_| returns) {
            core.move_to(Duration::ZERO, cluster);
        }
        let (events, events_rx) = mpsc::channel(config.events_max.max(1));
        let (user_events, user_events_rx) = mpsc::channel(USER_EVENTS_MAX);
        let (packets, packets_rx) = mpsc::channel(PACKETS_MAX);
        let snapshot_file = config.snapshot_file.clone();
        let driver =
            Driver::new(config, port.clone(), tasks.clone(), core, origin, events, user_events, packets);
        let user_events = Arc::new(Mutex::new(Some(user_events_rx)));
        let handle = Self {
            driver: driver.clone(),
            former: known,
            rejoin: rejoin.iter().map(|m| m.addr).collect(),
            user_events,
        };
        if driver.config.participation == Participation::Observer {
            return Ok((handle, events_rx));
        }
        let (mut first, mut first_write) = (Snapshot::default(), Ok(()));
        if let Some(path) = &snapshot_file {
            // The bump must be on disk before anybody hears of it; whom we knew stays known until we know better.
            first = driver.snapshot();
            if !rejoin.is_empty() {
                first.members = former.members;
            }
            first_write = match first.save(path) {
                // The clock alone raises the bump, unless it was set back.
                Err(source) if !disk::is_unwritable(&source) => {
                    return Err(StartError::Write { path: path.clone(), source });
                }
                written => written,
            };
        }
        if !port.register(&driver) {
            return Err(StartError::Duplicate);
        }
        if let Some(socket) = port.socket() {
            tasks.spawn_critical("gossip send", tasks::send(driver.clone(), socket, packets_rx));
        }
        tasks.spawn_critical("gossip timers", tasks::tick(driver.clone()));
        if let Some(cluster) = source {
            tasks.spawn("gossip cluster", tasks::await_cluster(driver.clone(), cluster));
        }
        if let Some(path) = snapshot_file {
            tasks.spawn("gossip snapshot", tasks::persist(driver.clone(), path, first, first_write));
        }
        if let Some(path) = driver.config.keyring_file.clone() {
            tasks.spawn("gossip keyring", tasks::save_keys(driver.clone(), path));
        }
        tasks.spawn("gossip clone check", crate::clone::watch(driver.clone()));
        if !are_keys_saved {
            driver.keys_unsaved.notify_one();
        }
        if !rejoin.is_empty() && driver.config.participation == Participation::Member {
            tasks.spawn("gossip rejoin", tasks::rejoin(driver, rejoin));
        }
        Ok((handle, events_rx))
    }

    /// All members, self, failed and left ones included, sorted by name. It does not wait for the core.
    pub fn members(&self) -> Arc<Vec<Member>> {
        self.driver.members()
    }
    /// The servers among [`Self::members`]. It spares a search through all members for each change.
    pub fn servers(&self) -> Arc<Vec<Member>> {
        self.driver.servers()
    }
    /// Names and addresses of the members that the previous run knew, unless that run left the pool for good.
    pub fn former(&self) -> &[(Str, SocketAddr)] {
        &self.former
    }
    /// This member.
    pub fn local_member(&self) -> Member {
        self.driver.local_member()
    }
    /// Where UDP and TCP listen.
    pub fn local_addr(&self) -> SocketAddr {
        self.driver.local_addr
    }
    /// A number that grows with each change of [`Self::members`].
    pub fn member_changes(&self) -> watch::Receiver<u64> {
        self.driver.changes()
    }
    /// Whether events were dropped since this was last asked: then compare the member list with what you know.
    pub fn take_resync(&self) -> bool {
        self.driver.take_resync()
    }
    /// Joins through each target (`host`, `host:port`, `ip`, `[v6]:port`); answers how many worked. Joining oneself
    /// counts. Cancel safe: what was joined stays joined.
    ///
    /// # Errors
    /// [`JoinError`] when none did, with the reason of each.
    pub async fn join(&self, targets: &[String]) -> Result<usize, JoinError> {
        retry::join(&self.driver, targets, Occasion::Join).await
    }
    /// As [`Self::join`], for addresses that were learned and may have been reused since: no member moves to another cluster,
    /// and in the WAN pool a target `name/address` must still be in the datacenter of `name`.
    ///
    /// # Errors
    /// As [`Self::join`].
    pub async fn rejoin(&self, targets: &[String]) -> Result<usize, JoinError> {
        retry::join(&self.driver, targets, Occasion::Rejoin).await
    }
    /// The first reason why the last [`Self::join`] failed, if it did.
    pub fn join_failure(&self) -> Option<String> {
        self.driver.join_failure.lock().clone()
    }
    /// The last senders that were refused.
    pub fn strangers(&self) -> Strangers {
        *self.driver.strangers.lock()
    }
    /// Joins and tries again until one target works. Cancel safe.
    ///
    /// # Errors
    /// [`RetryJoinError`] after the last attempt that was allowed.
    pub async fn retry_join(&self, plan: RetryJoin) -> Result<usize, RetryJoinError> {
        plan.run(self.driver.pool(), self.driver.shutdown(), |_| self.join(&plan.targets)).await
    }
    /// Leaves gracefully: announces it, waits (bounded) until it has spread. Later calls return at once.
    pub async fn leave(&self) {
        let mut left = self.driver.left();
        self.driver.with_core(|core, now| core.leave(now));
        let timing = &self.driver.config.timing;
        let limit = timing.leave_propagate + timing.gossip_interval * 8 + Duration::from_secs(1);
        if !matches!(tokio::time::timeout(limit, left.wait_for(|left| *left)).await, Ok(Ok(_))) {
            tracing::warn!(
                cluster = self.driver.pool().as_str(),
                "leaving took too long, others may see a failure"
            );
        }
        if let Some(path) = &self.driver.config.snapshot_file {
            tasks::note_write(path, false, self.driver.save_snapshot(path, self.driver.snapshot()).await);
        }
    }
    /// Turns a failed member into one that left; with `prune` it is forgotten at once. A living member refutes it.
    ///
    /// # Errors
    /// [`ForceLeaveError`].
    pub async fn force_leave(&self, name: &str, prune: bool) -> Result<(), ForceLeaveError> {
        if self.driver.shutdown().is_triggered() {
            return Err(ForceLeaveError::Shutdown);
        }
        if self.driver.with_core(|core, now| core.force_leave(now, name, prune)) {
            Ok(())
        } else {
            Err(ForceLeaveError::UnknownMember(Str::new(name)))
        }
    }
    /// Replaces the tags of this member.
    ///
    /// # Errors
    /// [`SetTagsError`]; the old tags stay then.
    pub async fn set_tags(&self, tags: BTreeMap<Str, Str>) -> Result<(), SetTagsError> {
        if self.driver.shutdown().is_triggered() {
            return Err(SetTagsError::Shutdown);
        }
        self.driver.with_core(|core, _| core.set_tags(tags)).map_err(SetTagsError::TooLarge)
    }
    /// Asks every living member to do `op` with its keyring. `local_only` asks this one alone.
    ///
    /// # Errors
    /// [`KeyringError`] when nobody was asked; what members refuse is in the response.
    pub async fn keyring(&self, op: KeyringOp, local_only: bool) -> Result<KeyringResponse, KeyringError> {
        keyring::run(&self.driver, &op, local_only, &[]).await
    }
    /// As [`Self::keyring`] for all members, and for `others` that run this pool but may not have joined.
    ///
    /// # Errors
    /// As [`Self::keyring`].
    pub async fn keyring_including(
        &self,
        op: KeyringOp,
        others: &[Member],
    ) -> Result<KeyringResponse, KeyringError> {
        keyring::run(&self.driver, &op, false, others).await
    }
    /// This member's keys.
    pub fn keys(&self) -> Option<Keyring> {
        self.driver.with_core(|core, _| core.keyring().cloned())
    }
    /// Replaces this member's keys. It has no effect without encryption.
    ///
    /// # Errors
    /// The keyring file cannot be written; the new keys are in use nevertheless.
    pub async fn set_keys(&self, ring: Keyring) -> Result<(), SaveKeysError> {
        self.driver.set_keys(ring).await
    }
    /// Asks the server at `to`, through the default LAN pool, for its keys of the pool of `partition`.
    ///
    /// # Errors
    /// It does not answer, or has no such keys.
    pub async fn keys_of_pool(&self, to: SocketAddr, partition: &str) -> Result<Keyring, PoolKeysError> {
        let body = self.driver.exchange(to, &Core::pool_keys_request(partition), STREAM_LIMIT).await?;
        let answer =
            self.driver.with_core(|core, _| core.keyring_answered(&body)).map_err(ExchangeError::Message)?;
        let mut keys = answer.keys.iter().map(|key| Key::from_base64(key));
        let ring =
            keys.next().ok_or_else(|| PoolKeysError::NoKeys(answer.error.clone()))?.and_then(|primary| {
                let mut ring = Keyring::new(primary);
                keys.try_for_each(|key| ring.install(key?)).map(|()| ring)
            });
        ring.map_err(PoolKeysError::Key)
    }
    /// Returns the members that `target` knows, without joining. Earlier releases ignore `servers_only`.
    ///
    /// # Errors
    /// Why the last address of `target` did not answer.
    pub async fn peek(&self, target: &str, servers_only: bool) -> Result<Vec<Member>, PeekError> {
        let mut failure = PeekError::Resolve(ResolveError::new(target, TargetError::Empty));
        for to in target::resolve(target, self.local_addr().port()).await? {
            match self.driver.exchange(to, &Core::peek_request(servers_only), STREAM_LIMIT).await {
                Ok(body) => return Ok(Core::peek_answered(&body).map_err(ExchangeError::Message)?),
                Err(why) => failure = why.into(),
            }
        }
        Err(failure)
    }
    /// The partition whose pool this is; `None` for the default LAN pool and the WAN pool.
    pub fn partition(&self) -> Option<&str> {
        self.driver.config.partition.as_deref()
    }
    /// The members of the previous run, unless that run left the pool for good.
    pub fn rejoin_targets(&self) -> &[SocketAddr] {
        &self.rejoin
    }
    /// Whether packets are encrypted.
    pub fn encrypted(&self) -> bool {
        self.driver.with_core(|core, _| core.encrypts())
    }
    /// Tells all members, this one included; answers the Lamport time of the event.
    ///
    /// # Errors
    /// The event is too large.
    pub fn fire(&self, name: Str, payload: Bytes) -> Result<u64, EventTooLarge> {
        self.driver.with_core(|core, _| core.fire_event(name, payload))
    }
    /// The user events of this pool, for the first who asks.
    pub fn user_events(&self) -> Option<mpsc::Receiver<UserEvent>> {
        self.user_events.lock().take()
    }
    /// Where this member is in the network; `None` when coordinates are off.
    pub fn coordinate(&self) -> Option<Coordinate> {
        self.driver.with_core(|core, _| core.coordinate().copied())
    }
    /// The places of the living members that are known, by name.
    pub fn coordinates(&self) -> Vec<(Str, Coordinate)> {
        let members = self.driver.members();
        self.driver.with_core(|core, _| {
            let alive = members.iter().filter(|m| m.status == types::member::MemberStatus::Alive);
            alive.filter_map(|m| Some((m.name.clone(), *core.coordinate_of(m.addr)?))).collect()
        })
    }
    /// What `agent/self` shows under `serf_lan` or `serf_wan`.
    pub fn stats(&self) -> Vec<(&'static str, String)> {
        self.driver.stats()
    }
    /// See [`Core::failure_evidence`].
    pub fn failure_evidence(&self, name: &str) -> Option<Evidence> {
        self.driver.with_core(|core, _| core.failure_evidence(name))
    }
    /// See [`Core::challenge_failure`].
    pub fn challenge_failure(&self, name: &str) {
        self.driver.with_core(|core, _| core.challenge_failure(name));
    }
    /// Counts since start, for telemetry.
    pub fn counters(&self) -> Counters {
        self.driver.counters()
    }
}

/// The key file wins over the configured key; without one the configured key makes it. `false` if the disk has not taken it.
fn load_keys(config: &mut DriverConfig) -> Result<bool, StartError> {
    let Some(path) = config.keyring_file.clone() else { return Ok(true) };
    match files::load_keyring(&path) {
        Ok(Some(ring)) => {
            if config.keyring.as_ref().is_some_and(|given| !ring.keys().contains(given.primary())) {
                tracing::warn!(
                    cluster = config.pool.as_str(),
                    "keyring doesn't include key provided with -encrypt, using keyring"
                );
            }
            if config.keyring.is_none() {
                tracing::warn!(
                    cluster = config.pool.as_str(),
                    file = %path.display(),
                    "gossip is encrypted with a stored key, although `encrypt` is not set; to join agents without a key, delete this file and restart"
                );
            }
            config.keyring = Some(ring);
            Ok(true)
        }
        Ok(None) => match config
            .keyring
            .as_ref()
            .map(|ring| files::save_keyring(&path, ring, &disk::Waiter::default()))
        {
            Some(Err(source)) if disk::is_unwritable(&source) => Ok(false),
            Some(Err(source)) => Err(StartError::Write { path, source }),
            Some(Ok(())) | None => Ok(true),
        },
        Err(reason) => Err(StartError::Keyring { path, reason }),
    }
}
