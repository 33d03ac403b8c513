//! ACLs from the first start on: readiness, restores, `auto_encrypt` and a new secondary datacenter.

use crate::secured::{MANAGEMENT, ask, configure, put};
use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::{binary, call, clean_command},
};
use serde_json::json;

const OTHER: &str = "e0000000-0000-4000-8000-00000000000f";

fn enable_acls(node: &mut Node, slot: &str, token: &str) {
    configure(
        node,
        &format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ {slot} = {token:?} }} }}"),
    );
}

fn wait_for_leader(node: &Node) -> Result<()> {
    wait_for("a leader", || node.get("/v1/status/leader").filter(|leader| leader != ""))
        .map(drop)
        .with_context(|| node.log())
}

/// Checks, without retrying, that ACLs are ready for use, as a provisioning script would assume.
fn check_initialized(node: &Node) -> Result<()> {
    ensure!(ask(node, "GET", "/v1/connect/ca/roots?stale", "", MANAGEMENT)?["Roots"][0]["Active"] == true);
    put(node, "/v1/session/create", &json!({}))?;
    let event = put(node, "/v1/event/fire/deploy", &json!({}))?;
    let events = ask(node, "GET", "/v1/event/list", "", MANAGEMENT)?;
    ensure!(events.as_array().is_some_and(|all| all.iter().any(|e| e["ID"] == event["ID"])), "{events}");
    for body in ["", r#"{"BootstrapSecret": "not a UUID"}"#] {
        let answer = node.call("PUT", "/v1/acl/bootstrap", body);
        ensure!(answer.status == 403, "{answer:?}");
    }
    Ok(())
}

#[test]
fn every_server_is_initialized_when_it_reports_a_leader() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    cluster.nodes.iter_mut().for_each(|node| enable_acls(node, "initial_management", MANAGEMENT));
    cluster.start()?;
    std::thread::scope(|scope| {
        let check = |node| scope.spawn(move || wait_for_leader(node).and_then(|()| check_initialized(node)));
        let threads: Vec<_> = cluster.nodes.iter().map(check).collect();
        threads.into_iter().try_for_each(|thread| thread.join().ok().context("panicked")?)
    })?;
    ensure!(
        cluster.nodes.iter().all(|node| !node.log().contains("state is not initialized")),
        "{}",
        cluster.logs()
    );
    Ok(())
}

#[test]
fn a_snapshot_without_acls_and_ca_is_initialized_when_restored() -> Result<()> {
    let (mut old, mut new) = (Cluster::new(1, 0)?, Cluster::new(1, 0)?);
    configure(&mut old.nodes[0], "connect { enabled = false }");
    enable_acls(&mut new.nodes[0], "initial_management", MANAGEMENT);
    let file = old.dir().join("backup.snap");
    for (cluster, verb) in [(&mut old, "save"), (&mut new, "restore")] {
        configure(&mut cluster.nodes[0], "bootstrap_expect = 1");
        cluster.start()?;
        wait_for_leader(&cluster.nodes[0])?;
        let address = cluster.nodes[0].http().to_string();
        let args = ["snapshot", verb, "-http-addr", &address, "-token", MANAGEMENT];
        let output = clean_command(&binary()?).args(args).arg(&file).output()?;
        ensure!(output.status.success(), "{output:?}");
    }
    check_initialized(&new.nodes[0])
}

#[test]
fn auto_encrypt_needs_an_agent_token_for_the_own_node() -> Result<()> {
    let mut cluster = Cluster::new(1, 2)?;
    cluster.verify("server1", "dc1")?;
    configure(&mut cluster.nodes[0], "bootstrap_expect = 1 auto_encrypt { allow_tls = true }");
    enable_acls(&mut cluster.nodes[0], "initial_management", MANAGEMENT);
    let ca = cluster.dir().join("consul-agent-ca.pem");
    for client in &mut cluster.nodes[1..] {
        enable_acls(client, "agent", OTHER);
        configure(client, "auto_encrypt { tls = true }");
        configure(
            client,
            &format!(
                "tls {{ defaults {{ ca_file = {ca:?} verify_outgoing = true verify_incoming = true }} }}"
            ),
        );
    }
    cluster.nodes[0].start()?;
    wait_for_leader(&cluster.nodes[0])?;
    let token = json!({"SecretID": OTHER, "NodeIdentities": [{"NodeName": "client1", "Datacenter": "dc1"}]});
    put(&cluster.nodes[0], "/v1/acl/token", &token)?;
    cluster.start()?;
    wait_for_leader(&cluster.nodes[1])?;
    wait_for("a refusal", || cluster.nodes[2].log().contains("lacks permission 'node:write'").then_some(()))?;
    ensure!(!cluster.nodes[2].log().contains("received a certificate"));
    Ok(())
}

