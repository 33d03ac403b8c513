//! Servers under attack: real processes with directories, addresses and disks of their own.

mod clock;
mod config;
mod disk;
mod log;
mod preload;
mod server;
mod syncs;
mod usage;

pub use clock::Clock;
pub use config::MANAGEMENT;
pub use preload::try_preload;
pub use server::Server;
pub use usage::Usage;

use crate::{
    client::{Client, Done},
    net::Net,
};
use anyhow::{Result, bail, ensure};
use disk::Disk;
use faults::Fault;
use harness::process::{clean_command, free_ports};
use parking_lot::Mutex;
use server::{Place, Process};
use std::{
    fs::OpenOptions,
    net::{Ipv4Addr, SocketAddr},
    ops::Range,
    path::{Path, PathBuf},
    process::Stdio,
    sync::atomic::{AtomicU32, Ordering},
    time::{Duration, Instant},
};
use syncs::Syncs;

/// Patience with servers that should be well.
pub const PATIENCE: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_millis(50);

/// What to run.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The program.
    pub binary: PathBuf,
    /// Whether it is ours; otherwise its own promises are not looked at.
    pub ours: bool,
    /// How many servers.
    pub servers: usize,
    /// How many client agents beside them.
    pub clients: usize,
    /// `performance.raft_multiplier`.
    pub raft_multiplier: u32,
    /// A mistake that all of them make.
    pub fault: Option<Fault>,
    /// Where they work.
    pub dir: PathBuf,
    /// Namespaces instead of ports of 127.0.0.1.
    pub spaces: bool,
    /// Each data directory is a small file system of its own.
    pub small_disks: bool,
    /// Clocks can be set.
    pub clocks: bool,
    /// Syncs can be delayed.
    pub slow_disks: bool,
    /// The first half of the servers is a primary datacenter with ACLs, and the second half its secondary.
    pub federated: bool,
    /// Where random choices come from.
    pub seed: u64,
}

impl Setup {
    /// Three servers of ours in network namespaces, without a fault.
    pub fn new(binary: PathBuf, dir: PathBuf) -> Self {
        Self {
            binary,
            ours: true,
            servers: 3,
            clients: 0,
            raft_multiplier: 1,
            fault: None,
            dir,
            spaces: true,
            small_disks: false,
            clocks: false,
            slow_disks: false,
            federated: false,
            seed: 0,
        }
    }

    /// Adds a secondary datacenter of the same size.
    #[must_use]
    pub fn with_secondary(self) -> Self {
        Self { servers: 2 * self.servers, federated: true, ..self }
    }

    /// Servers per datacenter.
    pub fn datacenter_size(&self) -> usize {
        if self.federated { self.servers / 2 } else { self.servers }
    }
}

/// All servers. Dropping it ends them and takes away what was made for them.
pub struct Cluster {
    /// Servers.
    pub servers: Vec<Server>,
    /// Client agents.
    pub clients: Vec<Server>,
    /// The network between them; `None` on 127.0.0.1.
    pub net: Option<Net>,
    setup: Setup,
    layout: Layout,
}

/// How the servers are divided, and what is added to each agent's configuration.
struct Layout {
    /// Servers per cluster.
    size: usize,
    /// Whether the clusters all have the same datacenter name.
    same_name: bool,
    settings: String,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Before their disks and namespaces go.
        self.agents().for_each(Server::kill);
    }
}

impl Cluster {
    /// Prepares servers and starts none. `settings` are added to the configuration of each.
    ///
    /// # Errors
    /// When this machine does not give what the setup needs; says what.
    pub fn new(setup: &Setup, settings: &str) -> Result<Self> {
        ensure!(setup.spaces || !setup.federated, "federated datacenters need network namespaces");
        Self::datacenters(setup, setup.datacenter_size(), settings)
    }

