//! The agent settings of Consul 1.22 and later.

use crate::secured::{
    MANAGEMENT, PROMETHEUS, ask, command, configure, delete, get, metric, put, refused, restart_server, start,
};
use anyhow::{Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::free_ports,
};
use serde_json::json;
use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

/// Shorter than the built-in timeouts, so that only a configured one ends a wait.
const PATIENCE: Duration = Duration::from_secs(20);

fn connect(address: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Sends `request`, and returns what arrives until the agent closes the connection.
fn until_closed(node: &Node, request: &str) -> Result<String> {
    let (mut stream, mut response) = (connect(node.http())?, String::new());
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut response)?;
    Ok(response)
}

#[test]
fn http_timeouts_end_slow_clients_but_no_blocking_query() -> Result<()> {
    let timeouts = ["read_header", "read", "write", "idle"].map(|name| format!("{name}_timeout = \"1s\""));
    let cluster = start(0, |node| configure(node, &format!("http_config {{ {} }}", timeouts.join(" "))))?;
    let node = &cluster.nodes[0];
    let head = |line: &str| format!("{line} HTTP/1.1\r\nHost: x\r\nX-Consul-Token: {MANAGEMENT}\r\n");
    ensure!(until_closed(node, &head("GET /v1/status/leader"))?.is_empty());
    let late = until_closed(node, &format!("{}Content-Length: 9\r\n\r\n1", head("PUT /v1/kv/a")))?;
    ensure!(late.starts_with("HTTP/1.1 408"), "{late}");

    ask(node, "PUT", "/v1/kv/a", &"x".repeat(200_000), MANAGEMENT)?;
    let index = &get(node, "/v1/kv/a")?[0]["ModifyIndex"];
    let waited =
        until_closed(node, &format!("{}\r\n", head(&format!("GET /v1/kv/a?index={index}&wait=2s"))))?;
    ensure!(waited.starts_with("HTTP/1.1 200"), "{waited}");

    let (mut deaf, request) = (connect(node.http())?, format!("{}\r\n", head("GET /v1/kv/a")));
    let ended = loop {
        if let Err(error) = deaf.write_all(request.as_bytes()) {
            break error;
        }
    };
    ensure!(matches!(ended.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe), "{ended}");
    Ok(())
}

#[test]
fn keys_and_bodies_are_refused_only_once_that_is_configured() -> Result<()> {
    let mut cluster = start(0, |_| {})?;
    let txn = |verb: &str, key: &str| json!([{ "KV": { "Verb": verb, "Key": key } }]);
    let large = "x".repeat(1001);
    let node = &cluster.nodes[0];
    let session = put(node, "/v1/session/create", &json!({ "NodeChecks": [] }))?;
    let lock = |verb: &str| format!("/v1/kv/old%20?{verb}={}", session["ID"].as_str().unwrap_or_default());
    ask(node, "PUT", &lock("acquire"), &large, MANAGEMENT)?;
    put(node, "/v1/txn", &txn("set", "../old"))?;

    configure(
        &mut cluster.nodes[0],
        "disable_kv_key_validation = false limits { http_max_request_body_size = 1000 }",
    );
    restart_server(&mut cluster)?;
    let node = &cluster.nodes[0];
    for key in ["%20a", "a%20?cas=0", "..%2F..%2Fetc", "a%2F..", "a/%252e%252E%252Fb"] {
        refused(node, ("PUT", &format!("/v1/kv/{key}"), ""), MANAGEMENT, 400, "disable_kv_key_validation")?;
    }
    for verb in ["set", "cas", "lock"] {
        let body = txn(verb, "a/../b").to_string();
        refused(node, ("PUT", "/v1/txn", &body), MANAGEMENT, 400, "disable_kv_key_validation")?;
    }
    ask(node, "PUT", "/v1/kv/a..b/c%20d/...", &large[1..], MANAGEMENT)?;
    ensure!(get(node, "/v1/kv/old%20")?[0]["Key"] == "old ");
    ensure!(ask(node, "PUT", &lock("release"), "", MANAGEMENT)? == true);
    delete(node, "/v1/kv/old%20")?;
    put(node, "/v1/txn", &txn("get", "../old"))?;
    put(node, "/v1/txn", &txn("delete", "../old"))?;
    ensure!(get(node, "/v1/kv/?keys")? == json!(["a..b/c d/..."]));
    for path in ["/v1/kv/a", "/v1/txn", "/v1/agent/service/register"] {
        refused(node, ("PUT", path, &large), MANAGEMENT, 413, "http_max_request_body_size")?;
    }
    Ok(())
}

#[test]
fn grpc_connections_are_limited_per_address() -> Result<()> {
    let port = free_ports(1)?[0];
    let settings = format!("ports {{ grpc = {port} }} limits {{ grpc_max_conns_per_client = 2 }}");
    let cluster = start(0, |node| configure(node, &settings))?;
    let node = &cluster.nodes[0];
    // An accepted connection starts with the server's settings.
    let accepted = || {
        let mut stream = connect(SocketAddr::new(node.http().ip(), port)).ok()?;
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").ok()?;
        stream.read_exact(&mut [0]).ok().map(|()| stream)
    };
    let [first, second, third] = [(); 3].map(|()| accepted());
    ensure!(first.is_some() && second.is_some() && third.is_none(), "{}", node.log());
    wait_for("the warning", || node.log().contains("limits.grpc_max_conns_per_client").then_some(()))?;
    drop(first);
    wait_for("a free slot", accepted).map(drop)
}

#[test]
fn certificate_expiry_is_logged_by_threshold_and_measured_for_leaves() -> Result<()> {
    let days = "critical_threshold_days = 1000 info_threshold_days = 10000";
    let settings = format!("connect {{ enabled = true }} telemetry {{ certificate {{ {days} }} }}");
    let cluster = start(0, |node| {
        configure(node, &settings);
        configure(node, PROMETHEUS);
    })?;
    let node = &cluster.nodes[0];
    for (level, text) in [("ERROR", "certificate will expire soon"), ("INFO", "root CA will expire soon")] {
        wait_for(text, || {
            node.log().lines().any(|line| line.contains(level) && line.contains(text)).then_some(())
        })?;
    }
    get(node, "/v1/agent/connect/ca/leaf/web")?;
    let (left, _) = wait_for("the gauge", || metric(node, "consul_leaf_certs_cert_expiry{"))?;
    ensure!((71.0..=72.0).contains(&(left / 3600.0)), "{left}");
    Ok(())
}

#[test]
fn migrate_check_agrees_with_the_agent_about_curves() -> Result<()> {
    let cluster = Cluster::new(1, 0)?;
    let file = cluster.dir().join("curves.hcl");
    let node = &cluster.nodes[0];
    for (curves, is_accepted) in [("X25519MLKEM768,X25519", true), ("X25519MLKEM768", false)] {
        let tls = format!("tls {{ https {{ tls_ecdh_curves = {curves:?} }} }}");
        std::fs::write(
            &file,
            format!("data_dir = \"{}\"\nbind_addr = \"127.0.0.1\"\n{tls}", node.data_dir().display()),
        )?;
        for check in [&["validate"][..], &["migrate", "check"]] {
            let output = command(node, "", check)?.arg(&file).output()?;
            let text = String::from_utf8([output.stdout, output.stderr].concat())?;
            ensure!(output.status.success() == is_accepted, "{check:?}: {text}");
            ensure!(text.contains("tls.https.tls_ecdh_curves"), "{check:?}: {text}");
        }
    }
    Ok(())
}
