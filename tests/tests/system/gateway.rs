//! The built-in gateway process: registration, catalog updates, TLS passthrough, surviving its agent, draining and error messages.
#![allow(clippy::print_stdout, reason = "a test says what it measured")]

use anyhow::{Context, Result, ensure};
use harness::cluster::WAIT_TIMEOUT;
use harness::{
    cluster::wait_for,
    process::{Child, HttpResponse, binary, call, clean_command, free_ports, now},
};
use rustix::process::Signal;
use rustls::{
    ClientConnection, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer},
};
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{Read, Write},
    net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixDatagram,
    path::PathBuf,
    process::{Output, Stdio},
    sync::Arc,
    thread,
};
use tempfile::TempDir;

fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// A dev-mode agent and its ports.
struct Agent {
    child: Option<Child>,
    binary: PathBuf,
    dir: TempDir,
    ports: Vec<u16>,
    federates: bool,
    /// More settings for the next start.
    hcl: &'static str,
}

impl Agent {
    fn start(federates: bool) -> Result<Self> {
        let dir = harness::scratch("gateway-")?;
        let binary = binary()?;
        let certificates: [&[&str]; 2] = [&["ca", "create"], &["cert", "create", "-server", "-node", "n1"]];
        for args in certificates {
            let made = clean_command(&binary).arg("tls").args(args).current_dir(dir.path()).output()?;
            ensure!(made.status.success(), "{args:?}: {}", String::from_utf8_lossy(&made.stderr));
        }
        let mut this = Self { child: None, binary, dir, ports: free_ports(5)?, federates, hcl: "" };
        this.run()?;
        Ok(this)
    }

    fn run(&mut self) -> Result<()> {
        let log = File::options().create(true).append(true).open(self.dir.path().join("agent.log"))?;
        // Federation through gateways requires TLS.
        let connect = match self.federates {
            false => "connect { enabled = true }",
            true => {
                r#"connect { enabled = true  enable_mesh_gateway_wan_federation = true }
                   tls {
                     defaults {
                       ca_file = "consul-agent-ca.pem"
                       cert_file = "dc1-server-consul-0.pem"  key_file = "dc1-server-consul-0-key.pem"
                       verify_incoming = true  verify_outgoing = true
                     }
                     internal_rpc { verify_server_hostname = true }
                   }"#
            }
        };
        let flags = ["-http-port", "-dns-port", "-serf-lan-port", "-serf-wan-port", "-server-port"];
        let mut command = clean_command(&self.binary);
        command
            .args([
                "agent",
                "-dev",
                "-node",
                "n1",
                "-grpc-port",
                "-1",
                "-grpc-tls-port",
                "-1",
                "-hcl",
                &format!("{connect}\n{}", self.hcl),
            ])
            .current_dir(self.dir.path());
        for (flag, port) in flags.iter().zip(&self.ports) {
            command.arg(flag).arg(port.to_string());
        }
        self.child = Some(Child::start(command.stdout(log.try_clone()?).stderr(log))?);
        wait_for("the agent's catalog", || {
            let nodes = self.get("/v1/catalog/nodes")?;
            (!nodes.as_array()?.is_empty()).then_some(())
        })
        .with_context(|| std::fs::read_to_string(self.dir.path().join("agent.log")).unwrap_or_default())?;
        Ok(())
    }

    fn http(&self) -> SocketAddr {
        local(self.ports[0])
    }

    fn get(&self, path: &str) -> Option<Value> {
        let answer = call(self.http(), "GET", path, "", "");
        (answer.status == 200).then(|| serde_json::from_str(&answer.body).ok()).flatten()
    }

    fn put(&self, path: &str, body: &Value) -> Result<()> {
        let answer = call(self.http(), "PUT", path, &body.to_string(), "");
        ensure!(answer.status == 200, "{path}: {answer:?}");
        Ok(())
    }

    /// Runs a command against this agent to completion.
    fn command(&self, args: &[&str]) -> Result<Output> {
        let mut command = clean_command(&self.binary);
        command.args(["connect", "gateway"]).args(args).env("CONSUL_HTTP_ADDR", self.http().to_string());
        Ok(command.output()?)
    }
}

