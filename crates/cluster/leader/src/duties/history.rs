//! Expiry of the KV history.

use super::{Duties, Halt};
use std::time::Duration;
use types::{
    command::Command,
    kv_history::{HistoryCommand, HistoryQuery, HistoryRows},
    query::{Query, QueryResult},
};

/// Interval between KV history expiry passes. A version may outlive its maximum age by up to this long.
pub(crate) const HISTORY_INTERVAL: Duration = Duration::from_secs(5);

impl<R> Duties<'_, R> {
    /// Removes expired versions from the KV history. Proposes a Raft write only if a version has expired.
    pub(crate) async fn expire_history(&mut self) -> Result<(), Halt> {
        let now_ms = self.deletion_clock.now_ms();
        if let QueryResult::KvHistory(HistoryRows::Prefixes(prefixes)) =
            self.read(Query::KvHistory(HistoryQuery::Prefixes(None))).await?
            && prefixes.iter().filter_map(|prefix| prefix.next_expiry_ms).any(|at| at <= now_ms)
        {
            self.write(Command::KvHistory(Box::new(HistoryCommand::Expire { now_ms }))).await?;
        }
        Ok(())
    }
}
