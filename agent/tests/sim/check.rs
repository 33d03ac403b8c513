//! Safety properties: observations are recorded during a run and verified after it.

use ahash::RandomState;
use catalog::{Store, run_query};
use parking_lot::Mutex;
use raft::RaftStatus;
use std::{
    collections::BTreeMap,
    hash::{BuildHasher, Hasher},
};
use tokio::time::Instant;
use types::{
    Str, Tenancy,
    member::ClusterId,
    query::{Query, QueryResult},
};

/// The shared key that every write sets in addition to its own key.
pub const REGISTER: &str = "register";

macro_rules! marks {
    ($($name:ident)*) => {
        /// A rare state that a simulation has reached. The tests use these marks to check that the seeds cover every such state.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Mark { $($name,)* }
        pub const MARKS: &[Mark] = &[$(Mark::$name,)*];
    };
}
marks! {
    LeaderChanged LeaderOnSlowDisk HungLeaderReplaced NeededSnapshot UnknownOutcome RefusedForDisk StartRefused
    StartedWithoutLog Recovered LeftOutServerExited NewServers Restored KeyExpired SessionsExpired LockDelayed
    TokenDeletedInSecondary CaRotated LeafVerified StaleRead LostFileReplaced DamagedSnapshotReplaced
    DeltaVerified ListedAgain VersionVerified VersionForgotten Upgraded EntriesTogether EntriesReplicatedTogether
}
pub type Marks = BTreeMap<Mark, u64>;

#[derive(Clone, Debug)]
pub enum Done {
    /// A write. `index` is its Raft index if it was acknowledged, or `None` if the outcome is unknown.
    Write { name: String, index: Option<u64> },
    /// A write that was rejected as "not applied".
    Refused { name: String },
    /// A session acquired the lock.
    Locked { session: Str, index: u64 },
    /// A session started to release the lock, so another may acquire it from this point.
    Released { session: Str },
    /// A linearizable read of the register: its modify index and value.
    Read { index: u64, value: String },
}

#[derive(Clone, Debug)]
pub struct Event {
    pub start: Instant,
    pub end: Instant,
    pub done: Done,
}

