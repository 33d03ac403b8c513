//! The operations of all workloads, and the sequential models that they are checked against.

use crate::check::Model;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt};

/// The consistency mode of a read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The default mode or `consistent`: linearizable.
    Linear,
    /// A `stale` read, which any server answers from its local state.
    Stale,
}

/// One operation with its result. Values are unique within a run.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", tag = "f")]
pub enum Op {
    /// Read a value.
    Read {
        /// The value; `None` if the key is absent.
        value: Option<u64>,
        /// The `ModifyIndex`; 0 if the key is absent.
        version: u64,
        /// The response's `X-Consul-Index`.
        index: u64,
        /// The consistency mode.
        mode: Mode,
        /// Identifies which run of the server process responded. `None` if the server stopped or started during the call.
        epoch: Option<u32>,
    },
    /// Read a value and its copy in one transaction.
    Pair {
        /// The value.
        value: Option<u64>,
        /// The value of the second key, which holds a copy of the counter.
        copy: Option<u64>,
    },
    /// Write a value.
    Write {
        /// The value.
        value: u64,
    },
    /// Compare-and-set: write only if the current value equals `old`.
    Cas {
        /// The expected value.
        old: Option<u64>,
        /// The new value.
        new: u64,
        /// Whether the write succeeded.
        done: bool,
    },
    /// Remove the value.
    Delete,
    /// Acquire a lock.
    Acquire {
        /// The acquiring session.
        session: u64,
        /// Whether the lock was acquired.
        done: bool,
    },
    /// Release a lock.
    Release {
        /// The releasing session.
        session: u64,
        /// Whether the session held the lock.
        done: bool,
    },
    /// Destroy a session.
    Destroy {
        /// The session.
        session: u64,
    },
    /// A marker in the history: from this point on, the session may expire at any time.
    Expire {
        /// The session.
        session: u64,
    },
    /// A write that requires holding the lock.
    Guarded {
        /// The writing session.
        session: u64,
        /// Whether the write was accepted.
        done: bool,
    },
    /// Read the holder of a lock.
    Holder {
        /// The holding session, if any.
        session: Option<u64>,
        /// The fencing token: how often the lock has been acquired (`LockIndex`).
        token: u64,
    },
    /// Add an element to a set.
    Add {
        /// The element.
        element: u64,
    },
    /// Remove an element from a set.
    Remove {
        /// The element.
        element: u64,
    },
    /// Read a whole set.
    All {
        /// The elements.
        elements: BTreeSet<u64>,
    },
    /// Read everything under a prefix.
    List {
        /// Key and version of each entry.
        entries: Vec<(u64, u64)>,
        /// The response's `X-Consul-Index`.
        index: u64,
        /// The index of the blocking query; 0 for a non-blocking read.
        after: u64,
        /// Identifies which run of the server process responded, so that restarts can be detected.
        epoch: Option<u32>,
    },
}

fn shown(value: &Option<u64>) -> String {
    value.map_or("nothing".into(), |v| v.to_string())
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let yes_no = |done: &bool| if *done { "yes" } else { "no" };
        match self {
            Self::Read { value, version, mode, .. } => {
                let how = if *mode == Mode::Stale { "stale read" } else { "read" };
                write!(f, "{how} -> {}", shown(value))?;
                if *version > 0 { write!(f, " (version {version})") } else { Ok(()) }
            }
            Self::Pair { value, copy } => {
                write!(f, "read both -> {} and {}", shown(value), shown(copy))
            }
            Self::Write { value } => write!(f, "write {value}"),
            Self::Cas { old, new, done } => {
                write!(f, "replace {} by {new} -> {}", shown(old), yes_no(done))
            }
            Self::Delete => f.write_str("delete"),
            Self::Acquire { session, done } => write!(f, "acquire for session {session} -> {}", yes_no(done)),
            Self::Release { session, done } => write!(f, "release by session {session} -> {}", yes_no(done)),
            Self::Destroy { session } => write!(f, "destroy session {session}"),
            Self::Expire { session } => write!(f, "session {session} may expire"),
            Self::Guarded { session, done } => {
                write!(f, "guarded write of session {session} -> {}", yes_no(done))
            }
            Self::Holder { session, token } => write!(f, "holder -> {}, token {token}", shown(session)),
            Self::Add { element } => write!(f, "add {element}"),
            Self::Remove { element } => write!(f, "remove {element}"),
            Self::All { elements } => write!(f, "read {} elements", elements.len()),
            Self::List { entries, index, after, .. } => {
                write!(f, "list after {after} -> {} entries, index {index}", entries.len())
            }
        }
    }
}

