//! Replaces servers one after another, with every combination of a same or new name, address and node ID.
//!
//! Each replacement begins as soon as autopilot reports that the previous one votes, so a vote that is reported too early loses the quorum.

use crate::{
    healing::{await_that, heal},
    host::{HostClock, PRIMARY, ip},
    net::HostState,
    world::World,
};
use raft::{RaftHandle, ServerId, storage::MemFiles};
use rand::{
    RngExt,
    seq::{IndexedRandom, SliceRandom},
};
use rpc::{Writer as _, report::AutopilotReport};
use runtime::Shutdown;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use types::command::{AutopilotConfig, Command};

/// The time in which a replacement must vote. It covers an election, failure detection and the stabilization time.
const VOTE_BOUND: Duration = Duration::from_secs(60);
/// How long autopilot may go on counting a server that has crashed.
const NOTICE_BOUND: Duration = Duration::from_millis(500);
/// How long a server with its predecessor's name may serve reads before it votes. The Helm chart's readiness probe relies on this bound.
const READY_BOUND: Duration = Duration::from_millis(1500);
/// The time after a crash in which a leader cannot yet tell that the server is lost. The probe outlasts this too.
const DOUBT: Duration = Duration::from_millis(3500);
/// Longer than every grace period of autopilot.
const NAMESAKE_TIME: Duration = Duration::from_secs(70);
const NAMESAKE_ADDRESS: usize = 15;

/// What a replacement does not share with its predecessor. Its disk is always empty.
#[derive(Clone, Copy, Debug)]
struct Way {
    new_name: bool,
    new_address: bool,
    new_id: bool,
}

/// A server that is not running, with all that is needed to start it.
struct Machine {
    id: ServerId,
    address_index: usize,
    settings: String,
    files: MemFiles,
}

pub async fn in_every_way(world: &Arc<World>, rng: &mut impl RngExt) {
    let config = configure(world, rng).await;
    let mut ways: Vec<_> =
        (0..8).map(|n| Way { new_name: n & 1 != 0, new_address: n & 2 != 0, new_id: n & 4 != 0 }).collect();
    ways.shuffle(rng);
    let mut displaced = None;
    for way in ways {
        let leader = world.leader(PRIMARY).map(|raft| raft.id());
        let at = match world.find(|host| Some(host.id) == leader)[..] {
            [leading] if rng.random_bool(0.3) => leading,
            _ => *world.servers(PRIMARY).choose(rng).expect("servers"),
        };
        let predecessor = replace(world, at, way, rng).await;
        if !world.journal.failures().is_empty() {
            return;
        }
        if way.new_address && way.new_id && !way.new_name {
            displaced = Some((at, world.name(at), predecessor));
        }
    }
    heal(world).await;
    if config.cleanup_dead_servers {
        await_that(world, "a predecessor stays in the Raft configuration", async || {
            let report = report(world).await;
            let is_clean =
                report.as_ref().is_some_and(|r| r.healthy && r.servers.len() == world.shape.servers);
            (!is_clean).then(|| format!("{report:?}"))
        })
        .await;
    }
    // A predecessor that returns while its successor has its name is the same to gossip as a misconfigured new server.
    let namesake = match displaced {
        Some((at, name, predecessor)) if world.name(at) == name => predecessor,
        _ => impostor(world, rng),
    };
    keeps_voters_beside(world, namesake).await;
}

async fn configure(world: &World, rng: &mut impl RngExt) -> AutopilotConfig {
    let stabilization = Duration::from_secs(*[10, 10, 0].choose(rng).expect("times"));
    let config = AutopilotConfig {
        cleanup_dead_servers: rng.random_bool(0.7),
        min_quorum: if rng.random_bool(0.3) { world.shape.servers as _ } else { 0 },
        server_stabilization_time_ns: stabilization.as_nanos() as u64,
        redundancy_zone_tag: if rng.random_bool(0.3) { "zone" } else { "" }.into(),
        ..AutopilotConfig::default()
    };
    world.note(&format!("{config:?}"));
    let (agent, command) =
        (world.agent(0).expect("it is healed"), Command::AutopilotSet { config: config.clone(), cas: None });
    if let Err(error) = agent.service().submit(None, &world.token(), command).await {
        world.journal.fail(format!("autopilot cannot be configured: {error}"));
    }
    config
}

fn machine(world: &World, at: usize) -> Machine {
    let lan: Vec<_> = world.find(|host| !host.is_server).iter().map(|at| world.ip(*at).to_string()).collect();
    world.host(at, |host| Machine {
        id: host.id,
        address_index: host.address_index,
        settings: host.settings(&world.shape, &lan, &[]),
        files: host.files.clone(),
    })
}

