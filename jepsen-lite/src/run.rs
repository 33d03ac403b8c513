//! Runs one workload under one nemesis, and produces the verdict.

use crate::{
    cluster::{Cluster, MANAGEMENT},
    exit::Conclusion,
    history::{self, Call, Outcome},
    nemesis::{Attack, Mix},
    ops::Op,
    state,
    workload::{Checked, Shared, Violation, Worker, Workload},
};
use anyhow::Result;
use std::{
    collections::BTreeSet,
    fs::File,
    io::BufWriter,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

/// The number of workload clients per server in one datacenter. A run with two datacenters has the same total number of clients.
const CLIENTS: usize = 2;
/// The timeout of the final reads: a base, plus an allowance per key.
const LAST_READS: Duration = Duration::from_secs(30);
const LAST_READ: Duration = Duration::from_millis(50);

/// Settings shared by all runs.
#[derive(Clone, Debug)]
pub struct Plan {
    /// How long faults are injected.
    pub time: Duration,
    /// The random seed. The same seed injects the same faults in the same order.
    pub seed: u64,
    /// Query parameter of linearizable reads.
    pub linear: &'static str,
    /// Log events as they happen.
    pub verbose: bool,
    /// The number of earlier runs on the same cluster.
    pub round: usize,
    /// Servers whose process no nemesis terminates.
    pub spared: Vec<usize>,
}

impl Plan {
    /// A plan for a first run, with default reads and no verbose output.
    pub fn new(time: Duration, seed: u64) -> Self {
        Self { time, seed, linear: "", verbose: false, round: 0, spared: Vec::new() }
    }
}

/// The results of a run.
#[derive(Debug)]
pub struct Outcomes {
    /// Name of the workload.
    pub workload: &'static str,
    /// The nemeses.
    pub nemesis: Mix,
    /// The number of faults injected.
    pub faults: usize,
    /// Calls that got a response.
    pub ok: usize,
    /// Calls of unknown outcome.
    pub unknown: usize,
    /// Calls that definitely had no effect, and reads without a response.
    pub failed: usize,
    /// The longest time without an acknowledged write.
    pub gap: Duration,
    /// The time from the end of fault injection until all servers were healthy.
    pub recovery: Duration,
    /// Violations found in the history.
    pub broken: Vec<Violation>,
    /// Number of keys on which the checker exceeded its search limit.
    pub undecided: usize,
    /// Violations found outside the history, such as conflicting logs or accepted replays.
    pub findings: Vec<String>,
    /// Other failures: servers that exited, panicked or did not recover, and clients that failed.
    pub failures: Vec<String>,
    /// Whether the run was interrupted.
    pub interrupted: bool,
    /// The fault events, with their times in µs.
    pub events: Vec<(u64, String)>,
}

impl Outcomes {
    /// Whether the run passed.
    pub fn passed(&self) -> bool {
        self.conclusion() == Conclusion::Passed
    }

    /// Classifies the run for the exit code.
    pub fn conclusion(&self) -> Conclusion {
        match self {
            o if !o.broken.is_empty() || !o.findings.is_empty() => Conclusion::Violation,
            o if !o.failures.is_empty() => Conclusion::Inconclusive,
            o if o.interrupted => Conclusion::Interrupted,
            o if o.undecided > 0 => Conclusion::Inconclusive,
            _ => Conclusion::Passed,
        }
    }

    /// The verdict as one word.
    pub fn verdict(&self) -> &'static str {
        match self.conclusion() {
            Conclusion::Passed => "ok",
            Conclusion::Interrupted => "interrupted",
            Conclusion::Inconclusive if self.failures.is_empty() => "undecided",
            Conclusion::Violation | Conclusion::Inconclusive | Conclusion::Skipped => "FAILED",
        }
    }
}

/// Stops the clients on drop, so that joining their threads does not hang after a panic.
pub(crate) struct StopOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub(crate) fn is_write(op: &Op) -> bool {
    matches!(
        op,
        Op::Write { .. }
            | Op::Cas { done: true, .. }
            | Op::Delete
            | Op::Add { .. }
            | Op::Remove { .. }
            | Op::Acquire { done: true, .. }
            | Op::Release { .. }
            | Op::Destroy { .. }
            | Op::Guarded { done: true, .. }
    )
}

