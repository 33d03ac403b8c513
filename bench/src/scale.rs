//! Benchmarks at scale: many watchers, keys, bytes or nodes.

use crate::{
    cluster::{Agent, Plan, cpu_of, servers},
    counts, cpu, disk,
    figure::{Figure, less, more},
    http,
    load::{self, Shape, figures},
    options::Options,
    scenario::{leader, timed},
    turns,
    watchers::Watchers,
};
use anyhow::{Result, ensure};
use base64::{Engine, engine::general_purpose::STANDARD};
use rand::{Rng, RngExt, SeedableRng, rngs::SmallRng};
use serde_json::json;
use std::{path::Path, thread, time::Duration};

const LONG: Duration = Duration::from_secs(600);

/// Starts a single server that allows many connections per client.
fn alone(program: &Path, extra: serde_json::Value) -> Result<Agent> {
    let agent = Agent::spawn(program, &Plan { extra, ..Plan::default() })?;
    agent.ready(Duration::from_secs(60))?;
    Ok(agent)
}

/// Measures how much watchers of unrelated keys slow down writes.
pub fn beside(program: &Path, o: &Options, watchers: usize) -> Result<Vec<Figure>> {
    const RATE: f64 = 10_000.0;
    let agent = alone(program, json!({}))?;
    let write = |seed| {
        let mut rng = SmallRng::seed_from_u64(seed);
        move |i: u64| {
            let key = format!("/v1/kv/busy/{}", rng.random_range(0..10_000));
            http::request("PUT", &key, format!("{i:036}").as_bytes())
        }
    };
    let shape =
        Shape { connections: 64, length: Duration::from_secs(o.seconds), total: u64::MAX, rate: RATE };
    let measured = |seed| -> Result<(f64, f64)> {
        let before = cpu::cpu_time(agent.pid())?;
        let m = load::shaped(agent.http, shape, write(seed), || true)?;
        let cpu = cpu::cpu_time(agent.pid())? - before;
        Ok((m.rate, cpu.as_micros() as f64 / m.count.max(1) as f64))
    };
    measured(0)?;
    let (_, without) = measured(1)?;
    let index = http::index(agent.http, "/v1/kv/idle/none")?;
    let mut open = Watchers::open(&agent, watchers, |i| format!("/v1/kv/idle/{i}?index={index}&wait=10m"))?;
    let (rate, with) = measured(2)?;
    let spurious = open.take(Duration::from_millis(500))?;
    Ok(vec![
        more("writes per s", rate),
        less("CPU us per write without watchers", without),
        less("CPU us per write with them", with),
        less("watchers answered though nothing of theirs changed", spurious as f64),
    ])
}

/// Measures transactions of 64 writes or 64 reads, depending on `verb`.
pub fn txn(program: &Path, o: &Options, n: u32, verb: &str) -> Result<Vec<Figure>> {
    const OPERATIONS: u64 = 64;
    let agents = servers(program, n, 1)?;
    let at = leader(&agents)?;
    let value = STANDARD.encode([b'v'; 36]);
    let body = |seed: u64| {
        let mut rng = SmallRng::seed_from_u64(seed);
        let operations: Vec<_> = (0..OPERATIONS)
            .map(|_| {
                let key = format!("bench/{}", rng.random_range(0..10_000));
                if verb == "set" {
                    json!({"KV": {"Verb": "set", "Key": key, "Value": value}})
                } else {
                    json!({"KV": {"Verb": verb, "Key": key}})
                }
            })
            .collect();
        http::request("PUT", "/v1/txn", json!(operations).to_string().as_bytes())
    };
    load::run(agents[at].http, 64, LONG, 10_000, |i| {
        http::request("PUT", &format!("/v1/kv/bench/{i}"), &[b'v'; 36])
    })?;
    let (m, cpu) =
        timed(&agents, || load::run(agents[at].http, 16, Duration::from_secs(o.seconds), u64::MAX, body))?;
    let operations = OPERATIONS as f64;
    let mut out = vec![
        more("operations per s", m.rate * operations),
        less("CPU us per operation", cpu.as_micros() as f64 / (m.count.max(1) as f64 * operations)),
        less("p50 us of a transaction", m.p50_us),
        less("p99 us of a transaction", m.p99_us),
    ];
    let pass = |length| Ok(load::run(agents[at].http, 16, length, u64::MAX, body)?.count * OPERATIONS);
    out.extend(counts::per_operation(&agents, pass)?);
    Ok(out)
}

