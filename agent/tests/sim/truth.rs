//! Compares the catalog with what is true on the hosts, while the servers have an incident.
//!
//! Each client runs one instance with a TTL check, and holds one lock. One of them, the *victim*, fails during the incident.
//!
//! - The victim's instance must leave the health queries within a bound. If its host has died, it must also lose its lock.
//! - The others must stay listed, and keep their locks.

use crate::{
    availability::leader,
    healing::{await_that, heal},
    host::PRIMARY,
    load::lock,
    nemesis::restore_from,
    net::HostState,
    world::World,
};
use catalog::{Store, run_query};
use checks::{FileDefinitions, Source};
use rand::{RngExt, seq::IndexedRandom};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    PeerName, Str, Tenancy,
    command::Command,
    definition::{CheckDefinition, ServiceDefinition},
    member::MemberStatus,
    query::{Query, QueryResult, ServiceLookup},
    record::{SERF_HEALTH, Session, status},
};

pub const SERVICE: &str = "app";
const CHECK: &str = "service:app";
pub const TTL: Duration = Duration::from_secs(6);
pub const STEP: Duration = Duration::from_millis(500);
/// From a change on an agent until the catalog has it.
const SYNC_BOUND: Duration = Duration::from_secs(3);
/// From the death of a host until the catalog has it. A leader without gossip must first notice that, and hand over.
pub const DEATH_BOUND: Duration = Duration::from_secs(20);
/// From a restore until the agents have registered again.
const RESTORE_BOUND: Duration = Duration::from_secs(5);
/// Longer than a member without gossip needs to declare all others failed.
const DURATION: Duration = Duration::from_secs(70);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Incident {
    /// The servers also refuse a new service of each client.
    FullDisks,
    Reloads,
    LeaderWithoutGossip,
    /// Only what the leader sends is dropped.
    LeaderWithoutOutgoingGossip,
    FollowerWithoutGossip,
    /// The backup has none of the instances, and no lock.
    Restore,
    /// Only what the leader receives is dropped, and it cannot test that by connecting.
    LeaderWithoutGossipOrDescriptors,
    /// A follower without gossip lists a client as failed, and begins to lead as its port opens.
    FollowerReturnsAsLeader,
    /// Some other hosts are cut off together, and return while they gossip that a client has failed.
    MinorityReturns,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    Death,
    FailingCheck,
    Silence,
    Maintenance,
}

const INCIDENTS: [Incident; 9] = [
    Incident::FullDisks,
    Incident::Reloads,
    Incident::LeaderWithoutGossip,
    Incident::LeaderWithoutOutgoingGossip,
    Incident::FollowerWithoutGossip,
    Incident::Restore,
    Incident::LeaderWithoutGossipOrDescriptors,
    Incident::FollowerReturnsAsLeader,
    Incident::MinorityReturns,
];
const OTHER_FAILURES: [Failure; 3] = [Failure::FailingCheck, Failure::Silence, Failure::Maintenance];

fn service(name: &str, checks: Vec<CheckDefinition>) -> ServiceDefinition {
    ServiceDefinition { name: name.into(), port: 80, checks, ..ServiceDefinition::default() }
}

pub async fn reload(world: &World, at: usize) {
    let Some(agent) = world.agent(at) else { return };
    let services = vec![service(SERVICE, vec![CheckDefinition { ttl: TTL, ..CheckDefinition::default() }])];
    let files = FileDefinitions { services, checks: Vec::new(), token: world.token() };
    agent.local().reload(files).await.expect("the files are valid");
}

pub async fn report(world: &World, at: usize, status: &str) {
    let Some(agent) = world.agent(at) else { return };
    agent.local().update_ttl(CHECK, status, "").await.expect("it has the check");
}