/// Runs a workload against a running cluster while the nemeses in `mix` inject faults.
///
/// # Errors
/// A nemesis or the workload cannot be run. Violations are returned in the result.
pub fn run(
    cluster: &Cluster,
    workload: &dyn Workload,
    mix: &Mix,
    plan: &Plan,
    keep: Option<&Path>,
    interrupted: &(dyn Fn() -> bool + Sync),
) -> Result<Outcomes> {
    let attack = Attack::new(mix, cluster, plan);
    let progress = attack.check_progress(interrupted);
    let mut shared = Shared::new(cluster, format!("jepsen/{}/", plan.round), plan.linear);
    shared.forward = !workload.is_global();
    let mut first = Worker::new(&shared, 0, 0, plan.seed);
    workload.prepare(&mut first)?;
    let at_servers = CLIENTS * cluster.setup().datacenter_size();
    let clients = at_servers + CLIENTS * cluster.clients.len();
    let home = |id: usize| match id.checked_sub(at_servers) {
        None => id % cluster.servers.len(),
        Some(n) => cluster.servers.len() + n / CLIENTS,
    };
    let end = Instant::now() + plan.time;
    let over = || Instant::now() >= end || interrupted();
    let events = parking_lot::Mutex::new(Vec::new());
    let log_event = |what: &str| {
        events.lock().push((shared.now(), what.to_owned()));
        if plan.verbose {
            #[expect(clippy::print_stderr, reason = "asked for on the command line")]
            {
                eprintln!("{:8.3} s  {what}", shared.begin.elapsed().as_secs_f64());
            }
        }
    };
    let mut calls: Vec<Call<Op>> = Vec::new();
    let (mut failures, mut whole) = (Vec::new(), true);
    match progress {
        Ok(progress) => progress.iter().for_each(|progress| log_event(progress)),
        Err(e) => failures.push(format!("the progress check failed: {e:#}")),
    }
    let (attacked, recovery) = thread::scope(|scope| {
        let shared = &shared;
        let stop = StopOnDrop(&shared.stop);
        let workers: Vec<_> = (0..clients)
            .map(|id| {
                scope.spawn(move || {
                    // Enter the clients' namespace.
                    cluster.net.as_ref().map_or(Ok(()), crate::net::Net::enter)?;
                    let mut worker = Worker::new(shared, id, home(id), plan.seed);
                    while !worker.stopped() {
                        workload.step(&mut worker);
                        worker.rest();
                    }
                    anyhow::Ok(worker.calls)
                })
            })
            .collect();
        let attacked = attack.run(&over, &log_event);
        let recovery = cluster.wait_ready(interrupted);
        // Let the clients make some calls against the healed cluster.
        if attacked.is_ok() && recovery.is_ok() {
            thread::sleep(Duration::from_millis(500));
        }
        drop(stop);
        for (id, worker) in workers.into_iter().enumerate() {
            match worker.join() {
                Ok(Ok(done)) => calls.extend(done),
                Ok(Err(e)) => failures.push(format!("client {id} could not begin: {e:#}")),
                Err(_panic) => {
                    whole = false;
                    failures
                        .push(format!("client {id} panicked; its history is lost, so nothing is checked"));
                }
            }
        }
        (attacked, recovery)
    });
    if let Err(e) = attacked {
        failures.push(format!("the attack failed: {e:#}"));
    }
    let recovery = recovery.unwrap_or_else(|e| {
        // An interrupted wait for recovery is not a failure.
        if !interrupted() {
            failures.push(format!("{e:#}"));
        }
        Duration::ZERO
    });
    let written = calls.iter().any(|c| c.outcome == Outcome::Ok && is_write(&c.op));
    let ended = shared.now();
    if !interrupted() {
        if !written {
            failures.push("no write was acknowledged".into());
        }
        if attack.injected() == 0 && mix.kinds().len() > 0 {
            failures.push("no fault was injected; the run may be too short".into());
        }
        // Do the final reads even if some servers are unhealthy: the others' data may show why.
        let limit = time_of_last_reads(&calls, cluster.servers.len());
        let until = Instant::now() + limit;
        let over = || Instant::now() > until || interrupted();
        let mut last = Worker::new(&shared, clients, 0, plan.seed);
        last.over = Some(&over);
        workload.finish(&mut last);
        failures.extend(unanswered(&last.calls).filter(|_| !interrupted()));
        calls.extend(last.calls);
    }
    let mut findings: Vec<_> =
        attack.finding(&|| interrupted()).into_iter().chain(cluster.contradictions()).collect();
    if cluster.setup().ours && failures.is_empty() && !interrupted() {
        for servers in cluster.datacenter_ranges() {
            // Sending the management token is harmless when ACLs are disabled.
            match state::conflict(&Vec::from_iter(&cluster.servers[servers]), MANAGEMENT, interrupted) {
                Ok(conflict) => findings.extend(conflict),
                Err(e) => failures.push(format!("{e:#}")),
            }
        }
    }
    failures.extend(attack.failures());
    failures.extend(cluster.panics());
    if let Some(dir) = keep {
        let file = File::create(dir.join("history.jsonl"))?;
        history::write(&calls, BufWriter::new(file))?;
    }
    let count = |o: Outcome| calls.iter().filter(|c| c.outcome == o).count();
    let checked = if whole { workload.check(&calls) } else { Checked::default() };
    Ok(Outcomes {
        workload: workload.name(),
        nemesis: mix.clone(),
        faults: attack.injected(),
        ok: count(Outcome::Ok),
        unknown: calls
            .iter()
            .filter(|c| c.outcome == Outcome::Info && !matches!(c.op, Op::Expire { .. }))
            .count(),
        failed: count(Outcome::Fail),
        gap: Duration::from_micros(history::longest_gap(&calls, ended, is_write)),
        recovery,
        broken: checked.broken,
        undecided: checked.undecided.len(),
        findings,
        failures,
        // Check for Ctrl-C last, so that a run that is interrupted at any point never counts as passed.
        interrupted: interrupted(),
        events: events.into_inner(),
    })
}

