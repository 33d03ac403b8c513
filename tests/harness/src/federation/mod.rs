//! Runs three datacenters from `configs/federation` as real processes: three servers and two gateways in dc1, one of each in dc2 and
//! dc3, and a client in every datacenter. Each datacenter has its own network namespace.

mod relay;
mod space;

pub use relay::Relay;
pub use space::{GATEWAY_PORT, Net, Space, run};

use crate::{
    cluster::wait_for,
    process::{Child, HttpResponse, binary, call, clean_command},
};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use serde_json::Value;
use std::{
    fs::OpenOptions,
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
    process::Stdio,
};
use tempfile::TempDir;

/// An agent or gateway process, running or not.
#[derive(Debug)]
pub struct Process {
    /// The process's name, such as `dc1-s1` or `dc2-gw1`.
    pub name: String,
    /// The network namespace.
    pub space: Space,
    /// The IP address within the datacenter.
    pub ip: IpAddr,
    args: Vec<String>,
    dir: PathBuf,
    binary: PathBuf,
    process: Option<Child>,
}

impl Process {
    /// Starts the process, appending to its log.
    ///
    /// # Errors
    /// The program cannot be run.
    pub fn start(&mut self) -> Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.dir.join("log"))?;
        let mut command = self.space.command(&self.binary);
        command.args(&self.args).current_dir(&self.dir);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.process = Some(Child::start(&mut command)?);
        Ok(())
    }

    /// Sends SIGKILL and waits for the process to exit.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// The process is not running.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        self.process.as_mut().context("not running")?.signal(signal)
    }

    /// The agent's HTTP address.
    pub fn http(&self) -> SocketAddr {
        (self.ip, 8500).into()
    }

    /// Sends an HTTP request to the agent.
    pub fn call(&self, method: &str, path: &str, body: &str) -> HttpResponse {
        let response = self.space.within(|| Ok(call(self.http(), method, path, body, "")));
        response.unwrap_or_else(|e| HttpResponse { status: 0, head: String::new(), body: e.to_string() })
    }

    /// Sends a GET request, and returns the JSON body if the status is 200.
    pub fn get(&self, path: &str) -> Option<Value> {
        let answer = self.call("GET", path, "");
        (answer.status == 200).then(|| serde_json::from_str(&answer.body).ok()).flatten()
    }

    /// Sends a PUT request that must succeed.
    ///
    /// # Errors
    /// The request fails. The message includes the response.
    pub fn put(&self, path: &str, body: &str) -> Result<()> {
        let answer = self.call("PUT", path, body);
        ensure!(answer.status == 200, "{}: PUT {path}: {} {}", self.name, answer.status, answer.body);
        Ok(())
    }

    /// Runs a CLI command against this agent, and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub fn cli(&self, args: &[&str]) -> Result<String> {
        let mut command = self.space.command(&self.binary);
        let out = command.args(args).arg(format!("-http-addr={}", self.http())).output()?;
        ensure!(out.status.success(), "{args:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(String::from_utf8_lossy(&out.stdout).into_owned())
    }

    /// Runs a CLI command that needs no agent, and returns its output.
    ///
    /// # Errors
    /// The command fails.
    pub fn plain(&self, args: &[&str]) -> Result<String> {
        let out = clean_command(&self.binary).args(args).output()?;
        ensure!(out.status.success(), "{args:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(String::from_utf8_lossy(&out.stdout).into_owned())
    }

    /// Returns a handle for requests to the same agent, which does not own the process.
    pub fn detached_handle(&self) -> Self {
        Self {
            name: self.name.clone(),
            space: self.space.clone(),
            ip: self.ip,
            args: Vec::new(),
            dir: self.dir.clone(),
            binary: self.binary.clone(),
            process: None,
        }
    }

    /// Moves this agent into a new datacenter in which it is the only member. Call it before starting the agent.
    pub fn alone(&mut self, datacenter: u8) {
        for (flag, value) in
            [("-datacenter", format!("dc{datacenter}")), ("-retry-join", self.ip.to_string())]
        {
            if let Some(at) = self.args.iter().position(|a| a == flag)
                && let Some(given) = self.args.get_mut(at + 1)
            {
                *given = value;
            }
        }
    }

    /// Removes a flag and its value from the command line.
    pub fn forget(&mut self, flag: &str) {
        if let Some(at) = self.args.iter().position(|a| a == flag) {
            self.args.drain(at..=at + 1);
        }
    }

    /// Waits for the process to exit, and returns its exit code.
    ///
    /// # Errors
    /// The wait times out.
    pub fn wait_end(&mut self) -> Result<Option<i32>> {
        let process = self.process.as_mut().context("not running")?;
        let status = process
            .wait_end(*crate::cluster::WAIT_TIMEOUT)
            .with_context(|| format!("{} does not end", self.name))?;
        self.process = None;
        Ok(status.code())
    }

    /// Returns the process's log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.dir.join("log")).unwrap_or_default()).into_owned()
    }

    /// The working directory, which holds data and certificates.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

