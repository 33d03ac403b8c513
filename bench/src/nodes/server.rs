//! The server under load, with TLS and ACLs, and the credentials of its clients.

use super::client;
use crate::{
    cluster::{Agent, Plan},
    http,
};
use anyhow::{Context, Result, ensure};
use runtime::SystemClock;
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tls::{Part, Settings, Tls};

const MANAGEMENT_TOKEN: &str = "0de50000-0000-4000-8000-000000000001";
/// The number of threads that create ACL tokens concurrently.
const WRITERS: usize = 16;
/// Interval between two reads of the metrics.
const POLL: Duration = Duration::from_millis(100);

/// A running server.
pub struct Server {
    /// The server's process.
    pub agent: Agent,
    /// The server's RPC address.
    pub rpc: SocketAddr,
    /// The clients' certificate and trusted CA.
    pub client_tls: Arc<Tls>,
    _certificates: TempDir,
}

impl Server {
    /// Starts the server, and creates a token for each of `nodes` clients.
    pub fn start(program: &Path, nodes: usize) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        for args in ["tls ca create", "tls cert create -server -dc dc1", "tls cert create -client -dc dc1"] {
            let output = Command::new(program).args(args.split(' ')).current_dir(&dir).output()?;
            ensure!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
        }
        let file = |name: &str| dir.path().join(format!("{name}.pem"));
        let extra = json!({
            "tls": { "internal_rpc": {
                "ca_file": file("consul-agent-ca"), "cert_file": file("dc1-server-consul-0"), "key_file": file("dc1-server-consul-0-key"),
                "verify_incoming": true, "verify_outgoing": true, "verify_server_hostname": true,
            } },
            "acl": { "enabled": true, "default_policy": "deny", "tokens": { "initial_management": MANAGEMENT_TOKEN, "agent": MANAGEMENT_TOKEN } },
        });
        let agent = Agent::spawn(program, &Plan { extra, ..Plan::default() })?;
        agent.ready_for(MANAGEMENT_TOKEN, Duration::from_secs(60))?;
        create_tokens(agent.http, nodes)?;
        let rpc = serde_json::from_value(http::json(agent.http, "/v1/status/leader")?)?;

        tls::install_default_provider();
        let internal_rpc = Part {
            name: "internal_rpc",
            ca_file: Some(file("consul-agent-ca")),
            cert_file: Some(file("dc1-client-consul-0")),
            key_file: Some(file("dc1-client-consul-0-key")),
            verify_outgoing: true,
            ..Part::default()
        };
        let settings = Settings {
            internal_rpc,
            verify_server_hostname: true,
            server_name: tls::server_name("dc1", "consul"),
            domain: "consul".into(),
            ..Settings::default()
        };
        let client_tls = Arc::new(Tls::load(settings, Arc::new(SystemClock))?);
        Ok(Self { agent, rpc, client_tls, _certificates: dir })
    }

    /// Waits until at least `queries` blocking queries are parked.
    pub async fn waiting(&self, queries: usize, limit: Duration) -> Result<()> {
        let (at, end, mut polls) = (self.agent.http, Instant::now() + limit, tokio::time::interval(POLL));
        loop {
            polls.tick().await;
            let metrics = move || http::json(at, &format!("/v1/agent/metrics?token={MANAGEMENT_TOKEN}"));
            let metrics = tokio::task::spawn_blocking(metrics).await??;
            let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
            let gauge =
                gauges.find(|g| g["Name"].as_str().is_some_and(|n| n.ends_with("rpc.queries_blocking")));
            let parked = gauge.and_then(|g| g["Value"].as_f64()).context("no gauge of blocking queries")?;
            if parked >= queries as f64 {
                return Ok(());
            }
            ensure!(Instant::now() < end, "{parked} of {queries} queries are waiting");
        }
    }
}

/// Creates a token per node, with its node and service identities, so that no two tokens have the same permissions.
fn create_tokens(at: SocketAddr, nodes: usize) -> Result<()> {
    let put = |path: &str, body: Value| {
        let path = format!("{path}?token={MANAGEMENT_TOKEN}");
        let (status, text) = http::once(at, "PUT", &path, body.to_string().as_bytes())?;
        ensure!(status == 200, "status {status}: {}", String::from_utf8_lossy(&text));
        Ok(())
    };
    let rules = format!(r#"key "{}" {{ policy = "write" }}"#, client::KEY);
    put("/v1/acl/policy", json!({ "Name": "settings", "Rules": rules }))?;
    let create = |i: usize| {
        let services: Vec<Value> = client::services(i).map(|name| json!({ "ServiceName": name })).collect();
        let node = json!({ "NodeName": client::node_name(i), "Datacenter": "dc1" });
        let token = json!({
            "SecretID": client::token(i), "Policies": [{ "Name": "settings" }], "NodeIdentities": [node], "ServiceIdentities": services,
        });
        put("/v1/acl/token", token)
    };
    std::thread::scope(|scope| {
        let writer = |first| scope.spawn(move || (first..nodes).step_by(WRITERS).try_for_each(create));
        let writers: Vec<_> = (0..WRITERS).map(writer).collect();
        writers
            .into_iter()
            .try_for_each(|writer| writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}
