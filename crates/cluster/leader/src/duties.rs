//! State that the leader's duties share during one term, and their access to the replicated state.
//!
//! Each submodule implements one duty; `run.rs` schedules them.

pub(crate) mod autopilot;
pub(crate) mod checkers;
mod establish;
pub(crate) mod history;
mod isolation;
mod reconcile;
pub(crate) mod tokens;
pub(crate) mod tombstones;

use crate::{
    awaited::Awaited,
    config::LeaderConfig,
    deletion_clock::DeletionClock,
    doubts::Doubts,
    isolation::Isolation,
    members::{Members, ReachesGossip},
    membership::{Membership, ServerId},
    orphans::Orphans,
    stability::Memory,
};
use rpc::{Reader, Readiness, Writer};
use runtime::WallClock;
use std::collections::{BTreeMap, BTreeSet};
use telemetry::Counter;
use tokio::time::Instant;
use types::{
    NodeName, RequestError, Tenancy,
    command::{Command, CommandResponse},
    query::{Consistency, NodeState, Query, QueryOptions, QueryResult},
};

/// Maximum number of writes in one log entry.
pub(crate) const BATCH_MAX: usize = 64;

/// Why one of the leader's background tasks stopped early.
pub(crate) enum Halt {
    /// Leadership was lost: wait for the next term.
    Lost,
    /// A request failed and can be retried.
    Retry(RequestError),
}

impl From<RequestError> for Halt {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::NotLeader | RequestError::ShuttingDown => Self::Lost,
            other => Self::Retry(other),
        }
    }
}

/// The dependencies and state that the leader's background tasks share during one Raft term.
pub(crate) struct Duties<'a, R> {
    pub config: &'a LeaderConfig,
    pub submit: &'a dyn Writer,
    pub query: &'a dyn Reader,
    pub members: &'a dyn Members,
    pub reaches_gossip: &'a ReachesGossip,
    pub isolation: &'a mut Isolation,
    pub isolations: &'a Counter,
    pub doubts: Doubts,
    pub membership: &'a dyn Membership,
    pub clock: &'a dyn WallClock,
    pub deletion_clock: &'a mut DeletionClock,
    pub rng: &'a mut R,
    pub memory: &'a Memory,
    pub readiness: &'a Readiness,
    /// Misconfigurations that were already logged.
    pub mistakes: BTreeSet<String>,
    /// Why the last autopilot pass could not add each server. Kept so that each reason is logged only once.
    pub not_added: BTreeMap<ServerId, String>,
    /// Whether the last autopilot pass left a vacancy that a new server is about to fill.
    pub awaits_voter: bool,
    /// Catalog nodes that have a `serfHealth` check but no gossip member.
    pub orphans: Orphans,
    pub awaited: &'a Awaited,
    /// Nodes whose last write was refused, as by a disk that hung for a moment, or whose failure is in doubt.
    pub refused: reconcile::Nodes,
    pub index_ages: &'a tombstones::IndexAges,
    pub started: Instant,
    /// The same moment in Unix milliseconds.
    pub started_ms: u64,
    /// Whether ACLs were initialized in this term, or are disabled.
    pub acls_initialized: bool,
}

impl<R> Duties<'_, R> {
    async fn write(&self, command: Command) -> Result<(u64, CommandResponse), Halt> {
        Ok(self.submit.submit(None, &self.config.token, command).await?)
    }

    /// Reads the local state. The barrier write in [`Self::establish`] ensures that it includes all writes of earlier terms.
    async fn read(&self, query: Query) -> Result<QueryResult, Halt> {
        let options = QueryOptions {
            consistency: Consistency::Stale,
            token: self.config.token.clone(),
            ..QueryOptions::default()
        };
        let answer = match self.query.query_now(&query, &options) {
            Some(answer) => answer,
            None => self.query.query(query, options).await,
        };
        Ok(answer?.result)
    }

    async fn node_state(&self, owner: &Tenancy, node: &str) -> Result<NodeState, Halt> {
        let query = Query::NodeState { tenancy: owner.clone(), node: NodeName::new(node) };
        match self.read(query).await? {
            QueryResult::NodeState(rows) => Ok(rows),
            _ => Err(Halt::Retry(RequestError::Malformed("node state expected".into()))),
        }
    }
}
