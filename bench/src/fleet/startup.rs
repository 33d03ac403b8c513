//! Starts both datacenters and measures how long the clients take to converge.

use super::{
    api,
    catalog::Catalog,
    config::{CHECK_TARGET, DNS_TOKEN, ENTRY, Node, SERVERS},
    running::Fleet,
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{
    net::TcpListener,
    time::{Duration, Instant},
};

/// Runnable threads per core above which no client is started.
const RUNNABLE_MAX: usize = 16;

/// Starts the servers of both datacenters and their gateways, and creates the tokens.
pub fn servers(fleet: &mut Fleet) -> Result<()> {
    fleet.phase("start");
    let target = TcpListener::bind(CHECK_TARGET)?;
    std::thread::spawn(move || target.incoming().for_each(drop));
    SERVERS.into_iter().try_for_each(|server| fleet.start(server))?;
    fleet.until("three healthy servers", |_| api::servers_healthy())?;
    create_tokens(&fleet.clients)?;

    fleet.progress("federating the second datacenter");
    fleet.start(ENTRY)?;
    fleet.until("the first client", |_| api::get(ENTRY, "/v1/catalog/nodes"))?;
    fleet.start_gateway(ENTRY)?;
    fleet.until("the primary's gateway", |_| {
        ensure!(
            !api::list(ENTRY, "/v1/health/service/mesh-gateway?passing")?.is_empty(),
            "it is not healthy"
        );
        Ok(())
    })?;
    fleet.start(Node::Secondary)?;
    fleet.until("a read in dc2", |_| api::get(Node::Secondary, "/v1/catalog/nodes"))?;
    fleet.start_gateway(Node::Secondary)?;
    fleet.until("a read from dc1 in dc2", |_| api::get(ENTRY, "/v1/catalog/nodes?dc=dc2")).map(drop)
}

fn create_tokens(clients: &[Node]) -> Result<()> {
    let create = |token: Value| api::put(SERVERS[0], "/v1/acl/token", &token);
    create(json!({"SecretID": DNS_TOKEN, "TemplatedPolicies": [{"TemplateName": "builtin/dns"}]}))?;
    clients.iter().try_for_each(|client| {
        let services: Value = client.services().iter().map(|name| json!({"ServiceName": name})).collect();
        let node = json!({"NodeName": client.to_string(), "Datacenter": client.datacenter()});
        create(json!({"SecretID": client.token(), "NodeIdentities": [node], "ServiceIdentities": services}))
    })
}

/// Fails while threads queue for the cores. Every agent processes every join, and an agent that waits seconds for a core cannot
/// answer probes.
fn not_overloaded() -> Result<()> {
    let load = std::fs::read_to_string("/proc/loadavg")?;
    let runnable: usize = load.split([' ', '/']).nth(3).context("/proc/loadavg")?.parse()?;
    let cores = std::thread::available_parallelism()?.get();
    ensure!(runnable <= RUNNABLE_MAX * cores, "{runnable} threads are waiting for {cores} cores");
    Ok(())
}

/// Starts the other clients, at most `rate` a second. Returns the catalog that they converge to.
pub fn clients(fleet: &mut Fleet, rate: u32) -> Result<Catalog> {
    let (leader, elections, clients) = (api::leader()?, fleet.events.elections, fleet.clients.clone());
    let began = Instant::now();
    let mut next = began;
    for (&client, n) in clients.iter().filter(|client| **client != ENTRY).zip(1_u32..) {
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
        if not_overloaded().is_err() {
            fleet.until(&format!("starting more than {n} clients"), |_| not_overloaded())?;
        }
        next = Instant::now() + Duration::from_secs(1) / rate;
        fleet.start(client)?;
        if n % rate == 0 {
            fleet.watch()?;
        }
        if n % 100 == 0 {
            fleet.progress(&format!("{n} clients started"));
        }
    }
    fleet.time("starting all clients", began);
    // Reading the whole catalog again and again would slow the servers down, so each client is checked until it is complete.
    let mut unregistered = clients.clone();
    let mut registered = |_: &_| {
        while let Some(&client) = unregistered.last() {
            let checks = api::list(leader.0, &format!("/v1/health/node/{client}?stale"))?;
            ensure!(checks.len() > client.services().len(), "{client} is not registered");
            unregistered.pop();
        }
        Ok(())
    };
    fleet.wait(
        Instant::now(),
        [
            ("from the last start until every agent lists all members", &mut |events| events.agree()),
            ("from the last start until the catalog has all services", &mut registered),
        ],
    )?;
    let catalog = Catalog::read(leader.0)?;
    catalog.is_complete(&clients)?;
    fleet.no_further_election(leader, elections)?;
    Ok(catalog)
}
