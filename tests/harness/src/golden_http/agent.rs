//! The agent that recordings are replayed against.

use super::{Vars, case::folder, client};
use crate::process::{Child, clean_command, free_ports};
use anyhow::{Context, Result, bail};
use serde_json::{Map, Value, json};
use std::{fs::File, net::SocketAddr, path::Path, process::Stdio};
use tempfile::TempDir;

const PORTS: [&str; 7] = ["http", "dns", "server", "serf_lan", "serf_wan", "grpc", "grpc_tls"];

/// Checks whether a response shows the initial state that recordings assume.
type Ready<'a> = &'a dyn Fn(&Value) -> bool;

pub(super) struct Agent {
    pub(super) http: SocketAddr,
    pub(super) dns: SocketAddr,
    /// This run's ports, by the variable names that recordings use.
    pub(super) vars: Vars,
    dir: TempDir,
    process: Child,
}

impl Agent {
    /// Starts the agent with `golden/<folder>/agent.json`, and waits for the initial state that recordings assume.
    pub(super) fn start(binary: &Path, settings: &str) -> Result<Self> {
        let config = folder(settings).join("agent.json");
        let text = std::fs::read(&config).with_context(|| config.display().to_string())?;
        let text: Value = serde_json::from_slice(&text)?;
        let node = text["node_name"].as_str().context("node_name")?;
        let dir = crate::scratch("gh-")?;
        let numbers = free_ports(PORTS.len())?;
        let mut ports: Map<String, Value> =
            PORTS.iter().zip(&numbers).map(|(name, port)| ((*name).to_owned(), json!(port))).collect();
        let vars = ports.iter().map(|(name, port)| (format!("{name}_port"), port.clone())).collect();
        ports.insert("https".to_owned(), json!(-1));
        let run = dir.path().join("run.json");
        std::fs::write(&run, json!({"data_dir": dir.path().join("data"), "ports": ports}).to_string())?;
        let log = File::create(dir.path().join("agent.log"))?;
        let mut command = clean_command(binary);
        command.arg("agent").arg("-config-file").arg(&config).arg("-config-file").arg(&run);
        command.current_dir(dir.path()).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let process = Child::start(&mut command)?;
        let mut agent = Self { http: local(numbers[0]), dns: local(numbers[1]), vars, dir, process };
        agent.wait(node, text["acl"]["tokens"]["initial_management"].as_str())?;
        Ok(agent)
    }

    fn wait(&mut self, node: &str, token: Option<&str>) -> Result<()> {
        let text = |v: &Value| v.as_str().is_some_and(|s| !s.is_empty());
        let http = self.http;
        let headers =
            token.map(|token| ("X-Consul-Token".to_owned(), token.to_owned())).into_iter().collect();
        let get = |path: &str| {
            let reply = client::ask(http, "GET", path, &headers, None).ok()?;
            let body = || serde_json::from_slice::<Value>(&reply.body).ok();
            (reply.status == 200).then(body).flatten()
        };
        let path = format!("/v1/catalog/node/{node}");
        let steps: [(&str, Ready<'_>); 4] = [
            ("/v1/status/leader", &|v| text(v)),
            ("/v1/health/service/consul?passing", &|v| !v[0]["Checks"].as_array().is_none_or(Vec::is_empty)),
            ("/v1/connect/ca/roots", &|v| text(&v["ActiveRootID"])),
            (&path, &|v| {
                v["Node"]["TaggedAddresses"].as_object().is_some_and(|t| !t.is_empty())
                    && v["Services"].get("consul").is_some()
            }),
        ];
        for (path, ready) in steps {
            let up = self.process.wait_until(*crate::cluster::WAIT_TIMEOUT, || get(path).filter(ready));
            if up.is_none() {
                bail!("the agent is not ready ({path}): {}", self.log());
            }
        }
        Ok(())
    }

    fn log(&self) -> String {
        let text = std::fs::read(self.dir.path().join("agent.log")).unwrap_or_default();
        String::from_utf8_lossy(&text[text.len().saturating_sub(3000)..]).into_owned()
    }

    /// Fails with the log if the agent has exited.
    pub(super) fn check(&mut self) -> Result<()> {
        match self.process.ended() {
            Some(status) => bail!("the agent ended with {status}: {}", self.log()),
            None => Ok(()),
        }
    }
}