pub fn is_listed(state: &Store, node: &str) -> bool {
    let query = Query::ServiceHealth {
        tenancy: Tenancy::default(),
        peer: PeerName::default(),
        service: SERVICE.into(),
        lookup: ServiceLookup::Plain,
        tags: Vec::new(),
        passing_only: true,
    };
    let QueryResult::ServiceHealth(rows) = run_query(state, &query, &[]).0 else { panic!("no instances") };
    rows.iter().any(|row| row.node.name.as_str() == node)
}

pub fn holds_lock(state: &Store, node: &str) -> bool {
    let query = Query::KvGet { tenancy: Tenancy::default(), key: node.into() };
    matches!(run_query(state, &query, &[]).0, QueryResult::Kv(Some(entry)) if entry.session.is_some())
}

/// Starts the instances and takes the locks.
pub async fn deploy(world: &World, clients: &[usize]) {
    for &at in clients {
        reload(world, at).await;
    }
    await_that(world, "the instances do not start", async || {
        for &at in clients {
            report(world, at, status::PASSING).await;
        }
        let Some(leader) = world.leader(PRIMARY) else { return Some("no leader".into()) };
        clients.iter().map(|at| world.name(*at)).find(|name| !is_listed(&leader.state(), name))
    })
    .await;
    for name in clients.iter().map(|at| world.name(*at)) {
        world.leader(PRIMARY).expect("it is healed").propose(take_lock(world, &name)).await.expect("a lock");
    }
}

/// Locks the key that has the name of `node`, with a new session that ends when that node fails.
pub fn take_lock(world: &World, node: &str) -> Command {
    let id = Str::from(format!("{node}-{}", world.since.elapsed().as_millis()));
    let node_checks = vec![SERF_HEALTH.into()];
    let session = Session { id: id.clone(), node: node.into(), node_checks, ..Session::default() };
    Command::Batch(vec![Command::SessionCreate(Box::new(session)), lock(node, &id)])
}

/// Keeps the `clients` healthy until `is_done`.
async fn await_beside(world: &World, clients: &[usize], what: &str, is_done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_done() {
        assert!(begun.elapsed() < DURATION, "{what} takes too long");
        for &client in clients {
            report(world, client, status::PASSING).await;
        }
        // A verdict is gossiped for less than a step.
        sleep(STEP / 25).await;
    }
}

/// Whether the host `at` lists one of `hosts` as failed.
fn lists_failure(world: &World, at: usize, hosts: &[usize]) -> bool {
    let members = world.agent(at).expect("it runs").gossip().members();
    let mut failed = members.iter().filter(|member| member.status == MemberStatus::Failed);
    failed.any(|member| hosts.iter().any(|host| member.name == world.name(*host).as_str()))
}

