//! Fault injection. Several nemeses run concurrently, so their faults overlap.

use crate::{
    check::Mark,
    healing,
    host::{self, PRIMARY, files_named},
    live_damage,
    net::HostState,
    shape::Kind,
    world::{HOUR_MS, World},
};
use raft::{
    Server,
    storage::{Conditions, Files, MemFiles},
};
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Mutex, OwnedMutexGuard, RwLock},
    time::{Instant, sleep, timeout},
};
use types::command::{Command, CommandResponse};

/// The latency of a disk that does not respond.
const HUNG: Duration = Duration::from_secs(3600);
pub const PAUSE_MAX: Duration = Duration::from_secs(5);

/// Locks that prevent combinations of faults that no cluster could survive.
#[derive(Default)]
pub struct Turns {
    /// Read-locked by each fault, and write-locked by operator procedures that need a working network.
    faults: RwLock<()>,
    /// A lock that serializes faults that change the set of servers or destroy a server's data.
    topology: Mutex<()>,
    has_new_servers: AtomicBool,
}

pub struct Nemesis {
    pub world: Arc<World>,
    pub turns: Arc<Turns>,
    pub rng: ChaCha8Rng,
}

impl Nemesis {
    pub async fn run(mut self, until: Instant) {
        while Instant::now() < until {
            let kind = *self.world.shape.kinds.choose(&mut self.rng).expect("a shape has faults");
            let turns = self.turns.clone();
            match kind {
                Kind::Recovery => self.recovery().await,
                Kind::NewServers => self.new_servers().await,
                Kind::LiveDamage => {
                    let _turn = turns.faults.write().await;
                    live_damage::cause(&self.world, &mut self.rng).await;
                }
                _ => {
                    let _turn = turns.faults.read().await;
                    self.cause(kind).await;
                }
            }
            self.wait(1500).await;
        }
    }

    async fn wait(&mut self, max_ms: u64) {
        sleep(Duration::from_millis(self.rng.random_range(1..max_ms))).await;
    }

    fn pick(&mut self, hosts: &[usize]) -> usize {
        *hosts.choose(&mut self.rng).expect("hosts")
    }

    fn one_or_all(&mut self, hosts: Vec<usize>) -> Vec<usize> {
        if self.rng.random() { hosts } else { vec![self.pick(&hosts)] }
    }

