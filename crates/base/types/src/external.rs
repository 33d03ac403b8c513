//! Health checks of external nodes, which have no agent. A partition's checks are divided among *checkers*: agents that opt in.

use crate::{CheckId, NodeName, Str, record::HealthCheck};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The storage and wire format that this module's types require.
pub const FORMAT: u8 = 5;
/// Maximum number of results in one [`ExternalOp::Report`].
pub const RESULTS_MAX: usize = 256;
/// Maximum number of nodes in [`ExternalRows::Unmarked`].
pub const UNMARKED_MAX: usize = 100;

/// A Raft command that updates a partition's external checks, or the agents that run them (checkers).
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ExternalCommand {
    /// The partition.
    pub partition: Str,
    /// The change.
    pub op: ExternalOp,
}

/// The operation of an [`ExternalCommand`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ExternalOp {
    /// A heartbeat from an agent that runs external checks, with the check results that differ from the catalog.
    Report {
        /// The checker's node name.
        checker: Str,
        /// Check results, each applied independently.
        results: Vec<CheckResult>,
    },
    /// Removes a checker agent whose heartbeats have stopped, unless it has reported again in the meantime.
    Expire {
        /// The checker's node name.
        checker: Str,
        /// The [`Checker::heartbeat`] that the leader saw when it decided to expire the checker.
        heartbeat: u64,
    },
    /// Marks a batch of the partition's external checks as critical if no agent is left to run them.
    FailUnchecked,
    /// Forgets that the partition ever had checkers. Its external checks then keep their status instead of being marked critical.
    Release,
}

/// The result of one external check.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct CheckResult {
    /// The check's namespace.
    pub namespace: Str,
    /// The check's node.
    pub node: NodeName,
    /// The check's ID.
    pub check_id: CheckId,
    /// The check's modify index. The result is ignored if the check has changed since.
    pub index: u64,
    /// The new status.
    pub status: Str,
    /// The new output.
    pub output: Str,
    /// Whether the check has been critical for its `DeregisterCriticalServiceAfter`.
    pub deregisters: bool,
}

/// A query about external checks and the agents that run them. It never blocks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum ExternalQuery {
    /// Lists the partitions in which agents run external checks, or once did.
    Partitions {
        /// Whether to fill in [`Checker::checks`], which visits every node.
        count_checks: bool,
    },
    /// Lists the external checks that are assigned to one checker agent.
    Assigned {
        /// The checker's partition.
        partition: Str,
        /// The checker's node name.
        checker: Str,
        /// Digest of the checks that the checker already has.
        known: Option<u64>,
    },
    /// Finds the checks of a partition that nobody runs, because their node has neither an agent nor the metadata. Needs format 6.
    Unmarked {
        /// The partition.
        partition: Str,
    },
}

/// The result of an [`ExternalQuery`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum ExternalRows {
    /// Partitions, sorted by name.
    Partitions(Vec<CheckedPartition>),
    /// The checks assigned to a checker.
    Assigned {
        /// A digest that changes when any assigned check changes.
        digest: u64,
        /// The checks assigned to the agent; `None` if they are unchanged since the digest that it sent.
        checks: Option<Vec<Arc<HealthCheck>>>,
    },
    /// The first [`UNMARKED_MAX`] nodes with such a check.
    Unmarked(Vec<NodeName>),
}

/// A partition whose external checks are run by agents.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct CheckedPartition {
    /// Partition name.
    pub partition: Str,
    /// Checkers, sorted by name.
    pub checkers: Vec<Checker>,
    /// Whether the partition has a non-critical external check, but no agent left to run it.
    pub has_stale_results: bool,
}

/// An agent that runs external checks.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Checker {
    /// The checker's node name.
    pub name: Str,
    /// The Raft index of the agent's last report.
    pub heartbeat: u64,
    /// The number of assigned checks.
    pub checks: u64,
}
