//! Clients gossip only within their partition.
//!
//! The default pool's wire format is unchanged from earlier releases (`gossip/src/formats.txt`). A bare gossip member with an earlier
//! release's tags can therefore stand in for an agent of that release.

use anyhow::{Context, Result, ensure};
use gossip_driver::{DriverConfig, GossipHandle, Key, Keyring, Pool};
use harness::{
    GOSSIP_KEY,
    cluster::{Cluster, Node, wait_for},
};
use runtime::{RngSeed, Shutdown, SystemClock, Tasks, TokioNet};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio::runtime::Runtime;

const OWN_KEY: &str = "BwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwcHBwc=";
const NEXT_KEY: &str = "CAgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAg=";
const SERVERS: [&str; 3] = ["/server1", "/server2", "/server3"];

/// Joins `server` in the pool of `partition` as a bare gossip member.
fn member(
    rt: &Runtime,
    server: &Node,
    partition: Option<&str>,
    name: &str,
    tags: &[(&str, &str)],
) -> Result<GossipHandle> {
    let mut config = DriverConfig::new(Pool::Lan, name, ([127, 0, 0, 1], 0).into());
    (config.label, config.partition) = ("dc1".into(), partition.map(Into::into));
    config.keyring = Some(Keyring::new(Key::from_base64(GOSSIP_KEY)?));
    config.tags = tags.iter().map(|(k, v)| ((*k).into(), (*v).into())).collect();
    rt.block_on(async {
        let (net, clock, tasks) = (Arc::new(TokioNet), Arc::new(SystemClock), Tasks::new(Shutdown::new()));
        let (pool, _) = GossipHandle::start(config, net, clock, RngSeed::from_os(), tasks).await?;
        pool.join(&[server.gossip().to_string()]).await?;
        Ok(pool)
    })
}

