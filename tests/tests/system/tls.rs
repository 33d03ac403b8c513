//! A datacenter with mutual TLS, using certificates from the `tls` command: rejected peers, and rotation without a restart.
#![allow(clippy::print_stdout, reason = "a test says what it measured")]

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{binary, call, clean_command, free_ports, now},
};
use rustix::process::Signal;
use std::{
    path::{Path, PathBuf},
    process::Output,
    time::Duration,
};

/// The certificates in the cluster's directory. The two CAs are in `ca` and `other`, and each agent's files are named after its node.
struct Certificates {
    binary: PathBuf,
    dir: PathBuf,
}

impl Certificates {
    fn new(cluster: &Cluster) -> Result<Self> {
        let this = Self { binary: binary()?, dir: cluster.dir().to_owned() };
        for ca in ["ca", "other"] {
            std::fs::create_dir(this.dir.join(ca))?;
            this.tls(ca, &["ca", "create"])?;
        }
        std::fs::copy(this.dir.join("ca/consul-agent-ca.pem"), this.dir.join("trusted.pem"))?;
        Ok(this)
    }

    fn run(&self, dir: &Path, args: &[&str], env: &[(&str, &str)]) -> Result<Output> {
        let mut command = clean_command(&self.binary);
        Ok(command.args(args).envs(env.iter().copied()).current_dir(dir).output()?)
    }

    fn tls(&self, ca: &str, args: &[&str]) -> Result<String> {
        let all: Vec<&str> = ["tls"].iter().chain(args).copied().collect();
        let out = self.run(&self.dir.join(ca), &all, &[])?;
        let text = String::from_utf8_lossy(&out.stdout).into_owned();
        ensure!(out.status.success(), "{args:?}: {text}{}", String::from_utf8_lossy(&out.stderr));
        Ok(text)
    }

    /// Creates and installs a certificate for `node`, replacing any existing one.
    fn install(&self, node: &str, ca: &str, args: &[&str]) -> Result<()> {
        let all: Vec<&str> = ["cert", "create"].iter().chain(args).copied().collect();
        let printed = self.tls(ca, &all)?;
        let saved = printed.lines().find_map(|l| l.strip_prefix("==> Saved ")).context("nothing saved")?;
        let key = saved.replace(".pem", "-key.pem");
        std::fs::copy(self.dir.join(ca).join(key), self.path(&format!("{node}-key.pem")))?;
        std::fs::copy(self.dir.join(ca).join(saved), self.path(&format!("{node}.pem")))?;
        Ok(())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Runs a command over HTTPS, with `node`'s certificate as the client certificate if given.
    fn https(&self, port: u16, args: &[&str], ca: &str, node: Option<&str>) -> Result<Output> {
        let (addr, ca) = (format!("https://127.0.0.1:{port}"), self.path(ca));
        let mut env = vec![("CONSUL_HTTP_ADDR", addr), ("CONSUL_CACERT", ca.display().to_string())];
        if let Some(node) = node {
            env.push(("CONSUL_CLIENT_CERT", self.path(&format!("{node}.pem")).display().to_string()));
            env.push(("CONSUL_CLIENT_KEY", self.path(&format!("{node}-key.pem")).display().to_string()));
        }
        let env: Vec<_> = env.iter().map(|(k, v)| (*k, v.as_str())).collect();
        self.run(&self.dir, args, &env)
    }
}

fn shown(out: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr))
}

/// Adds a configuration file that the agent reads after its own.
fn configure(cluster: &mut Cluster, node: &str, text: &str) -> Result<()> {
    let file = cluster.dir().join(format!("{node}-tls.hcl"));
    std::fs::write(&file, text)?;
    cluster.node_mut(node)?.args = vec!["-config-file".into(), file.display().to_string()];
    Ok(())
}

/// A configuration with all verification enabled, which uses the certificates next to the agent's directory.
fn strict(node: &str, more: &str) -> String {
    format!(
        r#"tls {{
             defaults {{
               ca_file = "trusted.pem"  cert_file = "{node}.pem"  key_file = "{node}-key.pem"
               verify_incoming = true  verify_outgoing = true
             }}
             internal_rpc {{ verify_server_hostname = true }}
           }}
           {more}
        "#
    )
}

/// Waits until one of the servers has logged a line with all of `parts`.
fn wait_logged(cluster: &Cluster, parts: &[&str]) -> Result<()> {
    let found = || {
        let servers = cluster.nodes.iter().filter(|n| n.name.starts_with("server"));
        servers
            .flat_map(|n| n.log().lines().map(str::to_owned).collect::<Vec<_>>())
            .find(|l| parts.iter().all(|p| l.contains(p)))
    };
    match wait_for(&format!("a line with {parts:?}"), found) {
        Ok((line, _)) => {
            println!("{line}");
            Ok(())
        }
        Err(e) => anyhow::bail!("{e}\n{}", cluster.logs()),
    }
}