struct Gateway {
    child: Child,
    log: PathBuf,
    addr: SocketAddr,
    admin: SocketAddr,
}

impl Gateway {
    fn start(agent: &Agent, args: &[&str]) -> Result<Self> {
        let ports = free_ports(2)?;
        Self::start_at(agent, local(ports[0]), local(ports[1]), args)
    }

    fn start_at(agent: &Agent, addr: SocketAddr, admin: SocketAddr, args: &[&str]) -> Result<Self> {
        let log = agent.dir.path().join("gateway.log");
        let file = File::options().create(true).append(true).open(&log)?;
        let mut command = clean_command(&agent.binary);
        command
            .args(["connect", "gateway", "-mesh", "-register", "-service", "gw"])
            .args(["-address", &addr.to_string(), "-wan-address", &addr.to_string()])
            .args(["-admin-bind", &admin.to_string(), "-log-level", "debug"])
            .args(args)
            .env("CONSUL_HTTP_ADDR", agent.http().to_string());
        let child = Child::start(command.stdout(file.try_clone()?).stderr(file).stdin(Stdio::null()))?;
        let this = Self { child, log, addr, admin };
        wait_for("the gateway's readiness", || (this.ask("/ready").status == 200).then_some(()))
            .with_context(|| this.logged())?;
        Ok(this)
    }

    fn ask(&self, path: &str) -> HttpResponse {
        call(self.admin, "GET", path, "", "")
    }

    fn logged(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the value of one line of the gateway's metrics.
    fn metric(&self, line: &str) -> u64 {
        let text = self.ask("/metrics").body;
        let found = text.lines().find_map(|l| l.strip_prefix(line)?.trim().parse().ok());
        found.unwrap_or(u64::MAX)
    }

    fn routes(&self) -> Value {
        serde_json::from_str(&self.ask("/routes").body).unwrap_or_default()
    }
}

/// Starts a TLS server that sends its name and then echoes. Returns its port and certificate.
fn tls_server(name: &'static str) -> Result<(u16, CertificateDer<'static>)> {
    let made = rcgen::generate_simple_self_signed(vec!["mesh.example".to_owned()])?;
    let cert = made.cert.der().clone();
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).map_err(anyhow::Error::msg)?;
    let config = harness::tls::server()?.with_no_client_auth().with_single_cert(vec![cert.clone()], key)?;
    let config = Arc::new(config);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    // The threads end with the test process.
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let config = Arc::clone(&config);
            thread::spawn(move || -> Result<()> {
                let mut tls = StreamOwned::new(ServerConnection::new(config)?, stream);
                tls.write_all(name.as_bytes())?;
                let mut buffer = [0; 4096];
                loop {
                    let n = tls.read(&mut buffer)?;
                    if n == 0 {
                        return Ok(());
                    }
                    tls.write_all(&buffer[..n])?;
                }
            });
        }
    });
    Ok((port, cert))
}

/// Opens a TLS connection to `name` through the gateway. The client accepts and retains any certificate.
fn tls_client(gateway: SocketAddr, name: &str) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let config =
        harness::tls::client()?.dangerous().with_custom_certificate_verifier(Arc::new(AcceptAnyCert));
    let config = Arc::new(config.with_no_client_auth());
    let stream = TcpStream::connect_timeout(&gateway, *WAIT_TIMEOUT)?;
    stream.set_read_timeout(Some(*WAIT_TIMEOUT))?;
    Ok(StreamOwned::new(ClientConnection::new(config, name.to_owned().try_into()?)?, stream))
}

/// A verifier that accepts any certificate. Mesh certificates have no DNS names, and these tests only check passthrough.
#[derive(Debug)]
pub(crate) struct AcceptAnyCert;

mod anyone {
    use super::AcceptAnyCert;
    use rustls::{
        DigitallySignedStruct, Error, SignatureScheme,
        client::danger::{HandshakeSignatureValid as Valid, ServerCertVerified, ServerCertVerifier},
        pki_types::{CertificateDer, ServerName, UnixTime},
    };

