//! An agent's interaction with its host: service managers, denied system calls and new directories.

mod resources;

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{WAIT_TIMEOUT, query_dns, wait_for},
    process::{Child, HttpResponse, binary, call, clean_command, free_ports},
};
use rustix::process::Signal;
use std::{
    cell::RefCell,
    fs::{self, File},
    net::{SocketAddr, TcpStream},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr as UnixAddr, UnixDatagram},
    },
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tempfile::TempDir;

/// One agent on 127.0.0.1, with all its files in a temporary directory.
struct Agent {
    dir: TempDir,
    http: SocketAddr,
    dns: SocketAddr,
    gossip: SocketAddr,
    process: Option<Child>,
}

impl Agent {
    fn new() -> Result<Self> {
        let dir = harness::scratch("host-")?;
        let ports = free_ports(4)?;
        let at = |i: usize| SocketAddr::from(([127, 0, 0, 1], ports[i]));
        let text = format!(
            "node_name = \"n{0}\"\nbind_addr = \"127.0.0.1\"\ndata_dir = \"{1}\"\n\
             ports {{ http = {0} dns = {2} serf_lan = {3} server = {4} serf_wan = -1 grpc = -1 grpc_tls = -1 }}\n",
            ports[0],
            dir.path().join("new/data").display(),
            ports[1],
            ports[2],
            ports[3]
        );
        fs::write(dir.path().join("agent.hcl"), text)?;
        Ok(Self { http: at(0), dns: at(1), gossip: at(2), dir, process: None })
    }

    fn path(&self, below: &str) -> PathBuf {
        self.dir.path().join(below)
    }

    /// Builds the agent's command line. `before` is an optional wrapper command.
    fn command(&self, before: &[&str], args: &[&str]) -> Result<Command> {
        let binary = binary()?;
        let mut command = match before {
            [] => clean_command(&binary),
            [runner, more @ ..] => {
                let mut command = clean_command(Path::new(runner));
                command.args(more).arg(&binary);
                command
            }
        };
        let log = File::options().create(true).append(true).open(self.path("log"))?;
        command.arg("agent").arg("-config-file").arg(self.path("agent.hcl")).args(args);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(command)
    }

    fn start(&mut self, before: &[&str], args: &[&str]) -> Result<()> {
        self.process = Some(Child::start(&mut self.command(before, args)?)?);
        Ok(())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    fn call(&self, method: &str, path: &str, body: &str) -> HttpResponse {
        call(self.http, method, path, body, "")
    }

    /// Polls `ready` until it returns a value. A failure includes the agent's log.
    fn wait<T>(&self, what: &str, ready: impl FnMut() -> Option<T>) -> Result<T> {
        wait_for(what, ready).map(|(found, _took)| found).with_context(|| self.log())
    }

    fn answers(&self) -> Result<()> {
        self.wait("an answer", || (self.call("GET", "/v1/agent/self", "").status == 200).then_some(()))
    }

    fn writes(&self) -> Result<()> {
        let write = || (self.call("PUT", "/v1/kv/a", "x").body.trim() == "true").then_some(());
        self.wait("a write", write)
    }

    fn ends(&mut self) -> Result<Option<i32>> {
        let process = self.process.as_mut().context("not running")?;
        Ok(process
            .wait_end(*WAIT_TIMEOUT)
            .with_context(|| format!("it does not end:\n{}", self.log()))?
            .code())
    }
}

/// A mock service manager that records notifications.
struct Manager {
    socket: UnixDatagram,
    received: RefCell<String>,
}

impl Manager {
    fn new(addr: &UnixAddr) -> Result<Self> {
        let socket = UnixDatagram::bind_addr(addr)?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket, received: RefCell::default() })
    }

    fn received(&self) -> String {
        let mut buffer = [0; 4096];
        while let Ok(n) = self.socket.recv(&mut buffer) {
            let mut received = self.received.borrow_mut();
            received.push_str(&String::from_utf8_lossy(&buffer[..n]));
            received.push('\n');
        }
        self.received.borrow().clone()
    }

    /// Waits for a notification line, and discards the earlier ones.
    fn wait(&self, agent: &Agent, line: &str) -> Result<String> {
        agent.wait(&format!("the service manager to be told {line}"), || {
            let received = self.received();
            let at = received.find(line)?;
            *self.received.borrow_mut() = received[at + line.len()..].to_owned();
            Some(received)
        })
    }
}

#[test]
fn a_service_manager_is_notified_of_join_reload_and_shutdown() -> Result<()> {
    let (mut early, mut late) = (Agent::new()?, Agent::new()?);
    let socket = early.path("notify");
    let manager = Manager::new(&UnixAddr::from_pathname(&socket)?)?;
    let join = late.gossip.to_string();
    let mut command = early.command(&[], &["-retry-join", &join])?;
    command.env("NOTIFY_SOCKET", &socket).env("WATCHDOG_USEC", "200000");
    early.process = Some(Child::start(&mut command)?);
    // The agent must not report readiness yet. It serves requests and has attempted a join, but has not joined.
    early.wait("a failed join", || early.log().contains("Join cluster failed, will retry").then_some(()))?;
    manager.wait(&early, "WATCHDOG=1")?;
    ensure!(!manager.received().contains("READY"), "ready although nobody is there: {}", manager.received());
    late.start(&[], &[])?;
    manager.wait(&early, "READY=1")?;

    fs::write(early.path("agent.hcl"), fs::read_to_string(early.path("agent.hcl"))? + "nonsense = 1\n")?;
    early.process.as_mut().context("running")?.signal(Signal::HUP)?;
    manager.wait(&early, "RELOADING=1\nMONOTONIC_USEC=")?;
    manager.wait(&early, "READY=1\nSTATUS=running with its old configuration, as the new one failed")?;
    early.process.as_mut().context("running")?.signal(Signal::TERM)?;
    manager.wait(&early, "STOPPING=1")?;
    // A client leaves its datacenter on shutdown.
    ensure!(early.ends()? == Some(0), "{}", early.log());
    Ok(())
}

