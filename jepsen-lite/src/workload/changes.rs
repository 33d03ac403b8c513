//! Tests change queries. Each client builds a replica of a KV prefix or a service from the changes that different servers report.
//!
//! A replica at index `R` must equal any later full listing whose index is at most `R`.
//! Both are recorded under the same index, so that [`rules::contents`] compares them.

use super::{Checked, PRIMARY, Worker, Workload, interface::check_rules, worker};
use crate::{
    history::{Call, Outcome},
    ops::Op,
    rules,
};
use rand::RngExt;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

const CALLS: u64 = 60;
const ROWS: u64 = 6;
/// Number of change queries per replica.
const ROUNDS: usize = 12;
const WAIT: Duration = Duration::from_millis(100);

/// The change query workload.
#[derive(Debug)]
pub struct Changes;

/// A KV prefix or a service whose changes are followed. Each of its keys or instances has a number and a value.
struct Listing {
    key: String,
    is_service: bool,
}

#[derive(Default)]
struct Replica {
    rows: BTreeMap<u64, u64>,
    index: u64,
}

/// Parses the number at the end of a key or service ID. An unexpected name gives `u64::MAX`, which fails the checks.
fn number(name: &Value) -> u64 {
    name.as_str().and_then(|name| name.rsplit('/').next()?.parse().ok()).unwrap_or(u64::MAX)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn row(row: &Value) -> (u64, u64) {
    match row.get("Service") {
        Some(service) => (number(&service["ID"]), number(&service["Meta"]["value"])),
        None => (number(&row["Key"]), worker::number(row).unwrap_or(u64::MAX)),
    }
}

impl Replica {
    fn apply(&mut self, changes: &Value, index: u64) {
        if changes["Full"] == true {
            self.rows.clear();
        }
        for deleted in items(&changes["Deleted"]) {
            self.rows.remove(&number(deleted.get("ServiceID").unwrap_or(deleted)));
        }
        self.rows.extend(items(&changes["Changed"]).map(row));
        self.index = index;
    }
}

impl Listing {
    /// The name of the service and of its node.
    fn name(&self) -> String {
        self.key.replace('/', "-")
    }

    fn write(&self, worker: &mut Worker<'_>) {
        let (id, name, value) = (worker.rng.random_range(0..ROWS).to_string(), self.name(), worker.value());
        let (key, deletes) = (format!("/v1/kv/{}/{id}", self.key), worker.rng.random_bool(0.4));
        let service = json!({ "ID": id, "Service": name, "Meta": { "value": value.to_string() } });
        let (method, path, body) = match (self.is_service, deletes) {
            (false, false) => ("PUT", key.as_str(), json!(value)),
            (false, true) => ("DELETE", key.as_str(), Value::Null),
            (true, false) => (
                "PUT",
                "/v1/catalog/register",
                json!({ "Datacenter": PRIMARY, "Node": name, "Address": "192.0.2.1", "Service": service }),
            ),
            (true, true) => (
                "PUT",
                "/v1/catalog/deregister",
                json!({ "Datacenter": PRIMARY, "Node": name, "ServiceID": id }),
            ),
        };
        worker.write(&self.key, (method, path, &body.to_string()), |_| {
            if deletes { Op::Delete } else { Op::Write { value } }
        });
    }

    /// Updates `replica` from the changes endpoint, fetches the full listing, and records both in the history.
    fn follow(&self, worker: &mut Worker<'_>, replica: &mut Replica) {
        let (changes, listing) = match self.is_service {
            true => (
                format!("/v1/changes/service/{}", self.name()),
                format!("/v1/health/service/{}?", self.name()),
            ),
            false => (format!("/v1/changes/kv/{}/", self.key), format!("/v1/kv/{}/?recurse&", self.key)),
        };
        let mode = if worker.rng.random() { "stale" } else { worker.shared.linear };
        let after = replica.index;
        let path = format!("{changes}?relist&index={after}&wait={}ms&{mode}", WAIT.as_millis());
        let Ok((Some(changes), index)) = worker.send("GET", &path, "").read() else { return };
        replica.apply(&changes, index);

        let list = |entries, index, after| Op::List { entries, index, after, epoch: None };
        let path = format!("{listing}{}", worker.shared.linear);
        let listed = worker.call(&self.key, ("GET", &path, ""), |reply| match reply.read() {
            Ok((rows, index)) => {
                (list(rows.iter().flat_map(items).map(row).collect(), index, 0), Outcome::Ok, String::new())
            }
            Err(why) => (list(Vec::new(), 0, 0), Outcome::Fail, why),
        });
        if let ((Op::List { index, .. }, Outcome::Ok, _), Some(call)) = (listed, worker.calls.last()) {
            // Record the replica in the history even if it is older than this client's full listing. Another client's listing may still
            // match its index.
            let op = list(replica.rows.clone().into_iter().collect(), index.min(replica.index), after);
            worker.calls.push(Call { op, note: format!("the replica at {}", replica.index), ..call.clone() });
        }
    }
}

impl Workload for Changes {
    fn name(&self) -> &'static str {
        "changes"
    }

    fn about(&self) -> &'static str {
        "a prefix or service that is rebuilt from change queries equals its listing, whichever servers answered"
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let is_service = worker.rng.random();
        let listing = Listing {
            key: worker.key(if is_service { "instances" } else { "changes" }, 1, CALLS),
            is_service,
        };
        let (home, mut replica) = (worker.server, Replica::default());
        for _ in 0..ROUNDS {
            if worker.stopped() {
                break;
            }
            listing.write(worker);
            if worker.rng.random_bool(0.3) {
                let server = worker.rng.random_range(0..worker.shared.cluster.servers.len());
                worker.switch_to(server);
            }
            listing.follow(worker, &mut replica);
            worker.rest();
        }
        worker.switch_to(home);
    }

    fn finish(&self, worker: &mut Worker<'_>) {
        // For KV keys and for service instances, build a replica from change queries, starting at index 1 and asking each server in turn.
        for (kind, is_service) in [("changes", false), ("instances", true)] {
            let listing = Listing { key: format!("{}{kind}/0-0", worker.shared.prefix), is_service };
            let mut replica = Replica { index: 1, ..Replica::default() };
            for server in 0..worker.shared.cluster.servers.len() {
                worker.switch_to(server);
                listing.follow(worker, &mut replica);
            }
        }
    }

    fn check(&self, calls: &[Call<Op>]) -> Checked {
        check_rules(calls, &[rules::values_begun, rules::contents])
    }
}
