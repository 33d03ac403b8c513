//! A server and a client agent whose data directories can be inspected, saved, and opened by another release.

use crate::{
    cluster::{WAIT_TIMEOUT, wait_for},
    process::{Child, HttpResponse, call, clean_command, free_ports},
};
use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;
use std::{
    fs::OpenOptions,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A test key that protects nothing.
const GOSSIP_KEY: &str = "J/4mE4cVZUVsQFF5KsXKLNhsZYIvGTUmLzpGUxKvZnI=";

/// An optional file with extra configuration for both agents.
pub(super) const EXTRA_CONFIG: &str = "extra.hcl";

#[derive(Debug)]
struct Agent {
    http: SocketAddr,
    process: Child,
}

/// A server named `server` and a client agent named `client`, with data directories of the same names. Both are killed on drop.
#[derive(Debug)]
pub struct Datacenter {
    binary: PathBuf,
    dir: PathBuf,
    server: Agent,
    client: Agent,
}

impl Datacenter {
    /// Starts both agents on any existing data in `dir`, and waits until they respond.
    ///
    /// # Errors
    /// An agent does not respond. The message includes its log tail.
    pub fn start(binary: &Path, dir: &Path) -> Result<Self> {
        // Make the path absolute, because commands run in another directory.
        let binary = binary.canonicalize()?;
        let ports = free_ports(5)?;
        let local = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let common = format!(
            "bind_addr = \"127.0.0.1\"\nencrypt = {GOSSIP_KEY:?}\ndisable_update_check = true\n\
             retry_join = [\"127.0.0.1:{}\"]\nretry_interval = \"1s\"\n",
            ports[1]
        );
        // Use a low snapshot threshold and interval, so that the data has both a snapshot and later log entries.
        let server = format!(
            "server = true\nbootstrap_expect = 1\nraft_snapshot_threshold = 50\nraft_snapshot_interval = \"1s\"\n\
             raft_logstore {{ wal {{ segment_size_mb = 1 }} }}\nconnect {{ enabled = true }}\n\
             ports {{ http = {} serf_lan = {} server = {} dns = -1 serf_wan = -1 grpc = -1 grpc_tls = -1 }}\n",
            ports[0], ports[1], ports[2]
        );
        let client = format!(
            "ports {{ http = {} serf_lan = {} dns = -1 serf_wan = -1 grpc = -1 grpc_tls = -1 }}\n",
            ports[3], ports[4]
        );
        let start = |name: &str, own: &str, http: u16| -> Result<Agent> {
            let config = dir.join(format!("{name}.hcl"));
            let data = dir.join(name);
            std::fs::write(&config, format!("node_name = {name:?}\ndata_dir = {data:?}\n{common}{own}"))?;
            let log = OpenOptions::new().create(true).append(true).open(log_of(dir, name))?;
            let mut command = clean_command(&binary);
            command.arg("agent").arg("-config-file").arg(&config);
            if dir.join(EXTRA_CONFIG).exists() {
                command.arg("-config-file").arg(dir.join(EXTRA_CONFIG));
            }
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
            Ok(Agent { http: local(http), process: Child::start(&mut command)? })
        };
        let (server, client) = (start("server", &server, ports[0])?, start("client", &client, ports[3])?);
        let mut both = Self { binary, dir: dir.to_owned(), server, client };
        // The client's node appears once the client has joined and synced.
        for path in ["/v1/catalog/node-services/client?consistent", "/v1/connect/ca/roots"] {
            both.wait(path)?;
        }
        Ok(both)
    }

    fn wait(&mut self, path: &str) -> Result<()> {
        for (name, agent) in [("server", &mut self.server), ("client", &mut self.client)] {
            let http = agent.http;
            let ready = || {
                let HttpResponse { status, body, .. } = call(http, "GET", path, "", "");
                (status == 200 && body.trim() != "null").then_some(())
            };
            if agent.process.wait_until(*WAIT_TIMEOUT, ready).is_none() {
                bail!("{name} does not answer {path}:\n{}", log(&self.dir, name));
            }
        }
        Ok(())
    }

    /// HTTP address of the server.
    pub fn server(&self) -> SocketAddr {
        self.server.http
    }

    /// HTTP address of the client agent.
    pub fn client(&self) -> SocketAddr {
        self.client.http
    }

    /// Runs a CLI command against the server, and returns its output.
    ///
    /// # Errors
    /// The command fails. The message includes its output.
    pub fn command(&self, args: &[&str]) -> Result<String> {
        let mut command = clean_command(&self.binary);
        command.env("CONSUL_HTTP_ADDR", self.server.http.to_string()).current_dir(&self.dir);
        run(command.args(args))
    }

    /// Returns an agent's log.
    pub fn log(&self, name: &str) -> String {
        log(&self.dir, name)
    }

    /// Stops both agents as a service manager would, the client first.
    ///
    /// # Errors
    /// An agent does not exit.
    pub fn stop(mut self) -> Result<()> {
        for agent in [&mut self.client, &mut self.server] {
            agent.process.signal(Signal::TERM)?;
            agent.process.wait_end(*WAIT_TIMEOUT).context("an agent does not end")?;
        }
        Ok(())
    }

    /// Waits until the server has taken a Raft snapshot.
    ///
    /// # Errors
    /// The wait times out.
    pub fn wait_snapshot(&self) -> Result<()> {
        let place = self.dir.join("server/raft/raft/snapshots");
        let taken = || std::fs::read_dir(&place).ok()?.flatten().next().map(|_| ());
        wait_for("a snapshot", taken).map(|_| ())
    }
}

fn log_of(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.log"))
}

fn log(dir: &Path, name: &str) -> String {
    String::from_utf8_lossy(&std::fs::read(log_of(dir, name)).unwrap_or_default()).into_owned()
}

/// Runs a command to completion, and returns its output.
pub(super) fn run(command: &mut Command) -> Result<String> {
    let out = command.output().with_context(|| format!("{command:?}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    ensure!(out.status.success(), "{command:?}: {}{}", text(&out.stdout), text(&out.stderr));
    Ok(text(&out.stdout))
}
