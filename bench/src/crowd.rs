//! Benchmark T15: gossip convergence of 63 agents, and failure detection when five at a time are killed and restarted.

use crate::{
    cluster::{Agent, Plan},
    cpu,
    figure::{Figure, less},
    http,
    options::Options,
};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

const SERVERS: usize = 3;
const AGENTS: usize = 63;
const KILLED: usize = 5;
/// How many times agents are killed when benchmarking Praetor, unless `BENCH_KILLS` is set. Consul is slower and gets fewer rounds.
const KILLS: usize = 10;
const CONSUL_KILLS: usize = 2;
const LIMIT: Duration = Duration::from_secs(120);
/// Numeric gossip member statuses, as the HTTP API reports them.
const ALIVE: u64 = 1;
const FAILED: u64 = 4;

fn name(i: usize) -> String {
    format!("agent-{i:02}")
}

/// Measures convergence, and the median and slowest time until every survivor sees the killed agents as failed.
pub fn run(program: &Path, o: &Options) -> Result<Vec<Figure>> {
    let kills = match std::env::var("BENCH_KILLS") {
        Ok(n) => {
            n.parse::<usize>().ok().filter(|n| *n > 0).context("BENCH_KILLS must be a positive number")?
        }
        Err(_) if program == o.ours => KILLS,
        Err(_) => CONSUL_KILLS,
    };
    let mut logs = Logs { dir: tempfile::tempdir()?, read: BTreeMap::new() };
    let begin = Instant::now();
    let mut agents: Vec<Agent> = vec![];
    for i in 0..AGENTS {
        let plan = Plan {
            ip: format!("127.0.1.{}", i + 1),
            server: i < SERVERS,
            expect: SERVERS as u32,
            join: agents.iter().take(SERVERS).map(|a| a.lan).collect(),
            extra: json!({
                "node_name": name(i), "encrypt": "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=", "leave_on_terminate": false,
                "log_level": "info", "log_file": logs.dir.path().join(format!("{}.log", name(i))),
            }),
            core: None,
            ..Plan::default()
        };
        agents.push(Agent::spawn(program, &plan)?);
    }
    all_see(agents.iter(), ALIVE, AGENTS)?;
    let formed = begin.elapsed();
    let rss = cpu::rss_mib(agents[AGENTS - 1].pid())?;
    logs.failures_of(0..0)?;
    let mut times = vec![];
    for kill in 0..kills {
        let end = AGENTS - kill * KILLED % (AGENTS - SERVERS);
        let victims = end - KILLED..end;
        let begin = Instant::now();
        for agent in &mut agents[victims.clone()] {
            agent.child.kill()?;
        }
        all_see(agents[..victims.start].iter().chain(&agents[end..]), FAILED, KILLED)?;
        times.push(begin.elapsed().as_secs_f64());
        for agent in &mut agents[victims.clone()] {
            agent.restart()?;
        }
        all_see(agents.iter(), ALIVE, AGENTS)?;
        ensure!(
            logs.failures_of(victims)? >= KILLED * (AGENTS - KILLED),
            "failures are missing from the logs"
        );
    }
    eprintln!("T15 with {}: seconds to detect {times:.2?}", program.display());
    times.sort_by(f64::total_cmp);
    Ok(vec![
        less("s to all", formed.as_secs_f64()),
        less("s to detect, median", (times[(kills - 1) / 2] + times[kills / 2]) / 2.0),
        less("s to detect, slowest", times[kills - 1]),
        less("client MiB", rss),
    ])
}

/// Waits until each agent has listed `count` members with `status`. Polls one agent at a time to keep the load low.
fn all_see<'a>(agents: impl Iterator<Item = &'a Agent>, status: u64, count: usize) -> Result<()> {
    let end = Instant::now() + LIMIT;
    for agent in agents {
        let listed = || {
            let members = http::json(agent.http, "/v1/agent/members").ok()?;
            Some(members.as_array()?.iter().filter(|m| m["Status"] == status).count())
        };
        while listed() != Some(count) {
            ensure!(
                Instant::now() < end,
                "{} does not list {count} members with status {status}",
                agent.http
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    Ok(())
}

/// The logs of all agents. They reveal every live member that was declared failed, even too briefly for polling to notice.
struct Logs {
    dir: tempfile::TempDir,
    /// How many bytes of each file have been checked.
    read: BTreeMap<PathBuf, usize>,
}

impl Logs {
    /// Counts the member failures logged since the last call. Fails if an agent outside `killed` was declared failed.
    fn failures_of(&mut self, killed: Range<usize>) -> Result<usize> {
        let mut count = 0;
        for entry in std::fs::read_dir(self.dir.path())? {
            let path = entry?.path();
            let text = std::fs::read_to_string(&path)?;
            let end = text.rfind('\n').unwrap_or(0);
            let start = self.read.insert(path.clone(), end).unwrap_or(0);
            for line in
                text.get(start..end).unwrap_or(&text).lines().filter(|l| l.contains("EventMemberFailed"))
            {
                ensure!(
                    killed.clone().any(|i| line.contains(&name(i))),
                    "false alarm in {}: {line}",
                    path.display()
                );
                count += 1;
            }
        }
        Ok(count)
    }
}
