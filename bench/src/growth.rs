//! `bench growth`: compares a server's CPU time and memory for N items and for 10 × N. Fails if either grows more than 15-fold.
//!
//! Each measurement uses a new server, and counts what the workload adds to its CPU time and peak memory.

use crate::{
    cluster::{Agent, Plan},
    cpu, http,
    mesh::{push_routes, put},
    options::Options,
    watchers::settle_below,
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{path::Path, time::Duration};

/// Largest accepted factor by which a cost may grow when the number of items grows tenfold.
const RATIO_MAX: f64 = 15.0;
/// Resolution of the measurement; smaller costs are rounded up to it.
const RESOLUTION: Cost = Cost { cpu_ms: 10.0, memory_mib: 1.0 };
/// Repetitions of a single-request workload, so that its cost exceeds `RESOLUTION`.
const REPEATS: usize = 50;
/// CPU time per 400 ms below which a server counts as idle.
const IDLE: Duration = Duration::from_millis(20);
const TOKEN: &str = "8a5f0c1e-0000-4000-8000-000000000001";

type Workload = fn(&Agent, usize) -> Result<()>;

/// The workloads, each with its name and its base item count N.
const WORKLOADS: [(&str, usize, Workload); 8] = [
    ("sidecars", 200, sidecars),
    ("splitters", 1000, splitters),
    ("permissions", 100, permissions),
    ("routers", 500, routers),
    ("rules", 2000, rules),
    ("tags", 1000, tags),
    ("checks", 400, checks),
    ("keys", 5000, keys),
];

struct Cost {
    cpu_ms: f64,
    memory_mib: f64,
}

fn list(n: usize, item: impl Fn(usize) -> Value) -> Value {
    (0..n).map(item).collect()
}

fn entry(agent: &Agent, body: &Value) -> Result<()> {
    put(agent, "/v1/config", body)
}

fn get(agent: &Agent, path: &str) -> Result<()> {
    http::stream(agent.http, "GET", path, None, &mut std::io::sink()).map(drop)
}

/// Registers `n` services with sidecars, and changes the check of each.
fn sidecars(agent: &Agent, n: usize) -> Result<()> {
    for i in 0..n {
        let name = format!("svc-{i}");
        let sidecar = json!({ "Checks": [{ "Name": "alias", "AliasService": name }], "Port": 21000 + i });
        let service = json!({ "Name": name, "Port": 80, "Check": { "TTL": "1h" }, "Connect": { "SidecarService": sidecar } });
        put(agent, "/v1/agent/service/register", &service)?;
        put(agent, &format!("/v1/agent/check/update/service:{name}"), &json!({ "Status": "passing" }))?;
    }
    Ok(())
}

/// Writes nested splitters that flatten to `n` splits with different headers, and compiles their discovery chain.
fn splitters(agent: &Agent, n: usize) -> Result<()> {
    let write = |name: &str, ways: usize, next: &str, round: usize| {
        let mut splits = Vec::new();
        for i in 0..ways {
            let via = format!("{name}-{i}");
            if round == 0 {
                let all = json!([{ "Weight": 100, "Service": next }]);
                entry(agent, &json!({ "Kind": "service-splitter", "Name": via, "Splits": all }))?;
            }
            let headers = json!({ "Set": { format!("x-{name}"): format!("{round}-{i}") } });
            splits.push(json!({ "Weight": 100 / ways, "Service": via, "RequestHeaders": headers }));
        }
        entry(agent, &json!({ "Kind": "service-splitter", "Name": name, "Splits": splits }))
    };
    write("inner", 100, "backend", 0)?;
    (0..REPEATS).try_for_each(|round| {
        write("outer", n / 100, "inner", round)?;
        get(agent, "/v1/discovery-chain/outer")
    })
}

/// Writes an intention with `n` permissions and delivers it to a sidecar.
fn permissions(agent: &Agent, n: usize) -> Result<()> {
    sidecars(agent, 1)?;
    push_routes(agent, REPEATS, |round| {
        let permissions =
            list(n, |i| json!({ "Action": "allow", "HTTP": { "PathExact": format!("/{round}/{i}") } }));
        let sources = json!([{ "Name": "web", "Permissions": permissions }]);
        entry(agent, &json!({ "Kind": "service-intentions", "Name": "svc-0", "Sources": sources }))
    })
}

/// Writes `n` routers, each followed by the `service-defaults` of an unrelated service.
fn routers(agent: &Agent, n: usize) -> Result<()> {
    (0..n).try_for_each(|i| {
        let routes = list(2, |route| json!({ "Destination": { "Service": format!("to-{i}-{route}") } }));
        entry(agent, &json!({ "Kind": "service-router", "Name": format!("r{i}"), "Routes": routes }))?;
        entry(
            agent,
            &json!({ "Kind": "service-defaults", "Name": "unrelated", "Meta": { "n": i.to_string() } }),
        )
    })
}

/// Writes policies with `n` rules.
fn rules(agent: &Agent, n: usize) -> Result<()> {
    let rules: Vec<String> = (0..n).map(|i| format!(r#"key "k{i}" {{ policy = "read" }}"#)).collect();
    let policy = |round| json!({ "Name": format!("p{round}"), "Rules": rules.join("\n") });
    (0..REPEATS).try_for_each(|round| put(agent, "/v1/acl/policy", &policy(round)))
}

/// Registers services with `n` tags.
fn tags(agent: &Agent, n: usize) -> Result<()> {
    (0..REPEATS).try_for_each(|round| {
        let service = json!({ "Service": format!("s{round}"), "Tags": list(n, |i| json!(format!("t{i}"))) });
        put(
            agent,
            "/v1/catalog/register",
            &json!({ "Node": "n", "Address": "127.0.0.2", "Service": service }),
        )
    })
}

/// Registers instances with `n` checks.
fn checks(agent: &Agent, n: usize) -> Result<()> {
    let checks = list(n, |i| json!({ "Name": format!("c{i}"), "ServiceID": "web", "Status": "passing" }));
    (0..REPEATS).try_for_each(|round| {
        let (node, service) = (format!("n{round}"), json!({ "Service": "web" }));
        let body = json!({ "Node": node, "Address": "127.0.0.2", "Service": service, "Checks": checks });
        put(agent, "/v1/catalog/register", &body)
    })
}

/// Writes `n` keys into ten folders, and lists the folders after every tenth key.
fn keys(agent: &Agent, n: usize) -> Result<()> {
    (0..n / 10).try_for_each(|batch| {
        let set = |i| json!({ "KV": { "Verb": "set", "Key": format!("app/{i}/{batch}") } });
        put(agent, "/v1/txn", &list(10, set))?;
        get(agent, "/v1/kv/app/?keys&separator=/")
    })
}

/// Runs `workload` with `n` items `rounds` times, and returns the lowest cost.
fn measure(program: &Path, workload: Workload, n: usize, rounds: usize) -> Result<Cost> {
    let mut best = Cost { cpu_ms: f64::INFINITY, memory_mib: f64::INFINITY };
    for _ in 0..rounds.max(1) {
        let tokens = json!({ "initial_management": TOKEN, "default": TOKEN, "agent": TOKEN });
        let acl = json!({ "enabled": true, "tokens": tokens });
        let extra = json!({ "connect": { "enabled": true }, "acl": acl, "default_intention_policy": "deny" });
        let agent = Agent::spawn(program, &Plan { extra, grpc: true, ..Plan::default() })?;
        agent.ready(Duration::from_secs(60))?;
        entry(
            &agent,
            &json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }),
        )?;
        settle_below(&agent, IDLE)?;
        let (time, memory) = (cpu::cpu_time(agent.pid())?, cpu::rss_mib(agent.pid())?);
        workload(&agent, n)?;
        settle_below(&agent, IDLE)?;
        let cpu_ms = (cpu::cpu_time(agent.pid())? - time).as_secs_f64() * 1e3;
        best.cpu_ms = best.cpu_ms.min(cpu_ms.max(RESOLUTION.cpu_ms));
        best.memory_mib =
            best.memory_mib.min((cpu::peak_mib(agent.pid())? - memory).max(RESOLUTION.memory_mib));
    }
    Ok(best)
}

/// Runs the workloads and prints a table.
pub fn run(options: &Options) -> Result<()> {
    let names = WORKLOADS.map(|(name, ..)| name);
    for wanted in options.only.iter().map(|name| name.to_lowercase()) {
        ensure!(
            names.contains(&wanted.as_str()),
            "unknown workload {wanted}; valid workloads: {}",
            names.join(", ")
        );
    }
    println!(
        "| workload | N | CPU ms, N | CPU ms, 10 N | ratio | MiB, N | MiB, 10 N | ratio |\n|---|---|---|---|---|---|---|---|"
    );
    let mut failed = Vec::new();
    for (name, n, workload) in WORKLOADS {
        if !options.only.is_empty() && !options.only.contains(&name.to_uppercase()) {
            continue;
        }
        let cost =
            |n| measure(&options.ours, workload, n, options.rounds).with_context(|| format!("{n} {name}"));
        let (small, large) = (cost(n)?, cost(10 * n)?);
        let (cpu, memory) = (large.cpu_ms / small.cpu_ms, large.memory_mib / small.memory_mib);
        println!(
            "| {name} | {n} | {:.0} | {:.0} | {cpu:.1} | {:.1} | {:.1} | {memory:.1} |",
            small.cpu_ms, large.cpu_ms, small.memory_mib, large.memory_mib
        );
        if cpu.max(memory) > RATIO_MAX {
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "cost grows more than {RATIO_MAX} times: {}", failed.join(", "));
    Ok(())
}
