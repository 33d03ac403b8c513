//! Restoring snapshots that Consul wrote.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::{binary, call, clean_command},
};
use serde_json::Value;
use std::path::Path;

const BEFORE: &str = "e0000000-0000-4000-8000-00000000000e";
const MANAGEMENT: &str = "11111111-2222-4333-8444-000000000001";
const BAKER: &str = "11111111-2222-4333-8444-000000000002";

/// Checks that our response contains everything in Consul's, except hashes. Times are compared to the millisecond.
fn compare(path: &str, consul: &Value, ours: &Value) -> Result<()> {
    let time = |value: &Value| api::time::parse_rfc3339(value.as_str()?);
    match consul {
        Value::Object(fields) => fields
            .iter()
            .filter(|(key, _)| *key != "Hash")
            .try_for_each(|(key, value)| compare(&format!("{path}.{key}"), value, &ours[key])),
        Value::Array(items) => {
            let ours = ours.as_array().with_context(|| format!("{path}: {ours}"))?;
            ensure!(items.len() == ours.len(), "{path}: {} items instead of {}", ours.len(), items.len());
            let found = |item: &Value| ours.iter().any(|other| compare(path, item, other).is_ok());
            items.iter().zip(ours).filter(|(item, _)| !found(item)).try_for_each(|(a, b)| compare(path, a, b))
        }
        _ => {
            let same = consul == ours || time(consul).is_some_and(|at| time(ours) == Some(at));
            ensure!(same, "{path}: {ours} instead of {consul}");
            Ok(())
        }
    }
}

#[test]
fn a_consul_snapshot_is_restored_only_whole_and_gives_consuls_responses() -> Result<()> {
    let fixtures = harness::in_tests("fixtures/consul");
    let mut cluster = Cluster::new(1, 0)?;
    let acl = format!(
        "acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = {BEFORE:?} }} }}"
    );
    cluster.nodes[0].args.extend(["-hcl".into(), format!("bootstrap_expect = 1 {acl}")]);
    cluster.start()?;
    let node = &cluster.nodes[0];
    wait_for("a leader", || node.get("/v1/status/leader").filter(|leader| leader != ""))?;
    let run = |args: &str, file: &Path| -> Result<(bool, String)> {
        let mut command = clean_command(&binary()?);
        command.env("CONSUL_HTTP_ADDR", node.http().to_string()).env("CONSUL_HTTP_TOKEN", BEFORE);
        let output = command.arg("snapshot").args(args.split(' ')).arg(file).output()?;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    };
    let status = |path: &str, token: &str| call(node.http(), "GET", path, "", token).status;
    let get = |path: &str, token: &str| -> Result<Value> {
        let answer = call(node.http(), "GET", path, "", token);
        serde_json::from_str(&answer.body).with_context(|| format!("{path}: {answer:?}"))
    };

    // Two variants of the sample: one with an unknown record type, and one truncated.
    let (sample, lossy, cut) =
        (fixtures.join("sample.snap"), cluster.dir().join("lossy"), cluster.dir().join("cut"));
    let (archive, mut state) = (std::fs::read(&sample)?, Vec::new());
    let mut meta = archive::read(archive.as_slice(), archive::Limits::default(), &mut state)?;
    state.extend(b"\x41\x81\xa4Name\xa4shop");
    meta.size = state.len() as u64;
    std::fs::write(&lossy, archive::write(Vec::new(), &meta, 0, state.as_slice())?)?;
    std::fs::write(&cut, &archive[..archive.len() - 4])?;

    let loss = "Enterprise record (1): shop: type 65 cannot be read";
    for (args, file, succeeds, expected) in [
        ("inspect", &lossy, true, loss),
        ("inspect", &sample, true, "ConnectCAProviderState"),
        ("decode", &sample, true, "\"Key\":\"recipes/rye\""),
        ("restore", &lossy, false, loss),
        ("restore -allow-loss", &cut, false, "truncated"),
    ] {
        let (success, output) = run(args, file)?;
        ensure!(success == succeeds && output.contains(expected), "{args:?}: {output}");
        ensure!(!output.contains("PRIVATE KEY") && status("/v1/kv/shift", BEFORE) == 404, "{args:?}");
    }
    let (success, output) = run("restore -allow-loss", &lossy)?;
    ensure!(success && output.contains(loss), "{output}");
    ensure!(run("restore", &sample)? == (true, "Restored snapshot\n".to_owned()));

    // The configured management token is added again after a restore.
    let added = get("/v1/acl/token/self", BEFORE)?["AccessorID"].clone();
    let path = format!("/v1/acl/token/{}", added.as_str().context("no accessor")?);
    ensure!(call(node.http(), "DELETE", &path, "", MANAGEMENT).status == 200);
    let answers: Value = serde_json::from_slice(&std::fs::read(fixtures.join("sample.json"))?)?;
    for (path, consul) in answers.as_object().context("no answers")? {
        compare(path, consul, &get(path, MANAGEMENT)?)?;
    }

    ensure!((status("/v1/kv/recipes/rye", BAKER), status("/v1/kv/shift", BAKER)) == (200, 403));
    ensure!(node.call("PUT", "/v1/acl/bootstrap", "").body.contains("reset index: 21"));
    let leaf = get("/v1/agent/connect/ca/leaf/bread", BAKER)?;
    let root = answers["/v1/connect/ca/roots"]["Roots"][0]["RootCert"].as_str().context("no root")?;
    let valid_until =
        leaf["ValidBefore"].as_str().and_then(api::time::parse_rfc3339).context("no validity")?;
    connect_ca::verify_chain(leaf["CertPEM"].as_str().context("no leaf")?, [root], valid_until / 1000)?;
    ensure!(call(node.http(), "PUT", "/v1/kv/new", "", MANAGEMENT).status == 200);
    ensure!(get("/v1/kv/new", MANAGEMENT)?[0]["CreateIndex"].as_u64() > Some(meta.index));
    Ok(())
}
