//! A datacenter on hosts without any IPv4 address.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::wait_for,
    needs::ensure_own_network,
    process::{Child, binary, call, clean_command},
    tools::envoy,
};
use serde_json::{Value, json};
use std::{
    fs::File,
    net::{SocketAddr, TcpListener},
    path::Path,
    process::Command,
};

const SERVERS: [&str; 2] = ["fd00::1", "fd00::2"];
const CLIENT: &str = "fd00::3";

#[test]
fn a_datacenter_works_without_ipv4() -> Result<()> {
    ensure_own_network()?;
    let (binary, dir) = (binary()?, harness::scratch("test-")?);
    output("ip", "addr del 127.0.0.1/8 dev lo")?;
    let addresses = SERVERS.into_iter().chain([CLIENT]);
    let _agents = addresses.map(|ip| start(&binary, dir.path(), ip)).collect::<Result<Vec<_>>>()?;
    check().with_context(|| std::fs::read_to_string(dir.path().join("log")).unwrap_or_default())
}

/// A proxy registered without an address must listen both at its node's address, where it is dialed, and at 127.0.0.1 for health checks.
#[test]
fn proxies_listen_at_the_ipv6_address_of_their_node() -> Result<()> {
    ensure_own_network()?;
    let envoy = envoy()?;
    let (binary, dir) = (binary()?, harness::scratch("test-")?);
    let (log, envoy) = (dir.path().join("log"), envoy.to_string_lossy());
    let run = |args: &str| spawn(clean_command(&binary).args(args.split(' ')), &log);
    output("ip", &format!("-6 addr add {CLIENT}/128 dev lo nodad"))?;
    let _agent = run(&format!("agent -dev -bind {CLIENT} -client 127.0.0.1"))?;
    let http = SocketAddr::from(([127, 0, 0, 1], 8500));
    // Both services use the agent's own HTTP API as their application.
    for (name, upstream, port) in [("a", "b", 9001), ("b", "a", 9002)] {
        let proxy = json!({"Upstreams": [{"DestinationName": upstream, "LocalBindPort": port}]});
        let service = json!({"Name": name, "Port": 8500, "Connect": {"SidecarService": {"Proxy": proxy}}});
        let register = || call(http, "PUT", "/v1/agent/service/register", &service.to_string(), "");
        wait_for("the registration", || (register().status == 200).then_some(()))?;
    }
    let _built_in = run("connect proxy -sidecar-for a")?;
    let _envoy = run(&format!("connect envoy -sidecar-for b -envoy-binary {envoy}"))?;
    let listener = json!({"Port": 9003, "Protocol": "tcp", "Services": [{"Name": "a"}]});
    for (path, body) in [
        ("/v1/config", json!({"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]})),
        ("/v1/agent/service/register", json!({"Kind": "ingress-gateway", "Name": "edge", "Port": 9004})),
    ] {
        let answer = call(http, "PUT", path, &body.to_string(), "");
        ensure!(answer.status == 200, "{path}: {}", answer.body);
    }
    let _gateway = run(&format!(
        "connect envoy -gateway ingress -proxy-id edge -admin-bind 127.0.0.1:19001 -envoy-binary {envoy}"
    ))?;
    let local = |port| SocketAddr::new(http.ip(), port);
    for address in [local(9001), local(9002), local(9003), SocketAddr::new(CLIENT.parse()?, 9003)] {
        let through_mesh = || call(address, "GET", "/v1/status/leader", "", "");
        wait_for(&format!("a call through {address}"), || (through_mesh().status == 200).then_some(()))
            .with_context(|| std::fs::read_to_string(&log).unwrap_or_default())?;
    }
    Ok(())
}

fn spawn(command: &mut Command, log: &Path) -> Result<Child> {
    let log = File::options().create(true).append(true).open(log)?;
    Child::start(command.stdout(log.try_clone()?).stderr(log))
}

fn start(binary: &Path, dir: &Path, ip: &str) -> Result<Child> {
    output("ip", &format!("-6 addr add {ip}/128 dev lo nodad"))?;
    let name = ip.replace("::", "-");
    let mut command = clean_command(binary);
    command.args(["agent", "-node", &name, "-bind", ip, "-client", ip, "-data-dir"]).arg(dir.join(&name));
    command.args(["-retry-join", SERVERS[0], "-retry-join", "[fd00::2]:8301", "-retry-interval=1s"]);
    if ip != CLIENT {
        command.args(["-server", "-bootstrap-expect=2"]);
    }
    spawn(&mut command, &dir.join("log"))
}

fn check() -> Result<()> {
    let client = SocketAddr::new(CLIENT.parse()?, 8500);
    let _service = TcpListener::bind((CLIENT, 8080))?;
    let service =
        json!({"Name": "web", "Port": 8080, "Check": {"TCP": format!("[{CLIENT}]:8080"), "Interval": "1s"}});
    let register = || call(client, "PUT", "/v1/agent/service/register", &service.to_string(), "");
    wait_for("the registration", || (register().status == 200).then_some(()))?;
    for server in SERVERS {
        let http = SocketAddr::new(server.parse()?, 8500);
        wait_for(&format!("a healthy instance on {server}"), || {
            let answer = call(http, "GET", "/v1/health/service/web?passing&stale", "", "");
            (serde_json::from_str::<Value>(&answer.body).ok()?[0]["Node"]["Address"] == CLIENT).then_some(())
        })?;
    }
    let records = output("dig", &format!("+short @{CLIENT} -p 8600 web.service.consul AAAA"))?;
    ensure!(records.trim() == CLIENT, "{records}");
    Ok(())
}

fn output(program: &str, args: &str) -> Result<String> {
    let out = Command::new(program).args(args.split(' ')).output().context(program.to_owned())?;
    ensure!(out.status.success(), "{program} {args}: {out:?}");
    Ok(String::from_utf8(out.stdout)?)
}