/// The federated datacenters. All processes are killed on drop.
#[derive(Debug)]
pub struct World {
    /// Agents and gateways.
    pub processes: Vec<Process>,
    /// The network between datacenters.
    pub net: Net,
    /// A relay in front of dc2's gateway that can add latency.
    pub line: Option<Relay>,
    binary: PathBuf,
    dir: TempDir,
}

impl World {
    /// Prepares the datacenters without starting them.
    ///
    /// # Errors
    /// Certificates or directories cannot be created.
    pub fn new() -> Result<Self> {
        let net = Net::new(3)?;
        let dir = crate::scratch("federation-")?;
        let mut world = Self { processes: Vec::new(), net, line: None, binary: binary()?, dir };
        world.tls(&["ca", "create"])?;
        // The equivalent of `configs/federation/secondary.hcl`, with this network's addresses.
        let (gateways, file) =
            ([1, 2].map(|n| world.wan_address(1, n)), world.dir.path().join("secondary.hcl"));
        std::fs::write(&file, format!("primary_gateways = {gateways:?}\n"))?;
        let seconds = ["-config-file".to_owned(), file.display().to_string()];
        for n in 1..=3 {
            world.agent(1, &format!("s{n}"), n, 3, &[])?;
        }
        world.agent(2, "s1", 1, 1, &seconds)?;
        world.agent(3, "s1", 1, 1, &seconds)?;
        for dc in 1..=3 {
            world.agent(dc, "c1", 8, 0, &[])?;
        }
        for (dc, n) in [(1, 1), (1, 2), (2, 1), (3, 1)] {
            world.gateway(dc, n)?;
        }
        Ok(world)
    }

