//! Replaced, renamed and cloned machines: health and DNS identify a member by name, ID and address.

use anyhow::{Context, Result, ensure};
use harness::cluster::{Cluster, Node, query_dns, wait_for};
use serde_json::Value;
use std::path::Path;

const SERVICE: &str = r#"service { name = "api" port = 80 }"#;
/// Disables the graceful leave on SIGTERM, so that other members see the agent as failed.
const NO_LEAVE: &str = "leave_on_terminate = false";

fn arguments(node: &mut Node, more: &[&str]) {
    node.args = ["-hcl", SERVICE, "-hcl", NO_LEAVE].iter().chain(more).map(|a| (*a).to_owned()).collect();
}

/// The IP addresses that `name` resolves to in a node's DNS.
fn addresses(of: &Node, name: &str) -> Option<Vec<String>> {
    let records = query_dns(of.dns(), name).ok()?;
    Some(records.iter().filter_map(|r| r.split_whitespace().last().map(str::to_owned)).collect())
}

fn wait_dns(cluster: &Cluster, name: &str, wanted: &[&str]) -> Result<()> {
    let observer = cluster.node("server1")?;
    let there = || (addresses(observer, name)? == wanted).then_some(());
    wait_for(&format!("{name} at {wanted:?}"), there)
        .with_context(|| format!("{:?}\n{}", addresses(observer, name), cluster.logs()))?;
    Ok(())
}

/// The status of a node's `serfHealth` check, if it has one.
fn serf(of: &Node, name: &str) -> Option<String> {
    let checks = of.get(&format!("/v1/health/node/{name}"))?;
    let serf = checks.as_array()?.iter().find(|c| c["CheckID"] == "serfHealth")?;
    Some(serf["Status"].as_str()?.to_owned())
}

fn names(of: &Node) -> Option<Vec<String>> {
    let nodes = of.get("/v1/catalog/nodes")?;
    let mut names: Vec<_> =
        nodes.as_array()?.iter().filter_map(|n| n["Node"].as_str().map(str::to_owned)).collect();
    names.sort();
    Some(names)
}

fn wait_names(cluster: &Cluster, wanted: &[&str]) -> Result<()> {
    let observer = cluster.node("server1")?;
    wait_for(&format!("the nodes {wanted:?}"), || (names(observer)? == wanted).then_some(()))
        .with_context(|| format!("{:?}\n{}", names(observer), cluster.logs()))?;
    Ok(())
}

/// Three servers, a client with a service, and one spare machine.
fn datacenter() -> Result<Cluster> {
    let mut cluster = Cluster::new(3, 2)?;
    arguments(cluster.node_mut("client1")?, &[]);
    for name in ["server1", "server2", "server3", "client1"] {
        cluster.node_mut(name)?.start()?;
    }
    cluster.wait_formed(4)?;
    wait_dns(&cluster, "api.service.consul", &["127.0.0.4"])?;
    Ok(cluster)
}

/// A replacement machine joins before the old one is detected as dead. The test then changes the leader and restarts the old machine.
#[test]
fn a_replaced_machine_is_served_at_its_new_address_alone() -> Result<()> {
    let mut cluster = datacenter()?;
    cluster.node_mut("client1")?.kill();
    arguments(cluster.node_mut("client2")?, &["-node", "client1"]);
    cluster.node_mut("client2")?.start()?;
    wait_dns(&cluster, "api.service.consul", &["127.0.0.5"])?;
    wait_dns(&cluster, "client1.node.consul", &["127.0.0.5"])?;

    cluster.node_mut("client1")?.start()?;
    let logged = |c: &Cluster| -> Result<()> {
        for name in ["server1", "server2", "server3"] {
            let node = c.node(name)?;
            if node.runs() {
                wait_for("the conflict in the log", || {
                    node.log().contains("two live members claim the same name").then_some(())
                })?;
            }
        }
        Ok(())
    };
    logged(&cluster)?;
    let leader = cluster.leader()?;
    cluster.node_mut(&leader)?.kill();
    cluster.leader()?;
    cluster.node_mut(&leader)?.start()?;
    cluster.wait_formed(4)?;
    wait_dns(&cluster, "api.service.consul", &["127.0.0.5"])?;
    wait_names(&cluster, &["client1", "server1", "server2", "server3"])?;
    ensure!(cluster.panics().is_empty(), "{:?}", cluster.panics());
    Ok(())
}

#[test]
fn a_renamed_agent_is_healthy_all_along() -> Result<()> {
    let mut cluster = datacenter()?;
    for (name, former) in [("renamed", "client1"), ("client1", "renamed")] {
        cluster.node_mut("client1")?.kill();
        arguments(cluster.node_mut("client1")?, &["-node", name]);
        cluster.node_mut("client1")?.start()?;
        let observer = cluster.node("server1")?;
        let mut seen = Vec::new();
        let renamed = || {
            // Query the new name both before and after the former one, because the node may be renamed between two queries.
            let status = [name, former, name].iter().find_map(|n| serf(observer, n));
            let status = status.unwrap_or_else(|| "none".into());
            if seen.last() != Some(&status) {
                seen.push(status);
            }
            // Wait until the gossip member list has only the new name. By then the leader has seen all events of the rename.
            let members = observer.get("/v1/agent/members")?;
            let has = |n: &str| members.as_array().is_some_and(|all| all.iter().any(|m| m["Name"] == n));
            (has(name) && !has(former) && names(observer)?.contains(&name.to_owned())).then_some(())
        };
        wait_for("the new name", renamed).with_context(|| cluster.logs())?;
        ensure!(seen == ["passing"], "{seen:?}\n{}", cluster.logs());
        wait_dns(&cluster, "api.service.consul", &["127.0.0.4"])?;
        let mut wanted = vec![name, "server1", "server2", "server3"];
        wanted.sort_unstable();
        wait_names(&cluster, &wanted)?;
    }
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy(&entry.path(), &to)?;
        } else {
            std::fs::copy(entry.path(), to)?;
        }
    }
    Ok(())
}

