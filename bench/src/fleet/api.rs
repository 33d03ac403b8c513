//! HTTP requests to the fleet's agents, authorized with the management token.

use super::config::{MANAGEMENT_TOKEN, Node, SERVERS};
use crate::http;
use anyhow::{Context, Result, ensure};
use serde_json::Value;

fn authorized(path: &str) -> String {
    format!("{path}{}token={MANAGEMENT_TOKEN}", if path.contains('?') { '&' } else { '?' })
}

/// Sends a GET request and returns its JSON response.
pub fn get(node: Node, path: &str) -> Result<Value> {
    http::json(node.http(), &authorized(path)).with_context(|| node.to_string())
}

/// Sends a GET request whose response is a JSON array.
pub fn list(node: Node, path: &str) -> Result<Vec<Value>> {
    Ok(serde_json::from_value(get(node, path)?)?)
}

/// Sends a PUT request.
pub fn put(node: Node, path: &str, body: &Value) -> Result<()> {
    let (status, text) = http::once(node.http(), "PUT", &authorized(path), body.to_string().as_bytes())?;
    ensure!(status == 200, "{node}: {path}: status {status}: {}", String::from_utf8_lossy(&text));
    Ok(())
}

/// One request to each of many agents, in flight at the same time.
pub struct Broadcast(Vec<(Node, Result<std::net::TcpStream>)>);

impl Broadcast {
    /// Sends the requests without waiting for the responses.
    pub fn send(nodes: &[Node], method: &str, path: &str, body: &[u8]) -> Self {
        let path = authorized(path);
        Self(nodes.iter().map(|node| (*node, http::send(node.http(), method, &path, body))).collect())
    }

    /// Waits for the responses, and returns the agents whose request failed.
    pub fn failures(self) -> Vec<Node> {
        let failed = |(node, sent): (Node, Result<_>)| {
            (!matches!(sent.and_then(http::receive), Ok((200, _)))).then_some(node)
        };
        self.0.into_iter().filter_map(failed).collect()
    }
}

/// The leader of the primary datacenter and its Raft term.
pub fn leader() -> Result<(Node, u64)> {
    let term_as_leader = |server: Node| {
        let raft = get(server, "/v1/agent/self").ok()?["Stats"]["raft"].take();
        let term: u64 = raft["term"].as_str()?.parse().ok()?;
        (raft["state"] == "Leader").then_some((server, term))
    };
    SERVERS.into_iter().filter_map(term_as_leader).max_by_key(|(_, term)| *term).context("there is no leader")
}

/// Succeeds if there are three healthy voters.
pub fn servers_healthy() -> Result<()> {
    let health = get(SERVERS[0], "/v1/operator/autopilot/health")?;
    ensure!(health["Healthy"] == true && health["FailureTolerance"] == 1, "autopilot reports {health}");
    Ok(())
}