/// Returns the timeout of the final reads, which grows with the number of keys and servers.
pub(crate) fn time_of_last_reads(calls: &[Call<Op>], servers: usize) -> Duration {
    let keys = calls.iter().map(|c| &c.key).collect::<BTreeSet<_>>().len();
    LAST_READS + LAST_READ * u32::try_from(keys * servers).unwrap_or(u32::MAX)
}

/// Describes the final reads that got no response, which leave the result inconclusive.
pub(crate) fn unanswered(last: &[Call<Op>]) -> Option<String> {
    let lost: Vec<_> = last.iter().filter(|c| c.outcome != Outcome::Ok).collect();
    let first = lost.first()?;
    let (n, all) = (lost.len(), last.len());
    Some(format!(
        "{n} of {all} final reads got no response; {} on server {}: {}",
        first.key,
        first.server + 1,
        first.note
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcomes() -> Outcomes {
        Outcomes {
            workload: "kv",
            nemesis: Mix::from_iter([]),
            faults: 0,
            ok: 1,
            unknown: 0,
            failed: 0,
            gap: Duration::ZERO,
            recovery: Duration::ZERO,
            broken: Vec::new(),
            undecided: 0,
            findings: Vec::new(),
            failures: Vec::new(),
            interrupted: false,
            events: Vec::new(),
        }
    }

    #[test]
    fn only_the_history_or_a_finding_makes_a_violation() {
        let text = || vec!["why".to_owned()];
        let broken = || vec![Violation { key: "k".into(), what: "why".into(), calls: Vec::new(), of: 0 }];
        let classify = |o: Outcomes| (o.conclusion(), o.verdict());
        assert_eq!(classify(outcomes()), (Conclusion::Passed, "ok"));
        assert_eq!(classify(Outcomes { broken: broken(), ..outcomes() }), (Conclusion::Violation, "FAILED"));
        assert_eq!(classify(Outcomes { findings: text(), ..outcomes() }), (Conclusion::Violation, "FAILED"));
        assert_eq!(
            classify(Outcomes { failures: text(), ..outcomes() }),
            (Conclusion::Inconclusive, "FAILED")
        );
        assert_eq!(
            classify(Outcomes { undecided: 1, ..outcomes() }),
            (Conclusion::Inconclusive, "undecided")
        );
        let interrupted = || Outcomes { interrupted: true, ..outcomes() };
        assert_eq!(classify(interrupted()), (Conclusion::Interrupted, "interrupted"));
        assert_eq!(
            classify(Outcomes { broken: broken(), ..interrupted() }),
            (Conclusion::Violation, "FAILED")
        );
    }

    #[test]
    fn a_panic_of_the_attack_stops_the_clients() {
        let stop = AtomicBool::new(false);
        let begin = Instant::now();
        let stopped = AtomicBool::new(false);
        let run = std::panic::AssertUnwindSafe(|| {
            thread::scope(|scope| {
                let guard = StopOnDrop(&stop);
                scope.spawn(|| {
                    while !stop.load(Ordering::Relaxed) && begin.elapsed() < Duration::from_secs(20) {
                        thread::sleep(Duration::from_millis(1));
                    }
                    stopped.store(stop.load(Ordering::Relaxed), Ordering::Relaxed);
                });
                if !stop.load(Ordering::Relaxed) {
                    panic!("an attack that panics, as it should");
                }
                drop(guard);
            });
        });
        assert!(std::panic::catch_unwind(run).is_err());
        assert!(stopped.into_inner());
    }

    #[test]
    fn failed_final_reads_are_reported() {
        let read = |key: &str, outcome| {
            let op = Op::Pair { value: None, copy: None };
            let (key, note) = (key.to_owned(), "out of time".to_owned());
            Call { client: 0, key, op, outcome, start: 0, end: 1, server: 1, note }
        };
        assert_eq!(unanswered(&[read("a", Outcome::Ok)]), None);
        let message =
            unanswered(&[read("a", Outcome::Ok), read("b", Outcome::Fail), read("c", Outcome::Fail)]);
        assert_eq!(
            message.as_deref(),
            Some("2 of 3 final reads got no response; b on server 2: out of time")
        );
        let keys = |n: usize| (0..n).map(|k| read(&k.to_string(), Outcome::Ok)).collect::<Vec<_>>();
        assert!(time_of_last_reads(&keys(1000), 3) > time_of_last_reads(&keys(10), 3));
    }
}
