//! `cargo bench -p gossip --bench scale -- [--nodes 10000] [--joining 100] [--within 1] [--seed 1] [--loss 0.0]`
//!
//! Simulates a large pool. `--joining` members join within `--within` seconds; the others start converged. Three phases follow: the pool
//! idles, one host goes silent, and a subnet with a tenth of the members goes silent. A cold start, in which all members join, needs 100
//! bytes of memory per pair of members.
#![expect(clippy::print_stdout, reason = "a program that prints its findings")]

#[path = "../tests/simnet/mod.rs"]
mod simnet;

use gossip::{Core, SharedRecords, Timing};
use simnet::{Sim, converged, form_within};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(300);
const IDLE: Duration = Duration::from_secs(5);

fn argument(name: &str, default: f64) -> f64 {
    let mut args = std::env::args().skip_while(|a| a != name);
    args.nth(1).and_then(|v| v.parse().ok()).unwrap_or(default)
}

/// Runs one phase, and prints how long it took and what each member sent.
fn phase(sim: &mut Sim, what: &str, run: impl FnOnce(&mut Sim) -> Option<Duration>) {
    let totals = |s: &Sim| [s.packets, s.bytes_sent(), s.stream_bytes, s.wakeups, s.exchanges];
    let (before, reported) = (totals(sim), sim.failures.len());
    let took = run(sim).expect("it ends within the limit").as_secs_f64();
    let running = sim.crashed.iter().filter(|crashed| !**crashed).count();
    let rate = |i: usize| (totals(sim)[i] - before[i]) as f64 / running as f64 / took;
    let is_running = |name: &str| {
        name.strip_prefix("node-").and_then(|i| i.parse::<usize>().ok()).is_none_or(|i| !sim.crashed[i])
    };
    let false_alarms = sim.failures[reported..].iter().filter(|(_, _, who)| is_running(who)).count();
    println!(
        "{what}: {took:.2} s, {false_alarms} false alarms; per member and second {:.1} packets, {:.0} B UDP, {:.0} B TCP, {:.1} timer wakeups, {:.3} state exchanges",
        rate(0),
        rate(1),
        rate(2),
        rate(3),
        rate(4),
    );
}

fn main() {
    let nodes = (argument("--nodes", 10_000.0) as usize).max(10);
    let joining = (argument("--joining", 100.0) as usize).clamp(1, nodes);
    let mut sim = Sim::new(argument("--seed", 1.0) as u64, Timing::lan(), None);
    sim.loss = argument("--loss", 0.0).clamp(0.0, 0.9);
    sim.stream_pings = true;
    sim.skew = Duration::from_millis(20);
    sim.records = Some(SharedRecords::default());
    let within = Duration::from_secs_f64(argument("--within", 1.0).clamp(0.0, 3600.0));
    converged(&mut sim, nodes - joining);
    phase(&mut sim, &format!("{joining} join, all {nodes} see all"), |s| {
        form_within(s, joining, within, LIMIT)
    });
    // All members have identical member tables at this point. Make them share one, to free memory for the last phase.
    Core::converge(&mut sim.cores, sim.now);
    sim.run_until(LIMIT, |s| s.cores.iter().all(|c| c.backlog() == (0, 0)));
    phase(&mut sim, "idle", |s| {
        s.run(IDLE);
        Some(IDLE)
    });
    sim.crash(nodes / 3);
    phase(&mut sim, "1 silent, all know", |s| s.run_until(LIMIT, |s| s.all_see(nodes - 1)));
    let lost = nodes / 10;
    (nodes / 2..).take(lost).for_each(|i| sim.crash(i));
    phase(&mut sim, &format!("{lost} silent, all know"), |s| {
        s.run_until(LIMIT, |s| s.all_see(nodes - 1 - lost))
    });
}
