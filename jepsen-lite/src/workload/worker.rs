//! One client and its recorded history.

use crate::{
    client::{Client, Done, Reply},
    cluster::{Cluster, Server},
    history::{Call, Outcome},
    ops::Op,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::SmallRng};
use serde_json::Value;
use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::{Duration, Instant},
};

/// The request timeout.
const LIMIT: Duration = Duration::from_millis(2500);

/// State shared by all clients of a run.
pub struct Shared<'a> {
    /// The cluster under test.
    pub cluster: &'a Cluster,
    /// When the run began.
    pub begin: Instant,
    /// Set when clients should stop.
    pub stop: AtomicBool,
    /// The last value allocated. Each value is written once.
    pub values: AtomicU64,
    /// The number of calls started, which drives key rotation.
    pub calls: AtomicU64,
    /// Maps each session ID to its number in the history. The token workload reuses this map for its keys.
    pub sessions: Mutex<HashMap<String, u64>>,
    /// Query parameter of linearizable reads: empty, or `consistent`.
    pub linear: &'static str,
    /// The prefix of all keys, so that runs on one cluster do not collide.
    pub prefix: String,
    /// Whether requests sent to a secondary datacenter target the primary.
    pub forward: bool,
}

impl<'a> Shared<'a> {
    /// Creates the state of a run that starts now.
    pub fn new(cluster: &'a Cluster, prefix: String, linear: &'static str) -> Self {
        Self {
            cluster,
            begin: Instant::now(),
            stop: AtomicBool::new(false),
            values: AtomicU64::new(0),
            calls: AtomicU64::new(0),
            sessions: Mutex::default(),
            linear,
            prefix,
            forward: false,
        }
    }

    /// Time since the start of the run, in µs.
    pub fn now(&self) -> u64 {
        u64::try_from(self.begin.elapsed().as_micros()).unwrap_or(u64::MAX)
    }
}

/// A workload client, which sends requests and records them in its history.
pub struct Worker<'a> {
    /// State shared by all clients.
    pub shared: &'a Shared<'a>,
    /// The client's number.
    pub id: usize,
    /// The server that the client sends requests to.
    pub server: usize,
    /// The random number generator.
    pub rng: SmallRng,
    client: Client,
    /// Set only during the workload's final reads, and returns whether their deadline has passed. Before the deadline, a failed request is
    /// retried once. After it, no request is sent.
    pub over: Option<&'a dyn Fn() -> bool>,
    /// The client's history.
    pub calls: Vec<Call<Op>>,
}

/// What the history records for a call: the operation, its outcome and any error text.
pub type CallRecord = (Op, Outcome, String);

impl<'a> Worker<'a> {
    /// A client of `server`.
    pub fn new(shared: &'a Shared<'a>, id: usize, server: usize, seed: u64) -> Self {
        let client = Client::new(shared.cluster.agent(server).http(), LIMIT);
        let rng = SmallRng::seed_from_u64(seed.wrapping_mul(1_000_003).wrapping_add(id as u64));
        Self { shared, id, server, rng, client, over: None, calls: Vec::new() }
    }

    /// Switches to another server.
    pub fn switch_to(&mut self, server: usize) {
        self.server = server;
        self.client = Client::new(self.shared.cluster.agent(server).http(), LIMIT);
    }

    /// Whether the client should stop.
    pub fn stopped(&self) -> bool {
        self.shared.stop.load(Ordering::Relaxed)
    }

