//! What a bridge tells those who monitor it.

use std::{cell::Cell, time::Duration};

/// The states that the bridge prints.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum State {
    /// It has not asked for the lock yet.
    #[default]
    Starting,
    /// Another bridge has the lock.
    StandingBy,
    /// It has the lock, and nothing is behind.
    Current,
    /// It has the lock, but something is behind.
    NotCurrent,
    /// A request has failed, and it has given up the lock.
    NotBridging,
    /// Praetor has taken over.
    Finished,
}

impl State {
    /// The words with which its line of output begins.
    pub fn name(self) -> &'static str {
        match self {
            Self::Starting => "Starting",
            Self::StandingBy => "Standing by",
            Self::Current => "Current",
            Self::NotCurrent => "Not current",
            Self::NotBridging => "Not bridging",
            Self::Finished => "Finished",
        }
    }
}

/// A bridge at one moment.
#[derive(Clone, Debug)]
pub struct Status {
    /// The last state that it has printed.
    pub state: State,
    /// `None` unless it has the lock.
    pub work: Option<Work>,
    /// The failures since its start.
    pub failures: Failures,
}

/// The progress of the bridge that has the lock.
#[derive(Clone, Copy, Debug)]
pub struct Work {
    /// The age of the oldest change of a node that is not mirrored yet. `None` while changes can go unnoticed.
    pub lag: Option<Duration>,
    /// Whether the last copy of keys, ACLs and config entries has left no difference.
    pub is_copied: bool,
}

/// Counts failures, each of which is followed by another attempt.
#[derive(Clone, Default, Debug)]
pub struct Failures {
    /// Attempts to start, or to keep the lock and the heartbeat.
    pub lock: Cell<u64>,
    /// Blocking queries for changes of the catalogs.
    pub watch: Cell<u64>,
    /// Comparisons of a node, with their writes.
    pub mirror: Cell<u64>,
}
