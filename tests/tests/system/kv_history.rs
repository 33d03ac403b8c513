//! The KV history of a namespace, through a client agent of a datacenter with ACLs and TLS.

use crate::secured::{self, MANAGEMENT, ask, column, get, put, refused, run};
use anyhow::{Result, ensure};
use harness::cluster::wait_for;
use serde_json::json;

const RULES: &str =
    r#"namespace "team" { key_prefix "app/" { policy = "write" } key "app/secret" { policy = "deny" } }"#;
const PREFIX: &str = "/v1/kv-history/prefix/app/?ns=team";
const VERSIONS: &str = "/v1/kv-history/versions/app/k?ns=team";

#[test]
fn versions_name_their_writer_survive_a_restart_and_expire() -> Result<()> {
    let mut cluster = secured::start(1, |_| {})?;
    let client = &cluster.nodes[1];
    let writer = secured::token(client, "writer", RULES)?;
    let operator = secured::token(client, "operator", &format!("operator = \"write\" {RULES}"))?;
    refused(client, ("GET", VERSIONS, ""), MANAGEMENT, 400, "No history is kept")?;
    refused(client, ("PUT", PREFIX, ""), &writer.secret, 403, "operator:write")?;
    refused(client, ("PUT", PREFIX, ""), &operator.secret, 403, "key:write")?;
    refused(client, ("PUT", PREFIX, r#"{"MaxVersions": 0}"#), MANAGEMENT, 400, "MaxVersions")?;
    refused(client, ("PUT", PREFIX, r#"{"Versions": 1}"#), MANAGEMENT, 400, "Versions")?;
    run(client, MANAGEMENT, &["kv", "history", "enable", "-namespace=team", "-max-versions=50", "app/"])?;
    refused(client, ("DELETE", "/v1/namespace/team", ""), MANAGEMENT, 500, "history")?;

    put(client, "/v1/kv/app/secret?ns=team", &json!(1))?;
    ask(client, "PUT", "/v1/kv/app/k?ns=team&flags=7", "one", &writer.secret)?;
    let txn = json!([{ "KV": { "Verb": "delete", "Key": "app/k", "Namespace": "team" } }]);
    ask(client, "PUT", "/v1/txn", &txn.to_string(), &operator.secret)?;
    secured::restart_server(&mut cluster)?;
    let client = &cluster.nodes[1];
    let versions = ask(client, "GET", "/v1/kv-history/versions/?recurse&ns=team", "", &writer.secret)?;
    ensure!(column(&versions, "/AccessorID") == json!([operator.accessor, writer.accessor]), "{versions}");
    ensure!(column(&versions, "/Deleted") == json!([true, false]) && versions[0]["Time"].is_string());

    let first = &versions[1]["Index"];
    for route in ["versions", "entry", "diff"] {
        let path = format!("/v1/kv-history/{route}/app/secret?ns=team&at={first}&from={first}");
        refused(client, ("GET", &path, ""), &writer.secret, 403, "key:read")?;
    }
    let revert = |cas| {
        ask(
            client,
            "PUT",
            &format!("/v1/kv-history/revert/app/k?ns=team&to={first}&cas={cas}"),
            "",
            &writer.secret,
        )
    };
    ensure!(revert(1)? == false && revert(0)? == true);
    ensure!(get(client, "/v1/kv/app/k?ns=team")?[0]["Flags"] == 7);

    let entry = |at: &str, status, text| {
        refused(
            client,
            ("GET", &format!("/v1/kv-history/entry/app/k?ns=team&at={at}"), ""),
            MANAGEMENT,
            status,
            text,
        )
    };
    entry("", 400, "Invalid at")?;
    entry("99999", 400, "after the current one")?;
    refused(client, ("DELETE", VERSIONS, ""), &writer.secret, 403, "operator:write")?;
    ensure!(
        ask(client, "DELETE", &format!("{VERSIONS}&through={first}"), "", &operator.secret)?["Purged"] == 1
    );
    entry(&first.to_string(), 410, "does not reach back")?;

    put(client, PREFIX, &json!({ "MaxAge": "1s" }))?;
    let expired = || get(client, "/v1/kv-history/prefixes?ns=team").ok().filter(|rows| rows[0]["Bytes"] == 0);
    ensure!(wait_for("the expiry", expired)?.0[0]["MaxVersions"] == 50);
    Ok(())
}

#[test]
fn a_server_that_is_lost_in_a_restart_does_not_prevent_a_purge() -> Result<()> {
    let mut cluster = harness::cluster::Cluster::new(3, 0)?;
    cluster.start()?;
    cluster.wait_formed(3)?;
    for (path, body) in [("/v1/kv-history/prefix/", ""), ("/v1/kv/ab", "1"), ("/v1/kv/ab", "2")] {
        ask(&cluster.nodes[0], "PUT", path, body, "")?;
    }
    cluster.nodes.iter_mut().for_each(harness::cluster::Node::kill);
    cluster.nodes[..2].iter_mut().try_for_each(harness::cluster::Node::start)?;
    wait_for("a leader", || cluster.nodes[0].get("/v1/kv/ab"))?;
    for (recurse, purged) in [(false, 0), (true, 1)] {
        let path = format!("/v1/kv-history/versions/a?recurse={recurse}");
        ensure!(ask(&cluster.nodes[0], "DELETE", &path, "", "")?["Purged"] == purged);
    }
    Ok(())
}

#[test]
fn a_prefix_returns_to_an_index_and_a_backup_has_its_keys() -> Result<()> {
    let cluster = secured::start(1, |_| {})?;
    let client = &cluster.nodes[1];
    let kv = |args: &[&str]| {
        let (command, rest) = args.split_at(if args[0] == "history" { 2 } else { 1 });
        run(client, MANAGEMENT, &[&["kv"], command, &["-namespace=team"], rest].concat())
    };
    let set = |key: &str, value: &str| {
        ask(client, "PUT", &format!("/v1/kv/app/{key}?ns=team&flags=7"), value, MANAGEMENT)
    };
    let keys = || get(client, "/v1/kv/app/?keys&ns=team");
    for n in 0..300 {
        set(&format!("many/{n}"), "old")?;
    }
    kv(&["history", "enable", "-max-versions=4", "app/"])?;
    for key in ["changed", "busy", "secret"] {
        set(key, "old")?;
    }
    let at = get(client, "/v1/kv/app/secret?ns=team")?[0]["ModifyIndex"].to_string();
    let (exported, file) =
        (kv(&["export", "app/"])?, cluster.dir().join("backup.snap").display().to_string());
    run(client, MANAGEMENT, &["snapshot", "save", &file])?;
    ensure!(kv(&["delete", "-recurse", "-dry-run", "app/many/1"])?.lines().count() == 111);
    kv(&["delete", "-recurse", "app/many/"])?;
    for key in ["changed", "added", "secret", "many/7"] {
        set(key, "new")?;
    }

    let revert =
        |more: &[&str]| kv(&[&["history", "revert", "-recurse", "-to", &at], more, &["app/"]].concat());
    ensure!(revert(&["-dry-run"])?.contains("delete app/added\nWould restore 302 keys and delete 1 key"));
    ensure!(keys()? == json!(["app/added", "app/busy", "app/changed", "app/many/7", "app/secret"]));
    let path = format!("/v1/kv-history/revert/app/?ns=team&recurse&at={at}");
    refused(client, ("PUT", &path, ""), &secured::token(client, "writer", RULES)?.secret, 403, "key:read")?;
    refused(client, ("PUT", &path.replace("app/", "a"), ""), MANAGEMENT, 400, "No history is kept")?;
    ensure!(revert(&["-deleted-only"])?.contains("Restored 299 keys and deleted 0 keys"));
    ensure!(revert(&[])?.contains("Restored 3 keys and deleted 1 key"));
    ensure!(revert(&[])?.contains("Restored 0 keys and deleted 0 keys"));
    ensure!(kv(&["export", "app/"])? == exported);
    let content = |text: &str| {
        serde_json::from_str(text).map(|rows| ["/key", "/value", "/flags"].map(|field| column(&rows, field)))
    };
    ensure!(content(&kv(&["export", "-snapshot", &file, "app/"])?)? == content(&exported)?);
    ensure!(run(client, MANAGEMENT, &["kv", "export", "-snapshot", &file, "app/"])?.trim() == "[]");

    for n in 0..5 {
        set("busy", &n.to_string())?;
    }
    // Once a version is lost, the first record of a key no longer shows that it did not exist before.
    let result = ask(client, "PUT", &path, "", MANAGEMENT)?;
    ensure!(result["Forgotten"] == json!(["app/added", "app/busy"]), "{result}");
    ensure!(result["Complete"] == false && revert(&[]).is_err(), "{result}");
    Ok(())
}
