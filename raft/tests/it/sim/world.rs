//! The simulated servers, clients and faults.

pub mod catching_up;
pub mod transfers;

use super::{
    check::{Done, Event, Journal, REGISTER, StateObserver, get},
    net::{Interface, Net},
};
use parking_lot::Mutex;
use raft::{
    Peer, RaftConfig, RaftHandle, ServerId,
    storage::{Driver, MemFiles, Storage},
};
use rand::{Rng, RngExt};
use runtime::{RngSeed, Shutdown, Tasks, TestClock};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use types::{
    RequestError, Str, Tenancy,
    command::{Command, KvOp},
};

const CATCH_UP_BYTES: u64 = 1 << 20;

struct Server {
    id: ServerId,
    files: MemFiles,
    /// `None` while the server is powered off.
    handle: Option<RaftHandle>,
    tasks: Tasks,
}

struct World {
    seed: u64,
    net: Arc<Net>,
    journal: Arc<Journal>,
    clock: Arc<TestClock>,
    servers: Mutex<Vec<Server>>,
    epochs: Mutex<u64>,
}

fn peer(id: ServerId) -> Peer {
    Peer { name: format!("s{}", id.0).into(), addr: ([127, 0, 0, id.0 as u8], 8300).into() }
}

fn set(key: &str, value: &str) -> Command {
    let op = KvOp::Set { key: Str::new(key), value: value.to_owned().into(), flags: 0 };
    Command::Kv { tenancy: Tenancy::default(), op }
}

impl World {
    /// `n` servers that are ready to bootstrap.
    async fn started(seed: u64, n: u128) -> Arc<Self> {
        let servers = (1..=n)
            .map(|i| Server {
                id: ServerId(i),
                files: MemFiles::new(),
                handle: None,
                tasks: Tasks::new(Shutdown::new()),
            })
            .collect();
        let world = Arc::new(Self {
            seed,
            net: Net::new(RngSeed::fixed(seed).fork("net")),
            journal: Arc::default(),
            clock: Arc::new(TestClock::at(1_700_000_000_000)),
            servers: Mutex::new(servers),
            epochs: Mutex::new(0),
        });
        for at in 0..n as usize {
            world.start(at).await;
        }
        for h in world.up() {
            assert!(h.agree_to_bootstrap(), "nobody has bootstrapped yet");
        }
        world
    }

    fn everyone(&self) -> BTreeMap<ServerId, Peer> {
        self.ids().into_iter().map(|id| (id, peer(id))).collect()
    }

    async fn start(&self, at: usize) {
        let (id, files) = {
            let servers = self.servers.lock();
            (servers[at].id, servers[at].files.clone())
        };
        let epoch = {
            let mut epochs = self.epochs.lock();
            *epochs += 1;
            *epochs
        };
        let mut config = RaftConfig::new(id, peer(id), None);
        config.multiplier = 1;
        config.snapshot_threshold = 40;
        config.snapshot_interval = Duration::from_millis(200);
        config.trailing_logs = 16;
        config.catch_up_bytes = CATCH_UP_BYTES;
        config.segment_bytes = 64 << 10;
        config.cache_bytes = 2 << 10;
        config.propose_limit = Duration::from_secs(2);
        config.read_limit = Duration::from_secs(2);
        let delay = Duration::from_micros(100 + (epoch * 37) % 900);
        let storage =
            Storage { files: Arc::new(files), dir: "/raft".into(), driver: Driver::Simulated { delay } };
        let tasks = Tasks::new(Shutdown::new());
        let card = Arc::new(Interface { net: self.net.clone(), me: id, epoch });
        let ear = Arc::new(StateObserver { journal: self.journal.clone(), id, last: Mutex::new(0) });
        let seed = RngSeed::fixed(self.seed.wrapping_mul(1000) + epoch);
        match RaftHandle::start_on(config, storage, card, ear, self.clock.clone(), seed, tasks.clone()).await
        {
            Ok(handle) => {
                self.net.plug(id, epoch, handle.clone(), tasks.clone());
                let (journal, mut status) = (self.journal.clone(), handle.status());
                tasks.spawn("watch", async move {
                    loop {
                        journal.status(id, &status.borrow_and_update().clone());
                        if status.changed().await.is_err() {
                            return;
                        }
                    }
                });
                let mut servers = self.servers.lock();
                servers[at].handle = Some(handle);
                servers[at].tasks = tasks;
            }
            Err(e) => self.journal.fail(format!("{id} does not start: {e}")),
        }
    }

    fn crash(&self, at: usize, rng: &mut impl RngExt) {
        let mut servers = self.servers.lock();
        let server = &mut servers[at];
        if let Some(handle) = server.handle.take() {
            self.net.unplug(server.id);
            server.files = server.files.crash(rng);
            // Stop the remaining tasks, which can no longer reach the disk or the network.
            server.tasks.spawn("end", async move { handle.shutdown().await });
        }
    }

