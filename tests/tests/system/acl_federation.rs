//! ACLs across two datacenters: the secondary enforces the primary's ACLs, even while the primary is unreachable.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::{HttpResponse, call},
};
use serde_json::{Value, json};

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";

/// `server1` is dc1, the primary; `server2` and `client1` are dc2.
fn federation() -> Result<Cluster> {
    let mut cluster = Cluster::new(2, 1)?;
    let entry = cluster.nodes[0].wan().to_string();
    for (node, dc) in cluster.nodes.iter_mut().zip(["dc1", "dc2", "dc2"]) {
        let own = if dc == "dc1" { "initial_management" } else { "replication" };
        let settings = format!(
            "primary_datacenter = \"dc1\"\n\
             acl {{ enabled = true default_policy = \"deny\" token_ttl = \"1s\" policy_ttl = \"1s\" \
             tokens {{ agent = {MANAGEMENT:?} {own} = {MANAGEMENT:?} }} }}"
        );
        let mut args = vec!["-datacenter".to_owned(), dc.to_owned(), "-hcl".to_owned(), settings];
        if node.name.starts_with("server") {
            args.extend(["-bootstrap-expect", "1", "-serf-wan-port"].map(String::from));
            args.push(node.wan().port().to_string());
            if dc == "dc2" {
                args.extend(["-retry-join-wan".into(), entry.clone()]);
            }
        }
        node.args = args;
    }
    cluster.start()?;
    Ok(cluster)
}

fn ask(node: &Node, method: &str, path: &str, body: &str, token: &str) -> HttpResponse {
    call(node.http(), method, path, body, token)
}

fn manage(node: &Node, method: &str, path: &str, body: &Value) -> Result<Value> {
    let answer = ask(node, method, path, &body.to_string(), MANAGEMENT);
    ensure!(answer.status == 200, "{method} {path}: {} {}", answer.status, answer.body);
    Ok(serde_json::from_str(&answer.body).unwrap_or(Value::Null))
}

fn secret(token: &Value) -> Result<(String, String)> {
    let text = |key: &str| token[key].as_str().map(str::to_owned).with_context(|| token.to_string());
    Ok((text("AccessorID")?, text("SecretID")?))
}

/// Waits until a request with `token` returns `status`.
fn wait_for_status(node: &Node, token: &str, status: u16) -> Result<()> {
    let what = format!("{status} from {}", node.name);
    wait_for(&what, || (ask(node, "GET", "/v1/kv/shared", "", token).status == status).then_some(()))
        .map(drop)
}

#[test]
fn a_secondary_enforces_the_primarys_acls() -> Result<()> {
    let mut cluster = federation()?;
    let (primary, server, client) =
        (cluster.node("server1")?, cluster.node("server2")?, cluster.node("client1")?);
    let put = |node: &Node| (ask(node, "PUT", "/v1/kv/shared", "x", MANAGEMENT).status == 200).then_some(());
    for node in [primary, server, client] {
        wait_for("a write", || put(node)).with_context(|| cluster.logs())?;
    }
    let rules = json!({"Name": "reader", "Rules": "key_prefix \"\" { policy = \"read\" }"});
    // A write through the secondary is forwarded to the primary.
    manage(client, "PUT", "/v1/acl/policy", &rules)?;
    let links = json!({"Policies": [{"Name": "reader"}]});
    let (accessor, global) = secret(&manage(primary, "PUT", "/v1/acl/token", &links)?)?;
    for node in [primary, server, client] {
        wait_for_status(node, &global, 200).with_context(|| cluster.logs())?;
        ensure!(
            ask(node, "PUT", "/v1/kv/shared", "y", &global).status == 403,
            "{} lets a reader write",
            node.name
        );
    }
    let state = || {
        let text = ask(server, "GET", "/v1/acl/replication", "", MANAGEMENT).body;
        let state: Value = serde_json::from_str(&text).ok()?;
        (state["Enabled"] == true && state["Running"] == true && state["SourceDatacenter"] == "dc1")
            .then_some(())
    };
    wait_for("a replication that runs", state)?;

    // A local token is valid in the datacenter that created it.
    let links = json!({"Policies": [{"Name": "reader"}], "Local": true});
    let made = || {
        let answer = ask(server, "PUT", "/v1/acl/token", &links.to_string(), MANAGEMENT);
        (answer.status == 200).then(|| serde_json::from_str::<Value>(&answer.body).ok()).flatten()
    };
    let (_, local) = secret(&wait_for("a local token", made)?.0)?;
    wait_for_status(server, &local, 200)?;
    wait_for_status(client, &local, 200)?;
    ensure!(ask(primary, "GET", "/v1/kv/shared", "", &local).status == 403, "a local token counts elsewhere");

    // In another datacenter, a local token is treated as anonymous, which lets a proxy discover its upstreams there.
    let remote =
        |node: &Node, key: &str| ask(node, "GET", &format!("/v1/kv/{key}?dc=dc1"), "", &local).status;
    manage(primary, "PUT", "/v1/kv/public", &json!(1))?;
    let rules = json!({"Name": "public", "Rules": "key \"public\" { policy = \"read\" }"});
    manage(primary, "PUT", "/v1/acl/policy", &rules)?;
    let anonymous = "/v1/acl/token/00000000-0000-0000-0000-000000000002";
    manage(primary, "PUT", anonymous, &json!({"Policies": [{"Name": "public"}]}))?;
    for node in [server, client] {
        assert_eq!([remote(node, "public"), remote(node, "shared")], [200, 403]);
    }

    // A token deleted in the primary becomes invalid in the secondary too.
    let (_, other) =
        secret(&manage(primary, "PUT", "/v1/acl/token", &json!({"Policies": [{"Name": "reader"}]}))?)?;
    wait_for_status(server, &other, 200)?;
    ensure!(ask(primary, "DELETE", &format!("/v1/acl/token/{accessor}"), "", MANAGEMENT).status == 200);
    wait_for_status(server, &global, 403)?;
    wait_for_status(client, &global, 403)?;

    // Without the primary, the secondary uses its replicated ACLs.
    cluster.node_mut("server1")?.kill();
    let (server, client) = (cluster.node("server2")?, cluster.node("client1")?);
    for node in [server, client] {
        wait_for_status(node, &other, 200)?;
        wait_for_status(node, &local, 200)?;
        wait_for_status(node, &global, 403)?;
        wait_for_status(node, "", 403)?;
    }
    Ok(())
}
