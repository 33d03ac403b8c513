//! One or two datacenters on simulated time, network and disks. Each host runs the real agent, with simulated sockets, clock and Raft
//! storage.
//!
//! A seed selects the datacenters and fault kinds (`shape.rs`), then the faults (`nemesis.rs`) and the workload (`load.rs`).
//! `check.rs` has the safety properties, and `healing.rs` the liveness properties. `history.rs` drives one run, called a history.
//!
//! `PRAETOR_SIM_SEEDS` sets the number of runs (12), starting at `PRAETOR_SIM_FIRST_SEED` (1). `PRAETOR_SIM_SEED` reruns a single
//! seed, and `PRAETOR_SIM_LOG=1` prints the log with simulated timestamps.

#![allow(missing_docs, clippy::print_stdout, clippy::panic, reason = "a test")]

#[cfg(not(tokio_unstable))]
compile_error!(
    "a history repeats only with --cfg tokio_unstable: RUSTFLAGS of the environment replaces .cargo/config.toml"
);

#[path = "sim/availability.rs"]
mod availability;
#[path = "sim/check.rs"]
mod check;
#[path = "sim/expiry.rs"]
mod expiry;
#[path = "sim/followers.rs"]
mod followers;
#[path = "sim/healing.rs"]
mod healing;
#[path = "sim/history.rs"]
mod history;
#[path = "sim/host.rs"]
mod host;
#[path = "sim/live_damage.rs"]
mod live_damage;
#[path = "sim/load.rs"]
mod load;
#[path = "sim/nemesis.rs"]
mod nemesis;
#[path = "sim/net.rs"]
mod net;
#[path = "sim/replacements.rs"]
mod replacements;
#[path = "sim/shape.rs"]
mod shape;
#[path = "sim/situations.rs"]
mod situations;
#[path = "sim/truth.rs"]
mod truth;
#[path = "sim/truth_among_faults.rs"]
mod truth_among_faults;
#[path = "sim/world.rs"]
mod world;

use check::{MARKS, Marks};
use futures_util::future::LocalBoxFuture;
use history::History;
use parking_lot::Mutex;
use shape::{Kind, Shape};

/// A test run with at least this many seeds must reach every rare state listed in `Mark`.
const SWEEP_SEEDS: u64 = 200;

fn env(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

type Script = fn(u64) -> LocalBoxFuture<'static, History>;

const FAULTS: Script = |seed| Box::pin(history::of_faults(seed));
const MOVES: Script = |seed| Box::pin(history::of_moves(seed));
const REPLACEMENTS: Script = |seed| Box::pin(history::of_replacements(seed));
const EXPIRY: Script = |seed| Box::pin(history::of_expiry(seed));
const INCIDENTS: Script = |seed| Box::pin(history::of_incidents(seed));
const MISSED_WRITES: Script = |seed| Box::pin(history::of_missed_writes(seed));
const HEALTH: Script = |seed| Box::pin(history::of_health(seed));
const NEW_LOGS: Script = |seed| Box::pin(history::of_new_logs(seed));
const STOPS: Script = |seed| Box::pin(history::of_stops(seed));
const ONE_WAY_CUTS: Script = |seed| Box::pin(history::of_one_way_cuts(seed));

fn history(script: Script, seed: u64) -> History {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime");
    runtime.block_on(script(seed))
}

/// Simulates each seed that the environment selects, and the `regressions`: other seeds that have found a bug. Returns the number of
/// selected seeds, and the rare states (`Marks`) that were reached.
fn sweep(script: Script, regressions: &[u64]) -> (u64, Marks) {
    let first = env("PRAETOR_SIM_SEED").or(env("PRAETOR_SIM_FIRST_SEED")).unwrap_or(1);
    let count = env("PRAETOR_SIM_SEED").map_or(env("PRAETOR_SIM_SEEDS").unwrap_or(12), |_| 1);
    let all = (first..first + count).chain(regressions.iter().copied().filter(|_| count > 1));
    // Simulation runs differ in length, so the threads take seeds from a shared queue instead of fixed ranges.
    let (seeds, marks, failed) = (Mutex::new(all), Mutex::new(Marks::new()), Mutex::new(Vec::new()));
    let run = |seed| {
        let history = history(script, seed);
        history.marks.iter().for_each(|(mark, n)| *marks.lock().entry(*mark).or_default() += n);
        if env("PRAETOR_SIM_LOG").is_some() || (count == 1 && !history.failures.is_empty()) {
            println!("seed {seed}:\n  {}", history.trace.join("\n  "));
        }
        if let Some(failure) = history.failures.first() {
            println!("seed {seed} failed: {failure}");
            failed.lock().push(seed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| std::iter::from_fn(|| seeds.lock().next()).for_each(run));
        }
    });
    let (marks, failed) = (marks.into_inner(), failed.into_inner());
    println!("{count} seeds reached {marks:?}");
    assert!(
        failed.is_empty(),
        "replay each of {failed:?} with: PRAETOR_SIM_SEED=N cargo test -p praetor --test sim"
    );
    (count, marks)
}

