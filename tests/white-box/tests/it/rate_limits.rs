//! Limits per token and per source address, with ACLs, through a client agent and on the server itself.

use anyhow::{Context, Result, ensure};
use grpc::{Client, Keepalive, ReceiveError};
use harness::{
    cluster::{Cluster, Node, WAIT_TIMEOUT, query_dns, wait_for},
    process::{binary, call, clean_command, free_ports},
};
use serde_json::{Value, json};
use std::net::SocketAddr;

const ROOT: &str = "e0000000-0000-4000-8000-00000000000e";
const NOISY: &str = "e0000000-0000-4000-8000-000000000001";
const QUIET: &str = "e0000000-0000-4000-8000-000000000002";
const ENTRY: &str = "/v1/config/control-plane-request-limit/global";

fn status(node: &Node, method: &str, path: &str, body: &Value, token: &str) -> u16 {
    call(node.http(), method, path, &body.to_string(), token).status
}

fn read(node: &Node, token: &str) -> u16 {
    call(node.http(), "GET", "/v1/kv/key", "", token).status
}

/// The status code of a gRPC call without a token.
#[tokio::main(flavor = "current_thread")]
async fn grpc_code(server: SocketAddr) -> Option<i32> {
    let keepalive = Keepalive { interval: *WAIT_TIMEOUT, timeout: *WAIT_TIMEOUT };
    let mut client = Client::new(tokio::net::TcpStream::connect(server).await.ok()?, keepalive).await.ok()?;
    let (sender, body) = grpc::channel();
    sender.send(()).await.ok()?;
    drop(sender);
    let method = "http://server/hashicorp.consul.dataplane.DataplaneService/GetSupportedDataplaneFeatures";
    let Err(ReceiveError::Status(code, _)) = client.call(method, body).await else { return None };
    Some(code.into())
}

#[test]
fn a_noisy_client_is_refused_and_others_are_served() -> Result<()> {
    let mut cluster = Cluster::new(1, 1)?;
    for (node, slot) in cluster.nodes.iter_mut().zip(["initial_management", "agent"]) {
        let tokens = format!("{slot} = {ROOT:?} dns = {ROOT:?}");
        let acl = format!("acl {{ enabled = true default_policy = \"deny\" tokens {{ {tokens} }} }}");
        node.args.extend(["-hcl".into(), acl]);
    }
    let grpc = free_ports(1)?[0];
    let config = format!(
        "bootstrap_expect = 1 ports {{ grpc = {grpc} }} telemetry {{ prometheus_retention_time = \"1h\" }}"
    );
    cluster.nodes[0].args.extend(["-hcl".into(), config]);
    cluster.start()?;
    let (server, client) = (&cluster.nodes[0], &cluster.nodes[1]);
    let put = |path, body: Value| (status(client, "PUT", path, &body, ROOT) == 200).then_some(());
    wait_for("the first write", || put("/v1/kv/key", json!(1)))?;
    let rules = "key_prefix \"\" { policy = \"read\" } mesh = \"write\"";
    put("/v1/acl/policy", json!({"Name": "app", "Rules": rules})).context("policy")?;
    for secret in [NOISY, QUIET] {
        put("/v1/acl/token", json!({"SecretID": secret, "Policies": [{"Name": "app"}]})).context("token")?;
    }
    let lookup = || query_dns(server.dns(), "consul.service.consul").unwrap_or_default().len();
    wait_for("DNS", || (lookup() == 1).then_some(()))?;

    // Limit the rate to one request per 100 s, so that no token bucket refills during the test.
    let file = cluster.dir().join("limit.hcl");
    let hcl = "kind = \"control-plane-request-limit\"\nname = \"global\"\nmode = \"enforcing\"\n";
    std::fs::write(&file, format!("{hcl}tokens {{ read_rate = 0.01 }}\ndns {{ read_rate = 0.01 }}"))?;
    let mut command = clean_command(&binary()?);
    command.env("CONSUL_HTTP_ADDR", client.http().to_string()).env("CONSUL_HTTP_TOKEN", ROOT);
    let written = command.args(["config", "write"]).arg(&file).output()?;
    ensure!(written.status.success(), "{written:?}");

    ensure!(read(client, NOISY) == 200);
    for node in [client, server] {
        let refused = call(node.http(), "GET", "/v1/kv/key", "", NOISY);
        ensure!(refused.status == 429 && refused.body.contains("limit per token"), "{refused:?}");
        let head = refused.head.to_ascii_lowercase();
        let seconds = head.lines().find_map(|line| line.strip_prefix("retry-after: ")).context("header")?;
        ensure!((2..=100).contains(&seconds.parse::<u32>()?), "{head}");
    }
    ensure!(read(client, QUIET) == 200);
    ensure!([read(server, "invented-1"), read(server, "invented-2")] == [403, 429]);
    ensure!([lookup(), lookup()] == [1, 0]);
    let metrics = call(server.http(), "GET", "/v1/agent/metrics?format=prometheus", "", ROOT).body;
    let counted =
        |line: &str| ["client_exceeded", "token", "read", "enforcing"].iter().all(|w| line.contains(w));
    ensure!(metrics.lines().any(|line| counted(line) && line.ends_with(" 3")), "{metrics}");
    let log = server.log();
    ensure!(log.contains("exceeds a control-plane-request-limit"), "{log}");
    ensure!(!log.contains(NOISY) && !metrics.contains(NOISY));

    // An operator who has exceeded the rate limit can still change and delete the rate limit entry. Other callers cannot.
    let entry = json!({
        "Kind": "control-plane-request-limit", "Name": "global", "Mode": "enforcing",
        "WriteRate": 0.01, "DataPlane": {"ReadRate": 0.01},
    });
    let other = json!({"Kind": "service-defaults", "Name": "web"});
    ensure!(status(client, "PUT", "/v1/config", &entry, QUIET) == 403, "mesh:write is not enough");
    ensure!(status(client, "PUT", "/v1/config", &entry, ROOT) == 200);
    let codes = [(); 2].map(|()| grpc_code((server.ip, grpc).into()));
    ensure!(codes == [Some(16), Some(8)], "UNAUTHENTICATED, then RESOURCE_EXHAUSTED: {codes:?}");
    for node in [client, server] {
        ensure!(status(node, "PUT", "/v1/config", &entry, ROOT) == 200);
        ensure!(read(node, NOISY) == 200);
        status(node, "PUT", "/v1/config", &other, ROOT);
        ensure!(status(node, "PUT", "/v1/config", &other, ROOT) == 429);
        ensure!(status(node, "PUT", "/v1/config", &entry, QUIET) == 429);
        ensure!(status(node, "PUT", "/v1/config", &entry, ROOT) == 200);
        ensure!(call(node.http(), "GET", "/v1/config/", "", ROOT).body.contains("\"WriteRate\":0.01"));
        ensure!(call(node.http(), "DELETE", ENTRY, "", ROOT).status == 200);
        ensure!(status(node, "PUT", "/v1/config", &other, ROOT) == 200);
    }
    Ok(())
}
