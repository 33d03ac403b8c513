//! What the clients and Kubernetes controllers of Consul 1.22 and later rely on: named ports, unset new fields and status indexes.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::{binary, clean_command},
};
use serde_json::{Value, json};

/// One server that also reads `agent.hcl`.
fn start(config: &str) -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    std::fs::write(cluster.dir().join("agent.hcl"), config)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect=1".into(), "-config-file=agent.hcl".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    Ok(cluster)
}

fn send(node: &Node, method: &str, path: &str, body: &Value) -> Result<Value> {
    let answer = node.call(method, &format!("/v1/{path}"), &body.to_string());
    ensure!(answer.status == 200, "{path}: {} {}", answer.status, answer.body);
    Ok(serde_json::from_str(&answer.body).unwrap_or_default())
}

fn get(node: &Node, path: &str) -> Value {
    node.get(&format!("/v1/{path}")).unwrap_or_default()
}

fn ports(admin: u16) -> Value {
    json!([{ "Name": "http", "Port": 80, "Default": true }, { "Name": "admin", "Port": admin, "Default": false }])
}

fn wait_for_ports(node: &Node, service: &str, admin: u16) -> Result<()> {
    let synced = || get(node, &format!("catalog/service/{service}"))[0]["ServicePorts"] == ports(admin);
    wait_for(service, || synced().then_some(())).map(drop)
}

#[test]
fn an_agent_syncs_and_persists_named_ports() -> Result<()> {
    let file = r#"service {
        name = "file"
        ports = [{ name = "http", port = 80, default = true }, { name = "admin", port = 81 }]
    }"#;
    let mut cluster = start(file)?;
    let cli_file = cluster.dir().join("cli.hcl");
    std::fs::write(&cli_file, file.replace("file", "cli"))?;
    let node = &mut cluster.nodes[0];
    let mut command = clean_command(&binary()?);
    command.env("CONSUL_HTTP_ADDR", node.http().to_string()).args(["services", "register"]).arg(cli_file);
    ensure!(command.output()?.status.success());
    wait_for_ports(node, "file", 81)?;
    wait_for_ports(node, "cli", 81)?;

    let mut hashes = Vec::new();
    for admin in [81, 82] {
        let service = json!({ "Name": "api", "Ports": ports(admin), "Connect": { "SidecarService": {} } });
        send(node, "PUT", "agent/service/register", &service)?;
        wait_for_ports(node, "api", admin)?;
        hashes.push(get(node, "agent/service/api")["ContentHash"].clone());
    }
    assert_ne!(hashes[0], hashes[1]);

    node.kill();
    node.start()?;
    wait_for_ports(node, "api", 82)?;
    let services = get(node, "agent/services");
    assert_eq!((&services["api"]["Port"], &services["api"]["Ports"]), (&json!(80), &ports(82)));
    assert_eq!(services["api"].get("TaggedAddresses"), None);
    assert_eq!(services["api-sidecar-proxy"]["Proxy"]["LocalServicePort"], 80);
    assert_eq!(services["api-sidecar-proxy"].get("Ports"), None);
    Ok(())
}

#[test]
fn the_catalog_returns_and_filters_named_ports() -> Result<()> {
    let cluster = start("")?;
    let node = &cluster.nodes[0];
    let registration = |service| json!({ "Node": "k", "Address": "127.0.0.9", "Service": service });
    send(node, "PUT", "catalog/register", &registration(json!({ "Service": "shop", "Ports": ports(81) })))?;
    let read = get(node, "health/service/shop")[0]["Service"].clone();
    assert_eq!((&read["Port"], &read["Ports"], read.get("TaggedAddresses")), (&json!(80), &ports(81), None));
    let txn = json!([{ "Service": { "Verb": "cas", "Node": "k", "Service": read } }]);
    assert_eq!(send(node, "PUT", "txn", &txn)?["Results"][0]["Service"]["Ports"], ports(81));
    send(node, "POST", "query", &json!({ "Name": "q", "Service": { "Service": "shop" } }))?;
    assert_eq!(get(node, "query/q/execute")["Nodes"][0]["Service"]["Ports"], ports(81));
    for (path, rows) in [
        ("health/service/shop?filter=Service.Ports.Name==admin", 1),
        ("health/service/shop?filter=Service.Ports.Name==other", 0),
        ("health/service/shop?filter=Service.TaggedAddresses+is+empty", 1),
        ("catalog/service/shop?filter=ServicePorts.Port==81+and+ServicePort==80", 1),
        ("catalog/service/shop?filter=ServicePorts+is+empty", 0),
        ("catalog/service/consul?filter=ServicePorts+is+empty", 1),
    ] {
        assert_eq!(get(node, path).as_array().map(Vec::len), Some(rows), "{path}");
    }
    let invalid = registration(json!({ "Service": "shop", "Ports": ports(0) }));
    let answer = node.call("PUT", "/v1/catalog/register", &invalid.to_string());
    ensure!(answer.status == 400 && answer.body.contains("Ports.Port must be non-zero"), "{}", answer.body);
    Ok(())
}

