//! Checks of guarantees other than single-object linearizability: versions, indexes, stale reads and sets.

use crate::{
    history::{Call, Outcome},
    ops::{Mode, Op},
};
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A violation and the calls that demonstrate it.
#[derive(Clone, Debug)]
pub struct Finding {
    /// A description of the violation.
    pub what: String,
    /// The calls, sorted by start time.
    pub calls: Vec<Call<Op>>,
}

fn finding(what: impl Into<String>, calls: &[&Call<Op>]) -> Finding {
    let mut calls: Vec<_> = calls.iter().map(|c| (*c).clone()).collect();
    calls.sort_by_key(|c| c.start);
    Finding { what: what.into(), calls }
}

fn ok(calls: &[Call<Op>]) -> impl Iterator<Item = &Call<Op>> {
    calls.iter().filter(|c| c.outcome == Outcome::Ok)
}

/// Checks that stale reads and lists return only values whose write had already started. `calls` must belong to one key.
pub fn values_begun(calls: &[Call<Op>]) -> Option<Finding> {
    let mut begun = HashMap::new();
    for call in calls {
        // Count only successful `cas` calls, because a refused one wrote nothing.
        if let Op::Write { value } | Op::Cas { new: value, done: true, .. } = &call.op {
            begun.insert(*value, call.start);
        }
    }
    let wrong = |value: &u64, end: u64| begun.get(value).is_none_or(|at| *at > end);
    let shows = |c: &&Call<Op>| match &c.op {
        Op::Read { value: Some(v), mode: Mode::Stale, .. } => wrong(v, c.end),
        Op::List { entries, .. } => entries.iter().any(|(_, v)| wrong(v, c.end)),
        _ => false,
    };
    ok(calls).find(shows).map(|c| finding("a read returned a value that had not been written yet", &[c]))
}

/// Checks that versions and values map one-to-one across all reads.
pub fn versions(calls: &[Call<Op>]) -> Option<Finding> {
    let (mut value_of, mut version_of) = (HashMap::new(), HashMap::new());
    for call in ok(calls) {
        let Op::Read { value: Some(value), version, .. } = &call.op else { continue };
        let (other, _) = *value_of.entry(*version).or_insert((call, *value));
        if matches!(&other.op, Op::Read { value: Some(v), .. } if v != value) {
            return Some(finding("two values have the same version (ModifyIndex)", &[other, call]));
        }
        let other = *version_of.entry(*value).or_insert(call);
        if matches!(&other.op, Op::Read { version: v, .. } if v != version) {
            return Some(finding("one value has two versions (ModifyIndex)", &[other, call]));
        }
    }
    None
}

/// Returns the group of reads among which indexes must not decrease, or `None` if it is unknown.
///
/// Linearizable reads form one group for the whole cluster. Other reads are grouped by server process.
fn monotonic_scope(call: &Call<Op>) -> Option<(Option<usize>, u32)> {
    let (linear, epoch) = match &call.op {
        Op::Read { mode, epoch, .. } => (*mode == Mode::Linear, *epoch),
        // A blocking query is not linearizable, because it returns as soon as its own server sees a change.
        Op::List { after, epoch, .. } => (*after == 0, *epoch),
        _ => return None,
    };
    if linear { Some((None, 0)) } else { epoch.map(|e| (Some(call.server), e)) }
}

/// Checks that the index of a key or prefix never decreases, either in one server's local reads or across linearizable reads. `calls`
/// must belong to one key.
pub fn indexes_grow(calls: &[Call<Op>]) -> Option<Finding> {
    grows(calls, "index", |op| match op {
        Op::Read { index, .. } | Op::List { index, .. } => Some(*index),
        _ => None,
    })
}

/// Checks that a key's `ModifyIndex` never decreases, even if the key is deleted and recreated. `calls` must belong to one key.
pub fn versions_grow(calls: &[Call<Op>]) -> Option<Finding> {
    grows(calls, "version (ModifyIndex)", |op| match op {
        Op::Read { value: Some(_), version, .. } => Some(*version),
        _ => None,
    })
}

