//! Deliberate bugs that a test build can enable, to verify that the test harnesses detect them.
//!
//! This crate defines the faults and one process-wide switch. Without the `switch` feature, which only `praetor-faults` enables,
//! [`on`] is a constant `false` and costs nothing. Each fault's effect is documented where it is checked.

use std::fmt;

/// An injectable bug.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Fault {
    /// The Raft log acknowledges entries that are still only in memory.
    AckBeforeFsync = 1,
    /// A leader returns a read index without confirming its leadership.
    ReadWithoutQuorum,
    /// A deleted key leaves no tombstone.
    LostTombstone,
    /// Some writes keep the index of the version that they replace.
    SkippedIndex,
    /// A held lock is granted to another session.
    DoubleLockGrant,
    /// An invalidated session keeps its locks.
    DroppedSessionInvalidation,
    /// One unresponsive voter counts towards the quorum.
    QuorumOffByOne,
    /// Snapshots omit the KV table.
    SnapshotMissingTable,
    /// Replayed gossip packets are accepted.
    ReplayedGossipAccepted,
    /// Reads with default consistency are served as `stale`.
    StaleReadByDefault,
    /// Gossip and Raft accept agents from another cluster. Gossip also keeps contacting members that have left.
    ForeignClusterAccepted,
    /// A server without state answers stale reads from its empty state.
    EmptyStaleRead,
    /// A blocking query stays on a server that has stopped responding.
    WatchOnSilentServer,
    /// A server exits when it cannot write a Raft snapshot.
    SnapshotErrorIsFatal,
    /// Raft timeouts stay fixed instead of adapting to slow disks and network links.
    FixedRaftTimeouts,
    /// Key TTLs and lock delays follow the leader's wall clock.
    WallClockDeadlines,
    /// A server still votes after losing the tail of its log.
    LostLogUnnoticed,
    /// Servers that were excluded by a quorum recovery keep serving requests.
    LeftOutServerServes,
    /// Servers with no Raft state bootstrap a new cluster without checking whether the other servers have data.
    BootstrapBesideData,
    /// A secondary datacenter does not replicate the deletion of tokens.
    SecondaryKeepsTokens,
    /// A CA rotation removes the previous root at once.
    RotationDropsRoot,
    /// A follower answers stale reads however far it lags.
    LaggingFollowerServes,
    /// A running server does not replace files that were deleted or damaged.
    NoRepair,
    /// A full disk refuses changes of health.
    HealthNeedsSpace,
    /// A leader that gossip has cut off marks the other members as failed.
    IsolatedLeaderFailsAll,
    /// A change query continues in another log that uses the same indexes.
    ChangesAcrossLogs,
    /// A secondary replicates the deletions of a primary that is another cluster than before.
    ReplacedPrimaryDeletes,
}

impl Fault {
    /// The faults that jepsen-lite detects with real processes.
    pub const ALL: [Self; 13] = [
        Self::AckBeforeFsync,
        Self::ReadWithoutQuorum,
        Self::LostTombstone,
        Self::SkippedIndex,
        Self::DoubleLockGrant,
        Self::DroppedSessionInvalidation,
        Self::QuorumOffByOne,
        Self::SnapshotMissingTable,
        Self::ReplayedGossipAccepted,
        Self::StaleReadByDefault,
        Self::ForeignClusterAccepted,
        Self::EmptyStaleRead,
        Self::WatchOnSilentServer,
    ];

    /// The faults that the agent simulation detects.
    pub const SIMULATED: [Self; 14] = [
        Self::SnapshotErrorIsFatal,
        Self::FixedRaftTimeouts,
        Self::WallClockDeadlines,
        Self::LostLogUnnoticed,
        Self::LeftOutServerServes,
        Self::BootstrapBesideData,
        Self::SecondaryKeepsTokens,
        Self::RotationDropsRoot,
        Self::LaggingFollowerServes,
        Self::NoRepair,
        Self::HealthNeedsSpace,
        Self::IsolatedLeaderFailsAll,
        Self::ChangesAcrossLogs,
        Self::ReplacedPrimaryDeletes,
    ];

    /// The fault's name in `PRAETOR_FAULT`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::AckBeforeFsync => "ack-before-fsync",
            Self::ReadWithoutQuorum => "read-without-quorum",
            Self::LostTombstone => "lost-tombstone",
            Self::SkippedIndex => "skipped-index",
            Self::DoubleLockGrant => "double-lock-grant",
            Self::DroppedSessionInvalidation => "dropped-session-invalidation",
            Self::QuorumOffByOne => "quorum-off-by-one",
            Self::SnapshotMissingTable => "snapshot-missing-table",
            Self::ReplayedGossipAccepted => "replayed-gossip-accepted",
            Self::StaleReadByDefault => "stale-read-by-default",
            Self::ForeignClusterAccepted => "foreign-cluster-accepted",
            Self::EmptyStaleRead => "empty-stale-read",
            Self::WatchOnSilentServer => "watch-on-silent-server",
            Self::SnapshotErrorIsFatal => "snapshot-error-is-fatal",
            Self::FixedRaftTimeouts => "fixed-raft-timeouts",
            Self::WallClockDeadlines => "wall-clock-deadlines",
            Self::LostLogUnnoticed => "lost-log-unnoticed",
            Self::LeftOutServerServes => "left-out-server-serves",
            Self::BootstrapBesideData => "bootstrap-beside-data",
            Self::SecondaryKeepsTokens => "secondary-keeps-tokens",
            Self::RotationDropsRoot => "rotation-drops-root",
            Self::LaggingFollowerServes => "lagging-follower-serves",
            Self::NoRepair => "no-repair",
            Self::HealthNeedsSpace => "health-needs-space",
            Self::IsolatedLeaderFailsAll => "isolated-leader-fails-all",
            Self::ChangesAcrossLogs => "changes-across-logs",
            Self::ReplacedPrimaryDeletes => "replaced-primary-deletes",
        }
    }

    /// Looks up a fault by name.
    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().chain(Self::SIMULATED).find(|f| f.name() == name)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(feature = "switch")]
static ARMED: std::sync::atomic::AtomicU8 = std::sync::atomic::AtomicU8::new(0);

/// Enables a fault for this process. Called once, at startup.
#[cfg(feature = "switch")]
pub fn arm(fault: Fault) {
    ARMED.store(fault as u8, std::sync::atomic::Ordering::Relaxed);
}

/// Whether `fault` is enabled.
#[cfg(feature = "switch")]
#[inline]
pub fn on(fault: Fault) -> bool {
    ARMED.load(std::sync::atomic::Ordering::Relaxed) == fault as u8
}

/// Always `false`, because this build has no fault injection.
#[cfg(not(feature = "switch"))]
#[inline(always)]
pub const fn on(_fault: Fault) -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_lead_back_to_their_fault() {
        for fault in Fault::ALL.into_iter().chain(Fault::SIMULATED) {
            assert_eq!(Fault::of(fault.name()), Some(fault));
            assert!(!on(fault));
        }
        assert_eq!(Fault::of("none"), None);
    }
}
