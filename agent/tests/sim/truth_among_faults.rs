//! Checks the invariants of `truth.rs` under the faults of `nemesis.rs`, reloads, and losses of single ports.
//!
//! No script says what works at which time, so each step observes it. A host is *connected* while a write through it succeeds, and
//! *reachable* while gossip can pass between it and most hosts, most servers and most voters.

use crate::{
    check::Mark,
    healing::heal,
    host::PRIMARY,
    nemesis::{Nemesis, Turns},
    net::HostState,
    truth::{
        DEATH_BOUND, Failure, SERVICE, STEP, TTL, deploy, holds_lock, is_listed, reload, report, take_lock,
    },
    world::World,
};
use catalog::Store;
use futures_util::future::join_all;
use praetor::Agent;
use rand::{RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use rpc::Writer as _;
use runtime::RngSeed;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use types::{
    Tenancy,
    command::{Command, KvOp},
    record::status,
};

const BUSY: Duration = Duration::from_secs(60);
/// How long a write or read may take to count as working.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an agent must be connected until the catalog has its failure: a request that the outage holds, and the pause before the next.
const RETRY_BOUND: Duration = Duration::from_secs(15);
/// How long a host must be reachable and connected until no earlier suspicion can take effect.
const SETTLE: Duration = Duration::from_secs(15);
/// The same until it is listed again. Gossip retries a failed member about every 30 s.
const RETURN_BOUND: Duration = Duration::from_secs(75);

/// How much longer a dead host may stay if the leader has forgotten it, as after a restart.
const FORGOTTEN_BOUND: Duration = Duration::from_secs(60);
/// From when the leader learns of such a host until it has marked it. It first gives it time to rejoin.
const RECALL_BOUND: Duration = Duration::from_secs(5);

/// For how long something has been true without interruption.
#[derive(Default)]
struct Streak(Option<Instant>);

impl Streak {
    fn observe(&mut self, is_true: bool) {
        self.0 = is_true.then(|| self.0.unwrap_or_else(Instant::now));
    }

    fn length(&self) -> Duration {
        self.0.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// How and when a client fails. It never recovers.
type Fate = Option<(Failure, Instant)>;

/// A client with its instance and its lock.
struct Subject {
    at: usize,
    fate: Fate,
    /// The run of its agent that was last seen.
    agent: Option<Arc<Agent>>,
    connected: Streak,
    /// It is reachable and connected.
    in_order: Streak,
    /// For how long the leader has been able to notice its death, at the normal rate of probes.
    watched: Option<Duration>,
    /// When the leader last did not list it as a member.
    forgotten_at: Option<Instant>,
    /// It had its instance listed and its lock, and has been reachable since.
    is_protected: bool,
}

async fn writes(world: &World, at: usize) -> bool {
    let Some(agent) = world.agent(at) else { return false };
    // A deletion needs no space.
    let probe = Command::Kv { tenancy: Tenancy::default(), op: KvOp::Delete { key: "probe".into() } };
    matches!(timeout(PROBE_TIMEOUT, agent.service().submit(None, &world.token(), probe)).await, Ok(Ok(_)))
}

/// The leader's state, if a quorum confirms it.
pub async fn current_state(world: &World) -> Option<Arc<Store>> {
    let leader = world.leader(PRIMARY)?;
    timeout(PROBE_TIMEOUT, leader.read_point()).await.ok()?.ok().map(|_| leader.state())
}

fn is_reachable(world: &World, at: usize) -> bool {
    let reaches_most = |hosts: Vec<usize>| {
        let reached = hosts.iter().filter(|other| world.net.passes_gossip(world.ip(at), world.ip(**other)));
        2 * reached.count() > hosts.len()
    };
    let is_leaving = world.host(at, |host| host.operator.try_lock().is_err());
    let voters = world.leader(PRIMARY).map(|leader| {
        let is_voter = |at: &usize| {
            leader.membership().get(world.host(*at, |host| host.id)).is_some_and(|server| server.voter)
        };
        world.servers(PRIMARY).into_iter().filter(is_voter).collect()
    });
    !is_leaving
        && reaches_most(world.all())
        && reaches_most(world.servers(PRIMARY))
        && voters.is_none_or(reaches_most)
}

/// The median factor by which the members have slowed their probes, because earlier ones failed.
fn probe_slowdown(world: &World) -> u32 {
    let stats =
        world.all().into_iter().filter_map(|at| world.agent(at)).flat_map(|agent| agent.gossip().stats());
    let scores = stats.filter(|(name, _)| *name == "health_score");
    let mut scores: Vec<u32> = scores.map(|(_, score)| score.parse().expect("a number")).collect();
    scores.sort_unstable();
    scores.get(scores.len() / 2).map_or(1, |score| score + 1)
}

fn is_same_run(a: Option<&Arc<Agent>>, b: Option<&Arc<Agent>>) -> bool {
    a.zip(b).is_some_and(|(a, b)| Arc::ptr_eq(a, b))
}

fn failure(fate: Fate) -> Option<Failure> {
    fate.filter(|(_, at)| Instant::now() >= *at).map(|(failure, _)| failure)
}

/// Does what the application on a host does. No other host, and no pause of the observer, delays it.
async fn application(world: &World, at: usize, fate: Fate, reloads: bool) {
    let (mut known, mut is_in_maintenance) = (world.agent(at), false);
    loop {
        sleep(STEP).await;
        let Some(agent) = world.agent(at) else { continue };
        let is_known = is_same_run(known.replace(agent.clone()).as_ref(), Some(&agent));
        if reloads || !is_known {
            reload(world, at).await;
        }
        is_in_maintenance &= is_known;
        if failure(fate) == Some(Failure::Maintenance) && !is_in_maintenance {
            is_in_maintenance =
                agent.local().service_maintenance(SERVICE, true, "", world.token()).await.is_ok();
        }
        match failure(fate) {
            _ if !is_same_run(world.agent(at).as_ref(), Some(&agent)) => {}
            None | Some(Failure::Maintenance) => report(world, at, status::PASSING).await,
            Some(Failure::FailingCheck) => report(world, at, status::CRITICAL).await,
            Some(Failure::Death | Failure::Silence) => {}
        }
    }
}

impl Subject {
    /// Observes the host's agent and its gossip.
    fn look(&mut self, world: &World) {
        let agent = world.agent(self.at);
        if !is_same_run(agent.as_ref(), self.agent.as_ref()) {
            self.connected.observe(false);
        } else if is_reachable(world, self.at) {
            return;
        }
        self.in_order.observe(false);
        (self.is_protected, self.agent) = (false, agent);
    }

    /// Observes whether a write through the host succeeds.
    async fn probe(&mut self, world: &World) {
        let is_connected = writes(world, self.at).await;
        self.connected.observe(is_connected);
        self.in_order.observe(is_connected);
    }

    /// Describes a broken invariant.
    fn violation(&self, state: &Store, name: &str) -> Option<&'static str> {
        let (is_listed, holds_lock) = (is_listed(state, name), holds_lock(state, name));
        let failed_for = self.fate.map_or(Duration::ZERO, |(_, at)| at.elapsed());
        let is_unheard = |bound| is_listed && self.connected.length().min(failed_for) > bound;
        let is_forgotten = self.forgotten_at.is_some_and(|at| at.elapsed() < RECALL_BOUND);
        let death_bound = DEATH_BOUND + if is_forgotten { FORGOTTEN_BOUND } else { Duration::ZERO };
        match failure(self.fate) {
            Some(Failure::Death) => (self.watched > Some(death_bound) && (is_listed || holds_lock))
                .then_some("is dead, but is listed or has its lock"),
            _ if self.is_protected && !holds_lock => Some("is reachable, but has lost its lock"),
            Some(Failure::Silence) => is_unheard(TTL + RETRY_BOUND).then_some("is silent, but is listed"),
            Some(_) => is_unheard(RETRY_BOUND).then_some("has failed, but is listed"),
            None if self.is_protected => {
                (!is_listed).then_some("is healthy and reachable, but is not listed")
            }
            None => {
                (!is_listed && self.in_order.length() > RETURN_BOUND).then_some("is back, but is not listed")
            }
        }
    }
}

/// Drops the gossip port of one host in one direction or both, or the connections from one host to a server.
async fn lose_ports(world: &World, mut rng: ChaCha8Rng, until: Instant) {
    while Instant::now() < until {
        sleep(Duration::from_millis(rng.random_range(0..20_000))).await;
        let (all, servers) = (world.all(), world.servers(PRIMARY));
        let [any, server] = [&all, &servers].map(|hosts| world.ip(*hosts.choose(&mut rng).expect("hosts")));
        let others = all.iter().map(|at| world.ip(*at)).filter(|other| *other != any);
        let kind = rng.random_range(0..4);
        world.note(&format!("loss of a port at {any}, of kind {kind}"));
        for other in others {
            match kind {
                0 => world.net.block_gossip(other, any),
                1 => world.net.block_gossip(any, other),
                2 => [(any, other), (other, any)].into_iter().for_each(|(a, b)| world.net.block_gossip(a, b)),
                _ if other == server => world.net.firewall(any, server),
                _ => {}
            }
        }
        sleep(Duration::from_millis(rng.random_range(0..30_000))).await;
        world.note("the ports are open");
        world.net.open_ports();
    }
}

/// Causes the faults of the world's shape, and checks every client until all of them have settled afterwards.
pub async fn observe(world: &Arc<World>, seed: RngSeed) {
    let mut rng = seed.fork("events");
    for n in 3..=5 {
        world.add(format!("c{n}"), PRIMARY, None);
    }
    heal(world).await;
    let clients = world.find(|host| !host.is_server);
    deploy(world, &clients).await;
    let (until, turns) = (Instant::now() + BUSY, Arc::<Turns>::default());
    let other =
        *[Failure::FailingCheck, Failure::Silence, Failure::Maintenance].choose(&mut rng).expect("some");
    let mut fates =
        [Failure::Death, other].map(|failure| (failure, until - BUSY.mul_f64(rng.random()))).into_iter();
    let subject = |&at: &usize| Subject {
        at,
        fate: fates.next(),
        agent: world.agent(at),
        connected: Streak::default(),
        in_order: Streak::default(),
        watched: None,
        forgotten_at: None,
        is_protected: true,
    };
    let mut subjects: Vec<_> = clients.iter().map(subject).collect();
    let (dying, dies_at) = (subjects[0].at, subjects[0].fate.expect("it dies").1);
    // No nemesis may start this host again.
    let _operator = world.host(dying, |host| host.operator.clone()).lock_owned().await;
    let (reloads, loses_ports) = (rng.random_bool(0.3), rng.random_bool(0.5));

    let faults = async {
        let nemesis = |n| Nemesis {
            world: world.clone(),
            turns: turns.clone(),
            rng: seed.fork(&format!("nemesis {n}")),
        };
        let ports = lose_ports(world, seed.fork("ports"), if loses_ports { until } else { Instant::now() });
        tokio::join!(biased; join_all((0..world.shape.nemeses).map(|n| nemesis(n).run(until))), ports);
        world.note("all faults end");
        world.net.heal();
        for at in world.all().into_iter().filter(|at| *at != dying) {
            world.disk(at).change(|disk| *disk = Default::default());
            if world.agent(at).is_none() {
                world.start(at).await;
            }
        }
        sleep(SETTLE + RETURN_BOUND).await;
    };
    let death = async {
        tokio::time::sleep_until(dies_at).await;
        world.crash(dying, HostState::Silent, &mut rng);
        std::future::pending::<()>().await;
    };
    let applications =
        join_all(subjects.iter().map(|subject| application(world, subject.at, subject.fate, reloads)));
    tokio::select! {
        biased;
        () = death => {}
        () = faults => {}
        _ = applications => {}
        () = watch(world, &mut subjects) => return,
    }
    if let Some(lost) = subjects.iter().find(|subject| subject.fate.is_none() && !subject.is_protected) {
        world.journal.fail(format!("{} has not recovered", world.name(lost.at)));
    }
}

/// Ends at the first failure of the run.
async fn watch(world: &World, subjects: &mut [Subject]) {
    let (mut observed, mut restores) = (Instant::now(), None);
    while world.journal.failures().is_empty() {
        sleep(STEP).await;
        subjects.iter_mut().for_each(|subject| subject.look(world));
        let Ok(_running) = world.load.try_read() else {
            for subject in subjects.iter_mut() {
                subject.connected.observe(false);
                subject.watched = None;
            }
            continue;
        };
        let leading = world.leader(PRIMARY).map(|leader| leader.id().0 as usize - 1);
        let commits = async { if let Some(at) = leading { writes(world, at).await } else { false } };
        let (commits, _) =
            tokio::join!(biased; commits, join_all(subjects.iter_mut().map(|subject| subject.probe(world))));
        // A restore may undo what was written since its backup.
        let restored = world.journal.marks().get(&Mark::Restored).copied();
        let is_restored = std::mem::replace(&mut restores, restored) != restored;
        if is_restored {
            subjects.iter_mut().for_each(|subject| subject.connected.observe(false));
        }
        // `truth.rs` has the bound for a leader without gossip.
        let is_watching = commits && !is_restored && leading.is_some_and(|at| is_reachable(world, at));
        let probed = std::mem::replace(&mut observed, Instant::now()).elapsed() / probe_slowdown(world);
        for subject in subjects.iter_mut() {
            subject.watched = (is_watching && failure(subject.fate) == Some(Failure::Death))
                .then(|| subject.watched.map_or(Duration::ZERO, |before| before + probed));
        }
        let members = leading.and_then(|at| world.agent(at)).map(|agent| agent.gossip().members());
        let Some(state) = current_state(world).await else { continue };
        for subject in subjects.iter_mut() {
            let name = world.name(subject.at);
            let is_member =
                members.iter().flat_map(|members| members.iter()).any(|member| member.name == name.as_str());
            if !is_member {
                subject.forgotten_at = Some(Instant::now());
            }
            subject.look(world);
            if let Some(violation) = subject.violation(&state, &name) {
                world.note(&format!("{:?}", subject.fate.map(|(failure, at)| (failure, at.elapsed()))));
                world.journal.fail(format!("{name} {violation}"));
            }
            let is_settled = subject.in_order.length() > SETTLE && is_listed(&state, &name);
            match (is_settled && !subject.is_protected, world.leader(PRIMARY)) {
                (true, _) if holds_lock(&state, &name) => subject.is_protected = true,
                (true, Some(leader)) => {
                    drop(timeout(PROBE_TIMEOUT, leader.propose(take_lock(world, &name))).await);
                }
                _ => {}
            }
        }
    }
}
