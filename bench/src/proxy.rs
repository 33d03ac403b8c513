//! `bench proxy`: compares the built-in proxy with Envoy and HAProxy, each as a pair of sidecars with mutual TLS.
//!
//! All proxies are pinned to core 0, clients and the backend to core 1. One agent configures the built-in proxies and Envoy. The benchmarks
//! are `tcp`, `memory` and those in [`requests::ROWS`]. `--only` selects them by name prefix.

mod load;
mod requests;
mod sidecars;

use crate::{
    cluster::{Agent, Plan},
    cpu,
    gateway::{Backend, Options, Process, UnderTest, figures, free, round_trips, show, wait},
    http,
};
use anyhow::{Context, Result, ensure};
use serde_json::json;
use sidecars::Program;
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

/// The two sidecars between the caller's port and the backend.
struct Pair {
    caller: UnderTest,
    _called: Process,
}

fn register(agent: &Agent, name: &str, port: u16, upstreams: &serde_json::Value) -> Result<()> {
    let check = json!([{ "Name": "none", "TTL": "10h", "Status": "passing" }]);
    let sidecar = json!({ "Port": free()?.port(), "Address": "127.0.0.1", "Checks": check, "Proxy": { "Upstreams": upstreams } });
    let service = json!({ "Name": name, "Port": port, "Connect": { "SidecarService": sidecar } }).to_string();
    let (status, text) = http::once(agent.http, "PUT", "/v1/agent/service/register", service.as_bytes())?;
    ensure!(status == 200, "{name} cannot be registered: {status} {}", String::from_utf8_lossy(&text));
    Ok(())
}

fn sidecar(
    program: &Path,
    agent: &Agent,
    service: &str,
    envoy: Option<&Path>,
    log: &Path,
) -> Result<Process> {
    let log = std::fs::File::create(log.join(service))?;
    let mut command: Command = cpu::pinned(0, program);
    command
        .arg("connect")
        .arg(if envoy.is_some() { "envoy" } else { "proxy" })
        .args(["-sidecar-for", service]);
    if let Some(envoy) = envoy {
        command.args(["-admin-bind", &free()?.to_string(), "-envoy-binary"]).arg(envoy);
        command.args(["--", "--concurrency", "1", "--log-level", "warning"]);
    }
    command.env("CONSUL_HTTP_ADDR", agent.http.to_string()).env("CONSUL_GRPC_ADDR", agent.grpc.to_string());
    Ok(Process(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?))
}

/// Starts two sidecars, and waits until a connection through both succeeds.
fn pair(program: &Path, agent: &Agent, backend: &Backend, name: &str, envoy: Option<&Path>) -> Result<Pair> {
    let (to, called, caller) = (free()?, format!("{name}-called"), format!("{name}-caller"));
    register(agent, &called, backend.addr.port(), &json!([]))?;
    register(agent, &caller, 1, &json!([{ "DestinationName": called, "LocalBindPort": to.port() }]))?;
    let dir = tempfile::tempdir()?;
    let _called = sidecar(program, agent, &called, envoy, dir.path())?;
    let process = sidecar(program, agent, &caller, envoy, dir.path())?;
    wait(&format!("a connection through {name}"), || round_trips(to, b"", Duration::from_millis(1)).is_ok())
        .with_context(|| std::fs::read_to_string(dir.path().join(&caller)).unwrap_or_default())?;
    Ok(Pair { caller: UnderTest { process, addr: to, _dir: dir }, _called })
}

/// Runs the benchmark with the arguments after `proxy`.
pub fn run(mut args: impl Iterator<Item = String>) -> Result<()> {
    let (mut baseline, mut haproxy, mut only) = (None, None, String::new());
    let mut common = vec!["--rounds".to_owned(), "5".to_owned()];
    while let Some(flag) = args.next() {
        let value = args.next().with_context(|| format!("{flag} needs a value"))?;
        match flag.as_str() {
            "--baseline" => baseline = Some(PathBuf::from(value)),
            "--haproxy" => haproxy = Some(PathBuf::from(value)),
            "--only" => only = value,
            _ => common.extend([flag, value]),
        }
    }
    let options =
        Options::read(common.into_iter()).context("proxy also takes --baseline, --haproxy and --only")?;
    ensure!(baseline.is_none() || options.envoy.is_none(), "compare with either --baseline or --envoy");
    let is_selected = |row: &str| only.split(',').any(|prefix| row.starts_with(prefix));
    let rows = Vec::from_iter(requests::ROWS.into_iter().filter(|row| is_selected(row.name)));
    ensure!(is_selected("tcp") || is_selected("memory") || !rows.is_empty(), "no row begins with {only}");
    if is_selected("tcp") {
        tcp(&options, baseline.as_deref())?;
    }
    if is_selected("memory") || !rows.is_empty() {
        let other = baseline.map(Program::Baseline).or(options.envoy.clone().map(Program::Envoy));
        let programs = [Some(Program::BuiltIn), other, haproxy.map(Program::HaProxy)];
        requests::run(&options, programs.into_iter().flatten().collect(), &rows, is_selected("memory"))?;
    }
    Ok(())
}

fn start_agent(options: &Options) -> Result<Agent> {
    let extra = json!({ "connect": { "enabled": true } });
    let agent = Agent::spawn(&options.ours, &Plan { extra, core: None, grpc: true, ..Plan::default() })?;
    agent.ready(Duration::from_secs(30))?;
    Ok(agent)
}

/// Runs the TCP benchmark. CPU and memory are measured on the calling sidecar.
fn tcp(options: &Options, baseline: Option<&Path>) -> Result<()> {
    let agent = start_agent(options)?;
    let backend = Backend::start(0)?;
    let built_in = pair(&options.ours, &agent, &backend, "built-in", None)?;
    let envoy = options.envoy.as_deref();
    let other = baseline.or(envoy.map(|_| &*options.ours));
    let other = other.map(|praetor| pair(praetor, &agent, &backend, "other", envoy)).transpose()?;
    let (mut mine, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds {
        mine.push(figures(&built_in.caller, b"", &backend, options.length)?);
        if let Some(other) = &other {
            theirs.push(figures(&other.caller, b"", &backend, options.length)?);
        }
    }
    let name = if baseline.is_some() { "baseline" } else { "Envoy" };
    show(name, &mine, &theirs, &built_in.caller, other.as_ref().map(|pair| &pair.caller))
}
