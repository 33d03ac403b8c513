//! The soak's cleanup. Records that it misses would look like a leak of the servers.

use anyhow::{Context, Result, ensure};
use harness::{cluster::wait_for, process::binary};
use jepsen_lite::{
    attack::with_cluster,
    cluster::{Cluster, MANAGEMENT, Setup},
    nemesis::Mix,
    report,
    run::{Plan, run},
    soak::cleanup::delete_data,
    workload,
};
use serde_json::Value;
use std::{collections::BTreeMap, process::Command, time::Duration};

/// The servers add and remove these records by themselves. The soak's bound on memory covers them.
const INTERNAL: [&str; 3] = ["Coordinate", "Index", "Tombstone"];
/// The records of a new datacenter.
const INITIAL: [(&str, u64); 7] = [
    ("ACLToken", 1),
    ("Autopilot", 1),
    ("Check", 3),
    ("ConnectCA", 1),
    ("FederationState", 2),
    ("Node", 3),
    ("Service", 3),
];

/// The number of records of each type that is not internal, in a snapshot of the datacenter of a server.
fn records(cluster: &Cluster, server: usize) -> Result<BTreeMap<String, u64>> {
    let snapshot = |arguments: &[&str]| {
        let output = Command::new(&cluster.setup().binary)
            .arg("snapshot")
            .args(arguments)
            .arg(cluster.setup().dir.join("state.snap"))
            .env("CONSUL_HTTP_ADDR", cluster.servers[server].http().to_string())
            .env("CONSUL_HTTP_TOKEN", MANAGEMENT)
            .output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(output.stdout)
    };
    snapshot(&["save"])?;
    let summary: Value = serde_json::from_slice(&snapshot(&["inspect", "-format", "json"])?)?;
    let row = |row: &Value| Some((row["Name"].as_str()?.to_owned(), row["Count"].as_u64()?));
    let rows = summary["Stats"].as_array().context("no statistics")?.iter();
    rows.filter(|row| INTERNAL.iter().all(|name| row["Name"] != *name))
        .map(row)
        .collect::<Option<_>>()
        .context("no count")
}

#[test]
fn no_workload_leaves_records_behind() -> Result<()> {
    let (dir, seed) = (harness::scratch("test-")?, harness::seed());
    let setup = Setup { seed, ..Setup::new(binary()?, dir.path().to_owned()) }.with_secondary();
    with_cluster(&setup, &workload::acl_settings(), &|| false, |cluster| {
        for (round, workload) in workload::ALL.into_iter().enumerate() {
            let plan = Plan { round, ..Plan::new(Duration::ZERO, seed) };
            let outcomes = run(cluster, workload, &Mix::of("none")?, &plan, None, &|| false)?;
            ensure!(outcomes.ok > 0, "seed {seed}: {}", report::text(&outcomes, None));
        }
        let initial = BTreeMap::from(INITIAL.map(|(name, count)| (name.to_owned(), count)));
        let written = records(cluster, 0)?;
        for name in ["ACLToken", "ConfigEntry", "KVS", "Node"] {
            ensure!(written.get(name) > initial.get(name), "seed {seed}: no {name} to delete in {written:?}");
        }
        delete_data(cluster)?;
        // Workloads address the primary, so the secondary has only the key with which each of its servers was probed.
        let secondary = initial.clone().into_iter().chain([("KVS".to_owned(), 3)]).collect();
        for (server, expected) in [(0, initial), (setup.datacenter_size(), secondary)] {
            // Leaders register the servers, and replicate, in the background.
            wait_for("only the initial records", || {
                (records(cluster, server).ok()? == expected).then_some(())
            })
            .with_context(|| format!("seed {seed}, server {server}: {:?}", records(cluster, server)))?;
        }
        Ok(())
    })
}
