//! Health through a client agent, with ACLs and TLS, when most checks fail at once or a service's token is deleted.

use crate::secured::{
    self, MANAGEMENT, PROMETHEUS, ask, column, configure, delete, get, metric, put, refused, text, token,
};
use anyhow::{Context, Result, ensure};
use harness::cluster::{Node, query_dns, wait_for};
use serde_json::{Value, json};

fn instance(n: u8) -> Value {
    json!({
        "ID": format!("web{n}"), "Name": "web", "Address": format!("192.0.2.{n}"), "Port": 80, "Tags": [format!("t{n}")],
        "MinHealthPercent": 50, "Check": { "CheckID": format!("c{n}"), "TTL": "1h", "Status": "passing" },
    })
}

/// Waits until DNS and the prepared query return exactly the instances `expected`, in a lookup with and without a tag.
fn wait_returned(agent: &Node, expected: &[u8]) -> Result<()> {
    let returned = |name: &str| {
        let records = query_dns(agent.dns(), name).ok()?;
        Some(Vec::from_iter((1..=3).filter(|n| records.iter().any(|r| r.ends_with(&format!("192.0.2.{n}"))))))
    };
    let matches = || {
        let tagged = Vec::from_iter(expected.iter().copied().filter(|n| *n == 1));
        (returned("web.service.team.ns.consul")? == expected
            && returned("t1.web.service.team.ns.consul")? == tagged
            && returned("q.query.consul")? == expected)
            .then_some(())
    };
    wait_for(&format!("the instances {expected:?}"), matches).map(drop)
}

#[test]
fn lookups_return_failing_instances_while_the_service_is_below_its_minimum() -> Result<()> {
    let mut cluster = secured::start(1, |node| {
        configure(node, PROMETHEUS);
        configure(node, &format!("acl {{ tokens {{ dns = {MANAGEMENT:?} }} }}"));
        configure(node, "dns_config { only_passing = true }");
    })?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[1]);
    let invalid = json!({ "Name": "web", "MinHealthPercent": 101 }).to_string();
    refused(client, ("PUT", "/v1/agent/service/register", &invalid), MANAGEMENT, 400, "MinHealthPercent")?;
    let sidecar =
        json!({ "Name": "web", "Port": 80, "Connect": { "SidecarService": { "MinHealthPercent": 50 } } });
    refused(
        client,
        ("PUT", "/v1/agent/service/register", &sidecar.to_string()),
        MANAGEMENT,
        400,
        "service-resolver",
    )?;
    let file = cluster.dir().join("fraction.hcl");
    std::fs::write(&file, r#"service { name = "web" min_health_percent = 0.5 }"#)?;
    let fraction = secured::run(client, MANAGEMENT, &["services", "register", &file.display().to_string()]);
    ensure!(fraction.is_err_and(|error| format!("{error:#}").contains("min_health_percent")));
    let query = json!({ "Name": "q", "Service": { "Service": "web", "Namespace": "team" } });
    ask(server, "POST", "/v1/query", &query.to_string(), MANAGEMENT)?;
    for n in 1..=3 {
        put(client, "/v1/agent/service/register?ns=team", &instance(n))?;
    }
    let update =
        |agent: &Node, path: &str| ask(agent, "PUT", &format!("/v1/agent/{path}ns=team"), "", MANAGEMENT);
    update(client, "check/fail/c1?")?;
    wait_returned(client, &[2, 3])?;
    update(client, "check/fail/c2?")?;
    wait_returned(client, &[1, 2, 3])?;
    wait_returned(server, &[1, 2, 3])?;

    ensure!(
        column(
            &get(client, "/v1/health/service/web?ns=team&passing&filter=Service.MinHealthPercent==50")?,
            "/Service/ID"
        ) == json!(["web3"])
    );
    let below = "/v1/internal/ui/below-minimum?ns=team";
    ensure!(get(client, below)? == json!([{ "Service": "web", "Healthy": 1, "Counted": 3 }]));
    ensure!(ask(client, "GET", below, "", "")? == json!([]));
    let is_reported = || metric(server, "state_services_below_minimum") == Some(1.0);
    wait_for("the report", || (is_reported() && server.log().contains("is below min_health")).then_some(()))?;

    update(client, "check/fail/c3?")?;
    update(client, "service/maintenance/web2?enable=true&")?;
    wait_returned(client, &[1, 3])?;
    cluster.nodes[1].kill();
    cluster.nodes[1].start()?;
    secured::restart_server(&mut cluster)?;
    let client = &cluster.nodes[1];
    ensure!(get(client, "/v1/agent/service/web1?ns=team")?["MinHealthPercent"] == 50);
    wait_returned(client, &[1, 3])?;
    update(client, "check/pass/c3?")?;
    wait_returned(client, &[3])
}

#[test]
fn the_status_of_a_service_whose_token_is_deleted_stays_true() -> Result<()> {
    let cluster = secured::start(1, |_| {})?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[1]);
    let agent = token(
        server,
        "agent",
        r#"node "client1" { policy = "write" } namespace_prefix "" { service_prefix "" { policy = "read" } }"#,
    )?;
    put(client, "/v1/agent/token/agent", &json!({ "Token": agent.secret }))?;
    let web = token(server, "web", r#"namespace "team" { service "web" { policy = "write" } }"#)?;
    let definition = json!({ "Name": "web", "Check": { "CheckID": "c", "TTL": "1h", "Status": "passing" } });
    let register = |token: &str| {
        ask(client, "PUT", "/v1/agent/service/register?ns=team", &definition.to_string(), token)
    };
    let wait_check = |status: &str, has_note: bool| {
        let check = || Some(get(server, "/v1/health/checks/web?ns=team").ok()?[0].clone());
        let matches = |check: &Value| {
            check["Status"] == status && text(&check["Output"]).contains("may be out of date") == has_note
        };
        wait_for(status, || check().filter(matches)).with_context(|| client.log())
    };
    register(&web.secret)?;
    wait_check("passing", false)?;

    delete(server, &format!("/v1/acl/token/{}", web.accessor))?;
    for (verb, status) in [("fail", "critical"), ("pass", "passing"), ("fail", "critical")] {
        ask(client, "PUT", &format!("/v1/agent/check/{verb}/c?ns=team"), "", MANAGEMENT)?;
        wait_check(status, true)?;
    }
    let formats = secured::run(server, MANAGEMENT, &["operator", "format"])?;
    ensure!(
        formats.starts_with("Written format: ") && !formats.starts_with("Written format: 6"),
        "{formats}"
    );

    // The catalog's own API still needs the rights of the service.
    let check = json!({ "CheckID": "c", "ServiceID": "web", "Status": "passing" });
    let body = json!({ "Node": "client1", "Address": "192.0.2.1", "SkipNodeUpdate": true, "Check": check })
        .to_string();
    refused(server, ("PUT", "/v1/catalog/register?ns=team", &body), &agent.secret, 403, "service:write")?;
    register(MANAGEMENT)?;
    ask(client, "PUT", "/v1/agent/check/pass/c?ns=team", "", MANAGEMENT)?;
    wait_check("passing", false).map(drop)
}
