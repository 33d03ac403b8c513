//! The cost of delivering one change to the watcher of a KV prefix.

use crate::{
    cluster::{cpu_of, servers},
    figure::{Figure, less},
    http,
    load::{self, Measured},
    options::Options,
};
use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::json;
use std::{
    io::Write as _,
    net::TcpStream,
    path::Path,
    time::{Duration, Instant},
};

const BATCH: u64 = 50;
/// The distance between the key numbers of consecutive writes. It is prime, so the writes spread over all keys.
pub const STRIDE: u64 = 7919;

/// Writes to one of `keys` keys at a time, and measures the latency until a watcher of the prefix sees each write. The watcher uses change
/// queries, or blocking queries if `program` lacks them.
pub fn run(program: &Path, options: &Options, keys: u64) -> Result<Vec<Figure>> {
    let agents = servers(program, 1, 1)?;
    let (address, value) = (agents[0].http, STANDARD.encode([b'v'; 36]));
    load::run(address, 8, Duration::from_secs(300), keys / BATCH, |batch| {
        let set =
            |n| json!({"KV": {"Verb": "set", "Key": format!("bench/{}", batch * BATCH + n), "Value": value}});
        http::request("PUT", "/v1/txn", json!(Vec::from_iter((0..BATCH).map(set))).to_string().as_bytes())
    })?;
    let has_changes = http::once(address, "GET", "/v1/changes/kv/none", b"")?.0 == 200;
    let path = if has_changes { "/v1/changes/kv/bench/?wait=1m" } else { "/v1/kv/bench/?recurse&wait=1m" };
    let mut index = http::index(address, path)?;
    let (mut watcher, mut writer) = (TcpStream::connect(address)?, TcpStream::connect(address)?);

    let (mut latencies, mut bytes) = (Vec::new(), 0);
    let (before, begin) = (cpu_of(&agents)?, Instant::now());
    for n in (1..u64::MAX).take_while(|_| begin.elapsed().as_secs() < options.seconds) {
        let (key, value, sent) =
            (format!("/v1/kv/bench/{}", n * STRIDE % keys), format!("{n:036}"), Instant::now());
        watcher.write_all(&http::request("GET", &format!("{path}&index={index}"), b""))?;
        writer.write_all(&http::request("PUT", &key, value.as_bytes()))?;
        ensure!(http::response(&mut writer)?.0 == 200, "the write failed");
        let (status, head, body) = http::response(&mut watcher)?;
        latencies.push(u32::try_from(sent.elapsed().as_micros())?);
        let previous = std::mem::replace(&mut index, http::index_in(&head)?);
        ensure!(status == 200 && index > previous, "the watcher missed a change");
        bytes += body.len() as u64;
    }
    Ok(figures(&load::measured(latencies, bytes, begin.elapsed()), cpu_of(&agents)? - before))
}

/// Returns the usual load test results, plus the size of the watcher's responses.
pub fn figures(measured: &Measured, cpu: Duration) -> Vec<Figure> {
    let mut figures = load::figures(measured, cpu);
    figures.push(less("body bytes per change", measured.bytes_per_s / measured.rate));
    figures
}