/// Starts three servers and a client. Also returns the certificates and the port of server1's HTTPS API.
fn datacenter() -> Result<(Cluster, Certificates, u16)> {
    let mut cluster = Cluster::new(3, 2)?;
    let certificates = Certificates::new(&cluster)?;
    let port = free_ports(1)?.first().copied().context("no port")?;
    for n in 1..=3 {
        let name = format!("server{n}");
        certificates.install(&name, "ca", &["-server"])?;
        let more = if n == 1 { format!("ports {{ https = {port} }}") } else { String::new() };
        configure(&mut cluster, &name, &strict(&name, &more))?;
    }
    certificates.install("client1", "ca", &["-client"])?;
    configure(&mut cluster, "client1", &strict("client1", ""))?;
    for name in ["server1", "server2", "server3", "client1"] {
        cluster.node_mut(name)?.start()?;
    }
    let took = cluster.wait_formed(4)?;
    println!(
        "four agents with verify_incoming, verify_outgoing and verify_server_hostname formed in {took:?}"
    );
    Ok((cluster, certificates, port))
}

/// The second stage turns `verify_incoming` and `verify_outgoing` on together.
#[test]
fn an_agent_with_a_certificate_talks_to_servers_with_and_without_tls() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    let certificates = Certificates::new(&cluster)?;
    for name in ["server1", "server2", "server3"] {
        certificates.install(name, "ca", &["-server"])?;
    }
    let lenient = |name| strict(name, "").replace("true", "false");
    for (number, configs) in [
        [String::new(), lenient("server2"), lenient("server3")],
        [strict("server1", ""), lenient("server2"), lenient("server3")],
        [strict("server1", ""), strict("server2", ""), lenient("server3")],
    ]
    .iter()
    .enumerate()
    {
        for (name, config) in ["server1", "server2", "server3"].into_iter().zip(configs) {
            configure(&mut cluster, name, config)?;
            cluster.node_mut(name)?.start()?;
        }
        cluster.wait_formed(3)?;
        for node in &cluster.nodes {
            let path = format!("/v1/kv/{number}-{}", node.name);
            wait_for("a write", || (node.call("PUT", &path, "v").status == 200).then_some(()))?;
        }
        for node in &mut cluster.nodes {
            node.kill();
        }
    }
    Ok(())
}

/// Calls the HTTPS API with and without the required certificates.
fn https(cluster: &Cluster, certificates: &Certificates, port: u16) -> Result<()> {
    certificates.install("cli", "ca", &["-cli"])?;
    certificates.install("stranger", "other", &["-cli"])?;
    let members = certificates.https(port, &["members"], "trusted.pem", Some("cli"))?;
    ensure!(members.status.success() && shown(&members).contains("server3"), "{}", shown(&members));
    let put = certificates.https(port, &["kv", "put", "k", "v"], "trusted.pem", Some("cli"))?;
    ensure!(put.status.success(), "{}", shown(&put));
    let read = cluster.node("client1")?.call("GET", "/v1/kv/k?raw", "");
    ensure!(read.body == "v", "{read:?}");
    // Pass the TLS files as flags, and the scheme through the environment.
    let (ca, cert, key) =
        (certificates.path("trusted.pem"), certificates.path("cli.pem"), certificates.path("cli-key.pem"));
    let files = [("-ca-file", ca), ("-client-cert", cert), ("-client-key", key)];
    let mut args = vec!["kv".to_owned(), "get".into(), format!("-http-addr=127.0.0.1:{port}")];
    args.extend(files.iter().map(|(flag, file)| format!("{flag}={}", file.display())));
    args.push("k".into());
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let got = certificates.run(&certificates.dir, &args, &[("CONSUL_HTTP_SSL", "true")])?;
    ensure!(got.status.success() && shown(&got).contains('v'), "{}", shown(&got));
    for (ca, who, why) in [
        ("trusted.pem", None, "a client certificate is required, and we presented none"),
        ("trusted.pem", Some("stranger"), "not signed by a CA"),
        ("other/consul-agent-ca.pem", Some("cli"), "tls"),
    ] {
        let refused = certificates.https(port, &["members"], ca, who)?;
        ensure!(
            !refused.status.success() && shown(&refused).contains(why),
            "{ca} {who:?}: {}",
            shown(&refused)
        );
    }
    let plain = call(([127, 0, 0, 1], port).into(), "GET", "/v1/status/leader", "", "");
    ensure!(
        plain.status == 400 && plain.body == "Client sent an HTTP request to an HTTPS server.\n",
        "{plain:?}"
    );
    Ok(())
}

/// Starts an agent that the servers must reject, and waits for `why` in their logs.
fn refused(cluster: &mut Cluster, config: &str, why: &str) -> Result<()> {
    configure(cluster, "client2", config)?;
    cluster.node_mut("client2")?.start()?;
    wait_logged(cluster, &["refused an rpc connection from 127.0.0.5:", why])?;
    let client = cluster.node("client2")?;
    wait_for("the outsider's API", || {
        (client.call("GET", "/v1/agent/self", "").status == 200).then_some(())
    })?;
    let answer = client.call("GET", "/v1/catalog/nodes", "");
    ensure!(answer.status == 500, "{answer:?}");
    cluster.node_mut("client2")?.kill();
    Ok(())
}

