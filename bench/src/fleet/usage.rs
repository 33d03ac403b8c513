//! The resources that the agents use.

use super::{
    api,
    config::{Node, SERVERS},
    running::Fleet,
};
use crate::cpu;
use anyhow::{Context, Result};
use std::{
    fs,
    time::{Duration, Instant},
};

/// Delay before measuring, so that gossip about the last joins can die down.
const SETTLE: Duration = Duration::from_secs(10);
/// Duration of the idle measurement, long enough for each TCP check to run twice.
const IDLE: Duration = Duration::from_secs(20);
const MIB: f64 = 1024.0 * 1024.0;

/// Measures the resource usage of the fleet once it has converged and is idle.
pub fn idle(fleet: &mut Fleet) -> Result<()> {
    fleet.observe(SETTLE)?;
    fleet.phase("idle");
    let (leader, elections) = (api::leader()?, fleet.events.elections);
    let followers = SERVERS.into_iter().filter(|server| *server != leader.0).collect();
    let groups = [("client", fleet.clients.clone()), ("leader", vec![leader.0]), ("follower", followers)];
    let cpu_times = |fleet: &Fleet| -> Result<Vec<f64>> {
        groups
            .iter()
            .map(|(_, nodes)| mean(fleet, nodes, |pid| Ok(cpu::cpu_time(pid)?.as_secs_f64())))
            .collect()
    };
    let (began, cpu_before, traffic_before) = (Instant::now(), cpu_times(fleet)?, traffic()?);
    fleet.observe(IDLE)?;
    let (seconds, cpu_after, traffic_after) = (began.elapsed().as_secs_f64(), cpu_times(fleet)?, traffic()?);

    let agents = (fleet.clients.len() + SERVERS.len()) as f64;
    let [bytes, packets] = [0, 1].map(|i| (traffic_after[i] - traffic_before[i]) / seconds / agents);
    fleet.row(
        "traffic sent per agent, with checks and IP headers",
        format!("{bytes:.0} B/s in {packets:.1} packets/s"),
    );
    for (i, (role, nodes)) in groups.iter().enumerate() {
        let percent = (cpu_after[i] - cpu_before[i]) / seconds * 100.0;
        fleet.row(&format!("{role}: CPU"), format!("{percent:.3} % of a core"));
        fleet.row(
            &format!("{role}: private memory"),
            format!("{:.1} MiB", mean(fleet, nodes, cpu::private_mib)?),
        );
        let [threads, files] = ["task", "fd"].map(|dir| {
            mean(fleet, nodes, |pid| Ok(fs::read_dir(format!("/proc/{pid}/{dir}"))?.count() as f64))
        });
        fleet.row(&format!("{role}: threads; file descriptors"), format!("{:.0}; {:.0}", threads?, files?));
        let sizes = nodes.iter().map(|node| cpu::directory_size(&fleet.dir.join(node.data_dir())));
        let mib = sizes.sum::<Result<u64>>()? as f64 / nodes.len() as f64 / MIB;
        fleet.row(&format!("{role}: data directory"), format!("{mib:.2} MiB"));
    }
    fleet.no_further_election(leader, elections)
}

/// Reports the servers' peak memory since their last start.
pub fn peak(fleet: &Fleet) -> Result<()> {
    let peaks =
        SERVERS.iter().map(|server| cpu::peak_mib(fleet.pid(*server)?)).collect::<Result<Vec<_>>>()?;
    fleet
        .row("peak resident memory of a server", format!("{:.0} MiB", peaks.into_iter().fold(0.0, f64::max)));
    Ok(())
}

fn mean(fleet: &Fleet, nodes: &[Node], of_pid: impl Fn(u32) -> Result<f64>) -> Result<f64> {
    Ok(nodes.iter().map(|node| of_pid(fleet.pid(*node)?)).sum::<Result<f64>>()? / nodes.len() as f64)
}

/// UDP datagrams that were sent in the sandbox.
pub fn datagrams() -> Result<f64> {
    let counters = fs::read_to_string("/proc/net/snmp")?;
    let mut lines = counters.lines().filter(|line| line.starts_with("Udp:")).map(str::split_whitespace);
    let (names, values) = lines.next().zip(lines.next()).context("no UDP counters")?;
    Ok(names.zip(values).find(|(name, _)| *name == "OutDatagrams").context("no OutDatagrams")?.1.parse()?)
}

/// Bytes and packets that have crossed the sandbox's loopback interface.
fn traffic() -> Result<[f64; 2]> {
    let devices = fs::read_to_string("/proc/net/dev")?;
    let line =
        devices.lines().find_map(|line| line.trim().strip_prefix("lo:")).context("no loopback interface")?;
    let mut counters = line.split_whitespace().map(str::parse::<f64>);
    Ok([counters.next().context("bytes")??, counters.next().context("packets")??])
}
