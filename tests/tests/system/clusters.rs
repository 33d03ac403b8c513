//! Clusters stay apart, clients survive the replacement of their servers, and dead servers stay out of Raft.

use anyhow::{Context, Result, ensure};
use harness::cluster::{Cluster, Node, wait_for};
use rustix::process::Signal;

/// Configures a server as a single-server cluster.
fn bootstrap_alone(node: &mut Node) {
    node.args = ["-bootstrap", "-hcl", "bootstrap_expect = 0"].map(String::from).into();
}

fn cluster_id(node: &Node) -> Option<String> {
    let id = node.get("/v1/agent/self")?["Stats"]["serf_lan"]["cluster_id"].as_str()?.to_owned();
    (!id.is_empty()).then_some(id)
}

fn members(node: &Node) -> Option<usize> {
    Some(node.get("/v1/agent/members")?.as_array()?.len())
}

fn peers(node: &Node) -> Option<usize> {
    Some(node.get("/v1/operator/raft/configuration")?["Servers"].as_array()?.len())
}

fn one_server_and_client() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 1)?;
    bootstrap_alone(&mut cluster.nodes[0]);
    cluster.start()?;
    cluster.wait_formed(2)?;
    Ok(cluster)
}

#[test]
fn a_join_between_two_clusters_is_refused_logged_and_counted_on_both_sides() -> Result<()> {
    let (mut blue, green) = (one_server_and_client()?, one_server_and_client()?);
    let before = wait_for("an ID", || cluster_id(&blue.nodes[1]))?.0;
    blue.nodes.iter_mut().for_each(Node::kill);
    blue.start()?;
    blue.wait_formed(2)?;
    ensure!(
        blue.nodes.iter().all(|node| cluster_id(node).as_ref() == Some(&before)),
        "a restart changed the ID"
    );
    for (from, to) in blue.nodes.iter().zip(green.nodes.iter().rev()) {
        wait_for("an ID", || cluster_id(to))?;
        let answer = from.call("PUT", &format!("/v1/agent/join/{}", to.gossip()), "");
        ensure!(answer.status == 500 && answer.body.contains("another cluster"), "{answer:?}");
        // Poll both agents in one loop, because each reports the refusal counter for only one metrics interval, at different times.
        let mut uncounted = vec![from, to];
        wait_for("the refusal in the metrics", || {
            uncounted.retain(|node| {
                !node.call("GET", "/v1/agent/metrics", "").body.contains("memberlist.cluster.refused")
            });
            uncounted.is_empty().then_some(())
        })?;
        for node in [from, to] {
            wait_for("the remedy in the log", || {
                node.log().contains("empty its data directory").then_some(())
            })?;
            ensure!(members(node) == Some(2) && peers(node) == Some(1), "{}", node.log());
        }
    }
    Ok(())
}

#[test]
fn a_running_client_joins_the_replacement_of_its_server() -> Result<()> {
    let mut cluster = Cluster::new(2, 1)?;
    cluster.nodes[..2].iter_mut().for_each(bootstrap_alone);
    cluster.nodes[0].start()?;
    cluster.nodes[2].start()?;
    cluster.wait_formed(2)?;
    let old = wait_for("an ID", || cluster_id(&cluster.nodes[2]))?.0;
    cluster.nodes[0].kill();
    cluster.nodes[1].start()?;
    cluster.wait_formed(2)?;
    let new = cluster_id(&cluster.nodes[1]);
    ensure!(new != Some(old) && new == cluster_id(&cluster.nodes[2]), "{}", cluster.logs());
    Ok(())
}

#[test]
fn a_pruned_server_is_no_raft_peer_even_without_dead_server_cleanup() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    for node in &mut cluster.nodes {
        node.args = ["-hcl", "autopilot { cleanup_dead_servers = false }"].map(String::from).into();
    }
    cluster.start()?;
    cluster.wait_formed(3)?;
    cluster.nodes[2].kill();
    let failed = |members: &serde_json::Value| {
        members.as_array().is_some_and(|all| all.iter().any(|m| m["Status"] == 4))
    };
    cluster.wait_everywhere("the failure", "/v1/agent/members", failed)?;
    ensure!(cluster.nodes[0].call("PUT", "/v1/agent/force-leave/server3?prune", "").status == 200);
    wait_for("two peers", || peers(&cluster.nodes[0]).filter(|n| *n == 2))?;
    Ok(())
}

#[test]
fn a_terminated_leader_transfers_leadership_and_stays_a_member() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    cluster.start()?;
    cluster.wait_formed(3)?;
    let leader = cluster.node_mut(&cluster.leader()?)?;
    leader.signal(Signal::TERM)?;
    ensure!(leader.wait_end()? == Some(1));
    ensure!(leader.log().contains("transferred leadership"), "{}", leader.log());
    for node in cluster.nodes.iter().filter(|node| node.runs()) {
        ensure!(
            node.call("PUT", "/v1/kv/after", "").status == 200 && peers(node) == Some(3),
            "{}",
            node.log()
        );
    }
    Ok(())
}

/// The IP addresses of the voters.
fn voters(node: &Node) -> Option<Vec<String>> {
    let configuration = node.get("/v1/operator/raft/configuration?stale")?;
    let voters = configuration["Servers"].as_array()?.iter().filter(|server| server["Voter"] == true);
    voters.map(|server| Some(server["Address"].as_str()?.split(':').next()?.to_owned())).collect()
}

#[test]
fn a_second_server_can_be_replaced_as_soon_as_the_first_replacement_votes() -> Result<()> {
    let mut cluster = Cluster::new(3, 2)?;
    cluster.nodes[..3].iter_mut().try_for_each(Node::start)?;
    cluster.wait_formed(3)?;
    ensure!(cluster.nodes[0].call("PUT", "/v1/kv/kept", "x").status == 200);
    // Like a pod that lost its volume, each replacement has its predecessor's name, another address and a new node ID.
    for (name, host) in [("server3", "client1"), ("server2", "client2")] {
        let predecessor = cluster.node_mut(name)?;
        predecessor.kill();
        let old = predecessor.ip.to_string();
        let successor = cluster.node_mut(host)?;
        successor.args = ["-server", "-bootstrap-expect", "3", "-node", name].map(String::from).into();
        successor.start()?;
        let new = successor.ip.to_string();
        let votes = || voters(&cluster.nodes[0]).filter(|voters| voters.contains(&new));
        let (voters, _) = wait_for("the replacement to vote", votes).with_context(|| cluster.logs())?;
        ensure!(voters.len() == 3 && !voters.contains(&old), "{new} votes among {voters:?}");
    }
    cluster.wait_formed(3)?;
    let is_restored = |health: &serde_json::Value| {
        health["FailureTolerance"] == 1 && health["Servers"].as_array().is_some_and(|all| all.len() == 3)
    };
    cluster.wait_everywhere("three healthy servers", "/v1/operator/autopilot/health", is_restored)?;
    ensure!(cluster.node("client2")?.get("/v1/kv/kept").is_some());
    Ok(())
}