    impl ServerCertVerifier for AcceptAnyCert {
        fn verify_server_cert(
            &self,
            _: &CertificateDer<'_>,
            _: &[CertificateDer<'_>],
            _: &ServerName<'_>,
            _: &[u8],
            _: UnixTime,
        ) -> Result<ServerCertVerified, Error> {
            Ok(ServerCertVerified::assertion())
        }
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<Valid, Error> {
            Ok(Valid::assertion())
        }
        fn verify_tls13_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<Valid, Error> {
            Ok(Valid::assertion())
        }
        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            harness::tls::provider().signature_verification_algorithms.supported_schemes()
        }
    }
}

fn read_text(tls: &mut impl Read, n: usize) -> Result<String> {
    let mut bytes = vec![0; n];
    tls.read_exact(&mut bytes)?;
    Ok(String::from_utf8(bytes)?)
}

fn web(port: u16, version: &str, id: &str) -> Value {
    json!({
        "Name": "web", "ID": id, "Address": "127.0.0.1", "Port": port, "Meta": { "version": version },
        "Connect": { "Native": true },
        "Check": { "CheckID": format!("{id}-ttl"), "TTL": "10m", "Status": "passing" },
    })
}

#[test]
fn tls_passes_by_name_and_routes_follow_the_catalog() -> Result<()> {
    let mut agent = Agent::start(true)?;
    let (one, cert_one) = tls_server("one")?;
    let (two, _) = tls_server("two")?;
    agent.put("/v1/agent/service/register", &web(one, "1", "web-1"))?;
    agent.put("/v1/agent/service/register", &web(two, "2", "web-2"))?;
    let resolver = json!({
        "Kind": "service-resolver", "Name": "web",
        "Subsets": { "v1": { "Filter": "Service.Meta.version == 1" }, "v2": { "Filter": "Service.Meta.version == 2" } },
    });
    agent.put("/v1/config", &resolver)?;
    let mut gateway = Gateway::start(&agent, &["-expose-servers", "-drain", "20s"])?;
    let (roots, _) = wait_for("a trust domain", || agent.get("/v1/connect/ca/roots"))?;
    let name = format!("web.default.dc1.internal.{}", roots["TrustDomain"].as_str().context("trust domain")?);

    // The gateway has registered itself, so that others can discover it.
    let (mine, _) = wait_for("the registration", || agent.get("/v1/agent/service/gw"))?;
    ensure!(mine["Kind"] == "mesh-gateway" && mine["Meta"]["consul-wan-federation"] == "1", "{mine}");
    ensure!(mine["TaggedAddresses"]["wan"]["Port"] == gateway.addr.port(), "{mine}");

    // Subsets are routed, and the client sees the backend's own certificate.
    for (subset, who) in [("v1", "one"), ("v2", "two")] {
        let name = format!("{subset}.{name}");
        wait_for(&name, || (gateway.routes()[&name]["Backends"].as_array()?.len() == 1).then_some(()))
            .with_context(|| gateway.logged())?;
        let mut tls = tls_client(gateway.addr, &name)?;
        ensure!(read_text(&mut tls, 3)? == who, "{subset}");
        if who == "one" {
            ensure!(
                tls.conn.peer_certificates().context("certificates")?[0] == cert_one,
                "TLS was ended on the way"
            );
        }
    }

    // When one instance turns critical, all connections go to the other.
    agent.put("/v1/agent/check/fail/web-1-ttl", &Value::Null)?;
    wait_for("one backend", || (gateway.routes()[&name]["Backends"].as_array()?.len() == 1).then_some(()))?;
    for _ in 0..5 {
        ensure!(read_text(&mut tls_client(gateway.addr, &name)?, 3)? == "two");
    }

    // The server port is reachable by both the server's SNI and the datacenter's.
    for name in ["n1.server.dc1.consul", "server.dc1.consul"] {
        let backends = gateway.routes()[name]["Backends"].clone();
        ensure!(backends == json!([local(agent.ports[4]).to_string()]), "{name}: {backends}");
    }
    let mut to_server = tls_client(gateway.addr, "server.dc1.consul")?;
    // The handshake may succeed or fail. Only reaching the server matters.
    let _ = to_server.conn.complete_io(&mut to_server.sock);
    wait_for("a tunnel to the server", || {
        (gateway.metric("praetor_gateway_tunnels_opened_total{route=\"local_server\"}") == 1).then_some(())
    })?;
    drop(to_server);
    let mut nowhere = tls_client(gateway.addr, "server.dc9.consul")?;
    let refused = nowhere.conn.complete_io(&mut nowhere.sock).expect_err("nobody is there").to_string();
    ensure!(refused.contains("UnrecognisedName"), "{refused}");

    outlives_the_agent(&mut agent, &gateway, &name, two)?;
    drains(&agent, &mut gateway)
}

