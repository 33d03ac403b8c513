//! An echo service and its callers, with sidecars that the client agent configures.
//!
//! All of them run on 127.0.0.1 in the network namespace of the calling thread.

use super::{
    Release,
    data::{Entry, Expected, get},
    echo::{self, Echo},
};
use crate::cluster::{Cluster, Server, TIMEOUT, eventually};
use anyhow::{Context, Result, ensure};
use harness::{
    process::{Child, call, clean_command, free_ports},
    stored,
};
use parking_lot::RwLock;
use serde_json::{Value, json};
use std::{fs::OpenOptions, os::unix::process::CommandExt, process::Stdio};

const SERVICE: &str = "echo";
/// The number of lines from each log to include in a failure message.
const LOG_LINES: usize = 15;
const INTENTIONS: Entry = Entry { kind: "service-intentions", name: SERVICE, query: "" };

/// A service that calls the echo service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    Allowed,
    Denied,
    /// The only caller whose intention changes after the setup.
    Switched,
}

impl Caller {
    const ALL: [Self; 3] = [Self::Allowed, Self::Denied, Self::Switched];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Allowed => "allowed",
            Self::Denied => "denied",
            Self::Switched => "switched",
        }
    }
}

/// The services and their proxies, which stop on drop.
pub(super) struct Mesh<'a> {
    cluster: &'a Cluster,
    interrupted: &'a (dyn Fn() -> bool + Sync),
    /// The port of each caller's upstream.
    upstreams: Vec<u16>,
    /// The SPIFFE ID of each caller.
    identities: Vec<Value>,
    /// The proxy processes. Empty while the client agent, or all servers, run a release without the built-in proxy.
    proxies: RwLock<Vec<Child>>,
    _echo: Echo,
}

impl<'a> Mesh<'a> {
    /// Registers the services and starts their proxies. All callers are allowed at first, which proves that a later denial is due to
    /// the intention.
    pub(super) fn start(
        cluster: &'a Cluster,
        release: &Release,
        interrupted: &'a (dyn Fn() -> bool + Sync),
    ) -> Result<Self> {
        let (client, echo) = (&cluster.clients[0], Echo::start()?);
        let put = |path: &str, body: Value| stored::store(client.http(), &format!("PUT {path} {body}"));
        let register = |name: &str, upstreams: Value| {
            // Replace the sidecar's default check, which would be critical for up to 10 s after each start.
            let sidecar = json!({
                "Port": free_ports(1)?[0],
                "Checks": [{"CheckID": name, "Name": "Alive", "TTL": "24h"}],
                "Proxy": {"Upstreams": upstreams, "Config": {"bind_address": "127.0.0.1"}},
            });
            let connect = json!({"SidecarService": sidecar});
            let service =
                json!({"Name": name, "Address": "127.0.0.1", "Port": echo.port, "Connect": connect});
            put("/v1/agent/service/register", service)?;
            // Set the check's status through an update, because an initial status would not survive a restart.
            put(&format!("/v1/agent/check/update/{name}"), json!({"Status": "passing"}))
        };
        // Override the stored `proxy-defaults`, which select HTTP.
        put("/v1/config", json!({"Kind": "service-defaults", "Name": SERVICE, "Protocol": "tcp"}))?;
        let sources = Caller::ALL.map(|caller| json!({"Name": caller.name(), "Action": "allow"}));
        put("/v1/config", json!({"Kind": INTENTIONS.kind, "Name": SERVICE, "Sources": sources}))?;
        register(SERVICE, json!([]))?;
        let (upstreams, mut identities) = (free_ports(Caller::ALL.len())?, Vec::new());
        for (caller, port) in Caller::ALL.into_iter().zip(&upstreams) {
            register(caller.name(), json!([{"DestinationName": SERVICE, "LocalBindPort": port}]))?;
            identities.push(identity(client, caller.name())?);
        }
        let mesh =
            Self { cluster, interrupted, upstreams, identities, proxies: RwLock::default(), _echo: echo };
        mesh.replace_proxies(release)?;
        Caller::ALL.into_iter().try_for_each(|caller| mesh.wait_until(caller, true))?;
        Ok(mesh)
    }