    /// As [`Self::new`], with every `size` servers forming a datacenter of their own. Client agents join the first.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn datacenters(setup: &Setup, size: usize, settings: &str) -> Result<Self> {
        Self::with_layout(setup, Layout { size, same_name: false, settings: settings.to_owned() })
    }

    /// As [`Self::datacenters`], but all clusters have the same datacenter name, as they have the same gossip key.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn neighbors(setup: &Setup, size: usize, settings: &str) -> Result<Self> {
        Self::with_layout(setup, Layout { size, same_name: true, settings: settings.to_owned() })
    }

    fn with_layout(setup: &Setup, layout: Layout) -> Result<Self> {
        let all = setup.servers + setup.clients;
        let net = setup.spaces.then(|| Net::new(all, setup.seed)).transpose()?;
        let ports = if setup.spaces { Vec::new() } else { free_ports(3 * all)? };
        let place = |n: usize| match &net {
            Some(net) => Place { http: (net.address(n), 8500).into(), rpc: 8300, lan: 8301 },
            None => Place {
                http: (Ipv4Addr::LOCALHOST, ports[3 * n]).into(),
                rpc: ports[3 * n + 1],
                lan: ports[3 * n + 2],
            },
        };
        let mut servers = Vec::new();
        for n in 0..all {
            let name = match n.checked_sub(setup.servers) {
                None => format!("server{}", n + 1),
                Some(client) => format!("client{}", client + 1),
            };
            let dir = setup.dir.join(&name);
            std::fs::create_dir_all(&dir)?;
            let disk = setup.small_disks.then(|| Disk::mount(&dir.join("data"))).transpose()?;
            let clock = setup.clocks.then(|| Clock::new(&setup.dir, &name)).transpose()?;
            let syncs = setup.slow_disks.then(|| Syncs::new(&setup.dir, &name)).transpose()?;
            let (process, epoch) = (Mutex::new(None), AtomicU32::new(0));
            let (space, binary) = (n, Mutex::new(setup.binary.clone()));
            servers.push(Server {
                name,
                space,
                binary,
                place: place(n),
                process,
                epoch,
                dir,
                disk,
                clock,
                syncs,
            });
        }
        let clients = servers.split_off(setup.servers);
        let cluster = Self { servers, clients, net, setup: setup.clone(), layout };
        for agent in cluster.agents() {
            cluster.write_config(agent, &agent.name, cluster.datacenter_of(agent.space))?;
        }
        Ok(cluster)
    }

    /// Servers, then client agents.
    pub fn agents(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().chain(&self.clients)
    }

    /// The servers of each datacenter.
    pub fn datacenter_ranges(&self) -> Vec<Range<usize>> {
        let size = self.layout.size;
        (0..self.servers.len()).step_by(size).map(|first| first..first + size).collect()
    }

    /// The datacenter of agent `n`, from 0.
    pub fn datacenter_of(&self, n: usize) -> usize {
        if n < self.servers.len() { n / self.layout.size } else { 0 }
    }

    /// A server or, behind the last of them, a client agent.
    pub fn agent(&self, n: usize) -> &Server {
        n.checked_sub(self.servers.len()).map_or_else(|| &self.servers[n], |client| &self.clients[client])
    }

    /// Gives the address of agent `n` to a new one of this name, which joins the cluster numbered `home`.
    ///
    /// # Errors
    /// When its files cannot be replaced, or the program cannot be run.
    pub fn reuse_address(&self, n: usize, name: &str, home: usize) -> Result<()> {
        let agent = self.agent(n);
        agent.kill();
        agent.forget()?;
        self.write_config(agent, name, home)?;
        self.start(n)
    }

    /// Starts a server that does not run, or a client agent; its log goes on.
    ///
    /// # Errors
    /// When the program cannot be run.
    pub fn start(&self, n: usize) -> Result<()> {
        let server = self.agent(n);
        let binary = server.binary.lock().clone();
        let mut process = server.process.lock();
        if process.is_some() {
            return Ok(());
        }
        let log = OpenOptions::new().create(true).append(true).open(server.dir.join("log"))?;
        let mut command = match &self.net {
            None => clean_command(&binary),
            Some(net) => {
                let mut command = clean_command(Path::new("ip"));
                command.args(["netns", "exec", net.space(n)]).arg(&binary);
                command
            }
        };
        command.args(["agent", "-config-file"]).arg(server.dir.join("config.hcl"));
        command.arg("-config-file").arg(server.dir.join("settings.hcl"));
        if let Some(fault) = self.setup.fault {
            command.env("PRAETOR_FAULT", fault.name());
        }
        let libraries =
            [server.clock.as_ref().map(Clock::library), server.syncs.as_ref().map(Syncs::library)];
        preload::apply(libraries.into_iter().flatten(), &mut command);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        // Ctrl-C is for this program, which ends servers in its own time.
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        *process = Some(Process::spawn(&mut command)?);
        server.epoch.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    /// Starts whatever does not run.
    ///
    /// # Errors
    /// When the program cannot be run.
    pub fn start_all(&self) -> Result<()> {
        (0..self.servers.len() + self.clients.len()).try_for_each(|n| self.start(n))
    }

    /// Waits until every agent answers a linearizable read and takes a write, and tells how long it took.
    /// In a federation, the read is from the other datacenter.
    ///
    /// # Errors
    /// When one does not in time, with the ends of the logs.
    pub fn wait_well(&self, stop: &dyn Fn() -> bool) -> Result<Duration> {
        let begin = Instant::now();
        for (n, server) in self.agents().enumerate() {
            let mut client = Client::new(server.http(), Duration::from_secs(3));
            let read = match self.datacenter_of(n) {
                own if self.setup.federated => format!("/v1/catalog/nodes?consistent&dc=dc{}", 2 - own),
                _ => "/v1/kv/jepsen/well?recurse&consistent".to_owned(),
            };
            loop {
                let write = client.send("PUT", &format!("/v1/kv/jepsen/well/{n}"), "1").done();
                let read = client.send("GET", &read, "").read();
                if let (Done::Yes(_), Ok((Some(_), _))) = (&write, &read) {
                    break;
                }
                if begin.elapsed() > PATIENCE || stop() {
                    bail!("{} is not well: {write:?}; {read:?}\n{}", server.name, self.logs());
                }
                std::thread::sleep(STEP);
            }
        }
        Ok(begin.elapsed())
    }

    /// The server that leads, as most of those that answer say.
    pub fn leader(&self) -> Option<usize> {
        self.leader_among(0..self.servers.len())
    }

    /// The leader that most of these servers report.
    pub fn leader_among(&self, servers: Range<usize>) -> Option<usize> {
        let mut votes = vec![0; self.servers.len()];
        for server in self.servers[servers].iter().filter(|s| s.runs()) {
            let mut client = Client::new(server.http(), Duration::from_millis(500));
            let Ok((Some(address), _)) = client.send("GET", "/v1/status/leader", "").read() else { continue };
            let address = address.as_str().unwrap_or_default().to_owned();
            let is = |s: &Server| SocketAddr::from((s.place.http.ip(), s.place.rpc)).to_string() == address;
            if let Some(n) = self.servers.iter().position(is) {
                votes[n] += 1;
            }
        }
        let best = (0..votes.len()).max_by_key(|n| votes[*n])?;
        (votes[best] > 0).then_some(best)
    }

    /// Lines of the logs that tell of a panic.
    pub fn panics(&self) -> Vec<String> {
        let mut out = Vec::new();
        for server in self.agents() {
            out.extend(log::panics(&server.log()).map(|l| format!("{}: {l}", server.name)));
        }
        out
    }

    /// Servers that stopped because their log contradicts another's.
    pub fn contradictions(&self) -> Vec<String> {
        let said = |s: &Server| {
            let log = s.log();
            let what = log::contradiction(&log)?;
            Some(format!("{} stopped because its log contradicts another's: {what}", s.name))
        };
        self.servers.iter().filter_map(said).collect()
    }

    /// Ends of the logs.
    pub fn logs(&self) -> String {
        let mut out = String::new();
        for server in self.agents() {
            let log = server.log();
            let lines: Vec<_> = log.lines().rev().take(5).collect();
            out.push_str(&format!("--- {}\n", server.name));
            let short = |l: &str| l.chars().take(200).collect::<String>();
            lines.into_iter().rev().for_each(|l| out.push_str(&format!("{}\n", short(l))));
        }
        out
    }

    /// How the servers were set up.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }
}

/// Repeats `step` until it succeeds. After `limit`, or when interrupted, it returns the last error.
pub(crate) fn eventually<T>(
    limit: Duration,
    stop: &dyn Fn() -> bool,
    mut step: impl FnMut() -> Result<T>,
) -> Result<T> {
    let end = Instant::now() + limit;
    loop {
        match step() {
            Err(_) if Instant::now() < end && !stop() => std::thread::sleep(2 * STEP),
            done => return done,
        }
    }
}

/// Whether small file systems can be had.
///
/// # Errors
/// Why not.
pub fn try_disk(dir: &Path) -> Result<()> {
    Disk::mount(&dir.join("try-disk")).map(drop)
}

/// Whether namespaces and a switch between them can be had.
///
/// # Errors
/// Why not.
pub fn try_net() -> Result<()> {
    Net::new(1, 0).map(drop)
}