async fn begin(world: &World, incident: Incident, clients: &[usize], backup: Store) {
    let (leading, servers) = (leader(world), world.servers(PRIMARY));
    let follower = *servers.iter().find(|at| **at != leading).expect("a follower");
    let block_gossip = |at: usize, is_mutual: bool| {
        for other in world.all().into_iter().filter(|other| *other != at) {
            world.net.block_gossip(world.ip(at), world.ip(other));
            if is_mutual {
                world.net.block_gossip(world.ip(other), world.ip(at));
            }
        }
    };
    match incident {
        Incident::FullDisks => {
            servers.iter().for_each(|at| world.disk(*at).limit_space(0));
            // The servers measure their disks once a second.
            sleep(2 * SYNC_BOUND / 3).await;
            for agent in clients.iter().filter_map(|at| world.agent(*at)) {
                let new = service("new", Vec::new());
                agent
                    .local()
                    .register_service(new, Source::Api, true, world.token())
                    .await
                    .expect("it is valid");
            }
        }
        Incident::Reloads => {}
        Incident::LeaderWithoutGossip => block_gossip(leading, true),
        Incident::LeaderWithoutOutgoingGossip => block_gossip(leading, false),
        Incident::FollowerWithoutGossip => block_gossip(follower, true),
        Incident::LeaderWithoutGossipOrDescriptors => {
            for other in world.all().into_iter().filter(|other| *other != leading) {
                world.net.block_gossip(world.ip(other), world.ip(leading));
            }
            world.net.exhaust(world.ip(leading), true);
        }
        Incident::FollowerReturnsAsLeader => {
            block_gossip(follower, true);
            await_beside(world, clients, "a false failure", || lists_failure(world, follower, clients)).await;
            world.net.open_ports();
            let successor = Some(world.host(follower, |host| host.id));
            world
                .leader(PRIMARY)
                .expect("it is healed")
                .transfer_leader(successor)
                .await
                .expect("a transfer");
        }
        Incident::MinorityReturns => {
            let (minority, majority): (Vec<_>, Vec<_>) =
                world.all().into_iter().partition(|at| !servers.contains(at) && !clients.contains(at));
            let pairs = minority.iter().flat_map(|a| majority.iter().map(|b| (world.ip(*a), world.ip(*b))));
            let links: Vec<_> = pairs.flat_map(|(a, b)| [(a, b), (b, a)]).collect();
            let all = world.all();
            // Their gossip counts only if the others have not declared them failed first.
            for _ in 0..10 {
                world.net.cut(&links);
                let is_misled = || minority.iter().any(|at| lists_failure(world, *at, clients));
                await_beside(world, clients, "a false failure", is_misled).await;
                world.net.mend(&links);
                let mended = Instant::now();
                let is_whole =
                    || mended.elapsed() > SYNC_BOUND && !all.iter().any(|at| lists_failure(world, *at, &all));
                await_beside(world, clients, "a return", is_whole).await;
            }
        }
        Incident::Restore => restore_from(world, &world.leader(PRIMARY).expect("it is healed"), backup).await,
    }
}

/// Causes the incident and the failure that `seed` selects, and checks both invariants until the incident ends.
pub async fn during_incident(world: &Arc<World>, seed: u64, rng: &mut impl RngExt) {
    // Eighteen consecutive seeds pair each incident with a death, and with one other failure.
    let (round, position) = (seed as usize / INCIDENTS.len(), seed as usize % INCIDENTS.len());
    let incident = INCIDENTS[position];
    let failure = if round % 2 == 0 { Failure::Death } else { OTHER_FAILURES[(round / 2 + position) % 3] };
    for n in 3..=rng.random_range(3..6) {
        world.add(format!("c{n}"), PRIMARY, None);
    }
    let clients = world.find(|host| !host.is_server);
    for n in (1..=3).filter(|_| incident == Incident::MinorityReturns) {
        world.add(format!("m{n}"), PRIMARY, None);
    }
    heal(world).await;
    let victim = *clients.choose(rng).expect("clients");
    let backup = (*world.leader(PRIMARY).expect("it is healed").state()).clone();
    deploy(world, &clients).await;
    world.note(&format!("{incident:?}, and {failure:?} on {}", world.name(victim)));
    begin(world, incident, &clients, backup).await;

    let (begun, mut failed) = (Instant::now(), None);
    let (is_restored, fails_at) = (incident == Incident::Restore, begun + STEP * rng.random_range(0..40));
    let bound = match failure {
        Failure::Death => DEATH_BOUND,
        Failure::Silence => TTL + SYNC_BOUND,
        Failure::FailingCheck | Failure::Maintenance => SYNC_BOUND,
    };
    while begun.elapsed() < DURATION && world.journal.failures().is_empty() {
        if failed.is_none() && Instant::now() >= fails_at {
            world.note("the victim fails");
            failed = Some(Instant::now());
            match (failure, world.agent(victim).expect("it runs")) {
                (Failure::Death, _) => world.crash(victim, HostState::Silent, rng),
                (Failure::Maintenance, agent) => {
                    agent
                        .local()
                        .service_maintenance(SERVICE, true, "", world.token())
                        .await
                        .expect("it has the service");
                }
                (Failure::FailingCheck | Failure::Silence, _) => {}
            }
        }
        for &at in &clients {
            match failed.filter(|_| at == victim).map(|_| failure) {
                None | Some(Failure::Maintenance) => report(world, at, status::PASSING).await,
                Some(Failure::FailingCheck) => report(world, at, status::CRITICAL).await,
                Some(Failure::Death | Failure::Silence) => {}
            }
            if incident == Incident::Reloads {
                reload(world, at).await;
            }
        }
        sleep(STEP).await;
        let Some(state) = world.leader(PRIMARY).map(|leader| leader.state()) else { continue };
        for &at in &clients {
            let (name, since) = (world.name(at), failed.filter(|_| at == victim));
            let (is_listed, holds_lock) = (is_listed(&state, &name), holds_lock(&state, &name));
            let is_dead = since.is_some() && failure == Failure::Death;
            let is_late = since.is_some_and(|since| since.elapsed() > bound);
            let is_wrong = if since.is_some() {
                is_late && (is_listed || (is_dead && holds_lock))
            } else {
                !is_listed && (!is_restored || begun.elapsed() > RESTORE_BOUND)
            };
            if is_wrong || (!holds_lock && !is_dead && !is_restored) {
                let truth = since.map_or_else(
                    || "is healthy".into(),
                    |since| format!("has had {failure:?} for {:?}", since.elapsed()),
                );
                world.journal.fail(format!(
                    "during {incident:?}, {name} {truth}; listed: {is_listed}, lock: {holds_lock}"
                ));
            }
        }
    }
    if world.journal.failures().is_empty() {
        heal(world).await;
    }
}

