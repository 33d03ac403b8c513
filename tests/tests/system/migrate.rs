//! `migrate check`, `migrate copy` and `migrate status`.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{Child, binary, call, clean_command},
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{fs::File, process::Command, time::Duration};

const ACCESSOR: &str = "a0000000-0000-4000-8000-00000000000a";
const SECRET: &str = "b0000000-0000-4000-8000-00000000000b";

/// The source or destination of a migration: a single server with ACLs.
struct Side {
    cluster: Cluster,
    token: &'static str,
}

impl Side {
    fn start(token: &'static str) -> Result<Self> {
        let mut cluster = Cluster::new(1, 0)?;
        let hcl = format!(
            "bootstrap_expect = 1\nconnect {{ enabled = true }}\n\
             acl {{ enabled = true, default_policy = \"deny\", tokens {{ initial_management = {token:?} }} }}"
        );
        cluster.nodes[0].args = vec!["-hcl".into(), hcl];
        cluster.start()?;
        Ok(Self { cluster, token })
    }

    fn wait_ready(&self) -> Result<()> {
        let ready =
            || self.status("/v1/acl/tokens", self.token) == 200 && self.has("/v1/connect/ca/roots", "BEGIN");
        wait_for("ACLs and the CA", || ready().then_some(())).map(drop)
    }

    fn send(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let answer = call(self.cluster.nodes[0].http(), method, path, &body.to_string(), self.token);
        ensure!(answer.status == 200, "{method} {path}: {answer:?}");
        Ok(serde_json::from_str(&answer.body).unwrap_or_default())
    }

    fn status(&self, path: &str, token: &str) -> u16 {
        call(self.cluster.nodes[0].http(), "GET", path, "", token).status
    }

    fn has(&self, path: &str, text: &str) -> bool {
        call(self.cluster.nodes[0].http(), "GET", path, "", self.token).body.contains(text)
    }
}

fn copy(source: &Side, dest: &Side, state: &Side, args: &[&str]) -> Result<Command> {
    let mut command = clean_command(&binary()?);
    command.args(["migrate", "copy", "-state-dir"]).arg(state.cluster.dir().join("state"));
    command.arg(format!("-source-addr={}", source.cluster.nodes[0].http()));
    command.arg(format!("-dest-addr={}", dest.cluster.nodes[0].http())).args(args);
    command.env("SOURCE_CONSUL_HTTP_TOKEN", source.token).env("DEST_CONSUL_HTTP_TOKEN", dest.token);
    Ok(command)
}

/// Runs a command that must exit with `code` and print each of `texts`, and no secret.
fn expect(mut command: Command, code: i32, texts: &[&str]) -> Result<()> {
    let output = command.output()?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let complete = texts.iter().all(|text| printed.contains(text)) && !printed.contains(SECRET);
    ensure!(
        output.status.code() == Some(code) && complete,
        "{}, expected {texts:?}:\n{printed}",
        output.status
    );
    Ok(())
}

/// Writes one object of each kind, and returns the ID of the prepared query.
fn fill(side: &Side) -> Result<String> {
    let rules = "key_prefix \"app/\" { policy = \"read\" }\noperator = \"read\"\nnamespace_prefix \"\" { acl = \"read\" }";
    let check = json!({"CheckID": "c", "Name": "c", "ServiceID": "db", "Status": "warning"});
    let writes = [
        ("/v1/namespace", json!({"Name": "team"})),
        ("/v1/kv/app/a?flags=7", json!(1)),
        ("/v1/kv/app/b", json!(1)),
        ("/v1/kv/other?ns=team", json!(1)),
        ("/v1/kv/large", json!("x".repeat(500_000))),
        ("/v1/acl/policy", json!({"Name": "app", "Rules": rules})),
        ("/v1/acl/role", json!({"Name": "app", "Policies": [{"Name": "app"}]})),
        (
            "/v1/acl/token",
            json!({"AccessorID": ACCESSOR, "SecretID": SECRET, "Roles": [{"Name": "app"}], "ExpirationTTL": "1h"}),
        ),
        ("/v1/config", json!({"Kind": "service-resolver", "Name": "b", "Subsets": {"v1": {}}})),
        (
            "/v1/config",
            json!({"Kind": "service-resolver", "Name": "a", "Redirect": {"Service": "b", "ServiceSubset": "v1"}}),
        ),
        (
            "/v1/catalog/register",
            json!({"Node": "ext", "Address": "h", "Service": {"Service": "db"}, "Check": check}),
        ),
    ];
    for (path, body) in writes {
        side.send("PUT", path, &body)?;
    }
    let query = side.send("POST", "/v1/query", &json!({"Name": "q", "Service": {"Service": "db"}}))?;
    Ok(query["ID"].as_str().context("no ID")?.to_owned())
}