    /// Wipes a server's disk and keeps its ID. Skipped while another server is catching up, because acknowledged writes cannot
    /// survive the loss of a majority's disks.
    fn lose_disk(&self, at: usize, rng: &mut impl RngExt) {
        if self.up().len() == self.ids().len() && self.up().iter().all(RaftHandle::is_complete) {
            self.crash(at, rng);
            self.servers.lock()[at].files = MemFiles::new();
            self.journal.disk_lost();
        }
    }

    fn handle(&self, at: usize) -> Option<RaftHandle> {
        self.servers.lock()[at].handle.clone()
    }
    fn up(&self) -> Vec<RaftHandle> {
        self.servers.lock().iter().filter_map(|s| s.handle.clone()).collect()
    }
    fn ids(&self) -> Vec<ServerId> {
        self.servers.lock().iter().map(|s| s.id).collect()
    }
    fn leader(&self) -> Option<RaftHandle> {
        self.up().into_iter().filter(|h| h.status_now().is_leader()).max_by_key(|h| h.status_now().term)
    }
}

async fn client(world: Arc<World>, number: usize, mut rng: impl Rng, until: Instant) {
    let mut seq = 0;
    while Instant::now() < until {
        sleep(Duration::from_millis(rng.random_range(5..60))).await;
        let n = world.ids().len();
        let at = rng.random_range(0..n);
        let start = Instant::now();
        if rng.random_bool(0.6) {
            // Send most requests to the leader, so that enough writes are acknowledged.
            let handle = if rng.random_bool(0.8) { world.leader() } else { world.handle(at) };
            let Some(handle) = handle else { continue };
            seq += 1;
            let name = format!("w/{number}/{seq}");
            let command = Command::Batch(vec![set(&name, "x"), set(REGISTER, &name)]);
            let index = match handle.propose(command).await {
                Ok((index, _)) => Some(index),
                Err(RequestError::Unknown) => None,
                Err(_) => continue,
            };
            world.journal.event(Event { start, end: Instant::now(), done: Done::Write { name, index } });
        } else if let Some(handle) = world.handle(at)
            && let Ok(index) = handle.read_point().await
        {
            let state = handle.state();
            if state.index() > index + 1_000_000 {
                world.journal.fail("nonsense".into());
            }
            if let Some((_, index, value)) = get(&state, REGISTER) {
                world.journal.event(Event { start, end: Instant::now(), done: Done::Read { index, value } });
            }
        }
    }
}

async fn inject_faults(world: &Arc<World>, rng: &mut impl RngExt) {
    let n = world.ids().len();
    let at = rng.random_range(0..n);
    match rng.random_range(0..14) {
        0..=2 => {
            world.crash(at, rng);
            sleep(Duration::from_millis(rng.random_range(1..900))).await;
            world.start(at).await;
        }
        3 => {
            // Crash all servers simultaneously.
            (0..n).for_each(|at| world.crash(at, rng));
            for at in 0..n {
                world.start(at).await;
            }
        }
        4 | 5 => {
            let ids = world.ids();
            for other in ids.iter().filter(|o| **o != ids[at]) {
                world.net.cut(ids[at], *other);
                if rng.random_bool(0.8) {
                    world.net.cut(*other, ids[at]);
                }
            }
            if let Some(h) = world.up().first() {
                h.hint_unreachable(ids[at]);
            }
            sleep(Duration::from_millis(rng.random_range(100..1500))).await;
            world.net.heal();
        }
        6 => {
            world.net.weather(rng.random_range(0.02..0.25), rng.random_range(3..60));
            sleep(Duration::from_millis(rng.random_range(100..1500))).await;
            world.net.heal();
        }
        7 => {
            if let Some(h) = world.leader() {
                let _ = h.transfer_leader(None).await;
            }
        }
        8 => {
            if let Some(h) = world.handle(at) {
                let _ = timeout(Duration::from_secs(1), h.trigger_snapshot()).await;
            }
        }
        9 => {
            // Remove a server, and add it back as a non-voter first.
            if let Some(h) = world.leader() {
                let id = world.ids()[at];
                if h.remove(id).await == Err(raft::AdminError::NotLeader)
                    && let Some(next) = world.leader()
                {
                    let _ = next.remove(id).await;
                }
                sleep(Duration::from_millis(rng.random_range(10..500))).await;
                if let Some(h) = world.leader() {
                    let _ = h.add_learner(id, peer(id)).await;
                    let _ = h.promote(id).await;
                }
            }
        }
        10 => {
            if let Some(h) = world.leader() {
                let id = h.id();
                for h in world.up() {
                    h.hint_unreachable(id);
                }
            }
        }
        11 | 12 => {
            world.lose_disk(at, rng);
            sleep(Duration::from_millis(rng.random_range(1..900))).await;
            if world.handle(at).is_none() {
                world.start(at).await;
            }
        }
        _ => sleep(Duration::from_millis(rng.random_range(50..400))).await,
    }
}

