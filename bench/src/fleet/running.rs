//! Runs the fleet's processes, and monitors them while waiting for conditions.

use super::{
    Options, api,
    config::{GATEWAY_PORT, MANAGEMENT_TOKEN, Node},
    events::Events,
    sandbox::{TMPFS, execute},
};
use crate::cpu;
use anyhow::{Context, Result, bail, ensure};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{Seek, SeekFrom},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

/// The scheduling priority of clients. Servers keep the default.
pub const CLIENT_NICE: i32 = 19;
/// The nice value of a starting client. At the usual `CLIENT_NICE`, it would start so slowly that gossip declared it dead.
const STARTING_NICE: &str = "10";
/// The log polling interval, which is also the resolution of most measured times.
const POLL: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_secs(90);

/// A named condition that [`Fleet::wait`] waits for. Until it is met, the check returns an error that says what is missing.
pub type Goal<'a> = (&'a str, &'a mut dyn FnMut(&Events) -> Result<()>);

/// The agents and gateways, which are killed when the sandbox exits.
pub struct Fleet {
    /// The working directory of all processes.
    pub dir: PathBuf,
    /// The clients that were not killed, including those that are yet to start.
    pub clients: Vec<Node>,
    /// The events parsed from the agents' logs.
    pub events: Events,
    program: PathBuf,
    logs: PathBuf,
    gossip_key: String,
    agents: BTreeMap<Node, Child>,
    gateways: Vec<Child>,
    phase: String,
    began: Instant,
    /// Each running agent's CPU time when the last progress message was printed, and the time of that message.
    cpu: (BTreeMap<u32, Duration>, Instant),
}

impl Fleet {
    /// Creates the certificates and the gossip key.
    pub fn new(options: &Options, dir: &Path) -> Result<Self> {
        let run = |args: &str| execute(&options.ours, &args.split(' ').collect::<Vec<_>>(), dir);
        run("tls ca create")?;
        run("tls cert create -client -dc dc1")?;
        for server in super::config::SERVERS.into_iter().chain([Node::Secondary]) {
            run(&format!("tls cert create -server -dc {} -node {server}", server.datacenter()))?;
        }
        let logs = options.logs.clone().unwrap_or_else(|| dir.join(TMPFS));
        fs::create_dir_all(&logs)?;
        Ok(Self {
            dir: dir.to_owned(),
            clients: (0..options.clients).map(Node::Client).collect(),
            events: Events::default(),
            program: options.ours.clone(),
            logs,
            gossip_key: run("keygen")?.trim().to_owned(),
            agents: BTreeMap::new(),
            gateways: vec![],
            phase: String::new(),
            began: Instant::now(),
            cpu: (BTreeMap::new(), Instant::now()),
        })
    }

    fn log_path(&self, name: impl std::fmt::Display) -> PathBuf {
        self.logs.join(format!("{name}.log"))
    }

    fn spawn(&self, command: &mut Command, log: &Path) -> Result<Child> {
        let log = File::options().create(true).append(true).open(log)?;
        Ok(command
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?)
    }

    /// Starts an agent, with the data of its previous run if it had one.
    pub fn start(&mut self, node: Node) -> Result<()> {
        let (config, log) = (self.dir.join(TMPFS).join(format!("{node}.hcl")), self.log_path(node));
        fs::write(&config, node.hcl(&self.gossip_key))?;
        let mut reader = File::options().create(true).append(true).read(true).open(&log)?;
        reader.seek(SeekFrom::End(0))?;
        self.events.follow(node, reader);
        let mut command = Command::new("nice");
        command.args(["-n", if node.is_client() { STARTING_NICE } else { "0" }]).arg(&self.program);
        command.process_group(0);
        let child = self.spawn(command.args(["agent", "-config-file"]).arg(config), &log)?;
        self.agents.insert(node, child);
        Ok(())
    }

    /// Lowers all threads of a client that has finished starting to the normal client priority.
    pub fn lower_priority(&self, client: Node) -> Result<()> {
        let group = self.agents.get(&client).map(rustix::process::Pid::from_child);
        ensure!(group.is_some(), "{client} is not running");
        Ok(rustix::process::setpriority_pgrp(group, CLIENT_NICE)?)
    }

    /// Starts the mesh gateway of a datacenter beside one of its agents.
    pub fn start_gateway(&mut self, node: Node) -> Result<()> {
        let address = format!("{}:{GATEWAY_PORT}", node.ip());
        let mut command = Command::new(&self.program);
        command
            .args(["connect", "gateway", "-mesh", "-register", "-expose-servers"])
            .args(["-address", &address, "-wan-address", &address])
            .args(["-admin-bind", &format!("{}:19000", node.ip())])
            .env("CONSUL_HTTP_ADDR", node.http().to_string())
            .env("CONSUL_HTTP_TOKEN", MANAGEMENT_TOKEN);
        let child = self.spawn(&mut command, &self.log_path(format!("gateway-{}", node.datacenter())))?;
        self.gateways.push(child);
        Ok(())
    }

