//! KV history: combines the past versions recorded for each prefix with the current entries of the KV table.

use crate::{
    changes::{ApplyCtx, ChangeSet},
    store::{Store, history::History},
};
use std::{collections::BTreeSet, sync::Arc};
use types::{
    Str, Tenancy,
    command::{Command, CommandResponse},
    kv_history::{HistoryCommand, HistoryQuery, HistoryRows, Stamp},
    record::{KeyRange, KvEntry},
};

impl Store {
    /// Whether KV history records the author of `command`, in which case the leader wraps it in [`Command::Stamped`].
    pub fn records_writer_of(&self, command: &Command) -> bool {
        if self.histories.0.is_empty() {
            return false;
        }
        if let Command::SessionDestroy { tenancy, .. } = command {
            return self.histories.of(Some(tenancy)).next().is_some();
        }
        // The history also needs a timestamp for commands that change keys indirectly: TTL expiry, session invalidation and replication.
        let is_indirect = matches!(
            command.unwrapped(),
            Command::ExpireKeys { .. }
                | Command::KvReplica(_)
                | Command::Register(_)
                | Command::Deregister(_)
                | Command::External(_)
                | Command::Batch(_)
                | Command::Txn { .. }
        );
        is_indirect
            || command.key_writes().iter().any(|keys| self.histories.overlapping(keys).next().is_some())
    }

    fn entry(&self, tenancy: &Tenancy, key: &str) -> Option<&Arc<KvEntry>> {
        self.kv_table(tenancy)?.get(key)
    }

    pub(crate) fn history_of(&mut self, tenancy: &Tenancy, key: &Str) -> Option<&mut History> {
        let prefix = self.histories.covering(tenancy, key)?.0.clone();
        self.histories.0.get_mut(&prefix).map(Arc::make_mut)
    }

    /// Records the keys that one log entry changed. That entry's changes start at position `first` in `changes`.
    pub(crate) fn record_history(
        &mut self,
        ctx: &ApplyCtx,
        stamp: Option<&Stamp>,
        changes: &ChangeSet,
        first: usize,
    ) {
        if self.histories.0.is_empty() {
            return;
        }
        let by_servers = Stamp { time_ms: ctx.proposed_at_ms, accessor: Str::default() };
        // Record each key once, because intermediate versions within a transaction are never visible.
        let mut seen = BTreeSet::new();
        for ((tenancy, key), before) in changes.replaced_entries(first).filter(|(name, _)| seen.insert(*name))
        {
            if (before.is_some() || self.entry(tenancy, key).is_some())
                && let Some(history) = self.history_of(tenancy, key)
            {
                history.record(key, ctx.index, stamp.unwrap_or(&by_servers), before.as_ref());
            }
        }
    }

    pub(crate) fn admit_history(&self, command: &HistoryCommand) -> Result<(), Str> {
        let missing = |name: &Str| Err(format!("no history is kept for {name:?}").into());
        match command {
            HistoryCommand::Enable { tenancy, prefix, retention } => {
                retention.validate().map_err(|e| e.to_string())?;
                self.histories.admit(tenancy, prefix)
            }
            HistoryCommand::Disable { tenancy, prefix }
                if !self.histories.0.contains_key(&(tenancy.clone(), prefix.clone())) =>
            {
                missing(prefix)
            }
            HistoryCommand::Purge { keys, .. } if self.histories.overlapping(keys).next().is_none() => {
                missing(&keys.key)
            }
            HistoryCommand::Disable { .. } | HistoryCommand::Purge { .. } | HistoryCommand::Expire { .. } => {
                Ok(())
            }
        }
    }

    pub(crate) fn apply_history(&mut self, index: u64, command: &HistoryCommand) -> CommandResponse {
        match command {
            HistoryCommand::Enable { tenancy, prefix, retention } => {
                if let Err(why) =
                    self.owner_exists(tenancy).and_then(|()| self.histories.check_disjoint(tenancy, prefix))
                {
                    return CommandResponse::Refused(why);
                }
                let history = self.histories.0.entry((tenancy.clone(), prefix.clone()));
                Arc::make_mut(history.or_insert_with(|| Arc::new(History::new(*retention, index))))
                    .set_retention(*retention);
            }
            HistoryCommand::Disable { tenancy, prefix } => {
                self.histories.0.remove(&(tenancy.clone(), prefix.clone()));
            }
            HistoryCommand::Purge { keys, through } => {
                return CommandResponse::Number(self.purge_history(keys, *through));
            }
            HistoryCommand::Expire { now_ms } => {
                for (tenancy, prefix) in self.histories.0.clone().keys() {
                    if let Some(history) = self.history_of(tenancy, prefix) {
                        history.expire(*now_ms);
                    }
                }
            }
        }
        CommandResponse::Ok
    }

    fn purge_history(&mut self, range: &KeyRange, through: u64) -> u64 {
        let keys: Vec<Str> =
            self.histories.overlapping(range).flat_map(|(_, history)| history.keys(range)).cloned().collect();
        let purge = |key: &Str| {
            let exists = self.entry(&range.tenancy, key).is_some();
            self.history_of(&range.tenancy, key).map_or(0, |history| history.purge(key, through, exists))
        };
        keys.iter().map(purge).sum()
    }

    pub(crate) fn read_history(&self, query: &HistoryQuery) -> HistoryRows {
        match query {
            HistoryQuery::Prefixes(tenancy) => HistoryRows::Prefixes(
                self.histories
                    .of(tenancy.as_ref())
                    .map(|(prefix, history)| history.summary(prefix))
                    .collect(),
            ),
            HistoryQuery::Versions(range) if self.histories.overlapping(range).next().is_none() => {
                HistoryRows::Disabled
            }
            HistoryQuery::Versions(range) => {
                let mut versions = Vec::new();
                for (_, history) in self.histories.overlapping(range) {
                    let keys = if range.recurse { history.keys(range).collect() } else { vec![&range.key] };
                    versions.extend(
                        keys.into_iter()
                            .flat_map(|key| history.versions(key, self.entry(&range.tenancy, key))),
                    );
                }
                HistoryRows::Versions(versions)
            }
            HistoryQuery::Entry { tenancy, key, at } => match self.histories.covering(tenancy, key) {
                Some((_, history)) => history.entry_at(key, self.entry(tenancy, key), *at),
                None => HistoryRows::Disabled,
            },
        }
    }
}