    async fn cause(&mut self, kind: Kind) {
        let world = self.world.clone();
        let datacenter = *world.datacenters().choose(&mut self.rng).expect("a datacenter");
        let (all, servers) = (world.all(), world.servers(datacenter));
        let (any, server) = (self.pick(&all), self.pick(&servers));
        let leader = world.leader(datacenter);
        let leading = leader.as_ref().map_or(server, |raft| raft.id().0 as usize - 1);
        match kind {
            Kind::Crash => self.restart(&[any], 4000).await,
            Kind::CrashOfLeader => self.restart(&[leading], 4000).await,
            Kind::CrashOfServers => self.restart(&servers, 300).await,
            Kind::Leave => self.leave(any).await,
            Kind::Transfer => {
                if let Some(leader) = leader {
                    world.note("transfer leadership");
                    let _ = leader.transfer_leader(None).await;
                }
            }
            Kind::Isolation => {
                let is_one_way = self.rng.random_bool(0.2);
                let label = format!("cut {}{}", world.name(any), if is_one_way { " one way" } else { "" });
                self.cut(&label, |from, to| from == any || (to == any && !is_one_way)).await;
            }
            Kind::Split => {
                let side: Vec<bool> = all.iter().map(|_| self.rng.random()).collect();
                self.cut(&format!("split {side:?}"), |from, to| side.get(from) != side.get(to)).await;
            }
            Kind::CutPair => {
                let pair = [server, self.pick(&servers)];
                let label = format!("cut {:?}", pair.map(|at| world.name(at)));
                self.cut(&label, |from, to| pair.contains(&from) && pair.contains(&to)).await;
            }
            Kind::Loss => {
                let (loss, delay) = (self.rng.random_range(0.02..0.25), self.rng.random_range(3..60));
                world.note(&format!("loss of {loss:.2}, delay of {delay} ms"));
                world.net.weather(loss, delay);
                self.wait(5000).await;
                world.net.calm();
            }
            Kind::SlowLinks => {
                let (hosts, bits) = (self.one_or_all(all), self.rng.random_range(1_000_000..3_000_000));
                world.note(&format!("{bits} bit/s at {hosts:?}"));
                hosts.iter().for_each(|at| world.net.limit(world.ip(*at), Some(bits)));
                if self.ends().await {
                    hosts.iter().for_each(|at| world.net.limit(world.ip(*at), None));
                }
            }
            Kind::Pause => {
                // A paused host's timers keep running, but its network traffic and disk syncs are delayed without loss.
                world.note(&format!("pause {}", world.name(any)));
                world.net.pause(world.ip(any), true);
                self.hang(any, PAUSE_MAX.as_millis() as u64).await;
                world.net.pause(world.ip(any), false);
            }
            Kind::ClockStep => {
                let offset = *[0, 0, 0, HOUR_MS, -HOUR_MS, 5000].choose(&mut self.rng).expect("offsets");
                let drift = if self.rng.random() { self.rng.random_range(-0.05..0.05) } else { 0.0 };
                world.note(&format!(
                    "the clock of {} is off by {offset} ms, drifts by {drift:.3}",
                    world.name(any)
                ));
                world.host(any, |host| host.clock.set_error(offset, drift));
            }
            Kind::SlowDisks => {
                let (hosts, latency) = (self.one_or_all(servers), self.rng.random_range(50..=2000));
                self.change(&hosts, |disk| disk.latency = Duration::from_millis(latency));
                if self.ends().await {
                    self.change(&hosts, |disk| disk.latency = Duration::ZERO);
                }
            }
            Kind::HungDisk => self.hang(if any.is_multiple_of(2) { leading } else { server }, 20_000).await,
            Kind::FullDisks => {
                let (hosts, free) = (self.one_or_all(servers), self.rng.random_range(0..4) * 50_000);
                world.note(&format!("{free} bytes are free on {hosts:?}"));
                hosts.iter().for_each(|at| world.disk(*at).limit_space(free));
                self.wait(15_000).await;
                self.change(&hosts, |disk| disk.capacity = None);
            }
            Kind::ReadOnlyDisk => {
                self.change(&[server], |disk| disk.is_read_only = true);
                self.wait(8000).await;
                self.change(&[server], |disk| disk.is_read_only = false);
            }
            Kind::NoDescriptors => {
                let hosts = self.one_or_all(servers);
                self.change(&hosts, |disk| disk.lacks_descriptors = true);
                hosts.iter().for_each(|at| world.net.exhaust(world.ip(*at), true));
                self.wait(8000).await;
                self.change(&hosts, |disk| disk.lacks_descriptors = false);
                hosts.iter().for_each(|at| world.net.exhaust(world.ip(*at), false));
            }
            Kind::Damage => self.damage(datacenter, server).await,
            Kind::Restore => restore(&world).await,
            Kind::Recovery | Kind::NewServers | Kind::LiveDamage => unreachable!("they take their own turns"),
        }
    }

    /// Waits for a random time, then decides at random whether to end a slow disk or slow link fault.
    async fn ends(&mut self) -> bool {
        self.wait(8000).await;
        self.rng.random_bool(0.3)
    }

    fn change(&self, hosts: &[usize], change: impl Fn(&mut Conditions)) {
        for &at in hosts {
            let disk = self.world.disk(at);
            disk.change(&change);
            self.world.note(&format!("{} has {:?}", self.world.name(at), disk.conditions()));
        }
    }

    async fn hang(&mut self, at: usize, max_ms: u64) {
        let before = self.world.disk(at).conditions().latency;
        self.change(&[at], |disk| disk.latency = HUNG);
        let led = self.world.raft(at).filter(|raft| raft.status_now().is_leader());
        self.wait(max_ms).await;
        if led.is_some_and(|raft| raft.status_now().leader.is_some_and(|(id, _)| id != raft.id())) {
            self.world.journal.mark(Mark::HungLeaderReplaced);
        }
        self.change(&[at], |disk| disk.latency = if before == HUNG { Duration::ZERO } else { before });
    }

