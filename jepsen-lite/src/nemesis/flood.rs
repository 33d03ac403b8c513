//! Overloads one server with costly requests, while the workload's clients use it.

use crate::client::{Client, Reply};
use anyhow::{Result, anyhow};
use serde_json::{Value, json};
use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

/// Half of what one address may have, because the workload's clients and other nemeses have the same.
const CONNECTIONS: usize = 100;
const PATIENCE: Duration = Duration::from_secs(1);
const PREFIX: &str = "jepsen/flood/";

/// Callers that ask again as soon as they have an answer, and ignore `Retry-After`.
pub(super) struct Flood {
    stop: Arc<AtomicBool>,
    callers: Vec<JoinHandle<()>>,
}

impl Flood {
    /// Stores 256 KiB for the callers to read, if the datacenter accepts writes, and starts them in this thread's network namespace.
    pub(super) fn start(server: SocketAddr) -> Self {
        let set = |n| json!({ "KV": { "Verb": "set", "Key": format!("{PREFIX}{n}"), "Value": "AAAA".repeat(1365) } });
        Client::new(server, PATIENCE).send(
            "PUT",
            "/v1/txn",
            &(0..64).map(set).collect::<Value>().to_string(),
        );
        let stop = Arc::new(AtomicBool::new(false));
        let spawn = |n| {
            let stop = stop.clone();
            thread::spawn(move || call(server, n, &stop))
        };
        let callers = (0..CONNECTIONS).map(spawn).collect();
        Self { stop, callers }
    }

    pub(super) fn end(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        self.callers
            .into_iter()
            .try_for_each(|caller| caller.join().map_err(|_panic| anyhow!("a flood panicked")))
    }
}

fn call(server: SocketAddr, n: usize, stop: &AtomicBool) {
    let filter = Vec::from_iter((0..200).map(|term| format!("Node==%22{n}-{term}%22"))).join("+or+");
    let (method, path, body) = match n % 4 {
        0 => ("GET", format!("/v1/kv/{PREFIX}?recurse&pretty&stale"), String::new()),
        1 => (
            "PUT",
            "/v1/txn".to_owned(),
            json!([{ "KV": { "Verb": "get-tree", "Key": PREFIX } }]).to_string(),
        ),
        2 => ("GET", format!("/v1/health/state/any?filter={filter}"), String::new()),
        _ => ("PUT", format!("/v1/kv/{PREFIX}written-{n}"), "x".repeat(1024)),
    };
    let mut client = Client::new(server, PATIENCE);
    while !stop.load(Ordering::Relaxed) {
        // Another nemesis may have stopped the server.
        if !matches!(client.send(method, &path, &body), Reply::Response { .. }) {
            thread::sleep(super::STEP * 5);
        }
    }
}
