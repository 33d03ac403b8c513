//! An agent on a full or read-only disk, without file descriptors, and with a blocked output.

use super::Agent;
use anyhow::{Context, Result, ensure};
use harness::{
    cluster::query_dns,
    process::{Child, binary, clean_command, free_ports, now},
};
use rustix::process::Signal;
use std::{
    fs,
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

/// A small file system at an agent's data directory, in a mount namespace of its own.
struct Disk {
    /// The process that keeps the mount namespace alive.
    _holder: Child,
    pid: String,
    at: String,
}

impl Disk {
    fn mount(agent: &Agent) -> Result<Self> {
        let (at, pid_file) = (agent.path("new/data"), agent.path("holder"));
        fs::create_dir_all(&at)?;
        let script = r#"mount -t tmpfs -o size=1m disk "$0" && echo $$ >"$1" && exec sleep 600"#;
        let holder =
            Child::start(Command::new("unshare").args(["-m", "sh", "-c", script]).arg(&at).arg(&pid_file))?;
        let pid = agent
            .wait("the mount", || Some(fs::read_to_string(&pid_file).ok()?.strip_suffix('\n')?.to_owned()))?;
        Ok(Self { _holder: holder, pid, at: at.display().to_string() })
    }

    fn path(&self, below: &str) -> PathBuf {
        format!("/proc/{}/root{}/{below}", self.pid, self.at).into()
    }

    fn remount(&self, option: &str) -> Result<()> {
        // With the source named, `mount` does not repeat the old options, whose user ID is not valid in a user namespace.
        let mount = ["mount", "-o", &format!("remount,{option}"), "disk", &self.at];
        ensure!(Command::new("nsenter").args(["-m", "-t", &self.pid]).args(mount).status()?.success());
        Ok(())
    }

    fn start(&self, agent: &mut Agent) -> Result<()> {
        let args = ["-pid-file", &format!("{}/pid", self.at), "-encrypt", harness::GOSSIP_KEY];
        let tokens = ["-hcl", "acl { enable_token_persistence = true }"];
        agent.start(&["nsenter", "-m", "-t", &self.pid], &[&args[..], &tokens].concat())?;
        agent.answers()
    }
}

fn kill(agent: &mut Agent) -> Result<()> {
    agent.process.as_mut().context("not running")?.signal(Signal::KILL)?;
    agent.ends().map(drop)
}

#[test]
fn a_client_starts_on_a_full_or_read_only_disk_and_recovers() -> Result<()> {
    for is_full in [true, false] {
        let mut agent = Agent::new()?;
        let disk = Disk::mount(&agent)?;
        let put = |agent: &Agent, path: &str, body: &str| {
            agent.call("PUT", &format!("/v1/agent/{path}"), body).status
        };
        let checks = |agent: &Agent| agent.call("GET", "/v1/agent/checks", "").body;
        disk.start(&mut agent)?;
        ensure!(put(&agent, "check/register", r#"{"Name": "alive", "TTL": "1h"}"#) == 200);
        ensure!(put(&agent, "check/pass/alive", "") == 200);
        kill(&mut agent)?;

        let lost = ["pid", "serf/local.keyring"].map(|name| disk.path(name));
        lost.iter().try_for_each(fs::remove_file)?;
        if is_full {
            ensure!(fs::write(disk.path("filler"), vec![0; 2 << 20]).is_err());
        } else {
            disk.remount("ro")?;
        }
        disk.start(&mut agent)?;
        ensure!(checks(&agent).contains("passing"));
        ensure!(put(&agent, "maintenance?enable=true", "") == 500 && !checks(&agent).contains("maintenance"));
        ensure!(put(&agent, "check/pass/alive", "") == 200);
        // The agent accepts a worse TTL status only if it can invalidate the saved one. That works on a full disk, but not on a read-only
        // one.
        ensure!(put(&agent, "check/warn/alive", "") == if is_full { 200 } else { 500 });
        ensure!(checks(&agent).contains("warning"));

        if is_full {
            fs::remove_file(disk.path("filler"))?;
        } else {
            disk.remount("rw")?;
        }
        for line in ["saved the gossip members after", "services and checks are up to date again"] {
            agent.wait(line, || agent.log().contains(line).then_some(()))?;
        }
        for file in &lost {
            agent.wait("a missing file", || fs::read(file).ok().filter(|content| !content.is_empty()))?;
        }
        kill(&mut agent)?;
        disk.start(&mut agent)?;
        ensure!(checks(&agent).contains("warning") && !checks(&agent).contains("maintenance"));
    }
    Ok(())
}

#[test]
fn listeners_pause_while_descriptors_are_exhausted_and_then_serve_again() -> Result<()> {
    const FILES: usize = 300;
    let mut agent = Agent::new()?;
    let ports = free_ports(2)?;
    let create =
        clean_command(&binary()?).args(["tls", "ca", "create"]).current_dir(agent.path("")).output()?;
    ensure!(create.status.success(), "{create:?}");
    let (ca, pid_file) = (agent.path("consul-agent-ca.pem"), agent.path("pid"));
    let hcl = format!(
        "ports {{ server = {} grpc = {} }} limits {{ http_max_conns_per_client = 10 }} \
         tls {{ https {{ ca_file = {ca:?} }} }} pid_file = {pid_file:?}",
        ports[0], ports[1]
    );
    let args = ["-server", "-bootstrap", "-log-level", "debug", "-hcl", &hcl];
    agent.start(&["prlimit", &format!("--nofile={FILES}")], &args)?;
    agent.writes()?;

    let [rpc, grpc] = [ports[0], ports[1]].map(|port| std::net::SocketAddr::from(([127, 0, 0, 1], port)));
    let mut held: Vec<_> = (0..FILES).map(|_| TcpStream::connect(grpc)).collect::<Result<_, _>>()?;
    let listeners = [
        (grpc, "cannot accept a gRPC connection"),
        (rpc, "failed to accept rpc connection"),
        (agent.http, "cannot accept an HTTP connection"),
        (agent.gossip, "accepting a gossip stream failed"),
        (agent.dns, "DNS accept failed"),
    ];
    let logs = |line: &str| agent.wait(line, || agent.log().contains(line).then_some(()));
    for (port, failure) in listeners {
        held.push(TcpStream::connect(port)?);
        logs(failure)?;
    }

    // Measure CPU time while waiting a few seconds for a TLS file change to be noticed.
    // An accept loop without backoff would use a whole core.
    let (begun, cpu) = (now(), cpu_time(&pid_file)?);
    fs::write(&ca, fs::read(&ca)?)?;
    logs("TLS files changed, but are not usable")?;
    ensure!(cpu_time(&pid_file)? - cpu < begun.elapsed() / 2, "it spins");
    // The DNS listener logs every failure, at debug level. The other listeners must log far fewer.
    let count = |failure| agent.log().matches(failure).count();
    ensure!(listeners[..4].iter().all(|(_, failure)| count(*failure) * 4 < count(listeners[4].1)));

    drop(held);
    logs("TLS files changed, reloaded them")?;
    agent.writes()?;
    agent.wait("DNS", || {
        query_dns(agent.dns, "consul.service.consul").ok().filter(|found| !found.is_empty())
    })?;
    Ok(())
}

/// User and system time of the process in a pid file.
fn cpu_time(pid_file: &Path) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", fs::read_to_string(pid_file)?))?;
    let ticks: u64 = stat.split(' ').skip(13).take(2).map(str::parse::<u64>).sum::<Result<_, _>>()?;
    Ok(Duration::from_millis(ticks * 10))
}

#[test]
fn an_agent_serves_and_exits_while_nobody_reads_its_output() -> Result<()> {
    let (mut agent, (_unread, output)) = (Agent::new()?, std::io::pipe()?);
    let mut command = agent.command(&[], &["-log-level", "debug"])?;
    agent.process = Some(Child::start(command.stdout(output))?);
    agent.answers()?;
    // Send requests with long paths, so that their log lines fill the unread stdout pipe.
    let path = format!("/v1/agent/service/{}", "x".repeat(2000));
    for _ in 0..100 {
        ensure!(agent.call("GET", &path, "").status == 404);
    }
    agent.process.as_mut().context("not running")?.signal(Signal::TERM)?;
    ensure!(agent.ends()? == Some(0));
    Ok(())
}