/// Benchmark T13: fills a three-server cluster with 256-byte keys and 1 KiB values.
pub fn fill(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    const KEYS: u64 = 300_000;
    const RAW: u64 = 256 + 1024;
    let agents = servers(program, 3, 1)?;
    let at = leader(&agents)?;
    let mut rng = SmallRng::seed_from_u64(1);
    let mut value = [0; 1024];
    let written_before = agents[at].device_written()?;
    let before = cpu_of(&agents)?;
    let m = load::run(agents[at].http, 256, LONG, KEYS, |i| {
        rng.fill_bytes(&mut value);
        let key = format!("/v1/kv/{i:0>249}");
        http::request("PUT", &key, &value)
    })?;
    let raw = (m.count * RAW) as f64;
    let mut out = figures(&m, cpu_of(&agents)? - before);
    let rss = cpu::rss_mib(agents[at].pid())? * f64::from(1 << 20) / raw;
    let written = (agents[at].device_written()? - written_before) as f64 / 3.0 / raw;
    out.push(less("p99.9 us", m.p999_us));
    out.push(more("slowest second / median one", m.slowest_second()));
    out.push(less("leader's RSS / raw", rss));
    out.push(less("written by a server / raw", written));
    Ok(out)
}

/// Measures saving a snapshot with 1 GB of incompressible values under load, and restoring it.
pub fn snapshot(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    save_and_restore(program, SmallRng::fill_bytes)
}

/// As [`snapshot`], with JSON values that compress to about a quarter.
pub fn snapshot_json(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    save_and_restore(program, |rng, mut value| {
        while !value.is_empty() {
            let object = format!(
                r#"{{"id":"{:032x}","service":"svc-{}","address":"10.0.{}.{}","port":{},"tags":["v1","primary"],"enabled":{},"timeout_ms":{}}},"#,
                rng.random::<u128>(),
                rng.random_range(0..500),
                rng.random::<u8>(),
                rng.random::<u8>(),
                rng.random_range(8000..8100),
                rng.random::<bool>(),
                rng.random_range(0..5000),
            );
            let (head, rest) = value.split_at_mut(object.len().min(value.len()));
            head.copy_from_slice(&object.as_bytes()[..head.len()]);
            value = rest;
        }
    })
}

