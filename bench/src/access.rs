//! ACL benchmarks: reads with and without ACLs, the cost of tokens, and how fast a policy change takes effect.

use crate::{
    cluster::{Agent, Plan},
    counts, cpu, dns,
    figure::{Figure, less, median, more},
    http, load,
    options::Options,
    scenario::{leader_with, registration, timed},
    turns,
};
use anyhow::{Result, ensure};
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};

/// The management token.
pub const ROOT: &str = "e0000000-0000-4000-8000-00000000000e";
/// Number of clients. Each has its own token and service identity.
const CLIENTS: u64 = 1000;
const REVOCATIONS: usize = 201;
const LIMIT: Duration = Duration::from_secs(300);
const READER: &str = r#"key_prefix "bench/" { policy = "read" } service_prefix "" { policy = "read" } node_prefix "" { policy = "read" }"#;

/// Returns the ACL token secret of the benchmark client with the given number.
pub fn secret(client: u64) -> String {
    format!("{client:08x}-0000-4000-8000-000000000001")
}

/// Encodes a request with an `X-Consul-Token` header, which is ignored if ACLs are disabled.
pub fn with(method: &str, path: &str, body: &[u8], token: &str) -> Vec<u8> {
    let request = http::request(method, path, body);
    let line = request.iter().position(|b| *b == b'\n').map_or(0, |end| end + 1);
    let header = format!("X-Consul-Token: {token}\r\n");
    [&request[..line], header.as_bytes(), &request[line..]].concat()
}

/// Sends a PUT request with the management token.
pub fn manage(to: &Agent, path: &str, body: &serde_json::Value) -> Result<()> {
    let (status, text) =
        http::once(to.http, "PUT", &format!("{path}?token={ROOT}"), body.to_string().as_bytes())?;
    ensure!(status == 200, "{path}: {status} {}", String::from_utf8_lossy(&text));
    Ok(())
}

/// Starts `n` servers, with or without ACLs.
pub fn servers(program: &Path, n: u8, acls_enabled: bool) -> Result<Vec<Agent>> {
    let tokens = json!({"initial_management": ROOT, "agent": ROOT, "dns": secret(0)});
    let acl = json!({"acl": {"enabled": acls_enabled, "default_policy": if acls_enabled { "deny" } else { "allow" }, "tokens": tokens}});
    let mut out: Vec<Agent> = Vec::new();
    for i in 1..=n {
        let join = out.iter().map(|a| a.lan).collect();
        let plan = Plan {
            ip: format!("127.0.0.{i}"),
            expect: n.into(),
            join,
            extra: acl.clone(),
            ..Plan::default()
        };
        out.push(Agent::spawn(program, &plan)?);
    }
    for agent in &out {
        agent.ready_for(if acls_enabled { ROOT } else { "" }, Duration::from_secs(60))?;
    }
    if acls_enabled {
        manage(&out[0], "/v1/acl/policy", &json!({"Name": "reader", "Rules": READER}))?;
    }
    Ok(out)
}

/// Creates the tokens of the first `count` clients.
pub fn create_tokens(agent: &Agent, count: u64) -> Result<load::Measured> {
    load::run(agent.http, 64, LIMIT, count, |i| {
        let body = json!({
            "SecretID": secret(i), "Policies": [{"Name": "reader"}], "ServiceIdentities": [{"ServiceName": format!("client-{i}")}],
        });
        with("PUT", "/v1/acl/token", body.to_string().as_bytes(), ROOT)
    })
}

/// The kind of read to measure.
#[derive(Clone, Copy)]
pub enum Read {
    /// A read of one of 10,000 KV keys.
    Key,
    /// A health query for a service with ten instances.
    Health,
    /// The addresses of ten instances, over DNS.
    Dns,
}

/// How many times the measurement alternates between the agents with and without ACLs.
const TURNS: u32 = 3;

