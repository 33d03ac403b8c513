//! The metrics that dashboards and alerts depend on.

use anyhow::{Context, Result, ensure};
use harness::cluster::{Cluster, Node, query_dns, wait_for};
use rustix::process::Signal;
use std::{collections::BTreeMap, net::UdpSocket, time::Duration};

/// The metrics queried by the dashboard "Consul Server Monitoring" (13396), and by the panels and alerts most often used with it.
const DASHBOARD_METRICS: [&str; 53] = [
    "consul_acl_ResolveToken",
    "consul_raft_commitTime",
    "consul_raft_commitTime_count",
    "consul_raft_apply",
    "consul_raft_leader_lastContact",
    "consul_raft_state_candidate",
    "consul_raft_state_leader",
    "consul_autopilot_healthy",
    "consul_dns_domain_query",
    "consul_dns_domain_query_count",
    "consul_dns_ptr_query",
    "consul_kvs_apply",
    "consul_kvs_apply_count",
    "consul_txn_apply",
    "consul_catalog_register",
    "consul_catalog_register_count",
    "consul_catalog_deregister",
    "consul_catalog_deregister_count",
    "consul_api_http",
    "consul_api_http_count",
    "consul_autopilot_failure_tolerance",
    "consul_members_clients",
    "consul_members_servers",
    "consul_memberlist_msg_dead",
    "consul_memberlist_msg_suspect",
    "consul_memberlist_udp_received",
    "consul_memberlist_udp_sent",
    "consul_mesh_active_root_ca_expiry",
    "consul_mesh_active_signing_ca_expiry",
    "consul_raft_applied_index",
    "consul_raft_last_index",
    "consul_raft_peers",
    "consul_rpc_accept_conn",
    "consul_rpc_consistentRead_count",
    "consul_rpc_queries_blocking",
    "consul_rpc_query",
    "consul_rpc_rate_limit_exceeded",
    "consul_rpc_request",
    "consul_rpc_request_error",
    "consul_runtime_alloc_bytes",
    "consul_runtime_num_goroutines",
    "consul_runtime_sys_bytes",
    "consul_runtime_total_gc_pause_ns",
    "consul_serf_events",
    "consul_serf_member_failed",
    "consul_serf_member_join",
    "consul_serf_queue_Event",
    "consul_server_isLeader",
    "consul_session_apply",
    "consul_session_ttl_active",
    "consul_state_kv_entries",
    "consul_state_services",
    "process_resident_memory_bytes",
];

/// Metrics of dashboard 13396 that Praetor lacks. Move a metric to `DASHBOARD_METRICS` once it is implemented.
const NOT_IMPLEMENTED: [&str; 1] = ["consul_acl_apply"];

/// Scrapes the Prometheus metrics, and sums each over its labels, skipping NaN quantiles.
fn scrape(node: &Node) -> Option<BTreeMap<String, f64>> {
    let answer = node.call("GET", "/v1/agent/metrics?format=prometheus", "");
    let mut all = BTreeMap::new();
    for line in answer.body.lines().filter(|l| !l.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ')?;
        let value: f64 = value.parse().ok()?;
        let sum: &mut f64 = all.entry(series.split('{').next()?.to_owned()).or_default();
        *sum += if value.is_nan() { 0.0 } else { value };
    }
    (answer.status == 200 && !all.is_empty()).then_some(all)
}

fn cluster(telemetry: &str, servers: u8, clients: u8) -> Result<Cluster> {
    let mut cluster = Cluster::new(servers, clients)?;
    let file = cluster.dir().join("telemetry.hcl");
    std::fs::write(&file, format!("telemetry {{ disable_hostname = true {telemetry} }}\n"))?;
    for node in &mut cluster.nodes {
        node.args = vec!["-config-file".into(), file.to_string_lossy().into_owned()];
    }
    cluster.start()?;
    cluster.wait_formed(usize::from(servers + clients))?;
    Ok(cluster)
}

