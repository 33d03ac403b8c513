//! The simulated hosts, and starting and stopping their agents.

use crate::{
    check::{Journal, Mark},
    host::{self, Host, HostClock, PRIMARY, SECONDARY, SECRET, ip},
    net::{HostState, Net},
    shape::Shape,
};
use parking_lot::Mutex;
use praetor::{Agent, RaftStorage, World as Outside};
use raft::{RaftHandle, storage::MemFiles};
use rand::{Rng, RngExt};
use runtime::{RngSeed, Shutdown, Tasks};
use std::{net::IpAddr, sync::Arc, time::Duration};
use telemetry::{Level, LogConfig, Logs};
use tokio::{sync::RwLock, time::Instant};
use tracing_subscriber::layer::SubscriberExt;
use types::SecretToken;

/// Servers' states are compared at indexes that are multiples of this value.
const COMPARE_EVERY: u64 = 64;
pub const HOUR_MS: i64 = 3_600_000;

pub struct World {
    pub shape: Shape,
    pub net: Arc<Net>,
    pub journal: Journal,
    /// Read-locked by each workload operation. Taking the write lock pauses the workload.
    pub load: RwLock<()>,
    pub since: Instant,
    seed: u64,
    logs: Logs,
    hosts: Mutex<Vec<Host>>,
    starts: Mutex<u64>,
}

impl World {
    /// Creates a world with all hosts down. Logging lasts until the guard is dropped.
    pub fn new(seed: u64, shape: Shape) -> (Arc<Self>, Option<tracing::subscriber::DefaultGuard>) {
        let since = Instant::now();
        let show = std::env::var_os("PRAETOR_SIM_LOG").is_some();
        let config = LogConfig { level: Level::Info, json: false, stdout: show, file: None, syslog: None };
        let (logs, layer) = Logs::build(&config, HostClock::new(since)).expect("logs");
        let logging =
            show.then(|| tracing::subscriber::set_default(tracing_subscriber::registry().with(layer)));
        let (servers, secondary_servers) = (shape.servers, shape.secondary_servers);
        let world = Arc::new(Self {
            shape,
            net: Net::new(RngSeed::fixed(seed).fork("net")),
            journal: Journal::default(),
            load: RwLock::default(),
            since,
            seed,
            logs,
            hosts: Mutex::default(),
            starts: Mutex::new(0),
        });
        world.note(&format!("{:?}", world.shape));
        for (prefix, datacenter, count, expect) in [
            ("s", PRIMARY, servers, Some(servers)),
            ("c", PRIMARY, 2, None),
            ("t", SECONDARY, secondary_servers, Some(secondary_servers)),
        ] {
            for n in 1..=count {
                world.add(format!("{prefix}{n}"), datacenter, expect);
            }
        }
        (world, logging)
    }

    /// Adds a host without booting it. `expect` is the `bootstrap_expect` of a server, or `None` for a client.
    pub fn add(&self, name: String, datacenter: &'static str, expect: Option<usize>) -> usize {
        let mut hosts = self.hosts.lock();
        let at = hosts.len();
        hosts.push(Host::new(at, name, datacenter, expect, self.since));
        at
    }

    pub fn note(&self, text: &str) {
        self.journal.note(&format!("{:>8} ms {text}", self.since.elapsed().as_millis()));
        tracing::info!("==> {text}");
    }

    pub fn token(&self) -> SecretToken {
        if self.shape.has_acls { SecretToken::new(SECRET) } else { SecretToken::default() }
    }

    pub fn host<T>(&self, at: usize, act: impl FnOnce(&mut Host) -> T) -> T {
        act(&mut self.hosts.lock()[at])
    }

    pub fn find(&self, wanted: impl Fn(&Host) -> bool) -> Vec<usize> {
        self.hosts.lock().iter().enumerate().filter(|(_, host)| wanted(host)).map(|(at, _)| at).collect()
    }

    pub fn all(&self) -> Vec<usize> {
        self.find(|_| true)
    }

    pub fn servers(&self, datacenter: &str) -> Vec<usize> {
        self.find(|host| host.is_server && host.datacenter == datacenter)
    }

