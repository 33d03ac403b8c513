//! Autopilot's settings.

use crate::{
    changes::ChangeSet,
    snapshot::{Parts, Record},
    topic::TableTopic,
};
use serde::{Deserialize, Serialize};
use types::{
    command::{AutopilotConfig, CommandResponse},
    query::QueryResult,
    record::RaftIndex,
};

/// The autopilot configuration. Its indexes are zero until the defaults are overwritten.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Autopilot {
    pub config: AutopilotConfig,
    pub index: RaftIndex,
}

impl Autopilot {
    /// Stores settings, see [`types::command::Command::AutopilotSet`].
    pub fn set(
        &mut self,
        index: u64,
        config: &AutopilotConfig,
        cas: Option<u64>,
        changes: &mut ChangeSet,
    ) -> CommandResponse {
        let old = self.index;
        if cas.is_some_and(|cas| cas != old.modify) {
            return CommandResponse::Bool(false);
        }
        self.config = config.clone();
        self.index = RaftIndex { create: if old.create == 0 { index } else { old.create }, modify: index };
        changes.touch(TableTopic::Autopilot);
        if cas.is_some() { CommandResponse::Bool(true) } else { CommandResponse::Ok }
    }

    /// Answers [`types::query::Query::Autopilot`].
    pub fn read(&self) -> (QueryResult, u64) {
        (QueryResult::Autopilot(self.config.clone(), self.index), self.index.modify)
    }
    /// Adds the configuration to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        parts.head(Record::Autopilot(self.clone()));
    }
}
