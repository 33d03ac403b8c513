//! Two client agents share the checks of external nodes, in a namespace of a datacenter with ACLs and TLS.

use crate::secured::{self, MANAGEMENT, column, configure, get, put, run, text};
use anyhow::{Result, ensure};
use harness::cluster::{Node, wait_for};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering::Relaxed},
    },
};

const TOKEN: &str = "e0000000-0000-4000-8000-00000000000c";
const RULES: &str =
    r#"node_prefix "" { policy = "write" } namespace_prefix "" { service_prefix "" { policy = "read" } }"#;
const NODES: usize = 20;

/// Starts an HTTP server on the allowed address. `/redirect` redirects to `elsewhere`, `/imitate` fails with text that mimics a
/// checker's own output, and other paths return `status`.
fn application(status: Arc<AtomicU16>, elsewhere: SocketAddr) -> Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.2:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let head: String = BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .take_while(|line| !line.is_empty())
                .collect();
            if head.contains("/imitate") {
                let _ = write!(
                    stream,
                    "HTTP/1.0 500 X\r\n\r\nthe address is not in external_checks.allowed_networks"
                );
                continue;
            }
            let status = if head.contains("/redirect") { 302 } else { status.load(Relaxed) };
            let _ = write!(
                stream,
                "HTTP/1.1 {status} X\r\nLocation: http://{elsewhere}/\r\nContent-Length: 0\r\n\r\n"
            );
        }
    });
    Ok(address)
}

fn register(
    server: &Node,
    node: &str,
    service: &str,
    is_external: bool,
    mut definition: Value,
) -> Result<Value> {
    definition["Interval"] = "1s".into();
    let body = json!({
        "Node": node, "Address": "192.0.2.1", "NodeMeta": { "external-node": is_external.to_string() },
        "Service": { "Service": service, "MinHealthPercent": if service.starts_with("kept") { 50 } else { 0 } },
        "Check": { "Name": service, "ServiceID": service, "Status": "warning", "Definition": definition },
    });
    put(server, "/v1/catalog/register?ns=team", &body)
}

/// Waits until a service has `count` checks, all with this status and this text in their output.
fn wait_checks(server: &Node, service: &str, count: usize, status: &str, output: &str) -> Result<()> {
    let matches = |check: &Value| check["Status"] == status && text(&check["Output"]).contains(output);
    let checks = || get(server, &format!("/v1/health/checks/{service}?ns=team")).ok()?.as_array().cloned();
    let all_match = || checks().filter(|all| all.len() == count && all.iter().all(matches));
    wait_for(&format!("{service} to be {status}"), all_match)
        .map(drop)
        .map_err(|e| e.context(json!(checks())))
}

#[test]
fn checkers_share_the_nodes_stay_in_their_networks_and_leave_no_stale_result() -> Result<()> {
    let settings = format!(
        r#"enable_script_checks = true external_checks {{ enabled = true allowed_networks = ["127.0.0.2/32"] token = {TOKEN:?} }}"#
    );
    let mut cluster = secured::start(2, |node| {
        if node.name.starts_with("client") {
            configure(node, &settings);
        }
    })?;
    let server = &cluster.nodes[0];
    let policy = put(server, "/v1/acl/policy", &json!({ "Name": "checker", "Rules": RULES }))?;
    put(server, "/v1/acl/token", &json!({ "SecretID": TOKEN, "Policies": [{ "Name": "checker" }] }))?;

    let forbidden = TcpListener::bind("127.0.0.1:0")?;
    let (elsewhere, status) = (forbidden.local_addr()?, Arc::new(AtomicU16::new(200)));
    let app = application(status.clone(), elsewhere)?;
    let marker = cluster.dir().join("script-ran");
    for n in 0..NODES {
        register(server, &format!("db{n}"), "db", true, json!({ "HTTP": format!("http://{app}/") }))?;
    }
    register(server, "db0", "tcp", true, json!({ "TCP": app, "ScriptArgs": ["touch", marker] }))?;
    register(server, "db0", "ignored", true, json!({ "ScriptArgs": ["touch", marker] }))?;
    register(server, "plain", "ignored", false, json!({ "TCP": app }))?;
    // About half of these are overdue before their checker has reported the first failure.
    let kept = Vec::from_iter((0..10).map(|n| format!("kept{n}")));
    for service in &kept {
        register(
            server,
            "db0",
            service,
            true,
            json!({ "GRPC": app, "DeregisterCriticalServiceAfter": "1ms" }),
        )?;
    }
    register(server, "db0", "dying", true, json!({ "GRPC": app, "DeregisterCriticalServiceAfter": "2s" }))?;
    let imitation =
        json!({ "HTTP": format!("http://{app}/imitate"), "DeregisterCriticalServiceAfter": "2s" });
    register(server, "db1", "dying", true, imitation)?;
    let outside = [
        ("TCP", elsewhere.to_string()),
        ("GRPC", elsewhere.to_string()),
        ("HTTP", format!("https://localhost:{}/", elsewhere.port())),
        ("HTTP", format!("http://{app}/redirect")),
    ];
    for (n, (kind, target)) in outside.iter().enumerate() {
        register(
            server,
            &format!("db{n}"),
            "outside",
            true,
            json!({ *kind: target, "DeregisterCriticalServiceAfter": "1s" }),
        )?;
    }
    wait_checks(server, "db", NODES, "passing", "200")?;
    wait_checks(server, "tcp", 1, "passing", "Success")?;
    wait_checks(server, "dying", 0, "", "")?;
    let shares = column(&get(server, "/v1/operator/external-checks")?[0]["Checkers"], "/Checks");
    ensure!([0, 1].iter().all(|at| shares[at].as_u64() >= Some(4)), "{shares}");

    cluster.nodes[1].kill();
    secured::restart_server(&mut cluster)?;
    let server = &cluster.nodes[0];
    status.store(429, Relaxed);
    wait_checks(server, "db", NODES, "warning", "429")?;

    ensure!(get(server, "/v1/operator/external-checks")?[0]["UncheckedNodes"] == json!(["plain"]));
    ensure!(run(server, MANAGEMENT, &["operator", "external-checks"])?.contains("plain"));

    // Revoke the checkers' write access, so that the remaining agent stays alive but cannot store check results.
    put(
        server,
        &format!("/v1/acl/policy/{}", text(&policy["ID"])),
        &json!({ "Name": "checker", "Rules": RULES.replace("write", "read") }),
    )?;
    wait_checks(server, "tcp", 1, "critical", "No agent runs")?;
    wait_checks(server, "outside", outside.len(), "critical", "allowed_networks")?;
    kept.iter().try_for_each(|service| wait_checks(server, service, 1, "critical", ""))?;
    wait_checks(server, "ignored", 2, "warning", "")?;
    forbidden.set_nonblocking(true)?;
    ensure!(forbidden.accept().is_err() && !marker.exists());

    ensure!(run(server, MANAGEMENT, &["operator", "external-checks"])?.contains("(none)"));
    run(server, MANAGEMENT, &["operator", "external-checks", "-release"])?;
    ensure!(get(server, "/v1/operator/external-checks")? == json!([]));
    Ok(())
}
