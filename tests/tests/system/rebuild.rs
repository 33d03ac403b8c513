//! Servers that are rebuilt with empty disks while the other agents keep running.

use crate::secured::run;
use anyhow::{Context, Result, ensure};
use harness::cluster::{Cluster, Node, wait_for};

const FAST_WAN: &str =
    r#"retry_interval_wan = "1s" gossip_wan { probe_interval = "500ms" probe_timeout = "250ms" }"#;

/// Starts a single-server datacenter that accepts no LAN joins. Otherwise the example configuration's `retry_join` would merge it with the
/// other servers.
fn start(cluster: &mut Cluster, name: &str, datacenter: &str, join: &[&str]) -> Result<()> {
    let node = cluster.node_mut(name)?;
    let hcl = format!(
        r#"datacenter = {datacenter:?} primary_datacenter = "dc1" bootstrap_expect = 1 serf_lan_allowed_cidrs = ["{}/32"]
           ports {{ serf_wan = {} }} retry_join_wan = {join:?} {FAST_WAN}"#,
        node.ip,
        node.wan().port(),
    );
    node.args = vec!["-hcl".into(), hcl];
    node.start()
}

fn wait_for_write(cluster: &Cluster, from: &str, datacenter: &str, value: &str) -> Result<()> {
    let (node, path) = (cluster.node(from)?, format!("/v1/kv/k?dc={datacenter}"));
    let written = || (node.call("PUT", &path, value).body.trim() == "true").then_some(());
    wait_for(&format!("a write of {from} in {datacenter}"), written).map(drop).with_context(|| cluster.logs())
}

fn wan_status(of: &Node, name: &str) -> Option<u64> {
    of.get("/v1/agent/members?wan=1")?.as_array()?.iter().find(|m| m["Name"] == name)?["Status"].as_u64()
}

#[test]
fn a_secondary_joins_a_rebuilt_primary_and_no_other_address_of_its_list() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    start(&mut cluster, "server1", "dc1", &[])?;
    start(&mut cluster, "server2", "dc2", &["127.0.0.1", "127.0.0.3"])?;
    wait_for_write(&cluster, "server2", "dc1", "old")?;
    cluster.node_mut("server1")?.kill();

    start(&mut cluster, "server3", "other", &[])?;
    let secondary = cluster.node("server2")?;
    let refused = || secondary.log().contains("does not belong to the datacenter").then_some(());
    wait_for("a search that meets the other datacenter", refused).with_context(|| cluster.logs())?;
    ensure!(wan_status(secondary, "server3.other").is_none());

    let rebuilt = cluster.node_mut("server3")?;
    rebuilt.kill();
    std::fs::remove_dir_all(rebuilt.data_dir())?;
    start(&mut cluster, "server3", "dc1", &[])?;
    wait_for_write(&cluster, "server2", "dc1", "new")?;
    ensure!(cluster.node("server3")?.call("GET", "/v1/kv/k?raw", "").body == "new");
    Ok(())
}

#[test]
fn a_secondary_that_is_rebuilt_too_early_federates_once_the_old_one_is_dead() -> Result<()> {
    let mut cluster = Cluster::new(3, 0)?;
    start(&mut cluster, "server1", "dc1", &[])?;
    start(&mut cluster, "server2", "dc2", &["127.0.0.1"])?;
    wait_for_write(&cluster, "server1", "dc2", "old")?;
    start(&mut cluster, "server3", "dc2", &["127.0.0.1"])?;
    let primary = cluster.node("server1")?;
    let refused = || primary.log().contains("belongs to another cluster").then_some(());
    wait_for("the refusal of the second dc2", refused).with_context(|| cluster.logs())?;
    cluster.node_mut("server2")?.kill();
    wait_for_write(&cluster, "server1", "dc2", "new")?;
    ensure!(cluster.node("server3")?.call("GET", "/v1/kv/k?raw", "").body == "new");
    wait_for_write(&cluster, "server3", "dc1", "back")
}

#[test]
fn a_client_with_auto_encrypt_gets_a_certificate_from_a_rebuilt_server() -> Result<()> {
    let mut cluster = Cluster::new(1, 1)?;
    let settings = "bootstrap_expect = 1 auto_encrypt { allow_tls = true }";
    cluster.node_mut("server1")?.args = vec!["-hcl".into(), settings.into()];
    cluster.verify("server1", "dc1")?;
    super::auto_encrypt::without_certificate(&mut cluster, "client1", "auto_encrypt { tls = true }")?;
    cluster.start()?;
    wait_for_write(&cluster, "client1", "dc1", "old")?;
    let server = cluster.node_mut("server1")?;
    server.kill();
    std::fs::remove_dir_all(server.data_dir())?;
    server.start()?;
    wait_for_write(&cluster, "client1", "dc1", "new")
}

