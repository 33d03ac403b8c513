//! Scripted situations that the nemeses do not create: a second cluster, an empty disk while all servers are down, a silent host, and
//! hosts that fail during an incident.

mod empty_restart;
mod health;
mod neighbor;
mod silent_host;

use crate::{
    client::{Client, Done},
    cluster::{Cluster, Server, Setup, TIMEOUT, eventually},
    net::Net,
    state,
};
use anyhow::{Context, Result, anyhow, bail};
use serde_json::Value;
use std::time::Duration;

/// Servers per cluster.
const SERVERS: usize = 3;
const REQUEST: Duration = Duration::from_secs(3);
const STEP: Duration = Duration::from_millis(100);
/// Agent settings that make requests fail fast when there is no leader, and stop autopilot from removing a dead server.
const SETTINGS: &str =
    "performance { rpc_hold_timeout = \"1s\" }\nautopilot { cleanup_dead_servers = false }\n";

/// The violation that a scenario found, if any.
pub type Verdict = Option<String>;

/// A scripted test and its checks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Scenario {
    /// A second cluster has the same datacenter name and gossip key, takes over addresses, and is joined explicitly.
    Neighbor,
    /// All servers stop, and the first returns with an empty disk while clients read with `stale`.
    EmptyRestart,
    /// Each server in turn loses all packets while client agents have blocking queries.
    SilentHost,
    /// Hosts and checks fail during incidents of the servers, and discovery and locks are compared with the truth.
    Health,
}

/// The context shared by the steps of a scenario.
struct Stage<'a> {
    cluster: &'a Cluster,
    net: &'a Net,
    /// How long to observe each condition that must keep holding.
    observe: Duration,
    stop: &'a (dyn Fn() -> bool + Sync),
}

impl Scenario {
    /// All scenarios.
    pub const ALL: [Self; 4] = [Self::Neighbor, Self::EmptyRestart, Self::SilentHost, Self::Health];

    /// The name on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Neighbor => "neighbor",
            Self::EmptyRestart => "empty-restart",
            Self::SilentHost => "silent-host",
            Self::Health => "health",
        }
    }

    /// Runs the scenario in network namespaces, with the number of agents that it needs. `observe` is how long to watch for each violation.
    ///
    /// # Errors
    /// The scenario could not be set up. This is not a violation.
    pub fn run(self, setup: &Setup, observe: Duration, stop: &(dyn Fn() -> bool + Sync)) -> Result<Verdict> {
        let (servers, clients) = match self {
            Self::Neighbor => (2 * SERVERS, 1),
            Self::EmptyRestart => (SERVERS, 1),
            Self::SilentHost => (SERVERS, 2),
            Self::Health => (SERVERS, health::CLIENTS),
        };
        let setup = Setup { servers, clients, spaces: true, raft_multiplier: 2, ..setup.clone() };
        let cluster = if self == Self::Health {
            let setup = Setup { small_disks: true, clocks: true, slow_disks: true, ..setup };
            Cluster::neighbors(&setup, SERVERS, health::SETTINGS)?
        } else {
            Cluster::neighbors(&setup, SERVERS, SETTINGS)?
        };
        let net = cluster.net.as_ref().context("scenarios need network namespaces")?;
        // Use a separate thread, because a thread that enters the clients' network namespace stays in it.
        let work = || {
            net.enter()?;
            cluster.start_all()?;
            cluster.wait_ready(stop)?;
            let stage = Stage { cluster: &cluster, net, observe, stop };
            (0..servers).step_by(SERVERS).try_for_each(|first| cluster.wait_voters(first, stop))?;
            let verdict = match self {
                Self::Neighbor => neighbor::run(&stage),
                Self::EmptyRestart => empty_restart::run(&stage),
                Self::SilentHost => silent_host::run(&stage),
                Self::Health => health::run(&stage),
            };
            match cluster.panics() {
                panics if panics.is_empty() || matches!(verdict, Ok(Some(_))) => verdict,
                panics => Err(anyhow!(panics.join("\n"))),
            }
        };
        std::thread::scope(|scope| scope.spawn(work).join()).map_err(|_panic| anyhow!("the run panicked"))?
    }
}

impl Stage<'_> {
    /// Sends a GET to agent `n` and returns the JSON body; `null` for a 404.
    fn get(&self, n: usize, path: &str) -> Result<Value> {
        let read = Client::new(self.cluster.agent(n).http(), REQUEST).send("GET", path, "").read();
        Ok(read.map_err(|e| anyhow!("{path}: {e}"))?.0.unwrap_or_default())
    }

    /// Repeats an idempotent write until agent `n` acknowledges it.
    fn put(&self, n: usize, path: &str, body: &str) -> Result<()> {
        self.wait(|| {
            match Client::new(self.cluster.agent(n).http(), REQUEST).send("PUT", path, body).done() {
                Done::Yes(_) => Ok(()),
                failed => bail!("{path}: {failed:?}"),
            }
        })
    }

    fn wait<T>(&self, step: impl FnMut() -> Result<T>) -> Result<T> {
        eventually(TIMEOUT, self.stop, step)
    }

    /// Drops all packets between agent `n` and `others`, without a reset or an ICMP error.
    fn cut(&self, n: usize, others: impl Iterator<Item = usize>) {
        self.net.switch.set(|rules| rules.cut.extend(others.flat_map(|other| [(n, other), (other, n)])));
    }

    /// Compares the states of the servers of one cluster.
    fn compare_states(&self, servers: impl Iterator<Item = usize>) -> Result<Verdict> {
        let servers: Vec<&Server> = servers.map(|n| self.cluster.agent(n)).collect();
        if self.cluster.setup().ours { state::conflict(&servers, "", self.stop) } else { Ok(None) }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
