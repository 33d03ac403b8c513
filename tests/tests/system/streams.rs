//! A client agent answers from its streams, in a datacenter with ACLs and TLS.

use crate::secured::{self, MANAGEMENT, PROMETHEUS, ask, column, configure, get, metric, put, run};
use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, query_dns, wait_for},
    process::call,
};
use serde_json::json;

const HEALTH: &str = "/v1/health/service/web?ns=team&passing";
const NAME: &str = "web.service.team.ns.consul";
const LOOKUPS: usize = 300;

/// `web` has the instance 1. The client agents have the settings `hcl`.
fn start(hcl: [&str; 2]) -> Result<Cluster> {
    let cluster = secured::start(2, |node| {
        configure(node, PROMETHEUS);
        configure(node, &format!("acl {{ tokens {{ dns = {MANAGEMENT:?} }} }}"));
        if let Some(at) = ["client1", "client2"].iter().position(|name| node.name == *name) {
            configure(node, hcl[at]);
        }
    })?;
    register(&cluster.nodes[0], "web", 1)?;
    Ok(cluster)
}

fn register(node: &Node, name: &str, n: u8) -> Result<()> {
    let service = json!({ "Service": name, "Namespace": "team" });
    put(
        node,
        "/v1/catalog/register",
        &json!({ "Node": format!("n{n}"), "Address": format!("10.0.0.{n}"), "Service": service }),
    )
    .map(drop)
}

fn resolves(node: &Node, name: &str, records: usize) -> Result<()> {
    let found = || query_dns(node.dns(), name).ok().filter(|found| found.len() == records);
    wait_for(&format!("{records} records of {name}"), found).map(drop).with_context(|| node.log())
}

/// The requests to the servers that `LOOKUPS` lookups of a service and as many of missing ones cause.
fn requests_for_lookups(client: &Node) -> Result<usize> {
    let requests = || metric(client, "client_rpc ").context("no count of requests");
    let before = requests()?;
    for n in 0..LOOKUPS {
        ensure!(query_dns(client.dns(), NAME)?.len() == 1);
        ensure!(query_dns(client.dns(), &format!("none-{n}.service.team.ns.consul"))?.is_empty());
    }
    Ok((requests()? - before) as usize)
}

#[test]
fn lookups_reach_no_server_unless_streams_are_off() -> Result<()> {
    let cluster = start(["use_streaming_backend = true", "use_streaming_backend = false"])?;
    let (on, off) = (requests_for_lookups(&cluster.nodes[1])?, requests_for_lookups(&cluster.nodes[2])?);
    ensure!(on < LOOKUPS && off >= 3 * LOOKUPS, "{on} and {off} requests");
    register(&cluster.nodes[1], "none-7", 2)?;
    ensure!(
        query_dns(cluster.nodes[1].dns(), "none-7.service.team.ns.consul")?.len() == 1,
        "an agent sees its own writes"
    );
    register(&cluster.nodes[0], "none-8", 3)?;
    resolves(&cluster.nodes[1], "none-8.service.team.ns.consul", 1)
}

#[test]
fn a_stream_resumes_after_a_restart_and_follows_a_restore_and_a_revocation() -> Result<()> {
    let mut cluster = start(["dns_config { use_cache = false }", "dns_config { use_cache = true }"])?;
    let rules =
        r#"namespace "team" { service "web" { policy = "read" } } node_prefix "" { policy = "read" }"#;
    let reader = secured::token(&cluster.nodes[0], "reader", rules)?;
    let nodes = |client: &Node, query: &str| {
        Ok::<_, anyhow::Error>(column(
            &ask(client, "GET", &format!("{HEALTH}{query}"), "", &reader.secret)?,
            "/Node/Node",
        ))
    };
    for _ in 0..3 {
        ensure!(nodes(&cluster.nodes[1], "")? == json!(["n1"]));
        cluster.nodes[1..].iter().try_for_each(|client| resolves(client, NAME, 1))?;
    }
    let file = cluster.dir().join("backup.snap").display().to_string();
    run(&cluster.nodes[0], MANAGEMENT, &["snapshot", "save", &file])?;

    cluster.nodes[0].kill();
    let is_unanswered =
        || query_dns(cluster.nodes[1].dns(), NAME).unwrap_or_default().is_empty().then_some(());
    wait_for("the loss of the server to be noticed", is_unanswered)?;
    ensure!(query_dns(cluster.nodes[2].dns(), NAME)?.len() == 1, "use_cache answers without a server");
    secured::restart_server(&mut cluster)?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[1]);
    register(server, "web", 2)?;
    ensure!(nodes(client, "")? == json!(["n1", "n2"]));
    resolves(client, NAME, 2)?;
    let answered =
        |result| metric(server, &format!(r#"rpc_query_changes{{result="{result}"}}"#)).unwrap_or(0.0);
    ensure!(
        answered("delta") > 0.0 && ["initial", "compacted", "ahead", "epoch"].map(answered) == [0.0; 4],
        "a stream was listed again"
    );

    run(server, MANAGEMENT, &["snapshot", "restore", &file])?;
    ensure!(nodes(client, "")? == json!(["n1"]) && get(client, HEALTH)? == get(server, HEALTH)?);
    resolves(client, NAME, 1)?;

    ensure!(nodes(client, "&stale")? == json!(["n1"]) && nodes(client, "&stale")? == json!(["n1"]));
    secured::delete(client, &format!("/v1/acl/token/{}", reader.accessor))?;
    for query in ["&stale", ""] {
        ensure!(call(client.http(), "GET", &format!("{HEALTH}{query}"), "", &reader.secret).status == 403);
    }
    Ok(())
}
