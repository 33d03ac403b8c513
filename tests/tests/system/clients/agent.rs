//! A single server with a few services, for the tests of third-party clients.

use anyhow::{Result, ensure};
use harness::cluster::WAIT_TIMEOUT;
use harness::process::{Child, HttpResponse, binary, call, clean_command, free_ports};
use serde_json::Value;
use std::{fs::File, net::SocketAddr, process::Stdio};

/// The services that every test gets: two instances of `web`, `six` with an IPv6 address, and `broken` with a failing check.
const SERVICES: &str = r#"
services {
  name = "web"
  id = "web-1"
  address = "127.0.0.2"
  port = 8080
  tags = ["v1"]
  check { ttl = "1h" status = "passing" }
}
services {
  name = "web"
  id = "web-2"
  address = "127.0.0.3"
  port = 8081
  tags = ["v2"]
}
services {
  name = "six"
  address = "2001:db8::6"
  port = 8082
}
services {
  name = "broken"
  address = "127.0.0.9"
  port = 8083
  check { ttl = "1h" }
}
"#;

pub(crate) struct Agent {
    pub(crate) process: Child,
    pub(crate) http: SocketAddr,
    pub(crate) dns: u16,
    /// The agent's directory, which tests may also use for their own files.
    pub(crate) dir: tempfile::TempDir,
}

impl Agent {
    /// Starts the agent, and waits until it leads and its services are in the catalog. `more` is extra configuration.
    pub(crate) fn start(more: &str) -> Result<Self> {
        let dir = harness::scratch("clients-")?;
        let ports = free_ports(6)?;
        let [http, dns, lan, wan, rpc, grpc] = ports[..] else { anyhow::bail!("too few ports") };
        let config = format!(
            "data_dir = \"{}/data\"\nserver = true\nbootstrap = true\nbind_addr = \"127.0.0.1\"\nnode_name = \"one\"\n\
             node_meta {{ rack = \"r1\" }}\nperformance {{ raft_multiplier = 1 }}\n\
             ports {{ http = {http} dns = {dns} serf_lan = {lan} serf_wan = {wan} server = {rpc} grpc = {grpc} grpc_tls = -1 }}\n{SERVICES}\n{more}\n",
            dir.path().display()
        );
        let file = dir.path().join("agent.hcl");
        std::fs::write(&file, config)?;
        let log = File::create(dir.path().join("log"))?;
        let mut command = clean_command(&binary()?);
        command.arg("agent").arg("-config-file").arg(&file).current_dir(dir.path());
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut agent = Self {
            process: Child::start(&mut command)?,
            http: SocketAddr::from(([127, 0, 0, 1], http)),
            dns,
            dir,
        };
        let address = agent.http;
        let complete = || {
            let nodes = call(address, "GET", "/v1/catalog/nodes", "", "");
            let services = call(address, "GET", "/v1/catalog/services", "", "");
            let named = ["web", "six", "broken"].iter().all(|name| services.body.contains(name));
            (named && nodes.body.contains("lan_ipv4")).then_some(())
        };
        let up = agent.process.wait_until(*WAIT_TIMEOUT, complete);
        ensure!(up.is_some(), "the agent did not come up:\n{}", agent.log());
        Ok(agent)
    }

    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    pub(crate) fn register(&self, service: &Value) -> Result<()> {
        let body = service.to_string();
        let HttpResponse { status, body: text, .. } =
            call(self.http, "PUT", "/v1/agent/service/register", &body, "");
        ensure!(status == 200, "{status} {text}");
        Ok(())
    }

    pub(crate) fn deregister(&self, id: &str) -> Result<()> {
        let HttpResponse { status, body, .. } =
            call(self.http, "PUT", &format!("/v1/agent/service/deregister/{id}"), "", "");
        ensure!(status == 200, "{status} {body}");
        Ok(())
    }
}
