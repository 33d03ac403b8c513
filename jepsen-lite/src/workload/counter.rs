//! The counter workloads: transactions update a number and a copy of it atomically.

use super::{Checked, Worker, Workload, check_keys, worker};
use crate::{
    client::{Done, Reply},
    history::{Call, Outcome},
    ops::{Op, Register},
};
use rand::RngExt;
use serde_json::{Value, json};

const CALLS: u64 = 200;
const COUNTERS: u64 = 2;
pub(super) const KIND: &str = "service-resolver";

/// A transactional counter workload.
#[derive(Clone, Copy, Debug)]
pub enum Counter {
    /// Two keys, written with `/v1/txn`.
    Keys,
    /// Two config entries, written with `/v1/config-txn`.
    Entries,
}

/// The values and versions of a counter and its copy, read in one transaction.
struct Both {
    values: [Option<u64>; 2],
    versions: [u64; 2],
}

impl Counter {
    fn names(self, key: &str) -> [String; 2] {
        ["count", "copy"].map(|part| match self {
            Self::Keys => format!("{key}/{part}"),
            Self::Entries => format!("{}-{part}", key.replace('/', "-")),
        })
    }

    /// Extracts the counter and its copy from a response.
    fn both(self, key: &str, answer: &Value) -> Both {
        let mut out = Both { values: [None; 2], versions: [0; 2] };
        let rows = match self {
            Self::Keys => &answer["Results"],
            Self::Entries => answer,
        };
        for row in rows.as_array().map(Vec::as_slice).unwrap_or_default() {
            let (row, name, value) = match self {
                Self::Keys => (&row["KV"], "Key", worker::number(&row["KV"])),
                Self::Entries => (row, "Name", row["Meta"]["n"].as_str().and_then(|n| n.parse().ok())),
            };
            if let Some(at) = self.names(key).iter().position(|n| row[name] == n.as_str()) {
                out.values[at] = Some(value.unwrap_or(u64::MAX));
                out.versions[at] = row["ModifyIndex"].as_u64().unwrap_or(0);
            }
        }
        out
    }

    /// The path and body of a check-and-set of both.
    fn write(self, key: &str, versions: [u64; 2], new: u64) -> (&'static str, Value) {
        let each = self.names(key).into_iter().zip(versions);
        match self {
            Self::Keys => {
                let set = |(n, index)| json!({"KV": {"Verb": "cas", "Key": n, "Value": worker::encode(new), "Index": index}});
                ("/v1/txn", each.map(set).collect())
            }
            Self::Entries => {
                let set = |(n, index)| json!({"Kind": KIND, "Name": n, "Meta": {"n": new.to_string()}, "ModifyIndex": index});
                ("/v1/config-txn?cas", json!({"Entries": Value::from_iter(each.map(set))}))
            }
        }
    }

    fn read(self, worker: &mut Worker<'_>, key: &str) -> Option<Both> {
        let (names, linear) = (self.names(key), worker.shared.linear);
        let (method, path, body) = match self {
            Self::Keys => {
                // Use `get-tree`, since `get` on a missing key fails the whole transaction.
                let ops = names.map(|n| json!({"KV": {"Verb": "get-tree", "Key": n}}));
                ("PUT", format!("/v1/txn?{linear}"), json!(ops).to_string())
            }
            Self::Entries => ("GET", format!("/v1/config/{KIND}?{linear}"), String::new()),
        };
        let mut found = None;
        worker.call(key, (method, &path, &body), |reply| {
            let (value, copy, outcome, note) = match reply.read() {
                Err(why) => (None, None, Outcome::Fail, why),
                Ok((answer, _)) => {
                    let read = self.both(key, &answer.unwrap_or_default());
                    let [value, copy] = read.values;
                    found = Some(read);
                    (value, copy, Outcome::Ok, String::new())
                }
            };
            (Op::Pair { value, copy }, outcome, note)
        });
        found
    }
}

impl Workload for Counter {
    fn name(&self) -> &'static str {
        match self {
            Self::Keys => "counter",
            Self::Entries => "entries",
        }
    }

    fn about(&self) -> &'static str {
        match self {
            Self::Keys => "transactions are atomic, and no increment is lost",
            Self::Entries => "a write of several config entries is atomic, and no increment is lost",
        }
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let key = worker.key(self.name(), COUNTERS, CALLS);
        let Some(read) = self.read(worker, &key) else { return };
        if worker.rng.random_range(0..100) < 30 {
            return;
        }
        let old = read.values[0];
        let new = old.map_or(1, |n| n.wrapping_add(1));
        let (path, body) = self.write(&key, read.versions, new);
        worker.call(&key, ("PUT", path, &body.to_string()), |reply: Reply| {
            let op = |done| Op::Cas { old, new, done };
            match reply.done() {
                Done::Yes(_) => (op(true), Outcome::Ok, String::new()),
                // The CAS index did not match.
                Done::No(409, _) => (op(false), Outcome::Ok, String::new()),
                Done::No(status, text) => (op(true), Outcome::Fail, format!("{status}: {text}")),
                Done::Unknown(text) => (op(true), Outcome::Info, text),
            }
        });
    }

    fn finish(&self, worker: &mut Worker<'_>) {
        let rounds = worker.shared.calls.load(std::sync::atomic::Ordering::Relaxed) / CALLS;
        for server in 0..worker.shared.cluster.servers.len() {
            worker.switch_to(server);
            for n in 0..=rounds {
                for which in 0..COUNTERS {
                    self.read(worker, &format!("{}{}/{n}-{which}", worker.shared.prefix, self.name()));
                }
            }
        }
    }

    fn check(&self, calls: &[Call<Op>]) -> Checked {
        check_keys(calls, &Register, |_| true, &[])
    }
}