#[derive(Default)]
pub struct Journal(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    failures: Vec<String>,
    /// The leader of each datacenter and term.
    leaders: BTreeMap<(&'static str, u64), String>,
    clusters: BTreeMap<&'static str, ClusterId>,
    /// The reporting server and its state digest, by datacenter and index.
    digests: BTreeMap<(&'static str, u64), (String, u64)>,
    /// For each ACL token that was read in a datacenter, whether it has since been seen deleted there.
    tokens: BTreeMap<(&'static str, Str), bool>,
    delayed_locks: Vec<String>,
    marks: Marks,
    events: Vec<Event>,
    trace: Vec<String>,
}

/// Create index, modify index and value of a key.
pub fn get(store: &Store, key: &str) -> Option<(u64, u64, String)> {
    let query = Query::KvGet { tenancy: Tenancy::default(), key: Str::new(key) };
    match run_query(store, &query, &[]).0 {
        QueryResult::Kv(Some(e)) => {
            Some((e.index.create, e.index.modify, String::from_utf8_lossy(&e.value).into_owned()))
        }
        _ => None,
    }
}

/// The hash of a snapshot of the state.
fn digest(store: &Store) -> u64 {
    let mut hasher = RandomState::with_seeds(1, 2, 3, 4).build_hasher();
    catalog::snapshot::Writer::new(store.clone()).for_each(|chunk| hasher.write(&chunk));
    hasher.finish()
}

impl Journal {
    pub fn fail(&self, text: String) {
        self.note(&format!("FAILED {text}"));
        let failures = &mut self.0.lock().failures;
        if failures.len() < 20 {
            failures.push(text);
        }
    }

    pub fn failures(&self) -> Vec<String> {
        self.0.lock().failures.clone()
    }

    /// Appends a line to the trace.
    pub fn note(&self, text: &str) {
        self.0.lock().trace.push(text.to_owned());
    }

    /// The trace of host events, one per line.
    pub fn trace(&self) -> Vec<String> {
        self.0.lock().trace.clone()
    }

    /// The applications' operations and their outcomes.
    pub fn operations(&self, since: Instant) -> Vec<String> {
        let at = |instant: Instant| (instant - since).as_micros();
        let line = |e: &Event| format!("{}..{} us {:?}", at(e.start), at(e.end), e.done);
        self.0.lock().events.iter().map(line).collect()
    }

    /// Records an application's operation.
    pub fn event(&self, event: Event) {
        self.0.lock().events.push(event);
    }

    /// Returns the number of acknowledged writes and the number of completed reads.
    pub fn counts(&self) -> (usize, usize) {
        let inner = self.0.lock();
        let acked = |e: &&Event| matches!(e.done, Done::Write { index: Some(_), .. });
        let read = |e: &&Event| matches!(e.done, Done::Read { .. });
        (inner.events.iter().filter(acked).count(), inner.events.iter().filter(read).count())
    }

    pub fn mark(&self, mark: Mark) {
        *self.0.lock().marks.entry(mark).or_default() += 1;
    }

    pub fn marks(&self) -> Marks {
        self.0.lock().marks.clone()
    }

    /// Records a key whose lock delay has begun.
    pub fn delayed_lock(&self, key: &str) {
        self.0.lock().delayed_locks.push(key.to_owned());
    }

    pub fn delayed_locks(&self) -> Vec<String> {
        self.0.lock().delayed_locks.clone()
    }

    pub fn token_deleted(&self, datacenter: &'static str, accessor: &Str) {
        self.0.lock().tokens.insert((datacenter, accessor.clone()), true);
    }

    /// Records a linearizable read of a token. Only the token's creator reads it, so the reads never overlap.
    pub fn token_read(&self, datacenter: &'static str, accessor: &Str, exists: bool) {
        let key = (datacenter, accessor.clone());
        let is_deleted = self.0.lock().tokens.get(&key).copied();
        match (is_deleted, exists) {
            (Some(true), true) => self.fail(format!("the deleted token {accessor} is back in {datacenter}")),
            (None, true) => drop(self.0.lock().tokens.insert(key, false)),
            (Some(false), false) => {
                self.token_deleted(datacenter, accessor);
                if datacenter == crate::host::SECONDARY {
                    self.mark(Mark::TokenDeletedInSecondary);
                }
            }
            _ => {}
        }
    }

    /// Forgets what is known of a datacenter's log, before that is replaced by one with the same terms and indexes.
    pub fn forget_log(&self, datacenter: &'static str) {
        let mut inner = self.0.lock();
        inner.clusters.remove(datacenter);
        inner.leaders.retain(|(of, _), _| *of != datacenter);
        inner.digests.retain(|(of, _), _| *of != datacenter);
    }

    /// Checks that a datacenter has a single cluster, with at most one leader per term.
    pub fn status(
        &self,
        datacenter: &'static str,
        name: &str,
        status: &RaftStatus,
        cluster: Option<ClusterId>,
    ) {
        if let Some(cluster) = cluster {
            let first = *self.0.lock().clusters.entry(datacenter).or_insert(cluster);
            if first != cluster {
                return self.fail(format!("{name} belongs to a second cluster in {datacenter}"));
            }
        }
        if status.is_leader() {
            let other = self.0.lock().leaders.insert((datacenter, status.term), name.to_owned());
            match other {
                Some(other) if other != name => {
                    self.fail(format!("{other} and {name} both lead in term {}", status.term));
                }
                None if status.term > 1 => self.mark(Mark::LeaderChanged),
                _ => {}
            }
        }
    }

    /// Checks that a server's index never decreases between restarts, and that all servers have the same state at an index.
    pub fn check_state(&self, datacenter: &'static str, name: &str, last: &mut u64, store: &Store) {
        let index = store.index();
        if index < *last {
            self.fail(format!("{name} went back from index {last} to {index}"));
        }
        *last = index;
        let now = digest(store);
        let (other, known) =
            self.0.lock().digests.entry((datacenter, index)).or_insert((name.to_owned(), now)).clone();
        if known != now {
            self.fail(format!("{name} and {other} have different states at index {index}"));
        }
    }

    /// Checks that reads and writes are linearizable in log order, and that no acknowledged write is lost.
    pub fn verify(&self, store: &Store, has_restores: bool) {
        let mut events = self.0.lock().events.clone();
        // A snapshot restore shifts the indexes of stored rows. Take each write's index from its stored row, not from the write's response.
        for event in events.iter_mut().filter(|_| has_restores) {
            if let Done::Write { name, index: Some(index) } = &mut event.done {
                *index = get(store, name).map_or(*index, |(create, ..)| create.max(*index));
            }
        }
        let mut acked: BTreeMap<u64, &str> = BTreeMap::new();
        for e in &events {
            match &e.done {
                Done::Write { name, index: Some(index) } => {
                    acked.insert(*index, name);
                    match get(store, name) {
                        Some((create, ..)) if create == *index => {}
                        other => {
                            self.fail(format!(
                                "write {name} was acknowledged at {index}, now it is {other:?}"
                            ));
                        }
                    }
                }
                Done::Refused { name } if get(store, name).is_some() => {
                    self.fail(format!("write {name} was called not applied, and is there"));
                }
                _ => {}
            }
        }
        // Mutual exclusion: no session acquires the lock before the previous holder starts to release it.
        let mut held: Vec<(u64, &Str, Instant)> = Vec::new();
        for e in &events {
            if let Done::Locked { session, index } = &e.done {
                held.push((*index, session, e.end));
            }
        }
        held.sort_by_key(|(index, ..)| *index);
        for pair in held.windows(2) {
            let [(first, holder, _), (second, next, at)] = pair else { continue };
            let released = events.iter().any(|e| {
                matches!(&e.done, Done::Released { session } if session == *holder) && e.start <= *at
            });
            if !released || first == second {
                self.fail(format!("{next} got the lock at {second} while {holder} had it since {first}"));
            }
        }
        for e in &events {
            let (at, what, is_write) = match &e.done {
                Done::Read { index, value } => {
                    if let Some(name) = acked.get(index)
                        && name != value
                    {
                        self.fail(format!("a read saw {value} at {index}, where {name} was written"));
                    }
                    (*index, format!("read of {value}"), false)
                }
                Done::Write { index: Some(index), name } => (*index, format!("write {name}"), true),
                _ => continue,
            };
            for earlier in events.iter().filter(|o| o.end < e.start) {
                let before = match &earlier.done {
                    Done::Read { index, .. } | Done::Write { index: Some(index), .. } => *index,
                    _ => continue,
                };
                if before > at || (is_write && before == at) {
                    self.fail(format!("{what} took effect at {at}, after {:?} had ended", earlier.done));
                }
            }
        }
    }
}
