//! Global data in two datacenters: clients create, update and delete tokens and config entries through any server, and list them.
//!
//! A deleted object must never reappear, and all servers must converge. Each object is created once, so its number identifies it.

use super::{Checked, PRIMARY, Violation, Worker, Workload};
use crate::{
    cluster::{MANAGEMENT, TIMEOUT},
    history::{Call, Outcome, by_key},
    ops::Op,
    rules::Finding,
};
use rand::{RngExt, seq::IndexedRandom};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Instant};

/// The number of tokens, and of config entries, that the clients try to keep in existence.
const OBJECTS: usize = 8;
const FINAL: &str = "final";

/// The cross-datacenter replication workload.
#[derive(Debug)]
pub struct Replication;

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Token,
    Entry,
}

/// The sorted (number, version) pairs of the listed objects.
type Listing = Vec<(u64, u64)>;

impl Kind {
    /// The key under which a call is recorded. The place of every write is the primary datacenter.
    fn key(self, place: &str) -> String {
        format!("{}@{place}", if self == Self::Token { "token" } else { "entry" })
    }

    fn list(self, worker: &mut Worker<'_>, place: &str, mode: &str) -> Option<Listing> {
        let path = if self == Self::Token { "acl/tokens" } else { "config/service-defaults" };
        let path = format!("/v1/{path}?{mode}&token={MANAGEMENT}");
        let prefix = &worker.shared.prefix;
        let recorded = worker.call(&self.key(place), ("GET", &path, ""), |reply| {
            let op = |entries, index| Op::List { entries, index, after: 0, epoch: None };
            match reply.read() {
                Ok((Some(Value::Array(rows)), index)) => {
                    let mut entries: Listing = rows.iter().filter_map(|row| parse(row, prefix)).collect();
                    entries.sort_unstable();
                    (op(entries, index), Outcome::Ok, String::new())
                }
                other => (op(Vec::new(), 0), Outcome::Fail, format!("{other:?}")),
            }
        });
        match recorded {
            (Op::List { entries, .. }, Outcome::Ok, _) => Some(entries),
            _ => None,
        }
    }

    fn create(self, worker: &mut Worker<'_>) {
        let number = worker.value();
        let label = label(worker, number, 0);
        let (path, body) = match self {
            Self::Token => ("acl/token", json!({"AccessorID": accessor(number), "Description": label})),
            Self::Entry => (
                "config",
                json!({"Kind": "service-defaults", "Name": format!("replicated-{number}"), "Meta": {"label": label}}),
            ),
        };
        self.write(worker, "PUT", path, &body.to_string(), Op::Add { element: number });
    }

    fn delete(self, worker: &mut Worker<'_>, number: u64) {
        let path = match self {
            Self::Token => format!("acl/token/{}", accessor(number)),
            Self::Entry => format!("config/service-defaults/replicated-{number}"),
        };
        self.write(worker, "DELETE", &path, "", Op::Remove { element: number });
    }

    fn write(self, worker: &mut Worker<'_>, method: &str, path: &str, body: &str, op: Op) {
        worker.write(&self.key(PRIMARY), (method, &format!("/v1/{path}?token={MANAGEMENT}"), body), |_| op);
    }
}

/// Updates a token. Config entries are never updated, since an update would legitimately recreate a deleted entry.
fn update_token(worker: &mut Worker<'_>, number: u64) {
    let value = worker.value();
    let body = json!({"Description": label(worker, number, value)}).to_string();
    Kind::Token.write(worker, "PUT", &format!("acl/token/{}", accessor(number)), &body, Op::Write { value });
}

fn accessor(number: u64) -> String {
    format!("{number:08x}-0000-4000-8000-00000000000c")
}

fn label(worker: &Worker<'_>, number: u64, version: u64) -> String {
    format!("{}{number}/{version}", worker.shared.prefix)
}

/// Parses an object's number and version from its label. `None` if the label lacks this run's `prefix`.
fn parse(row: &Value, prefix: &str) -> Option<(u64, u64)> {
    let label = row["Description"].as_str().or(row["Meta"]["label"].as_str())?;
    let (number, version) = label.strip_prefix(prefix)?.split_once('/')?;
    Some((number.parse().ok()?, version.parse().ok()?))
}

fn listing(call: &Call<Op>) -> Option<&Listing> {
    match &call.op {
        Op::List { entries, .. } if call.outcome == Outcome::Ok => Some(entries),
        _ => None,
    }
}

/// Finds a listing that contains an object which its datacenter already knew to be deleted. The datacenter knows that once it has
/// acknowledged the deletion, or once the object has disappeared from its listings.
fn resurrected(calls: &[Call<Op>]) -> Option<Finding> {
    let mut by_end: Vec<_> = calls.iter().filter(|call| call.outcome == Outcome::Ok).collect();
    by_end.sort_by_key(|call| call.end);
    let mut present = BTreeMap::<u64, &Call<Op>>::new();
    let mut gone = BTreeMap::<u64, &Call<Op>>::new();
    for call in by_end {
        if let Op::Remove { element } = call.op {
            gone.entry(element).or_insert(call);
        }
        let Some(listed) = listing(call) else { continue };
        for (number, _) in listed {
            match gone.get(number) {
                Some(proof) if proof.end < call.start => {
                    let what = format!("a deleted object returned: number {number}");
                    return Some(Finding { what, calls: vec![(*proof).clone(), call.clone()] });
                }
                Some(_) => {}
                None => drop(present.entry(*number).or_insert(call)),
            }
        }
        present.retain(|number, shown| {
            let has_vanished = shown.end < call.start && listed.iter().all(|(other, _)| other != number);
            if has_vanished {
                gone.entry(*number).or_insert(call);
            }
            !has_vanished
        });
    }
    None
}

