//! Voters, standbys and failover with five servers in three redundancy zones, one of them a read replica.

use anyhow::{Context, Result, ensure};
use harness::cluster::{Cluster, Node, wait_for};
use serde_json::Value;
use std::collections::BTreeMap;

const STATE: &str = "/v1/operator/autopilot/state";
const ZONES: &str = r#"autopilot { redundancy_zone_tag = "zone" server_stabilization_time = "1s" }"#;

/// Each server's `Status` and `NodeType` in the autopilot state.
fn parts(node: &Node) -> Option<BTreeMap<String, (String, String)>> {
    parts_in(&node.get(STATE)?)
}

fn parts_in(state: &Value) -> Option<BTreeMap<String, (String, String)>> {
    let text = |v: &Value| v.as_str().unwrap_or_default().to_owned();
    let servers = state["Servers"].as_object()?.values();
    Some(servers.map(|s| (text(&s["Name"]), (text(&s["Status"]), text(&s["NodeType"])))).collect())
}

fn part(node: &Node, of: &str) -> Option<(String, String)> {
    parts(node)?.remove(of)
}

fn is(of: &Option<(String, String)>, status: &str, kind: &str) -> bool {
    of.as_ref().is_some_and(|(s, k)| s == status && k == kind)
}

fn write(cluster: &Cluster, through: &str, key: &str) -> Result<()> {
    let node = cluster.node(through)?;
    let put = || (node.call("PUT", &format!("/v1/kv/{key}"), "x").body.trim() == "true").then_some(());
    wait_for("a write", put).map(|_done| ())
}

#[test]
fn a_zone_has_one_vote_and_a_read_replica_none() -> Result<()> {
    let mut cluster = Cluster::new(3, 2)?;
    let zones = [("server1", "a"), ("server2", "b"), ("server3", "c"), ("client1", "c"), ("client2", "a")];
    for (name, zone) in zones {
        let node = cluster.node_mut(name)?;
        // `-server` also turns the example cluster's client agents into servers.
        node.args =
            ["-server", "-hcl", ZONES, "-node-meta", &format!("zone:{zone}")].map(str::to_owned).into();
    }
    cluster.node_mut("client2")?.args.push("-read-replica".to_owned());
    // Start the first three servers alone, so that they form the datacenter regardless of timing.
    for name in ["server1", "server2", "server3"] {
        cluster.node_mut(name)?.start()?;
    }
    cluster.wait_formed(3)?;
    cluster.start()?;
    cluster.wait_formed(5)?;

    // Read the autopilot state through the read replica. Check all conditions on a single response, because server health fluctuates.
    let replica = cluster.node("client2")?;
    let settled = || {
        let state = replica.get(STATE)?;
        let (parts, zone) = (parts_in(&state)?, &state["RedundancyZones"]["c"]);
        let voters = parts.values().filter(|(_, kind)| kind == "zone-voter").count();
        let count = |list: &Value| list.as_array().map(Vec::len);
        let ready = is(&parts.get("client2").cloned(), "non-voter", "read-replica")
            && (voters, parts.len(), count(&state["ReadReplicas"])) == (3, 5, Some(1))
            && (count(&zone["Servers"]), count(&zone["Voters"])) == (Some(2), Some(1))
            && zone["FailureTolerance"] == 1
            && state["FailureTolerance"] == 1
            && state["OptimisticFailureTolerance"] == 2;
        // Accept either server of the zone as the voter. Autopilot promotes the standby if the first server stalls long enough to be marked
        // failed.
        let mut orders = [["server3", "client1"], ["client1", "server3"]].into_iter();
        orders.find(|[_, standby]| ready && is(&parts.get(*standby).cloned(), "non-voter", "zone-standby"))
    };
    let ([voter, standby], _) = wait_for("a vote for each zone", settled).with_context(|| cluster.logs())?;
    let pilot = replica.get("/v1/operator/autopilot/configuration").context("the configuration")?;
    ensure!(pilot["RedundancyZoneTag"] == "zone", "{pilot}");
    write(&cluster, "client2", "before")?;
    let replica = cluster.node("client2")?;
    wait_for("the key on the replica", || replica.get("/v1/kv/before?stale"))?;

    // When the voter of zone c dies, its standby is promoted and the dead server is removed.
    cluster.node_mut(voter)?.kill();
    let replica = cluster.node("client2")?;
    let taken = || {
        let parts = parts(replica)?;
        let role = |name: &str| parts.get(name).cloned();
        (role(voter).is_none() && role(standby).is_some_and(|(s, k)| s != "non-voter" && k == "zone-voter"))
            .then_some(())
    };
    wait_for("the standby to vote", taken).with_context(|| cluster.logs())?;
    write(&cluster, standby, "after")?;
    let settled =
        || is(&part(cluster.node("server1").ok()?, "client2"), "non-voter", "read-replica").then_some(());
    wait_for("the replica's part", settled)?;

    // The former voter returns as a standby.
    cluster.node_mut(voter)?.start()?;
    let back = || is(&part(cluster.node("server1").ok()?, voter), "non-voter", "zone-standby").then_some(());
    wait_for("the former voter to stand by", back).with_context(|| cluster.logs())?;

    // Without zones, every server except the read replica votes.
    let off = r#"{"RedundancyZoneTag":"","ServerStabilizationTime":"1s"}"#;
    let node = cluster.node("server1")?;
    ensure!(node.call("PUT", "/v1/operator/autopilot/configuration", off).body.trim() == "true");
    let all = || {
        let parts = parts(node)?;
        (parts.values().filter(|(status, kind)| status != "non-voter" && kind == "voter").count() == 4)
            .then_some(())
    };
    wait_for("four voters", all).with_context(|| cluster.logs())?;
    ensure!(node.get(STATE).is_some_and(|s| s.get("RedundancyZones").is_none()));
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}
