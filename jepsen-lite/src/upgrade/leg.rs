//! One leg of the upgrade test: a single rolling upgrade or rollback under continuous load.

use super::{
    Release, Row,
    data::Expected,
    mesh::{Caller, Mesh},
    traffic::Traffic,
};
use crate::{
    client::Client,
    cluster::{Cluster, Server, TIMEOUT},
    history::{self, Call, Outcome},
    ops::Op,
    rules::LOCK_DELAY,
    run::{StopOnDrop, is_write, time_of_last_reads, unanswered},
    workload::{self, Shared, Worker, Workload},
};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use std::{
    thread,
    time::{Duration, Instant},
};

/// The workloads, and the number of clients for each. The clients are spread over all agents.
const WORKLOADS: &str = "kv,set,lock,session,register,watch";
const CLIENTS: usize = 2;
/// How long the clients keep running after the last agent is replaced.
const REST: Duration = Duration::from_millis(500);
const STEP: Duration = Duration::from_millis(50);

/// The context of one leg.
pub(super) struct Leg<'a> {
    pub(super) cluster: &'a Cluster,
    /// Servers in the order in which they are replaced.
    pub(super) turn: [usize; 3],
    pub(super) seed: u64,
    pub(super) verbose: bool,
    /// Whether both releases time lock delays by the log's clock. Otherwise an old leader ends one early, by what that clock lags.
    pub(super) keeps_lock_delays: bool,
    pub(super) mesh: &'a Mesh<'a>,
    pub(super) name: &'static str,
    pub(super) interrupted: &'a (dyn Fn() -> bool + Sync),
}

