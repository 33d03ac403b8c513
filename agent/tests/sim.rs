//! A whole datacenter on simulated time, network and disks: three servers and two client agents in one process, each the
//! real agent but for its sockets, its clock and the files of its log.
//!
//! A seed decides everything that happens to them: partitions (whole, partial, one way), loss and delay, power failures that
//! lose what was not synced, ends of processes, leadership handed over. Meanwhile applications write, read, block on queries
//! and register services through every agent, in every third history with access control on. `check.rs` says what must hold.
//! Three of four histories end with one of `situations.rs`.
//!
//! `PRAETOR_SIM_SEEDS` says how many histories are run (10), from `PRAETOR_SIM_FIRST_SEED` (1).
//! `PRAETOR_SIM_SEED` runs a single one again, and
//! `PRAETOR_SIM_LOG=1` shows what happened, with simulated time. With `--features faults`, `PRAETOR_FAULT` names a deliberate bug.

#![allow(missing_docs, clippy::print_stdout, clippy::panic, reason = "a test")]

#[cfg(not(tokio_unstable))]
compile_error!(
    "a history repeats only with --cfg tokio_unstable: RUSTFLAGS of the environment replaces .cargo/config.toml"
);

#[path = "sim/check.rs"]
mod check;
#[path = "sim/net.rs"]
mod net;
#[path = "sim/situations.rs"]
mod situations;
#[path = "sim/world.rs"]
mod world;

use futures_util::future::LocalBoxFuture;

fn env(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

type Script = fn(u64) -> LocalBoxFuture<'static, world::History>;

const FAULTS: Script = |seed| Box::pin(world::history(seed));
const MOVES: Script = |seed| Box::pin(world::history_of_moves(seed));

fn history(script: Script, seed: u64) -> world::History {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()))
        .build()
        .expect("a runtime");
    runtime.block_on(script(seed))
}

fn run(script: Script, seed: u64) {
    let world::History { failures, trace, .. } = history(script, seed);
    if env("PRAETOR_SIM_LOG").is_some() {
        println!("seed {seed}:\n  {}", trace.join("\n  "));
    }
    assert!(
        failures.is_empty(),
        "seed {seed}:\n  {}\nwhat happened:\n  {}\nreplay with: PRAETOR_SIM_SEED={seed} cargo test -p praetor --test sim",
        failures.join("\n  "),
        trace.join("\n  ")
    );
}

fn run_seeds(script: Script) {
    match env("PRAETOR_SIM_SEED") {
        Some(seed) => run(script, seed),
        None => {
            let first = env("PRAETOR_SIM_FIRST_SEED").unwrap_or(1);
            let end = first + env("PRAETOR_SIM_SEEDS").unwrap_or(10);
            // Histories differ in length, so each thread takes the next seed when it is free.
            let seeds = parking_lot::Mutex::new(first..end);
            std::thread::scope(|scope| {
                for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
                    scope.spawn(|| {
                        std::iter::from_fn(|| seeds.lock().next()).for_each(|seed| run(script, seed));
                    });
                }
            });
        }
    }
}

#[test]
fn a_datacenter_keeps_its_promises() {
    #[cfg(feature = "faults")]
    if let Ok(name) = std::env::var("PRAETOR_FAULT") {
        faults::arm(faults::Fault::of(&name).expect("a known fault"));
    }
    run_seeds(FAULTS);
}

#[test]
fn servers_return_at_new_addresses() {
    run_seeds(MOVES);
}

#[test]
fn a_seed_decides_everything() {
    let (first, second) = (history(FAULTS, 4), history(FAULTS, 4));
    assert!(first.operations.len() > 50, "{first:?}");
    let [first, second] = [first, second].map(|h| [h.trace, h.operations, h.failures].concat());
    assert_eq!(first.iter().zip(&second).find(|(a, b)| a != b), None, "the first lines that differ");
    assert_eq!(first.len(), second.len());
}
