//! What the scenarios share.

use crate::{
    cluster::{Agent, cpu_of},
    counts,
    figure::Figure,
    http,
    load::{Measured, figures},
    options::Options,
    turns,
};
use anyhow::Result;
use serde_json::json;
use std::time::Duration;

/// Runs `load` once for timing, and again for the per-operation counters. Returns the result of the timed run and all measurements.
pub fn measure(
    agents: &[Agent],
    o: &Options,
    mut load: impl FnMut(Duration) -> Result<Measured>,
) -> Result<(Measured, Vec<Figure>)> {
    let (m, cpu) = timed(agents, || load(Duration::from_secs(o.seconds)))?;
    let mut out = figures(&m, cpu);
    out.extend(counts::per_operation(agents, |length| Ok(load(length)?.count))?);
    Ok((m, out))
}

/// Runs `load`, and also returns the agents' CPU time. When two builds are compared, their loads take turns (see [`turns`]).
pub fn timed<T>(agents: &[Agent], load: impl FnOnce() -> Result<T>) -> Result<(T, Duration)> {
    turns::timed(agents.iter().map(Agent::pid).collect(), || {
        let before = cpu_of(agents)?;
        Ok((load()?, cpu_of(agents)? - before))
    })
}

/// Returns the index of the leader.
pub fn leader(agents: &[Agent]) -> Result<usize> {
    leader_with(agents, "")
}

/// Returns the index of the leader, using an ACL token.
pub fn leader_with(agents: &[Agent], token: &str) -> Result<usize> {
    for (i, a) in agents.iter().enumerate() {
        let info = http::json(a.http, &format!("/v1/agent/self?token={token}"))?;
        if info["Stats"]["consul"]["leader"] == "true" {
            return Ok(i);
        }
    }
    anyhow::bail!("no leader")
}

/// A request that registers a new node with an instance of a service and its check.
pub fn registration(i: u64, service: &str) -> Vec<u8> {
    let body = json!({
        "Node": format!("node-{i}"), "Address": format!("10.{}.{}.{}", i >> 16 & 255, i >> 8 & 255, i & 255),
        "Service": {"ID": format!("{service}-{i}"), "Service": service, "Port": 8080, "Tags": ["v1", "primary"], "Meta": {"version": "1"}},
        "Check": {"CheckID": format!("{service}-{i}"), "Name": "health", "Status": "passing", "ServiceID": format!("{service}-{i}")}
    });
    http::request("PUT", "/v1/catalog/register", body.to_string().as_bytes())
}
