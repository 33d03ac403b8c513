//! End-to-end traffic tests of real Envoys and the built-in proxy, configured by an agent.

mod access;
mod cases;
mod faults;
mod owners;
mod page;
mod refusals;
mod services;
mod tokens;

use anyhow::{Context, Result, ensure};
use harness::cluster::WAIT_TIMEOUT;
use harness::process::{Child, HttpResponse, binary, call, clean_command, free_ports, now};
use harness::tools::{client, envoy, passes, script};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    fs::File,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// Starts an application that responds with its name and the request head.
fn application(name: &'static str) -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || {
                // Ignore early disconnects. The test detects any resulting failure.
                let _ = answer(stream, name);
            });
        }
    });
    Ok(port)
}

fn answer(stream: TcpStream, name: &str) -> Result<()> {
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head)? == 0 {
            return Ok(());
        }
    }
    let body = format!("i am {name}\n{}", head.to_lowercase());
    let length = body.len();
    write!(
        reader.get_mut(),
        "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )?;
    Ok(())
}

/// Starts an external authorizer that denies requests for `/secret` and allows all others.
fn start_authorizer() -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut head = [0; 1024];
            let length = stream.read(&mut head).unwrap_or(0);
            let secret = String::from_utf8_lossy(&head[..length]).contains("/secret");
            let status = if secret { "403 Forbidden" } else { "200 OK" };
            // Ignore early disconnects. The test detects any resulting failure.
            let _ = write!(stream, "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n");
        }
    });
    Ok(port)
}

/// Starts a TCP echo server.
fn echo() -> Result<u16> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                let mut reader = stream.try_clone()?;
                std::io::copy(&mut reader, &mut stream)
            });
        }
    });
    Ok(port)
}

/// Sends a word, and returns whether it is echoed.
fn echoes(mut stream: &TcpStream, word: &str) -> bool {
    let mut echoed = vec![0; word.len()];
    let done = stream.write_all(word.as_bytes()).and_then(|()| stream.read_exact(&mut echoed));
    done.is_ok() && echoed == word.as_bytes()
}

/// Sends an HTTP/1.1 GET. The status is 0 if the connection closes without a response.
fn get(port: u16, path: &str, host: &str) -> (u16, String) {
    let ask = || -> Result<(u16, String)> {
        let mut stream = TcpStream::connect_timeout(&local(port), Duration::from_secs(5))?;
        stream.set_read_timeout(Some(Duration::from_secs(10)))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n")?;
        let mut text = Vec::new();
        stream.read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text).into_owned();
        let status = text.split(' ').nth(1).context("no answer")?.parse()?;
        Ok((status, text))
    };
    ask().unwrap_or_default()
}

/// An agent and its running proxies.
struct Mesh {
    agent: Child,
    http: SocketAddr,
    grpc: String,
    wan: u16,
    lan: u16,
    envoy: PathBuf,
    dir: tempfile::TempDir,
    token: &'static str,
    proxies: Vec<(String, Child)>,
    /// The proxies' admin ports.
    admins: Vec<u16>,
}

/// If a test creates a file with this name in the agent's directory, it replaces the system CA bundle.
const SYSTEM_ROOTS: &str = "system-roots.pem";

fn start_agent(dir: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(dir.join("log"))?;
    let mut command = clean_command(&binary()?);
    command.arg("agent").arg("-config-file").arg(dir.join("agent.hcl")).current_dir(dir);
    if dir.join(SYSTEM_ROOTS).exists() {
        command.env("SSL_CERT_FILE", SYSTEM_ROOTS);
    }
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Child::start(&mut command)
}

impl Mesh {
    fn start(envoy: PathBuf, more: &str, token: &'static str) -> Result<Self> {
        Self::start_as("one", envoy, &format!("bootstrap = true\n{more}"), token)
    }

    fn start_as(name: &str, envoy: PathBuf, more: &str, token: &'static str) -> Result<Self> {
        Self::launch(name, envoy, None, more, token)
    }

