//! Prefix replication: a secondary datacenter's read-only replicas of KV prefixes of the primary.

use crate::{Str, Tenancy};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The format version that this module's types require.
pub const FORMAT: u8 = 5;

/// A replicated prefix.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaPrefix {
    /// Partition and namespace, in both datacenters.
    pub tenancy: Tenancy,
    /// The prefix.
    pub prefix: Str,
    /// The local index at which replication was enabled.
    pub created: u64,
    /// The local index of the last [`ReplicaOp::Apply`], or `created`.
    pub revision: u64,
    /// How far replication has progressed; `None` until the initial full sync is complete.
    pub position: Option<Position>,
}

/// The point in the primary datacenter's history up to which a KV prefix has been replicated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Position {
    /// The primary datacenter's Raft index up to which the prefix has been replicated.
    pub index: u64,
    /// When the primary answered, in Unix milliseconds.
    pub time_ms: u64,
}

/// Changes a replicated prefix.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaCommand {
    /// Partition and namespace.
    pub tenancy: Tenancy,
    /// The prefix.
    pub prefix: Str,
    /// The change.
    pub op: ReplicaOp,
}

/// The operation of a [`ReplicaCommand`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ReplicaOp {
    /// Makes the prefix read-only, and starts to replicate it.
    Enable {
        /// Whether local keys may be replaced and deleted.
        overwrite: bool,
    },
    /// Stops replication, and keeps the keys as ordinary local keys.
    Disable,
    /// Applies changes from the primary. Returns the new revision as `Number`.
    Apply {
        /// The replica's revision when the changes were computed. It fences off a delayed write from an earlier leader.
        revision: u64,
        /// The changes.
        writes: Vec<ReplicaWrite>,
        /// The new replication position. If the changes span several commands, only the last command sets it.
        position: Option<Position>,
    },
}

/// The new state of one key. Locks and TTLs are not replicated.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaWrite {
    /// The key.
    pub key: Str,
    /// The value and flags; `None` deletes the key.
    pub content: Option<(Bytes, u64)>,
}
