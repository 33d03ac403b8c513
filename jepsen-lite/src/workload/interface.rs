//! The `Workload` trait, and the result of its check.

use super::worker::Worker;
use crate::{
    check::{Model, Verdict, check, shrink},
    history::{Call, by_key},
    ops::Op,
    rules::Finding,
};
use anyhow::Result;

/// A client behavior and the checks of its history.
pub trait Workload: Sync {
    /// The name on the command line.
    fn name(&self) -> &'static str;
    /// A one-line description of the guarantees that the workload checks.
    fn about(&self) -> &'static str;
    /// Extra server configuration that the workload needs.
    fn settings(&self) -> String {
        String::new()
    }
    /// Whether the workload uses global data, and so needs a federation. Other workloads send all requests to the primary datacenter.
    fn is_global(&self) -> bool {
        false
    }
    /// Sets up the workload once, before any fault is injected.
    ///
    /// # Errors
    /// The servers reject the setup.
    fn prepare(&self, _worker: &mut Worker<'_>) -> Result<()> {
        Ok(())
    }
    /// Makes a few calls. Each client runs this in a loop.
    fn step(&self, worker: &mut Worker<'_>);
    /// Does the final reads from one client, after all faults are healed.
    fn finish(&self, worker: &mut Worker<'_>);
    /// Checks the complete history.
    fn check(&self, calls: &[Call<Op>]) -> Checked;
}

/// The result of checking a history.
#[derive(Debug, Default)]
pub struct Checked {
    /// The violations, each with a minimal history that demonstrates it.
    pub broken: Vec<Violation>,
    /// Keys on which the checker exceeded its search limit.
    pub undecided: Vec<String>,
}

/// A violated guarantee.
#[derive(Debug)]
pub struct Violation {
    /// The key whose history contains the violation.
    pub key: String,
    /// A description of the violation.
    pub what: String,
    /// The calls that demonstrate the violation.
    pub calls: Vec<Call<Op>>,
    /// The total number of calls on the key.
    pub of: usize,
}

/// A check of one key's history.
pub(super) type Rule = fn(&[Call<Op>]) -> Option<Finding>;

/// Checks each key by the given rules.
pub(super) fn check_rules(calls: &[Call<Op>], rules: &[Rule]) -> Checked {
    let mut out = Checked::default();
    for (key, calls) in by_key(calls) {
        let of = calls.len();
        for Finding { what, calls } in rules.iter().filter_map(|rule| rule(&calls)) {
            out.broken.push(Violation { key: key.clone(), what, calls, of });
        }
    }
    out
}

/// Checks each key for linearizability, and by further rules.
pub(super) fn check_keys<M: Model<Op = Op>>(
    calls: &[Call<Op>],
    model: &M,
    linear: impl Fn(&Op) -> bool,
    rules: &[Rule],
) -> Checked {
    let mut out = check_rules(calls, rules);
    for (key, calls) in by_key(calls) {
        let of = calls.len();
        let calls: Vec<_> = calls.into_iter().filter(|c| linear(&c.op)).collect();
        match check(model, &calls) {
            Verdict::Linearizable => {}
            Verdict::Undecided => out.undecided.push(key),
            Verdict::Not => {
                let small = shrink(model, &calls);
                let what = "not linearizable: no order of these calls explains their results".into();
                out.broken.push(Violation { key, what, calls: small.calls, of });
            }
        }
    }
    out
}