/// Waits until the secondary `server2` has exactly these keys and config entries, and holds deletions or does not.
fn wait_for_replica(cluster: &Cluster, names: &[&str], is_held: bool) -> Result<()> {
    let node = cluster.node("server2")?;
    let listed = |path, field| {
        let rows = node.get(path).unwrap_or_default();
        Vec::from_iter(
            rows.as_array().into_iter().flatten().filter_map(|row| Some(row[field].as_str()?.to_owned())),
        )
    };
    let matches = || {
        let view = node.get("/v1/operator/federation")?;
        let rows = view["Replication"].as_array()?;
        let holds = |kind| {
            rows.iter().any(|row| {
                row["Kind"] == kind
                    && row["Healthy"] == false
                    && row["LastError"].to_string().contains("are held")
            })
        };
        (["deletions", "kv", "config-entries"].map(holds) == [is_held; 3]
            && listed("/v1/kv/k?recurse", "Key") == names
            && listed("/v1/config/service-defaults", "Name") == names)
            .then_some(())
    };
    wait_for(&format!("{names:?} in the secondary, held: {is_held}"), matches)
        .map(drop)
        .with_context(|| cluster.logs())
}

/// Starts `server1` as an empty primary, and writes a key and a config entry there. Returns its trust domain once the secondary has that too.
fn new_primary(cluster: &mut Cluster, name: &str) -> Result<String> {
    let primary = cluster.node_mut("server1")?;
    if primary.runs() {
        primary.kill();
        std::fs::remove_dir_all(primary.data_dir())?;
    }
    start(cluster, "server1", "dc1", &[])?;
    let domain = |node| {
        Some(cluster.node(node).ok()?.get("/v1/connect/ca/roots")?["TrustDomain"].as_str()?.to_owned())
    };
    let shared =
        || domain("server1").filter(|own| !own.is_empty() && domain("server2").as_ref() == Some(own));
    let (domain, _) = wait_for("the same trust domain", shared).with_context(|| cluster.logs())?;
    let entry = format!(r#"{{"Kind":"service-defaults","Name":"{name}"}}"#);
    for (path, body) in [(format!("/v1/kv/{name}"), ""), ("/v1/config".to_owned(), &entry)] {
        ensure!(cluster.node("server1")?.call("PUT", &path, body).body.trim() == "true");
    }
    Ok(domain)
}

#[test]
fn deletions_of_another_primary_wait_for_its_backup_or_an_operator() -> Result<()> {
    let mut cluster = Cluster::new(2, 0)?;
    start(&mut cluster, "server2", "dc2", &["127.0.0.1"])?;
    new_primary(&mut cluster, "k1")?;
    let backup = cluster.dir().join("primary.snap").display().to_string();
    run(cluster.node("server1")?, "", &["snapshot", "save", &backup])?;
    run(cluster.node("server2")?, "", &["kv", "replication", "enable", "k"])?;
    wait_for_replica(&cluster, &["k1"], false)?;

    let domain = new_primary(&mut cluster, "k2")?;
    wait_for_replica(&cluster, &["k1", "k2"], true)?;
    let held = cluster.dir().join("secondary.snap").display().to_string();
    run(cluster.node("server2")?, "", &["snapshot", "save", &held])?;
    run(cluster.node("server2")?, "", &["snapshot", "restore", &held])?;
    cluster.node_mut("server2")?.kill();
    cluster.node_mut("server2")?.start()?;
    wait_for_replica(&cluster, &["k1", "k2"], true)?;

    let accept =
        |node, domain| run(cluster.node(node)?, "", &["operator", "federation", "-accept-primary", domain]);
    ensure!(accept("server1", &domain).is_err() && accept("server2", "dc1").is_err());
    ensure!(accept("server2", "other.consul").is_err());
    accept("server2", &domain)?;
    wait_for_replica(&cluster, &["k2"], false)?;
    ensure!(!run(cluster.node("server2")?, "", &["operator", "format"])?.contains("ExpectedPrimary"));

    // The backup is of a cluster that is no longer the accepted one, unlike a new backup.
    let newer = cluster.dir().join("newer.snap").display().to_string();
    run(cluster.node("server1")?, "", &["snapshot", "save", &newer])?;
    run(cluster.node("server1")?, "", &["snapshot", "restore", &backup])?;
    wait_for_replica(&cluster, &["k1", "k2"], true)?;
    run(cluster.node("server1")?, "", &["snapshot", "restore", &newer])?;
    wait_for_replica(&cluster, &["k2"], false)?;

    let path = format!("/v1/operator/federation/primary?trust-domain={domain}");
    ensure!(cluster.node("server2")?.call("PUT", &path, "").body.trim() == r#"{"Confirmed":true}"#);
    cluster.node_mut("server1")?.kill();
    ensure!(cluster.node("server2")?.call("PUT", &path, "").body.trim() == r#"{"Confirmed":false}"#);
    Ok(())
}
