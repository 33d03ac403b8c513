//! Servers with high latency between them, with wiped disks, or permanently lost.

mod relay;

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::now,
};
use relay::Relay;
use serde_json::Value;
use std::{net::SocketAddr, time::Duration};

const HEALTH: &str = "/v1/operator/autopilot/health";
const CONFIGURATION: &str = "/v1/operator/raft/configuration";

/// Forms a cluster of three servers with configured node IDs.
fn formed(settings: &str) -> Result<Cluster> {
    let mut cluster = Cluster::new(3, 0)?;
    for (node, n) in cluster.nodes.iter_mut().zip(1..) {
        let id = format!("00000000-0000-4000-8000-{n:012}");
        node.args = ["-node-id", &id, "-hcl", settings].map(str::to_owned).into();
    }
    cluster.start()?;
    cluster.wait_formed(3)?;
    Ok(cluster)
}

fn put(node: &Node, key: &str) -> Option<()> {
    (node.call("PUT", &format!("/v1/kv/{key}"), "x").body.trim() == "true").then_some(())
}

/// Returns the names of the servers in the Raft configuration, and the number of voters.
fn members(node: &Node) -> Option<(Vec<String>, usize)> {
    let servers = node.get(CONFIGURATION)?["Servers"].as_array()?.clone();
    let mut names: Vec<String> =
        servers.iter().map(|s| s["Node"].as_str().unwrap_or_default().to_owned()).collect();
    names.sort_unstable();
    Some((names, servers.iter().filter(|s| s["Voter"] == true).count()))
}

/// The leader and its two followers.
fn roles(cluster: &Cluster) -> Result<(String, String, String)> {
    let leader = cluster.leader()?;
    let mut others = cluster.nodes.iter().map(|n| n.name.clone()).filter(|n| *n != leader);
    let (one, other) = (others.next().context("a follower")?, others.next().context("another follower")?);
    Ok((leader.clone(), one, other))
}

#[test]
fn a_wiped_server_catches_up_and_votes_again() -> Result<()> {
    let mut cluster = formed("performance { raft_multiplier = 1 }")?;
    let (leader, lost, other) = roles(&cluster)?;
    wait_for("a write", || put(cluster.node(&leader).ok()?, "before"))?;
    let node = cluster.node_mut(&lost)?;
    node.kill();
    std::fs::remove_dir_all(node.data_dir())?;
    node.start()?;
    let node = cluster.node(&lost)?;
    // Wait until the wiped server has caught up, which it shows by reporting a leader. Before that, it would forward the stale read below.
    let caught_up = || node.get("/v1/status/leader").filter(|leader| leader != "");
    wait_for("the empty server to catch up", caught_up).with_context(|| cluster.logs())?;
    ensure!(node.get("/v1/kv/before?stale").is_some());
    // Check that the wiped server counts towards the quorum again: writes succeed with another server down, and survive a leader change.
    cluster.node_mut(&other)?.kill();
    wait_for("a write with the server that was empty", || put(cluster.node(&leader).ok()?, "after"))
        .with_context(|| cluster.logs())?;
    cluster.node_mut(&leader)?.kill();
    cluster.node_mut(&other)?.start()?;
    let node = cluster.node(&lost)?;
    wait_for("what was acknowledged, from a new leader", || node.get("/v1/kv/after?consistent"))
        .with_context(|| cluster.logs())?;
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}

#[test]
fn a_dead_server_is_removed_and_can_rejoin() -> Result<()> {
    let mut cluster = formed("performance { raft_multiplier = 1 }")?;
    let (leader, dead, _) = roles(&cluster)?;
    let raft_members = |cluster: &Cluster| members(cluster.node(&leader).ok()?);
    // A server that merely restarts stays a voter throughout.
    let node = cluster.node_mut(&dead)?;
    node.kill();
    node.start()?;
    cluster.wait_formed(3)?;
    ensure!(raft_members(&cluster).is_some_and(|(names, voters)| (names.len(), voters) == (3, 3)));

    cluster.node_mut(&dead)?.kill();
    let unhealthy = || {
        // Status 429 means that a server is unhealthy.
        let answer = cluster.node(&leader).ok()?.call("GET", HEALTH, "");
        let health: Value = serde_json::from_str(&answer.body).ok()?;
        (answer.status == 429 && health["Healthy"] == false && health["FailureTolerance"] == 0).then_some(())
    };
    wait_for("autopilot to say so", unhealthy).with_context(|| cluster.logs())?;
    let gone = || raft_members(&cluster).filter(|(names, voters)| !names.contains(&dead) && *voters == 2);
    let (_, took) = wait_for("the dead server to be taken out", gone).with_context(|| cluster.logs())?;
    ensure!(took > Duration::from_secs(15), "a server that only restarts would be taken out, too: {took:?}");
    wait_for("a write", || put(cluster.node(&leader).ok()?, "without"))?;

    cluster.node_mut(&dead)?.start()?;
    let back = || raft_members(&cluster).filter(|(names, voters)| names.contains(&dead) && *voters == 3);
    wait_for("its vote to come back", back).with_context(|| cluster.logs())?;
    wait_for("the data", || cluster.node(&dead).ok()?.get("/v1/kv/without?stale"))?;
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}

/// Consul's documentation supports round-trip times of up to 50 ms, with a p99 of 100 ms.
#[test]
fn servers_a_round_trip_of_100_ms_apart_answer_everything() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    let mut relays = Vec::new();
    for node in &mut cluster.nodes {
        let [a, b, c, d] = node.ip.octets();
        // Peers reach the server only through this relay address, which delays each direction by half the round-trip time.
        let far = |real: SocketAddr| SocketAddr::from(([a, b, c, d + 10], real.port()));
        relays.push(Relay::start(far(node.rpc()), node.rpc(), Duration::from_millis(50))?);
        relays.push(Relay::start(far(node.gossip()), node.gossip(), Duration::from_millis(50))?);
        let hcl =
            format!("advertise_addr = \"{a}.{b}.{c}.{}\" performance {{ raft_multiplier = 1 }}", d + 10);
        node.args = ["-hcl".to_owned(), hcl].into();
    }
    cluster.start()?;
    cluster
        .wait_everywhere("a leader", "/v1/status/leader", |l| l.as_str().is_some_and(|l| !l.is_empty()))?;
    let healthy = || cluster.nodes[0].get(HEALTH).filter(|h| h["Healthy"] == true);
    wait_for("autopilot to call far servers healthy", healthy).with_context(|| cluster.logs())?;
    let term = |node: &Node| node.get("/v1/agent/self").map(|v| v["Stats"]["raft"]["term"].clone());
    let before = term(&cluster.nodes[0]).context("the term")?;
    for n in 0..20 {
        let (through, from) = (&cluster.nodes[n % 3], &cluster.nodes[(n + 1) % 3]);
        let begun = now();
        ensure!(put(through, &format!("far/{n}")).is_some(), "write {n}\n{}", cluster.logs());
        for read in ["", "?consistent"] {
            ensure!(
                from.get(&format!("/v1/kv/far/{n}{read}")).is_some(),
                "read {n}{read}\n{}",
                cluster.logs()
            );
        }
        harness::check_latency("a write and its reads", begun.elapsed(), Duration::from_secs(5))?;
    }
    ensure!(term(&cluster.nodes[0]) == Some(before), "elections without need\n{}", cluster.logs());
    drop(relays);
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}