#[test]
fn an_abstract_socket_is_notified_and_gets_startup_errors() -> Result<()> {
    let mut agent = Agent::new()?;
    let name = format!("praetor-host-{}", agent.http.port());
    let manager = Manager::new(&UnixAddr::from_abstract_name(&name)?)?;
    let variable = format!("@{name}");
    let failed = agent.command(&[], &["-node-id", "nonsense"])?.env("NOTIFY_SOCKET", &variable).status()?;
    ensure!(failed.code() == Some(1), "{failed}");
    manager.wait(&agent, "STATUS=failed to start: failed to setup node ID")?;
    agent.process = Some(Child::start(agent.command(&[], &[])?.env("NOTIFY_SOCKET", &variable))?);
    manager.wait(&agent, "READY=1")?;
    Ok(())
}

#[test]
fn a_test_of_the_gossip_port_causes_no_warning() -> Result<()> {
    let mut agent = Agent::new()?;
    agent.start(&[], &["-server", "-bootstrap", "-log-level", "debug"])?;
    agent.answers()?;
    drop(TcpStream::connect(agent.gossip)?);
    agent.wait("the close", || agent.log().contains("gossip stream closed").then_some(()))?;
    ensure!(!agent.log().contains("gossip stream refused"), "{}", agent.log());
    Ok(())
}

#[test]
fn a_new_directory_takes_the_pid_file_and_a_second_agent_leaves_it_alone() -> Result<()> {
    let mut agent = Agent::new()?;
    let pid_file = agent.path("new/pid");
    let args = ["-pid-file", &pid_file.display().to_string()];
    agent.start(&[], &args)?;
    agent.answers()?;
    let pid = fs::read_to_string(&pid_file)?;
    let second = agent.command(&[], &args)?.status()?;
    ensure!(
        second.code() == Some(1) && agent.log().contains("is in use by another agent"),
        "{}",
        agent.log()
    );
    ensure!(fs::read_to_string(&pid_file)? == pid, "the pid file is of the second agent");
    agent.process.as_mut().context("running")?.signal(Signal::TERM)?;
    agent.ends()?;
    ensure!(!pid_file.exists(), "the pid file stays");
    Ok(())
}

/// Returns a wrapper command that makes the given system calls fail.
fn refusing(calls: &str) -> [&str; 3] {
    const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/host/refuse.py");
    ["python3", SCRIPT, calls]
}

#[test]
fn a_server_runs_without_optional_system_calls() -> Result<()> {
    // Inject the errors that seccomp profiles return for unknown system calls, and that file systems return for unsupported calls.
    for calls in [
        "flock=ENOLCK,recvmmsg=ENOSYS,sendmmsg=ENOSYS,fallocate=ENOSYS",
        "flock=EPERM,recvmmsg=EPERM,sendmmsg=EPERM,fallocate=EINVAL",
    ] {
        let before = refusing(calls);
        let mut agent = Agent::new()?;
        agent.start(&before, &["-server", "-bootstrap-expect", "1"])?;
        agent.writes().context(calls)?;
        let address = || query_dns(agent.dns, "consul.service.consul").ok().filter(|found| !found.is_empty());
        agent.wait("the server's address by DNS", address)?;
        // Without file locks, a fallback still keeps a second agent out of the directory.
        let second = agent.command(&before, &["-server"])?.status()?;
        ensure!(
            second.code() == Some(1) && agent.log().contains("is in use by another agent"),
            "{}",
            agent.log()
        );
    }
    Ok(())
}

#[test]
fn a_server_whose_log_cannot_be_synced_acknowledges_nothing_and_ends() -> Result<()> {
    let before = refusing("fdatasync=EINVAL");
    let mut agent = Agent::new()?;
    agent.start(&before, &["-server", "-bootstrap-expect", "1"])?;
    ensure!(agent.ends()? == Some(1), "{}", agent.log());
    ensure!(agent.log().contains("Invalid argument"), "{}", agent.log());
    Ok(())
}

#[test]
fn a_directory_that_cannot_be_synced_does_not_keep_a_server_from_starting() -> Result<()> {
    let mut agent = Agent::new()?;
    let data = agent.path("new/data");
    fs::create_dir_all(data.join("raft"))?;
    let data = data.display().to_string();
    let wal = format!("{data}/raft");
    // With `strace -D`, the agent is the test's direct child, so the test can signal it.
    let before = [
        "strace",
        "-D",
        "-f",
        "-o",
        "/dev/null",
        "-P",
        &data,
        "-P",
        &wal,
        "-e",
        "trace=fsync",
        "-e",
        "inject=fsync:error=EINVAL",
    ];
    agent.start(&before, &["-server", "-bootstrap-expect", "1"])?;
    agent.writes()?;
    ensure!(agent.log().contains("this file system cannot sync directories"), "{}", agent.log());
    Ok(())
}