/// An agent on a cloned machine registers nothing while the original agent is alive, and logs the reason. It takes over once the original
/// stops.
#[test]
fn a_clone_leaves_the_originals_services_intact() -> Result<()> {
    let mut cluster = datacenter()?;
    let (first, second) = (cluster.node("client1")?.data_dir(), cluster.node("client2")?.data_dir());
    copy(&first, &second)?;
    arguments(cluster.node_mut("client2")?, &[]);
    cluster.node_mut("client2")?.start()?;
    for node in &cluster.nodes {
        let logged = || node.log().contains("two agents have the node id").then_some(());
        wait_for("the log of every agent", logged).with_context(|| cluster.logs())?;
    }
    let log = cluster.node("client2")?.log();
    ensure!(log.contains("syncing is suspended"), "{log}");
    ensure!(addresses(cluster.node("server1")?, "api.service.consul") == Some(vec!["127.0.0.4".to_owned()]));
    wait_names(&cluster, &["client1", "server1", "server2", "server3"])?;

    cluster.node_mut("client1")?.kill();
    wait_dns(&cluster, "api.service.consul", &["127.0.0.5"])?;
    wait_names(&cluster, &["client2", "server1", "server2", "server3"])
}

#[test]
fn a_clone_with_the_same_name_waits_for_the_original_to_end() -> Result<()> {
    let mut cluster = datacenter()?;
    copy(&cluster.node("client1")?.data_dir(), &cluster.node("client2")?.data_dir())?;
    arguments(cluster.node_mut("client2")?, &["-node", "client1"]);
    cluster.node_mut("client2")?.start()?;
    let waits = || cluster.node("client2").ok()?.log().contains("syncing is suspended").then_some(());
    wait_for("the clone to stop registering", waits).with_context(|| cluster.logs())?;
    wait_dns(&cluster, "api.service.consul", &["127.0.0.4"])?;

    cluster.node_mut("client1")?.kill();
    wait_dns(&cluster, "api.service.consul", &["127.0.0.5"])
}

/// A server with a copy of another server's identity exits before it can vote. It does not start again without operator intervention.
#[test]
fn a_cloned_server_exits() -> Result<()> {
    cloned_server_ends("client2")
}

#[test]
fn a_cloned_server_with_the_same_name_ends_too() -> Result<()> {
    cloned_server_ends("server3")
}

fn cloned_server_ends(name: &str) -> Result<()> {
    let mut cluster = datacenter()?;
    let (first, second) = (cluster.node("server3")?.data_dir(), cluster.node("client2")?.data_dir());
    cluster.node_mut("server3")?.kill();
    copy(&first, &second)?;
    cluster.node_mut("server3")?.start()?;
    wait_for("the original", || cluster.node("server3").ok()?.get("/v1/catalog/nodes"))?;
    arguments(cluster.node_mut("client2")?, &["-server", "-node", name]);
    cluster.node_mut("client2")?.start()?;
    let ended =
        || cluster.node("client2").ok()?.log().contains("this server is a copy of server3").then_some(());
    wait_for("the end of the copy", ended).with_context(|| cluster.logs())?;
    let leads =
        || cluster.node("server3").ok()?.get("/v1/status/leader")?.as_str()?.contains(':').then_some(());
    wait_for("the first one goes on", leads)?;
    cluster.node_mut("client2")?.kill();
    cluster.node_mut("client2")?.start()?;
    let refused = || {
        let log = cluster.node("client2").ok()?.log();
        log.contains("was a copy of server3 when it ran last").then_some(())
    };
    wait_for("the refusal", refused).with_context(|| cluster.logs()).map(|_| ())
}

/// A server dies, and is replaced by one with the same name, another address and an empty disk.
#[test]
fn a_replaced_server_is_found_at_its_new_address() -> Result<()> {
    let mut cluster = datacenter()?;
    cluster.node_mut("server3")?.kill();
    let node = cluster.node_mut("client2")?;
    node.args = ["-server", "-node", "server3"].map(str::to_owned).into();
    node.start()?;
    wait_dns(&cluster, "server3.node.consul", &["127.0.0.5"])?;
    let observer = cluster.node("server1")?;
    let voters = || {
        let raft: Value = observer.get("/v1/operator/raft/configuration")?;
        let servers = raft["Servers"].as_array()?;
        let new = servers.iter().find(|s| {
            s["Address"].as_str().is_some_and(|a| a.starts_with("127.0.0.5:")) && s["Voter"] == true
        });
        new.map(|_found| ())
    };
    wait_for("its vote", voters).with_context(|| cluster.logs())?;
    let service = || {
        let rows = observer.get("/v1/health/service/consul?passing")?;
        let of = |r: &Value| r["Node"]["Address"].as_str().map(str::to_owned);
        let mut at: Vec<_> = rows.as_array()?.iter().filter_map(of).collect();
        at.sort();
        (at == ["127.0.0.1", "127.0.0.2", "127.0.0.5"]).then_some(())
    };
    wait_for("the service consul at the new address", service).with_context(|| cluster.logs())?;
    Ok(())
}
