//! The benchmark targets, one function each.

use crate::{
    access::{self, Read},
    client::{self, Through},
    cluster::{Agent, Plan, servers},
    counts, cpu, disk, dns,
    figure::{Figure, less, more},
    http,
    load::{self, figures},
    mesh,
    options::Options,
    peering, reads, scale,
    scenario::{leader, measure, registration, timed},
    turns, wake,
};
use anyhow::{Result, ensure};
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};

/// A benchmark scenario.
pub struct Target {
    /// The benchmark's ID. The `--only` flag accepts the whole ID or its first word.
    pub id: &'static str,
    /// The description.
    pub what: &'static str,
    /// The initial performance goal.
    pub first: &'static str,
    /// Runs the benchmark against the agent binary at the given path.
    pub run: fn(&Path, &Options) -> Result<Vec<Figure>>,
}

/// All targets, in run order.
pub const ALL: &[Target] = &[
    Target {
        id: "T1 default",
        what: "KV GET, 64 connections, 1 server",
        first: "4x rate and CPU",
        run: |p, o| kv_get(p, o, "", 64),
    },
    Target {
        id: "T1 stale",
        what: "KV GET, 64 connections, 1 server",
        first: "4x",
        run: |p, o| kv_get(p, o, "?stale", 64),
    },
    Target {
        id: "T1 consistent",
        what: "KV GET, 64 connections, 1 server",
        first: "4x",
        run: |p, o| kv_get(p, o, "?consistent", 64),
    },
    Target {
        id: "T1 one",
        what: "KV GET, 1 connection, 1 server",
        first: "p50 <= 80 us",
        run: |p, o| kv_get(p, o, "", 1),
    },
    Target {
        id: "T2 default",
        what: "KV GET, 64 connections, 3 servers",
        first: "–",
        run: |p, o| reads::saturated(p, o, "", 64),
    },
    Target {
        id: "T2 consistent",
        what: "KV GET, 64 connections, 3 servers",
        first: "4x",
        run: |p, o| reads::saturated(p, o, "?consistent", 64),
    },
    Target {
        id: "T2 stale",
        what: "KV GET, 64 connections, 3 servers",
        first: "–",
        run: |p, o| reads::saturated(p, o, "?stale", 64),
    },
    Target {
        id: "T2 640",
        what: "consistent KV GET, 640 connections, 3 servers",
        first: "–",
        run: |p, o| reads::saturated(p, o, "?consistent", 640),
    },
    Target {
        id: "T2 paced",
        what: "consistent KV GET at 5,000 per s, 3 servers",
        first: "–",
        run: |p, o| reads::paced(p, o, 0.0),
    },
    Target {
        id: "T2 mixed",
        what: "80 % consistent KV GET and 20 % PUT at 5,000 per s, 3 servers",
        first: "–",
        run: |p, o| reads::paced(p, o, 0.2),
    },
    Target {
        id: "T3 1",
        what: "KV PUT, 1 connection, 1 server",
        first: "1.5x",
        run: |p, o| kv_put(p, o, 1, 1),
    },
    Target {
        id: "T3 64",
        what: "KV PUT, 64 connections, 1 server",
        first: "6x, p99 <= 5 ms",
        run: |p, o| kv_put(p, o, 1, 64),
    },
    Target {
        id: "T3 256",
        what: "KV PUT, 256 connections, 1 server",
        first: "8x",
        run: |p, o| kv_put(p, o, 1, 256),
    },
    Target {
        id: "T4 1",
        what: "KV PUT, 1 connection, 3 servers",
        first: "2x",
        run: |p, o| kv_put(p, o, 3, 1),
    },
    Target {
        id: "T4 64",
        what: "KV PUT, 64 connections, 3 servers",
        first: "5x",
        run: |p, o| kv_put(p, o, 3, 64),
    },
    Target {
        id: "T4 256",
        what: "KV PUT, 256 connections, 3 servers",
        first: "5x",
        run: |p, o| kv_put(p, o, 3, 256),
    },
    Target {
        id: "T4 4096",
        what: "KV PUT, 4,096 connections, 3 servers",
        first: "–",
        run: |p, o| turns::exclusive(|| kv_put(p, o, 3, 4096)),
    },
    Target {
        id: "T5 1",
        what: "catalog register, 64 connections, 1 server",
        first: "10x",
        run: |p, o| register(p, o, 1),
    },
    Target {
        id: "T5 3",
        what: "catalog register, 64 connections, 3 servers",
        first: "20x",
        run: |p, o| register(p, o, 3),
    },
    Target {
        id: "T6 10",
        what: "health service of 10 instances, 16 connections",
        first: "8x",
        run: |p, o| health(p, o, 10),
    },
    Target {
        id: "T6 1000",
        what: "health service of 1,000 instances, 16 connections",
        first: "15x",
        run: |p, o| health(p, o, 1000),
    },
    Target {
        id: "T6 10000",
        what: "health service of 10,000 instances, 16 connections",
        first: "15x",
        run: |p, o| health(p, o, 10_000),
    },
    Target {
        id: "T7 1000",
        what: "one key changes, 1,000 watchers",
        first: "4x; <= 8 KiB",
        run: |p, o| wake::woken(p, o, 1_000, false),
    },
    Target {
        id: "T7 10000",
        what: "one key changes, 10,000 watchers",
        first: "4x; <= 8 KiB",
        run: |p, o| turns::exclusive(|| wake::woken(p, o, 10_000, false)),
    },
    Target {
        id: "T8 1000",
        what: "health of a service changes, 1,000 watchers",
        first: "6x",
        run: |p, o| wake::woken(p, o, 1_000, true),
    },
    Target {
        id: "T8 10000",
        what: "health of a service changes, 10,000 watchers",
        first: "6x",
        run: |p, o| turns::exclusive(|| wake::woken(p, o, 10_000, true)),
    },
    Target {
        id: "T9 A3",
        what: "DNS A of 3 instances",
        first: "6x",
        run: |p, o| dns_of(p, o, 3, "svc.service.consul", 1, 0),
    },
    Target {
        id: "T9 SRV3",
        what: "DNS SRV of 3 instances",
        first: "6x",
        run: |p, o| dns_of(p, o, 3, "svc.service.consul", 33, 0),
    },
    Target {
        id: "T9 A1000",
        what: "DNS A of 1,000 instances",
        first: "200x",
        run: |p, o| dns_of(p, o, 1000, "svc.service.consul", 1, 0),
    },
    Target {
        id: "T9 NX",
        what: "DNS NXDOMAIN",
        first: "5x",
        run: |p, o| dns_of(p, o, 3, "none.service.consul", 1, 3),
    },
    Target {
        id: "CLIENT dns10",
        what: "DNS A of 10 instances, through a client agent",
        first: "half of a server",
        run: |p, o| client::lookups(p, o, 10),
    },
    Target {
        id: "CLIENT dns1000",
        what: "DNS A of 1,000 instances, through a client agent",
        first: "half of a server",
        run: |p, o| client::lookups(p, o, 1000),
    },
    Target {
        id: "CLIENT nx",
        what: "DNS A of 2,000 names that do not exist, through a client agent",
        first: "half of a server",
        run: client::missing,
    },
    Target {
        id: "CLIENT health",
        what: "health service of 1,000 instances, 16 connections, through a client agent",
        first: "half of a server",
        run: |p, o| client::health(p, o, 1000, ""),
    },
    Target {
        id: "CLIENT stale",
        what: "stale health service of 10 instances, 16 connections, through a client agent",
        first: "half of a server",
        run: |p, o| client::health(p, o, 10, "&stale"),
    },
    Target {
        id: "CLIENT wake",
        what: "one of 1,000 instances changes, 100 watchers, through a client agent",
        first: "10x",
        run: |p, _| turns::exclusive(|| client::changes(p, 100, 5)),
    },
    Target {
        id: "CLIENT bytes",
        what: "20 changes of 1,000 instances, 5 watchers, through a client agent",
        first: "0.5x",
        run: |p, _| turns::exclusive(|| client::changes(p, 5, 20)),
    },
    Target {
        id: "CLIENT get",
        what: "KV GET, 64 connections, through a client agent",
        first: "5x",
        run: |p, o| client::reads(p, o, 64, Through::Follower),
    },
    Target {
        id: "CLIENT one",
        what: "KV GET, 1 connection, through a client agent",
        first: "–",
        run: |p, o| client::reads(p, o, 1, Through::Follower),
    },
    Target {
        id: "CLIENT leader",
        what: "KV GET, 1 connection, to the leader, through a client agent",
        first: "–",
        run: |p, o| client::reads(p, o, 1, Through::Leader),
    },
    Target {
        id: "CLIENT put",
        what: "KV PUT, 64 connections, through a client agent",
        first: "5x",
        run: client::writes,
    },
    Target {
        id: "DEPLOY 10",
        what: "200 agents resolve and watch 20 services of 10 instances",
        first: "the same at both sizes",
        run: |p, _| turns::exclusive(|| crate::deployment::run(p, 10)),
    },
    Target {
        id: "DEPLOY 100",
        what: "200 agents resolve and watch 20 services of 100 instances",
        first: "the same at both sizes",
        run: |p, _| turns::exclusive(|| crate::deployment::run(p, 100)),
    },
    Target {
        id: "T10",
        what: "start of one server until a write is answered",
        first: "<= 0.3 s",
        run: start,
    },
    Target {
        id: "T11",
        what: "idle memory with 20 services; size of the binary",
        first: "1/4; 1/5; 1/6",
        run: idle,
    },
    Target {
        id: "T12 m1",
        what: "leader killed, 3 servers, raft_multiplier 1",
        first: "0.8 s",
        run: |p, o| failover(p, o, 1),
    },
    Target {
        id: "T12 default",
        what: "leader killed, 3 servers, default configuration",
        first: "1.5 s",
        run: |p, o| failover(p, o, 0),
    },
    Target {
        id: "T13",
        what: "300,000 new keys of 256 B + 1 KiB, 256 connections, 3 servers",
        first: "5x; >= 0.7; <= 2",
        run: scale::fill,
    },
    Target {
        id: "T14",
        what: "10,000 nodes, 172,000 instances, 1 server",
        first: "15 s; 1/4; 2 s; 3 s",
        run: scale::estate,
    },
    Target {
        id: "WATCH",
        what: "10,000 writes a second beside 10,000 watchers of other keys",
        first: "no wake",
        run: |p, o| scale::beside(p, o, 10_000),
    },
    Target {
        id: "CHANGE 1000",
        what: "one of 1,000 keys changes under a watched prefix",
        first: "–",
        run: |p, o| crate::changes::run(p, o, 1_000),
    },
    Target {
        id: "CHANGE 100000",
        what: "one of 100,000 keys changes under a watched prefix",
        first: "<= 2x the cost with 1,000",
        run: |p, o| crate::changes::run(p, o, 100_000),
    },
    Target {
        id: "TXN set1",
        what: "transactions of 64 writes, 16 connections, 1 server",
        first: "–",
        run: |p, o| scale::txn(p, o, 1, "set"),
    },
    Target {
        id: "TXN set3",
        what: "transactions of 64 writes, 16 connections, 3 servers",
        first: "–",
        run: |p, o| scale::txn(p, o, 3, "set"),
    },
    Target {
        id: "TXN get",
        what: "transactions of 64 reads, 16 connections, 1 server",
        first: "–",
        run: |p, o| scale::txn(p, o, 1, "get"),
    },
    Target {
        id: "SNAP",
        what: "1 GB in 2,000 keys, 500 writes a second beside it, 1 server",
        first: "–",
        run: scale::snapshot,
    },
    Target {
        id: "SNAPJSON",
        what: "1 GB of JSON in 2,000 keys, 500 writes a second beside it, 1 server",
        first: "–",
        run: scale::snapshot_json,
    },
    Target {
        id: "IMPORT",
        what: "Consul snapshot of 1 GB with values of 1 KiB into an empty server",
        first: "–",
        run: crate::import::restore,
    },
    Target {
        id: "ACL kv",
        what: "KV GET, 64 connections, 1,000 tokens, 1 server",
        first: ">= 90 %",
        run: |p, o| access::share(p, o, Read::Key),
    },
    Target {
        id: "ACL health",
        what: "health service of 10 instances, 64 connections, 1,000 tokens",
        first: ">= 90 %",
        run: |p, o| access::share(p, o, Read::Health),
    },
    Target {
        id: "ACL dns",
        what: "DNS A of 10 instances, with a token",
        first: ">= 90 %",
        run: |p, o| access::share(p, o, Read::Dns),
    },
    Target { id: "ACL tokens", what: "100,000 tokens, 1 server", first: "–", run: access::tokens },
    Target {
        id: "ACL change",
        what: "a policy takes its rules back, until it holds on 3 servers",
        first: "–",
        run: access::change,
    },
    Target {
        id: "NOISY",
        what: "KV GET at 2,000 per s beside a flood on 64 connections",
        first: "2x the p99 alone",
        run: crate::noisy::run,
    },
    Target {
        id: "T15",
        what: "3 servers + 60 clients at once, encrypted",
        first: "10 s / 8 s / 20 MiB",
        run: crate::crowd::run,
    },
    Target {
        id: "MESH",
        what: "2,000 proxies at one server",
        first: "–",
        run: |p, o| mesh::streams(p, o, 2_000),
    },
    Target {
        id: "MESH10K",
        what: "10,000 proxies at one server, no CA rate limit",
        first: "20 KiB per proxy",
        run: mesh::many_streams,
    },
    Target {
        id: "P1",
        what: "peering, 1,000 services of 10 instances",
        first: "5x sync, 1/3 memory, 50 ms",
        run: |p, _| peering::sync(p, 1000),
    },
    Target {
        id: "P2",
        what: "peering, one service of 10,000 instances",
        first: "5x sync, 1/3 memory, 50 ms",
        run: |p, _| peering::sync(p, 1),
    },
];