impl Leg<'_> {
    /// Switches all agents to `release`.
    ///
    /// # Errors
    /// The clients cannot start. Violations are returned in the row.
    pub(super) fn run(&self, release: &Release, expected: &mut Expected<'_>) -> Result<Row> {
        self.under_load(expected, |expected, traffic, row| self.replace_all(release, expected, traffic, row))
    }

    /// Runs `steps` under the workloads and the mesh traffic, and then checks the histories, the data and the logs.
    pub(super) fn under_load(
        &self,
        expected: &mut Expected<'_>,
        steps: impl FnOnce(&mut Expected<'_>, &Traffic, &mut Row) -> Result<()>,
    ) -> Result<Row> {
        let mut row = Row { leg: self.name, ..Row::default() };
        let shared = || Shared::new(self.cluster, format!("jepsen/{}/", self.name), "");
        let mut groups: Vec<_> = workload::of(WORKLOADS)?.into_iter().map(|w| (w, shared())).collect();
        for (workload, shared) in &groups {
            workload.prepare(&mut Worker::new(shared, 0, 0, self.seed))?;
        }
        // All workloads share one clock, so that the longest pause is measured across all writes.
        let begin = Instant::now();
        groups.iter_mut().for_each(|(_, shared)| shared.begin = begin);
        let mut calls: Vec<Vec<Call<Op>>> = groups.iter().map(|_| Vec::new()).collect();
        let traffic = &Traffic::default();
        thread::scope(|scope| {
            let stop_traffic = StopOnDrop(&traffic.stop);
            let callers = [Caller::Allowed, Caller::Denied]
                .map(|caller| scope.spawn(move || traffic.run(self.mesh, caller, begin)));
            let stops: Vec<_> = groups.iter().map(|(_, shared)| StopOnDrop(&shared.stop)).collect();
            let mut workers = Vec::new();
            for (n, (workload, shared)) in groups.iter().enumerate() {
                for id in 0..CLIENTS {
                    workers.push((n, scope.spawn(move || self.work(*workload, shared, id, n))));
                }
            }
            if let Err(e) = steps(expected, traffic, &mut row)
                && !(self.interrupted)()
            {
                row.failures.push(format!("{e:#}"));
            }
            for agent in self.cluster.agents() {
                let ended = agent.take_ended();
                row.failures
                    .extend(ended.map(|status| format!("{} exited unexpectedly: {status}", agent.name)));
            }
            thread::sleep(REST);
            drop((stops, stop_traffic));
            for caller in callers {
                match caller.join() {
                    Ok((calls, violations)) => {
                        row.calls += calls;
                        row.mesh.extend(violations);
                    }
                    Err(_panic) => row.failures.push("a mesh caller panicked".into()),
                }
            }
            for (n, worker) in workers {
                match worker.join() {
                    Ok(Ok(done)) => calls[n].extend(done),
                    Ok(Err(e)) => row.failures.push(format!("a client could not begin: {e:#}")),
                    Err(_panic) => row.failures.push("a client panicked; its history is lost".into()),
                }
            }
        });
        if !row.mesh.is_empty() {
            row.mesh.push(self.mesh.logs());
        }
        let end = groups[0].1.now();
        let all: Vec<_> = calls.iter().flatten().cloned().collect();
        row.writes = all.iter().filter(|c| c.outcome == Outcome::Ok && is_write(&c.op)).count();
        row.pause = Duration::from_micros(history::longest_gap(&all, end, is_write));
        row.interrupted = (self.interrupted)();
        if !row.interrupted {
            for ((workload, shared), calls) in groups.iter().zip(&mut calls) {
                self.last_reads(*workload, shared, calls, &mut row);
                let checked = workload.check(calls);
                row.broken.extend(
                    checked
                        .broken
                        .into_iter()
                        .filter(|one| self.keeps_lock_delays || !one.what.contains(LOCK_DELAY)),
                );
                row.failures.extend(checked.undecided.iter().map(|key| format!("{key}: undecided")));
            }
            row.lost.extend(expected.differences());
        }
        row.lost.extend(self.cluster.contradictions());
        row.failures.extend(self.cluster.agents().flat_map(alarming));
        Ok(row)
    }

    fn work(
        &self,
        workload: &dyn Workload,
        shared: &Shared<'_>,
        id: usize,
        n: usize,
    ) -> Result<Vec<Call<Op>>> {
        // Enter the clients' namespace.
        self.cluster.net.as_ref().map_or(Ok(()), crate::net::Net::enter)?;
        let agents = self.cluster.agents().count();
        let mut worker = Worker::new(shared, id, (id * 2 + n) % agents, self.seed);
        while !worker.stopped() {
            workload.step(&mut worker);
            worker.rest();
        }
        Ok(worker.calls)
    }

    /// Replaces one agent at a time, waiting for a healthy cluster before each, as an operator would.
    fn replace_all(
        &self,
        release: &Release,
        expected: &mut Expected<'_>,
        traffic: &Traffic,
        row: &mut Row,
    ) -> Result<()> {
        let client = self.cluster.servers.len();
        let order: Vec<_> = self.turn.into_iter().chain([client]).collect();
        for (step, &n) in order.iter().enumerate() {
            if (self.interrupted)() {
                break;
            }
            self.begin_turn(n, row)?;
            if n == client {
                // Stop the proxies if the servers' release has no built-in proxy, since the client agent can no longer configure them.
                if !release.has_proxy() {
                    self.mesh.stop_proxies();
                }
                self.mesh
                    .check(expected, &format!("before-{}", self.name))
                    .context("with all servers replaced")?;
                traffic.during_restart(|| self.replace_client(client, release))?;
                self.mesh
                    .check(expected, &format!("after-{}", self.name))
                    .context("with all agents replaced")?;
            } else {
                self.replace(n, release)?;
                // Write the config entries back through a different agent after each replacement: first a replaced server, then the last
                // old server, then the client agent.
                expected.rewrite(self.cluster.agent(if step == 0 { n } else { order[step + 1] }))?;
            }
        }
        Ok(())
    }

    /// Restarts the servers with `release`, one by one.
    pub(super) fn restart_servers(&self, release: &Release, row: &mut Row) -> Result<()> {
        self.turn.into_iter().try_for_each(|n| {
            self.begin_turn(n, row)?;
            self.replace(n, release)
        })
    }

    /// Waits until agent `n` can be stopped safely, then records it in `row.order` as the next agent to be replaced.
    fn begin_turn(&self, n: usize, row: &mut Row) -> Result<()> {
        self.wait_healthy()?;
        let name = &self.cluster.agent(n).name;
        let leads = if self.cluster.leader() == Some(n) { "*" } else { "" };
        row.order.push_str(&format!("{}{name}{leads}", if row.order.is_empty() { "" } else { " " }));
        self.log_event(&format!("{}: {name}{leads} is replaced", self.name));
        Ok(())
    }

    fn replace(&self, n: usize, release: &Release) -> Result<()> {
        let agent = self.cluster.agent(n);
        stop(agent)?;
        agent.set_binary(&release.binary);
        self.cluster.start(n)?;
        let took = self.cluster.wait_ready(self.interrupted)?;
        self.log_event(&format!("all agents answer after {:.1} s", took.as_secs_f64()));
        Ok(())
    }

    /// Replaces the client agent and then its proxies, and waits until they serve.
    fn replace_client(&self, n: usize, release: &Release) -> Result<()> {
        self.replace(n, release)?;
        self.mesh.replace_proxies(release)?;
        self.mesh.wait_until(Caller::Allowed, true)?;
        self.mesh.wait_until(Caller::Switched, true)?;
        self.mesh.wait_until(Caller::Denied, false)
    }

    /// Waits until every server is healthy and the failure tolerance is at least 1.
    fn wait_healthy(&self) -> Result<()> {
        let begin = Instant::now();
        let mut client = Client::new(self.cluster.clients[0].http(), Duration::from_secs(5));
        loop {
            let health = client.send("GET", "/v1/operator/autopilot/health", "").read();
            let spare =
                |v: &serde_json::Value| v["Healthy"] == true && v["FailureTolerance"].as_u64() > Some(0);
            if matches!(&health, Ok((Some(v), _)) if spare(v)) {
                return Ok(());
            }
            ensure!(
                begin.elapsed() < TIMEOUT && !(self.interrupted)(),
                "the cluster cannot tolerate a failure: {health:?}"
            );
            thread::sleep(STEP);
        }
    }

    /// Runs the workload's final reads against each server.
    fn last_reads(
        &self,
        workload: &dyn Workload,
        shared: &Shared<'_>,
        calls: &mut Vec<Call<Op>>,
        row: &mut Row,
    ) {
        let until = Instant::now() + time_of_last_reads(calls, self.cluster.servers.len());
        let over = || Instant::now() > until || (self.interrupted)();
        let mut last = Worker::new(shared, CLIENTS, 0, self.seed);
        last.over = Some(&over);
        workload.finish(&mut last);
        row.failures.extend(unanswered(&last.calls));
        calls.extend(last.calls);
    }

    fn log_event(&self, what: &str) {
        if self.verbose {
            #[expect(clippy::print_stderr, reason = "asked for on the command line")]
            {
                eprintln!("{what}");
            }
        }
    }
}

/// Stops an agent as a service manager does.
pub(super) fn stop(agent: &Server) -> Result<()> {
    agent.signal(Signal::TERM)?;
    let Some(status) = agent.wait_end(TIMEOUT) else {
        bail!("{} did not exit within {} s after SIGTERM", agent.name, TIMEOUT.as_secs());
    };
    // The exit code is 0 after a graceful leave, and 1 after a plain shutdown.
    ensure!(matches!(status.code(), Some(0 | 1)), "{} was stopped and failed: {status}", agent.name);
    Ok(())
}

/// Returns the log lines that would alert an operator.
/// It ignores openraft's errors about requests to a stopping server, which are expected.
fn alarming(agent: &Server) -> Vec<String> {
    let log = agent.log();
    let ends = ["[ERROR] openraft::raft::raft_inner:", "[ERROR] openraft::core::heartbeat::worker:"];
    let stopped = |l: &str| ends.iter().any(|end| l.contains(end));
    let bad = log.lines().filter(|l| (l.contains("[ERROR]") && !stopped(l)) || l.contains("panicked"));
    let mut lines: Vec<_> = bad.map(|l| format!("{}: {l}", agent.name)).collect();
    lines.truncate(5);
    lines
}