#[test]
fn a_registration_that_is_lost_without_an_outage_is_restored() -> Result<()> {
    let agent = Agent::start(false)?;
    let gateway = Gateway::start(&agent, &[])?;
    wait_for("the registration", || agent.get("/v1/agent/service/gw"))?;
    agent.put("/v1/agent/service/deregister/gw", &Value::Null)?;
    wait_for("it registers again", || agent.get("/v1/agent/service/gw")).with_context(|| gateway.logged())?;
    Ok(())
}

/// Registers an instance of `web`, and waits until the gateway routes to it. Returns its SNI.
fn moves_to(agent: &Agent, gateway: &Gateway, who: &'static str) -> Result<String> {
    agent.put("/v1/agent/service/register", &web(tls_server(who)?.0, "1", "web"))?;
    let (name, _) = wait_for(who, || {
        let name = format!(
            "web.default.dc1.internal.{}",
            agent.get("/v1/connect/ca/roots")?["TrustDomain"].as_str()?
        );
        (read_text(&mut tls_client(gateway.addr, &name).ok()?, 3).ok()? == who).then_some(name)
    })
    .with_context(|| gateway.logged())?;
    Ok(name)
}

#[test]
fn routes_come_from_the_catalog_while_the_agent_has_no_plans() -> Result<()> {
    let agent = Agent::start(false)?;
    let ports = free_ports(2)?;
    let register = |has_plans: bool| {
        let proxy = json!({ "Config": { "envoy_gateway_no_default_bind": !has_plans } });
        let service = json!({ "Kind": "mesh-gateway", "Name": "gw", "Address": "127.0.0.1", "Port": ports[0], "Proxy": proxy });
        agent.put("/v1/agent/service/register", &service)
    };
    register(false)?;
    let gateway = Gateway::start_at(&agent, local(ports[0]), local(ports[1]), &["-register=false"])?;
    let mut open = tls_client(gateway.addr, &moves_to(&agent, &gateway, "one")?)?;
    ensure!(read_text(&mut open, 3)? == "one");

    register(true)?;
    wait_for("plans", || gateway.logged().contains("source: the agent's plans").then_some(()))?;
    moves_to(&agent, &gateway, "two")?;
    register(false)?;
    wait_for("the catalog", || gateway.logged().matches("source: the catalog").nth(1).map(drop))?;
    moves_to(&agent, &gateway, "six")?;
    open.write_all(b"still")?;
    ensure!(read_text(&mut open, 5)? == "still");
    Ok(())
}

