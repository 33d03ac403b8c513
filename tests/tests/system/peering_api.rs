//! Cluster peering through the HTTP API, the CLI and DNS, with ACLs and through a client agent.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, query_dns, wait_for},
    process::{binary, call, clean_command, free_ports},
};
use serde_json::{Value, json};

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";
const READER: &str = "e0000000-0000-4000-8000-00000000000f";
const RESOURCE: &str = "/api/multicluster/v2/exportedservices/databases";

fn start(clients: u8) -> Result<Cluster> {
    let mut cluster = Cluster::new(1, clients)?;
    let grpc = free_ports(1)?[0];
    let server = format!(
        "bootstrap_expect = 1 ports {{ grpc_tls = {grpc} }} acl {{ tokens {{ initial_management = {MANAGEMENT:?} }} }}"
    );
    cluster.nodes[0].args.extend(["-hcl".into(), server]);
    let common = format!(
        "log_level = \"debug\"
         acl {{ enabled = true default_policy = \"deny\" tokens {{ agent = {MANAGEMENT:?} dns = {MANAGEMENT:?} }} }}"
    );
    cluster.nodes.iter_mut().for_each(|node| node.args.extend(["-hcl".into(), common.clone()]));
    cluster.start()?;
    Ok(cluster)
}

fn get(node: &Node, path: &str) -> Value {
    serde_json::from_str(&call(node.http(), "GET", path, "", MANAGEMENT).body).unwrap_or(Value::Null)
}

fn put(node: &Node, path: &str, body: &Value) -> Result<()> {
    let answer = call(node.http(), "PUT", path, &body.to_string(), MANAGEMENT);
    ensure!(answer.status == 200, "PUT {path}: {answer:?}");
    Ok(())
}

fn until(node: &Node, path: &str, good: impl Fn(&Value) -> bool) -> Result<()> {
    wait_for(path, || good(&get(node, path)).then_some(())).map(drop).with_context(|| get(node, path))
}

fn cli(node: &Node, line: &str) -> Result<String> {
    let mut command = clean_command(&binary()?);
    command.env("CONSUL_HTTP_ADDR", node.http().to_string()).env("CONSUL_HTTP_TOKEN", MANAGEMENT);
    let output = command.args(line.split(' ')).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?.trim_end().to_owned())
}

/// Waits until `name` resolves to exactly `address`, or to nothing if `address` is empty.
fn resolves(node: &Node, name: &str, address: &str) -> Result<()> {
    let found = || {
        let records = query_dns(node.dns(), name).ok()?;
        Some(records.iter().filter_map(|record| record.rsplit(' ').next()).collect::<Vec<_>>().join(","))
    };
    wait_for(name, || found().filter(|found| found == address))
        .map(drop)
        .with_context(|| format!("{:?}", found()))
}

#[test]
fn peerings_are_managed_and_imports_are_found() -> Result<()> {
    let (east, west) = (start(0)?, start(1)?);
    let (exporter, client) = (&east.nodes[0], &west.nodes[1]);
    for node in [exporter, client] {
        until(node, "/v1/health/service/consul", |rows| rows[0].is_object())?;
    }
    let web =
        json!({ "Name": "web", "Address": "10.0.0.1", "Port": 80, "Connect": { "SidecarService": {} } });
    put(exporter, "/v1/agent/service/register", &web)?;
    put(exporter, "/v1/agent/service/register", &json!({ "Name": "db", "Address": "10.0.0.2" }))?;
    put(
        exporter,
        "/v1/agent/service/register",
        &json!({ "Name": "gw", "Kind": "mesh-gateway", "Port": 8443 }),
    )?;
    cli(exporter, "services export -name web -consumer-peers west")?;

    let token = cli(exporter, "peering generate-token -name west -meta env=test")?;
    ensure!(get(exporter, "/v1/peering/west")["State"] == "PENDING");
    cli(client, &format!("peering establish -name east -peering-token {token}"))?;
    until(client, "/v1/peering/east", |p| {
        p["State"] == "ACTIVE" && p["StreamStatus"]["ImportedServices"] == json!(["web"])
    })?;
    let listed = cli(exporter, "peering list")?;
    ensure!(listed.split_whitespace().skip(7).eq(["west", "ACTIVE", "0", "1", "env=test"]), "{listed}");

    let checks = [permissions, imports, resources, sameness_groups, deletion];
    for check in checks {
        check(exporter, &west).with_context(|| format!("{}\n{}", east.logs(), west.logs()))?;
    }
    ensure!(!east.logs().contains(&token) && !west.logs().contains(&token));
    Ok(())
}

fn permissions(_exporter: &Node, west: &Cluster) -> Result<()> {
    let client = &west.nodes[1];
    put(client, "/v1/acl/policy", &json!({ "Name": "peers", "Rules": "peering = \"read\"" }))?;
    put(client, "/v1/acl/token", &json!({ "SecretID": READER, "Policies": [{ "Name": "peers" }] }))?;
    let body = r#"{"PeerName": "other"}"#;
    for (token, method, path, body, status) in [
        (READER, "GET", "/v1/peerings", "", 200),
        (READER, "GET", "/v1/peering/none", "", 404),
        ("", "GET", "/v1/peering/east", "", 403),
        (READER, "POST", "/v1/peering/token", body, 403),
        (READER, "POST", "/v1/peering/establish", r#"{"PeerName": "other", "PeeringToken": "x"}"#, 403),
        (READER, "DELETE", "/v1/peering/east", "", 403),
        (READER, "PUT", RESOURCE, r#"{"data": {"services": ["a"]}}"#, 403),
    ] {
        let answer = call(client.http(), method, path, body, token);
        ensure!(answer.status == status, "{method} {path}: {answer:?}");
    }
    until(client, "/v1/health/service/web?peer=east", |rows| rows[0].is_object())?;
    for path in ["/v1/health/service/web?peer=east", "/v1/imported-services", "/v1/internal/ui/services"] {
        let answer = call(client.http(), "GET", path, "", READER);
        ensure!(answer.body == "[]", "{path}: {answer:?}");
    }
    Ok(())
}

fn imports(_exporter: &Node, west: &Cluster) -> Result<()> {
    let client = &west.nodes[1];
    until(client, "/v1/health/connect/web?peer=east", |rows| rows[0].is_object())?;
    let sidecar = &get(client, "/v1/health/connect/web?peer=east")[0]["Service"];
    ensure!(sidecar["PeerName"] == "east" && sidecar["Proxy"].get("Config").is_none(), "{sidecar}");
    ensure!(sidecar["Connect"]["PeerMeta"]["Protocol"] == "tcp", "{sidecar}");
    ensure!(cli(client, "services imported-services")? == "Service  Source Peer\nweb      east");
    let nodes = get(client, "/v1/internal/ui/nodes?filter=Node==server1");
    ensure!(nodes[0].get("PeerName").is_none() && nodes[1]["PeerName"] == "east", "{nodes}");

    let virtual_ip =
        sidecar["TaggedAddresses"]["consul-virtual"]["Address"].as_str().context("no virtual IP")?;
    resolves(client, "web.virtual.east.consul", virtual_ip)?;
    resolves(client, "web.service.east.peer.consul", "10.0.0.1")?;
    resolves(client, "server1.node.east.peer.consul", "127.0.0.1")?;
    resolves(client, "web.service.consul", "")
}

/// Checks that exporting services through the resource API leaves the existing exports unchanged.
fn resources(exporter: &Node, west: &Cluster) -> Result<()> {
    let client = &west.nodes[1];
    let before = get(exporter, "/v1/exported-services");
    let data = json!({ "services": ["db", "web"], "consumers": [{ "peer": "west" }] });
    put(exporter, RESOURCE, &json!({ "data": data }))?;
    ensure!(get(exporter, RESOURCE)["data"] == data);
    resolves(client, "db.service.east.peer.consul", "10.0.0.2")?;
    for (query, status) in [("?version=0", 409), ("", 204)] {
        let answer = call(exporter.http(), "DELETE", &format!("{RESOURCE}{query}"), "", MANAGEMENT);
        ensure!(answer.status == status, "{answer:?}");
    }
    ensure!(get(exporter, "/v1/exported-services") == before);
    resolves(client, "db.service.east.peer.consul", "")
}

/// Checks sameness groups in DNS on the server, which answers from its cache, and on the client agent, which uses RPC.
fn sameness_groups(exporter: &Node, west: &Cluster) -> Result<()> {
    let client = &west.nodes[1];
    let everywhere = |name, address| west.nodes.iter().try_for_each(|node| resolves(node, name, address));
    everywhere("web.service.consul", "")?;
    let group = json!({
        "Kind": "sameness-group", "Name": "all", "DefaultForFailover": true, "IncludeLocal": true, "Members": [{ "Peer": "east" }],
    });
    put(client, "/v1/config", &group)?;
    ensure!(get(client, "/v1/health/service/web?sameness-group=all")[0]["Service"]["PeerName"] == "east");
    everywhere("web.service.all.sg.consul", "10.0.0.1")?;
    everywhere("web.service.consul", "10.0.0.1")?;
    put(client, "/v1/agent/service/register", &json!({ "Name": "web", "Address": "10.1.0.1" }))?;
    everywhere("web.service.consul", "10.1.0.1")?;
    put(client, "/v1/agent/service/maintenance/web?enable=true", &Value::Null)?;
    everywhere("web.service.consul", "10.0.0.1")?;
    put(exporter, "/v1/agent/service/maintenance/web?enable=true", &Value::Null)?;
    everywhere("web.service.east.peer.consul", "")?;
    everywhere("web.service.consul", "")
}

fn deletion(exporter: &Node, west: &Cluster) -> Result<()> {
    let client = &west.nodes[1];
    let head = call(client.http(), "GET", "/v1/peerings", "", MANAGEMENT).head.to_lowercase();
    let index = head.lines().find_map(|line| line.strip_prefix("x-consul-index: ")).context("no index")?;
    let changed = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| get(client, &format!("/v1/peerings?index={index}&wait=12s")));
        cli(exporter, "peering delete -name west")?;
        waiting.join().ok().context("panicked")
    })?;
    ensure!(changed[0]["State"] == "TERMINATED", "{changed}");
    cli(client, "peering delete -name east")?;
    for (node, path) in
        [(exporter, "/v1/peerings"), (client, "/v1/peerings"), (client, "/v1/imported-services")]
    {
        until(node, path, |rows| *rows == json!([]))?;
    }
    Ok(())
}
