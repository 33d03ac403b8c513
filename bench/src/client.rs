//! Loads on a client agent of three servers, all on one core. The same load on that agent's server follows, for comparison.

use crate::{
    cluster::{Agent, Plan, cpu_of, servers},
    cpu, dns,
    figure::{Figure, less, median, more},
    http,
    load::{self, Measured, figures},
    options::Options,
    scenario::{leader, registration, timed},
    watchers::{Watchers, settle},
};
use anyhow::{Context as _, Result, bail, ensure};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::json;
use std::{
    net::SocketAddr,
    path::Path,
    time::{Duration, Instant},
};

const LIMIT: Duration = Duration::from_secs(120);
const KEYS: u64 = 10_000;
const HEALTH: &str = "/v1/health/service/svc?passing";

/// Which server the client agent uses.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Through {
    /// A follower, as for most agents.
    Follower,
    /// The leader.
    Leader,
}

/// Three servers, and then the client agent.
struct Site {
    agents: Vec<Agent>,
    /// The index of the client's server.
    server: usize,
}

/// One established TCP connection.
pub struct Connection {
    /// The other end.
    pub peer: SocketAddr,
    /// The bytes received from it.
    pub received: u64,
}

/// The connections to the RPC ports of `servers`, from processes other than those.
pub fn rpc_connections(servers: &[Agent]) -> Result<Vec<Connection>> {
    let output = std::process::Command::new("ss")
        .args(["-tinHOp", "state", "established"])
        .output()
        .context("run ss")?;
    let text = String::from_utf8(output.stdout)?;
    let is_own = |line: &str| servers.iter().any(|server| line.contains(&format!("pid={},", server.pid())));
    let connection = |line: &str| {
        let peer = line
            .split_whitespace()
            .nth(3)?
            .parse()
            .ok()
            .filter(|peer| servers.iter().any(|server| server.rpc == *peer))?;
        let received =
            line.split_whitespace().find_map(|word| word.strip_prefix("bytes_received:")?.parse().ok());
        Some(Connection { peer, received: received.unwrap_or(0) })
    };
    Ok(text.lines().filter(|line| !is_own(line)).filter_map(connection).collect())
}

/// The bytes that client agents have received on their open connections to `servers`.
pub fn received(servers: &[Agent]) -> Result<u64> {
    Ok(rpc_connections(servers)?.iter().map(|connection| connection.received).sum())
}

impl Site {
    /// Starts a datacenter with `instances` of `svc`.
    fn start(program: &Path, instances: u64, through: Through) -> Result<Self> {
        let mut agents = servers(program, 3, 1)?;
        let leader = leader(&agents)?;
        load::run(agents[leader].http, 16, LIMIT, instances, |i| registration(i, "svc"))?;
        // An agent picks its server at random.
        for attempt in 0..30 {
            let join = agents.iter().map(|server| server.lan).collect();
            let plan =
                Plan { ip: format!("127.0.1.{}", attempt + 1), server: false, join, ..Plan::default() };
            let client = Agent::spawn(program, &plan)?;
            client.ready(LIMIT)?;
            settle(&client)?;
            let before = rpc_connections(&agents)?;
            load::run(client.http, 1, LIMIT, 50, |_| http::request("GET", "/v1/kv/bench-ready", b""))?;
            let after = rpc_connections(&agents)?;
            let from = |all: &[Connection], server: &Agent| {
                all.iter().filter(|c| c.peer == server.rpc).map(|c| c.received).sum::<u64>()
            };
            let server = (0..3)
                .max_by_key(|&at| from(&after, &agents[at]).saturating_sub(from(&before, &agents[at])))
                .context("a server")?;
            if (server == leader) == (through == Through::Leader) {
                agents.push(client);
                return Ok(Self { agents, server });
            }
            http::once(client.http, "PUT", "/v1/agent/leave", b"")?;
        }
        bail!("no client agent chose the wanted server")
    }

    fn client(&self) -> &Agent {
        &self.agents[3]
    }