/// Keeps `at` healthy until the catalog `is_done`, which must be within `bound`.
async fn report_until(
    world: &World,
    at: usize,
    what: &str,
    bound: Duration,
    is_done: impl Fn(&Store) -> bool,
) {
    let begun = Instant::now();
    while !world.leader(PRIMARY).is_some_and(|leader| is_done(&leader.state())) {
        if begun.elapsed() > bound {
            return world.journal.fail(format!("{what} takes more than {bound:?}"));
        }
        report(world, at, status::PASSING).await;
        sleep(STEP).await;
    }
}

/// A host dies while the only server's disk hangs. Then an operator removes another host during a partition, from which it returns.
pub async fn after_missed_writes(world: &Arc<World>, rng: &mut impl RngExt) {
    heal(world).await;
    let (clients, server) = (world.find(|host| !host.is_server), leader(world));
    let (victim, other) = (clients[0], clients[1]);
    let (dead, name) = (world.name(victim), world.name(other));
    deploy(world, &clients).await;

    world.disk(server).change(|disk| disk.latency = Duration::from_secs(3600));
    // The server notices a hung disk by a write.
    let raft = world.leader(PRIMARY).expect("it is healed");
    drop(tokio::time::timeout(STEP, raft.propose(take_lock(world, &name))).await);
    let hung = Instant::now();
    report_until(world, other, "the wait", DURATION, |_| hung.elapsed() > DEATH_BOUND).await;
    world.crash(victim, HostState::Silent, rng);
    report_until(world, other, "the wait", DURATION, |_| hung.elapsed() > 2 * DEATH_BOUND).await;
    world.disk(server).change(|disk| disk.latency = Duration::ZERO);
    report_until(world, other, "a refused failure", RESTORE_BOUND, |state| !holds_lock(state, &dead)).await;

    let links = [(world.ip(other), world.ip(server)), (world.ip(server), world.ip(other))];
    world.net.cut(&links);
    report_until(world, other, "a partition", DEATH_BOUND, |state| !is_listed(state, &name)).await;
    world.agent(server).expect("it runs").gossip().force_leave(&name, false).await.expect("it has failed");
    let has_node = |state: &Store| state.node(&Tenancy::default(), &PeerName::default(), &name).is_some();
    report_until(world, other, "a removal", SYNC_BOUND, |state| !has_node(state)).await;
    world.net.mend(&links);
    report_until(world, other, "a rejoin", DURATION, has_node).await;
    report_until(world, other, "a new registration", RESTORE_BOUND, |state| is_listed(state, &name)).await;
}