fn kv_get(program: &Path, o: &Options, query: &'static str, connections: usize) -> Result<Vec<Figure>> {
    let agents = servers(program, 1, 1)?;
    load::run(agents[0].http, 64, Duration::from_secs(60), 10_000, |i| {
        http::request("PUT", &format!("/v1/kv/bench/{i}"), &[b'v'; 36])
    })?;
    let mut rng = SmallRng::seed_from_u64(1);
    let mut get =
        |_| http::request("GET", &format!("/v1/kv/bench/{}{query}", rng.random_range(0..9_900)), b"");
    Ok(measure(&agents, o, |length| load::run(agents[0].http, connections, length, u64::MAX, &mut get))?.1)
}

fn kv_put(program: &Path, o: &Options, n: u32, connections: usize) -> Result<Vec<Figure>> {
    let agents = servers(program, n, 1)?;
    let at = leader(&agents)?;
    let mut rng = SmallRng::seed_from_u64(1);
    let mut put = |i| {
        let path = format!("/v1/kv/bench/{}", rng.random_range(0..10_000));
        http::request("PUT", &path, format!("{i:036}").as_bytes())
    };
    let sync = (connections == 1).then(disk::fdatasync_us).transpose()?;
    let (m, mut out) =
        measure(&agents, o, |length| load::run(agents[at].http, connections, length, u64::MAX, &mut put))?;
    if let Some(sync) = sync {
        out.extend([less("fdatasync us", sync), less("p50 us above one fdatasync", m.p50_us - sync)]);
    }
    Ok(out)
}

