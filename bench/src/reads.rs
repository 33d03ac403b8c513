//! KV reads on the leader of a three-server cluster. The leader confirms its leadership once per batch of reads.

use crate::{
    cluster::{Agent, servers},
    figure::Figure,
    http,
    load::{self, Shape},
    options::Options,
    scenario::{leader, measure},
};
use anyhow::Result;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use std::{net::SocketAddr, path::Path, time::Duration};

const KEYS: u64 = 10_000;
/// Requests per second of a [`paced`] load, which is far below the servers' maximum.
const RATE: f64 = 5_000.0;

fn put(key: u64) -> Vec<u8> {
    http::request("PUT", &format!("/v1/kv/bench/{key}"), &[b'v'; 36])
}

fn get(key: u64, query: &str) -> Vec<u8> {
    http::request("GET", &format!("/v1/kv/bench/{key}{query}"), b"")
}

/// Starts the servers and writes the keys. Also returns the leader's address.
fn datacenter(program: &Path) -> Result<(Vec<Agent>, SocketAddr)> {
    let agents = servers(program, 3, 1)?;
    let to = agents[leader(&agents)?].http;
    load::run(to, 64, Duration::from_secs(600), KEYS, put)?;
    Ok((agents, to))
}

/// Measures reads under closed-loop load: each connection sends its next read as soon as it has a response.
pub fn saturated(program: &Path, options: &Options, query: &str, connections: usize) -> Result<Vec<Figure>> {
    let ((agents, to), mut rng) = (datacenter(program)?, SmallRng::seed_from_u64(1));
    let mut next = |_| get(rng.random_range(0..KEYS), query);
    Ok(measure(&agents, options, |length| load::run(to, connections, length, u64::MAX, &mut next))?.1)
}

/// Measures an open-loop load, with requests at a fixed rate, which shows the latency that batching adds.
pub fn paced(program: &Path, options: &Options, write_share: f64) -> Result<Vec<Figure>> {
    let ((agents, to), mut rng) = (datacenter(program)?, SmallRng::seed_from_u64(1));
    let mut next = |_| {
        let key = rng.random_range(0..KEYS);
        if rng.random_bool(write_share) { put(key) } else { get(key, "?consistent") }
    };
    let shape = |length| Shape { connections: 256, length, total: u64::MAX, rate: RATE };
    Ok(measure(&agents, options, |length| load::shaped(to, shape(length), &mut next, || true))?.1)
}