    fn tls(&self, args: &[&str]) -> Result<String> {
        let out = clean_command(&self.binary).arg("tls").args(args).current_dir(self.dir.path()).output()?;
        ensure!(out.status.success(), "tls {args:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(String::from_utf8_lossy(&out.stdout).into_owned())
    }

    /// Creates and installs an agent's certificate, replacing any existing one.
    ///
    /// # Errors
    /// The certificate cannot be created.
    pub fn certificate(&self, process: &str, args: &[&str]) -> Result<()> {
        let mut all = vec!["cert", "create"];
        all.extend(args);
        let cli_output = self.tls(&all)?;
        let cert = cli_output.lines().find_map(|l| l.strip_prefix("==> Saved ")).context("nothing saved")?;
        let (from, to) = (self.dir.path(), self.dir.path().join(process).join("tls"));
        std::fs::create_dir_all(&to)?;
        std::fs::copy(from.join("consul-agent-ca.pem"), to.join("ca.pem"))?;
        std::fs::rename(from.join(cert.replace(".pem", "-key.pem")), to.join("key.pem"))?;
        std::fs::rename(from.join(cert), to.join("cert.pem"))?;
        Ok(())
    }

    fn wan_address(&self, dc: u8, n: u8) -> String {
        match dc {
            2 => format!("{}:{GATEWAY_PORT}", self.net.gate(2)),
            // The gateways of a datacenter share one WAN address, so each uses its own port.
            _ => format!("{}:{}", self.net.wan(dc), GATEWAY_PORT + u16::from(n) - 1),
        }
    }

    /// Adds an agent; `expect` 0 makes it a client.
    ///
    /// # Errors
    /// When its certificate cannot be made.
    pub fn agent(&mut self, dc: u8, node: &str, host: u8, expect: u8, more: &[String]) -> Result<()> {
        let (name, datacenter, ip) = (format!("dc{dc}-{node}"), format!("dc{dc}"), host_ip(host));
        if expect > 0 {
            self.certificate(&name, &["-server", "-dc", &datacenter, "-node", node])?;
        } else {
            self.certificate(&name, &["-client", "-dc", &datacenter])?;
        }
        let file = example(if expect > 0 { "server.hcl" } else { "client.hcl" });
        let (ip_text, join) = (ip.to_string(), host_ip(1).to_string());
        let mut args = vec!["agent", "-config-file", &file, "-datacenter", &datacenter, "-node", node];
        args.extend(["-bind", &ip_text, "-client", &ip_text, "-retry-join", &join]);
        args.extend(["-encrypt", crate::GOSSIP_KEY]);
        let expect = expect.to_string();
        if expect != "0" {
            args.extend(["-bootstrap-expect", &expect]);
        }
        let args = args.into_iter().map(str::to_owned).chain(more.iter().cloned()).collect();
        self.add(dc, name, ip, args)
    }

    fn gateway(&mut self, dc: u8, n: u8) -> Result<()> {
        let (ip, agent) = (host_ip(8 + n), host_ip(n));
        let port = GATEWAY_PORT + u16::from(n) - 1;
        let mut args: Vec<String> =
            ["connect", "gateway", "-mesh", "-register", "-expose-servers"].map(String::from).into();
        args.push(format!("-service=mesh-gateway-{n}"));
        args.push(format!("-address={ip}:{port}"));
        args.push(format!("-bind-address=wan={{{{ GetInterfaceIP \"eth0\" }}}}:{port}"));
        args.push(format!("-bind-address=lan={ip}:{port}"));
        args.push(match dc {
            2 => format!("-wan-address={}", self.wan_address(dc, n)),
            _ => format!("-wan-address={{{{ GetInterfaceIP \"eth0\" }}}}:{port}"),
        });
        args.push(format!("-http-addr={agent}:8500"));
        let name = format!("dc{dc}-gw{n}");
        std::fs::create_dir_all(self.dir.path().join(&name))?;
        self.add(dc, name, ip, args)
    }

    fn add(&mut self, dc: u8, name: String, ip: IpAddr, args: Vec<String>) -> Result<()> {
        let (space, dir, binary) = (self.net.space(dc), self.dir.path().join(&name), self.binary.clone());
        self.processes.push(Process { name, space, ip, args, dir, binary, process: None });
        Ok(())
    }

    /// Starts all stopped processes: first the agents, then the gateways once their agents respond.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn start(&mut self) -> Result<()> {
        if self.line.is_none() {
            let net = &self.net;
            let at = format!("{}:{GATEWAY_PORT}", net.gate(2)).parse()?;
            let to = format!("{}:{GATEWAY_PORT}", net.wan(2)).parse()?;
            self.line = Some(Relay::start(&net.router(), at, to)?);
        }
        let idle = |p: &&mut Process| p.process.is_none() && !p.name.contains("-gw");
        self.processes.iter_mut().filter(idle).try_for_each(Process::start)?;
        for agent in self.processes.iter().filter(|p| p.name.contains("-s")) {
            let led = || agent.get("/v1/status/leader")?.as_str().filter(|l| !l.is_empty()).map(drop);
            self.with_logs(wait_for(&format!("a leader for {}", agent.name), led))?;
        }
        let idle = |p: &&mut Process| p.process.is_none() && p.name.contains("-gw");
        self.processes.iter_mut().filter(idle).try_for_each(Process::start)
    }

    /// Returns the process called `name`.
    ///
    /// # Errors
    /// There is no such process.
    pub fn of(&self, name: &str) -> Result<&Process> {
        self.processes.iter().find(|p| p.name == name).with_context(|| format!("no {name}"))
    }

    /// Returns the process called `name`.
    ///
    /// # Errors
    /// There is no such process.
    pub fn of_mut(&mut self, name: &str) -> Result<&mut Process> {
        self.processes.iter_mut().find(|p| p.name == name).with_context(|| format!("no {name}"))
    }

    /// Appends the tails of all logs to an error.
    ///
    /// # Errors
    /// `result` is an error.
    pub fn with_logs<T>(&self, result: Result<T>) -> Result<T> {
        let Err(error) = result else { return result };
        let tail = |p: &Process| {
            let log = p.log();
            let lines: Vec<_> = log.lines().rev().take(15).collect();
            lines.into_iter().rev().fold(format!("--- {}\n", p.name), |out, line| out + line + "\n")
        };
        let logs: String = self.processes.iter().map(tail).collect();
        bail!("{error:#}\n{logs}")
    }

    /// Returns the panics in all logs.
    pub fn panics(&self) -> Vec<String> {
        let of = |p: &Process| -> Vec<String> {
            let log = p.log();
            log.lines().filter(|l| l.contains("panicked")).map(|l| format!("{}: {l}", p.name)).collect()
        };
        self.processes.iter().flat_map(of).collect()
    }
}

/// The address of a host, which is the same in every datacenter.
fn host_ip(host: u8) -> IpAddr {
    [10, 0, 0, host].into()
}

fn example(file: &str) -> String {
    crate::in_tests("../configs/federation").join(file).display().to_string()
}