    async fn cut(&mut self, label: &str, is_cut: impl Fn(usize, usize) -> bool) {
        let (world, all) = (self.world.clone(), self.world.all());
        let pairs = all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to)));
        let links: Vec<_> = pairs
            .filter(|(a, b)| a != b && is_cut(*a, *b))
            .map(|(a, b)| (world.ip(a), world.ip(b)))
            .collect();
        world.note(label);
        world.net.cut(&links);
        self.wait(6000).await;
        world.note(&format!("end of {label}"));
        world.net.mend(&links);
    }

    fn operate(&self, at: usize) -> Option<OwnedMutexGuard<()>> {
        self.world.host(at, |host| host.operator.clone().try_lock_owned().ok())
    }

    async fn restart(&mut self, hosts: &[usize], max_ms: u64) {
        let hosts: Vec<_> = hosts.iter().filter_map(|at| Some((*at, self.operate(*at)?))).collect();
        let how = if self.rng.random() { HostState::Silent } else { HostState::Gone };
        hosts.iter().for_each(|(at, _)| self.world.crash(*at, how, &mut self.rng));
        for (at, _operator) in hosts {
            self.wait(max_ms).await;
            self.world.start(at).await;
        }
    }

    async fn leave(&mut self, at: usize) {
        let turns = self.turns.clone();
        let (Ok(_topology), Some(_operator)) = (turns.topology.try_lock(), self.operate(at)) else { return };
        self.world.leave(at).await;
        self.wait(3000).await;
        self.world.start(at).await;
    }

    /// Corrupts one server's files while those of all other servers are intact.
    async fn damage(&mut self, datacenter: &str, at: usize) {
        let (world, turns) = (self.world.clone(), self.turns.clone());
        let (Ok(_topology), Some(_operator)) = (turns.topology.try_lock(), self.operate(at)) else { return };
        if world.servers(datacenter).len() < 3 || !healing::all_vote(&world, datacenter) {
            return;
        }
        world.crash(at, HostState::Gone, &mut self.rng);
        let disk = world.disk(at);
        let conditions = disk.conditions();
        disk.change(|disk| *disk = Conditions::default());
        let lost_log = self.damage_files(&disk);
        disk.change(|disk| *disk = conditions);
        world.host(at, |host| host.is_damaged = true);
        self.wait(3000).await;
        world.start(at).await;
        if lost_log && let Some(raft) = world.raft(at) {
            world.journal.mark(Mark::StartedWithoutLog);
            if raft.is_complete() {
                world
                    .journal
                    .fail(format!("{} may vote, although it has lost part of its log", world.name(at)));
            }
        }
    }

    /// Corrupts files, and returns whether the log's tail was lost. Never alters the last frame, which would look like a torn write.
    fn damage_files(&mut self, disk: &MemFiles) -> bool {
        let all = disk.paths();
        let segments = files_named(disk, "wal");
        let Some((last, sealed)) = segments.split_last() else { return false };
        let any = all.choose(&mut self.rng).expect("files");
        let removed = match self.rng.random_range(0..6) {
            0 => all.clone(),
            1 => segments.clone(),
            2 => vec![last.clone()],
            3 => vec![any.clone()],
            4 => {
                let mut bytes = disk.bytes(last).expect("listed");
                bytes.truncate(bytes.len() / 2);
                self.world.note(&format!("{} is cut to {} bytes", last.display(), bytes.len()));
                disk.set_bytes(last, bytes);
                return true;
            }
            _ => {
                if let Some(path) = [sealed, &files_named(disk, "snap")].concat().choose(&mut self.rng) {
                    let mut bytes = disk.bytes(path).expect("listed");
                    let at = (self.rng.random::<f64>() * bytes.len() as f64) as usize;
                    bytes[at] ^= 0x10;
                    self.world.note(&format!("a bit of {} flips", path.display()));
                    disk.set_bytes(path, bytes);
                }
                return false;
            }
        };
        self.world.note(&format!("{removed:?} are deleted"));
        for path in &removed {
            disk.remove(path)
                .and_then(|()| disk.sync_dir(path.parent().expect("a directory")))
                .expect("a working disk");
        }
        removed.contains(last)
    }

    /// Recovers a single-server cluster from the newest log, as with `peers.json`. Then the other servers restart with their old
    /// data.
    async fn recovery(&mut self) {
        let (world, turns) = (self.world.clone(), self.turns.clone());
        let _turn = turns.faults.write().await;
        let Ok(_topology) = turns.topology.try_lock() else { return };
        let servers = world.servers(PRIMARY);
        if servers.len() < 3 || !healing::all_vote(&world, PRIMARY) {
            return;
        }
        let mut stopped = Vec::new();
        for (at, agent) in
            servers.iter().map(|at| (*at, world.unplug(*at, HostState::Gone))).collect::<Vec<_>>()
        {
            let agent = agent.expect("all vote");
            let status = agent.raft().expect("a server").status_now();
            stopped.push(((status.last_log_term, status.last_log), at, status.membership));
            agent.stop().await;
        }
        let (_, kept, members) = stopped.into_iter().max_by_key(|(log, ..)| *log).expect("servers");
        world.note(&format!("recovery of {} alone", world.name(kept)));
        let id = world.host(kept, |host| host.id);
        let alone = Server { voter: true, ..members.get(id).expect("a member").clone() };
        if let Err(error) =
            raft::recovery::rewrite(id, &host::storage(&world.disk(kept), Duration::ZERO), &[alone])
        {
            return world.journal.fail(format!("the recovery failed: {error}"));
        }
        let others: Vec<_> = servers.into_iter().filter(|at| *at != kept).collect();
        others.iter().for_each(|at| world.host(*at, |host| host.is_left_out = true));
        world.start(kept).await;
        let Some(raft) = world.raft(kept) else { return };
        if timeout(Duration::from_secs(60), raft.cluster_id().wait_for(Option::is_some)).await.is_err() {
            world.journal.fail("the recovered server does not lead".into());
        }
        world.journal.mark(Mark::Recovered);
        for &at in &others {
            world.start(at).await;
        }
        sleep(Duration::from_secs(3)).await;
        self.wait(5000).await;
        for &at in &others {
            world.crash(at, HostState::Gone, &mut self.rng);
            world.lose_disk(at);
            // Disable `bootstrap_expect`, or these servers could bootstrap a new cluster while the recovered server is down.
            world.host(at, |host| host.expect = 0);
            world.start(at).await;
        }
    }

    /// Adds servers with empty disks and an arbitrary `bootstrap_expect`, at most once per run.
    async fn new_servers(&mut self) {
        let (world, turns) = (self.world.clone(), self.turns.clone());
        let expect = *[0, 1, 2, 2, 3, 3].choose(&mut self.rng).expect("values");
        // Run no other fault alongside `bootstrap_expect = 1`, because such a server bootstraps a new cluster if it cannot reach the
        // existing one.
        let _exclusive = if expect == 1 { Some(turns.faults.write().await) } else { None };
        let _shared = if expect == 1 { None } else { Some(turns.faults.read().await) };
        let Ok(_topology) = turns.topology.try_lock() else { return };
        // A leader started with `bootstrap` refuses to add another server started with `bootstrap`, so avoid that combination.
        let has_bootstrap = world.shape.servers == 1;
        if !healing::all_vote(&world, PRIMARY)
            || (expect == 1 && has_bootstrap)
            || turns.has_new_servers.swap(true, Ordering::Relaxed)
        {
            return;
        }
        world.note(&format!("new servers with bootstrap_expect = {expect}"));
        world.journal.mark(Mark::NewServers);
        for n in 1..=expect.max(1) {
            let at = world.add(format!("n{n}"), PRIMARY, Some(expect));
            let _operator = self.operate(at);
            world.start(at).await;
            world.host(at, |host| host.expect = 0);
        }
        self.wait(5000).await;
    }
}

/// Backs up the primary datacenter and restores it while the workload is paused, so no acknowledged write may be lost.
pub async fn restore(world: &World) {
    let Ok(_paused) = timeout(Duration::from_secs(3), world.load.write()).await else { return };
    let Some(leader) = world.leader(PRIMARY) else { return };
    if leader.read_point().await.is_err() {
        return;
    }
    restore_from(world, &leader, (*leader.state()).clone()).await;
}

/// Replaces the state of `leader`'s datacenter with `backup`.
pub async fn restore_from(world: &World, leader: &raft::RaftHandle, backup: catalog::Store) {
    world.note("restore");
    let id = types::Str::from(format!("restore {}", world.since.elapsed().as_millis()));
    let mut chunks = 0;
    for data in catalog::snapshot::Writer::new(backup).collect::<Vec<_>>() {
        if leader
            .propose(Command::RestoreChunk { id: id.clone(), at: chunks, data: data.into() })
            .await
            .is_err()
        {
            return;
        }
        chunks += 1;
    }
    if let Ok((_, CommandResponse::Ok)) = leader.propose(Command::RestoreCommit { id, chunks }).await {
        world.journal.mark(Mark::Restored);
    }
}
