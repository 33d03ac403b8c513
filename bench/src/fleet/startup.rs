//! Starts both datacenters and measures how long the clients take to converge.

use super::{
    api,
    catalog::Catalog,
    config::{CHECK_TARGET, DNS_TOKEN, ENTRY, Node, SERVERS},
    running::Fleet,
    usage::datagrams,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};
use std::{net::TcpListener, time::Instant};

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

/// Starts the remaining clients in waves of `size`, waiting for convergence after each wave. Returns the final catalog.
///
/// Waves load the other agents far less than sequential joins would, because concurrent joins share gossip packets.
pub fn clients(fleet: &mut Fleet, size: usize) -> Result<Catalog> {
    let (leader, elections, clients) = (api::leader()?, fleet.events.elections, fleet.clients.clone());
    let (began, mut last, mut started) = (Instant::now(), Instant::now(), 0);
    let mut sent_before = 0.0;
    for wave in clients.chunks(size) {
        (last, sent_before) = (Instant::now(), datagrams()?);
        wave.iter().filter(|client| **client != ENTRY).try_for_each(|client| fleet.start(*client))?;
        let mut unregistered = wave.to_vec();
        fleet.until(&format!("a wave of clients after the first {started}"), |fleet| {
            fleet.events.agree()?;
            while let Some(&client) = unregistered.last() {
                let checks = api::list(leader.0, &format!("/v1/health/node/{client}?stale"))?;
                ensure!(checks.len() > client.services().len(), "{client} is not registered");
                unregistered.pop();
            }
            Ok(())
        })?;
        wave.iter().try_for_each(|client| fleet.lower_priority(*client))?;
        started += wave.len();
        fleet.progress(&format!("{started} clients started"));
    }
    fleet.time("until every agent lists all members and the catalog has all services", began);
    fleet.time("the same for the last wave", last);
    let sent = (datagrams()? - sent_before) / (started + SERVERS.len()) as f64;
    fleet.row("gossip packets sent per agent in the last wave", format!("{sent:.0}"));
    let catalog = Catalog::read(leader.0)?;
    catalog.is_complete(&clients)?;
    fleet.no_further_election(leader, elections)?;
    Ok(catalog)
}