fn list(node: &Node, path: &str) -> Vec<Value> {
    node.get(path).and_then(|all| all.as_array().cloned()).unwrap_or_default()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Waits until the living members that `node` lists are the servers and `clients`, each as `partition/name`.
fn wait_members(node: &Node, query: &str, clients: &[&str]) -> Result<()> {
    let names = || {
        let members = list(node, &format!("/v1/agent/members{query}"));
        let alive = members.iter().filter(|m| m["Status"] == 1);
        let mut names: Vec<_> =
            alive.map(|m| format!("{}/{}", text(&m["Tags"]["ap"]), text(&m["Name"]))).collect();
        names.sort();
        names
    };
    let mut wanted = [&SERVERS, clients].concat();
    wanted.sort_unstable();
    let waited = wait_for("the members", || (names() == wanted).then_some(()));
    waited
        .map(drop)
        .with_context(|| format!("{} lists {:?}, not {wanted:?}\n{}", node.name, names(), node.log()))
}

/// Waits until a node's gossip health check has `status` (`""` for no check), and returns the check.
fn wait_health(server: &Node, partition: &str, node: &str, status: &str) -> Result<Value> {
    let check = || {
        let checks = server.get(&format!("/v1/health/node/{node}?partition={partition}"))?;
        let check =
            checks.as_array()?.iter().find(|c| c["CheckID"] == "serfHealth").cloned().unwrap_or_default();
        (text(&check["Status"]) == status).then_some(check)
    };
    Ok(wait_for(&format!("{partition}/{node} is {status:?}"), check)?.0)
}

fn send(node: &Node, method: &str, path: &str, body: &Value) -> Result<String> {
    let answer = node.call(method, path, &body.to_string());
    ensure!(answer.status == 200, "{method} {path}: {answer:?}");
    Ok(answer.body)
}

#[test]
fn clients_move_to_their_partitions_pool_and_stay_apart() -> Result<()> {
    let rt = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let mut cluster = Cluster::new(3, 2)?;
    cluster.nodes[..3].iter_mut().try_for_each(Node::start)?;
    cluster.wait_formed(3)?;
    for (name, disabled) in [("a", false), ("b", false), ("idle", false), ("quiet", true)] {
        send(&cluster.nodes[0], "PUT", "/v1/partition", &json!({ "Name": name, "DisableGossip": disabled }))?;
    }
    // Simulate a server of an older release. Its `dc` tag names an unknown datacenter, so that no agent uses it for Raft or RPC.
    let old_server =
        member(&rt, &cluster.nodes[0], None, "old", &[("role", "consul"), ("port", "1"), ("dc", "none")])?;
    for server in &cluster.nodes[..3] {
        wait_members(server, "", &["/old"])?;
    }
    for (client, partition) in cluster.nodes[3..].iter_mut().zip(["a", "b"]) {
        let name = if partition == "a" { "web" } else { "db" };
        client.args =
            ["-node", name, "-hcl", &format!("partition = {partition:?}")].map(String::from).to_vec();
        client.start()?;
    }
    move_pools(&rt, &cluster, &old_server)?;
    refuse_impostors(&rt, &cluster)?;
    deliver_events(&cluster)?;
    rotate_keys(&cluster)?;
    fail_and_rejoin(&mut cluster)
}

fn move_pools(rt: &Runtime, cluster: &Cluster, old_server: &GossipHandle) -> Result<()> {
    let [server, _, _, a, b] = &cluster.nodes[..] else { anyhow::bail!("five agents") };
    let old_client = member(rt, server, None, "released", &[("role", "node"), ("ap", "a")])?;
    wait_members(a, "", &["/old", "a/released", "a/web", "b/db"])?;
    let before = wait_health(server, "a", "web", "passing")?;
    send(a, "PUT", "/v1/session/create", &json!({}))?;

    rt.block_on(old_server.leave());
    wait_members(a, "", &["a/web"])?;
    wait_members(b, "", &["b/db"])?;
    for client in [a, b] {
        let moved = || client.log().contains("moved to the gossip pool of the partition").then_some(());
        wait_for("the client has left the default pool", moved)?;
    }

    wait_members(server, "", &["a/released", "a/web", "b/db"])?;
    wait_members(server, "?partition=b", &["b/db"])?;
    wait_health(server, "a", "released", "passing")?;
    rt.block_on(old_client.leave());
    wait_health(server, "a", "released", "")?;
    // The leader processes leave events in order. It has therefore already processed those of the clients that left the default gossip
    // pool.
    ensure!(wait_health(server, "a", "web", "passing")? == before, "the check changed during the move");
    ensure!(list(a, "/v1/session/list").len() == 1, "the session ended during the move");
    Ok(())
}

fn refuse_impostors(rt: &Runtime, cluster: &Cluster) -> Result<()> {
    let server = cluster.node(&cluster.leader()?)?;
    let victim = wait_health(server, "b", "db", "passing")?;
    let in_a = |name, tags: &[_]| member(rt, server, Some("a"), name, tags);
    let id = "a0000000-0000-4000-8000-00000000000f";
    let mut members = vec![
        in_a("server4", &[("role", "consul"), ("port", "1"), ("dc", "dc1"), ("id", id)])?,
        in_a("db", &[("role", "node"), ("ap", "b")])?,
        in_a("plain", &[("role", "node")])?,
    ];
    // A legitimate client agent may share its name with a node in another partition, even with the leader.
    members.push(in_a(&server.name, &[("role", "node"), ("ap", "a")])?);
    wait_health(server, "a", &server.name, "passing")?;
    wait_members(server, "", &["a/web", &format!("a/{}", server.name), "b/db"])?;
    rt.block_on(async {
        tokio::join!(members[0].leave(), members[1].leave(), members[2].leave(), members[3].leave());
    });
    wait_health(server, "a", &server.name, "")?;
    ensure!(wait_health(server, "b", "db", "passing")? == victim);
    ensure!(list(server, "/v1/catalog/nodes").len() == 3 && list(server, "/v1/status/peers").len() == 3);
    ensure!(
        member(rt, server, Some("quiet"), "n", &[]).is_err(),
        "a partition with DisableGossip has a pool"
    );
    Ok(())
}

fn deliver_events(cluster: &Cluster) -> Result<()> {
    let [server, _, _, a, b] = &cluster.nodes[..] else { anyhow::bail!("five agents") };
    for (from, path) in
        [(server, "default"), (a, "in-a"), (a, "to-b?partition=b"), (server, "to-a?partition=a")]
    {
        send(from, "PUT", &format!("/v1/event/fire/{path}"), &json!(1))?;
    }
    for (node, wanted) in [(a, &["in-a", "to-a"][..]), (b, &["to-b"]), (server, &["default"])] {
        let listed = || {
            list(node, "/v1/event/list")
                .iter()
                .map(|e| text(&e["Name"]))
                .eq(wanted.iter().copied())
                .then_some(())
        };
        wait_for(&format!("{} lists {wanted:?}", node.name), listed)?;
    }
    Ok(())
}

fn rotate_keys(cluster: &Cluster) -> Result<()> {
    let server = &cluster.nodes[0];
    wait_members(&cluster.nodes[3], "", &["a/web"])?;
    for (query, new) in [("?only-partition=b", OWN_KEY), ("", NEXT_KEY)] {
        for (method, key) in [("POST", new), ("PUT", new), ("DELETE", GOSSIP_KEY)] {
            send(server, method, &format!("/v1/operator/keyring{query}"), &json!({ "Key": key }))?;
        }
    }
    let pools = list(server, "/v1/operator/keyring");
    let keys: Vec<_> = pools.iter().map(|pool| (text(&pool["Partition"]), pool["Keys"].clone())).collect();
    let wanted = [
        ("", json!({ NEXT_KEY: 3 })),
        ("a", json!({ NEXT_KEY: 4 })),
        ("b", json!({ OWN_KEY: 4 })),
        ("idle", json!({ NEXT_KEY: 3 })),
    ];
    ensure!(keys == wanted, "{keys:?}");
    Ok(())
}

fn fail_and_rejoin(cluster: &mut Cluster) -> Result<()> {
    // A server that has lost its partition keyring files fetches the gossip keys of partition `b` from the other servers.
    let name = cluster.leader()?;
    let follower = cluster.nodes[1..3].iter_mut().find(|n| n.name != name).context("a follower")?;
    follower.kill();
    std::fs::remove_dir_all(follower.data_dir().join("serf/partitions"))?;
    follower.start()?;
    let name = follower.name.clone();
    cluster.nodes[3].kill();
    let (server, follower) = (&cluster.nodes[0], cluster.node(&name)?);
    wait_members(follower, "?partition=b", &["b/db"])?;

    wait_health(server, "a", "web", "critical")?;
    ensure!(server.call("PUT", "/v1/agent/force-leave/web?partition=b", "").status == 500);
    send(server, "PUT", "/v1/agent/force-leave/web?partition=a", &json!({}))?;
    wait_health(server, "a", "web", "")?;
    cluster.nodes[3].start()?;
    wait_health(&cluster.nodes[0], "a", "web", "passing")?;
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}
