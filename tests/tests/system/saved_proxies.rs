//! Sidecars that restart while the servers are down.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{Child, binary, call, clean_command, free_ports},
};
use serde_json::{Value, json};
use std::{fs, net::SocketAddr, path::Path};

const ROOT: &str = "0c3f8a52-6d0e-4b7b-8f0a-3f6f1c9d2e41";

fn local(port: u16) -> SocketAddr {
    ([127, 0, 0, 1], port).into()
}

/// The text of all saved configurations. A save in progress has a temporary file, which a restarted proxy does not read.
fn saved(state: &Path) -> Vec<String> {
    let files = fs::read_dir(state.join("proxies")).into_iter().flatten().flatten();
    let paths = files.map(|file| file.path()).filter(|path| path.extension() == Some("plans".as_ref()));
    paths.filter_map(|path| fs::read_to_string(path).ok()).collect()
}

#[test]
fn a_sidecar_restarts_on_its_saved_configuration_until_the_servers_are_back() -> Result<()> {
    let mut cluster = Cluster::new(1, 1)?;
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = {ROOT:?} agent = {ROOT:?} }} }}"
    );
    cluster.nodes.iter_mut().for_each(|node| node.args.extend(["-hcl".into(), acl.clone()]));
    cluster.nodes[0].args.extend(["-hcl".into(), "bootstrap_expect = 1".into()]);
    cluster.start()?;
    let (agent, state) = (cluster.nodes[1].http(), cluster.dir().join("state"));
    let put = |path: &str, body: Value| {
        wait_for(path, || {
            (call(agent, "PUT", &format!("/v1/{path}"), &body.to_string(), ROOT).status == 200).then_some(())
        })
    };
    let &[upstream, web, api, admin, api_admin] = &free_ports(5)?[..] else { anyhow::bail!("no ports") };
    let allow = |path: &str| {
        let sources =
            json!([{ "Name": "web", "Permissions": [{ "Action": "allow", "HTTP": { "PathExact": path } }] }]);
        put("config", json!({ "Kind": "service-intentions", "Name": "api", "Sources": sources }))
    };
    put("config", json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }))?;
    allow("/ready")?;
    // The admin API of a proxy stands in for the application.
    let upstreams = json!([{ "DestinationName": "api", "LocalBindPort": upstream }]);
    for (name, port, upstreams) in [("web", web, upstreams), ("api", api, json!([]))] {
        let checks = json!([{ "TTL": "1h", "Status": "passing" }]);
        let sidecar = json!({ "Port": port, "Checks": checks, "Proxy": { "Upstreams": upstreams } });
        put(
            "agent/service/register",
            json!({ "Name": name, "Port": api_admin, "Connect": { "SidecarService": sidecar } }),
        )?;
    }
    let start = |name: &str, admin: u16| {
        let mut command = clean_command(&binary()?);
        command.args([
            "connect",
            "proxy",
            "-sidecar-for",
            name,
            "-admin-bind",
            &local(admin).to_string(),
            "-http-addr",
            &agent.to_string(),
        ]);
        Child::start(command.env("CONSUL_HTTP_TOKEN", ROOT).env("PRAETOR_PROXY_STATE_DIR", &state))
    };
    let statuses =
        || ["/ready", "/server_info"].map(|path| call(local(upstream), "GET", path, "", "").status);
    let is_stale = || {
        call(local(admin), "GET", "/stats?filter=stale_configuration", "", "")
            .body
            .trim()
            .rsplit(' ')
            .next()
            .map(|n| n == "1")
    };

    let proxies = [start("web", admin)?, start("api", api_admin)?];
    wait_for("calls", || (statuses() == [200, 403]).then_some(()))?;
    ensure!(is_stale() == Some(false));
    let has_endpoint = |text: &String| text.contains(&format!("\"port\":{api},\"healthy\":true"));
    wait_for("both are saved", || {
        Some(saved(&state)).filter(|all| all.len() == 2 && all.iter().any(has_endpoint))
    })?;
    cluster.nodes[0].kill();
    drop(proxies);

    let mut proxies = [start("web", admin)?, start("api", api_admin)?];
    wait_for("calls without servers", || (statuses() == [200, 403]).then_some(()))?;
    ensure!(is_stale() == Some(true));

    cluster.start()?;
    allow("/server_info")?;
    wait_for("the new intention", || (statuses() == [403, 200] && is_stale() == Some(false)).then_some(()))?;
    wait_for("it is saved", || saved(&state).into_iter().find(|text| text.contains("/server_info")))?;
    proxies.iter_mut().all(|proxy| proxy.ended().is_none()).then_some(()).context("a proxy has ended")
}