/// Checks that the value that `number` extracts from each read never decreases within a `monotonic_scope`.
fn grows(calls: &[Call<Op>], name: &str, number: fn(&Op) -> Option<u64>) -> Option<Finding> {
    let mut groups = BTreeMap::<_, Vec<(u64, &Call<Op>)>>::new();
    for call in ok(calls) {
        if let (Some(by), Some(n)) = (monotonic_scope(call), number(&call.op)) {
            groups.entry(by).or_default().push((n, call));
        }
    }
    for ((server, _), mut group) in groups {
        group.sort_by_key(|(_, c)| c.start);
        let mut ended = group.clone();
        ended.sort_by_key(|(_, c)| c.end);
        let (mut at, mut highest): (usize, Option<(u64, &Call<Op>)>) = (0, None);
        for (current, call) in group {
            while at < ended.len() && ended[at].1.end < call.start {
                if highest.is_none_or(|(n, _)| ended[at].0 > n) {
                    highest = Some(ended[at]);
                }
                at += 1;
            }
            if let Some((previous, before)) = highest.filter(|(previous, _)| current < *previous) {
                let scope = match server {
                    Some(n) => format!("on server {}", n + 1),
                    None => "between linearizable reads".into(),
                };
                return Some(finding(
                    format!("the {name} went back from {previous} to {current} {scope}"),
                    &[before, call],
                ));
            }
        }
    }
    None
}

/// Checks that responses with the same index have the same content, so that a blocking query misses no change.
pub fn contents(calls: &[Call<Op>]) -> Option<Finding> {
    let mut of = HashMap::new();
    for call in ok(calls) {
        let Op::List { entries, index, .. } = &call.op else { continue };
        let (other, known) = *of.entry(*index).or_insert((call, entries));
        if known != entries {
            let what = "the content under a prefix changed and its index did not: a watcher would miss it";
            return Some(finding(what, &[other, call]));
        }
    }
    None
}

/// Checks a grow-only set: an element that was acknowledged or read appears in every later read, and only added elements appear.
pub fn set(calls: &[Call<Op>]) -> Option<Finding> {
    let mut added = HashMap::new();
    for call in calls.iter() {
        if let Op::Add { element } = &call.op {
            added.insert(*element, call);
        }
    }
    let mut reads: Vec<(&Call<Op>, &BTreeSet<u64>)> = ok(calls)
        .filter_map(|c| match &c.op {
            Op::All { elements } => Some((c, elements)),
            _ => None,
        })
        .collect();
    reads.sort_by_key(|(c, _)| c.start);
    // For each set element, the earliest call after which every read must include that element.
    let mut since: BTreeMap<u64, &Call<Op>> = BTreeMap::new();
    for call in ok(calls) {
        if let Op::Add { element } = &call.op {
            since.insert(*element, call);
        }
    }
    for (read, elements) in &reads {
        for e in *elements {
            match added.get(e) {
                None => return Some(finding(format!("element {e} was never added"), &[read])),
                Some(add) if add.start > read.end => {
                    return Some(finding(format!("element {e} was read before it was added"), &[read, add]));
                }
                Some(_) => {}
            }
            let known = since.entry(*e).or_insert(read);
            if known.end > read.end {
                *known = read;
            }
        }
    }
    for (read, elements) in &reads {
        if let Some((e, by)) = since.iter().find(|(e, by)| by.end < read.start && !elements.contains(e)) {
            let what = if matches!(by.op, Op::Add { .. }) { "was acknowledged" } else { "had been read" };
            return Some(finding(format!("element {e} {what} and is missing"), &[by, read]));
        }
    }
    None
}

/// Ends the description of a finding of [`lock_delay`], before the delay.
pub const LOCK_DELAY: &str = "the lock-delay is";