fn register(program: &Path, o: &Options, n: u32) -> Result<Vec<Figure>> {
    let agents = servers(program, n, 1)?;
    let at = leader(&agents)?;
    let mut node = 0;
    let mut next = |_| {
        node += 1;
        registration(node, &format!("svc-{}", node % 200))
    };
    let (m, cpu) =
        timed(&agents, || load::run(agents[at].http, 64, Duration::from_secs(o.seconds), 20_000, &mut next))?;
    let mut out = figures(&m, cpu);
    out.push(less(
        "RSS KiB per registration",
        cpu::rss_mib(agents[at].pid())? * 1024.0 / m.count.max(1) as f64,
    ));
    let pass = |_| Ok(load::run(agents[at].http, 64, Duration::from_secs(120), 1_000, &mut next)?.count);
    out.extend(counts::per_operation(&agents, pass)?);
    Ok(out)
}

fn with_instances(program: &Path, instances: u64) -> Result<Vec<Agent>> {
    let agents = servers(program, 1, 1)?;
    let connections = instances.min(16) as usize;
    load::run(agents[0].http, connections, Duration::from_secs(120), instances, |i| registration(i, "svc"))?;
    let rows = http::json(agents[0].http, "/v1/health/service/svc?passing")?;
    ensure!(rows.as_array().map(Vec::len) == Some(instances as usize), "not all instances are registered");
    Ok(agents)
}

