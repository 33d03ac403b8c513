//! Checks the invariants of `truth.rs` under the faults of `nemesis.rs`, reloads, and losses of single ports.
//!
//! No script says what works at which time, so each step observes it. A host is *connected* while a write through it succeeds, and
//! *reachable* while gossip can pass between it and most hosts, as well as most servers.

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
use rand::{Rng, seq::IndexedRandom};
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

/// A client with its instance and its lock.
struct Subject {
    at: usize,
    /// How and when it fails. It never recovers.
    fate: Option<(Failure, Instant)>,
    has_failed: bool,
    /// The run of its agent that has the instance.
    agent: Option<Arc<Agent>>,
    connected: Streak,
    /// It is reachable and connected.
    in_order: Streak,
    /// It had its instance listed and its lock, and has been reachable since.
    is_protected: bool,
}

async fn writes(world: &World, at: usize) -> bool {
    let Some(agent) = world.agent(at) else { return false };
    // A deletion needs no space.
    let probe = Command::Kv { tenancy: Tenancy::default(), op: KvOp::Delete { key: "probe".into() } };
    matches!(timeout(PROBE_TIMEOUT, agent.service().submit(None, &world.token(), probe)).await, Ok(Ok(_)))
}

async fn current_state(world: &World) -> Option<Arc<Store>> {
    let leader = world.leader(PRIMARY)?;
    timeout(PROBE_TIMEOUT, leader.read_point()).await.ok()?.ok().map(|_| leader.state())
}

fn is_reachable(world: &World, at: usize) -> bool {
    let reaches_most = |hosts: Vec<usize>| {
        let reached = hosts.iter().filter(|other| world.net.passes_gossip(world.ip(at), world.ip(**other)));
        2 * reached.count() > hosts.len()
    };
    let is_leaving = world.host(at, |host| host.operator.try_lock().is_err());
    !is_leaving && reaches_most(world.all()) && reaches_most(world.servers(PRIMARY))
}

impl Subject {
    fn failure(&self) -> Option<Failure> {
        self.fate.filter(|(_, at)| Instant::now() >= *at).map(|(failure, _)| failure)
    }

    /// Does what the application on this host does in one step, and observes the host's connections.
    async fn act(&mut self, world: &World, reloads: bool) {
        let (at, agent) = (self.at, world.agent(self.at));
        let is_same_run = agent.as_ref().zip(self.agent.as_ref()).is_some_and(|(a, b)| Arc::ptr_eq(a, b));
        let failure = self.failure();
        let is_new_failure = failure.is_some() && !std::mem::replace(&mut self.has_failed, true);
        if is_new_failure {
            world.note(&format!("{failure:?} on {}", world.name(at)));
        }
        let application = async {
            if reloads || !is_same_run {
                reload(world, at).await;
            }
            if let (Some(Failure::Maintenance), Some(agent)) = (failure, &agent)
                && (is_new_failure || !is_same_run)
            {
                let _ = agent.local().service_maintenance(SERVICE, true, "", world.token()).await;
            }
            let is_still_running =
                world.agent(at).zip(agent.as_ref()).is_some_and(|(a, b)| Arc::ptr_eq(&a, b));
            match failure.filter(|_| is_still_running) {
                None if is_still_running => report(world, at, status::PASSING).await,
                Some(Failure::Maintenance) => report(world, at, status::PASSING).await,
                Some(Failure::FailingCheck) => report(world, at, status::CRITICAL).await,
                None | Some(Failure::Death | Failure::Silence) => {}
            }
        };
        let (is_connected, ()) = tokio::join!(biased; writes(world, at), application);
        let is_reachable = is_same_run && is_reachable(world, at);
        self.connected.observe(is_connected && is_same_run && !is_new_failure);
        self.in_order.observe(is_connected && is_reachable);
        self.is_protected &= is_reachable;
        self.agent = agent;
    }

    /// Describes a broken invariant. `quorum` is for how long the leader has committed writes.
    fn violation(&self, state: &Store, name: &str, quorum: Duration) -> Option<&'static str> {
        let (is_listed, holds_lock) = (is_listed(state, name), holds_lock(state, name));
        let failed_for = self.fate.map_or(Duration::ZERO, |(_, at)| at.elapsed());
        let is_unheard = |bound| is_listed && self.connected.length() > bound;
        match self.failure() {
            Some(Failure::Death) => (quorum.min(failed_for) > DEATH_BOUND && (is_listed || holds_lock))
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
        has_failed: false,
        agent: world.agent(at),
        connected: Streak::default(),
        in_order: Streak::default(),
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
    tokio::select! {
        biased;
        () = death => {}
        () = faults => {}
        () = watch(world, &mut subjects, reloads) => return,
    }
    if let Some(lost) = subjects.iter().find(|subject| subject.fate.is_none() && !subject.is_protected) {
        world.journal.fail(format!("{} has not recovered", world.name(lost.at)));
    }
}

/// Ends at the first failure of the run.
async fn watch(world: &World, subjects: &mut [Subject], reloads: bool) {
    let (mut quorum, mut restores) = (Streak::default(), None);
    while world.journal.failures().is_empty() {
        sleep(STEP).await;
        let _running = world.load.read().await;
        let leading = world.leader(PRIMARY).map(|leader| leader.id().0 as usize - 1);
        let commits = async { if let Some(at) = leading { writes(world, at).await } else { false } };
        let (commits, _) = tokio::join!(biased; commits, join_all(subjects.iter_mut().map(|subject| subject.act(world, reloads))));
        // A restore may undo what was written since its backup.
        let restored = world.journal.marks().get(&Mark::Restored).copied();
        let is_restored = std::mem::replace(&mut restores, restored) != restored;
        if is_restored {
            subjects.iter_mut().for_each(|subject| subject.connected.observe(false));
        }
        quorum.observe(commits && !is_restored);
        let Some(state) = current_state(world).await else { continue };
        for subject in subjects.iter_mut() {
            let name = world.name(subject.at);
            if let Some(violation) = subject.violation(&state, &name, quorum.length()) {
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