fn save_and_restore(program: &Path, fill: fn(&mut SmallRng, &mut [u8])) -> Result<Vec<Figure>> {
    const VALUE: usize = 500 << 10;
    const VALUES: u64 = 2_000;
    disk::wait_idle()?;
    let agent = alone(program, json!({}))?;
    let mut rng = SmallRng::seed_from_u64(1);
    let mut value = vec![0; VALUE];
    let large = |i| {
        fill(&mut rng, &mut value);
        http::request("PUT", &format!("/v1/kv/large/{i}"), &value)
    };
    let filled = turns::timed(vec![agent.pid()], || load::run(agent.http, 4, LONG, VALUES, large))?;
    let rss_before = cpu::rss_mib(agent.pid())?;
    let mut archive = disk::memory_file()?;
    let small = |i: u64| http::request("PUT", &format!("/v1/kv/small/{}", i % 1_000), b"0123456789");
    let shape = Shape { connections: 8, length: LONG, total: u64::MAX, rate: 500.0 };
    // Baseline: the same load on an otherwise idle server.
    let brief = Shape { length: Duration::from_secs(3), ..shape };
    let quiet = turns::timed(vec![agent.pid()], || load::shaped(agent.http, brief, small, || true))?;

    // Runs a snapshot transfer under load. Returns the response size, the load's results and the peak memory.
    let under_load = |transfer: &mut (dyn FnMut() -> Result<u64> + Send)| {
        turns::timed(vec![agent.pid()], || {
            thread::scope(|scope| {
                let worker = scope.spawn(transfer);
                let mut peak = 0.0_f64;
                // Tolerate failed requests, because Consul rejects writes while it restores a snapshot.
                let m = load::tolerant(agent.http, shape, small, || {
                    peak = peak.max(cpu::rss_mib(agent.pid()).unwrap_or(0.0));
                    !worker.is_finished()
                });
                let bytes = worker.join().map_err(|_panic| anyhow::anyhow!("the worker panicked"))??;
                Ok((bytes, m?, peak))
            })
        })
    };
    let (bytes, during_save, save_peak) =
        under_load(&mut || http::stream(agent.http, "GET", "/v1/snapshot", None, &mut archive))?;
    std::io::Seek::rewind(&mut archive)?;
    let (_, during_restore, restore_peak) = under_load(&mut || {
        http::stream(agent.http, "PUT", "/v1/snapshot", Some((&mut archive, bytes)), &mut std::io::sink())
    })?;
    // Keep the load running through the Raft snapshot and log purge that follow a restore.
    let settling = Shape { length: Duration::from_secs(12), ..shape };
    let after_restore =
        turns::timed(vec![agent.pid()], || load::tolerant(agent.http, settling, small, || true))?;
    let (status, last) = http::once(agent.http, "GET", &format!("/v1/kv/large/{}?raw", VALUES - 1), b"")?;
    ensure!(status == 200 && last == value, "the last value differs after the restore");
    Ok(vec![
        more("MB/s written before", filled.rate * VALUE as f64 / 1e6),
        less("longest write ms without", quiet.max_us / 1e3),
        less("save s", during_save.took.as_secs_f64()),
        less("longest write ms during the save", during_save.max_us / 1e3),
        less("archive MiB", bytes as f64 / f64::from(1 << 20)),
        less("restore s", during_restore.took.as_secs_f64()),
        less("longest write ms during the restore", during_restore.max_us / 1e3),
        less("longest write ms in the 12 s after the restore", after_restore.max_us / 1e3),
        less(
            "writes that failed",
            (during_save.failed + during_restore.failed + after_restore.failed) as f64,
        ),
        less("RSS MiB before", rss_before),
        less("most RSS MiB during the save", save_peak),
        less("most RSS MiB during the restore", restore_peak),
        less("most RSS during the restore / RSS before", restore_peak / rss_before),
        less("data directory MiB", agent.disk()? as f64 / f64::from(1 << 20)),
    ])
}

/// Benchmark T14: a catalog of 10,000 nodes with 172,000 service instances.
pub fn estate(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    const NODES: u64 = 10_000;
    const INSTANCES: u64 = 172_000;
    let mut agent = alone(program, json!({}))?;
    let register = |i: u64| {
        let (node, nth) = (i % NODES, i / NODES);
        let service = format!("svc-{}", (node * 18 + nth) % 500);
        let body = json!({
            "Node": format!("node-{node}"), "Address": format!("10.0.{}.{}", node >> 8, node & 255),
            "Service": {"ID": format!("{service}-{nth}"), "Service": service, "Port": 8000 + nth,
                "Tags": ["v1", "primary"], "Meta": {"version": "1"}},
            "Check": {"CheckID": format!("{service}-{nth}"), "Name": "health", "Status": "passing",
                "ServiceID": format!("{service}-{nth}")},
        });
        http::request("PUT", "/v1/catalog/register", body.to_string().as_bytes())
    };
    let m = turns::timed(vec![agent.pid()], || load::run(agent.http, 64, LONG, INSTANCES, register))?;
    let rss = cpu::rss_mib(agent.pid())?;
    let save = || http::stream(agent.http, "GET", "/v1/snapshot", None, &mut std::io::sink());
    let (bytes, saved) = turns::timed_call(agent.pid(), save)?;
    agent.restart()?;
    let ((), ready) = turns::timed_call(agent.pid(), || agent.ready(Duration::from_secs(120)))?;
    let nodes = http::json(agent.http, "/v1/catalog/nodes")?;
    ensure!(nodes.as_array().is_some_and(|n| n.len() as u64 > NODES), "nodes are missing after the restart");
    Ok(vec![
        less("s to register all", m.took.as_secs_f64()),
        less("RSS MiB", rss),
        less("snapshot s", saved.as_secs_f64()),
        less("snapshot MiB", bytes as f64 / f64::from(1 << 20)),
        less("restart until a write is answered, s", ready.as_secs_f64()),
    ])
}
