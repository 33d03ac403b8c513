//! Checks the KV history of the register key.

use super::Application;
use crate::{
    check::{Mark, REGISTER},
    host::PRIMARY,
};
use praetor::Agent;
use rand::{RngExt, seq::IteratorRandom};
use rpc::Reader as _;
use types::{
    Tenancy,
    command::Command,
    kv_history::{HistoryCommand, HistoryQuery, HistoryRows, Retention},
    query::{Query, QueryResult},
    record::KeyRange,
};

impl Application {
    /// Checks that a previously read version is either unchanged or pruned.
    pub(super) async fn use_history(&mut self, agent: &Agent) {
        let Some(version) = self.versions.iter().rev().take(8).choose(&mut self.rng) else { return };
        let (tenancy, at, journal) = (Tenancy::default(), version.index.modify, &self.world.journal);
        let query =
            Query::KvHistory(HistoryQuery::Entry { tenancy: tenancy.clone(), key: REGISTER.into(), at });
        let response = agent.service().query(query, self.options(PRIMARY)).await;
        let Ok(QueryResult::KvHistory(rows)) = response.map(|response| response.result) else { return };
        let command = match rows {
            HistoryRows::Disabled => {
                let retention =
                    Retention { versions: self.rng.random_range(5..60), age_ms: 8000, bytes: 20_000 };
                HistoryCommand::Enable { tenancy, prefix: REGISTER.into(), retention }
            }
            HistoryRows::Forgotten => return journal.mark(Mark::VersionForgotten),
            HistoryRows::Entry(Some(entry)) if entry == *version => {
                journal.mark(Mark::VersionVerified);
                HistoryCommand::Purge {
                    keys: KeyRange { tenancy, key: REGISTER.into(), recurse: false },
                    through: at,
                }
            }
            other => return journal.fail(format!("the history has {other:?} instead of {version:?}")),
        };
        let _ = self.submit(agent, Command::KvHistory(Box::new(command))).await;
    }
}