#[test]
fn files_that_flags_or_stored_state_make_right_get_warnings() -> Result<()> {
    let directory = harness::scratch("migrate-check")?;
    let (file, text) = (directory.path().join("agent.hcl"), directory.path().join("text"));
    std::fs::write(&text, "no certificate")?;
    let script = r#"service { name = "db" check { args = ["/bin/true"] interval = "1s" } }"#;
    let of_the_api = r#"check { name = "disk" service_id = "web" ttl = "1m" }"#;
    let (flag, api) = ("only with the flag -enable-local-script-checks", "only with that service registered");
    for (settings, code, texts) in [
        (script.to_owned(), 0, &[flag, "0 errors"][..]),
        (format!("{script}\n{of_the_api}"), 0, &[flag, api, "0 errors"]),
        (format!("node_id = \"x\"\nacl {{ down_policy = \"x\" }}\n{script}"), 2, &[flag, "1 error,"]),
        (format!("tls {{ defaults {{ ca_file = \"{}\" }} }}", text.display()), 2, &["failed to parse PEM"]),
        (r#"retry_join = ["provider=linode"]"#.to_owned(), 2, &["is not supported"]),
    ] {
        std::fs::write(&file, format!("data_dir = \"data\"\nbind_addr = \"127.0.0.1\"\n{settings}"))?;
        let mut command = clean_command(&binary()?);
        command.args(["migrate", "check"]).arg(&file);
        expect(command, code, texts)?;
    }
    // Consul's `validate` passes the last file, and every agent starts with it.
    let mut command = clean_command(&binary()?);
    command.arg("validate").arg(&file);
    expect(command, 0, &["an agent would skip an entry of retry_join"])
}

#[test]
fn a_cluster_is_copied_followed_and_copied_back() -> Result<()> {
    let old = Side::start("e0000000-0000-4000-8000-000000000001")?;
    let new = Side::start("e0000000-0000-4000-8000-000000000002")?;
    old.wait_ready().and_then(|()| new.wait_ready())?;
    let query = fill(&old)?;
    let forward = |args: &[&str]| copy(&old, &new, &old, args);

    let check = |token: &str| -> Result<Command> {
        let mut command = clean_command(&binary()?);
        command.args([
            "migrate",
            "check",
            "-token",
            token,
            &format!("-http-addr={}", old.cluster.nodes[0].http()),
        ]);
        Ok(command)
    };
    expect(check(old.token)?, 0, &["KV: 4 objects checked", "0 errors"])?;
    expect(check(SECRET)?, 2, &["KV: not checked", "its secret is hidden"])?;

    expect(copy(&old, &old, &old, &[])?, 1, &["the same cluster"])?;
    expect(forward(&["-dry-run"])?, 0, &["create kv other ns=team", "14 objects, 14 to write"])?;
    expect(forward(&[])?, 0, &["In sync: 14 objects, 14 written"])?;
    expect(forward(&[])?, 0, &["In sync: 14 objects, 0 written, 0 deleted"])?;
    let resolvers = new.send("GET", "/v1/config/service-resolver", &Value::Null)?;
    ensure!(resolvers[0]["ModifyIndex"] == resolvers[1]["ModifyIndex"], "not one write: {resolvers}");
    ensure!(new.status("/v1/kv/app/a", SECRET) == 200 && new.status("/v1/kv/large", SECRET) == 403);
    ensure!(
        new.has("/v1/kv/app/a", "\"Flags\":7") && new.has(&format!("/v1/query/{query}/execute"), "warning")
    );
    let chosen = json!({"ID": ACCESSOR, "Name": "x", "Service": {"Service": "db"}}).to_string();
    let refused = call(new.cluster.nodes[0].http(), "POST", "/v1/query?keep-id", &chosen, SECRET);
    ensure!(refused.status == 403 && refused.body.contains("acl:write"), "{refused:?}");

    // If the source token can read only part of the data, the copy must not delete anything.
    expect(
        forward(&["-source-token", SECRET, "-overwrite"])?,
        2,
        &["ACLs hide some", "0 written, 0 deleted"],
    )?;

    new.send("PUT", "/v1/kv/app/b", &json!("moved"))?;
    old.send("DELETE", "/v1/kv/other?ns=team", &Value::Null)?;
    old.send("DELETE", "/v1/namespace/team", &Value::Null)?;
    let log = old.cluster.dir().join("follow.log");
    let mut follower = Child::start(forward(&["-follow"])?.stdout(File::create(&log)?))?;
    let printed =
        |text: &str| wait_for(text, || std::fs::read_to_string(&log).ok()?.contains(text).then_some(()));
    printed("In sync except for 1 conflict: 12 objects, 0 written, 2 deleted")?;
    expect(copy(&new, &old, &new, &[])?, 1, &["another `migrate copy -follow`"])?;
    old.send("DELETE", &format!("/v1/acl/token/{ACCESSOR}"), &Value::Null)?;
    old.send("DELETE", "/v1/kv/app/?recurse", &Value::Null)?;
    printed(&format!("delete token {ACCESSOR}")).and_then(|_| printed("delete kv app/a"))?;
    ensure!(new.status("/v1/acl/token/self", SECRET) == 403 && new.has("/v1/kv/app/b?raw", "moved"));

    // Add enough keys that `-follow` reads only the changed ones. Its status line must still show the earlier conflict and the total object
    // count.
    let set = |n: usize| json!({"KV": {"Verb": "set", "Key": format!("many/{}/{n}", n / 10), "Value": ""}});
    for first in [0, 100, 200] {
        old.send("PUT", "/v1/txn", &(first..first + 100).map(set).collect())?;
    }
    let status = |objects: usize| format!("In sync except for 1 conflict: {objects} objects");
    printed(&status(309))?;
    old.send("PUT", "/v1/kv/many/17/171", &json!("changed"))?;
    old.send("DELETE", "/v1/kv/many/2/?recurse", &Value::Null)?;
    old.send("PUT", "/v1/kv/many/.new", &json!(1))?;
    printed("update kv many/17/171")
        .and_then(|_| printed("create kv many/.new"))
        .and_then(|_| printed("delete kv many/2/29"))?;
    ensure!(
        new.has("/v1/kv/many/17/171?raw", "changed") && new.status("/v1/kv/many/20/200", new.token) == 200
    );
    old.send("DELETE", "/v1/kv/many/?recurse", &Value::Null)?;
    wait_for("the deletion", || (new.status("/v1/kv/many/?keys", new.token) == 404).then_some(()))?;
    follower.signal(Signal::TERM)?;
    ensure!(follower.wait_end(Duration::from_secs(20)).is_some_and(|status| status.success()));

    old.send("PUT", "/v1/kv/stale", &json!(1))?;
    let back = copy(&new, &old, &old, &["-overwrite", "-prune", "-include=kv"])?;
    expect(back, 0, &["create kv app/b", "delete kv stale", "1 written, 1 deleted"])
}

#[test]
fn a_host_that_has_not_moved_keeps_its_lock_and_is_listed() -> Result<()> {
    let mut cluster = Cluster::new(1, 1)?;
    let hcl = "bootstrap_expect = 1\nunknown_node_grace_period = \"15m\"";
    cluster.nodes[0].args = vec!["-hcl".into(), hcl.into()];
    cluster.nodes[0].start()?;
    let (api, server, host) =
        (cluster.nodes[0].http(), cluster.nodes[0].name.clone(), cluster.nodes[1].name.clone());
    let put = |path: &str, body: Value| {
        let answer = || Some(call(api, "PUT", path, &body.to_string(), "")).filter(|it| it.status == 200);
        anyhow::Ok(serde_json::from_str::<Value>(&wait_for(path, answer)?.0.body)?)
    };
    let shows = |path: &str, text: &str| call(api, "GET", path, "", "").body.contains(text);
    let run = |args: &[&str]| {
        let mut command = clean_command(&binary()?);
        command.args(args).env("CONSUL_HTTP_ADDR", api.to_string());
        anyhow::Ok(command)
    };
    let check = json!({ "CheckID": "serfHealth", "Name": "Serf", "Status": "passing", "Output": "Agent alive and reachable" });
    put("/v1/catalog/register", json!({ "Node": host, "Address": cluster.nodes[1].ip, "Check": check }))?;
    // The timers of both start with the restore, and that of the host is judged first.
    for (node, ttl) in [(&host, "10s"), (&server, "11s")] {
        let session = put("/v1/session/create", json!({ "Node": node, "TTL": ttl }))?;
        put(&format!("/v1/kv/{node}?acquire={}", session["ID"].as_str().context("no ID")?), json!(1))?;
    }
    let snapshot = cluster.dir().join("old.snap").display().to_string();
    expect(run(&["snapshot", "save", &snapshot])?, 0, &[])?;
    expect(run(&["snapshot", "restore", &snapshot])?, 0, &[])?;
    let is_released = |node: &str| {
        shows(&format!("/v1/kv/{node}"), "LockIndex") && !shows(&format!("/v1/kv/{node}"), "Session")
    };
    wait_for("the expiry on a live node", || is_released(&server).then_some(()))?;
    ensure!(shows(&format!("/v1/kv/{host}"), "Session"), "the lock of the host was released");
    let health = format!("/v1/health/node/{host}");
    ensure!(shows(&health, "has not joined") && shows(&health, "passing") && !shows(&health, "alive"));
    expect(
        run(&["migrate", "status"])?,
        2,
        &[&format!("remaining      {host}"), "1 host moved, 1 remaining; 1"],
    )?;
    expect(run(&["doctor"])?, 1, &["node-awaited", &host])?;

    cluster.nodes[1].start()?;
    wait_for("the host", || shows(&health, "Agent alive and reachable").then_some(()))?;
    expect(run(&["migrate", "status", "-format=json"])?, 0, &[r#""Moved": 2"#])?;
    ensure!(shows(&format!("/v1/kv/{host}"), "Session"), "the lock was released as the host joined");
    Ok(())
}
