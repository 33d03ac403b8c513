//! One way from a program to another, with clients at work all the time.

use super::Row;
use crate::{
    client::Client,
    cluster::{Cluster, PATIENCE, Server},
    history::{self, Call, Outcome},
    ops::Op,
    run::{StopOnDrop, is_write, time_of_last_reads, unanswered},
    state,
    workload::{self, Shared, Worker, Workload},
};
use anyhow::{Context, Result, bail, ensure};
use harness::stored::{self, Answers};
use rustix::process::Signal;
use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

/// What clients do: each kind by so many of them, spread over all agents.
const WORKLOADS: &str = "kv,set,lock,session,register,watch";
const CLIENTS: usize = 2;
/// Rest between two agents, in which clients see whether all is well.
const REST: Duration = Duration::from_millis(500);
const STEP: Duration = Duration::from_millis(50);

/// What a way needs.
pub(super) struct Leg<'a> {
    pub(super) cluster: &'a Cluster,
    /// Servers in the order in which they are replaced.
    pub(super) turn: [usize; 3],
    pub(super) seed: u64,
    pub(super) verbose: bool,
    /// What was answered before anything was replaced: by servers, and by the client agent about itself.
    pub(super) stored: Answers,
    pub(super) own: Answers,
    pub(super) name: &'static str,
    pub(super) interrupted: &'a (dyn Fn() -> bool + Sync),
}