/// A register with read, write, compare-and-set and delete.
#[derive(Clone, Copy, Debug)]
pub struct Register;

impl Model for Register {
    type Op = Op;
    type State = Option<u64>;

    fn init(&self) -> Option<u64> {
        None
    }

    fn step(&self, state: &Option<u64>, op: &Op) -> Option<Option<u64>> {
        match op {
            Op::Read { value, .. } => (value == state).then_some(*state),
            Op::Pair { value, copy } => (value == state && copy == state).then_some(*state),
            Op::Write { value } => Some(Some(*value)),
            Op::Cas { old, new, done: true } => (old == state).then_some(Some(*new)),
            Op::Cas { old, done: false, .. } => (old != state).then_some(*state),
            Op::Delete => Some(None),
            _ => None,
        }
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Read { .. } | Op::Pair { .. } | Op::Cas { done: false, .. })
    }

    fn subjects(&self, op: &Op) -> Vec<u64> {
        match op {
            Op::Read { value, .. } => vec![subject(*value)],
            Op::Pair { value, copy } => vec![subject(*value), subject(*copy)],
            Op::Write { value } => vec![*value],
            Op::Cas { old, new, .. } => vec![subject(*old), *new],
            Op::Delete => vec![NOTHING],
            _ => Vec::new(),
        }
    }

    /// Projects the history onto the values in `kept`.
    ///
    /// This is sound because each value is written only once, so a remaining read still directly follows its write. A CAS whose old value
    /// is dropped becomes a plain write. An absent key is treated as one more value.
    fn about(&self, op: &Op, kept: &BTreeSet<u64>) -> Option<Op> {
        let keeps = |value: Option<u64>| kept.contains(&subject(value));
        match op {
            Op::Read { value, .. } => keeps(*value).then(|| op.clone()),
            Op::Pair { value, copy } => (keeps(*value) || keeps(*copy)).then(|| op.clone()),
            Op::Write { value } => keeps(Some(*value)).then(|| op.clone()),
            Op::Cas { done: false, .. } => None,
            Op::Cas { old, new, .. } if keeps(Some(*new)) => {
                Some(if keeps(*old) { op.clone() } else { Op::Write { value: *new } })
            }
            // Drop a CAS if the value that it writes is not in `kept`, even if the value that it expects is.
            Op::Cas { .. } => None,
            Op::Delete => keeps(None).then_some(Op::Delete),
            _ => None,
        }
    }
}

/// The value that represents an absent key when a history is restricted to a subset of its values.
const NOTHING: u64 = 0;

fn subject(value: Option<u64>) -> u64 {
    value.unwrap_or(NOTHING)
}

/// A lock with fencing tokens, and the sessions that contend for it.
#[derive(Clone, Copy, Debug)]
pub struct Lock;

/// State of a lock.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct LockState {
    holder: Option<u64>,
    token: u64,
    ended: Vec<u64>,
}

impl Model for Lock {
    type Op = Op;
    type State = LockState;

    fn init(&self) -> LockState {
        LockState::default()
    }

    fn step(&self, state: &LockState, op: &Op) -> Option<LockState> {
        let same = |possible: bool| possible.then(|| state.clone());
        match op {
            Op::Acquire { session, done: true } => {
                if state.ended.contains(session) {
                    return None;
                }
                match state.holder {
                    Some(holder) => same(holder == *session),
                    None => Some(LockState {
                        holder: Some(*session),
                        token: state.token + 1,
                        ended: state.ended.clone(),
                    }),
                }
            }
            // An acquire fails if another session holds the lock, or if the session has ended.
            Op::Acquire { session, done: false } => {
                same(state.holder.is_some_and(|h| h != *session) || state.ended.contains(session))
            }
            Op::Release { session, done: true } => {
                (state.holder == Some(*session)).then(|| LockState { holder: None, ..state.clone() })
            }
            Op::Release { session, done: false } | Op::Guarded { session, done: false } => {
                same(state.holder != Some(*session))
            }
            Op::Guarded { session, done: true } => same(state.holder == Some(*session)),
            Op::Destroy { session } | Op::Expire { session } => {
                let mut after = state.clone();
                if after.holder == Some(*session) {
                    after.holder = None;
                }
                if !after.ended.contains(session) {
                    after.ended.push(*session);
                    after.ended.sort_unstable();
                }
                Some(after)
            }
            Op::Holder { session, token } => same(state.holder == *session && state.token == *token),
            _ => None,
        }
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(
            op,
            Op::Holder { .. }
                | Op::Guarded { .. }
                | Op::Acquire { done: false, .. }
                | Op::Release { done: false, .. }
        )
    }
}
