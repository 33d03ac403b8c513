//! Drives one simulation run.

use crate::{
    availability,
    check::{Mark, Marks},
    expiry, followers,
    healing::{self, await_that, heal},
    host::PRIMARY,
    load::{self, Application},
    nemesis::{Nemesis, Turns},
    replacements,
    shape::{Kind, Shape},
    situations, truth, truth_among_faults,
    world::World,
};
use catalog::run_query;
use futures_util::future::join_all;
use rand::{RngExt, seq::SliceRandom};
use runtime::{RngSeed, Shutdown, Tasks};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    Str,
    command::CommandResponse,
    query::{Query, QueryResult},
    record::Session,
};

/// Simulated time during which new faults are injected.
const BUSY: Duration = Duration::from_secs(25);
/// How long the workload continues after the faults end.
const CALM: Duration = Duration::from_secs(5);
const APPLICATIONS: usize = 5;

/// The outcome of one seed.
#[derive(PartialEq, Debug)]
pub struct History {
    /// Violated properties.
    pub failures: Vec<String>,
    /// Host events.
    pub trace: Vec<String>,
    /// The applications' operations.
    pub operations: Vec<String>,
    /// The rare states that the run reached.
    pub marks: Marks,
}

async fn end(world: &World) -> History {
    world.end().await;
    let journal = &world.journal;
    History {
        failures: journal.failures(),
        trace: journal.trace(),
        operations: journal.operations(world.since),
        marks: journal.marks(),
    }
}

/// Runs a simulation without workload or faults, in which the servers change their addresses.
pub async fn of_moves(seed: u64) -> History {
    let (world, _logging) = World::new(seed, Shape { has_acls: seed.is_multiple_of(3), ..Shape::plain() });
    heal(&world).await;
    situations::new_addresses(&world, &mut RngSeed::fixed(seed).fork("events")).await;
    end(&world).await
}

/// Runs a simulation without workload, in which servers are replaced one after another.
pub async fn of_replacements(seed: u64) -> History {
    let mut rng = RngSeed::fixed(seed).fork("events");
    let shape = Shape {
        servers: if rng.random_bool(0.2) { 5 } else { 3 },
        multiplier: if rng.random() { 1 } else { 5 },
        keeps_expect: rng.random(),
        ..Shape::plain()
    };
    let (world, _logging) = World::new(seed, shape);
    heal(&world).await;
    replacements::in_every_way(&world, &mut rng).await;
    end(&world).await
}

/// Runs a simulation without workload, in which tokens and versions of keys expire around outages and clock steps.
pub async fn of_expiry(seed: u64) -> History {
    let mut rng = RngSeed::fixed(seed).fork("events");
    let shape = Shape {
        servers: if rng.random() { 1 } else { 3 },
        secondary_servers: rng.random_range(0..2),
        has_acls: true,
        ..Shape::plain()
    };
    let (world, _logging) = World::new(seed, shape);
    heal(&world).await;
    expiry::on_time(&world, &mut rng).await;
    end(&world).await
}

/// Starts a healthy datacenter for a script of `availability.rs`.
async fn available(
    seed: u64,
    rng: &mut impl RngExt,
) -> (Arc<World>, Option<tracing::subscriber::DefaultGuard>) {
    let shape = Shape {
        servers: if rng.random_bool(0.2) { 5 } else { 3 },
        multiplier: if rng.random() { 1 } else { 5 },
        has_acls: rng.random(),
        snapshot_threshold: 3000,
        ..Shape::plain()
    };
    let (world, logging) = World::new(seed, shape);
    heal(&world).await;
    (world, logging)
}

/// Runs a simulation in which servers stop in order while every agent takes writes.
pub async fn of_stops(seed: u64) -> History {
    let mut rng = RngSeed::fixed(seed).fork("events");
    let (world, _logging) = available(seed, &mut rng).await;
    availability::across_stops(&world, &mut rng).await;
    end(&world).await
}

/// Runs a simulation in which one direction between the leader and a follower is dropped.
pub async fn of_one_way_cuts(seed: u64) -> History {
    let mut rng = RngSeed::fixed(seed).fork("events");
    let (world, _logging) = available(seed, &mut rng).await;
    availability::across_one_way_cuts(&world, &mut rng).await;
    end(&world).await
}

/// Runs a simulation in which the catalog is compared with what is true on the hosts, during an incident.
pub async fn of_incidents(seed: u64) -> History {
    let mut rng = RngSeed::fixed(seed).fork("events");
    let (world, _logging) = available(seed, &mut rng).await;
    truth::during_incident(&world, seed, &mut rng).await;
    end(&world).await
}

/// Runs a simulation in which the catalog of a single server misses a failure, and then a registration.
pub async fn of_missed_writes(seed: u64) -> History {
    let (world, _logging) = World::new(seed, Shape { servers: 1, ..Shape::plain() });
    truth::after_missed_writes(&world, &mut RngSeed::fixed(seed).fork("events")).await;
    end(&world).await
}