    pub fn datacenters(&self) -> &'static [&'static str] {
        if self.shape.secondary_servers > 0 { &[PRIMARY, SECONDARY] } else { &[PRIMARY] }
    }

    pub fn name(&self, at: usize) -> String {
        self.host(at, |host| host.name.clone())
    }

    pub fn ip(&self, at: usize) -> IpAddr {
        ip(self.host(at, |host| host.address_index))
    }

    pub fn disk(&self, at: usize) -> MemFiles {
        self.host(at, |host| host.files.clone())
    }

    pub fn agent(&self, at: usize) -> Option<Arc<Agent>> {
        self.host(at, |host| host.agent.clone())
    }

    /// Whether an agent's host still runs it. The object of a crashed agent still answers calls, which no real process does.
    pub fn is_running(&self, agent: &Agent) -> bool {
        self.hosts.lock().iter().any(|host| host.agent.as_deref().is_some_and(|own| std::ptr::eq(own, agent)))
    }

    pub fn raft(&self, at: usize) -> Option<RaftHandle> {
        self.agent(at)?.raft().cloned()
    }

    /// Returns the Raft handles of the running servers in `datacenter`, except servers that an outage recovery excluded.
    pub fn rafts(&self, datacenter: &str) -> Vec<RaftHandle> {
        let hosts = self.find(|host| host.datacenter == datacenter && !host.is_left_out);
        hosts.into_iter().filter_map(|at| self.raft(at)).collect()
    }

    pub fn leader(&self, datacenter: &str) -> Option<RaftHandle> {
        let leaders = self.rafts(datacenter).into_iter().filter(|raft| raft.status_now().is_leader());
        leaders.max_by_key(|raft| raft.status_now().term)
    }

    /// Starts a stopped host's agent. If the agent rejects corrupt files, its disk is wiped, as an operator would do.
    pub async fn start(self: &Arc<Self>, at: usize) {
        if let Err(error) = self.try_start(at).await {
            let disk = self.disk(at);
            let has_no_log = host::files_named(&disk, "wal").is_empty();
            self.note(&format!("{} does not start: {error}", self.name(at)));
            if disk.conditions().is_read_only || (disk.conditions().capacity.is_some() && has_no_log) {
                return;
            }
            if !self.host(at, |host| host.is_damaged || host.is_left_out) {
                return self.journal.fail(format!("{} does not start: {error}", self.name(at)));
            }
            self.journal.mark(Mark::StartRefused);
            self.lose_disk(at);
            Box::pin(self.start(at)).await;
        }
    }

    async fn try_start(self: &Arc<Self>, at: usize) -> Result<(), String> {
        let datacenter = self.host(at, |host| host.datacenter);
        let addresses = |datacenter, count| -> Vec<_> {
            self.servers(datacenter).into_iter().take(count).map(|at| self.ip(at).to_string()).collect()
        };
        let founders = if datacenter == PRIMARY { self.shape.servers } else { self.shape.secondary_servers };
        // The first server of a single-server datacenter gets the addresses of servers added later, so that it can rejoin after leaving.
        let listed = if founders == 1 && at == 0 { usize::MAX } else { founders };
        let (lan, wan) = (addresses(datacenter, listed), addresses(PRIMARY, self.shape.servers));
        let (address_index, settings, files, clock) = self.host(at, |host| {
            (
                host.address_index,
                host.settings(&self.shape, &lan, &wan),
                host.files.clone(),
                host.clock.clone(),
            )
        });
        // A restart ends file descriptor exhaustion.
        files.change(|disk| disk.lacks_descriptors = false);
        let mut rng = RngSeed::fixed(self.seed).fork(&format!("clock {}", self.starts.lock()));
        if self.shape.has_wrong_clocks && rng.random_bool(0.4) {
            let offset = if rng.random() { HOUR_MS } else { -HOUR_MS };
            self.note(&format!("{} boots with a clock that is off by {offset} ms", self.name(at)));
            clock.set_error(offset, 0.0);
        }
        self.note(&format!("start {}", self.name(at)));
        let shutdown = Shutdown::new();
        let agent = self.start_with(address_index, &settings, files, clock, shutdown.clone()).await?;
        let watchers = Tasks::new(Shutdown::new());
        if let Some(raft) = agent.raft().filter(|_| !self.host(at, |host| host.is_left_out)) {
            watchers.spawn("watch", self.clone().watch(at, raft.clone(), watchers.shutdown().clone()));
        }
        let (world, end) = (self.clone(), watchers.shutdown().clone());
        watchers.spawn("exit", async move {
            tokio::select! {
                biased;
                () = end.wait() => {}
                () = shutdown.wait() => world.exited(at),
            }
        });
        self.host(at, |host| (host.agent, host.watchers, host.is_damaged) = (Some(agent), watchers, false));
        Ok(())
    }

    /// Starts an agent with an arbitrary configuration at the address index `address_index`.
    pub async fn start_with(
        &self,
        address_index: usize,
        settings: &str,
        files: MemFiles,
        clock: Arc<HostClock>,
        shutdown: Shutdown,
    ) -> Result<Arc<Agent>, String> {
        let start = {
            let mut starts = self.starts.lock();
            *starts += 1;
            *starts
        };
        let storage = host::storage(&files, Duration::from_micros(100 + (start * 37) % 900));
        let outside = Outside {
            net: Arc::new(self.net.plug(ip(address_index), start)),
            clock,
            seed: RngSeed::fixed(self.seed.wrapping_mul(1000) + start),
            logs: self.logs.clone(),
            audit: None,
            raft_storage: Some(RaftStorage { storage, segment_bytes: 64 << 10 }),
            control: None,
            resources: Default::default(),
        };
        let config = host::configuration(address_index, &self.shape, settings);
        let reload = Box::new(|| Err("no files here".to_owned()));
        let started = Agent::start(config, outside, shutdown.clone(), reload).await;
        started.map_err(|error| {
            shutdown.trigger();
            self.net.unplug(ip(address_index), HostState::Gone);
            error.to_string()
        })
    }

    /// Handles a server that exited on its own. This fails the run unless a quorum recovery excluded the server, because no simulated fault
    /// should be fatal.
    fn exited(&self, at: usize) {
        if self.host(at, |host| host.is_left_out) {
            self.journal.mark(Mark::LeftOutServerExited);
        } else {
            self.journal.fail(format!("{} exited, with {:?}", self.name(at), self.disk(at).conditions()));
        }
        self.crash(at, HostState::Gone, &mut RngSeed::fixed(self.seed).fork("exit"));
    }

    async fn watch(self: Arc<Self>, at: usize, raft: RaftHandle, end: Shutdown) {
        let (name, datacenter) = self.host(at, |host| (host.name.clone(), host.datacenter));
        let (mut status, mut last) = (raft.status(), 0);
        // A follower this far behind the leader's snapshot cannot catch up from the retained log, so it must receive the snapshot.
        if self
            .leader(datacenter)
            .is_some_and(|leader| leader.status_now().snapshot > raft.status_now().last_log + 30)
        {
            self.journal.mark(Mark::NeededSnapshot);
        }
        loop {
            let now = status.borrow_and_update().clone();
            self.journal.status(datacenter, &name, &now, *raft.cluster_id().borrow());
            if now.is_leader() && self.disk(at).conditions().latency >= Duration::from_secs(1) {
                self.journal.mark(Mark::LeaderOnSlowDisk);
            }
            if !self.shape.keeps_expect && raft.cluster_id().borrow().is_some() {
                self.host(at, |host| host.expect = 0);
            }
            let state = raft.state();
            if state.index() != last {
                self.journal.check_state(datacenter, &name, &mut last, &state);
            }
            let next = (last.max(raft.status_now().applied) + 1).next_multiple_of(COMPARE_EVERY);
            tokio::select! {
                biased;
                () = end.wait() => return,
                changed = status.changed() => if changed.is_err() { return },
                applied = raft.wait_applied(next) => if !applied { return },
            }
        }
    }

    /// Replaces the disk of a host that is down.
    pub fn lose_disk(&self, at: usize) {
        self.note(&format!("{} gets an empty disk", self.name(at)));
        self.host(at, |host| {
            (host.files, host.is_damaged, host.is_left_out) = (MemFiles::new(), false, false);
            // Reset `bootstrap_expect = 1`, or the server could bootstrap a second cluster from its empty disk.
            host.expect = if host.expect == 1 { 0 } else { host.expect };
        });
    }

    /// Assigns a previously unused address to a stopped host.
    pub fn readdress(&self, at: usize) {
        self.host(at, |host| host.address_index += 20);
        self.note(&format!("{} moves to {}", self.name(at), self.ip(at)));
    }

    /// Takes a host off the network, and returns its agent for the caller to stop.
    pub fn unplug(&self, at: usize, how: HostState) -> Option<Arc<Agent>> {
        self.host(at, |host| {
            let agent = host.agent.take()?;
            self.net.unplug(ip(host.address_index), how);
            host.watchers.shutdown().trigger();
            Some(agent)
        })
    }

    /// Crashes a host. Unsynced writes are lost or torn.
    pub fn crash(&self, at: usize, how: HostState, rng: &mut impl Rng) {
        let Some(agent) = self.unplug(at, how) else { return };
        self.note(&format!(
            "crash {}{}",
            self.name(at),
            if how == HostState::Silent { " silently" } else { "" }
        ));
        self.host(at, |host| {
            let old = host.files.clone();
            host.files = old.crash(rng);
            old.change(|disk| disk.latency = Duration::ZERO);
            // Stop the remaining tasks, which can no longer reach the disk or the network.
            host.watchers.spawn("end", async move { agent.stop().await });
        });
    }

    /// Makes a host leave gracefully.
    pub async fn leave(&self, at: usize) {
        let Some(agent) = self.agent(at) else { return };
        self.note(&format!("leave {}", self.name(at)));
        agent.leave_gracefully().await;
        if let Some(agent) = self.unplug(at, HostState::Gone) {
            agent.stop().await;
        }
    }

    /// Stops a host's agent while the host is still connected.
    pub async fn stop(&self, at: usize) {
        let Some(agent) = self.agent(at) else { return };
        self.note(&format!("stop {}", self.name(at)));
        self.host(at, |host| host.watchers.shutdown().trigger());
        agent.stop().await;
        self.unplug(at, HostState::Gone);
    }

    /// Stops all agents.
    pub async fn end(&self) {
        for at in self.all() {
            self.disk(at).change(|disk| disk.latency = Duration::ZERO);
            if let Some(agent) = self.unplug(at, HostState::Gone) {
                agent.stop().await;
            }
        }
        self.logs.flush();
    }
}
