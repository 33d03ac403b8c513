//! What every workload implements, and the result of its check.

use super::worker::Worker;
use crate::{
    check::{Model, Verdict, check, shrink},
    history::{Call, by_key},
    ops::Op,
    rules::Finding,
};
use anyhow::Result;

/// One kind of client.
pub trait Workload: Sync {
    /// Its name on the command line.
    fn name(&self) -> &'static str;
    /// What it promises to find, in one line.
    fn about(&self) -> &'static str;
    /// What its servers have in their files besides.
    fn settings(&self) -> String {
        String::new()
    }
    /// Whether it works on global data, and so needs a federation. Other workloads send all requests to the primary datacenter.
    fn is_global(&self) -> bool {
        false
    }
    /// Done once, before the attack.
    ///
    /// # Errors
    /// When the servers do not take it.
    fn prepare(&self, _worker: &mut Worker<'_>) -> Result<()> {
        Ok(())
    }
    /// A few calls.
    fn step(&self, worker: &mut Worker<'_>);
    /// Reads after everything is well again, done by one client.
    fn finish(&self, worker: &mut Worker<'_>);
    /// Looks at all calls.
    fn check(&self, calls: &[Call<Op>]) -> Checked;
}

/// What a check found.
#[derive(Debug, Default)]
pub struct Checked {
    /// Broken promises, with the smallest part of the history that shows each.
    pub broken: Vec<Broken>,
    /// Keys whose search became too large.
    pub undecided: Vec<String>,
}

/// A broken promise.
#[derive(Debug)]
pub struct Broken {
    /// Key of the history.
    pub key: String,
    /// Which promise.
    pub what: String,
    /// The calls that show it.
    pub calls: Vec<Call<Op>>,
    /// Calls of the key in all.
    pub of: usize,
}

/// A promise about the calls of one key.
pub(super) type Rule = fn(&[Call<Op>]) -> Option<Finding>;

/// Checks each key by the given rules.
pub(super) fn check_rules(calls: &[Call<Op>], rules: &[Rule]) -> Checked {
    let mut out = Checked::default();
    for (key, calls) in by_key(calls) {
        let of = calls.len();
        for Finding { what, calls } in rules.iter().filter_map(|rule| rule(&calls)) {
            out.broken.push(Broken { key: key.clone(), what, calls, of });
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
                let what =
                    "not linearizable: there is no order of these calls that explains the answers".into();
                out.broken.push(Broken { key, what, calls: small.calls, of });
            }
        }
    }
    out
}
