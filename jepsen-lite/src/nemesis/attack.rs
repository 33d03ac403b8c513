//! Runs a set of nemeses (fault injectors), each on its own thread and schedule, so that their faults overlap.

use super::{Mix, Nemesis, injector::Injector, pause, processes::Processes, progress, replay::Replay};
use crate::{cluster::Cluster, net::Net, run::Plan};
use anyhow::{Result, anyhow};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{
    ops::Range,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::Duration,
};

/// Durations of a fault and of the pause between faults, in ms.
const FAULT_MS: Range<u64> = 2500..4500;
const REST_MS: Range<u64> = 1200..2500;

type Stop<'a> = &'a (dyn Fn() -> bool + Sync);
type LogEvent<'a> = &'a (dyn Fn(&str) + Sync);

/// The fault injection of one test run.
pub struct Attack<'a> {
    mix: &'a Mix,
    plan: &'a Plan,
    processes: Processes<'a>,
    replay: Replay<'a>,
    injected: AtomicUsize,
    /// The message of a failed liveness check, if any.
    stalled: Mutex<Option<String>>,
}

/// Returns the pause between faults.
/// It grows with the number of nemeses, so that only one or two faults are active on average and clients still make progress.
fn rest_ms(nemeses: usize) -> Range<u64> {
    REST_MS.start..REST_MS.end + nemeses.saturating_sub(2) as u64 * FAULT_MS.start.midpoint(FAULT_MS.end)
}

impl<'a> Attack<'a> {
    /// Creates an attack without starting it.
    pub fn new(mix: &'a Mix, cluster: &'a Cluster, plan: &'a Plan) -> Self {
        let (processes, replay) = (Processes::new(cluster, &plan.spared), Replay::new(cluster));
        Self { mix, plan, processes, replay, injected: AtomicUsize::new(0), stalled: Mutex::default() }
    }

    /// Injects and heals faults until `over`, and ends with all healed. Reports each step to `log_event`.
    ///
    /// # Errors
    /// A fault cannot be injected or healed.
    pub fn run(&self, over: Stop<'_>, log_event: LogEvent<'_>) -> Result<()> {
        let mut seeds = SmallRng::seed_from_u64(self.plan.seed);
        thread::scope(|scope| {
            let start = |kind| {
                let rng = SmallRng::from_rng(&mut seeds);
                let injector = Injector::new(kind, &self.processes, &self.replay, rng, self.plan.round);
                scope.spawn(move || self.repeat(injector, over, log_event))
            };
            let threads: Vec<_> = self.mix.kinds().map(start).collect();
            pause(Duration::MAX, over);
            let results =
                threads.into_iter().map(|t| t.join().map_err(|_panic| anyhow!("a nemesis panicked"))?);
            results.collect()
        })
    }

    fn repeat(&self, mut injector: Injector<'_>, over: Stop<'_>, log_event: LogEvent<'_>) -> Result<()> {
        self.processes.cluster.net.as_ref().map_or(Ok(()), Net::enter)?;
        loop {
            pause(Duration::from_millis(injector.rng.random_range(rest_ms(self.mix.kinds().len()))), over);
            if over() {
                // Heal once more, because another nemesis's fault may have kept a server from starting.
                return injector.heal();
            }
            let injected = injector.inject();
            if let Ok(Some(fault)) = &injected {
                log_event(fault);
                self.injected.fetch_add(1, Ordering::Relaxed);
                pause(Duration::from_millis(injector.rng.random_range(FAULT_MS)), over);
                log_event(&format!("heal {}", injector.kind.name()));
            }
            injected.and(injector.heal())?;
        }
    }

    /// Returns the run's nemesis if there is exactly one.
    ///
    /// Checks that are specific to a nemesis run only in that case, because a second fault could stall the cluster or reset its metrics.
    fn alone(&self) -> Option<Nemesis> {
        self.mix.kinds().next().filter(|_| self.mix.kinds().len() == 1)
    }

    /// Runs the nemesis's liveness check, if any, and returns a success message.
    ///
    /// Call it before the workload starts. The check needs a follower to catch up from the Raft log, and the workload's writes would cause
    /// that log to be compacted.
    ///
    /// # Errors
    /// The check cannot be set up.
    pub fn check_progress(&self, interrupted: Stop<'_>) -> Result<Option<String>> {
        let check = match self.alone().filter(|_| self.plan.round == 0) {
            Some(Nemesis::SlowDisk) => progress::election_on_slow_disks,
            Some(Nemesis::Bandwidth) => progress::catch_up_over_slow_link,
            _ => return Ok(None),
        };
        let verdict = check(self.processes.cluster, interrupted)?;
        *self.stalled.lock() = verdict.clone().err().filter(|_| !interrupted());
        self.processes.cluster.wait_ready(interrupted)?;
        Ok(verdict.ok())
    }

    /// The number of faults so far.
    pub fn injected(&self) -> usize {
        self.injected.load(Ordering::Relaxed)
    }

    /// Returns the server process failures so far.
    pub fn failures(&self) -> Vec<String> {
        self.processes.failures()
    }

    /// Returns a violation that the nemesis detected: a lack of progress, or replayed gossip that no server rejected.
    pub fn finding(&self, stop: &dyn Fn() -> bool) -> Option<String> {
        if self.alone() == Some(Nemesis::Replay) && self.processes.cluster.setup().ours {
            return self.replay.finding(stop);
        }
        self.stalled.lock().take()
    }
}