#[test]
fn a_datacenter_keeps_its_promises() {
    let (seeds, marks) = sweep(
        FAULTS,
        &[234_634_912, 281_185_708, 281_185_857, 527_373_953, 527_375_038, 783_578_807, 783_580_044],
    );
    let missed: Vec<_> = MARKS.iter().filter(|mark| !marks.contains_key(mark)).collect();
    assert!(seeds < SWEEP_SEEDS || missed.is_empty(), "{seeds} seeds never reached {missed:?}");
}

/// Finds the first seed that detects the bug injected by `PRAETOR_FAULT`. The bug is process-wide, so run this test alone.
#[cfg(feature = "faults")]
#[test]
fn a_deliberate_bug_is_caught() {
    use faults::Fault;
    let fault = Fault::of(&std::env::var("PRAETOR_FAULT").expect("PRAETOR_FAULT")).expect("a known fault");
    faults::arm(fault);
    // Skip seeds whose scenario cannot trigger the injected bug.
    let can_trigger = |shape: Shape| match fault {
        Fault::SnapshotErrorIsFatal => shape.has(Kind::FullDisks) || shape.has(Kind::NoDescriptors),
        Fault::FixedRaftTimeouts => shape.has(Kind::SlowDisks) && shape.servers > 1,
        Fault::WallClockDeadlines => shape.has_wrong_clocks,
        Fault::LostLogUnnoticed => shape.has(Kind::Damage),
        Fault::LeftOutServerServes => shape.has(Kind::Recovery),
        Fault::BootstrapBesideData => shape.has(Kind::NewServers),
        Fault::SecondaryKeepsTokens => shape.secondary_servers > 0 && shape.has_acls,
        Fault::RotationDropsRoot => shape.has_certificates,
        Fault::LaggingFollowerServes => shape.has(Kind::HungDisk) || shape.has(Kind::FullDisks),
        Fault::NoRepair => shape.has(Kind::LiveDamage),
        _ => true,
    };
    let script = match fault {
        Fault::HealthNeedsSpace | Fault::IsolatedLeaderFailsAll => INCIDENTS,
        Fault::ChangesAcrossLogs | Fault::ReplacedPrimaryDeletes => NEW_LOGS,
        _ => FAULTS,
    };
    let mut seeds = (1..=SWEEP_SEEDS).filter(|seed| can_trigger(Shape::of(*seed)));
    let caught = seeds.find_map(|seed| Some((seed, history(script, seed).failures.into_iter().next()?)));
    let (seed, failure) = caught.expect("no seed notices it");
    println!("{fault} is caught by seed {seed}: {failure}");
}

#[test]
fn servers_return_at_new_addresses() {
    sweep(MOVES, &[]);
}

#[test]
fn a_replacement_that_votes_has_restored_the_failure_tolerance() {
    sweep(REPLACEMENTS, &[55, 102]);
}

#[test]
fn tokens_and_versions_are_deleted_when_they_expire() {
    sweep(EXPIRY, &[]);
}

#[test]
fn no_write_fails_when_a_server_stops_in_order() {
    sweep(STOPS, &[]);
}

#[test]
fn requests_go_on_beside_a_broken_link_to_the_leader() {
    sweep(ONE_WAY_CUTS, &[]);
}

#[test]
fn health_stays_true_during_an_incident() {
    sweep(INCIDENTS, &[13, 14, 15, 16, 17, 18]);
}

#[test]
fn missed_changes_of_health_are_written_within_seconds() {
    sweep(MISSED_WRITES, &[]);
}

#[test]
fn health_stays_true_among_all_faults() {
    sweep(
        HEALTH,
        &[234_633_625, 234_633_656, 424_600_967, 424_600_980, 424_601_220, 439_898_941, 439_899_213],
    );
}

#[test]
fn followers_of_changes_notice_a_new_history() {
    sweep(NEW_LOGS, &[14]);
}

#[test]
fn a_seed_decides_everything() {
    // Avoid bandwidth and disk space limits. They make a run depend on the lengths of signatures, which are random.
    let is_wide = |shape: Shape| {
        shape.secondary_servers > 0
            && shape.has_acls
            && shape.kinds.len() >= 6
            && !shape.has(Kind::SlowLinks)
            && !shape.has(Kind::FullDisks)
    };
    let seed = (1..).find(|seed| is_wide(Shape::of(*seed))).expect("a seed");
    let (first, second) = (history(FAULTS, seed), history(FAULTS, seed));
    assert!(first.operations.len() > 50, "{first:?}");
    let [first, second] = [first, second].map(|h| [h.trace, h.operations, h.failures].concat());
    assert_eq!(first.iter().zip(&second).find(|(a, b)| a != b), None, "the first lines that differ");
    assert_eq!(first.len(), second.len());
}