    /// Kills agents simultaneously with SIGKILL, and returns the time of the kill.
    pub fn kill(&mut self, nodes: &[Node]) -> Result<Instant> {
        self.watch()?;
        let mut children: Vec<Child> = nodes.iter().filter_map(|node| self.agents.remove(node)).collect();
        let killed = Instant::now();
        children.iter_mut().try_for_each(Child::kill)?;
        for child in &mut children {
            child.wait()?;
        }
        nodes.iter().for_each(|node| self.events.forget(*node));
        self.events.killed.extend(nodes);
        self.clients.retain(|client| !nodes.contains(client));
        Ok(killed)
    }

    /// The process ID of a running agent.
    pub fn pid(&self, node: Node) -> Result<u32> {
        self.agents.get(&node).map(Child::id).with_context(|| format!("{node} is not running"))
    }

    /// Reads the logs. Fails if a healthy node was declared dead, or a process has exited.
    pub fn watch(&mut self) -> Result<()> {
        self.events.read()?;
        // Killed agents have already been reaped, so any exit here is unexpected.
        let Some((pid, status)) = rustix::process::wait(rustix::process::WaitOptions::NOHANG).ok().flatten()
        else {
            return Ok(());
        };
        let exited = self.agents.iter().find(|(_, child)| rustix::process::Pid::from_child(child) == pid);
        let Some((node, _)) = exited else {
            bail!("a gateway exited with {status:?}; see its log with --logs")
        };
        let log = fs::read_to_string(self.log_path(node))?;
        bail!("{node} exited with {status:?}: {}", log.lines().last().unwrap_or_default())
    }

    /// Sleeps for `length`, then fails if a healthy node was declared dead or a process has exited.
    pub fn observe(&mut self, length: Duration) -> Result<()> {
        std::thread::sleep(length);
        self.watch()
    }

    /// Retries `attempt` until it succeeds.
    pub fn until<T>(&mut self, what: &str, mut attempt: impl FnMut(&Self) -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.watch()?;
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() > deadline => {
                    return Err(error.context(format!("timed out: {what}")));
                }
                Err(_) => std::thread::sleep(POLL),
            }
        }
    }

    /// Polls until all `goals` are met, and reports how long after `since` each was met.
    pub fn wait<const N: usize>(&mut self, since: Instant, goals: [Goal<'_>; N]) -> Result<()> {
        let mut goals = Vec::from(goals);
        self.until("the fleet did not converge", |fleet| {
            let mut missing = vec![];
            goals.retain_mut(|(what, goal)| match goal(&fleet.events) {
                Ok(()) => {
                    fleet.time(what, since);
                    false
                }
                Err(error) => {
                    missing.push(format!("{error:#}"));
                    true
                }
            });
            ensure!(missing.is_empty(), "{}", missing.join("; "));
            Ok(())
        })
    }

    /// Fails unless `leader` still leads in the same term, and the number of elections so far is `elections`.
    pub fn no_further_election(&mut self, leader: (Node, u64), elections: usize) -> Result<()> {
        self.watch()?;
        let now = api::leader()?;
        ensure!(
            now == leader,
            "another election took place: leader and term were {leader:?} and are {now:?}"
        );
        let won = self.events.elections;
        ensure!(won <= elections, "{won} elections were won, expected {elections}");
        Ok(())
    }

    /// Starts a named group of rows in the results table.
    pub fn phase(&mut self, name: &str) {
        name.clone_into(&mut self.phase);
        self.progress(name);
    }

    /// Prints a progress message, with the agents' CPU use since the last one.
    pub fn progress(&mut self, text: &str) {
        let used = |child: &Child| Some((child.id(), cpu::cpu_time(child.id()).ok()?));
        let now = (self.agents.values().filter_map(used).collect(), Instant::now());
        let (before, since) = std::mem::replace(&mut self.cpu, now);
        let added = |(pid, time): (&u32, &Duration)| {
            time.saturating_sub(before.get(pid).copied().unwrap_or_default())
        };
        let cores = self.cpu.0.iter().map(added).sum::<Duration>().div_duration_f64(since.elapsed());
        eprintln!("{:5.0} s, agents used {cores:.2} cores: {text}", self.began.elapsed().as_secs_f64());
    }

    /// Prints a row of the results table for the current phase.
    pub fn row(&self, figure: &str, value: impl std::fmt::Display) {
        println!("| {} | {figure} | {value} |", self.phase);
    }

    /// Prints a row with the time elapsed since `since`.
    pub fn time(&self, figure: &str, since: Instant) {
        self.row(figure, format!("{:.1} s", since.elapsed().as_secs_f64()));
    }
}
