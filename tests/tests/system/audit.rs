//! The audit log records each request and its caller, and no secrets.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, wait_for},
    process::call,
};
use serde_json::Value;
use std::fs;

const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";

#[test]
fn requests_are_audited_without_secrets() -> Result<()> {
    let mut cluster = Cluster::new(1, 0)?;
    let log = cluster.dir().join("audit.json");
    let settings = format!(
        r#"bootstrap_expect = 1
acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}
audit {{ enabled = true sink "all" {{ type = "file" format = "json" path = "{}" }} }}"#,
        log.display()
    );
    cluster.nodes[0].args = vec!["-hcl".into(), settings];
    cluster.start()?;
    let http = cluster.nodes[0].http();
    let put = || (call(http, "PUT", "/v1/kv/a%20b", "very secret", MANAGEMENT).status == 200).then_some(());
    wait_for("a first write", put).with_context(|| cluster.logs())?;
    let path = format!("/v1/kv/a%20b?recurse&token={MANAGEMENT}");
    ensure!(call(http, "DELETE", &path, "", "").status == 200);
    let refused = call(http, "PUT", "/v1/kv/x", "", "");
    ensure!(refused.status == 403, "{}", refused.body);
    ensure!(call(http, "GET", "/debug/pprof/", "", "").status == 403, "strangers measure the agent");
    ensure!(call(http, "GET", "/debug/pprof/", "", MANAGEMENT).status == 200);

    // The last audit record may be written after the response is sent.
    let read = || {
        let text = fs::read_to_string(&log).ok()?;
        let records: Vec<Value> = text.lines().map(|l| serde_json::from_str(l).unwrap_or_default()).collect();
        let last = records.iter().filter(|r| r["payload"]["request"]["endpoint"] == "/debug/pprof/").count();
        (last == 4).then_some((text, records))
    };
    let ((text, records), _) = wait_for("the last record", read)?;
    ensure!(!text.contains(MANAGEMENT) && !text.contains("very secret"), "{text}");
    let of = |operation: &str, endpoint: &str| {
        let fits = |r: &&Value| {
            let request = &r["payload"]["request"];
            request["operation"] == operation && request["endpoint"] == endpoint
        };
        let found: Vec<&Value> = records.iter().filter(fits).map(|r| &r["payload"]).collect();
        let last = found.len().checked_sub(2).map(|first| (found[first], found[first + 1]));
        last.with_context(|| format!("no records of {operation} {endpoint} in {text}"))
    };
    let (begun, ended) = of("DELETE", "/v1/kv/a b")?;
    ensure!(begun["stage"] == "OperationStart" && ended["stage"] == "OperationComplete", "{begun} {ended}");
    ensure!(begun["request_id"] == ended["request_id"] && begun["id"] != ended["id"], "{begun} {ended}");
    ensure!(
        ended["response"]["status"] == "200" && ended["request"]["parameters"]["recurse"] == "",
        "{ended}"
    );
    ensure!(ended["auth"]["description"] == "Initial Management Token", "{ended}");
    let (_, refused) = of("PUT", "/v1/kv/x")?;
    ensure!(refused["auth"]["accessor_id"] == "00000000-0000-0000-0000-000000000002", "{refused}");
    ensure!(refused["response"]["status"] == "403", "{refused}");
    let why = refused["response"]["error"].as_str().unwrap_or("");
    ensure!(why.contains("lacks permission 'key:write' on \"x\""), "{refused}");
    Ok(())
}
