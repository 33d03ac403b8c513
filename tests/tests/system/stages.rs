//! What the Helm chart's changes of a running release need from agents.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{clean_command, free_ports},
};
use rustix::process::Signal;
use serde_json::json;

fn configure(cluster: &mut Cluster, text: &str) {
    for node in &mut cluster.nodes {
        node.args = vec!["-hcl".into(), text.into()];
    }
}

#[test]
fn servers_that_leave_together_all_give_up_their_votes() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    configure(&mut cluster, "skip_leave_on_interrupt = false");
    cluster.start()?;
    cluster.wait_formed(3)?;
    let voters = "/v1/status/peers?voters";
    cluster
        .wait_everywhere("three voters", voters, |all| all.as_array().is_some_and(|all| all.len() == 3))?;
    let leader = cluster.leader()?;
    cluster.nodes.sort_by_key(|node| node.name == leader);
    let [stays, leaving @ ..] = &mut cluster.nodes[..] else { unreachable!() };
    let logged = stays.log().len();
    leaving.iter_mut().try_for_each(|node| node.signal(Signal::INT))?;
    for node in leaving {
        ensure!(node.wait_end()? == Some(0), "{}", node.log());
    }
    wait_for("a write", || (stays.call("PUT", "/v1/kv/k", "v").status == 200).then_some(()))
        .with_context(|| stays.log())?;
    ensure!(!stays.log()[logged..].contains("Promoting server"), "{}", stays.log());
    ensure!(stays.get(voters) == Some(json!([stays.rpc()])), "{}", stays.log());
    ensure!(stays.call("GET", &format!("{voters}&dc=other"), "").status == 400);
    Ok(())
}

#[test]
fn a_leader_without_a_quorum_does_not_call_itself_one() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    cluster.start()?;
    cluster.wait_formed(3)?;
    let leader = cluster.leader()?;
    cluster.nodes.iter_mut().filter(|node| node.name != leader).for_each(harness::cluster::Node::kill);
    let node = cluster.node(&leader)?;
    let stats = || Some(node.get("/v1/agent/self")?["Stats"].take());
    let (stats, _) = wait_for("the loss", || stats().filter(|stats| stats["consul"]["leader"] == "false"))?;
    ensure!(stats["consul"]["leader_addr"] == "" && stats["raft"]["state"] != "Leader", "{stats}");
    let peers = node.call("GET", "/v1/operator/raft/configuration?stale", "").body;
    ensure!(peers.matches("\"Leader\":false").count() == 3, "{peers}");
    Ok(())
}

#[test]
fn an_agent_says_that_it_uses_a_stored_gossip_key() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    for (args, is_stored) in [(vec![], false), (vec!["-encrypt=".to_owned()], true)] {
        cluster.node_mut("server1")?.args = args;
        cluster.start()?;
        let node = cluster.node_mut("server1")?;
        wait_for("the API", || node.get("/v1/agent/self"))?;
        node.signal(Signal::TERM)?;
        node.wait_end()?;
        let log = node.log();
        for part in ["true (stored key)", "encrypted with a stored key"] {
            ensure!(log.contains(part) == is_stored, "{log}");
        }
    }
    Ok(())
}

#[test]
fn one_grpc_port_serves_plaintext_and_tls() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    let (dir, port) = (cluster.dir().to_owned(), free_ports(1)?[0]);
    for args in [&["tls", "ca", "create"][..], &["tls", "cert", "create", "-server"]] {
        ensure!(
            clean_command(&harness::process::binary()?)
                .args(args)
                .current_dir(&dir)
                .output()?
                .status
                .success()
        );
    }
    let files = dir.join("dc1-server-consul-0");
    let files = files.display();
    configure(
        &mut cluster,
        &format!(
            "ports {{ grpc = {port} grpc_tls = {port} }}\ntls {{ grpc {{ cert_file = \"{files}.pem\" key_file = \"{files}-key.pem\" }} }}"
        ),
    );
    cluster.start()?;
    for (scheme, version) in [("http", "--http2-prior-knowledge"), ("https", "--http2")] {
        let url = format!("{scheme}://127.0.0.1:{port}/grpc.health.v1.Health/Check");
        let answered = || {
            let mut curl = std::process::Command::new("curl");
            curl.args([
                "-si",
                "--noproxy",
                "*",
                version,
                "-H",
                "content-type: application/grpc",
                "-d",
                "",
                &url,
            ]);
            let out = curl.arg("--cacert").arg(dir.join("consul-agent-ca.pem")).output().ok()?;
            String::from_utf8_lossy(&out.stdout).contains("grpc-status").then_some(())
        };
        wait_for(&url, answered).with_context(|| cluster.logs())?;
    }
    Ok(())
}