    /// Allocates a unique value.
    pub fn value(&self) -> u64 {
        self.shared.values.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Picks one of the `width` keys in use. After every `every` calls, they are replaced by new keys.
    pub fn key(&mut self, kind: &str, width: u64, every: u64) -> String {
        let n = self.shared.calls.fetch_add(1, Ordering::Relaxed) / every;
        let which = self.rng.random_range(0..width);
        format!("{}{kind}/{n}-{which}", self.shared.prefix)
    }

    /// Sleeps briefly, so that the clients do not saturate the machine.
    pub fn rest(&mut self) {
        std::thread::sleep(Duration::from_millis(self.rng.random_range(2..25)));
    }

    /// Sends a request without recording it.
    pub fn send(&mut self, method: &str, path: &str, body: &str) -> Reply {
        let path = self.route(path);
        self.client.send(method, &path, body)
    }

    fn is_forwarded(&self) -> bool {
        self.shared.forward && self.shared.cluster.datacenter_of(self.server) > 0
    }

    fn route(&self, path: &str) -> String {
        match (self.is_forwarded(), path.contains('?')) {
            (false, _) => path.to_owned(),
            (true, false) => format!("{path}?dc=dc1"),
            (true, true) => format!("{path}&dc=dc1"),
        }
    }

    /// Sends a request, and records the result of `interpret` in the history.
    pub fn call(
        &mut self,
        key: &str,
        request: (&str, &str, &str),
        interpret: impl FnOnce(Reply) -> CallRecord,
    ) -> CallRecord {
        self.call_for(key, request, Duration::ZERO, |reply, _epoch| interpret(reply))
    }

    /// Like `call`, for a blocking query. `interpret` also gets the epoch, which identifies the run of the server process that responded.
    pub fn call_for(
        &mut self,
        key: &str,
        (method, path, body): (&str, &str, &str),
        wait: Duration,
        interpret: impl FnOnce(Reply, Option<u32>) -> CallRecord,
    ) -> CallRecord {
        let path = &self.route(path);
        // Record which run of the server process (its epoch) responds. This is unknown if the request passes a client agent, or is
        // forwarded to the primary datacenter.
        let server = self.shared.cluster.servers.get(self.server).filter(|_| !self.is_forwarded());
        let before = server.and_then(Server::epoch);
        let start = self.shared.now();
        let mut send = || match self.over {
            Some(over) if over() => Reply::NotSent("out of time".into()),
            _ => self.client.send_for(method, path, body, wait),
        };
        let mut reply = send();
        if self.over.is_some() && !matches!(reply, Reply::Response { status: 200 | 404, .. }) {
            // Retry, since the leader may just have changed.
            reply = send();
        }
        let (after, end) = (self.shared.cluster.agent(self.server).epoch(), self.shared.now());
        // A server that has lost its leader may not reach the state that it has shown by passing reads on.
        let is_cut_off = matches!(reply, Reply::Response { last_contact, .. } if last_contact.as_secs() >= 1);
        let (op, outcome, note) = interpret(reply, before.filter(|b| after == Some(*b) && !is_cut_off));
        let (client, server, key) = (self.id, self.server, key.to_owned());
        self.calls.push(Call {
            client,
            key,
            op: op.clone(),
            outcome,
            start,
            end,
            server,
            note: note.clone(),
        });
        (op, outcome, note)
    }

    /// Records in the history an operation for which no request is sent, such as a session's expiry.
    pub fn note(&mut self, key: &str, op: Op, start: u64) {
        let (client, server) = (self.id, self.server);
        let (key, outcome, note) = (key.to_owned(), Outcome::Info, String::new());
        self.calls.push(Call { client, key, op, outcome, start, end: start, server, note });
    }

    /// Sends and records a write whose response is `true` or `false`.
    pub fn write(
        &mut self,
        key: &str,
        request: (&str, &str, &str),
        op: impl FnOnce(bool) -> Op,
    ) -> CallRecord {
        self.call(key, request, |reply| match reply.done() {
            Done::Yes(text) => (op(text != "false"), Outcome::Ok, String::new()),
            Done::No(status, text) => (op(true), Outcome::Fail, format!("{status}: {text}")),
            Done::Unknown(text) => (op(true), Outcome::Info, text),
        })
    }
}

/// Encodes a value in Base64, for a transaction.
pub fn encode(value: u64) -> String {
    STANDARD.encode(value.to_string())
}

/// Decodes the numeric value of a KV entry.
pub fn number(entry: &Value) -> Option<u64> {
    let bytes = STANDARD.decode(entry["Value"].as_str()?).ok()?;
    std::str::from_utf8(&bytes).ok()?.parse().ok()
}