impl Leg<'_> {
    /// Replaces the program of all agents by `binary`.
    ///
    /// # Errors
    /// When the clients cannot begin; not when something is found.
    pub(super) fn run(&self, binary: &Path) -> Result<Row> {
        let mut row = Row { way: self.name, ..Row::default() };
        let shared = || Shared::new(self.cluster, format!("jepsen/{}/", self.name), "");
        let mut groups: Vec<_> = workload::of(WORKLOADS)?.into_iter().map(|w| (w, shared())).collect();
        for (workload, shared) in &groups {
            workload.prepare(&mut Worker::new(shared, 0, 0, self.seed))?;
        }
        // One clock for all, so that a pause is one of all writes.
        let begin = Instant::now();
        groups.iter_mut().for_each(|(_, shared)| shared.begin = begin);
        let mut calls: Vec<Vec<Call<Op>>> = groups.iter().map(|_| Vec::new()).collect();
        thread::scope(|scope| {
            let stops: Vec<_> = groups.iter().map(|(_, shared)| StopOnDrop(&shared.stop)).collect();
            let mut workers = Vec::new();
            for (n, (workload, shared)) in groups.iter().enumerate() {
                for id in 0..CLIENTS {
                    workers.push((n, scope.spawn(move || self.work(*workload, shared, id, n))));
                }
            }
            if let Err(e) = self.replace_all(binary, &mut row)
                && !(self.interrupted)()
            {
                row.troubles.push(format!("{e:#}"));
            }
            thread::sleep(REST);
            drop(stops);
            for (n, worker) in workers {
                match worker.join() {
                    Ok(Ok(done)) => calls[n].extend(done),
                    Ok(Err(e)) => row.troubles.push(format!("a client could not begin: {e:#}")),
                    Err(_panic) => row.troubles.push("a client panicked; what it wrote is not known".into()),
                }
            }
        });
        let end = groups[0].1.now();
        let all: Vec<_> = calls.iter().flatten().cloned().collect();
        row.writes = all.iter().filter(|c| c.outcome == Outcome::Ok && is_write(&c.op)).count();
        row.pause = Duration::from_micros(history::longest_gap(&all, end, is_write));
        row.interrupted = (self.interrupted)();
        if !row.interrupted {
            for ((workload, shared), calls) in groups.iter().zip(&mut calls) {
                self.last_reads(*workload, shared, calls, &mut row);
                let checked = workload.check(calls);
                row.broken.extend(checked.broken);
                row.troubles.extend(checked.undecided.iter().map(|key| format!("{key}: undecided")));
            }
            self.compare(&mut row);
        }
        row.lost.extend(self.cluster.contradictions());
        row.troubles.extend(self.cluster.agents().flat_map(alarming));
        Ok(row)
    }

    fn work(
        &self,
        workload: &dyn Workload,
        shared: &Shared<'_>,
        id: usize,
        n: usize,
    ) -> Result<Vec<Call<Op>>> {
        // In the namespace of the clients.
        self.cluster.net.as_ref().map_or(Ok(()), crate::net::Net::enter)?;
        let agents = self.cluster.agents().count();
        let mut worker = Worker::new(shared, id, (id * 2 + n) % agents, self.seed);
        while !worker.stopped() {
            workload.step(&mut worker);
            worker.rest();
        }
        Ok(worker.calls)
    }

    /// One agent after the other, each when all are well: as an operator does it.
    fn replace_all(&self, binary: &Path, row: &mut Row) -> Result<()> {
        let clients = self.cluster.servers.len()..self.cluster.agents().count();
        for n in self.turn.into_iter().chain(clients) {
            if (self.interrupted)() {
                break;
            }
            self.wait_healthy()?;
            let agent = self.cluster.agent(n);
            let leads = if self.cluster.leader() == Some(n) { "*" } else { "" };
            row.order.push_str(&format!(
                "{}{}{leads}",
                if row.order.is_empty() { "" } else { " " },
                agent.name
            ));
            self.tell(&format!("{}: {}{leads} is replaced", self.name, agent.name));
            stop(agent)?;
            agent.becomes(binary);
            self.cluster.start(n)?;
            let took = self.cluster.wait_well(self.interrupted)?;
            self.tell(&format!("all agents answer after {:.1} s", took.as_secs_f64()));
            thread::sleep(REST);
        }
        for agent in self.cluster.agents() {
            if let Some(status) = agent.take_ended() {
                bail!("{} ended by itself: {status}", agent.name);
            }
        }
        Ok(())
    }

    /// Until every server is healthy and one of them can be spared.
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
                begin.elapsed() < PATIENCE && !(self.interrupted)(),
                "no server can be spared: {health:?}"
            );
            thread::sleep(STEP);
        }
    }

    /// Reads everything once more from each server.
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
        row.troubles.extend(unanswered(&last.calls));
        calls.extend(last.calls);
    }

    /// What was there before is answered by each server as it was, and all hold the same.
    fn compare(&self, row: &mut Row) {
        let same = |agent: &Server, before, except: &[&str]| {
            stored::wait_same(agent.http(), before, "", except).with_context(|| agent.name.clone())
        };
        let servers = self.cluster.servers.iter().map(|s| same(s, &self.stored, &[]));
        // A client agent leaves when it is stopped, and tells everything anew.
        let clients = self.cluster.clients.iter().map(|c| same(c, &self.own, &stored::PLACES));
        let wrong = servers.chain(clients).chain([state::wait_same(self.cluster)]).filter_map(Result::err);
        row.lost.extend(wrong.map(|e| format!("{e:#}")));
    }

    fn tell(&self, what: &str) {
        if self.verbose {
            #[expect(clippy::print_stderr, reason = "asked for on the command line")]
            {
                eprintln!("{what}");
            }
        }
    }
}

/// Stops an agent as a service manager does.
fn stop(agent: &Server) -> Result<()> {
    agent.signal(Signal::TERM)?;
    let Some(status) = agent.wait_end(PATIENCE) else {
        bail!("{} does not end in {} s after SIGTERM", agent.name, PATIENCE.as_secs());
    };
    // 0 after it has left, 1 when it only stops.
    ensure!(matches!(status.code(), Some(0 | 1)), "{} was stopped and failed: {status}", agent.name);
    Ok(())
}

/// Lines of an agent's log that would wake an operator. openraft calls it an error when a request or a heartbeat meets a server that is
/// being stopped; whoever sent a request is told so, too.
fn alarming(agent: &Server) -> Vec<String> {
    let log = agent.log();
    let ends = ["[ERROR] openraft::raft::raft_inner:", "[ERROR] openraft::core::heartbeat::worker:"];
    let stopped = |l: &str| ends.iter().any(|end| l.contains(end));
    let bad = log.lines().filter(|l| (l.contains("[ERROR]") && !stopped(l)) || l.contains("panicked"));
    let mut said: Vec<_> = bad.map(|l| format!("{}: {l}", agent.name)).collect();
    said.truncate(5);
    said
}