/// Replaces the server `at`, and returns the predecessor as soon as the replacement votes.
async fn replace(world: &Arc<World>, at: usize, way: Way, rng: &mut impl RngExt) -> Machine {
    world.note(&format!("replace {}: {way:?}", world.name(at)));
    let commit = world.rafts(PRIMARY).iter().map(|raft| raft.status_now().commit).max().unwrap_or(0);
    world.crash(at, if rng.random() { HostState::Silent } else { HostState::Gone }, rng);
    let (predecessor, crashed_at) = (machine(world, at), Instant::now());
    world.lose_disk(at);
    if way.new_address {
        world.readdress(at);
    }
    world.host(at, |host| {
        host.name += if way.new_name { "n" } else { "" };
        host.id.0 += if way.new_id { 0x100 } else { 0 };
    });
    let downtime = *[100, 3000, 12_000].choose(rng).expect("times");
    let votes = async {
        sleep(Duration::from_millis(rng.random_range(0..downtime))).await;
        world.start(at).await;
        let server = world.raft(at)?;
        timeout(VOTE_BOUND, server.wait_for_state()).await.ok()?;
        let due = (Instant::now() + READY_BOUND).max(crashed_at + DOUBT);
        timeout(VOTE_BOUND, await_vote(world, server)).await.ok()?;
        if world.shape.keeps_expect && !way.new_name && Instant::now() > due {
            world.journal.fail(format!("a replacement votes {:?} too late after {way:?}", due.elapsed()));
        }
        Some(())
    };
    let is_honest = async {
        sleep(NOTICE_BOUND).await;
        loop {
            if let Some(report) =
                report(world).await.filter(|r| r.failure_tolerance > tolerance(world, commit))
            {
                return report;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    let (name, full) = (world.name(at), (world.shape.servers as u64 - 1) / 2);
    tokio::select! {
        biased;
        report = is_honest => world.journal.fail(format!("the failure tolerance is overstated: {report:?}")),
        voted = votes => match (voted, tolerance(world, commit)) {
            (None, _) => world.journal.fail(format!("{name} does not vote after {way:?}")),
            _ if way.new_id && voters(world).contains(&predecessor.id) => {
                world.journal.fail(format!("{name} votes beside its predecessor after {way:?}"));
            }
            (_, left) if left != full => {
                world.journal.fail(format!("{name} votes after {way:?}, but the failure tolerance is {left}"));
            }
            _ => world.note(&format!("{name} votes")),
        },
    }
    predecessor
}

/// Waits until autopilot reports `server` as a healthy voter.
async fn await_vote(world: &World, server: RaftHandle) {
    let id = server.id();
    let _ = server.status().wait_for(|status| status.membership.voters().any(|s| s.id == id)).await;
    let votes = |r: AutopilotReport| r.servers.iter().any(|s| s.id == id.to_string() && s.voter && s.healthy);
    // Poll often enough to see the stages of a membership change.
    while !report(world).await.is_some_and(votes) {
        sleep(Duration::from_millis(1)).await;
    }
}

async fn report(world: &World) -> Option<AutopilotReport> {
    let leader = world.leader(PRIMARY)?.id();
    let agent = world.agent(*world.find(|host| host.id == leader).first()?)?;
    agent.service().autopilot(None, &world.token()).await.ok()
}

/// The voters in the leader's Raft configuration.
fn voters(world: &World) -> BTreeSet<ServerId> {
    world.leader(PRIMARY).map(|raft| raft.membership().voters().map(|s| s.id).collect()).unwrap_or_default()
}

/// How many voters could fail now. A replacement counts once it has the log up to the index `commit`.
fn tolerance(world: &World, commit: u64) -> u64 {
    let voters = voters(world);
    let counts = |raft: &&RaftHandle| {
        voters.contains(&raft.id()) && (raft.is_complete() || raft.status_now().last_log >= commit)
    };
    world.rafts(PRIMARY).iter().filter(counts).count().saturating_sub(voters.len() / 2 + 1) as u64
}

/// A new server with the name of a running one.
fn impostor(world: &World, rng: &mut impl RngExt) -> Machine {
    let (original, id) =
        (machine(world, *world.servers(PRIMARY).choose(rng).expect("servers")), ServerId(0xffff));
    let settings = original.settings.replace(&original.id.to_string(), &id.to_string());
    Machine { id, address_index: NAMESAKE_ADDRESS, settings, files: MemFiles::new() }
}

/// Checks that no server loses its vote while `namesake` claims the name of one of them.
async fn keeps_voters_beside(world: &World, namesake: Machine) {
    let Machine { address_index, settings, files, .. } = namesake;
    let before = voters(world);
    world.note(&format!("a namesake starts at {}", ip(address_index)));
    let clock = HostClock::new(world.since);
    let agent = match world.start_with(address_index, &settings, files, clock, Shutdown::new()).await {
        Ok(agent) => agent,
        Err(error) => return world.journal.fail(format!("the namesake does not start: {error}")),
    };
    let loss = async {
        while voters(world).is_superset(&before) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    if timeout(NAMESAKE_TIME, loss).await.is_ok() {
        world.journal.fail(format!("beside a namesake, the voters {before:?} became {:?}", voters(world)));
    }
    agent.stop().await;
}
