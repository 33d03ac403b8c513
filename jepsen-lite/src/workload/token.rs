//! Token revocation: clients write with tokens that any client may delete at any time, through any server.

use super::{Checked, Violation, Worker, Workload};
use crate::{
    client::{Done, Reply},
    cluster::MANAGEMENT,
    history::{Call, Outcome, by_key},
    ops::Op,
    rules::Finding,
};
use rand::RngExt;
use serde_json::json;

/// Number of calls per token.
const CALLS: u64 = 150;
/// Percentage of calls that delete the token.
const REMOVED: u64 = 2;

/// The token revocation workload.
#[derive(Debug)]
pub struct Tokens;

/// Settings that enable ACLs, but still allow the other workloads' requests without a token.
pub fn acl_settings() -> String {
    format!(
        "acl {{ enabled = true default_policy = \"allow\" tokens {{ initial_management = \"{MANAGEMENT}\" }} }}\n"
    )
}

/// Accessor and secret of a token.
fn ids(number: u64) -> (String, String) {
    (format!("{number:08x}-0000-4000-8000-00000000000a"), format!("{number:08x}-0000-4000-8000-00000000000b"))
}

impl Tokens {
    /// Returns the token for a key, creating it on first use. `None` if its creation was not acknowledged.
    fn of(worker: &mut Worker<'_>, key: &str) -> Option<u64> {
        let known = worker.shared.sessions.lock().get(key).copied();
        known.or_else(|| {
            let number = worker.value();
            let (accessor, secret) = ids(number);
            let body = json!({"AccessorID": accessor, "SecretID": secret}).to_string();
            let path = format!("/v1/acl/token?token={MANAGEMENT}");
            let Done::Yes(_) = worker.send("PUT", &path, &body).done() else { return None };
            // If another client won the race, its token is used instead.
            Some(*worker.shared.sessions.lock().entry(key.to_owned()).or_insert(number))
        })
    }

    fn write(worker: &mut Worker<'_>, key: &str, token: u64) {
        let path = format!("/v1/kv/{key}?token={}", ids(token).1);
        let op = |done| Op::Guarded { session: token, done };
        let value = worker.value().to_string();
        worker.call(key, ("PUT", &path, &value), |reply: Reply| match reply.done() {
            Done::Yes(_) => (op(true), Outcome::Ok, String::new()),
            Done::No(403, text) => (op(false), Outcome::Ok, text),
            Done::No(status, text) => (op(true), Outcome::Fail, format!("{status}: {text}")),
            Done::Unknown(text) => (op(true), Outcome::Info, text),
        });
    }
}

/// Finds a successful write that started after the deletion of its token was acknowledged.
fn outlived(calls: &[Call<Op>]) -> Option<Finding> {
    let removed = calls.iter().filter(|c| c.outcome == Outcome::Ok && matches!(c.op, Op::Destroy { .. }));
    let removed = removed.min_by_key(|c| c.end)?;
    let written = |c: &&Call<Op>| {
        c.outcome == Outcome::Ok && matches!(c.op, Op::Guarded { done: true, .. }) && c.start > removed.end
    };
    let after = calls.iter().find(written)?;
    let what = "a token wrote after its removal was acknowledged".to_owned();
    Some(Finding { what, calls: vec![removed.clone(), after.clone()] })
}

impl Workload for Tokens {
    fn name(&self) -> &'static str {
        "token"
    }

    fn about(&self) -> &'static str {
        "a removed token writes nothing, at any server, once its removal was acknowledged"
    }

    fn settings(&self) -> String {
        acl_settings()
    }

    fn step(&self, worker: &mut Worker<'_>) {
        let key = worker.key("token", 1, CALLS);
        let Some(token) = Self::of(worker, &key) else { return };
        if worker.rng.random_range(0..100) < REMOVED {
            let path = format!("/v1/acl/token/{}?token={MANAGEMENT}", ids(token).0);
            worker.write(&key, ("DELETE", &path, ""), |_| Op::Destroy { session: token });
        } else {
            Self::write(worker, &key, token);
        }
    }

    fn finish(&self, worker: &mut Worker<'_>) {
        let all: Vec<_> = worker.shared.sessions.lock().iter().map(|(key, n)| (key.clone(), *n)).collect();
        for server in 0..worker.shared.cluster.servers.len() {
            worker.switch_to(server);
            for (key, token) in &all {
                Self::write(worker, key, *token);
            }
        }
    }

    fn check(&self, calls: &[Call<Op>]) -> Checked {
        let mut out = Checked::default();
        for (key, calls) in by_key(calls) {
            if let Some(Finding { what, calls: shown }) = outlived(&calls) {
                out.broken.push(Violation { key, what, calls: shown, of: calls.len() });
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(op: Op, outcome: Outcome, start: u64, end: u64) -> Call<Op> {
        Call { client: 0, key: "k".into(), op, outcome, start, end, server: 0, note: String::new() }
    }

    #[test]
    fn writes_after_the_removal_are_found_and_no_others() {
        let write = |done, start, end| call(Op::Guarded { session: 1, done }, Outcome::Ok, start, end);
        let removed = |outcome| call(Op::Destroy { session: 1 }, outcome, 10, 20);
        let found = |calls: &[Call<Op>]| outlived(calls).is_some();
        assert!(!found(&[
            write(true, 1, 2),
            removed(Outcome::Ok),
            write(true, 15, 30),
            write(false, 21, 30)
        ]));
        assert!(!found(&[removed(Outcome::Info), write(true, 21, 30)]), "nobody knows that it was removed");
        assert!(found(&[removed(Outcome::Ok), write(true, 21, 30)]));
    }
}