/// Runs a simulation in which the catalog is compared with what is true on the hosts, under the faults of [`of_faults`].
pub async fn of_health(seed: u64) -> History {
    let (world, _logging) = World::new(seed, Shape { secondary_servers: 0, ..Shape::of(seed) });
    truth_among_faults::observe(&world, RngSeed::fixed(seed)).await;
    end(&world).await
}

/// Runs a simulation in which the primary's history is replaced while others follow its changes.
pub async fn of_new_logs(seed: u64) -> History {
    let mut rng = RngSeed::fixed(seed).fork("events");
    let shape = Shape { secondary_servers: 1, has_acls: rng.random(), ..Shape::plain() };
    let (world, _logging) = World::new(seed, shape);
    heal(&world).await;
    followers::across_histories(&world, &mut rng).await;
    end(&world).await
}

/// Runs the fault-injection simulation for `seed` and returns its history.
pub async fn of_faults(seed: u64) -> History {
    let root = RngSeed::fixed(seed);
    let mut rng = root.fork("events");
    let (world, _logging) = World::new(seed, Shape::of(seed));
    let mut order = world.all();
    order.shuffle(&mut rng);
    for at in order {
        world.start(at).await;
        sleep(Duration::from_millis(rng.random_range(0..1000))).await;
    }
    let applications = Tasks::new(Shutdown::new());
    for number in 0..APPLICATIONS {
        let application =
            Application::new(world.clone(), number, root.fork(&format!("application {number}")));
        applications.spawn("application", application.run(applications.shutdown().clone()));
    }
    let (until, turns) = (Instant::now() + BUSY, Arc::<Turns>::default());
    // Sometimes the faults begin while the cluster is still forming.
    sleep(Duration::from_millis(rng.random_range(0..8000))).await;
    join_all((0..world.shape.nemeses).map(|n| {
        Nemesis { world: world.clone(), turns: turns.clone(), rng: root.fork(&format!("nemesis {n}")) }
            .run(until)
    }))
    .await;

    // Skip waiting for the cluster once the run has failed.
    let is_sound = || world.journal.failures().is_empty();
    if is_sound() {
        healing::progress_while_slow(&world).await;
    }
    if is_sound() {
        // Pause the workload, because healing can take minutes.
        drop(tokio::join!(world.load.write(), heal(&world)));
        sleep(CALM).await;
    }
    applications.shutdown().trigger();
    if is_sound() && !applications.join(Duration::from_secs(90)).await {
        world.journal.fail("an application still waits for an answer".into());
    }
    if is_sound() {
        heal(&world).await;
        healing::converge(&world).await;
        deadlines_pass(&world).await;
        load::external::results_expire(&world).await;
    }
    // The scenarios assume that all hosts after the first three are clients, so skip them if servers were added.
    if is_sound() && world.servers(PRIMARY) == [0, 1, 2] && world.shape.secondary_servers == 0 {
        match seed % 5 {
            1 => situations::silent_server(&world, &mut rng).await,
            2 => situations::empty_restart(&world, &mut rng).await,
            3 => situations::neighbor(&world, &mut rng).await,
            4 => situations::automated_upgrade(&world).await,
            _ => situations::silent_client(&world, &mut rng).await,
        }
    }
    if is_sound() {
        match world.leader(PRIMARY) {
            Some(leader) => world.journal.verify(&leader.state(), world.shape.has(Kind::Restore)),
            None => world.journal.fail("no leader at the end".into()),
        }
        let (writes, reads) = world.journal.counts();
        if writes < 20 || reads < 20 {
            world.journal.fail(format!("only {writes} writes and {reads} reads succeeded"));
        }
        world.note(&format!("{writes} writes, {reads} reads"));
    }
    end(&world).await
}

/// Checks that short key and session TTLs and lock delays expire, regardless of clock faults.
async fn deadlines_pass(world: &World) {
    let session = Str::new("last");
    await_that(world, "a deadline does not pass", async || {
        let Some(leader) = world.leader(PRIMARY) else { return Some("no leader".into()) };
        let query = Query::Deadlines { keys_max: u32::MAX };
        let QueryResult::Deadlines(left) = run_query(&leader.state(), &query, &[]).0 else {
            panic!("no deadlines")
        };
        let key = left.keys.iter().map(|(_, key, _)| key).find(|key| key.starts_with("short"));
        if let Some(name) = key.or(left.sessions.first().map(|session| &session.id)) {
            return Some(format!("{name} still exists"));
        }
        let _ = leader.propose(load::create(Session { id: session.clone(), ..Session::default() })).await;
        for key in world.journal.delayed_locks() {
            if !matches!(
                leader.propose(load::lock(&key, &session)).await,
                Ok((_, CommandResponse::Bool(true)))
            ) {
                return Some(format!("{key} cannot be locked"));
            }
            world.journal.mark(Mark::SessionsExpired);
        }
        None
    })
    .await;
}
