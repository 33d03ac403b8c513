//! State machine apply metrics.

use catalog::{ChangeSet, Store};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use telemetry::{Gauge, Metrics, Sample};
use types::command::{Command, KvOp};

/// Timer name and `op` label for each kind of command.
const TIMERS: [(&str, &str); 18] = [
    ("fsm.register", ""),
    ("fsm.deregister", ""),
    ("fsm.txn", ""),
    ("fsm.kvs", "set"),
    ("fsm.kvs", "cas"),
    ("fsm.kvs", "delete"),
    ("fsm.kvs", "delete-cas"),
    ("fsm.kvs", "delete-tree"),
    ("fsm.kvs", "lock"),
    ("fsm.kvs", "unlock"),
    ("fsm.session", "create"),
    ("fsm.session", "destroy"),
    ("fsm.tombstone", "reap"),
    ("fsm.prepared-query", "update"),
    ("fsm.prepared-query", "delete"),
    ("fsm.coordinate.batch-update", ""),
    ("fsm.autopilot", ""),
    ("fsm.ca", ""),
];

fn kv_timer(op: &KvOp) -> usize {
    match op {
        KvOp::Set { .. } => 3,
        KvOp::Cas { .. } => 4,
        KvOp::Delete { .. } => 5,
        KvOp::DeleteCas { .. } => 6,
        KvOp::DeleteTree { .. } => 7,
        KvOp::Lock { .. } => 8,
        KvOp::Unlock { .. } => 9,
        KvOp::WithTtl { write, .. } => kv_timer(write),
    }
}

fn timer_of(command: &Command) -> Option<usize> {
    Some(match command.unwrapped() {
        Command::Register(_) => 0,
        Command::Deregister(_) => 1,
        Command::Txn { .. } => 2,
        Command::Kv { op, .. } => kv_timer(op),
        Command::SessionCreate(_) => 10,
        Command::SessionDestroy { .. } => 11,
        Command::ReapTombstones { .. } => 12,
        Command::PreparedQuerySet { .. } | Command::PreparedQueryRe2Set { .. } => 13,
        Command::PreparedQueryDelete { .. } => 14,
        Command::CoordinateUpdates(_) => 15,
        Command::AutopilotSet { .. } => 16,
        Command::CaSet { .. } => 17,
        _ => return None,
    })
}

/// An observer that records apply metrics and forwards updates to the inner observer.
pub struct Applied<O> {
    inner: O,
    last: AtomicU64,
    entries: Gauge,
    all: Sample,
    kinds: [Sample; TIMERS.len()],
}

impl<O> Applied<O> {
    pub fn new(inner: O, metrics: &Metrics) -> Self {
        let timer = |(name, op): (&str, &str)| match op {
            "" => metrics.sample(name, &[]),
            op => metrics.sample(name, &[("op", op)]),
        };
        Self {
            inner,
            last: AtomicU64::new(0),
            entries: metrics.gauge("raft.commitNumLogs", &[]),
            all: metrics.sample("raft.fsm.apply", &[]),
            kinds: TIMERS.map(timer),
        }
    }
}

impl<O: raft::Observer> raft::Observer for Applied<O> {
    fn published(&self, store: Arc<Store>, changes: &ChangeSet) {
        let now = store.index();
        let before = self.last.swap(now, Ordering::Relaxed);
        self.entries.set(now.saturating_sub(before) as f64);
        self.inner.published(store, changes);
    }
    fn replaced(&self, store: Arc<Store>) {
        self.last.store(store.index(), Ordering::Relaxed);
        self.inner.replaced(store);
    }
    fn applied(&self, command: &Command, took: Duration) {
        self.all.record_duration(took);
        if let Some(kind) = timer_of(command) {
            self.kinds[kind].record_duration(took);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::Tenancy;

    #[test]
    fn a_command_has_the_timer_of_its_kind() {
        let named = |command: &Command| timer_of(command).map(|i| TIMERS[i]);
        let lock = KvOp::Lock { key: "k".into(), value: "v".into(), flags: 0, session: "s".into() };
        let lasting = KvOp::WithTtl { ttl_ms: 1, write: Box::new(lock) };
        let tenancy = Tenancy::default;
        for (command, expected) in [
            (Command::Register(Box::default()), Some(("fsm.register", ""))),
            (Command::Kv { tenancy: tenancy(), op: lasting }, Some(("fsm.kvs", "lock"))),
            (
                Command::SessionDestroy { tenancy: tenancy(), id: "s".into() },
                Some(("fsm.session", "destroy")),
            ),
            (Command::ReapTombstones { up_to: 1 }, Some(("fsm.tombstone", "reap"))),
            (Command::PreparedQueryDelete { id: "q".into() }, Some(("fsm.prepared-query", "delete"))),
            (Command::CoordinateUpdates(Vec::new()), Some(("fsm.coordinate.batch-update", ""))),
            (Command::Noop, None),
        ] {
            assert_eq!(named(&command), expected);
        }
    }
}
