//! IDs match without regard to case; secrets do not.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{call, call_with},
};
use serde_json::{Value, json};

const ACCESSOR: &str = "7C9E6679-7425-40DE-944B-E07FC1F90AE7";
const SECRET: &str = "AAAA6679-7425-40DE-944B-E07FC1F90AE7";

#[test]
fn ids_are_case_insensitive() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    let acl = r#"acl { enabled = true, tokens { initial_management = "root", default = "root" } }"#;
    cluster.nodes[0].args = vec!["-hcl".into(), format!("bootstrap_expect = 1 {acl}")];
    cluster.start()?;
    let http = cluster.nodes[0].http();
    let send = |method: &str, path: &str, body: Value| -> Result<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = call(http, method, &format!("/v1/{path}"), &body, "");
        ensure!(answer.status == 200, "{method} {path}: {} {}", answer.status, answer.body);
        Ok(serde_json::from_str(&answer.body).unwrap_or_default())
    };
    let get = |path: &str| send("GET", path, Value::Null);
    let capitals = |created: Value| created["ID"].as_str().map(str::to_uppercase).context("no ID");

    let policy = capitals(wait_for("ACLs", || send("PUT", "acl/policy", json!({ "Name": "p" })).ok())?.0)?;
    let role = capitals(send("PUT", "acl/role", json!({ "Name": "r", "Policies": [{ "ID": policy }] }))?)?;
    let links = json!({ "AccessorID": ACCESSOR, "SecretID": SECRET, "Policies": [{ "ID": policy }], "Roles": [{ "ID": role }] });
    send("PUT", "acl/token", links)?;
    for list in
        [format!("tokens?policy={policy}"), format!("tokens?role={role}"), format!("roles?policy={policy}")]
    {
        ensure!(get(&format!("acl/{list}"))?.as_array().map(Vec::len) == Some(1), "{list}");
    }
    let lower = ACCESSOR.to_lowercase();
    ensure!(send("PUT", "acl/token", json!({ "AccessorID": lower })).is_err(), "the ID is in use");
    for id in [ACCESSOR, lower.as_str()] {
        send("PUT", &format!("acl/token/{id}"), json!({ "Description": id }))?;
        let token = get(&format!("acl/token/{id}"))?;
        ensure!(token["AccessorID"] == ACCESSOR && token["Description"] == id, "{token}");
    }
    let status =
        |secret: &str| call_with(http, "GET", "/v1/acl/token/self", "", ("X-Consul-Token", secret)).status;
    ensure!((status(SECRET), status(&SECRET.to_lowercase())) == (200, 403));
    send("DELETE", &format!("acl/token/{lower}"), Value::Null)?;
    ensure!(status(SECRET) == 403, "the token is revoked");

    let session = capitals(wait_for("a session", || send("PUT", "session/create", json!({})).ok())?.0)?;
    ensure!(get(&format!("session/info/{session}"))?[0].is_object());
    send("PUT", &format!("session/renew/{session}"), Value::Null)?;
    ensure!(send("PUT", &format!("kv/lock?acquire={session}"), Value::Null)? == true);
    send("PUT", "txn", json!([{ "KV": { "Verb": "check-session", "Key": "lock", "Session": session } }]))?;
    ensure!(send("PUT", &format!("kv/lock?release={session}"), Value::Null)? == true);

    let query = json!({ "Session": session, "Service": { "Service": "web" } });
    let path = format!("query/{}", capitals(send("POST", "query", query.clone())?)?);
    get(&path)?;
    get(&format!("{path}/execute"))?;
    send("PUT", &path, query)?;
    send("DELETE", &path, Value::Null)?;
    send("PUT", &format!("session/destroy/{session}"), Value::Null)?;
    ensure!(get("session/list")? == json!([]));
    Ok(())
}
