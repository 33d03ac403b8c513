//! Cluster peering: the first sync of 10,000 instances between two single servers, and the latency of one change.

use crate::{
    cluster::{Agent, Plan, ports},
    cpu,
    figure::{Figure, less},
    http, load, turns,
};
use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use std::{
    path::Path,
    time::{Duration, Instant},
};

/// Number of exported instances, ten per node.
const INSTANCES: u64 = 10_000;
/// The number of changes whose replication latency is measured.
const CHANGES: u64 = 21;
const TIMEOUT: Duration = Duration::from_secs(600);

fn server(program: &Path, datacenter: &str, core: usize) -> Result<Agent> {
    let ip = format!("127.0.0.{}", core + 1);
    let extra = json!({"datacenter": datacenter, "ports": {"grpc_tls": ports(&ip, 1)?[0]}});
    let agent = Agent::spawn(program, &Plan { ip, extra, core: Some(core), ..Plan::default() })?;
    agent.ready(TIMEOUT)?;
    Ok(agent)
}

fn send(agent: &Agent, method: &str, path: &str, body: &Value) -> Result<Value> {
    let (status, answer) = http::once(agent.http, method, path, body.to_string().as_bytes())?;
    ensure!(status == 200, "{method} {path}: {status} {}", String::from_utf8_lossy(&answer));
    Ok(serde_json::from_slice(&answer)?)
}

/// Builds instance `i`, which belongs to one of `services` services. The first instance has a unique tag.
fn instance(i: u64, services: u64, port: u64) -> Value {
    let (node, id) = (i / 10, format!("instance-{i}"));
    json!({
        "Node": format!("node-{node}"),
        "Address": format!("10.1.{}.{}", node / 250, node % 250 + 1),
        "Service": {
            "ID": id, "Service": format!("service-{}", i % services), "Port": port,
            "Tags": [if i == 0 { "first" } else { "other" }], "Meta": {"version": "1.4.2"},
        },
        "Check": {"CheckID": format!("check-{i}"), "Name": "ready", "Status": "passing", "ServiceID": id},
    })
}

/// Polls `done` at growing intervals, so that polling does not slow a long sync.
fn wait(begin: Instant, mut done: impl FnMut() -> Result<bool>) -> Result<()> {
    while !done()? {
        ensure!(begin.elapsed() < TIMEOUT, "not reached in {TIMEOUT:?}");
        std::thread::sleep(begin.elapsed() / 20);
    }
    Ok(())
}

/// Measures a peering sync from an exporter on core 0 to an importer on core 1, including reading every service back.
pub fn sync(program: &Path, services: u64) -> Result<Vec<Figure>> {
    let (exporter, importer) = (server(program, "east", 0)?, server(program, "west", 1)?);
    load::run(exporter.http, 64, TIMEOUT, INSTANCES, |i| {
        http::request("PUT", "/v1/catalog/register", instance(i, services, 8080).to_string().as_bytes())
    })?;
    let exports = json!([{"Name": "*", "Consumers": [{"Peer": "west"}]}]);
    send(
        &exporter,
        "PUT",
        "/v1/config",
        &json!({"Kind": "exported-services", "Name": "default", "Services": exports}),
    )?;
    // Retry, because Consul takes a few seconds to get its peering certificate. A failed attempt does not consume the token.
    let mut begin = Instant::now();
    wait(begin, || {
        let Ok(token) = send(&exporter, "POST", "/v1/peering/token", &json!({"PeerName": "west"})) else {
            return Ok(false);
        };
        begin = Instant::now();
        let request = json!({"PeerName": "east", "PeeringToken": token["PeeringToken"]});
        Ok(send(&importer, "POST", "/v1/peering/establish", &request).is_ok())
    })?;
    for service in (0..services).rev() {
        let path = format!("/v1/catalog/service/service-{service}?peer=east");
        wait(begin, || {
            let instances = http::json(importer.http, &path)?;
            Ok(instances.as_array().context("a list of instances")?.len() as u64 == INSTANCES / services)
        })?;
    }
    let synced = begin.elapsed();
    let memory = [cpu::peak_mib(exporter.pid())?, cpu::peak_mib(importer.pid())?];

    let path = "/v1/health/service/service-0?peer=east&tag=first";
    let mut latencies = Vec::new();
    for port in 9000..9000 + CHANGES {
        let index = http::index(importer.http, path)?;
        // Pass an empty list of servers to pause. One build's servers are idle anyway while the other build is measured.
        latencies.push(turns::timed(Vec::new(), || {
            // Wait between changes, so that the latency does not include the servers' batching or rate limits.
            std::thread::sleep(Duration::from_millis(250));
            let begin = Instant::now();
            send(&exporter, "PUT", "/v1/catalog/register", &instance(0, services, port))?;
            let changed = format!("{path}&index={index}&wait=8s");
            wait(begin, || Ok(http::json(importer.http, &changed)?[0]["Service"]["Port"] == port))?;
            Ok(begin.elapsed().as_secs_f64() * 1e3)
        })?);
    }
    latencies.sort_by(f64::total_cmp);
    Ok(vec![
        less("s to the first sync", synced.as_secs_f64()),
        less("peak MiB, exporter", memory[0]),
        less("peak MiB, importer", memory[1]),
        less("ms for one change, median", latencies[latencies.len() / 2]),
        less("ms for one change, slowest", latencies[latencies.len() - 1]),
    ])
}
