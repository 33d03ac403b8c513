//! Starts a downstream (caller) and an upstream (callee) HTTP sidecar for each program. The callee enforces one path rule.

use super::{load::Protocol, register};
use crate::{
    cluster::Agent,
    cpu,
    gateway::{Process, free, wait},
    http,
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};
use tempfile::TempDir;

/// A proxy under test.
pub(super) enum Program {
    BuiltIn,
    /// The built-in proxy of another build.
    Baseline(PathBuf),
    Envoy(PathBuf),
    HaProxy(PathBuf),
}

impl Program {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::BuiltIn => "built-in",
            Self::Baseline(_) => "baseline",
            Self::Envoy(_) => "Envoy",
            Self::HaProxy(_) => "HAProxy",
        }
    }
}

pub(super) struct Pair {
    /// The address of the upstream listener on the calling service's sidecar.
    pub(super) entrance: SocketAddr,
    caller: Process,
    callee: Process,
    dir: TempDir,
}

impl Pair {
    pub(super) fn caller(&self) -> u32 {
        self.caller.0.id()
    }

    pub(super) fn stopwatches(&self) -> Result<[cpu::Stopwatch; 2]> {
        Ok([cpu::Stopwatch::start(self.caller())?, cpu::Stopwatch::start(self.callee.0.id())?])
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }
}

/// The agent that configures the sidecar pairs under test.
pub(super) struct Mesh {
    agent: Agent,
    praetor: PathBuf,
    pairs: usize,
}

