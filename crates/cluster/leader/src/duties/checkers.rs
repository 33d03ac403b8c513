//! Removes unresponsive checkers (agents that run the checks of external nodes). Marks those checks critical once no checker remains.

use super::{Duties, Halt};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use types::{
    Str,
    command::Command,
    external::{CheckedPartition, ExternalCommand, ExternalOp, ExternalQuery, ExternalRows},
    query::{Query, QueryResult},
};

pub(crate) const CHECKERS_INTERVAL: Duration = Duration::from_secs(1);
/// A checker is removed after this long without a report, which is four heartbeat intervals.
const CHECKER_TIMEOUT: Duration = Duration::from_secs(12);
/// How long after the last checker's removal the checks turn critical. The delay gives a sole checker time to restart.
const UNCHECKED_TIMEOUT: Duration = Duration::from_secs(18);

/// How often the leader warns of checks that nobody runs.
const SURVEY_INTERVAL: Duration = Duration::from_secs(300);

/// A partition's name, with the name and heartbeat index of one agent that runs its external checks, or `None` if no agent does.
type Observation = (Str, Option<(Str, u64)>);

/// Measures how long each external check agent has been silent, and how long each partition has had no such agent. It stores when this
/// leader first saw the current heartbeat or the absence.
#[derive(Default)]
pub(crate) struct Silence {
    since: BTreeMap<Observation, Instant>,
    /// When the leader last looked for checks that nobody runs.
    surveyed: Option<Instant>,
}

impl Silence {
    fn due(&mut self, partitions: Vec<CheckedPartition>, now: Instant) -> Vec<ExternalCommand> {
        let earlier = std::mem::take(&mut self.since);
        let mut age = |seen: Observation| {
            let since = earlier.get(&seen).copied().unwrap_or(now);
            self.since.insert(seen, since);
            now - since
        };
        let mut due = Vec::new();
        for CheckedPartition { partition, checkers, has_stale_results } in partitions {
            let command = |op| ExternalCommand { partition: partition.clone(), op };
            if checkers.is_empty() && age((partition.clone(), None)) >= UNCHECKED_TIMEOUT && has_stale_results
            {
                due.push(command(ExternalOp::FailUnchecked));
            }
            for checker in checkers {
                if age((partition.clone(), Some((checker.name.clone(), checker.heartbeat))))
                    >= CHECKER_TIMEOUT
                {
                    due.push(command(ExternalOp::Expire {
                        checker: checker.name,
                        heartbeat: checker.heartbeat,
                    }));
                }
            }
        }
        due
    }
}

impl<R> Duties<'_, R> {
    pub(crate) async fn expire_checkers(&mut self, silence: &mut Silence) -> Result<(), Halt> {
        let query = Query::External(ExternalQuery::Partitions { count_checks: false });
        let QueryResult::External(ExternalRows::Partitions(partitions)) = self.read(query).await? else {
            return Ok(());
        };
        if silence.surveyed.is_none_or(|at| at.elapsed() >= SURVEY_INTERVAL) {
            silence.surveyed = Some(Instant::now());
            for CheckedPartition { partition, .. } in &partitions {
                self.warn_of_unmarked(partition).await?;
            }
        }
        for command in silence.due(partitions, Instant::now()) {
            let partition = &command.partition;
            if let ExternalOp::Expire { checker, .. } = &command.op {
                tracing::warn!(%partition, %checker, "an agent has stopped running external checks");
            } else {
                tracing::error!(%partition, "no agent runs external checks, marking them critical");
            }
            self.write(Command::External(Box::new(command))).await?;
        }
        Ok(())
    }

    async fn warn_of_unmarked(&mut self, partition: &Str) -> Result<(), Halt> {
        let query = Query::External(ExternalQuery::Unmarked { partition: partition.clone() });
        if let QueryResult::External(ExternalRows::Unmarked(nodes)) = self.read(query).await?
            && let Some(node) = nodes.first()
        {
            tracing::warn!(%partition, %node, "nobody runs the checks of a node without external-node=true; see `praetor operator external-checks`");
        }
        Ok(())
    }
}
