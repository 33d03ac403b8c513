//! Files in the encodings that editors produce, and configurations that other versions accepted.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{query_dns, wait_for},
    process::{Child, binary, call, clean_command, free_ports},
};
use serde_json::Value;
use std::{
    ffi::OsStr,
    fs::File,
    net::{SocketAddr, TcpStream},
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    process::{Output, Stdio},
};
use tempfile::TempDir;

/// Encodes a text as some editor would save it.
type Saved = fn(&str) -> Vec<u8>;

fn marked(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").into_bytes()
}

fn utf16_le(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

fn utf16_be(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn crlf(text: &str) -> Vec<u8> {
    text.trim_end().replace('\n', "\r\n").into_bytes()
}

fn cr(text: &str) -> Vec<u8> {
    text.replace('\n', "\r").into_bytes()
}

/// Encodes as Windows-1252, for the characters that these tests use.
fn old(text: &str) -> Vec<u8> {
    text.chars().filter_map(|c| u8::try_from(u32::from(c)).ok()).collect()
}

const WAYS: [(&str, Saved); 5] =
    [("mark", marked), ("le", utf16_le), ("be", utf16_be), ("crlf", crlf), ("cr", cr)];

/// An agent in development mode, and a directory for files.
struct Agent {
    dir: TempDir,
    binary: PathBuf,
    http: SocketAddr,
    _child: Child,
}

impl Agent {
    /// Starts the agent with the files that `write` puts into its configuration directory.
    fn start(write: impl FnOnce(&Path) -> Result<()>) -> Result<Self> {
        let (dir, binary, p) = (harness::scratch("test-")?, binary()?, free_ports(4)?);
        let conf = dir.path().join("conf");
        std::fs::create_dir(&conf)?;
        write(&conf)?;
        let ports = format!(
            "ports {{ http = {} dns = -1 grpc = -1 grpc_tls = -1 serf_lan = {} serf_wan = {} server = {} }}",
            p[0], p[1], p[2], p[3]
        );
        let log = File::create(dir.path().join("log"))?;
        let mut command = clean_command(&binary);
        command.args(["agent", "-dev", "-hcl", &ports, "-config-dir"]).arg(&conf);
        let child = Child::start(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log))?;
        let agent = Self { dir, binary, http: ([127, 0, 0, 1], p[0]).into(), _child: child };
        let ready = || agent.get("/v1/catalog/nodes")?.as_array()?.first().map(drop);
        wait_for("the agent", ready)
            .with_context(|| std::fs::read_to_string(agent.dir.path().join("log")).unwrap_or_default())?;
        Ok(agent)
    }

    fn get(&self, path: &str) -> Option<Value> {
        let answer = call(self.http, "GET", path, "", "");
        (answer.status == 200).then(|| serde_json::from_str(&answer.body).ok()).flatten()
    }

    fn file(&self, name: &str, bytes: &[u8]) -> Result<String> {
        let path = self.dir.path().join(name);
        std::fs::write(&path, bytes)?;
        Ok(path.display().to_string())
    }

    fn run(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<Output> {
        let address = format!("http://{}", self.http);
        Ok(clean_command(&self.binary).args(args).env("CONSUL_HTTP_ADDR", address).output()?)
    }

    fn works(&self, args: &[&str]) -> Result<Vec<u8>> {
        let out = self.run(args)?;
        ensure!(out.status.success(), "{args:?}: {}", String::from_utf8_lossy(&out.stderr));
        Ok(out.stdout)
    }
}

#[test]
fn a_file_parses_the_same_in_every_supported_encoding() -> Result<()> {
    let agent = Agent::start(|conf| {
        for (name, save) in WAYS {
            let hcl = format!(
                "# Zürich\nservice {{\n  name = \"hcl-{name}\"\n  port = 1\n}}\nnode_meta {{ {name} = \"Zürich\" }}\n"
            );
            std::fs::write(conf.join(format!("{name}.HCL")), save(&hcl))?;
            let json = format!(
                "{{\n\"service\": {{\"name\": \"json-{name}\", \"meta\": {{\"place\": \"Zürich\"}}}}\n}}\n"
            );
            std::fs::write(conf.join(format!("{name}.Json")), save(&json))?;
        }
        Ok(())
    })?;
    let meta = agent.get("/v1/agent/self").context("self")?["Meta"].clone();
    let services = agent.get("/v1/agent/services").context("services")?;
    for (name, save) in WAYS {
        ensure!(meta[name] == "Zürich", "{meta}");
        ensure!(services[format!("hcl-{name}")]["Port"] == 1, "{services}");
        ensure!(services[format!("json-{name}")]["Meta"]["place"] == "Zürich", "{services}");

        let entry = format!(
            "Kind = \"service-defaults\"\nName = \"{name}\"\n# Zürich\nMeta {{ place = \"Zürich\" }}\n"
        );
        agent.works(&["config", "write", &agent.file("entry.hcl", &save(&entry))?])?;
        let read = agent.works(&["config", "read", "-kind=service-defaults", &format!("-name={name}")])?;
        ensure!(serde_json::from_slice::<Value>(&read)?["Meta"]["place"] == "Zürich");
        // Both the `kv export` format and the HTTP API's format are accepted.
        let pairs = format!(
            "[{{\"key\":\"Zürich/{name}\",\"flags\":3,\n\"value\":\"eA==\"}},{{\"Key\":\"{name}\",\"Flags\":0,\"Value\":null}}]\n"
        );
        agent.works(&["kv", "import", &format!("@{}", agent.file("kv.json", &save(&pairs))?)])?;
        ensure!(agent.works(&["kv", "get", &format!("Zürich/{name}")])? == b"x\n");
        ensure!(agent.works(&["kv", "get", name])? == b"\n");
        let file = agent.file("s.json", &save(&format!("{{\"service\":\n{{\"name\":\"by-{name}\"}}}}\n")))?;
        agent.works(&["services", "register", &file])?;
        ensure!(agent.get("/v1/agent/services").context("services")?[format!("by-{name}")].is_object());
        agent.works(&["services", "deregister", &file])?;
        ensure!(agent.get("/v1/agent/services").context("services")?[format!("by-{name}")].is_null());
        let token = agent.file("token", &save("0c8e1b9c-5d3e-4a41-a5a5-000000000000\n"))?;
        agent.works(&["kv", "get", "-token-file", &token, name])?;
    }
    Ok(())
}

#[test]
fn a_file_in_an_older_encoding_is_refused_whole() -> Result<()> {
    let agent = Agent::start(|_| Ok(()))?;
    let entry = "Kind = \"service-defaults\"\nName = \"web\"\nMeta { place = \"Café\" }\n";
    let json = "{\"Kind\": \"service-defaults\",\n\"Name\": \"web\",\n\"Meta\": {\"place\": \"Café\"}}";
    let service = "services { name = \"good\" }\nservices {\n  name = \"Café\"\n}\n";
    let pairs = "[{\"key\":\"good\",\"value\":\"eA==\"},\n\n{\"key\":\"Café\",\"value\":\"eA==\"}]";
    let files = ["w.hcl", "w.json", "s.hcl", "kv.json"];
    let mut paths = Vec::new();
    for (name, text) in files.into_iter().zip([entry, json, service, pairs]) {
        paths.push(agent.file(name, &old(text))?);
    }
    let import = format!("@{}", paths[3]);
    for args in [
        &["config", "write", &paths[0]][..],
        &["config", "write", &paths[1]],
        &["services", "register", &paths[2]],
        &["validate", &paths[2]],
        &["kv", "import", &import],
    ] {
        let out = agent.run(args)?;
        let stderr = String::from_utf8_lossy(&out.stderr);
        let file = args.last().copied().unwrap_or_default().trim_start_matches('@');
        ensure!(out.status.code() == Some(1), "{args:?}: taken");
        for part in [file, "line 3, column ", "Windows-1252", "save it as UTF-8"] {
            ensure!(stderr.contains(part), "{args:?}: no {part:?} in {stderr}");
        }
    }
    // One invalid value fails the import, even among valid ones.
    let bad = agent.file("bad.json", br#"[{"key":"good","value":"eA=="},{"key":"bad","value":"?"}]"#)?;
    ensure!(agent.run(["kv", "import", &format!("@{bad}")])?.status.code() == Some(1));
    ensure!(agent.get("/v1/config/service-defaults").context("entries")? == Value::Array(Vec::new()));
    ensure!(call(agent.http, "GET", "/v1/kv/?recurse", "", "").status == 404, "something was stored");
    ensure!(agent.get("/v1/agent/services").context("services")?.as_object().is_some_and(|s| s.is_empty()));
    Ok(())
}

#[test]
fn values_are_stored_byte_for_byte() -> Result<()> {
    let agent = Agent::start(|_| Ok(()))?;
    let value = b"\xff\xfe\r\nCaf\xe9\r";
    let file = format!("@{}", agent.file("value", value)?);
    let stored = || -> Result<Vec<u8>> {
        use base64::{Engine as _, engine::general_purpose::STANDARD};
        let pairs = agent.get("/v1/kv/k").context("no key")?;
        Ok(STANDARD.decode(pairs[0]["Value"].as_str().unwrap_or_default())?)
    };
    agent.works(&["kv", "put", "k", &file])?;
    ensure!(stored()? == value);
    agent.works(&["kv", "put", "k", "x"])?;
    let typed = [OsStr::new("kv"), OsStr::new("put"), OsStr::new("k"), OsStr::from_bytes(value)];
    ensure!(agent.run(typed)?.status.success() && stored()? == value);
    let elsewhere = [OsStr::new("kv"), OsStr::new("get"), OsStr::from_bytes(b"Caf\xe9")];
    let out = agent.run(elsewhere)?;
    let stderr = String::from_utf8_lossy(&out.stderr);
    ensure!(out.status.code() == Some(1) && stderr.contains("Argument 3 of the command line"), "{stderr}");
    Ok(())
}

#[test]
fn wildcard_addresses_are_those_of_both_families() -> Result<()> {
    harness::needs::ensure_own_network()?;
    harness::federation::run("ip", &["-6", "addr", "add", "fd00::1/128", "dev", "lo", "nodad"])?;
    let (binary, dir) = (binary()?, harness::scratch("test-")?);
    let data = dir.path().display().to_string();
    for client in ["0.0.0.0", "::"] {
        let args = [
            "agent",
            "-server",
            "-bootstrap-expect=1",
            "-advertise=fd00::1",
            "-client",
            client,
            "-data-dir",
            &data,
        ];
        let _agent = Child::start(clean_command(&binary).args(args).stdin(Stdio::null()))?;
        for host in ["127.0.0.1", "::1"] {
            let at = |port: u16| Ok::<_, anyhow::Error>(SocketAddr::new(host.parse()?, port));
            let (http, dns) = (at(8500)?, at(8600)?);
            let led = || (call(http, "GET", "/v1/catalog/nodes", "", "").body.len() > 4).then_some(());
            wait_for("HTTP", led).with_context(|| format!("-client {client}: {http}"))?;
            let lookup = || query_dns(dns, "consul.service.consul").ok();
            wait_for("DNS", lookup).with_context(|| format!("-client {client}: {dns}"))?;
        }
        for host in ["127.0.0.1", "fd00::1"] {
            for port in [8300, 8301, 8302] {
                let at = SocketAddr::new(host.parse()?, port);
                ensure!(TcpStream::connect(at).is_ok(), "nobody listens at {at}");
            }
        }
    }
    Ok(())
}