#[test]
fn a_new_process_takes_over_and_the_old_one_drains() -> Result<()> {
    let agent = Agent::start(false)?;
    let socket = format!("-hot-restart-socket={}", agent.dir.path().join("hot").display());
    let mut old = Gateway::start(&agent, &[&socket, "-drain=1h"])?;
    ensure!(call(old.admin, "POST", "/quitquitquit", "", "").status == 405);
    let name = moves_to(&agent, &old, "one")?;
    let mut open = tls_client(old.addr, &name)?;
    ensure!(read_text(&mut open, 3)? == "one");

    let new = Gateway::start_at(&agent, old.addr, old.admin, &[&socket])?;
    wait_for("the takeover", || {
        assert_eq!(read_text(&mut tls_client(new.addr, &name).unwrap(), 3).unwrap(), "one");
        new.logged().contains("a new process has taken over").then_some(())
    })?;
    open.write_all(b"still")?;
    ensure!(read_text(&mut open, 5)? == "still");
    drop(open);
    ensure!(old.child.wait_end(*WAIT_TIMEOUT).context("the old process does not end")?.success());
    ensure!(agent.get("/v1/agent/service/gw").is_some() && new.ask("/ready").status == 200);
    moves_to(&agent, &new, "two").map(drop)
}

#[test]
fn a_new_process_without_routes_does_not_take_over() -> Result<()> {
    let agent = Agent::start(false)?;
    let socket = format!("-hot-restart-socket={}", agent.dir.path().join("hot").display());
    let old = Gateway::start(&agent, &[&socket])?;
    let name = moves_to(&agent, &old, "one")?;

    // Simulate an agent that fails requests for the gateway's proxy configuration, but still serves cached reads.
    let cut_off = TcpListener::bind("127.0.0.1:0")?;
    let address = format!("-http-addr={}", cut_off.local_addr()?);
    let _new = Gateway::start_at(&agent, old.addr, old.admin, &[&socket, &address])?;
    let mut refused_plans = 0;
    // Fail 8 requests for the proxy configuration. With backoff, that takes longer than a gateway normally waits for its configuration at
    // startup.
    while refused_plans < 8 {
        let mut stream = cut_off.accept()?.0;
        let line = read_text(&mut stream, 18)?;
        refused_plans += usize::from(line.contains("/agent/conn"));
        let status = if line.contains("/agent/se") || line.contains("/catalog/") { 200 } else { 500 };
        let body = if line.contains("/agent/self") { r#"{"Config":{"Datacenter":"dc1"}}"# } else { "{}" };
        write!(
            stream,
            "HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        stream.read_to_end(&mut Vec::new())?;
    }
    ensure!(!old.logged().contains("has taken over"), "{}", old.logged());
    ensure!(read_text(&mut tls_client(old.addr, &name)?, 3)? == "one");
    Ok(())
}

#[test]
fn a_new_process_takes_over_only_if_its_token_reads_what_the_old_one_serves() -> Result<()> {
    let mut agent = Agent::start(false)?;
    agent.hcl = r#"acl { enabled = true default_policy = "allow" tokens { initial_management = "root" } }"#;
    agent.child = None;
    agent.run()?;
    let write = |path: &str, body: Value| {
        let answer =
            || Some(call(agent.http(), "PUT", path, &body.to_string(), "root")).filter(|it| it.status == 200);
        anyhow::Ok(serde_json::from_str::<Value>(&wait_for(path, answer)?.0.body)?)
    };
    let hiding = |kind: &str, prefix: &str| {
        let (name, rules) = (
            format!("{kind}-{prefix}"),
            format!(r#"{kind}_prefix "{prefix}" {{ policy = "deny" }} service "gw" {{ policy = "write" }}"#),
        );
        write("/v1/acl/policy", json!({ "Name": name, "Rules": rules }))?;
        anyhow::Ok(json!({ "Policies": [{ "Name": name }] }))
    };
    let token = |kind, prefix| {
        let token = write("/v1/acl/token", hiding(kind, prefix)?)?;
        anyhow::Ok(format!("-token={}", token["SecretID"].as_str().context("no secret")?))
    };
    let socket = format!("-hot-restart-socket={}", agent.dir.path().join("hot").display());
    let api = json!({ "Name": "api", "Address": "127.0.0.1", "Port": 1, "Connect": { "Native": true } });
    agent.put("/v1/agent/service/register", &api)?;
    let old = Gateway::start(&agent, &[&socket, "-token=root"])?;
    let name = moves_to(&agent, &old, "one")?;
    let refuses = |token: &str| {
        let refusals = || old.logged().matches("routes would be lost").count();
        let before = refusals();
        let new = Gateway::start_at(&agent, old.addr, old.admin, &[&socket, "-register=false", token])?;
        wait_for("the refusal", || (refusals() > before).then_some(())).with_context(|| new.logged())?;
        ensure!(!old.logged().contains("has taken over"), "{}", old.logged());
        ensure!(read_text(&mut tls_client(old.addr, &name)?, 3)? == "one");
        Ok(())
    };
    refuses(&token("service", "web")?).context("one service of two")?;
    refuses(&token("node", "")?).context("no node")?;
    let mut anonymous = hiding("service", "")?;
    anonymous["AccessorID"] = "00000000-0000-0000-0000-000000000002".into();
    let narrow = token("service", "consul")?;
    write("/v1/acl/token/00000000-0000-0000-0000-000000000002", anonymous)?;
    refuses("-token=").context("anonymous")?;
    let new = Gateway::start_at(&agent, old.addr, old.admin, &[&socket, &narrow])?;
    wait_for("the takeover", || old.logged().contains("has taken over").then_some(()))
        .with_context(|| new.logged())?;
    ensure!(read_text(&mut tls_client(old.addr, &name)?, 3)? == "one");
    Ok(())
}

/// The agent dies and restarts empty. The old routes keep working, and the gateway registers again.
fn outlives_the_agent(agent: &mut Agent, gateway: &Gateway, name: &str, two: u16) -> Result<()> {
    let mut open = tls_client(gateway.addr, name)?;
    ensure!(read_text(&mut open, 3)? == "two");
    agent.child = None;
    wait_for("it is noticed", || (gateway.metric("praetor_gateway_agent_away") == 1).then_some(()))?;
    ensure!(read_text(&mut tls_client(gateway.addr, name)?, 3)? == "two", "the last table serves");
    agent.run()?;
    agent.put("/v1/agent/service/register", &web(two, "2", "web-2"))?;
    wait_for("it registers again", || agent.get("/v1/agent/service/gw")).with_context(|| gateway.logged())?;
    open.write_all(b"still here")?;
    ensure!(read_text(&mut open, 10)? == "still here", "no tunnel was cut");
    // The new agent has a new trust domain, so rebuild the SNI name from its CA roots.
    wait_for("its routes", || {
        let roots = agent.get("/v1/connect/ca/roots")?;
        let name = format!("web.default.dc1.internal.{}", roots["TrustDomain"].as_str()?);
        (gateway.routes()[&name]["Backends"].as_array()?.len() == 1).then_some(())
    })
    .with_context(|| gateway.logged())?;
    Ok(())
}

/// A gateway with an unspecified address binds both IPv4 and IPv6. It notifies the service manager once it accepts connections.
#[test]
fn an_unspecified_address_binds_both_families() -> Result<()> {
    let agent = Agent::start(false)?;
    let (port, socket) = (free_ports(1)?[0], agent.dir.path().join("notify"));
    let manager = UnixDatagram::bind(&socket)?;
    manager.set_read_timeout(Some(*WAIT_TIMEOUT))?;
    let mut command = clean_command(&agent.binary);
    command
        .args(["connect", "gateway", "-mesh", "-register", "-service", "everywhere"])
        .args(["-bind-address", &format!("all=0.0.0.0:{port}")])
        .env("CONSUL_HTTP_ADDR", agent.http().to_string())
        .env("NOTIFY_SOCKET", &socket);
    let mut gateway = Child::start(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
    let hears = || -> Result<String> {
        let mut datagram = [0; 256];
        let n = manager.recv(&mut datagram).context("the service manager hears nothing")?;
        Ok(String::from_utf8_lossy(&datagram[..n]).into_owned())
    };
    let first = hears()?;
    ensure!(first.starts_with("READY=1\n"), "{first}");
    TcpStream::connect(local(port)).context("IPv4")?;
    TcpStream::connect((Ipv6Addr::LOCALHOST, port)).context("IPv6")?;
    gateway.signal(Signal::TERM)?;
    let last = hears()?;
    ensure!(last.starts_with("STOPPING=1\n"), "{last}");
    ensure!(gateway.wait_end(*WAIT_TIMEOUT).context("it does not end")?.success());
    Ok(())
}

/// After SIGTERM, the gateway is no longer discoverable and refuses new connections, while open ones may finish.
fn drains(agent: &Agent, gateway: &mut Gateway) -> Result<()> {
    let roots = agent.get("/v1/connect/ca/roots").context("roots")?;
    let name = format!("web.default.dc1.internal.{}", roots["TrustDomain"].as_str().context("trust domain")?);
    let mut open = tls_client(gateway.addr, &name)?;
    ensure!(read_text(&mut open, 3)? == "two");
    gateway.child.signal(Signal::TERM)?;
    wait_for("the port is closed", || TcpStream::connect(gateway.addr).is_err().then_some(()))?;
    ensure!(
        call(agent.http(), "GET", "/v1/agent/service/gw", "", "").status == 404,
        "it is still registered"
    );
    open.write_all(b"last words")?;
    ensure!(read_text(&mut open, 10)? == "last words");
    let closed = now();
    drop(open);
    let status = gateway.child.wait_end(*WAIT_TIMEOUT).context("it does not end")?;
    ensure!(status.success(), "{status}\n{}", gateway.logged());
    println!("it ended {:?} after its last tunnel", closed.elapsed());
    ensure!(
        ["tunnel opens", "tunnel ended", "closed=0"].iter().all(|text| gateway.logged().contains(text)),
        "{}",
        gateway.logged()
    );
    Ok(())
}

fn refused(agent: &Agent, args: &[&str], texts: &[&str]) -> Result<()> {
    let out = agent.command(args)?;
    let text = format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
    ensure!(out.status.code() == Some(1), "{args:?}: {:?} {text}", out.status);
    ensure!(texts.iter().all(|t| text.contains(t)), "{args:?}: {text}");
    Ok(())
}

#[test]
fn errors_suggest_a_remedy() -> Result<()> {
    let agent = Agent::start(false)?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let taken = listener.local_addr()?.to_string();
    let register = ["-mesh", "-register"];
    let with = |more: &[&'static str]| [&register[..], more].concat();
    refused(&agent, &["-expose-servers"], &["'-expose-servers' can only be used for mesh gateways"])?;
    refused(&agent, &["-mesh", "-expose-servers"], &["'-expose-servers' requires '-register'"])?;
    refused(&agent, &[], &["-mesh is required"])?;
    refused(&agent, &["-mesh"], &["No mesh-gateway services registered with this agent", "-register"])?;
    refused(&agent, &with(&["-address", "gw.example"]), &["missing port; write host:port"])?;
    refused(
        &agent,
        &with(&["-address", "{{ GetInterfaceIP \"nope0\" }}:1"]),
        &["the template gives no address", "127.0.0.1"],
    )?;
    refused(
        &agent,
        &with(&["-expose-servers", "-address", "127.0.0.1:1"]),
        &["'-expose-servers' needs '-wan-address'"],
    )?;
    refused(
        &agent,
        &with(&["-expose-servers", "-address", "127.0.0.1:1", "-wan-address", "127.0.0.1:1"]),
        &["does not federate through mesh gateways", "enable_mesh_gateway_wan_federation = true"],
    )?;
    refused(&agent, &with(&["-drain", "soon"]), &["-drain \"soon\"", "write a duration such as 200ms"])?;
    refused(&agent, &with(&["-max-tunnels", "0"]), &["-max-tunnels must be at least 1"])?;
    refused(
        &agent,
        &["-mesh", "-register", "-address", &taken],
        &["cannot listen on", " in use", "choose another port"],
    )?;
    let nobody = local(free_ports(1)?[0]).to_string();
    refused(
        &agent,
        &["-mesh", "-register", "-http-addr", &nobody],
        &["Error connecting to Consul agent", "connection refused", "Is the agent running?"],
    )?;
    Ok(())
}
