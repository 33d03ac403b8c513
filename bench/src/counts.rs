//! Counts system calls, context switches, instructions and allocations per operation. These are far more reproducible than timings.
//!
//! Counting slows an agent, so each counter gets its own run of the load after the timed run.
//! An unavailable count is NaN, and the reason is printed once.

mod callgrind;
mod perf;

pub use callgrind::Wrapper;

use crate::{
    access,
    cluster::Agent,
    figure::{Figure, less},
    http,
};
use anyhow::{Context, Result};
use std::{collections::BTreeSet, sync::Mutex, time::Duration};

/// Duration of a counting pass.
const PASS: Duration = Duration::from_millis(500);
/// How long the load runs under callgrind. A shorter run would mostly count connection setup.
const SLOW_PASS: Duration = Duration::from_secs(8);

/// The name of the figure that callgrind measures.
pub const INSTRUCTIONS: &str = "user instructions per op";
const ALLOCATIONS: &str = "allocations per op";

/// Figure names and their `perf` events.
const EVENTS: [(&str, &str); 3] = [
    ("system calls per op", "raw_syscalls:sys_enter"),
    ("context switches per op", "context-switches"),
    (INSTRUCTIONS, "instructions:u"),
];

/// The functions behind Praetor's global allocator.
const ALLOCATOR: [&str; 3] = ["mi_malloc_aligned", "mi_zalloc_aligned", "mi_realloc_aligned"];

/// Measures the counters per operation, summed over `agents`. `pass` runs the load for about the given time, returning the operations done.
pub fn per_operation(agents: &[Agent], mut pass: impl FnMut(Duration) -> Result<u64>) -> Result<Vec<Figure>> {
    let pids: Vec<u32> = agents.iter().map(Agent::pid).collect();
    if pids.iter().all(|pid| callgrind::runs(*pid)) {
        let (instructions, operations) = callgrind::count(&pids, || pass(SLOW_PASS))?;
        return Ok(vec![less(INSTRUCTIONS, instructions / operations as f64)]);
    }
    let stat = perf::Stat::start(&pids, &EVENTS.map(|(_, event)| event.to_owned()));
    let operations = pass(PASS)? as f64;
    let counts = stat.and_then(perf::Stat::stop);
    let mut out = Vec::new();
    for (i, (name, event)) in EVENTS.into_iter().enumerate() {
        let count = match &counts {
            Ok(counts) => counts[i].with_context(|| format!("perf cannot count {event} here")),
            Err(e) => Err(anyhow::anyhow!("{e:#}")),
        };
        out.push(figure(name, count.map(|count| count / operations)));
    }
    out.push(figure(ALLOCATIONS, allocations(agents, &mut pass)?));
    Ok(out)
}

fn figure(name: &'static str, value: Result<f64>) -> Figure {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let value = value.unwrap_or_else(|e| {
        let reason = format!("{name}: {e:#}");
        if PRINTED.lock().is_ok_and(|mut printed| printed.insert(reason.clone())) {
            eprintln!("{reason}");
        }
        f64::NAN
    });
    less(name, value)
}

/// Counts allocations per operation. The outer error is a workload failure, and the inner error a failure to count.
///
/// For Consul, it reads the Go runtime's counter. For Praetor, it counts allocator calls with breakpoints, which needs only symbols.
fn allocations(agents: &[Agent], pass: &mut impl FnMut(Duration) -> Result<u64>) -> Result<Result<f64>> {
    let go = || agents.iter().map(go_allocations).sum::<Result<f64>>();
    if let Ok(before) = go() {
        let operations = pass(PASS)? as f64;
        return Ok(go().map(|after| (after - before) / operations));
    }
    let start = |agent: &Agent| perf::Stat::start(&[agent.pid()], &perf::calls(agent.pid(), &ALLOCATOR)?);
    let stats = match agents.iter().map(start).collect::<Result<Vec<_>>>() {
        Ok(stats) => stats,
        Err(e) => return Ok(Err(e)),
    };
    let operations = pass(PASS)? as f64;
    let total = |stat: perf::Stat| stat.stop()?.into_iter().sum::<Option<f64>>().context("no breakpoints");
    Ok(stats.into_iter().map(total).sum::<Result<f64>>().map(|calls| calls / operations))
}

/// Reads `runtime.MemStats.Mallocs` from the end of a heap profile in text format.
fn go_allocations(agent: &Agent) -> Result<f64> {
    let path = format!("/debug/pprof/allocs?debug=1&token={}", access::ROOT);
    let (_, body) = http::once(agent.http, "GET", &path, b"")?;
    let text = String::from_utf8_lossy(&body);
    Ok(text.lines().find_map(|line| line.strip_prefix("# Mallocs = ")).context("not Go")?.parse()?)
}
