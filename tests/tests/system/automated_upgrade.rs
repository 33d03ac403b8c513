//! Three servers of a newer version replace two older ones, while clients write.

use crate::secured::configure;
use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::call,
};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const AUTOPILOT: &str = r#"autopilot { upgrade_version_tag = "build" server_stabilization_time = "1s" last_contact_threshold = "2s" }"#;

#[test]
fn votes_and_leadership_move_and_no_write_fails() -> Result<()> {
    let mut cluster = Cluster::new(3, 2)?;
    for (node, version) in cluster.nodes.iter_mut().zip(["1.9", "1.9", "1.10", "1.10", "1.10"]) {
        configure(
            node,
            &format!("server = true bootstrap_expect = 2 node_meta {{ build = {version:?} }} {AUTOPILOT}"),
        );
    }
    cluster.nodes[..2].iter_mut().try_for_each(|node| node.start())?;
    cluster.wait_formed(2)?;

    let done = AtomicBool::new(false);
    let addresses = [0, 1].map(|at| cluster.nodes[at].http());
    let (state, failures) = std::thread::scope(|scope| {
        let done = &done;
        let writers = addresses.map(|address| {
            let answers = (0u64..)
                .take_while(|_| !done.load(Relaxed))
                .map(move |n| call(address, "PUT", "/v1/kv/load", &n.to_string(), ""));
            scope.spawn(move || answers.into_iter().find(|answer| answer.status != 200))
        });
        let state = cluster.start().and_then(|()| {
            let is_done = |state: &serde_json::Value| {
                state["Upgrade"]["Status"] == "await-server-removal" && state["Voters"][2].is_string()
            };
            wait_for("the upgrade", || cluster.nodes[0].get("/v1/operator/autopilot/state").filter(is_done))
        });
        done.store(true, Relaxed);
        (state, writers.map(|writer| writer.join().ok()))
    });
    let (state, _) = state.with_context(|| cluster.logs())?;
    ensure!(failures == [Some(None), Some(None)], "{failures:?}");
    let leader = &state["Servers"][state["Leader"].as_str().context("no leader")?];
    ensure!(
        leader["UpgradeVersion"] == "1.10.0" && state["Voters"] == state["Upgrade"]["TargetVersionVoters"],
        "{state}"
    );
    Ok(())
}
