//! Recovery of one server with all data after losing the other two, with `operator recover` and with `peers.json`.

use anyhow::{Result, ensure};
use harness::{
    cluster::{Cluster, query_dns, wait_for},
    process::{binary, clean_command},
};
use std::process::Command;

const KEYS: usize = 50;

/// Writes keys to three servers, kills them all, and deletes the data directories of the first two.
fn lost_two() -> Result<Cluster> {
    let mut cluster = Cluster::new(3, 0)?;
    cluster.start()?;
    cluster.wait_formed(3)?;
    for n in 0..KEYS {
        let put = || {
            (cluster.nodes[0].call("PUT", &format!("/v1/kv/kept/{n}"), "value").status == 200).then_some(())
        };
        wait_for("a write", put)?;
    }
    // The surviving server must have all keys.
    let path = format!("/v1/kv/kept/{}?stale", KEYS - 1);
    wait_for("the last key on the third server", || cluster.nodes[2].get(&path))?;
    cluster.nodes.iter_mut().for_each(harness::cluster::Node::kill);
    for node in &cluster.nodes[..2] {
        std::fs::remove_dir_all(node.data_dir())?;
    }
    Ok(cluster)
}

/// Checks that the surviving server leads alone, has every key and accepts writes.
fn comes_back(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[2].start()?;
    let node = &cluster.nodes[2];
    let keys = || node.get("/v1/kv/kept/?keys&consistent")?.as_array().map(Vec::len);
    let (found, _) = wait_for("a leader that has the keys", keys)?;
    ensure!(found == KEYS, "{found} of {KEYS} keys are there");
    let put = || (node.call("PUT", "/v1/kv/new", "x").body.trim() == "true").then_some(());
    wait_for("a new write", put)?;
    let raft = node.get("/v1/operator/raft/configuration").unwrap_or_default();
    let servers = raft["Servers"].as_array().cloned().unwrap_or_default();
    ensure!(servers.len() == 1 && servers[0]["Leader"] == true, "{raft}");
    Ok(())
}

fn command(args: &[&str]) -> Result<Command> {
    let mut command = clean_command(&binary()?);
    command.args(args);
    Ok(command)
}

#[test]
fn operator_recover_makes_the_last_server_the_datacenter() -> Result<()> {
    let mut cluster = lost_two()?;
    let dir = cluster.nodes[2].data_dir();
    let dir = dir.to_string_lossy();
    // Start the remaining server alone. It must not accept writes, and `operator recover` must refuse to run while it is up.
    cluster.nodes[2].start()?;
    wait_for("the agent", || cluster.nodes[2].get("/v1/agent/self"))?;
    ensure!(cluster.nodes[2].call("PUT", "/v1/kv/x", "x").status != 200, "a write without a quorum");
    let busy = command(&["operator", "recover", "-data-dir", &dir, "-yes"])?.output()?;
    let text = String::from_utf8_lossy(&busy.stderr).into_owned();
    ensure!(busy.status.code() == Some(1) && text.contains("stop it first"), "{text}");
    cluster.nodes[2].kill();

    let refused =
        command(&["operator", "recover", "-data-dir", &dir])?.stdin(std::process::Stdio::null()).output()?;
    ensure!(refused.status.code() == Some(1), "went on without a confirmation");
    let done = command(&["operator", "recover", "-data-dir", &dir, "-yes"])?.output()?;
    let (out, err) = (String::from_utf8_lossy(&done.stdout), String::from_utf8_lossy(&done.stderr));
    ensure!(done.status.success(), "{out}{err}");
    ensure!(out.contains("needs 2 of 3 voters") && out.contains("Recovered."), "{out}");
    comes_back(&mut cluster)
}

#[test]
fn without_a_leader_stale_reads_come_from_the_server_that_has_its_data() -> Result<()> {
    let mut cluster = lost_two()?;
    // The test reads the first key that was written, because the restarted server may not know that the last writes are committed.
    let (path, name) = ("/v1/kv/kept/0?stale&raw", format!("{}.node.consul", cluster.nodes[2].name));
    for node in &mut cluster.nodes {
        node.args.extend(["-hcl".into(), "performance { rpc_hold_timeout = \"500ms\" }".into()]);
    }
    cluster.nodes[0].start()?;
    wait_for("the empty server", || cluster.nodes[0].get("/v1/agent/self"))?;
    for path in [path, "/v1/catalog/nodes?stale", "/v1/snapshot?stale"] {
        let answer = cluster.nodes[0].call("GET", path, "");
        ensure!(answer.status == 500, "{path}: {answer:?}");
    }
    cluster.nodes[2].start()?;
    for node in [&cluster.nodes[2], &cluster.nodes[0]] {
        let answered = || Some(node.call("GET", path, "")).filter(|a| matches!(a.status, 200..500));
        let (answer, _) = wait_for("an answer", answered)?;
        ensure!(answer.body == "value", "{answer:?}");
        let addresses = query_dns(node.dns(), &name)?;
        ensure!(addresses.concat().ends_with(&cluster.nodes[2].ip.to_string()), "{addresses:?}");
    }
    ensure!(cluster.nodes[2].call("GET", "/v1/kv/kept/0?max_stale=1h", "").status == 500);
    Ok(())
}

#[test]
fn peers_json_is_applied_once() -> Result<()> {
    let mut cluster = lost_two()?;
    let raft = cluster.nodes[2].data_dir().join("raft");
    let file = raft.join("peers.json");
    std::fs::write(&file, "[{\"id\": \"nonsense\"}]")?;
    cluster.nodes[2].start()?;
    ensure!(cluster.nodes[2].wait_end()? == Some(1), "started with a broken peers.json");
    let log = cluster.nodes[2].log();
    ensure!(log.contains("peers.json: entry 1: id: a server id is a UUID"), "{log}");
    ensure!(file.exists(), "a file that was not taken up is gone");
    cluster.nodes[2].kill();

    std::fs::write(&file, format!("[{:?}]", cluster.nodes[2].rpc().to_string()))?;
    comes_back(&mut cluster)?;
    ensure!(!file.exists(), "the file would be taken up again");
    ensure!(raft.join("peers.info").exists(), "nobody is told how to write it");
    Ok(())
}