impl Mesh {
    pub(super) fn new(agent: Agent, praetor: &Path) -> Result<Self> {
        let mesh = Self { agent, praetor: praetor.to_owned(), pairs: 0 };
        mesh.put(
            "/v1/config",
            &json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }),
        )?;
        Ok(mesh)
    }

    fn put(&self, path: &str, body: &Value) -> Result<()> {
        let (status, text) = http::once(self.agent.http, "PUT", path, body.to_string().as_bytes())?;
        ensure!(status == 200, "{path}: {status} {}", String::from_utf8_lossy(&text));
        Ok(())
    }

    /// Registers unused services with one instance each, and returns them as upstreams.
    pub(super) fn unused_upstreams(&self, count: u16) -> Result<Vec<Value>> {
        let (port, mut upstreams) = (free()?.port(), Vec::new());
        for number in 0..count {
            let (name, address) =
                (format!("unused-{number}"), format!("127.1.{}.{}", number / 250, number % 250 + 1));
            let service = json!({ "Service": name, "Port": 1, "Connect": { "Native": true } });
            self.put(
                "/v1/catalog/register",
                &json!({ "Node": "unused", "Address": "127.0.0.1", "Service": service }),
            )?;
            upstreams
                .push(json!({ "DestinationName": name, "LocalBindAddress": address, "LocalBindPort": port }));
        }
        Ok(upstreams)
    }

    /// Starts a pair of sidecars. `more` lists extra upstreams of the caller, which HAProxy does not get.
    pub(super) fn pair(
        &mut self,
        program: &Program,
        protocol: Protocol,
        backend: SocketAddr,
        more: &[Value],
    ) -> Result<Pair> {
        self.pairs += 1;
        let (entrance, dir) = (free()?, tempfile::tempdir()?);
        if let Program::HaProxy(haproxy) = program {
            let [callee, caller] = self.haproxy_sections(dir.path(), protocol, entrance, backend)?;
            let callee = start_haproxy(haproxy, dir.path(), "callee", &callee)?;
            let caller = start_haproxy(haproxy, dir.path(), "caller", &caller)?;
            return Ok(Pair { entrance, caller, callee, dir });
        }
        let (caller, callee) = (format!("caller-{}", self.pairs), format!("callee-{}", self.pairs));
        let declared = if protocol == Protocol::Grpc { "grpc" } else { "http" };
        self.put("/v1/config", &json!({ "Kind": "service-defaults", "Name": callee, "Protocol": declared }))?;
        let rule = |action, prefix| json!({ "Action": action, "HTTP": { "PathPrefix": prefix } });
        let source = json!({ "Name": caller, "Permissions": [rule("deny", "/admin"), rule("allow", "/")] });
        self.put(
            "/v1/config",
            &json!({ "Kind": "service-intentions", "Name": callee, "Sources": [source] }),
        )?;
        let mut upstreams = more.to_vec();
        upstreams.push(json!({ "DestinationName": callee, "LocalBindPort": entrance.port() }));
        register(&self.agent, &callee, backend.port(), &json!([]))?;
        register(&self.agent, &caller, 1, &upstreams.into())?;
        let callee = self.sidecar(program, &callee, dir.path())?;
        let caller = self.sidecar(program, &caller, dir.path())?;
        Ok(Pair { entrance, caller, callee, dir })
    }

    fn sidecar(&self, program: &Program, service: &str, dir: &Path) -> Result<Process> {
        let praetor = if let Program::Baseline(other) = program { other } else { &self.praetor };
        let (admin, mut command) = (free()?, cpu::pinned(0, praetor));
        command.args(["connect", "envoy", "-sidecar-for", service, "-admin-bind", &admin.to_string()]);
        if let Program::Envoy(envoy) = program {
            command.arg("-envoy-binary").arg(envoy);
        } else {
            command.arg("-built-in");
        }
        command.args(["--", "--concurrency", "1", "--log-level", "warning"]);
        command.env("CONSUL_HTTP_ADDR", self.agent.http.to_string());
        let process = spawn(command.env("CONSUL_GRPC_ADDR", self.agent.grpc.to_string()), dir)?;
        wait(service, || http::once(admin, "GET", "/ready", b"").is_ok_and(|(status, _)| status == 200))
            .with_context(|| fs::read_to_string(dir.join("log")).unwrap_or_default())?;
        Ok(process)
    }

    /// Writes a leaf certificate and the mesh CA roots, and returns HAProxy's `listen` sections for the callee and the caller.
    fn haproxy_sections(
        &self,
        dir: &Path,
        protocol: Protocol,
        entrance: SocketAddr,
        backend: SocketAddr,
    ) -> Result<[String; 2]> {
        let leaf = http::json(self.agent.http, "/v1/agent/connect/ca/leaf/haproxy")?;
        let roots = http::json(self.agent.http, "/v1/connect/ca/roots")?;
        let pem = |value: &Value| value.as_str().map(str::to_owned).context("the agent has no certificate");
        fs::write(dir.join("leaf.pem"), pem(&leaf["CertPEM"])? + &pem(&leaf["PrivateKeyPEM"])?)?;
        fs::write(dir.join("roots.pem"), pem(&roots["Roots"][0]["RootCert"])?)?;
        let (plain, alpn) = if protocol == Protocol::Grpc { ("proto h2", "h2") } else { ("", "http/1.1") };
        let (public, tls) =
            (free()?, format!("ssl crt leaf.pem ca-file roots.pem verify required alpn {alpn}"));
        Ok([
            format!(
                "bind {public} {tls}\nhttp-request deny if {{ path_beg /admin }}\nserver app {backend} {plain}\n"
            ),
            format!("bind {entrance} {plain}\nserver callee {public} {tls}\n"),
        ])
    }
}

fn start_haproxy(haproxy: &Path, dir: &Path, name: &str, section: &str) -> Result<Process> {
    // Raise HAProxy's connection pool limits. By default, once it uses a quarter of its file descriptors, it stops reusing upstream
    // connections and does a TLS handshake for each request.
    const COMMON: &str = "global\nnbthread 1\nmaxconn 2100\ntune.pool-low-fd-ratio 90\ntune.pool-high-fd-ratio 90\n\
                          defaults\nmode http\nhttp-reuse always\n\
                          timeout connect 5s\ntimeout client 1h\ntimeout server 1h\nlisten sidecar\n";
    fs::write(dir.join(name), [COMMON, section].concat())?;
    spawn(cpu::pinned(0, haproxy).args(["-db", "-f", name]).current_dir(dir), dir)
}

fn spawn(command: &mut Command, dir: &Path) -> Result<Process> {
    let log = fs::File::options().create(true).append(true).open(dir.join("log"))?;
    Ok(Process(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?))
}
