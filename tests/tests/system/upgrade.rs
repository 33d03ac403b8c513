//! The current binary opens the data of every released format, and returns the same responses as that release.

use anyhow::{Result, ensure};
use harness::{
    cluster::wait_for,
    needs::ensure_own_network,
    process::{binary, call},
    stored::{Datacenter, INDEX_FIELDS, configure, unpack, wait_same},
};
use serde_json::Value;
use std::path::{Path, PathBuf};

fn recording(format: u8) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/format-{format}"))
}

/// Lines of a log that an operator would act on.
fn errors(log: &str) -> Vec<&str> {
    // The Vault that the format 3 recording refers to is not running.
    let lines = log.lines().filter(|l| !l.contains("Vault is unreachable"));
    lines.filter(|l| l.contains("[ERROR]") || l.contains("panicked")).collect()
}

#[test]
fn data_directories_of_the_first_format_open_whole() -> Result<()> {
    open_data_directories(1)
}

#[test]
fn data_directories_of_the_second_format_open_whole() -> Result<()> {
    open_data_directories(2)
}

#[test]
fn data_directories_of_the_third_format_open_whole() -> Result<()> {
    // The server dials the addresses of Vault and of a peer in this recording.
    ensure_own_network()?;
    open_data_directories(3)
}

#[test]
fn data_directories_of_the_fourth_format_open_whole() -> Result<()> {
    open_data_directories(4)
}

#[test]
fn data_directories_of_the_fifth_format_open_whole() -> Result<()> {
    open_data_directories(5)
}

#[test]
fn replicated_prefixes_of_the_fifth_format_open_and_are_restored() -> Result<()> {
    let dir = harness::scratch("test-")?;
    let (recorded, archive) = unpack(&recording(5).join("secondary"), dir.path())?;
    let both = Datacenter::start(&binary()?, dir.path())?;
    let write = || call(both.server(), "PUT", "/v1/kv/shared/motd", "changed", "").status;
    wait_same(both.server(), &recorded.server, "", &[])?;
    ensure!(write() == 400, "the replica is writable");

    both.command(&["kv", "replication", "disable", "shared/"])?;
    ensure!(write() == 200);
    both.command(&["snapshot", "restore", &archive.display().to_string()])?;
    wait_same(both.server(), &recorded.server, "", &INDEX_FIELDS)?;
    ensure!(write() == 400, "the restored replica is writable");
    both.stop()
}

#[test]
fn export_resources_of_the_third_format_are_converted_by_the_first_write() -> Result<()> {
    const RESOURCE: &str = "/api/multicluster/v2/exportedservices/databases";
    ensure_own_network()?;
    let dir = harness::scratch("test-")?;
    let (recorded, _) = unpack(&recording(3), dir.path())?;
    let both = Datacenter::start(&binary()?, dir.path())?;
    wait_same(both.server(), &recorded.server, "", &[])?;
    let get = |path| serde_json::from_str::<Value>(&call(both.server(), "GET", path, "", "").body);
    let (resource, shown) = (get(RESOURCE)?, both.command(&["operator", "format"])?);
    ensure!(shown.starts_with("Written format: 3\n") && shown.contains("PeeringHistory"), "{shown}");

    let mut entry = get("/v1/config/exported-services/default")?;
    ensure!(entry["Meta"].take().is_object(), "the recording has no keys");
    let path = format!("/v1/config?cas={}", entry["ModifyIndex"]);
    let answer = call(both.server(), "PUT", &path, &entry.to_string(), "");
    ensure!(answer.body.trim() == "true", "{answer:?}");
    ensure!(get(RESOURCE)? == resource);
    let shown = both.command(&["operator", "format"])?;
    ensure!(shown.starts_with("Written format: 4\n") && shown.contains("ExportResources"), "{shown}");
    both.stop()
}

fn open_data_directories(format: u8) -> Result<()> {
    let dir = harness::scratch("test-")?;
    let (recorded, _) = unpack(&recording(format), dir.path())?;
    let both = Datacenter::start(&binary()?, dir.path())?;
    wait_same(both.server(), &recorded.server, "", &[])?;
    // Ignore indexes, since the client agent registers everything again.
    wait_same(both.client(), &recorded.client, "", &INDEX_FIELDS)?;
    for name in ["server", "client"] {
        let log = both.log(name);
        ensure!(errors(&log).is_empty(), "{name}: {:?}", errors(&log));
    }
    both.stop()
}

#[test]
fn archives_of_the_first_format_are_restored_whole() -> Result<()> {
    restore_archive(1)
}

#[test]
fn archives_of_the_second_format_are_restored_whole() -> Result<()> {
    restore_archive(2)
}

#[test]
fn archives_of_the_third_format_are_restored_whole() -> Result<()> {
    ensure_own_network()?;
    restore_archive(3)
}

#[test]
fn archives_of_the_fourth_format_are_restored_whole() -> Result<()> {
    restore_archive(4)
}

#[test]
fn archives_of_the_fifth_format_are_restored_whole() -> Result<()> {
    restore_archive(5)
}

fn restore_archive(format: u8) -> Result<()> {
    let dir = harness::scratch("test-")?;
    let (recorded, archive) = unpack(&recording(format), dir.path())?;
    // Start both agents without the recorded Raft state, so that it comes from the archive. They keep their own services and checks,
    // because an agent removes all others from its node within seconds of a restore.
    let empty = harness::scratch("test-")?;
    configure(&recording(format), empty.path())?;
    for node in ["server", "client"] {
        std::fs::create_dir_all(empty.path().join(node))?;
        for part in ["services", "checks"] {
            std::fs::rename(dir.path().join(node).join(part), empty.path().join(node).join(part))?;
        }
    }
    let both = Datacenter::start(&binary()?, empty.path())?;
    // Wait for each agent's first anti-entropy sync before restoring. It is done once the node has a WAN address.
    for node in ["server", "client"] {
        let path = format!("/v1/catalog/node/{node}");
        let synced = || call(both.server(), "GET", &path, "", "").body.contains(r#""wan":"#).then_some(());
        wait_for("the agent's first sync", synced)?;
    }
    let archive = archive.display().to_string();
    let shown = both.command(&["snapshot", "inspect", &archive])?;
    for kind in ["Node", "Service", "Check", "KVS", "Tombstone", "Session"] {
        ensure!(shown.lines().any(|l| l.split_whitespace().next() == Some(kind)), "no {kind} in:\n{shown}");
    }
    both.command(&["snapshot", "restore", &archive])?;
    wait_same(both.server(), &recorded.server, "", &INDEX_FIELDS)?;
    both.stop()
}
