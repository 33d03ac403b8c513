//! The linearizability checker: Wing and Gong's search, with Lowe's memoization of visited configurations.
//!
//! A configuration is the set of linearized calls and the resulting state. A call without a response may take effect at any time
//! after its start, or never. At each step, the search tries every call that started before any other pending call ended. Histories
//! are checked per key, since linearizability is a local property.

use crate::history::{Call, Outcome};
use std::{
    collections::{BTreeSet, HashSet},
    fmt,
    hash::Hash,
};

/// The sequential specification of an object.
pub trait Model {
    /// An operation with its result.
    type Op: Clone + fmt::Debug;
    /// The state of the sequential model.
    type State: Clone + Eq + Hash + fmt::Debug;

    /// Returns the initial state.
    fn init(&self) -> Self::State;
    /// Returns the state after `op`, or `None` if its result is impossible in `state`. A call without a response is treated as
    /// successful.
    fn step(&self, state: &Self::State, op: &Self::Op) -> Option<Self::State>;
    /// Whether `op` never changes the state. Removing such an operation keeps a linearizable history linearizable.
    fn is_read(&self, op: &Self::Op) -> bool;
    /// Returns the values that `op` involves, called its subjects, or nothing if the model does not support projection.
    ///
    /// [`Model::about`] projects a history onto some subjects. The projection of a linearizable history must be linearizable too.
    fn subjects(&self, _op: &Self::Op) -> Vec<u64> {
        Vec::new()
    }
    /// Restricts `op` to the values in `kept`, in order to shrink a history. Returns `None` if the operation should be dropped.
    fn about(&self, op: &Self::Op, _kept: &BTreeSet<u64>) -> Option<Self::Op> {
        Some(op.clone())
    }
}

/// The result of the linearizability check for one key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// A linearization exists.
    Linearizable,
    /// No linearization exists.
    Not,
    /// The search exceeded its limit.
    Undecided,
}

/// Maximum number of configurations that the search visits.
pub const LIMIT: usize = 1_000_000;
/// The search limit for partial histories. It is lower than `LIMIT`, because there are many such searches.
const PART_LIMIT: usize = 20_000;

/// A bit set of call indexes.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
struct Bits(Vec<u64>);

impl Bits {
    fn new(n: usize) -> Self {
        Self(vec![0; n.div_ceil(64)])
    }
    fn has(&self, i: usize) -> bool {
        self.0[i / 64] >> (i % 64) & 1 == 1
    }
    fn flip(&mut self, i: usize) {
        self.0[i / 64] ^= 1 << (i % 64);
    }
}

/// A linearized call and the state before it, for backtracking.
struct Taken<S> {
    call: usize,
    before: S,
}

/// Searches for a linearization. `calls` must belong to one key, be sorted by start time, and exclude definite failures.
///
/// Most violations involve only two values, so the sub-histories for pairs of values are searched first. The full search then finds any
/// other violation, or proves the history linearizable.
pub fn check<M: Model>(model: &M, calls: &[Call<M::Op>]) -> Verdict {
    if wrong_pair(model, calls).is_some() { Verdict::Not } else { search(model, calls, LIMIT) }
}

/// Returns the history restricted to the operations that involve the values in `kept`.
fn project<M: Model>(model: &M, calls: &[Call<M::Op>], kept: &BTreeSet<u64>) -> Vec<Call<M::Op>> {
    let left = |c: &Call<M::Op>| model.about(&c.op, kept).map(|op| Call { op, ..c.clone() });
    calls.iter().filter_map(left).collect()
}

/// Finds one or two values such that the history, restricted to the operations on those values, is not linearizable.
fn wrong_pair<M: Model>(model: &M, calls: &[Call<M::Op>]) -> Option<BTreeSet<u64>> {
    let all: BTreeSet<u64> = calls.iter().flat_map(|c| model.subjects(&c.op)).collect();
    let alone = all.iter().map(|a| BTreeSet::from([*a]));
    let pairs = all.iter().flat_map(|a| all.range(..*a).map(|b| BTreeSet::from([*a, *b])));
    alone.chain(pairs).find(|kept| search(model, &project(model, calls, kept), PART_LIMIT) == Verdict::Not)
}