/// Generates some activity for every metric.
fn load(node: &Node) -> Result<()> {
    let put = |path: &str, body: &str| {
        let answer = node.call("PUT", path, body);
        ensure!(answer.status == 200, "{path}: {} {}", answer.status, answer.body);
        Ok(answer.body)
    };
    for n in 0..5 {
        put(&format!("/v1/kv/load/{n}"), "value")?;
        ensure!(node.get(&format!("/v1/kv/load/{n}")).is_some());
    }
    put("/v1/txn", r#"[{"KV":{"Verb":"set","Key":"load/txn","Value":"dg=="}}]"#)?;
    let row = r#"{"Node":"far","Address":"10.1.2.3","Service":{"Service":"web","Port":80}}"#;
    put("/v1/catalog/register", row)?;
    put("/v1/catalog/register", r#"{"Node":"gone","Address":"10.1.2.4"}"#)?;
    put("/v1/catalog/deregister", r#"{"Node":"gone"}"#)?;
    let session: serde_json::Value = serde_json::from_str(&put("/v1/session/create", r#"{"TTL":"60s"}"#)?)?;
    put(&format!("/v1/session/renew/{}", session["ID"].as_str().context("no id")?), "")?;
    Ok(())
}

#[test]
fn dashboard_metrics_are_exported() -> Result<()> {
    let cluster = cluster(r#"prometheus_retention_time = "60s""#, 3, 1)?;
    let leader = cluster.node(&cluster.leader()?)?;
    load(leader)?;
    ensure!(!query_dns(leader.dns(), "web.service.consul")?.is_empty(), "no answer by DNS");
    let complete = |all: BTreeMap<String, f64>| {
        let healthy = all.get("consul_autopilot_healthy") == Some(&1.0);
        (healthy && all.get("consul_state_kv_entries") == Some(&6.0)).then_some(all)
    };
    let (all, _) = wait_for("healthy servers and six keys in the metrics", || complete(scrape(leader)?))?;
    let missing: Vec<_> = DASHBOARD_METRICS.iter().filter(|name| !all.contains_key(**name)).collect();
    ensure!(missing.is_empty(), "no {missing:?}");
    let built: Vec<_> = NOT_IMPLEMENTED.iter().filter(|name| all.contains_key(**name)).collect();
    ensure!(built.is_empty(), "{built:?} are there: list them with the others");
    for (name, least) in [
        ("consul_kvs_apply_count", 5.0),
        ("consul_kvs_apply", 0.001),
        ("consul_txn_apply_count", 1.0),
        ("consul_catalog_register_count", 2.0),
        ("consul_catalog_deregister_count", 1.0),
        ("consul_session_apply_count", 1.0),
        ("consul_session_renew_count", 1.0),
        ("consul_session_ttl_active", 1.0),
        ("consul_raft_apply", 10.0),
        ("consul_raft_leader_lastContact_count", 1.0),
        ("consul_raft_state_leader", 1.0),
        ("consul_autopilot_failure_tolerance", 1.0),
        ("consul_dns_domain_query_count", 1.0),
        ("consul_rpc_query", 5.0),
        ("consul_rpc_request", 1.0),
        ("consul_rpc_consistentRead_count", 1.0),
        ("consul_members_servers", 3.0),
        ("consul_members_clients", 1.0),
        ("consul_state_nodes", 5.0),
        ("consul_runtime_alloc_bytes", 1e6),
    ] {
        let value = all.get(name).copied().unwrap_or(-1.0);
        ensure!(value >= least, "{name} is {value}, expected {least} or more");
    }

    let (client, follower) = (&cluster.nodes[3], cluster.nodes.iter().find(|n| n.name != leader.name));
    ensure!(client.get("/v1/catalog/nodes").is_some());
    let all = scrape(client).context("no metrics of the client")?;
    ensure!(all.get("consul_client_rpc").is_some_and(|n| *n >= 1.0), "{all:?}");
    ensure!(!all.keys().any(|name| name.starts_with("consul_raft_")), "a client agent has no log: {all:?}");
    let text = follower.context("no follower")?.call("GET", "/v1/agent/metrics?format=prometheus", "").body;
    ensure!(text.contains("\nconsul_autopilot_healthy NaN\n"), "only the leader knows: {text}");
    Ok(())
}

#[test]
fn metrics_reach_sinks_and_are_dumped_on_a_signal() -> Result<()> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(Some(Duration::from_millis(100)))?;
    let statsd = format!("statsd_address = {:?}", socket.local_addr()?.to_string());
    let mut cluster = cluster(&statsd, 3, 0)?;
    load(&cluster.nodes[0])?;
    let (mut text, mut buf) = (String::new(), [0; 65_536]);
    let wanted =
        ["consul.kvs.apply:", "consul.raft.apply:", "consul.raft.peers:3|g", "consul.api.http.PUT.v1_kv_:"];
    wait_for("metrics by UDP", || {
        let n = socket.recv(&mut buf).ok()?;
        text.push_str(std::str::from_utf8(&buf[..n]).ok()?);
        wanted.iter().all(|name| text.contains(name)).then_some(())
    })?;

    let server = &mut cluster.nodes[0];
    let dumped = |log: &str| log.contains("][G] 'consul.raft.peers': 3.000") && log.contains("][S] 'consul.");
    // A dump has the samples of the last complete interval, which can have ended before the first request.
    wait_for("metrics in the log", || {
        server.get("/v1/agent/metrics")?["Samples"].get(0)?;
        server.signal(Signal::USR1).ok()?;
        dumped(&server.log()).then_some(())
    })?;
    ensure!(server.get("/v1/status/leader").is_some(), "the signal ended the agent");
    Ok(())
}