#[test]
fn unknown_fields_are_refused_only_when_set() -> Result<()> {
    let cluster = start("")?;
    for (path, body) in [
        (
            "/v1/config",
            r#"{"Kind":"api-gateway","Name":"gw","ExtAuthz":{"Enabled":?},"Listeners":[{"Name":"l","Port":1,"Protocol":"tcp"}]}"#,
        ),
        (
            "/v1/config",
            r#"{"Kind":"http-route","Name":"r","Rules":[{"Filters":{"ExtProc":null,"ExtAuthz":?}}]}"#,
        ),
        ("/v1/agent/service/register", r#"{"Name":"a","AI":?}"#),
        ("/v1/connect/intentions/exact?source=a&destination=b", r#"{"Action":"deny","New":?}"#),
    ] {
        for (value, status) in [("false", 200), ("true", 400)] {
            let answer = cluster.nodes[0].call("PUT", path, &body.replace("?}", &format!("{value}}}")));
            assert_eq!(answer.status, status, "{body} with {value}: {}", answer.body);
        }
    }
    Ok(())
}

#[test]
fn a_status_change_gives_a_new_index_for_check_and_set() -> Result<()> {
    const ROUTE: &str = "config/tcp-route/r";
    let cluster = start("")?;
    let node = &cluster.nodes[0];
    let index = |entry: &Value| entry["ModifyIndex"].as_u64().context("no ModifyIndex");
    let parents = json!([{ "Kind": "api-gateway", "Name": "gw" }]);
    let route =
        json!({ "Kind": "tcp-route", "Name": "r", "Parents": parents, "Services": [{ "Name": "db" }] });
    send(node, "PUT", "config", &route)?;
    let unbound = get(node, ROUTE);
    let listeners = json!([{ "Name": "l", "Port": 7001, "Protocol": "tcp" }]);
    send(node, "PUT", "config", &json!({ "Kind": "api-gateway", "Name": "gw", "Listeners": listeners }))?;
    let mut bound = get(node, &format!("{ROUTE}?index={}", index(&unbound)?));
    assert!(bound["Status"] != unbound["Status"] && index(&bound)? > index(&unbound)?, "{bound}");

    send(node, "PUT", "config", &json!({ "Kind": "service-defaults", "Name": "unrelated" }))?;
    assert_eq!(get(node, "config/tcp-route")[0], bound);

    let cas = index(&bound)?;
    bound["Status"]["Conditions"][1]["Resource"]["Namespace"] = json!("default");
    for (writer, expected) in [("first", true), ("second", false)] {
        bound["Meta"] = json!({ "writer": writer });
        assert_eq!(send(node, "PUT", &format!("config?cas={cas}"), &bound)?, expected);
    }
    send(node, "DELETE", "config/api-gateway/gw", &Value::Null)?;
    for (cas, expected) in [(cas, false), (index(&get(node, ROUTE))?, true)] {
        assert_eq!(send(node, "DELETE", &format!("{ROUTE}?cas={cas}"), &Value::Null)?, expected);
    }
    Ok(())
}

#[test]
fn a_token_keeps_its_name_until_an_update_changes_it() -> Result<()> {
    let cluster = start(r#"acl { enabled = true, tokens { initial_management = "root" } }"#)?;
    let node = &cluster.nodes[0];
    let put = |path: &str, body: Value| send(node, "PUT", &format!("acl/token{path}?token=root"), &body);
    let (created, _) = wait_for("ACLs", || put("", json!({ "Name": "deploy" })).ok())?;
    let id = created["AccessorID"].as_str().context("no AccessorID")?;
    assert_eq!(created["Name"], "deploy");
    assert_eq!(put(&format!("/{id}/clone"), json!({}))?["Name"], "deploy");
    put(&format!("/{id}"), json!({ "Name": "release" }))?;
    assert_eq!(get(node, &format!("acl/token/{id}?token=root"))["Name"], "release");
    Ok(())
}

#[test]
fn a_rate_limit_entry_that_admits_no_write_can_be_changed_and_deleted() -> Result<()> {
    let cluster = start("")?;
    let node = &cluster.nodes[0];
    let entry =
        json!({ "Kind": "rate-limit", "Name": "global", "config": { "WriteRate": 0, "priority": true } });
    for _ in 0..2 {
        send(node, "PUT", "config", &entry)?;
        assert_eq!(node.call("PUT", "/v1/kv/k", "v").status, 429);
    }
    send(node, "DELETE", "config/rate-limit/global", &Value::Null)?;
    assert_eq!(node.call("PUT", "/v1/kv/k", "v").status, 200);
    Ok(())
}