/// Checks that a lock is not acquired for `delay` µs after its holder's session is destroyed.
/// `calls` must belong to one key, and must not include releases.
pub fn lock_delay(calls: &[Call<Op>], delay: u64) -> Option<Finding> {
    let acquired = |c: &&Call<Op>| matches!(c.op, Op::Acquire { done: true, .. });
    for destroyed in ok(calls) {
        let Op::Destroy { session } = destroyed.op else { continue };
        let of = |c: &&Call<Op>| matches!(c.op, Op::Acquire { session: s, .. } if s == session);
        let Some(held) = ok(calls).filter(acquired).find(of) else { continue };
        let early = |c: &&Call<Op>| !of(c) && c.start > destroyed.end && c.end < destroyed.start + delay;
        if let Some(early) = ok(calls).filter(acquired).find(early) {
            let (ms, all) = ((early.end - destroyed.start) / 1000, delay / 1000);
            let what = format!(
                "the lock was acquired {ms} ms after its holder's session was destroyed, {LOCK_DELAY} {all} ms"
            );
            return Some(finding(what, &[held, destroyed, early]));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(op: Op, start: u64, end: u64, server: usize) -> Call<Op> {
        let outcome = Outcome::Ok;
        Call { client: 0, key: "k".into(), op, outcome, start, end, server, note: String::new() }
    }

    fn read(value: u64, version: u64, mode: Mode) -> Op {
        Op::Read { value: Some(value), version, index: version, mode, epoch: Some(1) }
    }

    #[test]
    fn stale_reads_may_be_old_but_not_invented() {
        let write = call(Op::Write { value: 7 }, 10, 20, 0);
        let at = |start, end, value| {
            values_begun(&[write.clone(), call(read(value, 3, Mode::Stale), start, end, 1)]).is_some()
        };
        assert!(!at(12, 13, 7) && !at(90, 91, 7));
        assert!(at(5, 9, 7) && at(30, 31, 8));
    }

    #[test]
    fn a_refused_cas_writes_nothing() {
        let shown = |done, outcome| {
            let cas = call(Op::Cas { old: None, new: 7, done }, 10, 20, 0);
            let stale = call(read(7, 3, Mode::Stale), 30, 31, 1);
            values_begun(&[Call { outcome, ..cas }, stale]).is_none()
        };
        assert!(shown(true, Outcome::Ok) && shown(true, Outcome::Info));
        assert!(!shown(false, Outcome::Ok));
    }

    #[test]
    fn lists_show_what_was_written() {
        let write = call(Op::Write { value: 7 }, 10, 20, 0);
        let list = |value| Op::List { entries: vec![(1, value)], index: 5, after: 0, epoch: None };
        assert!(values_begun(&[write.clone(), call(list(7), 30, 31, 0)]).is_none());
        assert!(values_begun(&[write, call(list(u64::MAX), 30, 31, 0)]).is_some());
    }

    #[test]
    fn a_version_is_one_value() {
        let reads = |a, b| versions(&[call(a, 0, 1, 0), call(b, 2, 3, 1)]).is_some();
        assert!(!reads(read(1, 5, Mode::Linear), read(1, 5, Mode::Stale)));
        assert!(reads(read(1, 5, Mode::Linear), read(2, 5, Mode::Linear)));
        assert!(reads(read(1, 5, Mode::Linear), read(1, 6, Mode::Linear)));
    }

    #[test]
    fn an_index_may_go_back_only_on_another_server_that_answers_stale() {
        let pair = |a: Call<Op>, b: Call<Op>| indexes_grow(&[a, b]).is_some();
        let at = |version, mode, start, server| call(read(version, version, mode), start, start + 1, server);
        assert!(pair(at(9, Mode::Linear, 0, 0), at(8, Mode::Linear, 5, 1)));
        assert!(pair(at(9, Mode::Stale, 0, 1), at(8, Mode::Stale, 5, 1)));
        assert!(!pair(at(9, Mode::Linear, 0, 0), at(8, Mode::Stale, 5, 1)));
        // Concurrent reads may be ordered either way.
        assert!(!pair(at(9, Mode::Linear, 0, 0), at(8, Mode::Linear, 1, 1)));
        assert!(!pair(at(8, Mode::Linear, 0, 0), at(9, Mode::Linear, 5, 1)));
    }

    #[test]
    fn versions_are_monotonic_within_a_process_epoch() {
        let stale = |value: Option<u64>, version, start, server, epoch| {
            let op = Op::Read { value, version, index: 9, mode: Mode::Stale, epoch: Some(epoch) };
            call(op, start, start + 1, server)
        };
        let first = stale(Some(1), 8, 0, 0, 1);
        let after = |next| versions_grow(&[first.clone(), next]).is_some();
        assert!(after(stale(Some(2), 7, 5, 0, 1)));
        // These are not violations: a key that is deleted and recreated, concurrent reads in any order, and a read from another or a
        // restarted server.
        assert!(!after(stale(None, 0, 5, 0, 1)) && !after(stale(Some(2), 9, 5, 0, 1)));
        assert!(!after(stale(Some(2), 7, 1, 0, 1)));
        assert!(!after(stale(Some(2), 7, 5, 1, 1)) && !after(stale(Some(2), 7, 5, 0, 3)));
        assert!(indexes_grow(&[first.clone(), stale(Some(2), 7, 5, 0, 1)]).is_none(), "the index stayed");
    }

    #[test]
    fn a_prefix_has_one_content_for_an_index() {
        let list = |entries: &[(u64, u64)], index| Op::List {
            entries: entries.to_vec(),
            index,
            after: 0,
            epoch: None,
        };
        let two = |a, b| contents(&[call(a, 0, 1, 0), call(b, 2, 3, 0)]).is_some();
        assert!(!two(list(&[(1, 5)], 5), list(&[(1, 5)], 5)));
        assert!(!two(list(&[(1, 5)], 5), list(&[], 6)));
        assert!(two(list(&[(1, 5), (2, 4)], 5), list(&[(1, 5)], 5)));
    }

    #[test]
    fn lock_delay_follows_a_destroyed_session() {
        let acquire = |session, start| call(Op::Acquire { session, done: true }, start, start + 1, 0);
        let destroy = call(Op::Destroy { session: 1 }, 10, 11, 0);
        let early = |start| lock_delay(&[acquire(1, 0), destroy.clone(), acquire(2, start)], 100).is_some();
        assert!(early(12) && early(50));
        // Allowed: an acquire concurrent with the destroy, or after the lock-delay.
        assert!(!early(11) && !early(109));
        assert!(lock_delay(&[destroy.clone(), acquire(2, 12)], 100).is_none(), "it held nothing");
    }

    #[test]
    fn sets_lose_nothing_and_invent_nothing() {
        let all = |elements: &[u64]| Op::All { elements: elements.iter().copied().collect() };
        let add = |element, start| call(Op::Add { element }, start, start + 1, 0);
        let check = |calls: &[Call<Op>]| set(calls).map(|f| f.what);
        assert_eq!(check(&[add(1, 0), call(all(&[1]), 5, 6, 0), call(all(&[]), 0, 3, 0)]), None);
        assert!(check(&[add(1, 0), call(all(&[]), 5, 6, 0)]).is_some_and(|w| w.contains("acknowledged")));
        assert!(check(&[call(all(&[2]), 5, 6, 0)]).is_some_and(|w| w.contains("never added")));
        assert!(check(&[call(all(&[2]), 0, 1, 0), add(2, 5)]).is_some_and(|w| w.contains("before")));
        let unknown = Call { outcome: Outcome::Info, ..add(3, 0) };
        let seen = [unknown.clone(), call(all(&[3]), 5, 6, 0), call(all(&[]), 7, 8, 0)];
        assert!(check(&seen).is_some_and(|w| w.contains("had been read")));
        assert_eq!(check(&[unknown, call(all(&[]), 7, 8, 0)]), None);
    }
}