    /// Restarts the proxies with this release, once the client agent has registered their services.
    pub(super) fn replace_proxies(&self, release: &Release) -> Result<()> {
        let client = &self.cluster.clients[0];
        let services = Caller::ALL.map(Caller::name).into_iter().chain([SERVICE]);
        for name in services.clone() {
            stored::store(client.http(), &format!("WAIT /v1/health/connect/{name}?passing"))?;
        }
        let mut proxies = self.proxies.write();
        proxies.clear();
        for name in services.filter(|_| release.has_proxy()) {
            let log = self.cluster.setup().dir.join(format!("proxy-{name}.log"));
            let log = OpenOptions::new().create(true).append(true).open(log)?;
            let mut command = clean_command(&release.binary);
            command.args([
                "connect",
                "proxy",
                "-sidecar-for",
                name,
                "-http-addr",
                &client.http().to_string(),
            ]);
            // Use a separate process group, which Ctrl-C does not reach.
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).process_group(0);
            proxies.push(Child::start(&mut command)?);
        }
        Ok(())
    }

    /// Returns the log tails of the allowed caller's proxy, the echo service's proxy and all agents, to diagnose a failed call.
    pub(super) fn logs(&self) -> String {
        let of_proxy = |name| {
            let log = self.cluster.setup().dir.join(format!("proxy-{name}.log"));
            (name, std::fs::read_to_string(log).unwrap_or_default())
        };
        let agents = self.cluster.agents().map(|agent| (agent.name.as_str(), agent.log()));
        let logs = [of_proxy(Caller::Allowed.name()), of_proxy(SERVICE)].into_iter().chain(agents);
        let mut text = String::from("logs:");
        for (name, log) in logs {
            let lines: Vec<_> = log.lines().filter(|line| !line.contains("/svc/denied")).collect();
            for line in &lines[lines.len().saturating_sub(LOG_LINES)..] {
                text.extend(["\n", name, ": ", line]);
            }
        }
        text
    }

    /// Stops the proxies, so that calls use the agent's authorize endpoint.
    pub(super) fn stop_proxies(&self) {
        self.proxies.write().clear();
    }

    /// Whether a call succeeds. Without proxies, it uses the agent's authorize endpoint, as a natively integrated service would.
    pub(super) fn call(&self, caller: Caller) -> Result<bool> {
        // Hold the lock, so that no proxy is stopped during the call.
        let proxies = self.proxies.read();
        if !proxies.is_empty() {
            return echo::call(self.upstreams[caller as usize]);
        }
        let body = json!({"Target": SERVICE, "ClientCertURI": self.identities[caller as usize]}).to_string();
        let answer = call(self.cluster.clients[0].http(), "POST", "/v1/agent/connect/authorize", &body, "");
        ensure!(answer.status == 200, "authorize: {} {}", answer.status, answer.body);
        serde_json::from_str::<Value>(&answer.body)?["Authorized"].as_bool().context("authorize: no decision")
    }

    /// Waits until the calls of `caller` succeed or, if `through` is false, are refused.
    pub(super) fn wait_until(&self, caller: Caller, through: bool) -> Result<()> {
        let state = if through { "is still refused" } else { "still gets through" };
        eventually(TIMEOUT, self.interrupted, || {
            ensure!(self.call(caller)? == through, "it {state}");
            Ok(())
        })
        .with_context(|| format!("mesh caller {:?}", caller.name()))
    }

    /// Changes a caller's intention through `agent`, and waits for the effect.
    pub(super) fn set_intention(
        &self,
        expected: &mut Expected<'_>,
        agent: &Server,
        caller: Caller,
        allow: bool,
    ) -> Result<()> {
        expected.edit(agent, [INTENTIONS], |entry| {
            let sources = entry["Sources"].as_array_mut().into_iter().flatten();
            for source in sources.filter(|source| source["Name"] == caller.name()) {
                source["Action"] = if allow { "allow" } else { "deny" }.into();
            }
        })?;
        self.wait_until(caller, allow)
    }

    /// Removes the intention for `caller`, so that the wildcard intentions apply to it.
    pub(super) fn remove_intention(&self, expected: &mut Expected<'_>, caller: Caller) -> Result<()> {
        expected.edit(&self.cluster.servers[0], [INTENTIONS], |entry| {
            if let Some(sources) = entry["Sources"].as_array_mut() {
                sources.retain(|source| source["Name"] != caller.name());
            }
        })
    }

    /// Checks that the client agent enforces intentions and picks up changes to them. Also checks that it can get a leaf certificate for
    /// `fresh`, a service name that has not been used before.
    pub(super) fn check(&self, expected: &mut Expected<'_>, fresh: &str) -> Result<()> {
        let (server, client) = (&self.cluster.servers[0], &self.cluster.clients[0]);
        ensure!(self.call(Caller::Allowed)?, "the allowed mesh caller is refused");
        ensure!(!self.call(Caller::Denied)?, "the denied mesh caller gets through");
        self.set_intention(expected, server, Caller::Switched, false)?;
        self.set_intention(expected, client, Caller::Switched, true)?;
        identity(client, fresh).map(drop)
    }
}

/// The SPIFFE ID in a service's certificate.
fn identity(agent: &Server, service: &str) -> Result<Value> {
    Ok(get(agent, &format!("/v1/agent/connect/ca/leaf/{service}"))?["ServiceURI"].take())
}
