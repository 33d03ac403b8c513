//! What a deployment costs the servers, while 200 client agents each resolve and watch the same 20 services.

use crate::{
    client::received,
    cluster::{Agent, Plan, cpu_of, servers},
    cpu, dns,
    figure::{Figure, less},
    http, load,
    scenario::{leader, registration},
    watchers::Watchers,
};
use anyhow::{Result, ensure};
use std::{
    path::Path,
    time::{Duration, Instant},
};

const AGENTS: usize = 200;
/// The agents that start at once.
const WAVE: usize = 20;
const SERVICES: u64 = 20;
/// Each moves one instance to another port. Every agent then answers its watcher, and resolves that service.
const CHANGES: u64 = 40;
const LIMIT: Duration = Duration::from_secs(300);

/// Measures it for services of `instances` each. The agents share the load's core.
pub fn run(program: &Path, instances: u64) -> Result<Vec<Figure>> {
    let servers = servers(program, 3, 5)?;
    let to = servers[leader(&servers)?].http;
    let name = |n: u64| format!("svc-{}", n % SERVICES);
    load::run(to, 16, LIMIT, SERVICES * instances, |i| registration(i, &name(i)))?;
    let mut clients = Vec::new();
    for n in 0..AGENTS {
        let join = servers.iter().map(|server| server.lan).collect();
        let plan =
            Plan { ip: format!("127.0.1.{}", n + 1), server: false, join, core: Some(1), ..Plan::default() };
        clients.push(Agent::spawn(program, &plan)?);
        if clients.len().is_multiple_of(WAVE) {
            clients[n + 1 - WAVE..].iter().try_for_each(|client| client.ready(LIMIT))?;
        }
    }
    let path = move |n| format!("/v1/health/service/{}?passing", name(n));
    let mut watchers = Vec::new();
    for service in 0..SERVICES {
        let query = move |index| format!("{}&index={index}&wait=10m", path(service));
        let index = http::index(to, &path(service))?;
        let mut open = Watchers::open_at(&Vec::from_iter(&clients), |_| query(index))?;
        open.repeat_with(query);
        watchers.push(open);
    }
    let mut deploy = |changes: std::ops::Range<u64>| {
        for change in changes {
            let moved = String::from_utf8(registration(change % SERVICES, &name(change)))?
                .replace(":8080", &format!(":{}", 9000 + change));
            ensure!(http::receive(http::send_bytes(to, moved.as_bytes())?)?.0 == 200, "the write failed");
            ensure!(
                watchers[(change % SERVICES) as usize].answered(AGENTS, LIMIT)? == AGENTS,
                "not all watchers were answered"
            );
            for client in &clients {
                ensure!(
                    dns::answers(client.dns, &format!("{}.service.consul", name(change)))? > 0,
                    "a service did not resolve"
                );
            }
        }
        Ok(())
    };
    deploy(0..SERVICES)?;
    let (bytes, busy, begun) = (received(&servers)?, cpu_of(&servers)?, Instant::now());
    deploy(SERVICES..SERVICES + CHANGES)?;
    let each = |total: f64| total / CHANGES as f64;
    Ok(vec![
        less("servers' CPU ms per change", each((cpu_of(&servers)? - busy).as_secs_f64() * 1e3)),
        less("ms per change", each(begun.elapsed().as_secs_f64() * 1e3)),
        less("KB from the servers per change", each(received(&servers)?.saturating_sub(bytes) as f64 / 1e3)),
        less("anonymous MiB of an agent", cpu::private_mib(clients[0].pid())?),
    ])
}
