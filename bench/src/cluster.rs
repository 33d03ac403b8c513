//! Agents under test: started on free loopback ports, pinned to core 0, and killed on drop.

use crate::{cpu, http};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Stdio},
    time::{Duration, Instant},
};
use tempfile::TempDir;

/// One agent.
pub struct Agent {
    /// The agent's process.
    pub child: Child,
    /// HTTP address.
    pub http: SocketAddr,
    /// DNS address.
    pub dns: SocketAddr,
    /// The address of a server's RPC port.
    pub rpc: SocketAddr,
    /// LAN gossip address.
    pub lan: SocketAddr,
    /// The gRPC address. The agent listens on it only if it was started with `Plan::grpc`.
    pub grpc: SocketAddr,
    dir: TempDir,
    program: PathBuf,
    core: Option<usize>,
}

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Finds `n` unused TCP ports on `ip`.
pub fn ports(ip: &str, n: usize) -> Result<Vec<u16>> {
    let held: Vec<TcpListener> = (0..n).map(|_| TcpListener::bind((ip, 0))).collect::<Result<_, _>>()?;
    held.iter().map(|l| Ok(l.local_addr()?.port())).collect()
}

/// Per-agent settings.
pub struct Plan {
    /// Loopback address.
    pub ip: String,
    /// Whether the agent is a server.
    pub server: bool,
    /// The agent's `bootstrap_expect` setting.
    pub expect: u32,
    /// Gossip addresses to join.
    pub join: Vec<SocketAddr>,
    /// `raft_multiplier`; 0 leaves the default.
    pub multiplier: u32,
    /// Extra configuration, merged over the generated one.
    pub extra: Value,
    /// The core to pin the agent to, if any.
    pub core: Option<usize>,
    /// Whether to open the gRPC port for xDS.
    pub grpc: bool,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            ip: "127.0.0.1".into(),
            server: true,
            expect: 1,
            join: vec![],
            multiplier: 1,
            extra: json!({}),
            core: Some(0),
            grpc: false,
        }
    }
}

impl Agent {
    /// Starts an agent without waiting for it to become ready.
    pub fn spawn(program: &Path, plan: &Plan) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let p = ports(&plan.ip, 6)?;
        let mut config = json!({
            "node_name": format!("n-{}", p[0]), "data_dir": dir.path().join("data"), "bind_addr": plan.ip, "client_addr": plan.ip,
            "advertise_addr": plan.ip, "log_level": "warn", "disable_update_check": true, "enable_debug": true, "server": plan.server,
            "ports": {"http": p[0], "dns": p[1], "server": p[2], "serf_lan": p[3], "serf_wan": if plan.server { i64::from(p[4]) } else { -1 }, "grpc": if plan.grpc { i64::from(p[5]) } else { -1 }, "grpc_tls": -1},
            "retry_join": plan.join, "retry_interval": "1s", "limits": {"http_max_conns_per_client": 12000},
        });
        let map = config.as_object_mut().context("object")?;
        if plan.server {
            map.insert("bootstrap_expect".into(), json!(plan.expect));
        }
        if plan.multiplier > 0 {
            map.insert("performance".into(), json!({"raft_multiplier": plan.multiplier}));
        }
        for (k, v) in plan.extra.as_object().into_iter().flatten() {
            match (map.get_mut(k), v) {
                (Some(Value::Object(ports)), Value::Object(more)) if k == "ports" => {
                    ports.extend(more.clone());
                }
                _ => drop(map.insert(k.clone(), v.clone())),
            }
        }
        let file = dir.path().join("config.json");
        std::fs::write(&file, config.to_string())?;
        let child = start(program, dir.path(), plan.core)?;
        let addr = |port| -> Result<SocketAddr> { Ok(format!("{}:{port}", plan.ip).parse()?) };
        Ok(Self {
            child,
            http: addr(p[0])?,
            dns: addr(p[1])?,
            rpc: addr(p[2])?,
            lan: addr(p[3])?,
            grpc: addr(p[5])?,
            dir,
            program: program.to_owned(),
            core: plan.core,
        })
    }

    /// Kills the process and restarts it with the same data directory.
    pub fn restart(&mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        self.child = start(&self.program, self.dir.path(), self.core)?;
        Ok(())
    }

    /// Total bytes written to the block device of the data directory.
    pub fn device_written(&self) -> Result<u64> {
        cpu::device_written(self.dir.path())
    }

    /// Size of the data directory in bytes.
    pub fn disk(&self) -> Result<u64> {
        cpu::directory_size(self.dir.path())
    }

    /// The process ID. `taskset` execs the agent, so the child's ID is the agent's.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until a write succeeds.
    pub fn ready(&self, limit: Duration) -> Result<()> {
        self.ready_for("", limit)
    }

    /// Waits until a write with `token` succeeds.
    pub fn ready_for(&self, token: &str, limit: Duration) -> Result<()> {
        let end = Instant::now() + limit;
        let path = format!("/v1/kv/bench-ready?token={token}");
        loop {
            if let Ok((200, body)) = http::once(self.http, "PUT", &path, b"1")
                && body == b"true"
            {
                return Ok(());
            }
            ensure!(
                Instant::now() < end,
                "{} did not become ready: {}",
                self.program.display(),
                std::fs::read_to_string(self.dir.path().join("log"))
                    .unwrap_or_default()
                    .lines()
                    .rev()
                    .take(5)
                    .collect::<Vec<_>>()
                    .join(" | ")
            );
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

/// Starts the process with the configuration in `dir`, and logs to a file there.
fn start(program: &Path, dir: &Path, core: Option<usize>) -> Result<Child> {
    let log = std::fs::OpenOptions::new().create(true).append(true).open(dir.join("log"))?;
    let mut command = match core {
        Some(core) => cpu::pinned(core, program),
        None => std::process::Command::new(program),
    };
    let child = command
        .args(["agent", "-config-file"])
        .arg(dir.join("config.json"))
        .stdout(log.try_clone()?)
        .stderr(log)
        .stdin(Stdio::null())
        .spawn()?;
    Ok(child)
}

/// Starts a cluster of `n` servers.
pub fn servers(program: &Path, n: u32, multiplier: u32) -> Result<Vec<Agent>> {
    let mut out: Vec<Agent> = vec![];
    for i in 0..n {
        let join = out.iter().map(|a| a.lan).collect();
        let ip = format!("127.0.0.{}", i + 1);
        out.push(Agent::spawn(program, &Plan { ip, expect: n, join, multiplier, ..Plan::default() })?);
    }
    for agent in &out {
        agent.ready(Duration::from_secs(60))?;
    }
    Ok(out)
}

/// Total CPU time of the agents.
pub fn cpu_of(agents: &[Agent]) -> Result<Duration> {
    agents.iter().map(|a| cpu::cpu_time(a.pid())).sum()
}
