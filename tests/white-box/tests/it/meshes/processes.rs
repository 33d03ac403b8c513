//! The agents and proxies of a generated mesh, on loopback addresses in the test's own network.

use super::{
    generate::{APPLICATION_PORT, AUTHORIZER, BILLING, Mesh, PROXY_PORT, Part, Role, Site},
    servers::Server,
};
use anyhow::{Context, Result, ensure};
use harness::{
    cluster::wait_for,
    process::{Child, binary, call, clean_command},
};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    process::{Command, Output},
    sync::{Arc, Mutex, PoisonError},
};
use tempfile::TempDir;

const ADMIN_PORT: u16 = 19000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Proxies {
    BuiltIn,
    Envoy,
}

pub struct Processes<'a> {
    pub mesh: &'a Mesh,
    pub kind: Proxies,
    /// By the address of their part. They end before the servers below, which they keep busy.
    pub proxies: BTreeMap<Ipv4Addr, Child>,
    agents: Vec<Child>,
    pub servers: BTreeMap<SocketAddr, Server>,
    backends: BTreeMap<Site, Arc<Mutex<Vec<SocketAddr>>>>,
    directory: TempDir,
}

fn agent_of(site: Site) -> Ipv4Addr {
    site.cluster().ip(200)
}

/// Sends a request to the agent of a site.
pub fn ask(site: Site, method: &str, path: &str, body: &Value) -> Result<Value> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = call((agent_of(site), 8500).into(), method, &format!("/v1/{path}"), &body, "");
    ensure!(answer.status == 200, "{method} {path} {body}: {}", answer.body);
    Ok(serde_json::from_str(&answer.body).unwrap_or_default())
}

