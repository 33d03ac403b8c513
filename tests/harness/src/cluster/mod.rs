//! Runs the example datacenter of `configs/cluster` as real processes in a temporary directory.

mod dns;
mod node;
mod tls;

pub use crate::settings::WAIT_TIMEOUT;
pub use dns::query_dns;
pub use node::Node;

use crate::process::{binary, free_ports, now};
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};
use tempfile::TempDir;

const STEP: Duration = Duration::from_millis(10);

/// Polls `ready` until it returns a value. Also returns the elapsed time.
///
/// # Errors
/// The wait times out. The message includes `what`.
pub fn wait_for<T>(what: &str, mut ready: impl FnMut() -> Option<T>) -> Result<(T, Duration)> {
    let start: Instant = now();
    loop {
        if let Some(found) = ready() {
            return Ok((found, start.elapsed()));
        }
        if start.elapsed() > *WAIT_TIMEOUT {
            bail!("waited {:?} in vain: {what}", *WAIT_TIMEOUT);
        }
        thread::sleep(STEP);
    }
}

/// `configs/cluster` of this checkout.
pub fn examples() -> PathBuf {
    crate::in_tests("../configs/cluster")
}

/// The agents and their working directory. The agents are killed on drop.
#[derive(Debug)]
pub struct Cluster {
    /// Agents: servers first.
    pub nodes: Vec<Node>,
    dir: TempDir,
}

impl Cluster {
    /// Prepares the example's servers and clients without starting them. They keep the example's IP addresses, but use free ports and
    /// temporary data directories, so that they do not disturb a running agent.
    ///
    /// # Errors
    /// No ports or disk space are available.
    pub fn new(servers: u8, clients: u8) -> Result<Self> {
        let binary = binary()?;
        let dir = crate::scratch("cluster-")?;
        // The example configuration puts servers on 127.0.0.1-3 and clients on 127.0.0.4-5.
        let names = (1..=servers).map(|n| (format!("server{n}"), n));
        let names = names.chain((1..=clients).map(|n| (format!("client{n}"), n + 3)));
        let ports = free_ports(5)?.as_slice().try_into()?;
        let nodes = names
            .map(|(name, last)| Node::new(&binary, dir.path(), name, Ipv4Addr::new(127, 0, 0, last), ports))
            .collect::<Result<_>>()?;
        Ok(Self { nodes, dir })
    }

    /// Starts every stopped agent.
    ///
    /// # Errors
    /// An agent cannot be started.
    pub fn start(&mut self) -> Result<()> {
        self.nodes.iter_mut().filter(|n| !n.runs()).try_for_each(Node::start)
    }

    /// The agents' working directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the agent called `name`.
    ///
    /// # Errors
    /// There is no such agent.
    pub fn node(&self, name: &str) -> Result<&Node> {
        self.nodes.iter().find(|n| n.name == name).with_context(|| format!("no node {name}"))
    }

    /// Returns the agent called `name`.
    ///
    /// # Errors
    /// There is no such agent.
    pub fn node_mut(&mut self, name: &str) -> Result<&mut Node> {
        self.nodes.iter_mut().find(|n| n.name == name).with_context(|| format!("no node {name}"))
    }

    /// Waits until every running agent reaches a leader and sees `nodes` healthy nodes. Returns the elapsed time.
    ///
    /// # Errors
    /// The wait times out. The message includes the agents' logs.
    pub fn wait_formed(&self, nodes: usize) -> Result<Duration> {
        let formed = |node: &Node| {
            let checks = node.get("/v1/health/state/passing?stale")?;
            let serf = checks.as_array()?.iter().filter(|c| c["CheckID"] == "serfHealth").count();
            let leader = node.get("/v1/status/leader")?;
            let linear = node.get("/v1/catalog/nodes")?.as_array()?.len();
            (serf == nodes && linear >= nodes && leader.as_str().is_some_and(|l| !l.is_empty())).then_some(())
        };
        let all = || self.nodes.iter().filter(|n| n.runs()).all(|n| formed(n).is_some()).then_some(());
        match wait_for(&format!("{nodes} healthy nodes on every agent"), all) {
            Ok(((), took)) => Ok(took),
            Err(e) => bail!("{e}\n{}", self.logs()),
        }
    }

    /// Returns the leader that a running agent reports.
    ///
    /// # Errors
    /// There is no leader.
    pub fn leader(&self) -> Result<String> {
        let find = || {
            self.nodes.iter().filter(|n| n.runs()).find_map(|n| {
                let addr = n.get("/v1/status/leader")?;
                let ip = addr.as_str()?.split(':').next()?.to_owned();
                let leads = self.nodes.iter().find(|n| n.ip.to_string() == ip && n.runs())?;
                Some(leads.name.clone())
            })
        };
        Ok(wait_for("a leader", find)?.0)
    }

    /// Waits until every running agent's response to `path` satisfies `good`.
    ///
    /// # Errors
    /// The wait times out.
    pub fn wait_everywhere(&self, what: &str, path: &str, good: impl Fn(&Value) -> bool) -> Result<Duration> {
        let all = || {
            let running = self.nodes.iter().filter(|n| n.runs());
            running.into_iter().all(|n| n.get(path).is_some_and(|v| good(&v))).then_some(())
        };
        match wait_for(what, all) {
            Ok(((), took)) => Ok(took),
            Err(e) => bail!("{e}\n{}", self.logs()),
        }
    }

    /// Returns the log tails, for failure messages.
    pub fn logs(&self) -> String {
        let tail = |n: &Node| {
            let log = n.log();
            let lines: Vec<_> = log.lines().rev().take(25).collect();
            lines.into_iter().rev().fold(format!("--- {}\n", n.name), |out, line| out + line + "\n")
        };
        self.nodes.iter().map(tail).collect()
    }

    /// Panics that any agent logged.
    pub fn panics(&self) -> Vec<String> {
        let of = |n: &Node| -> Vec<String> {
            let log = n.log();
            let bad = log.lines().filter(|l| l.contains("panicked at") || l.contains("task panicked"));
            bad.map(|l| format!("{}: {l}", n.name)).collect()
        };
        self.nodes.iter().flat_map(of).collect()
    }
}