/// Starts an agent with the data to read and, if ACLs are enabled, a token for each client.
fn prepare_agent(program: &Path, acls_enabled: bool, read: Read) -> Result<Agent> {
    let agent = servers(program, 1, acls_enabled)?.remove(0);
    if acls_enabled {
        create_tokens(&agent, CLIENTS)?;
    }
    match read {
        Read::Key => load::run(agent.http, 64, LIMIT, 10_000, |i| {
            with("PUT", &format!("/v1/kv/bench/{i}"), &[b'v'; 36], ROOT)
        })?,
        Read::Health | Read::Dns => load::run(agent.http, 1, LIMIT, 10, |i| {
            let request = registration(i, "svc");
            let text = String::from_utf8_lossy(&request);
            text.replacen("/register", &format!("/register?token={ROOT}"), 1).into_bytes()
        })?,
    };
    Ok(agent)
}

/// Measures responses per second with ACLs enabled. Also reports that rate as a percentage of the rate without ACLs.
pub fn share(program: &Path, o: &Options, read: Read) -> Result<Vec<Figure>> {
    let agents = [prepare_agent(program, false, read)?, prepare_agent(program, true, read)?];
    let load = |agent: &Agent, length| match read {
        Read::Dns => dns::run(agent.dns, "svc.service.consul", 1, 0, length),
        _ => load::run(agent.http, 64, length, u64::MAX, |i| {
            let path = match read {
                Read::Key => format!("/v1/kv/bench/{}", i * 7 % 10_000),
                _ => "/v1/health/service/svc?passing&stale".to_owned(),
            };
            with("GET", &path, b"", &secret(i % CLIENTS))
        }),
    };
    let (with_acls, length) = (&agents[1..], Duration::from_secs(o.seconds) / TURNS);
    let (mut rates, mut operations, mut cpu) = ([0.0; 2], [0; 2], Duration::ZERO);
    for _ in 0..TURNS {
        for (i, agent) in agents.iter().enumerate() {
            let (measured, used) = timed(with_acls, || load(agent, length))?;
            cpu += used;
            rates[i] += measured.rate / f64::from(TURNS);
            operations[i] += measured.count;
        }
    }
    let mut out = vec![
        more("per s", rates[1]),
        more("% of the rate without", rates[1] / rates[0] * 100.0),
        less("CPU us per op", cpu.as_micros() as f64 / operations[1] as f64),
    ];
    out.extend(counts::per_operation(with_acls, |length| Ok(load(&agents[1], length)?.count))?);
    Ok(out)
}

/// Measures the memory that 100,000 tokens use.
pub fn tokens(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    const TOKENS: u64 = 100_000;
    let agent = servers(program, 1, true)?.remove(0);
    let before = cpu::rss_mib(agent.pid())?;
    let rate = turns::timed(vec![agent.pid()], || create_tokens(&agent, TOKENS))?.rate;
    let grown = cpu::rss_mib(agent.pid())? - before;
    Ok(vec![less("KiB per token", grown * 1024.0 / TOKENS as f64), more("tokens made per s", rate)])
}

/// Measures the time from the acknowledgement of a policy change until every server denies a token that has the policy.
pub fn change(program: &Path, _o: &Options) -> Result<Vec<Figure>> {
    let agents = servers(program, 3, true)?;
    create_tokens(&agents[0], 1)?;
    manage(&agents[0], "/v1/kv/bench/x", &json!(1))?;
    let read_status = |agent: &Agent| {
        http::once(agent.http, "GET", &format!("/v1/kv/bench/x?stale&token={}", secret(0)), b"")
            .map(|(status, _)| status)
    };
    let policy = http::json(agents[0].http, &format!("/v1/acl/policy/name/reader?token={ROOT}"))?;
    let id = policy["ID"].as_str().unwrap_or_default();
    let leader = &agents[leader_with(&agents, ROOT)?];
    let apply = |rules: &str, expected: u16| {
        manage(
            leader,
            &format!("/v1/acl/policy/{id}"),
            &json!({"ID": id, "Name": "reader", "Rules": rules}),
        )?;
        let begin = Instant::now();
        while agents.iter().any(|agent| read_status(agent).ok() != Some(expected)) {
            ensure!(begin.elapsed() < LIMIT, "a server does not respond with {expected}");
        }
        Ok(begin.elapsed().as_secs_f64() * 1e3)
    };
    let revoke = |_| Ok(timed(&agents, || apply(READER, 200).and_then(|_| apply("", 403)))?.0);
    let times: Vec<f64> = (0..REVOCATIONS).map(revoke).collect::<Result<_>>()?;
    Ok(vec![less("ms", median(times.iter().copied()))])
}