impl<'a> Processes<'a> {
    pub fn start(mesh: &'a Mesh, kind: Proxies) -> Result<Self> {
        harness::needs::ensure_own_network()?;
        let directory = harness::scratch(&format!("mesh-{}-", mesh.seed))?;
        let (proxies, agents, servers, backends) = Default::default();
        let mut out = Self { mesh, kind, proxies, agents, servers, backends, directory };
        out.start_servers()?;
        for site in mesh.clusters() {
            out.start_agent(site)?;
        }
        out.store()?;
        for part in &mesh.parts {
            out.start_proxy(part)?;
        }
        mesh.parts.iter().try_for_each(wait_until_ready)?;
        Ok(out)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn command(&self, site: Site, line: &str) -> Result<Command> {
        let mut command = clean_command(&binary()?);
        command
            .args(line.split(' '))
            .current_dir(self.directory.path())
            .env("CONSUL_HTTP_ADDR", format!("{}:8500", agent_of(site)));
        Ok(command)
    }

    fn spawn(&self, mut command: Command, name: &str) -> Result<Child> {
        let log = File::options().create(true).append(true).open(self.path(&format!("{name}.log")))?;
        Child::start(command.stdout(log.try_clone()?).stderr(log))
    }

    /// Runs a command against the home site.
    pub fn run(&self, line: &str) -> Result<(Option<i32>, String)> {
        let Output { status, stdout, stderr } = self.command(Site::Home, line)?.output()?;
        Ok((status.code(), String::from_utf8([stdout, stderr].concat())?))
    }

    fn start_servers(&mut self) -> Result<()> {
        let hosts = String::from_iter(self.mesh.hosts().iter().map(|(name, ip)| format!("{ip} {name}\n")));
        fs::write(self.path("hosts"), format!("127.0.0.1 localhost\n{hosts}"))?;
        // The test has a mount namespace of its own.
        harness::federation::run("mount", &["--bind", &self.path("hosts").to_string_lossy(), "/etc/hosts"])?;
        let authorizer = AUTHORIZER.parse()?;
        self.servers.insert(
            authorizer,
            Server::http(authorizer, |path| {
                (if path.contains("secret") { 403 } else { 200 }, String::new())
            })?,
        );
        BILLING.into_iter().try_for_each(|ip| self.start_application(ip, "billing", Site::Home))?;
        for part in &self.mesh.parts {
            if let Role::Sidecar(service) = part.role {
                self.start_application(part.ip, service, part.site)?;
            } else if part.role == Role::MeshGateway && !self.backends.contains_key(&part.site) {
                let backends = self.backends.entry(part.site).or_default().clone();
                self.servers.insert(part.site.balancer(), Server::balancer(part.site.balancer(), backends)?);
            }
        }
        self.balance_without(&[]);
        Ok(())
    }

    pub fn start_application(&mut self, ip: Ipv4Addr, service: &'static str, site: Site) -> Result<()> {
        let address = (ip, APPLICATION_PORT).into();
        self.servers.insert(address, Server::application(address, service, site)?);
        Ok(())
    }

    /// Does what the health checks of the load balancers would.
    pub fn balance_without(&self, down: &[Ipv4Addr]) {
        for (site, backends) in &self.backends {
            let up = self.mesh.gateways(*site).filter(|part| !down.contains(&part.ip));
            *backends.lock().unwrap_or_else(PoisonError::into_inner) =
                up.map(|part| (part.ip, PROXY_PORT).into()).collect();
        }
    }

    fn start_agent(&mut self, site: Site) -> Result<()> {
        let (ip, name) = (agent_of(site), site.datacenter());
        let mut command = self.command(
            site,
            &format!("agent -dev -log-level info -bind {ip} -client {ip} -node {name} -datacenter {name}"),
        )?;
        command.args(["-hcl", "default_intention_policy = \"deny\" ports { grpc = 8502 grpc_tls = 8503 }"]);
        if site == Site::Datacenter {
            command.args([
                "-hcl",
                "primary_datacenter = \"dc1\"",
                "-retry-join-wan",
                &agent_of(Site::Home).to_string(),
            ]);
        }
        self.agents.push(self.spawn(command, name)?);
        wait_for("a CA", || ask(site, "GET", "agent/connect/ca/leaf/web", &Value::Null).ok()).map(drop)
    }

    fn store(&self) -> Result<()> {
        ask(Site::Home, "PUT", "partition", &json!({ "Name": "team" }))?;
        if self.mesh.far.contains(&Site::Peer) {
            let (token, _) = wait_for("a token", || {
                ask(Site::Peer, "POST", "peering/token", &json!({ "PeerName": "east" })).ok()
            })?;
            ask(
                Site::Home,
                "POST",
                "peering/establish",
                &json!({ "PeerName": "west", "PeeringToken": token["PeeringToken"] }),
            )?;
        }
        for (site, registration) in self.mesh.registrations() {
            ask(site, "PUT", "catalog/register", &registration)?;
        }
        let first = self.mesh.versions[0].entries().into_iter().map(|entry| (Site::Home, entry));
        self.mesh
            .fixed_entries()
            .into_iter()
            .chain(first)
            .try_for_each(|(site, entry)| ask(site, "PUT", "config", &entry).map(drop))
    }

    /// Starts the proxy of a part. Returns the process that it replaces by a hot restart, if there is one.
    pub fn start_proxy(&mut self, Part { name, site, ip, .. }: &Part) -> Result<Option<Child>> {
        let (partition, agent) = (site.partition(), agent_of(*site));
        let line = format!(
            "connect envoy -proxy-id {name} -node-name {name} -partition {partition} -grpc-addr {agent}:8502 -admin-bind {ip}:{ADMIN_PORT}"
        );
        let mut command = self.command(*site, &line)?;
        match self.kind {
            Proxies::BuiltIn => {
                command.args(["-built-in", "--", "--hot-restart-socket", &format!("{name}.sock")])
            }
            Proxies::Envoy => command.arg("-envoy-binary").arg(harness::tools::envoy()?).args([
                "-ignore-envoy-compatibility",
                "--",
                "-l",
                "warn",
            ]),
        };
        command.args(["--concurrency", "1"]);
        Ok(self.proxies.insert(*ip, self.spawn(command, name)?))
    }

    pub fn proxy(&mut self, part: &Part) -> Result<&mut Child> {
        self.proxies.get_mut(&part.ip).context("no proxy")
    }

    /// Writes a directory with the second version, and with enough other entries to take a moment.
    pub fn write_second_version(&self) -> Result<()> {
        fs::create_dir(self.path("entries"))?;
        let others = (0..200).map(|n| json!({ "Kind": "service-defaults", "Name": format!("other-{n}") }));
        for (n, entry) in self.mesh.versions[1].entries().into_iter().chain(others).enumerate() {
            fs::write(self.path(&format!("entries/{n:03}.json")), entry.to_string())?;
        }
        let (status, text) = self.run("config write entries")?;
        ensure!(status == Some(0), "{text}");
        Ok(())
    }
}

/// Gets a page of a proxy's admin API. Envoy refuses HTTP/1.0.
pub fn admin(part: &Part, path: &str) -> Option<String> {
    use std::io::{Read as _, Write as _};
    let (mut stream, mut response) =
        (std::net::TcpStream::connect((part.ip, ADMIN_PORT)).ok()?, String::new());
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: admin\r\nConnection: close\r\n\r\n").as_bytes())
        .ok()?;
    stream.read_to_string(&mut response).ok()?;
    Some(response.strip_prefix("HTTP/1.1 200")?.split_once("\r\n\r\n")?.1.to_owned())
}

pub fn wait_until_ready(part: &Part) -> Result<()> {
    wait_for(&format!("{} is ready", part.name), || admin(part, "/ready")).map(drop)
}

impl Drop for Processes<'_> {
    fn drop(&mut self) {
        let _not_mounted = harness::federation::run("umount", &["/etc/hosts"]);
    }
}
