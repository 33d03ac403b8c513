//! HTTP/2 on the HTTPS port, judged by h2spec and by Consul's Go client.

use crate::secured::{MANAGEMENT, PROMETHEUS, configure, metric, start};
use anyhow::{Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{clean_command, free_ports},
    tools::{client, passes},
};
use std::{path::Path, process::Command};

fn server(settings: &str) -> Result<(Cluster, u16)> {
    let port = free_ports(1)?[0];
    Ok((
        start(0, |node| configure(node, &format!("ports {{ https = {port} }} {settings} {PROMETHEUS}")))?,
        port,
    ))
}

#[test]
fn h2spec_passes() -> Result<()> {
    let tools = client("h2spec")?;
    // One case opens 251 streams. At the default limit they would refuse the next case's connection, until the agent sees theirs close.
    let (cluster, port) =
        server("tls { https { verify_incoming = false } } limits { http_max_conns_per_client = 1000 }")?;
    let flags =
        format!("--tls --insecure --host 127.0.0.1 --port {port} --path /v1/status/leader --timeout 10");
    passes(Command::new(tools.join("h2spec")).args(flags.split(' ')))?;
    let refused = metric(&cluster.nodes[0], "api_client_limit_exceeded");
    ensure!(refused == Some(0.0), "{refused:?} connections or streams were refused");
    Ok(())
}

#[test]
fn the_go_client_multiplexes_within_its_limit() -> Result<()> {
    client("go")?;
    let (cluster, port) = server("limits { http_max_conns_per_client = 20 }")?;
    passes(
        clean_command(Path::new("go"))
            .args(["test", "-count=1", "-timeout=2m", "./http2"])
            .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance"))
            .env("CONSUL_HTTP_ADDR", format!("https://127.0.0.1:{port}"))
            .env("CONSUL_HTTP_TOKEN", MANAGEMENT)
            .env("CONSUL_CACERT", cluster.dir().join("consul-agent-ca.pem"))
            .env("CONSUL_CLIENT_CERT", cluster.dir().join("dc1-server-consul-0.pem"))
            .env("CONSUL_CLIENT_KEY", cluster.dir().join("dc1-server-consul-0-key.pem")),
    )?;
    // The client's streams count against `http_max_conns_per_client` until the server sees the connection close.
    wait_for("the metrics", || {
        let refused = metric(&cluster.nodes[0], "api_client_limit_exceeded")?;
        (refused > 0.0 && metric(&cluster.nodes[0], "api_http2_requests")? > 20.0).then_some(())
    })
    .map(drop)
}
