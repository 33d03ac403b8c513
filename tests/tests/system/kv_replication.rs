//! Prefix replication in a namespace, between two datacenters with ACLs and TLS.

use crate::secured::{
    self, MANAGEMENT, PROMETHEUS, ask, column, configure, delete, get, metric, put, refused, run, text,
};
use anyhow::{Result, ensure};
use harness::cluster::{Cluster, Node, wait_for};
use serde_json::json;

const REPLICATION: &str = "e0000000-0000-4000-8000-00000000000d";
const RULES: &str = r#"acl = "write" operator = "write" namespace_prefix "" { acl = "write" key_prefix "shared/" { policy = "read" } }"#;
const PREFIX: &str = "/v1/kv-replication/prefix/shared/?ns=team";
const KEYS: &str = "/v1/kv/shared/?recurse&ns=team";

/// The primary's server and the secondary's, and the ID of the replication token's policy.
fn federation() -> Result<(Cluster, String)> {
    let mut cluster = Cluster::new(2, 0)?;
    let join = cluster.nodes[0].wan();
    for (name, dc, tokens) in [
        ("server1", "dc1", format!("initial_management = {MANAGEMENT:?}")),
        ("server2", "dc2", format!("replication = {REPLICATION:?}")),
    ] {
        cluster.verify(name, dc)?;
        let node = cluster.node_mut(name)?;
        node.args.extend([
            format!("-datacenter={dc}"),
            format!("-serf-wan-port={}", join.port()),
            format!("-retry-join-wan={join}"),
        ]);
        let acl = format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ {tokens} }} }}");
        configure(node, &format!("bootstrap_expect = 1 primary_datacenter = \"dc1\" {acl} {PROMETHEUS}"));
    }
    cluster.nodes[0].start()?;
    let primary = &cluster.nodes[0];
    secured::wait_ready(primary)?;
    put(primary, "/v1/namespace", &json!({ "Name": "team" }))?;
    let policy = put(primary, "/v1/acl/policy", &json!({ "Name": "replication", "Rules": RULES }))?;
    put(
        primary,
        "/v1/acl/token",
        &json!({ "SecretID": REPLICATION, "Policies": [{ "Name": "replication" }] }),
    )?;
    cluster.start()?;
    wait_for("the namespace", || put(&cluster.nodes[1], "/v1/kv/shared/local?ns=team", &json!(0)).ok())?;
    Ok((cluster, text(&policy["ID"])))
}

fn converge(primary: &Node, secondary: &Node) -> Result<()> {
    let contents = |node| {
        get(node, KEYS).ok().map(|rows| ["/Key", "/Value", "/Flags"].map(|field| column(&rows, field)))
    };
    wait_for("equal keys", || contents(primary).filter(|rows| contents(secondary).as_ref() == Some(rows)))
        .map(drop)
}

fn wait_failing(secondary: &Node) -> Result<()> {
    wait_for("a failure", || metric(secondary, "leader_replication_kv_status").filter(|status| *status < 1.0))
        .map(drop)
}

#[test]
fn a_replica_is_read_only_and_outlasts_the_primary_and_a_lost_permission() -> Result<()> {
    let (mut cluster, policy) = federation()?;
    let (primary, secondary) = (&cluster.nodes[0], &cluster.nodes[1]);
    let session = text(&put(primary, "/v1/session/create?ns=team", &json!({}))?["ID"]);
    put(primary, &format!("/v1/kv/shared/a-lock?ns=team&flags=3&acquire={session}"), &json!(1))?;
    // Write more data than fits in one log entry.
    for n in 0..4 {
        ask(primary, "PUT", &format!("/v1/kv/shared/large/{n}?ns=team"), &"x".repeat(400_000), MANAGEMENT)?;
    }
    refused(primary, ("PUT", PREFIX, ""), MANAGEMENT, 400, "this is the primary")?;
    refused(secondary, ("PUT", PREFIX, ""), REPLICATION, 403, "key:write")?;
    refused(secondary, ("PUT", &format!("{PREFIX}&overwrite=false"), ""), MANAGEMENT, 400, "shared/local")?;
    run(secondary, MANAGEMENT, &["kv", "replication", "enable", "-namespace=team", "-overwrite", "shared/"])?;
    converge(primary, secondary)?;
    ensure!(get(secondary, KEYS)?[0]["Session"].is_null());

    let txn =
        json!([{ "KV": { "Verb": "delete", "Key": "shared/a-lock", "Namespace": "team" } }]).to_string();
    for request in [
        ("PUT", "/v1/kv/shared/new?ns=team", ""),
        ("DELETE", "/v1/kv/?recurse&ns=team", ""),
        ("PUT", "/v1/txn", &txn),
    ] {
        refused(secondary, request, MANAGEMENT, 400, "read-only replica")?;
    }
    put(secondary, "/v1/kv/shared/in-another-namespace", &json!(1))?;
    delete(primary, "/v1/kv/shared/large/?recurse&ns=team")?;
    put(primary, "/v1/kv/shared/b?ns=team", &json!(2))?;
    converge(primary, secondary)?;

    let replica = get(secondary, KEYS)?;
    let set_rules = |rules: &str| {
        put(primary, &format!("/v1/acl/policy/{policy}"), &json!({ "Name": "replication", "Rules": rules }))
    };
    set_rules(&RULES.replace("shared/", "shared/b"))?;
    wait_failing(secondary)?;
    ensure!(
        get(secondary, KEYS)? == replica
            && get(secondary, "/v1/operator/federation")?.to_string().contains("lacks key:read")
    );
    set_rules(RULES)?;

    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes[1].start()?;
    wait_failing(&cluster.nodes[1])?;
    ensure!(
        get(&cluster.nodes[1], KEYS)? == replica
            && metric(&cluster.nodes[1], "leader_replication_kv_lag") > Some(1.0)
    );
    cluster.start()?;
    let (primary, secondary) = (&cluster.nodes[0], &cluster.nodes[1]);
    secured::wait_ready(primary)?;
    delete(primary, "/v1/kv/shared/b?ns=team")?;
    converge(primary, secondary)?;

    run(secondary, MANAGEMENT, &["kv", "replication", "disable", "-namespace=team", "shared/"])?;
    put(secondary, "/v1/kv/shared/a-lock?ns=team", &json!(5)).map(drop)
}
