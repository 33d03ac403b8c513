//! Change queries, through a client agent of a datacenter with ACLs and TLS.

use crate::secured::{
    self, MANAGEMENT, PROMETHEUS, ask, column, configure, delete, get, metric, put, refused, run, text,
};
use anyhow::{Context, Result, ensure};
use harness::cluster::{Node, WAIT_TIMEOUT, wait_for};
use serde_json::{Value, json};
use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

const KEYS: &str = "/v1/changes/kv/app/?ns=team";
const RULES: &str =
    r#"namespace "team" { key_prefix "app/" { policy = "read" } key "app/secret" { policy = "deny" } }"#;

/// Builds the path of the change query that follows `response`.
fn after(path: &str, response: &Value) -> String {
    format!("{path}&index={}&epoch={}", response["Index"], text(&response["Epoch"]))
}

/// Opens a server-sent event stream at `path`, and yields the JSON data of each event.
fn events(node: &Node, path: &str, token: &str) -> Result<impl Iterator<Item = Value> + use<>> {
    let mut stream = TcpStream::connect(node.http())?;
    stream.set_read_timeout(Some(*WAIT_TIMEOUT))?;
    write!(stream, "GET {path}&watch=sse HTTP/1.0\r\nX-Consul-Token: {token}\r\n\r\n")?;
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    Ok(lines.filter_map(|line| serde_json::from_str(line.strip_prefix("data: ")?).ok()))
}

#[test]
fn keys_are_followed_across_a_restart_until_permissions_change_or_a_restore() -> Result<()> {
    let mut cluster =
        secured::start(1, |node| configure(node, r#"http_config { block_endpoints = ["/v1/kv/blocked"] }"#))?;
    let client = &cluster.nodes[1];
    for key in ["a", "b", "c", "secret"] {
        put(client, &format!("/v1/kv/app/{key}?ns=team"), &json!(1))?;
    }
    let reader = secured::token(client, "reader", RULES)?;
    let first = ask(client, "GET", KEYS, "", &reader.secret)?;
    ensure!(
        first["Full"] == true && column(&first["Changed"], "/Key") == json!(["app/a", "app/b", "app/c"]),
        "{first}"
    );

    put(client, "/v1/kv/app/a?ns=team", &json!(2))?;
    put(client, "/v1/kv/app/in-another-namespace", &json!(2))?;
    delete(client, "/v1/kv/app/b?ns=team")?;
    delete(client, "/v1/kv/app/secret?ns=team")?;
    secured::token(client, "unrelated", RULES)?;
    secured::restart_server(&mut cluster)?;
    let client = &cluster.nodes[1];
    let delta = ask(client, "GET", &after(KEYS, &first), "", &reader.secret)?;
    ensure!(
        column(&delta["Changed"], "/Key") == json!(["app/a"]) && delta["Deleted"] == json!(["app/b"]),
        "{delta}"
    );
    let printed = run(
        client,
        &reader.secret,
        &["kv", "changes", "-namespace=team", &format!("-index={}", first["Index"]), "app/"],
    )?;
    ensure!(printed.starts_with("delete app/b\nput app/a:2\nindex "), "{printed}");

    let mut stream = events(client, &after(KEYS, &delta), &reader.secret)?;
    delete(client, "/v1/kv/app/c?ns=team")?;
    ensure!(stream.next().context("no event")?["Deleted"] == json!(["app/c"]));
    put(
        client,
        &format!("/v1/acl/policy/{}", reader.policy),
        &json!({ "Name": "reader", "Rules": RULES.replace("deny", "read") }),
    )?;
    ensure!(stream.next().context("no event")?["Full"] == true);

    let status =
        |path: &str, token: &str, status, text: &str| refused(client, ("GET", path, ""), token, status, text);
    status(&after(KEYS, &delta), &reader.secret, 410, "permissions changed")?;
    status(&after(KEYS, &delta), MANAGEMENT, 410, "epoch")?;
    status(&format!("{KEYS}&index=99999"), MANAGEMENT, 410, "ahead")?;
    status(&format!("{KEYS}&index={}&stale", u64::MAX), MANAGEMENT, 410, "ahead")?;
    status(&format!("{KEYS}&epoch=x"), MANAGEMENT, 400, "Invalid epoch")?;
    status("/v1/changes/service/web?near=_agent", MANAGEMENT, 400, "near")?;
    status("/v1/changes/kv/app/?ns=*", MANAGEMENT, 400, "wildcard namespace")?;
    status("/v1/changes/kv/blocked/", MANAGEMENT, 403, "blocked")?;

    let before_restore = get(client, KEYS)?;
    let file = cluster.dir().join("backup.snap").display().to_string();
    run(client, MANAGEMENT, &["snapshot", "save", &file])?;
    run(client, MANAGEMENT, &["snapshot", "restore", &file])?;
    status(&after(KEYS, &before_restore), MANAGEMENT, 410, "restored")
}

#[test]
fn the_cache_and_the_watches_of_a_client_agent_receive_only_the_changed_instances() -> Result<()> {
    let dir = harness::scratch("test-")?;
    let seen = dir.path().join("seen.json");
    let args = json!(["sh", "-c", format!("cat > {}", seen.display())]);
    let watch = format!(
        r#"watches = [{{ type = "service" service = "web" passingonly = true token = {MANAGEMENT:?} args = {args} }}]"#
    );
    let cluster =
        secured::start(1, |node| configure(node, if node.name == "client1" { &watch } else { PROMETHEUS }))?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[1]);
    let register = |name: &str, node: u32, status: &str| {
        let check = json!({ "Name": name, "ServiceID": name, "Status": status });
        put(
            server,
            "/v1/catalog/register",
            &json!({ "Node": format!("n{node}"), "Address": "10.0.0.1", "Service": { "Service": name }, "Check": check }),
        )
    };
    let deltas = || metric(server, r#"rpc_query_changes{result="delta"}"#).unwrap_or(0.0);
    let cached = || get(client, "/v1/health/service/db?passing&cached").ok();
    let watched = || serde_json::from_slice(&std::fs::read(&seen).ok()?).ok();
    for (name, replica) in [("db", &cached as &dyn Fn() -> Option<Value>), ("web", &watched)] {
        let converge = || {
            let listing = get(server, &format!("/v1/health/service/{name}?passing"))?;
            wait_for("the replica", || replica().filter(|rows| *rows == listing)).map(drop)
        };
        converge()?;
        (0..40).try_for_each(|node| register(name, node, "passing").map(drop))?;
        converge()?;
        for (node, status) in [(7, "critical"), (7, "passing"), (100, "passing")] {
            let before = deltas();
            register(name, node, status)?;
            converge()?;
            ensure!(deltas() > before, "{name} was listed in full");
        }
    }

    let path = "/v1/changes/service/db?passing&filter=Node.Node!=n2";
    let first = get(client, path)?;
    register("db", 1, "critical")?;
    put(server, "/v1/catalog/deregister", &json!({ "Node": "n2" }))?;
    let delta = get(client, &after(path, &first))?;
    ensure!(
        delta["Changed"] == json!([]) && delta["Deleted"] == json!([{ "Node": "n1", "ServiceID": "db" }]),
        "{delta}"
    );
    Ok(())
}
