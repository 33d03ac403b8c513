//! A datacenter with ACLs, TLS between its agents and the namespace `team`, for the tests of single features.

use anyhow::{Context, Result, ensure};
use harness::{
    cluster::{Cluster, Node, wait_for},
    process::{binary, call, clean_command},
};
use serde_json::{Value, json};
use std::process::Command;

pub const MANAGEMENT: &str = "e0000000-0000-4000-8000-00000000000e";

pub fn configure(node: &mut Node, hcl: &str) {
    node.args.extend(["-hcl".into(), hcl.into()]);
}

/// Starts one server and some client agents, after `adapt` has changed their settings.
pub fn start(clients: u8, adapt: impl Fn(&mut Node)) -> Result<Cluster> {
    let mut cluster = Cluster::new(1, clients)?;
    configure(&mut cluster.nodes[0], "bootstrap_expect = 1");
    for name in Vec::from_iter(cluster.nodes.iter().map(|node| node.name.clone())) {
        cluster.verify(&name, "dc1")?;
        let node = cluster.node_mut(&name)?;
        let tokens = format!("tokens {{ initial_management = {MANAGEMENT:?} agent = {MANAGEMENT:?} }}");
        configure(node, &format!("acl {{ enabled = true default_policy = \"deny\" {tokens} }}"));
        adapt(node);
        node.start()?;
        wait_ready(node)?;
    }
    put(&cluster.nodes[0], "/v1/namespace", &json!({ "Name": "team" }))?;
    Ok(cluster)
}

pub fn wait_ready(node: &Node) -> Result<()> {
    let is_ready = || {
        node.get("/v1/status/leader").filter(|leader| leader != "").and(get(node, "/v1/acl/token/self").ok())
    };
    wait_for("a leader", is_ready).map(drop).with_context(|| node.log())
}

/// Kills the server, and starts it again.
pub fn restart_server(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[0].kill();
    cluster.nodes[0].start()?;
    cluster.nodes.iter().filter(|node| node.runs()).try_for_each(wait_ready)
}

/// Sends a request and returns its JSON body. Any status other than 200 is an error.
pub fn ask(node: &Node, method: &str, path: &str, body: &str, token: &str) -> Result<Value> {
    let answer = call(node.http(), method, path, body, token);
    ensure!(answer.status == 200, "{method} {path} on {}: {answer:?}", node.name);
    Ok(serde_json::from_str(&answer.body).unwrap_or(Value::Null))
}

pub fn get(node: &Node, path: &str) -> Result<Value> {
    ask(node, "GET", path, "", MANAGEMENT)
}

pub fn put(node: &Node, path: &str, body: &Value) -> Result<Value> {
    ask(node, "PUT", path, &body.to_string(), MANAGEMENT)
}

pub fn delete(node: &Node, path: &str) -> Result<Value> {
    ask(node, "DELETE", path, "", MANAGEMENT)
}

/// Checks that a request gets `status`, and that the response's headers or body contain the given text.
pub fn refused(
    node: &Node,
    (method, path, body): (&str, &str, &str),
    token: &str,
    status: u16,
    text: &str,
) -> Result<()> {
    let answer = call(node.http(), method, path, body, token);
    ensure!(
        answer.status == status && (answer.body.contains(text) || answer.head.contains(text)),
        "{method} {path}: {answer:?}"
    );
    Ok(())
}

pub struct Token {
    pub secret: String,
    pub accessor: String,
    /// The ID of the token's policy.
    pub policy: String,
}

/// Creates a policy from `name` and `rules`, and a token linked to it.
pub fn token(node: &Node, name: &str, rules: &str) -> Result<Token> {
    let policy = put(node, "/v1/acl/policy", &json!({ "Name": name, "Rules": rules }))?;
    let token = put(node, "/v1/acl/token", &json!({ "Policies": [{ "Name": name }] }))?;
    Ok(Token {
        secret: text(&token["SecretID"]),
        accessor: text(&token["AccessorID"]),
        policy: text(&policy["ID"]),
    })
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// One field of each element of a list.
pub fn column(list: &Value, pointer: &str) -> Value {
    list.as_array()
        .into_iter()
        .flatten()
        .map(|row| row.pointer(pointer).cloned().unwrap_or_default())
        .collect()
}

pub fn command(node: &Node, token: &str, args: &[&str]) -> Result<Command> {
    let mut command = clean_command(&binary()?);
    command.args(args).env("CONSUL_HTTP_ADDR", node.http().to_string()).env("CONSUL_HTTP_TOKEN", token);
    Ok(command)
}

/// Runs a CLI command that must succeed, and returns its output.
pub fn run(node: &Node, token: &str, args: &[&str]) -> Result<String> {
    let output = command(node, token, args)?.output()?;
    ensure!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// The value of the first Prometheus sample whose line contains `name`.
pub fn metric(node: &Node, name: &str) -> Option<f64> {
    let page = call(node.http(), "GET", "/v1/agent/metrics?format=prometheus", "", MANAGEMENT).body;
    page.lines().find(|line| !line.starts_with('#') && line.contains(name))?.rsplit(' ').next()?.parse().ok()
}

/// The setting that [`metric`] needs.
pub const PROMETHEUS: &str = r#"telemetry { prometheus_retention_time = "1h" disable_hostname = true }"#;
