//! Runs one cluster through many rounds of workloads and faults. Fails on a violation, or if memory, descriptors or disk use keep growing.
//!
//! No nemesis stops the first server of a datacenter, because a restart would hide a leak.

pub mod cleanup;
pub mod trend;

use crate::{
    attack::{DEFAULT_MULTIPLIER, with_cluster},
    cluster::{Cluster, Setup, TIMEOUT, Usage, eventually},
    exit::Conclusion,
    nemesis::Mix,
    report,
    run::{Plan, run},
    workload::{self, Workload},
};
use anyhow::{Context, Result};
use std::{
    fs::File,
    io::Write,
    time::{Duration, Instant},
};
use trend::{SAMPLES_MIN, Trend};

const MIB: u64 = 1 << 20;

/// A measured resource.
struct Resource {
    name: &'static str,
    of: fn(&Usage) -> u64,
    /// The unit for printing.
    unit: u64,
    /// The largest growth from one quarter of the soak test to the next that is ignored as noise.
    noise: u64,
    survives_restarts: bool,
}

const RESOURCES: [Resource; 3] = [
    Resource { name: "memory, MiB", of: |u| u.memory, unit: MIB, noise: 2 * MIB, survives_restarts: false },
    Resource { name: "descriptors", of: |u| u.descriptors, unit: 1, noise: 3, survives_restarts: false },
    Resource { name: "disk, MiB", of: |u| u.disk, unit: MIB, noise: 3 * MIB, survives_restarts: true },
];

/// The parameters of a soak test.
pub struct Soak<'a> {
    /// The workloads, used round-robin.
    pub workloads: &'a [&'static dyn Workload],
    /// The nemeses of every round.
    pub mix: &'a Mix,
    /// The plan of the first round.
    pub plan: Plan,
    /// The length of the run. It lasts at least [`SAMPLES_MIN`] rounds.
    pub time: Duration,
    /// Whether to end early.
    pub interrupted: &'a (dyn Fn() -> bool + Sync),
    /// Receives the lines of the report.
    pub print: &'a (dyn Fn(String) + Sync),
}

impl Soak<'_> {
    /// Returns the result of each round, followed by the result of the growth check. Writes `usage.csv` and the histories of failed
    /// rounds to the setup's directory.
    ///
    /// # Errors
    /// The cluster does not start.
    pub fn run(&self, setup: &Setup) -> Result<Vec<Conclusion>> {
        let setup = Setup { raft_multiplier: DEFAULT_MULTIPLIER, ..setup.clone() };
        with_cluster(&setup, &workload::acl_settings(), self.interrupted, |cluster| {
            let mut conclusions = Vec::new();
            let last = match self.rounds(cluster, &mut conclusions) {
                _ if (self.interrupted)() => Conclusion::Interrupted,
                Ok(samples) => self.judge(cluster, &samples),
                Err(e) => {
                    (self.print)(format!("FAILED: the run cannot continue: {e:#}"));
                    Conclusion::Inconclusive
                }
            };
            conclusions.push(last);
            Ok(conclusions)
        })
    }

    /// Runs the soak rounds and returns each server's resource usage after each round.
    fn rounds(&self, cluster: &Cluster, conclusions: &mut Vec<Conclusion>) -> Result<Vec<Vec<Usage>>> {
        let (begin, dir) = (Instant::now(), &cluster.setup().dir);
        let mut samples = vec![Vec::new(); cluster.servers.len()];
        let mut csv = File::create(dir.join("usage.csv"))?;
        writeln!(csv, "round,seconds,server,memory,descriptors,disk")?;
        let (mut operations, mut faults) = (0, 0);
        for (round, workload) in self.workloads.iter().cycle().enumerate() {
            if (self.interrupted)() || (round >= SAMPLES_MIN && begin.elapsed() >= self.time) {
                break;
            }
            let seed = self.plan.seed.wrapping_add(round as u64);
            let plan = Plan { seed, round, spared: spared(cluster), ..self.plan.clone() };
            let outcomes = run(cluster, *workload, self.mix, &plan, Some(dir), self.interrupted)?;
            (self.print)(report::text(&outcomes, None));
            conclusions.push(outcomes.conclusion());
            operations += outcomes.ok + outcomes.unknown + outcomes.failed;
            faults += outcomes.faults;
            if !outcomes.passed() {
                std::fs::rename(dir.join("history.jsonl"), dir.join(format!("history-{round}.jsonl")))?;
            }
            // Stop after a panic, which every later round would report again.
            anyhow::ensure!(cluster.panics().is_empty(), "a server has panicked");
            cluster.start_all()?;
            eventually(TIMEOUT, self.interrupted, || cleanup::delete_data(cluster)).context("cleanup")?;
            for (server, samples) in cluster.servers.iter().zip(&mut samples) {
                let usage @ Usage { memory, descriptors, disk } = server.usage()?;
                let seconds = begin.elapsed().as_secs();
                writeln!(csv, "{round},{seconds},{},{memory},{descriptors},{disk}", server.name)?;
                samples.push(usage);
            }
        }
        let failed = conclusions
            .iter()
            .filter(|c| matches!(c, Conclusion::Violation | Conclusion::Inconclusive))
            .count();
        (self.print)(format!(
            "{} rounds in {} s, {failed} failed; {operations} operations, {faults} faults",
            conclusions.len(),
            begin.elapsed().as_secs()
        ));
        Ok(samples)
    }

    fn judge(&self, cluster: &Cluster, samples: &[Vec<Usage>]) -> Conclusion {
        (self.print)("server   resource     minima of the last three quarters  verdict".into());
        let (spared, mut conclusion) = (spared(cluster), Conclusion::Passed);
        for (n, (server, samples)) in cluster.servers.iter().zip(samples).enumerate() {
            for resource in RESOURCES.iter().filter(|r| r.survives_restarts || spared.contains(&n)) {
                let Some(trend) = Trend::of(&samples.iter().map(resource.of).collect::<Vec<_>>()) else {
                    return Conclusion::Inconclusive;
                };
                let grows = trend.grows(resource.noise);
                if grows {
                    conclusion = Conclusion::Violation;
                }
                let minima =
                    trend.0.map(|minimum| format!("{:>11.1}", minimum as f64 / resource.unit as f64));
                let verdict = if grows { "FAILED: keeps growing" } else { "ok" };
                (self.print)(format!(
                    "{:<8} {:<12} {}  {verdict}",
                    server.name,
                    resource.name,
                    minima.concat()
                ));
            }
        }
        conclusion
    }
}

fn spared(cluster: &Cluster) -> Vec<usize> {
    cluster.datacenter_ranges().into_iter().map(|servers| servers.start).collect()
}