#[test]
fn a_datacenter_over_tls_refuses_others_and_takes_new_certificates() -> Result<()> {
    let (mut cluster, certificates, port) = datacenter()?;
    https(&cluster, &certificates, port)?;

    // Agents without a valid certificate are rejected.
    refused(&mut cluster, "", "Non-TLS connection attempted with VerifyIncoming set")?;
    let outgoing = "tls { defaults { ca_file = \"trusted.pem\" verify_outgoing = true } }";
    refused(&mut cluster, outgoing, "it presented no certificate, and verify_incoming requires one")?;
    certificates.install("client2", "other", &["-client"])?;
    refused(&mut cluster, &strict("client2", ""), "not signed by a CA")?;
    certificates.install("client2", "ca", &["-client", "-days=0"])?;
    let made = now();
    wait_for("the second after its end", || (made.elapsed() > Duration::from_secs(1)).then_some(()))?;
    refused(&mut cluster, &strict("client2", ""), "it has expired")?;

    // A server that presents a client agent's certificate is rejected on both outgoing and incoming connections.
    cluster.node_mut("server3")?.kill();
    certificates.install("server3", "ca", &["-client"])?;
    cluster.node_mut("server3")?.start()?;
    wait_logged(
        &cluster,
        &["no rpc connection to 127.0.0.3:", "it carries", "client.dc1.consul", "not server.dc1.consul"],
    )?;
    wait_logged(
        &cluster,
        &[
            "refused an rpc connection from 127.0.0.3:",
            "its certificate is for client.dc1.consul",
            "not for server.dc1.consul",
        ],
    )?;

    // Install the correct certificate while the server is running.
    certificates.install("server3", "ca", &["-server"])?;
    wait_logged(&cluster, &["TLS files changed, reloaded them", "server.dc1.consul"])?;
    let took = cluster.wait_formed(4)?;
    println!("with the right certificate server3 belongs to it after {took:?}");

    rotate(&mut cluster, &certificates, port)?;
    let panics = cluster.panics();
    ensure!(panics.is_empty(), "{panics:?}");
    Ok(())
}

/// Rotates the CA and all certificates in an order that rejects no agent. Reloads are triggered by file change, command and signal.
fn rotate(cluster: &mut Cluster, certificates: &Certificates, port: u16) -> Result<()> {
    let new = std::fs::read_to_string(certificates.path("other/consul-agent-ca.pem"))?;
    let old = std::fs::read_to_string(certificates.path("ca/consul-agent-ca.pem"))?;
    let reload = |cluster: &mut Cluster| -> Result<()> {
        for name in ["server2", "server3", "client1"] {
            let reloads =
                |c: &Cluster| anyhow::Ok(c.node(name)?.log().matches("configuration reloaded").count());
            let before = reloads(cluster)?;
            cluster.node_mut(name)?.signal(Signal::HUP)?;
            wait_for("a reload", || (reloads(cluster).ok()? > before).then_some(()))?;
        }
        Ok(())
    };
    std::fs::write(certificates.path("trusted.pem"), format!("{old}{new}"))?;
    let out = certificates.https(port, &["reload"], "ca/consul-agent-ca.pem", Some("cli"))?;
    ensure!(out.status.success(), "{}", shown(&out));
    reload(cluster)?;
    for n in 1..=3 {
        certificates.install(&format!("server{n}"), "other", &["-server"])?;
    }
    certificates.install("client1", "other", &["-client"])?;
    // The CLI's certificate is from the old CA, which the servers still trust.
    let out = certificates.https(port, &["reload"], "trusted.pem", Some("cli"))?;
    ensure!(out.status.success(), "{}", shown(&out));
    reload(cluster)?;
    certificates.install("cli", "other", &["-cli"])?;
    let out = certificates.https(port, &["members"], "other/consul-agent-ca.pem", Some("cli"))?;
    ensure!(out.status.success(), "the new certificate is not in use: {}", shown(&out));
    std::fs::write(certificates.path("trusted.pem"), new)?;
    let out = certificates.https(port, &["reload"], "trusted.pem", Some("cli"))?;
    ensure!(out.status.success(), "{}", shown(&out));
    reload(cluster)?;
    // A restarted server must work with only the new files.
    cluster.node_mut("server2")?.kill();
    cluster.node_mut("server2")?.start()?;
    let took = cluster.wait_formed(4)?;
    println!("after the authority was replaced a restarted server belongs to it after {took:?}");
    // A partially written certificate is ignored.
    std::fs::write(certificates.path("server1.pem"), "half")?;
    let out = certificates.https(port, &["reload"], "trusted.pem", Some("cli"))?;
    ensure!(!out.status.success() && shown(&out).contains("server1.pem"), "{}", shown(&out));
    let out = certificates.https(port, &["members"], "trusted.pem", Some("cli"))?;
    ensure!(out.status.success(), "{}", shown(&out));
    Ok(())
}