#[test]
fn a_secondary_gets_its_replication_token_over_the_api() -> Result<()> {
    let mut cluster = Cluster::new(2, 0)?;
    let entry = cluster.nodes[0].wan();
    for (node, dc) in cluster.nodes.iter_mut().zip(["dc1", "dc2"]) {
        enable_acls(node, "initial_management", if dc == "dc1" { MANAGEMENT } else { "" });
        configure(node, &format!("bootstrap_expect = 1 datacenter = {dc:?} primary_datacenter = \"dc1\""));
        configure(node, &format!("ports {{ serf_wan = {} }}", entry.port()));
    }
    configure(&mut cluster.nodes[1], &format!("retry_join_wan = [\"{entry}\"] retry_interval_wan = \"1s\""));
    // The secondary reports its leader while the primary is down.
    cluster.nodes[1].start()?;
    wait_for_leader(&cluster.nodes[1])?;
    let refused = cluster.nodes[1].call("PUT", "/v1/acl/bootstrap", "");
    ensure!(refused.status == 500 && refused.body.contains("primary datacenter"), "{refused:?}");

    cluster.start()?;
    let secondary = &cluster.nodes[1];
    wait_for("the primary's token", || put(secondary, "/v1/kv/a", &json!(1)).ok())?;
    let token = ask(secondary, "GET", "/v1/acl/token/self", "", MANAGEMENT)?;
    ensure!(call(secondary.http(), "GET", "/v1/kv/a", "", OTHER).status == 403);
    put(secondary, "/v1/agent/token/replication", &json!({"Token": MANAGEMENT}))?;
    let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().context("no accessor")?);
    wait_for("replication", || ask(secondary, "GET", &path, "", MANAGEMENT).ok()).map(drop)
}

#[test]
fn operator_reports_count_everything_and_need_operator_read() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    configure(&mut cluster.nodes[0], "bootstrap_expect = 1");
    enable_acls(&mut cluster.nodes[0], "initial_management", MANAGEMENT);
    cluster.start()?;
    let node = &cluster.nodes[0];
    wait_for_leader(node)?;
    put(node, "/v1/acl/policy", &json!({"Name": "report", "Rules": "operator = \"read\""}))?;
    put(node, "/v1/acl/token", &json!({"SecretID": OTHER, "Policies": [{"Name": "report"}]}))?;
    put(node, "/v1/namespace", &json!({"Name": "team"}))?;
    for namespace in ["default", "team"] {
        let service = json!({"Service": "api", "Namespace": namespace});
        put(
            node,
            "/v1/catalog/register",
            &json!({"Node": "host", "Address": "127.0.0.9", "Service": service}),
        )?;
    }
    for (path, field) in [
        ("/v1/operator/usage", "/Usage/dc1/BillableServiceInstances"),
        ("/v1/operator/usage", "/Usage/dc1/Nodes"),
        ("/v1/internal/ui/catalog-overview", "/Nodes/0/Total"),
    ] {
        let report = ask(node, "GET", path, "", OTHER)?;
        ensure!(report.pointer(field) == Some(&json!(2)), "{field} of {report}");
        ensure!(node.call("GET", path, "").status == 403);
    }
    Ok(())
}

#[test]
fn a_token_for_files_that_is_set_later_registers_their_services() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    let node = &mut cluster.nodes[0];
    node.args = vec!["-bootstrap-expect=1".into()];
    enable_acls(node, "initial_management", MANAGEMENT);
    configure(node, r#"service { name = "web.v1" check { ttl = "1m" } }"#);
    cluster.start()?;
    let node = &cluster.nodes[0];
    wait_for_leader(node)?;
    wait_for("the refusal", || node.log().contains("Service registration blocked by ACLs").then_some(()))?;
    ensure!(node.log().contains("Service name will not be discoverable via DNS"));
    put(node, "/v1/agent/token/config_file_service_registration", &json!({ "Token": MANAGEMENT }))?;
    let checks = || ask(node, "GET", "/v1/health/checks/web.v1", "", MANAGEMENT).ok();
    wait_for("the service and its check", || checks().filter(|all| all[0]["CheckID"] == "service:web.v1"))
        .map(drop)
}

#[test]
fn an_alias_check_reads_with_its_registration_token_and_fails_without_access() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect=1".into()];
    enable_acls(&mut cluster.nodes[0], "initial_management", MANAGEMENT);
    cluster.start()?;
    let node = &cluster.nodes[0];
    wait_for_leader(node)?;
    let failing = json!({ "Name": "disk", "Status": "warning" });
    put(node, "/v1/catalog/register", &json!({ "Node": "far", "Address": "192.0.2.1", "Check": failing }))?;
    let identity = json!([{ "NodeName": node.name, "Datacenter": "dc1" }]);
    put(node, "/v1/acl/token", &json!({ "SecretID": OTHER, "NodeIdentities": identity }))?;
    for (name, token, wanted) in [("seen", MANAGEMENT, "warning"), ("hidden", OTHER, "critical")] {
        let check = json!({ "Name": name, "AliasNode": "far" }).to_string();
        ask(node, "PUT", "/v1/agent/check/register", &check, token)?;
        let state = || Some(ask(node, "GET", "/v1/agent/checks", "", MANAGEMENT).ok()?[name].take());
        wait_for("a result", || state().filter(|check| check["Output"] != ""))?;
        assert_eq!(state().unwrap_or_default()["Status"], wanted, "{name}");
    }
    Ok(())
}