fn health(program: &Path, o: &Options, instances: u64) -> Result<Vec<Figure>> {
    let agents = with_instances(program, instances)?;
    let get = |_| http::request("GET", "/v1/health/service/svc?passing&stale", b"");
    let (m, mut out) = measure(&agents, o, |length| load::run(agents[0].http, 16, length, u64::MAX, get))?;
    out.push(more("MB/s", m.bytes_per_s / 1e6));
    Ok(out)
}

fn dns_of(
    program: &Path,
    o: &Options,
    instances: u64,
    name: &str,
    qtype: u16,
    rcode: u8,
) -> Result<Vec<Figure>> {
    let agents = with_instances(program, instances)?;
    Ok(measure(&agents, o, |length| dns::run(agents[0].dns, name, qtype, rcode, length))?.1)
}

fn start(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    let begin = Instant::now();
    let agent = Agent::spawn(program, &Plan::default())?;
    agent.ready(Duration::from_secs(60))?;
    Ok(vec![less("s", begin.elapsed().as_secs_f64())])
}

fn idle(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    let services: Vec<_> =
        (0..20).map(|i| json!({"name": format!("s{i}"), "port": 1000 + i, "check": {"ttl": "1h"}})).collect();
    let server = servers(program, 1, 1)?.remove(0);
    let plan = Plan {
        ip: "127.0.0.2".into(),
        server: false,
        join: vec![server.lan],
        extra: json!({"services": services}),
        ..Plan::default()
    };
    let client = Agent::spawn(program, &plan)?;
    client.ready(Duration::from_secs(60))?;
    // Read the memory once the services are in the catalog and the agent is idle.
    let end = Instant::now() + Duration::from_secs(30);
    while http::json(server.http, "/v1/catalog/services")?.as_object().map_or(0, serde_json::Map::len) < 21 {
        ensure!(Instant::now() < end, "services were not synced");
        std::thread::sleep(Duration::from_millis(50));
    }
    std::thread::sleep(Duration::from_secs(3));
    let size = std::fs::metadata(program)?.len() as f64 / f64::from(1 << 20);
    Ok(vec![
        less("server MiB", cpu::rss_mib(server.pid())?),
        less("client MiB", cpu::rss_mib(client.pid())?),
        less("anonymous server MiB", cpu::private_mib(server.pid())?),
        less("anonymous client MiB", cpu::private_mib(client.pid())?),
        less("binary MiB", size),
    ])
}

fn failover(program: &Path, _o: &Options, multiplier: u32) -> Result<Vec<Figure>> {
    let mut agents = servers(program, 3, multiplier)?;
    let at = leader(&agents)?;
    let mut dead = agents.remove(at);
    let begin = Instant::now();
    dead.child.kill()?;
    dead.child.wait()?;
    loop {
        if let Ok((200, body)) = http::once(agents[0].http, "PUT", "/v1/kv/after", b"1")
            && body == b"true"
        {
            return Ok(vec![less("s", begin.elapsed().as_secs_f64())]);
        }
        ensure!(begin.elapsed() < Duration::from_secs(60), "no leader came");
        std::thread::sleep(Duration::from_millis(5));
    }
}
