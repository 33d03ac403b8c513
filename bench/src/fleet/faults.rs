//! Injects faults, measures the recovery from each, and checks the invariants afterwards.

use super::{
    api::{self, Broadcast},
    catalog::{Catalog, failed_nodes_are},
    config::{ENTRY, Node, SERVERS},
    running::Fleet,
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::time::{Duration, Instant};

/// How long after being killed a server may still be declared dead, even if it has restarted. This is one gossip probe plus the maximum
/// suspicion timeout for 10,000 members.
const FAILURE_DETECTION_MAX: Duration = Duration::from_secs(17);
/// How long the fleet is watched after the last recovery.
const FINAL_OBSERVATION: Duration = Duration::from_secs(15);
/// The path of a linearizable read, which succeeds only if the client reaches a server and a leader exists.
const READ: &str = "/v1/catalog/service/consul";
/// The service that every client registers while the servers are down.
const LATE_SERVICE: &str = "late";

/// Kills every tenth client.
pub fn kill_clients(fleet: &mut Fleet, baseline: &Catalog) -> Result<()> {
    fleet.phase("10 % of the clients killed");
    let (leader, elections) = (api::leader()?, fleet.events.elections);
    let victims: Vec<Node> = fleet.clients.iter().copied().skip(9).step_by(10).collect();
    let killed = fleet.kill(&victims)?;
    fleet.wait(
        killed,
        [
            ("until the catalog marks them as failed", &mut |events| failed_nodes_are(&events.killed)),
            ("until every agent lists them as failed", &mut |events| events.agree()),
        ],
    )?;
    verify(fleet, baseline, leader, elections).map(drop)
}

/// Kills the leader while every client sends a request, and restarts it once all agents see it as failed.
pub fn kill_leader(fleet: &mut Fleet, baseline: &Catalog) -> Result<()> {
    fleet.phase("leader killed");
    let ((victim, term), elections) = (api::leader()?, fleet.events.elections);
    let killed = fleet.kill(&[victim])?;
    let reads = Broadcast::send(&fleet.clients, "GET", READ, b"");
    let leader = reconnect(fleet, killed, term, reads)?;
    fleet.wait(killed, [("until every agent lists it as failed", &mut |events| events.agree())])?;
    let restarted = Instant::now();
    fleet.start(victim)?;
    fleet.wait(
        restarted,
        [
            ("from its restart until every agent lists it as alive", &mut |events| events.agree()),
            ("from its restart until there are three healthy voters", &mut |_| api::servers_healthy()),
        ],
    )?;
    fleet.events.killed.remove(&victim);
    verify(fleet, baseline, leader, elections + 1).map(drop)
}

/// Kills all servers and starts them again. In between, every client registers a service and sends a request.
pub fn restart_servers(fleet: &mut Fleet, baseline: &Catalog) -> Result<()> {
    fleet.phase("all servers restarted");
    let ((_, term), elections, clients) = (api::leader()?, fleet.events.elections, fleet.clients.clone());
    let killed = fleet.kill(&SERVERS)?;
    let service = json!({"Name": LATE_SERVICE, "Port": 80}).to_string();
    let registrations = Broadcast::send(&clients, "PUT", "/v1/agent/service/register", service.as_bytes());
    let reads = Broadcast::send(&clients, "GET", READ, b"");
    SERVERS.into_iter().try_for_each(|server| fleet.start(server))?;
    let leader = reconnect(fleet, killed, term, reads)?;
    let refused = registrations.failures();
    ensure!(refused.is_empty(), "{} clients did not accept a registration", refused.len());
    let mut registered = |_: &_| {
        let found = api::list(leader.0, &format!("/v1/catalog/service/{LATE_SERVICE}"))?.len();
        ensure!(found == clients.len(), "{found} of {} registrations arrived", clients.len());
        Ok(())
    };
    fleet.wait(
        killed,
        [
            ("until the catalog has a service that each client registered meanwhile", &mut registered),
            ("until there are three healthy voters", &mut |_| api::servers_healthy()),
            ("until every agent lists all members", &mut |events| events.agree()),
            ("until dc2 reads from dc1", &mut |_| {
                api::get(Node::Secondary, &format!("{READ}?dc=dc1")).map(drop)
            }),
            ("until dc1 reads from dc2", &mut |_| api::get(ENTRY, &format!("{READ}?dc=dc2")).map(drop)),
        ],
    )?;
    let baseline = &verify(fleet, baseline, leader, elections + 1)?;
    fleet.observe(FAILURE_DETECTION_MAX.saturating_sub(killed.elapsed()))?;
    fleet.events.killed.retain(|node| node.is_client());
    fleet.observe(FINAL_OBSERVATION)?;
    fleet.events.agree()?;
    failed_nodes_are(&fleet.events.killed)?;
    verify(fleet, baseline, leader, elections + 1).map(drop)
}

/// Waits for a leader and for a successful read on every client. Returns the leader and its term.
fn reconnect(fleet: &mut Fleet, since: Instant, old_term: u64, reads: Broadcast) -> Result<(Node, u64)> {
    // A restarted leader may claim its old term until it hears from the others, so only a committed write identifies the leader.
    let leader = fleet.until("a write", |_| {
        api::put(api::leader()?.0, "/v1/kv/fleet", &json!(1))?;
        api::leader()
    })?;
    fleet.time("until a write is committed", since);
    fleet.row("Raft term before; after", format!("{old_term}; {}", leader.1));
    let mut unserved = reads.failures();
    let failed = unserved.len();
    fleet.until("a read on every client", |_| {
        unserved = Broadcast::send(&unserved, "GET", READ, b"").failures();
        ensure!(unserved.is_empty(), "{} clients are not served", unserved.len());
        Ok(())
    })?;
    fleet.time("until every client has served a read", since);
    fleet.row("clients whose first read failed", failed);
    Ok(leader)
}

/// Checks the invariants after a recovery, and returns the current catalog.
fn verify(fleet: &mut Fleet, baseline: &Catalog, leader: (Node, u64), elections: usize) -> Result<Catalog> {
    fleet.no_further_election(leader, elections)?;
    let catalog = Catalog::read(leader.0)?;
    catalog.preserves(baseline, &fleet.events.killed)?;
    Ok(catalog)
}
