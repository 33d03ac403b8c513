//! Overload as a fault: floods one agent with costly requests, and checks that ordinary callers and the cluster are unharmed.
//!
//! `plan`, `data`, `request` and `verdict` are pure. `stage` runs the agents, `flood` and `callers` are their clients, and `monitor`
//! observes them.

mod callers;
mod data;
mod dns;
mod flood;
mod monitor;
mod plan;
mod request;
mod routes;
mod stage;
mod verdict;

pub use flood::Tally;
pub use plan::Plan;
pub use routes::Route;
pub use verdict::{Latency, Outcome};

use crate::{client::Client, cluster::Setup, net};
use anyhow::{Result, ensure};
use callers::{Host, PROGRAMS};
use flood::Flood;
use monitor::{Memory, Standing};
use stage::{OTHER_HOST, Stage, joined};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};
use verdict::{AFTERMATH_BOUND, Observations};

/// The pause between two changes of the flooded data.
const CHANGE: Duration = Duration::from_millis(25);

/// How long a run lasts.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// The length of the flood.
    pub flood: Duration,
    /// When load that is left afterwards counts as endless.
    pub aftermath: Duration,
}

impl Times {
    /// The times for an optimised build, which waits no longer for the load to end than the bound allows.
    pub fn new(flood: Duration) -> Self {
        Self { flood, aftermath: AFTERMATH_BOUND }
    }
}

/// Runs a plan in a network namespace of its own. Of `setup`, it uses the binary and the directory.
///
/// # Errors
/// The run could not be set up or observed. This is not a violation.
pub fn run(setup: &Setup, plan: &Plan, times: Times, stop: &(dyn Fn() -> bool + Sync)) -> Result<Outcome> {
    net::isolated(|| {
        let stage = Stage::start(setup, plan, stop)?;
        let flood = prepare(&stage)?;
        Ok(observe(&stage, flood, times)?.judge(plan))
    })
}

/// Stores the data, and builds the flood while a request is still cheap to try.
fn prepare(stage: &Stage<'_>) -> Result<Flood> {
    let data = stage.plan.load.data();
    for request in data.iter().flat_map(|data| data.essentials()) {
        stage.wait(|| stage.send(stage.target, &request))?;
    }
    // A follower has applied those writes once it answers a default read, so that the flood's first request can be a stale one.
    stage.wait(|| stage.send(stage.target, &request::Request::get("/v1/catalog/services")))?;
    let flood = Flood::prepare(stage)?;
    data.iter().try_for_each(|data| stage.store(&data.bulk()))?;
    Ok(flood)
}

fn observe(stage: &Stage<'_>, flood: Flood, times: Times) -> Result<Observations> {
    let state_before = stage.plan.load.is_write().then(|| monitor::state_bytes(stage)).transpose()?;
    let hosts = [Host::prepare(stage, stage.target)?, Host::prepare(stage, OTHER_HOST)?];
    let before = stage.wait(|| {
        let standing = Standing::read(stage)?;
        ensure!(standing.members.values().all(Option::is_some), "not all agents are alive: {standing:?}");
        Ok(standing)
    })?;
    stage.arm()?;
    let memory = Memory::new(stage)?;
    let has_settled = AtomicBool::new(false);
    let mut seen = thread::scope(|scope| {
        let growth = scope.spawn(|| Ok(memory.watch(&|| has_settled.load(Ordering::Relaxed))));
        let seen = endure(stage, flood, &hosts, times);
        has_settled.store(true, Ordering::Relaxed);
        anyhow::Ok(Observations { growth: joined(growth)?, ..seen? })
    })?;
    seen.crashes.extend(crashes(stage));
    if seen.crashes.is_empty() {
        seen.standings = Some((before, Standing::read(stage)?));
        // A snapshot takes time, so it is only taken if it can change the verdict.
        if let Some(before) = state_before.filter(|_| seen.highest_growth() > seen.memory_allowance()) {
            seen.stored_bytes = monitor::state_bytes(stage)?.saturating_sub(before);
        }
    }
    Ok(seen)
}

/// Runs the flood beside the ordinary callers, and waits until the agents are idle again.
fn endure(stage: &Stage<'_>, flood: Flood, hosts: &[Host<'_>], times: Times) -> Result<Observations> {
    let end = Instant::now() + times.flood;
    let is_over = &|| Instant::now() >= end || (stage.stop)();
    let cpu_time = || stage.cluster.agents().filter_map(|agent| agent.cpu_time().ok()).sum::<Duration>();
    let cpu_before = cpu_time();
    let host = rustix::system::sysinfo();
    let host_memory = host.totalram as u64 * u64::from(host.mem_unit);
    let mut seen = Observations { time: times.flood, host_memory, ..Observations::default() };
    thread::scope(|scope| {
        let programs = hosts.iter().flat_map(|host| PROGRAMS.map(|program| (host, program)));
        let callers: Vec<_> =
            programs.map(|(host, program)| scope.spawn(move || Ok(host.run(program, is_over)))).collect();
        scope.spawn(|| change_data(stage, is_over));
        seen.tally = joined(scope.spawn(|| flood.run(times.flood, is_over)))?;
        seen.cpu_time = cpu_time().saturating_sub(cpu_before);
        for caller in callers {
            seen.samples.extend(joined(caller)?);
        }
        anyhow::Ok(())
    })?;
    // The locks are read first, because nobody renews their sessions from now on.
    if stage.cluster.agents().all(|agent| agent.memory().is_ok()) {
        for host in hosts {
            match host.holds_lock() {
                Ok(true) => {}
                Ok(false) => seen.lost_locks.push(host.name().to_owned()),
                Err(error) => {
                    seen.crashes.push(format!("{} did not recover: {error:#}", host.name()));
                    break;
                }
            }
        }
    }
    seen.aftermath = monitor::settle(stage, end, times.aftermath)?;
    Ok(seen)
}

/// Keeps changing the flooded data, so that blocking queries wake and no response stays valid.
fn change_data(stage: &Stage<'_>, is_over: &dyn Fn() -> bool) {
    let Some(data) = stage.plan.load.data().last() else { return };
    let mut client = Client::new(stage.flooded().http(), Duration::from_secs(1));
    for round in (1..).take_while(|_| !is_over()) {
        // These writes are a part of the flood, so they may fail.
        let _result = stage.send_on(&mut client, &data.change(round));
        thread::sleep(CHANGE);
    }
}

fn crashes(stage: &Stage<'_>) -> Vec<String> {
    let ended = stage.cluster.agents().filter_map(|agent| match agent.take_ended() {
        Some(status) => Some(format!("{} ended with {status}", agent.name)),
        None => (!agent.runs()).then(|| format!("{} was killed for its memory", agent.name)),
    });
    ended.chain(stage.cluster.panics()).collect()
}