pub(crate) fn search<M: Model>(model: &M, calls: &[Call<M::Op>], limit: usize) -> Verdict {
    let must = calls.iter().filter(|c| c.outcome == Outcome::Ok).count();
    let (mut done, mut state) = (Bits::new(calls.len()), model.init());
    let (mut left, mut first, mut next) = (must, 0, 0);
    let mut seen = HashSet::new();
    let mut taken: Vec<Taken<M::State>> = Vec::new();
    loop {
        if left == 0 {
            return Verdict::Linearizable;
        }
        // Advance `first` past the calls that are already linearized.
        while first < calls.len() && done.has(first) {
            first += 1;
        }
        // The next call to linearize must have started before the earliest pending call ended.
        let pending = (first..calls.len()).filter(|i| !done.has(*i));
        let until = horizon(calls, pending);
        let mut found = None;
        let mut i = next.max(first);
        while i < calls.len() && calls[i].start <= until {
            if !done.has(i)
                && let Some(after) = model.step(&state, &calls[i].op)
            {
                done.flip(i);
                if seen.insert((done.clone(), after.clone())) {
                    found = Some((i, after));
                    break;
                }
                done.flip(i);
            }
            i += 1;
        }
        if seen.len() > limit {
            return Verdict::Undecided;
        }
        match found {
            Some((call, after)) => {
                taken.push(Taken { call, before: std::mem::replace(&mut state, after) });
                left -= usize::from(calls[call].outcome == Outcome::Ok);
                next = 0;
            }
            None => {
                let Some(step) = taken.pop() else { return Verdict::Not };
                done.flip(step.call);
                left += usize::from(calls[step.call].outcome == Outcome::Ok);
                state = step.before;
                first = first.min(step.call);
                next = step.call + 1;
            }
        }
    }
}

/// Returns the earliest end time among the pending calls that must take effect. The scan can stop early because calls are sorted by start
/// time.
fn horizon<O>(calls: &[Call<O>], pending: impl Iterator<Item = usize>) -> u64 {
    let mut until = u64::MAX;
    for i in pending {
        if calls[i].start > until {
            break;
        }
        until = until.min(calls[i].deadline().unwrap_or(u64::MAX));
    }
    until
}

/// A minimal non-linearizable part of a history.
#[derive(Clone, Debug)]
pub struct Failure<O> {
    /// The non-linearizable calls, sorted by start time.
    pub calls: Vec<Call<O>>,
    /// The number of calls on the key before shrinking.
    pub of: usize,
}

/// Shrinks a non-linearizable history. It projects the history onto two values if possible, cuts it to the shortest failing prefix, and
/// drops irrelevant reads. No step adds a constraint, so the result still proves the violation.
pub fn shrink<M: Model>(model: &M, calls: &[Call<M::Op>]) -> Failure<M::Op> {
    let of = calls.len();
    let mut best = match wrong_pair(model, calls) {
        Some(kept) => project(model, calls, &kept),
        None => calls.to_vec(),
    };
    let bad = |part: &[Call<M::Op>]| search(model, part, PART_LIMIT * 4) == Verdict::Not;
    let mut ends: Vec<u64> = best.iter().filter_map(Call::deadline).collect();
    ends.sort_unstable();
    // Binary search for the shortest non-linearizable prefix of the history. This works because a longer prefix only adds constraints.
    let (mut low, mut high) = (0, ends.len().saturating_sub(1));
    while low < high {
        let middle = usize::midpoint(low, high);
        if bad(&cut(model, &best, ends[middle])) { high = middle } else { low = middle + 1 }
    }
    if let Some(short) = ends.get(low).map(|end| cut(model, &best, *end)).filter(|short| bad(short)) {
        best = short;
    }
    // Remove the reads that the violation does not need. Try large ranges first, since most reads are irrelevant.
    let mut size = best.len().max(1);
    loop {
        let mut at = 0;
        while at < best.len() {
            let range = at..(at + size).min(best.len());
            let mut less = Vec::with_capacity(best.len());
            less.extend(
                best.iter()
                    .enumerate()
                    .filter(|(i, c)| !range.contains(i) || !model.is_read(&c.op))
                    .map(|(_, c)| c.clone()),
            );
            let gone = best.len() - less.len();
            if gone > 0 && bad(&less) {
                best = less;
            }
            at += size.saturating_sub(gone).max(1);
        }
        if size == 1 {
            break;
        }
        size /= 2;
    }
    Failure { calls: best, of }
}

/// Returns the history as of `end`: later calls are dropped, and calls still in flight lose their response.
fn cut<M: Model>(model: &M, calls: &[Call<M::Op>], end: u64) -> Vec<Call<M::Op>> {
    let open = |c: &Call<M::Op>| c.deadline().is_none_or(|d| d > end);
    // A read without a response imposes no constraint.
    let begun = calls.iter().filter(|c| c.start <= end && !(open(c) && model.is_read(&c.op)));
    begun.map(|c| Call { outcome: if open(c) { Outcome::Info } else { c.outcome }, ..c.clone() }).collect()
}

#[cfg(test)]
mod tests;
