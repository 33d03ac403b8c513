//! Peers and sameness groups in discovery chains, intentions and `connect explain`, between two peered clusters.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::{binary, call, clean_command, free_ports},
};
use serde_json::{Value, json};

fn start() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    let grpc = free_ports(1)?[0];
    let config =
        format!("bootstrap_expect = 1 ports {{ grpc_tls = {grpc} }} default_intention_policy = \"deny\"");
    cluster.nodes[0].args.extend(["-hcl".into(), config]);
    cluster.start()?;
    Ok(cluster)
}

fn get(node: &Node, path: &str) -> Value {
    serde_json::from_str(&call(node.http(), "GET", path, "", "").body).unwrap_or(Value::Null)
}

fn send(node: &Node, method: &str, path: &str, body: &Value) -> Result<Value> {
    let answer = call(node.http(), method, path, &body.to_string(), "");
    ensure!(answer.status == 200, "{method} {path}: {answer:?}");
    Ok(serde_json::from_str(&answer.body).unwrap_or(Value::Null))
}

/// The exit status and output of a command.
fn cli(node: &Node, line: &str) -> Result<(Option<i32>, String)> {
    let mut command = clean_command(&binary()?);
    let output = command.env("CONSUL_HTTP_ADDR", node.http().to_string()).args(line.split(' ')).output()?;
    Ok((output.status.code(), String::from_utf8([output.stdout, output.stderr].concat())?))
}

fn prints(node: &Node, line: &str, status: i32, expected: &str) -> Result<()> {
    let matches = |(code, text): &(Option<i32>, String)| *code == Some(status) && text.contains(expected);
    wait_for(line, || cli(node, line).ok().filter(matches))
        .map(drop)
        .with_context(|| format!("{expected}: {:?}", cli(node, line)))
}

fn trust_domain(node: &Node) -> Result<String> {
    let known = || get(node, "/v1/connect/ca/roots")["TrustDomain"].as_str().map(str::to_owned);
    Ok(wait_for("the CA", || known().filter(|domain| !domain.is_empty()))?.0)
}

#[test]
fn a_group_decides_about_failover_exports_and_intentions() -> Result<()> {
    let clusters = [start()?, start()?];
    let (east, west) = (&clusters[0].nodes[0], &clusters[1].nodes[0]);
    let domains = [trust_domain(east)?, trust_domain(west)?];
    let register = |node, service: Value| send(node, "PUT", "/v1/agent/service/register", &service);
    register(east, json!({ "Name": "api", "Port": 80, "Connect": { "Native": true } }))?;
    let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": 9191 }]);
    let proxy = json!({ "DestinationServiceName": "web", "Upstreams": upstreams });
    register(west, json!({ "Name": "web-proxy", "Kind": "connect-proxy", "Port": 81, "Proxy": proxy }))?;
    for (node, peer) in [(east, "west"), (west, "east")] {
        let members = json!([{ "Peer": peer }]);
        let group = json!({ "Kind": "sameness-group", "Name": "all", "DefaultForFailover": true, "Members": members });
        send(node, "PUT", "/v1/config", &group)?;
    }
    prints(west, "connect explain web api", 2, "has no peering named east")?;

    let (token, _) =
        wait_for("a token", || send(east, "POST", "/v1/peering/token", &json!({ "PeerName": "west" })).ok())?;
    let request = json!({ "PeerName": "east", "PeeringToken": token["PeeringToken"] });
    send(west, "POST", "/v1/peering/establish", &request)?;
    prints(west, "connect explain web api", 2, "api is not imported")?;
    prints(east, "connect explain peer:west/web api", 2, "api is not exported to peer west")?;
    let services = json!([{ "Name": "api", "Consumers": [{ "SamenessGroup": "all" }] }]);
    send(east, "PUT", "/v1/config", &json!({ "Kind": "exported-services", "Services": services }))?;
    prints(west, "connect explain web api", 2, "east has no mesh gateway")?;
    register(east, json!({ "Name": "gw", "Kind": "mesh-gateway", "Address": "127.0.0.1", "Port": 8443 }))?;
    prints(west, "connect explain web api", 0, "peer:east/api takes over")?;

    let away = json!({ "Kind": "service-resolver", "Name": "api", "Redirect": { "SamenessGroup": "all" } });
    let refused =
        send(east, "PUT", "/v1/config", &away).err().context("an exported service was redirected")?;
    ensure!(refused.to_string().contains("cross-peer resolver redirect"), "{refused}");

    intentions(east, &domains)?;
    legacy_ids(east)
}

fn intentions(east: &Node, [own, peer]: &[String; 2]) -> Result<()> {
    let authorized = || -> Result<Vec<Value>> {
        let callers = [own.clone(), peer.clone(), format!("{peer}/ap/other"), "unknown.consul".to_owned()];
        let decide = |caller: &String| {
            let uri = format!("spiffe://{caller}/ns/default/dc/dc1/svc/web");
            let request = json!({ "Target": "api", "ClientCertURI": uri });
            Ok(send(east, "POST", "/v1/agent/connect/authorize", &request)?["Authorized"].clone())
        };
        callers.iter().map(decide).collect()
    };
    prints(east, "intention create web api", 0, "Created")?;
    ensure!(authorized()? == [true, false, false, false]);
    prints(east, "intention delete web api", 0, "deleted")?;
    prints(east, "intention create sameness-group:all/web api", 0, "Created")?;
    prints(east, "connect explain peer:west/web api", 0, "peer:west/web => api (precedence 9) allows it")?;
    ensure!(authorized()? == [false, true, false, false]);
    ensure!(get(east, "/v1/connect/intentions")[0]["SourceSamenessGroup"] == "all");
    prints(east, "intention check peer:west/web api", 0, "Allowed")?;
    prints(east, "intention create -deny peer:west/web api", 0, "Created")?;
    ensure!(authorized()? == [false; 4]);
    prints(east, "intention delete peer:west/web api", 0, "deleted")?;
    prints(east, "intention match api", 0, "peer:west/web => api (allow)")?;
    prints(east, "config delete -kind sameness-group -name all", 1, "refers to it")
}

/// Checks that an intention can be read, updated and deleted by its ID alone, without a namespace, as Terraform does.
fn legacy_ids(node: &Node) -> Result<()> {
    send(node, "PUT", "/v1/namespace", &json!({ "Name": "shop" }))?;
    let mut intention = json!({ "SourceNS": "default", "SourceName": "web", "DestinationNS": "shop",
        "DestinationName": "cart", "Action": "allow" });
    let created = send(node, "POST", "/v1/connect/intentions", &intention)?;
    let path = format!("/v1/connect/intentions/{}", created["ID"].as_str().context("no ID")?);
    intention["Action"] = "deny".into();
    send(node, "PUT", &path, &intention)?;
    let stored = get(node, &path);
    ensure!(
        ["SourceNS", "DestinationNS", "Action"].iter().all(|&key| stored[key] == intention[key]),
        "{stored}"
    );
    send(node, "DELETE", &path, &Value::Null)?;
    ensure!(call(node.http(), "GET", &path, "", "").status == 404);
    Ok(())
}