    fn compare(
        &self,
        options: &Options,
        mut load: impl FnMut(&Agent, Duration) -> Result<Measured>,
    ) -> Result<Vec<Figure>> {
        let length = Duration::from_secs(options.seconds);
        let ((measured, servers), cpu) = timed(&self.agents, || {
            let before = cpu_of(&self.agents[..3])?;
            Ok((load(self.client(), length)?, cpu_of(&self.agents[..3])? - before))
        })?;
        let (direct, _cpu) = timed(&self.agents, || load(&self.agents[self.server], length))?;
        let mut out = figures(&measured, cpu);
        out.extend([
            less("servers' CPU us per op", servers.as_micros() as f64 / measured.count.max(1) as f64),
            more("per s at the server", direct.rate),
            more("share of the server's rate", measured.rate / direct.rate),
        ]);
        Ok(out)
    }
}

/// DNS lookups of a service.
pub fn lookups(program: &Path, options: &Options, instances: u64) -> Result<Vec<Figure>> {
    let site = Site::start(program, instances, Through::Follower)?;
    site.compare(options, |agent, length| dns::run(agent.dns, "svc.service.consul", 1, 0, length))
}

/// DNS lookups of 2,000 services that do not exist.
pub fn missing(program: &Path, options: &Options) -> Result<Vec<Figure>> {
    let site = Site::start(program, 10, Through::Follower)?;
    let names: Vec<_> = (0..2000).map(|n| format!("none-{n}.service.consul")).collect();
    site.compare(options, |agent, length| dns::run_over(agent.dns, &names, 1, 3, length))
}

/// Reads of the passing instances of a service. `query` is appended to the path.
pub fn health(program: &Path, options: &Options, instances: u64, query: &str) -> Result<Vec<Figure>> {
    let site = Site::start(program, instances, Through::Follower)?;
    let get = |_| http::request("GET", &format!("{HEALTH}{query}"), b"");
    site.compare(options, |agent, length| load::run(agent.http, 16, length, u64::MAX, get))
}

fn put(key: u64) -> Vec<u8> {
    http::request("PUT", &format!("/v1/kv/bench/{key}"), &[b'v'; 36])
}

/// Default reads of random keys.
pub fn reads(program: &Path, options: &Options, connections: usize, through: Through) -> Result<Vec<Figure>> {
    let (site, mut rng) = (Site::start(program, 1, through)?, SmallRng::seed_from_u64(1));
    load::run(site.agents[site.server].http, 64, LIMIT, KEYS, put)?;
    let mut get = |_| http::request("GET", &format!("/v1/kv/bench/{}", rng.random_range(0..KEYS)), b"");
    site.compare(options, |agent, length| load::run(agent.http, connections, length, u64::MAX, &mut get))
}

/// Writes of random keys.
pub fn writes(program: &Path, options: &Options) -> Result<Vec<Figure>> {
    let (site, mut rng) = (Site::start(program, 1, Through::Follower)?, SmallRng::seed_from_u64(1));
    site.compare(options, |agent, length| {
        load::run(agent.http, 64, length, u64::MAX, |_| put(rng.random_range(0..KEYS)))
    })
}

/// One check of a service with 1,000 instances changes, and `watchers` blocking queries return.
pub fn changes(program: &Path, watchers: usize, changes: usize) -> Result<Vec<Figure>> {
    let site = Site::start(program, 1000, Through::Follower)?;
    let (client, servers) = (site.client(), &site.agents[..3]);
    let query = |index| format!("{HEALTH}&index={index}&wait=10m");
    let index = http::index(client.http, HEALTH)?;
    let mut open = Watchers::open(client, watchers, |_| query(index))?;
    open.repeat_with(query);
    let (bytes, mut took) = (received(servers)?, Vec::new());
    let busy = cpu::Stopwatch::start(servers[site.server].pid())?;
    for status in ["critical", "passing"].into_iter().cycle().take(changes) {
        let check = json!({"CheckID": "svc-0", "Name": "health", "Status": status, "ServiceID": "svc-0"});
        let body = json!({"Node": "node-0", "SkipNodeUpdate": true, "Check": check}).to_string();
        let begun = Instant::now();
        let write = http::send(servers[site.server].http, "PUT", "/v1/catalog/register", body.as_bytes())?;
        ensure!(open.answered(watchers, LIMIT)? == watchers, "not all watchers were answered");
        took.push(begun.elapsed().as_secs_f64() * 1e3);
        ensure!(http::receive(write)?.0 == 200, "the write failed");
        settle(client)?;
    }
    Ok(vec![
        less("ms to the last", median(took)),
        less("KB from the servers", received(servers)?.saturating_sub(bytes) as f64 / 1e3),
        less("CPU ms of its server", busy.elapsed()?.as_secs_f64() * 1e3),
    ])
}
