//! Cluster peering between two datacenters, and with a peer that misbehaves.

mod mock;

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::free_ports,
};
use serde_json::{Value, json};

/// A started datacenter, and its plain gRPC port.
fn datacenter(servers: u8) -> Result<(Cluster, u16)> {
    let (mut cluster, ports) = (Cluster::new(servers, 0)?, free_ports(2)?);
    let settings =
        format!("bootstrap_expect = {servers} ports {{ grpc = {} grpc_tls = {} }}", ports[0], ports[1]);
    for node in &mut cluster.nodes {
        node.args = vec!["-hcl".into(), settings.clone()];
    }
    cluster.start()?;
    Ok((cluster, ports[0]))
}

fn agent(cluster: &Cluster) -> &Node {
    cluster.nodes.iter().find(|node| node.runs()).expect("a running agent")
}

fn send(cluster: &Cluster, method: &str, path: &str, body: &Value) -> Result<Value> {
    let answer = agent(cluster).call(method, path, &body.to_string());
    ensure!(answer.status == 200, "{method} {path}: {} {}", answer.status, answer.body);
    Ok(serde_json::from_str(&answer.body).unwrap_or_default())
}

fn generate_token(cluster: &Cluster, name: &str) -> Result<String> {
    let generate = || send(cluster, "POST", "/v1/peering/token", &json!({"PeerName": name})).ok();
    Ok(wait_for("a token", generate)?.0["PeeringToken"].as_str().context("no token")?.to_owned())
}

fn establish(cluster: &Cluster, token: &str) -> Result<Value> {
    send(cluster, "POST", "/v1/peering/establish", &json!({"PeerName": "east", "PeeringToken": token}))
}

fn register(cluster: &Cluster, service: &str, status: &str) -> Result<Value> {
    let body = json!({
        "Node": "host", "Address": "10.0.0.1", "Service": {"Service": service, "Port": 80},
        "Check": {"CheckID": service, "Name": service, "ServiceID": service, "Status": status},
    });
    Ok(wait_for("a registration", || send(cluster, "PUT", "/v1/catalog/register", &body).ok())?.0)
}

fn export(cluster: &Cluster, peer: &str) -> Result<Value> {
    let services = json!([{"Name": "*", "Consumers": [{"Peer": peer}]}]);
    send(
        cluster,
        "PUT",
        "/v1/config",
        &json!({"Kind": "exported-services", "Name": "default", "Services": services}),
    )
}

fn wait_state(cluster: &Cluster, peer: &str, state: &str) -> Result<()> {
    let path = format!("/v1/peering/{peer}");
    cluster
        .wait_everywhere(&format!("{peer} is {state}"), &path, |peering| peering["State"] == state)
        .map(drop)
}

/// Waits until the imported instances of a service have these statuses.
fn wait_imported(cluster: &Cluster, peer: &str, service: &str, statuses: &[&str]) -> Result<()> {
    let has_statuses = |rows: &Value| {
        rows.as_array().is_some_and(|rows| {
            rows.iter().map(|row| row["Checks"][0]["Status"].as_str()).eq(statuses.iter().map(|s| Some(*s)))
        })
    };
    let path = format!("/v1/health/service/{service}?peer={peer}");
    cluster.wait_everywhere(&format!("{path} is {statuses:?}"), &path, has_statuses).map(drop)
}

/// Sets a health check to `status` in each cluster, and waits until the peer has imported the change.
fn changes_arrive(east: &Cluster, west: &Cluster, status: &str) -> Result<()> {
    register(east, "web", status)?;
    register(west, "db", status)?;
    wait_imported(west, "east", "web", &[status])?;
    wait_imported(east, "west", "db", &[status])
}

#[test]
fn a_peering_survives_new_tokens_cas_and_leaders_and_is_deleted() -> Result<()> {
    let ((mut east, _), (mut west, _)) = (datacenter(3)?, datacenter(3)?);
    east.wait_formed(3)?;
    west.wait_formed(3)?;
    let token = generate_token(&east, "west")?;
    wait_state(&east, "west", "PENDING")?;
    ensure!(establish(&east, &token).is_err_and(|e| e.to_string().contains("within the same cluster")));
    establish(&west, &token)?;
    export(&east, "west")?;
    export(&west, "east")?;
    changes_arrive(&east, &west, "passing")?;
    wait_state(&east, "west", "ACTIVE")?;
    wait_state(&west, "east", "ACTIVE")?;
    wait_imported(&west, "east", "consul", &[])?;

    // A peering token cannot be used twice, and the attempt leaves the peering unchanged.
    let three =
        |peering: &Value| peering["PeerServerAddresses"].as_array().is_some_and(|list| list.len() == 3);
    west.wait_everywhere("three addresses", "/v1/peering/east", three)?;
    let index = |cluster: &Cluster| {
        agent(cluster).get("/v1/peering/east").map(|peering| peering["ModifyIndex"].clone())
    };
    let before = index(&west);
    ensure!(
        establish(&west, &token)
            .is_err_and(|e| e.to_string().contains("403 a new peering token must be generated"))
    );
    ensure!(before.is_some() && index(&west) == before);
    establish(&west, &generate_token(&east, "west")?)?;
    changes_arrive(&east, &west, "warning")?;

    // Rotate the acceptor's CA. The dialer must learn the new root in order to verify the acceptor's next leader.
    let ca = json!({"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}});
    send(&east, "PUT", "/v1/connect/ca/configuration", &ca)?;
    let two = |peering: &Value| peering["PeerCAPems"].as_array().is_some_and(|roots| roots.len() == 2);
    west.wait_everywhere("two roots", "/v1/peering/east", two)?;
    for cluster in [&mut east, &mut west] {
        let leader = cluster.leader()?;
        cluster.node_mut(&leader)?.kill();
    }
    changes_arrive(&east, &west, "critical")?;

    send(&west, "DELETE", "/v1/peering/east", &Value::Null)?;
    west.wait_everywhere("no peering", "/v1/peerings", |list| *list == json!([]))?;
    wait_state(&east, "west", "TERMINATED")?;
    for (cluster, peer, service) in [(&west, "east", "web"), (&east, "west", "db")] {
        wait_imported(cluster, peer, service, &[])?;
        let node = agent(cluster).get(&format!("/v1/catalog/node/host?peer={peer}"));
        ensure!(node == Some(Value::Null), "{node:?}");
        ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    }
    Ok(())
}