/// Finds two final listings that differ.
fn diverged(calls: &[Call<Op>]) -> Option<Finding> {
    let first = calls.first()?;
    let other = calls.iter().find(|call| listing(call) != listing(first))?;
    let what = format!("the servers do not converge: {:?} and {:?}", listing(first)?, listing(other)?);
    Some(Finding { what, calls: vec![first.clone(), other.clone()] })
}

impl Workload for Replication {
    fn name(&self) -> &'static str {
        "replication"
    }

    fn about(&self) -> &'static str {
        "in two datacenters, a deleted token or config entry never returns, and the secondary converges"
    }

    fn is_global(&self) -> bool {
        true
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let kind = if worker.rng.random_bool(0.6) { Kind::Token } else { Kind::Entry };
        let place = format!("dc{}", worker.shared.cluster.datacenter_of(worker.server) + 1);
        let Some(listed) = kind.list(worker, &place, worker.shared.linear) else { return };
        let chosen = listed.choose(&mut worker.rng).map(|(number, _)| *number);
        let grow = worker.rng.random_range(0..2 * OBJECTS) >= listed.len();
        match (worker.rng.random_range(0..10), chosen) {
            (0..3, _) if grow => kind.create(worker),
            (0..3, Some(number)) => kind.delete(worker, number),
            (3, Some(number)) if kind == Kind::Token => update_token(worker, number),
            _ => {}
        }
    }

    fn finish(&self, worker: &mut Worker<'_>) {
        let (over, begin) = (worker.over.take(), Instant::now());
        let servers = worker.shared.cluster.servers.len();
        for kind in [Kind::Token, Kind::Entry] {
            let kept = worker.calls.len();
            loop {
                // Drop the calls of the previous attempt, so that only the last attempt stays in the history.
                worker.calls.truncate(kept);
                let own_copy = |server| {
                    worker.switch_to(server);
                    kind.list(worker, FINAL, "stale")
                };
                let copies: Vec<_> = (0..servers).map(own_copy).collect();
                let agree = copies.iter().all(|copy| copy.is_some() && *copy == copies[0]);
                if agree || (begin.elapsed() > TIMEOUT && over.is_none_or(|over| over())) {
                    break;
                }
                worker.rest();
            }
        }
    }

    fn check(&self, calls: &[Call<Op>]) -> Checked {
        let mut out = Checked::default();
        for (key, calls) in by_key(calls) {
            let rule = if key.ends_with(FINAL) { diverged } else { resurrected };
            if let Some(Finding { what, calls: shown }) = rule(&calls) {
                out.broken.push(Violation { key, what, calls: shown, of: calls.len() });
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(key: &str, op: Op, start: u64, end: u64) -> Call<Op> {
        Call {
            client: 0,
            key: key.into(),
            op,
            outcome: Outcome::Ok,
            start,
            end,
            server: 0,
            note: String::new(),
        }
    }

    fn list(key: &str, entries: &[(u64, u64)], start: u64, end: u64) -> Call<Op> {
        call(key, Op::List { entries: entries.to_vec(), index: 1, after: 0, epoch: None }, start, end)
    }

    fn holds(calls: &[Call<Op>]) -> bool {
        Replication.check(calls).broken.is_empty()
    }

    #[test]
    fn an_object_that_vanished_must_not_return() {
        let shown = |start, end| list("token@dc2", &[(1, 0)], start, end);
        let absent = |start, end| list("token@dc2", &[], start, end);
        assert!(holds(&[absent(0, 1), shown(2, 3), absent(4, 5), absent(6, 7)]));
        assert!(!holds(&[shown(2, 3), absent(4, 5), shown(6, 7)]));
        assert!(holds(&[shown(2, 4), absent(3, 5), shown(6, 7)]), "it may not have arrived yet");
        assert!(holds(&[shown(2, 3), absent(4, 6), shown(5, 7)]), "it may not have been deleted yet");
    }

    #[test]
    fn an_acknowledged_deletion_binds_only_the_primary() {
        let deleted = call("token@dc1", Op::Remove { element: 1 }, 0, 2);
        assert!(!holds(&[deleted.clone(), list("token@dc1", &[(1, 0)], 3, 4)]));
        assert!(holds(&[deleted.clone(), list("token@dc1", &[(1, 0)], 1, 4)]));
        assert!(holds(&[deleted.clone(), list("token@dc2", &[(1, 0)], 3, 4)]));
        assert!(holds(&[Call { outcome: Outcome::Info, ..deleted }, list("token@dc1", &[(1, 0)], 3, 4)]));
    }

    #[test]
    fn final_listings_agree_in_objects_and_versions() {
        let last = |entries| list("token@final", entries, 0, 1);
        assert!(holds(&[last(&[(1, 5)]), last(&[(1, 5)])]));
        assert!(!holds(&[last(&[(1, 5)]), last(&[(1, 0)])]));
        assert!(!holds(&[last(&[]), last(&[]), last(&[(1, 5)])]));
    }
}