    /// Starts an agent. With `grpc_tls`, it also serves xDS over TLS on another port.
    fn launch(
        name: &str,
        envoy: PathBuf,
        grpc_tls: Option<u16>,
        more: &str,
        token: &'static str,
    ) -> Result<Self> {
        let tls = grpc_tls.map_or(-1, i32::from);
        let dir = harness::scratch("mesh-")?;
        let ports = free_ports(5)?;
        let [http, lan, rpc, grpc, wan] = ports[..] else { anyhow::bail!("too few ports") };
        let config = format!(
            "data_dir = \"{}/data\"\nserver = true\nbind_addr = \"127.0.0.1\"\nnode_name = \"{name}\"\n\
             performance {{ raft_multiplier = 1 }}\nconnect {{ enabled = true }}\n\
             ports {{ http = {http} dns = -1 serf_lan = {lan} serf_wan = {wan} server = {rpc} grpc = {grpc} grpc_tls = {tls} }}\n{more}\n",
            dir.path().display()
        );
        std::fs::write(dir.path().join("agent.hcl"), config)?;
        let agent = start_agent(dir.path())?;
        let mut mesh = Self {
            agent,
            http: local(http),
            grpc: local(grpc).to_string(),
            wan,
            lan,
            envoy,
            dir,
            token,
            proxies: Vec::new(),
            admins: Vec::new(),
        };
        mesh.is_up()?;
        Ok(mesh)
    }

    fn is_up(&mut self) -> Result<()> {
        let (at, token) = (self.http, self.token);
        let ready = || {
            let roots = call(at, "GET", "/v1/connect/ca/roots", "", token);
            let nodes = call(at, "GET", "/v1/catalog/nodes", "", token);
            (roots.body.contains("RootCert") && nodes.body.contains("\"Node\"")).then_some(())
        };
        let up = self.agent.wait_until(*WAIT_TIMEOUT, ready);
        ensure!(up.is_some(), "the agent did not come up:\n{}", self.log("log"));
        Ok(())
    }

    /// Stops the agent gracefully, and starts it again.
    fn restart(&mut self) -> Result<()> {
        self.agent.signal(Signal::TERM)?;
        ensure!(self.agent.wait_end(*WAIT_TIMEOUT).is_some(), "the agent does not end");
        self.agent = start_agent(self.dir.path())?;
        self.is_up()
    }

    /// Waits until this many proxies are in sync.
    fn settled(&self, proxies: usize) -> Result<()> {
        let look = || call(self.http, "GET", "/v1/agent/connect/proxies", "", self.token).body;
        let current = |body: &String| body.matches("\"Current\":true").count() == proxies;
        self.until("all proxies have everything", look, current).map(|_| ())
    }

    fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap_or_default()
    }

    fn put(&self, path: &str, body: &Value) -> Result<()> {
        let HttpResponse { status, body: text, .. } =
            call(self.http, "PUT", path, &body.to_string(), self.token);
        ensure!(status == 200, "{path}: {status} {text}");
        Ok(())
    }

    fn config(&self, entry: Value) -> Result<()> {
        self.put("/v1/config", &entry)
    }

    /// Registers a service with a sidecar that is immediately healthy.
    fn register(&self, id: &str, name: &str, port: u16, meta: &Value, upstreams: &Value) -> Result<()> {
        let sidecar = json!({
            "Port": free_ports(1)?[0],
            "Address": "127.0.0.1",
            "Checks": [{ "Name": "none", "TTL": "1h", "Status": "passing" }],
            "Proxy": { "Upstreams": upstreams },
        });
        let service = json!({ "ID": id, "Name": name, "Port": port, "Meta": meta, "Connect": { "SidecarService": sidecar } });
        self.put("/v1/agent/service/register", &service)
    }

    /// Starts `connect envoy`, which execs Envoy, and waits until it is ready.
    fn proxy(&mut self, name: &str, args: &[&str], token: &str) -> Result<()> {
        let admin = free_ports(1)?[0];
        let log = File::create(self.dir.path().join(name))?;
        let mut command = clean_command(&binary()?);
        command.args(["connect", "envoy", "-admin-bind", &format!("127.0.0.1:{admin}"), "-envoy-binary"]);
        let mut parts = args.split(|arg| *arg == "--");
        command.arg(&self.envoy).args(parts.next().unwrap_or_default()).args([
            "--",
            "--concurrency",
            "1",
            "--log-level",
            "warning",
        ]);
        // Drain replaced listeners and their connections quickly.
        command.args(["--drain-time-s", "1"]).args(parts.flatten());
        command.env("CONSUL_HTTP_ADDR", self.http.to_string()).env("CONSUL_HTTP_TOKEN", token);
        if !token.is_empty() {
            // The token is not allowed to read the agent's ports, so pass the gRPC address.
            command.env("CONSUL_GRPC_ADDR", &self.grpc);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut child = Child::start(&mut command)?;
        let ready = || (get(admin, "/ready", "x").0 == 200).then_some(());
        let up = child.wait_until(*WAIT_TIMEOUT, ready);
        self.proxies.push((name.to_owned(), child));
        self.admins.push(admin);
        ensure!(
            up.is_some(),
            "{name} is not ready:\n{}\nThe agent says:\n{}",
            self.log(name),
            self.log("log")
        );
        Ok(())
    }

    /// Runs a command and returns its output.
    fn cli_output(&self, args: &[&str]) -> Result<String> {
        let mut command = clean_command(&binary()?);
        let done = command.args(args).env("CONSUL_HTTP_ADDR", self.http.to_string()).output()?;
        Ok(String::from_utf8([done.stdout, done.stderr].concat())?)
    }

    /// Runs the built-in proxy.
    fn built_in(&mut self, name: &str, args: &[&str]) -> Result<()> {
        self.built_in_of("", name, args)
    }

    /// Runs the built-in proxy of a service in a namespace.
    fn built_in_of(&mut self, namespace: &str, name: &str, args: &[&str]) -> Result<()> {
        let log = File::create(self.dir.path().join(name))?;
        let mut command = clean_command(&binary()?);
        command.env("CONSUL_NAMESPACE", namespace);
        command.args(["connect", "proxy"]).args(args).env("CONSUL_HTTP_ADDR", self.http.to_string());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.proxies.push((name.to_owned(), Child::start(&mut command)?));
        Ok(())
    }

    /// Polls until a condition holds, or fails with the last observation.
    fn until<T: std::fmt::Debug>(
        &self,
        what: &str,
        look: impl Fn() -> T,
        holds: impl Fn(&T) -> bool,
    ) -> Result<T> {
        self.within(*WAIT_TIMEOUT, what, look, holds)
    }

    fn within<T: std::fmt::Debug>(
        &self,
        timeout: Duration,
        what: &str,
        look: impl Fn() -> T,
        holds: impl Fn(&T) -> bool,
    ) -> Result<T> {
        let end = now() + timeout;
        loop {
            let seen = look();
            if holds(&seen) {
                return Ok(seen);
            }
            if now() > end {
                let logs: Vec<String> =
                    self.proxies.iter().map(|(name, _)| format!("== {name}\n{}", self.log(name))).collect();
                anyhow::bail!(
                    "{what}: there is {seen:?}\n{}\n== agent\n{}",
                    logs.join("\n"),
                    self.log("log")
                );
            }
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until a request reaches the application `who`.
    fn reaches(&self, port: u16, path: &str, host: &str, who: &str) -> Result<()> {
        let answers =
            |(status, text): &(u16, String)| *status == 200 && text.contains(&format!("i am {who}\n"));
        self.until(&format!("{path} is to reach {who}"), || get(port, path, host), answers).map(|_| ())
    }

    fn refuses(&self, port: u16, path: &str, status: u16) -> Result<()> {
        let what = format!("{path} is to end with {status}");
        self.until(&what, || get(port, path, "x"), |(seen, _)| *seen == status).map(|_| ())
    }
}

fn upstream(name: &str, port: u16) -> Value {
    json!({ "DestinationName": name, "LocalBindPort": port })
}

fn no_meta() -> Value {
    json!({})
}