/// After all faults have ended, a write must succeed and every server must get it.
async fn recover(world: &Arc<World>) {
    world.net.heal();
    let n = world.ids().len();
    for at in 0..n {
        if world.handle(at).is_none() {
            world.start(at).await;
        }
    }
    let healed = timeout(Duration::from_secs(20), async {
        loop {
            if let Some(h) = world.leader() {
                for id in world.ids() {
                    // Restore any removed server as a voter.
                    if !h.membership().get(id).is_some_and(|s| s.voter) {
                        let _ = h.add_learner(id, peer(id)).await;
                        let _ = h.promote(id).await;
                    }
                }
                if let Ok((index, _)) = h.propose(set("end", "x")).await {
                    for h in world.up() {
                        h.wait_applied(index).await;
                    }
                    let is_whole = |h: &RaftHandle| h.is_complete() && h.membership().voters().count() == n;
                    if world.up().iter().all(is_whole) {
                        return;
                    }
                }
            }
            sleep(Duration::from_millis(50)).await;
        }
    });
    if healed.await.is_err() {
        let states: Vec<String> = world.up().iter().map(|h| format!("{:?}", h.status_now())).collect();
        world.journal.fail(format!("did not heal: {}", states.join("\n    ")));
    }
}

/// Runs the simulation for one seed. Returns the failed checks and the number of disks that were wiped.
pub async fn history(seed: u64) -> (Vec<String>, usize) {
    let root = RngSeed::fixed(seed);
    let mut rng = root.fork("events");
    let n = if rng.random_bool(0.25) { 5 } else { 3 };
    let world = World::started(seed, n).await;
    let everyone = world.everyone();
    // Several servers may bootstrap with the same membership. One that already knows the cluster rejects the call.
    for at in 0..rng.random_range(1..=n as usize) {
        if let Some(h) = world.handle(at) {
            let _ = h.bootstrap(everyone.clone()).await;
        }
    }
    let clients = Tasks::new(Shutdown::new());
    let until = Instant::now() + Duration::from_secs(8);
    for number in 0..4 {
        let rng = root.fork(&format!("client {number}"));
        clients.spawn("client", client(world.clone(), number, rng, until));
    }
    sleep(Duration::from_secs(1)).await;
    while Instant::now() < until {
        inject_faults(&world, &mut rng).await;
        sleep(Duration::from_millis(rng.random_range(0..500))).await;
    }
    recover(&world).await;
    clients.join(Duration::from_secs(10)).await;
    match world.leader() {
        Some(h) => world.journal.verify(&h.state()),
        None => world.journal.fail("no leader at the end".into()),
    }
    if world.journal.count() < 50 {
        world.journal.fail(format!("only {} operations succeeded", world.journal.count()));
    }
    for h in world.up() {
        if h.bootstrap(everyone.clone()).await.is_ok() {
            world.journal.fail("a member bootstrapped a second cluster".into());
        }
        h.shutdown().await;
    }
    (world.journal.failures(), world.journal.disks_lost())
}

/// Delays log entries on their way to a follower. They arrive after the follower has lost its disk and the leader has taken a snapshot.
pub async fn late_entries_after_a_snapshot() -> Vec<String> {
    let world = World::started(1, 3).await;
    world.up()[0].bootstrap(world.everyone()).await.unwrap();
    recover(&world).await;
    let leader = world.leader().unwrap();
    let at = world.ids().iter().position(|id| *id != leader.id()).unwrap();
    let (delay, begun) = (Duration::from_millis(1900), Instant::now());
    world.net.delay_next(world.ids()[at], 1000, delay);
    leader.propose(set("late", &"x".repeat(1000))).await.unwrap();
    for n in 0..30 {
        leader.propose(set("filler", &n.to_string())).await.unwrap();
    }
    leader.trigger_snapshot().await.unwrap();
    world.lose_disk(at, &mut RngSeed::fixed(1).fork("disk"));
    world.start(at).await;
    let follower = world.handle(at).unwrap();
    let installed =
        tokio::time::timeout_at(begun + delay * 2, follower.wait_applied(leader.status_now().snapshot));
    installed.await.expect("the snapshot follows the late entries");
    recover(&world).await;
    assert_eq!(world.journal.disks_lost(), 1);
    world.journal.failures()
}
