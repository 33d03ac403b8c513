//! Two datacenters that know only the address of one built-in gateway: joining, remote reads and writes, and gateway replacement.
#![allow(clippy::print_stdout, reason = "a test says what it measured")]

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::wait_for,
    process::{Child, HttpResponse, binary, call, clean_command, free_ports},
};
use serde_json::{Value, json};
use std::{
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tempfile::TempDir;

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";

fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

fn launch(mut command: Command, dir: &Path, log: &str) -> Result<Child> {
    let file = File::options().create(true).append(true).open(dir.join(log))?;
    Child::start(command.current_dir(dir).stdout(file.try_clone()?).stderr(file).stdin(Stdio::null()))
}

/// One server, and the gateway of its datacenter.
struct Datacenter {
    name: &'static str,
    binary: PathBuf,
    dir: PathBuf,
    http: SocketAddr,
    gateway: SocketAddr,
    admin: SocketAddr,
    _server: Child,
    running: Option<Child>,
}

impl Datacenter {
    /// Starts the server of datacenter `name` in `dir`, which has the CA files. `primary` is the address of the primary's gateway.
    fn start(dir: &Path, name: &'static str, primary: Option<SocketAddr>) -> Result<Self> {
        let binary = binary()?;
        let node = format!("server-{name}");
        let made = clean_command(&binary)
            .args(["tls", "cert", "create", "-server", "-dc", name, "-node", &node])
            .current_dir(dir)
            .output()?;
        ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        let p = free_ports(6)?;
        // The secondary's TLS settings enable no certificate verification, as in older configurations. Its gateway tunnels must still use
        // mutual TLS.
        let (ca, cert, key) = (
            "ca_file = \"consul-agent-ca.pem\"",
            format!("cert_file = \"{name}-server-consul-0.pem\""),
            format!("key_file = \"{name}-server-consul-0-key.pem\""),
        );
        let tls = match primary {
            Some(_) => format!("{ca} {cert} {key}"),
            None => format!(
                "tls {{ defaults {{ {ca} {cert} {key} verify_incoming = true verify_outgoing = true }} internal_rpc {{ verify_server_hostname = true }} }}"
            ),
        };
        let primary = primary.map_or(String::new(), |at| {
            format!(
                "primary_gateways = [\"{at}\"] primary_gateways_interval = \"1s\" retry_interval_wan = \"1s\""
            )
        });
        // The default policy is allow, so that requests without a token keep working.
        let token = if name == "one" { "initial_management" } else { "replication" };
        let config = format!(
            r#"node_name = "{node}"  datacenter = "{name}"  primary_datacenter = "one"  server = true  bootstrap_expect = 1
               data_dir = "{name}-data"  bind_addr = "127.0.0.1"  client_addr = "127.0.0.1"
               ports {{ http = {} dns = -1 grpc = -1 grpc_tls = -1 serf_lan = {} serf_wan = {} server = {} }}
               connect {{ enabled = true  enable_mesh_gateway_wan_federation = true }}
               acl {{ enabled = true  default_policy = "allow"  tokens {{ agent = "{MANAGEMENT}"  {token} = "{MANAGEMENT}" }} }}
               {tls}
               {primary}
            "#,
            p[0], p[1], p[2], p[3]
        );
        let file = dir.join(format!("{name}.hcl"));
        std::fs::write(&file, config)?;
        let mut command = clean_command(&binary);
        command.args(["agent", "-config-file"]).arg(&file);
        let server = launch(command, dir, &format!("{name}.log"))?;
        let (http, gateway, admin) = (local(p[0]), local(p[4]), local(p[5]));
        let this =
            Self { name, binary, dir: dir.to_owned(), http, gateway, admin, _server: server, running: None };
        wait_for("its catalog", || this.get("/v1/catalog/nodes")?.as_array()?.first().cloned())
            .with_context(|| this.log())?;
        Ok(this)
    }

    fn run_gateway(&mut self) -> Result<()> {
        let mut command = clean_command(&self.binary);
        let at = self.gateway.to_string();
        command
            .args(["connect", "gateway", "-mesh", "-register", "-expose-servers", "-drain", "0s"])
            .args(["-address", &at, "-wan-address", &at, "-admin-bind", &self.admin.to_string()])
            .env("CONSUL_HTTP_ADDR", self.http.to_string());
        self.running = Some(launch(command, &self.dir, &format!("{}-gateway.log", self.name))?);
        let ready = || (call(self.admin, "GET", "/ready", "", "").status == 200).then_some(());
        wait_for("the gateway's readiness", ready).with_context(|| self.log())?;
        Ok(())
    }

    fn call(&self, method: &str, path: &str, body: &str) -> HttpResponse {
        call(self.http, method, path, body, "")
    }

    fn get(&self, path: &str) -> Option<Value> {
        let answer = self.call("GET", path, "");
        (answer.status == 200).then(|| serde_json::from_str(&answer.body).ok()).flatten()
    }

    /// Counts the tunnels that the gateway has opened to its server.
    fn tunnels(&self) -> u64 {
        let text = call(self.admin, "GET", "/metrics", "", "").body;
        let line = "praetor_gateway_tunnels_opened_total{route=\"local_server\"}";
        text.lines().find_map(|l| l.strip_prefix(line)?.trim().parse().ok()).unwrap_or(0)
    }

    fn log(&self) -> String {
        let read = |name: String| std::fs::read_to_string(self.dir.join(name)).unwrap_or_default();
        let both = read(format!("{}.log", self.name)) + &read(format!("{}-gateway.log", self.name));
        both.lines().rev().take(40).map(|l| format!("{l}\n")).collect()
    }
}

/// Retries a write from `from` to `to` until it succeeds.
fn crosses(from: &Datacenter, to: &Datacenter, value: &str) -> Result<()> {
    let path = format!("/v1/kv/crossing?dc={}", to.name);
    let written = || (from.call("PUT", &path, value).body == "true").then_some(());
    let ((), took) = wait_for("a write", written).with_context(|| format!("{}{}", from.log(), to.log()))?;
    println!("{} writes in {} after {took:?}", from.name, to.name);
    let there = to.call("GET", "/v1/kv/crossing?raw", "").body;
    ensure!(there == value, "{there}");
    Ok(())
}

/// A token and its policy replicate to the other datacenter, and are enforced there.
fn tokens_replicate(from: &Datacenter, to: &Datacenter) -> Result<()> {
    let make = |path: &str, body: Value| -> Result<Value> {
        let made = call(from.http, "PUT", path, &body.to_string(), MANAGEMENT);
        ensure!(made.status == 200, "{path}: {made:?}");
        Ok(serde_json::from_str(&made.body)?)
    };
    make("/v1/acl/policy", json!({"Name": "no-keys", "Rules": "key_prefix \"\" { policy = \"deny\" }"}))?;
    let token = make("/v1/acl/token", json!({"Policies": [{"Name": "no-keys"}]}))?;
    let secret = token["SecretID"].as_str().context("a token without a secret")?;
    let denied = || {
        let answer = call(to.http, "GET", "/v1/kv/crossing", "", secret);
        (answer.status == 403 && answer.body.contains("lacks permission")).then_some(())
    };
    let ((), took) = wait_for("the rules of a token", denied).with_context(|| to.log())?;
    println!("a token of {} counts in {} after {took:?}", from.name, to.name);
    Ok(())
}

#[test]
fn two_datacenters_join_through_their_gateways() -> Result<()> {
    let dir: TempDir = harness::scratch("federation-")?;
    let made = clean_command(&binary()?).args(["tls", "ca", "create"]).current_dir(dir.path()).output()?;
    ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let mut one = Datacenter::start(dir.path(), "one", None)?;
    one.run_gateway()?;
    let mut two = Datacenter::start(dir.path(), "two", Some(one.gateway))?;
    two.run_gateway()?;

    for dc in [&one, &two] {
        let members = || {
            let all = dc.get("/v1/agent/members?wan=1")?;
            let alive = all.as_array()?.iter().filter(|m| m["Status"] == 1).count();
            (alive == 2).then_some(())
        };
        let ((), took) = wait_for("two members of the WAN pool", members).with_context(|| dc.log())?;
        println!("{} sees both servers after {took:?}", dc.name);
    }
    crosses(&two, &one, "from two")?;
    crosses(&one, &two, "from one")?;
    ensure!(one.tunnels() > 0 && two.tunnels() > 0, "{} and {} tunnels", one.tunnels(), two.tunnels());
    tokens_replicate(&one, &two)?;

    let created = call(two.http, "PUT", "/v1/namespace", r#"{"Name": "team"}"#, MANAGEMENT);
    ensure!(created.status == 200, "a namespace is written through the secondary: {created:?}");
    ensure!(one.get("/v1/namespace/team").is_some(), "the primary does not have the namespace");

    // Replace the primary's gateway with a new one at the same address.
    one.running = None;
    let names_the_server = || {
        two.call("PUT", "/v1/kv/crossing?dc=one", "lost");
        let log = std::fs::read_to_string(dir.path().join("two.log")).ok()?;
        log.contains("failed to connect to server-one.one: ").then_some(())
    };
    wait_for("an error without a synthetic address", names_the_server).with_context(|| two.log())?;
    one.run_gateway()?;
    crosses(&two, &one, "again")?;
    ensure!(one.tunnels() > 0, "the new gateway carries it");
    Ok(())
}
