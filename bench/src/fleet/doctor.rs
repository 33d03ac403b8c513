//! The cost of `praetor doctor`.

use super::{api, config::SERVERS, running::Fleet};
use crate::cpu;
use anyhow::{Result, ensure};
use std::time::{Duration, Instant};

const RUNS: u32 = 9;
/// Longer than the time for which an agent shares an observation.
const PAUSE: Duration = Duration::from_millis(300);

/// Examines the federation through a client agent. Fails unless the report counts exactly the agents that were killed.
pub fn examine(fleet: &mut Fleet) -> Result<()> {
    let servers_cpu = |fleet: &Fleet| -> Result<Duration> {
        SERVERS.into_iter().map(|server| cpu::cpu_time(fleet.pid(server)?)).sum()
    };
    for (what, query) in [("doctor", ""), ("doctor without config entries", "?skip-config")] {
        let (mut times, mut used) = (Vec::new(), Duration::ZERO);
        for _ in 0..RUNS {
            fleet.observe(PAUSE)?;
            let (before, began) = (servers_cpu(fleet)?, Instant::now());
            let report = api::get(fleet.clients[0], &format!("/v1/operator/doctor{query}"))?;
            times.push(began.elapsed().as_millis());
            used += servers_cpu(fleet)?.saturating_sub(before);
            let mut findings = report["Findings"].as_array().into_iter().flatten();
            let failed =
                findings.find(|one| one["Kind"] == "node-failed").and_then(|one| one["Count"].as_u64());
            let is_complete = report["Unknown"].as_array().is_some_and(Vec::is_empty);
            ensure!(
                is_complete && failed.unwrap_or(0) == fleet.events.killed.len() as u64,
                "doctor reports {report}"
            );
        }
        times.sort_unstable();
        fleet.row(
            &format!("{what}: median; maximum of {RUNS}; CPU of all servers"),
            format!(
                "{} ms; {} ms; {} ms",
                times[times.len() / 2],
                times[times.len() - 1],
                (used / RUNS).as_millis()
            ),
        );
    }
    Ok(())
}
