//! The mesh gateways of every datacenter.

use crate::{
    changes::ChangeSet,
    snapshot::{Parts, Record},
    topic::TableTopic,
};
use imbl::OrdMap;
use std::sync::Arc;
use types::{
    DatacenterName, Str,
    query::QueryResult,
    record::{FederationState, RaftIndex},
};

/// The federation state of each datacenter, keyed by lower-cased datacenter name.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct FederationTable {
    rows: OrdMap<Str, Arc<FederationState>>,
    /// Index of the last change.
    pub index: u64,
    /// Index of the last removal.
    pub extinct: u64,
}

impl FederationTable {
    /// Answers [`types::query::Query::FederationStates`].
    pub fn read_all(&self) -> (QueryResult, u64) {
        (QueryResult::FederationStates(self.rows.values().cloned().collect()), self.index)
    }
    /// Answers [`types::query::Query::FederationState`].
    pub fn read_one(&self, datacenter: &DatacenterName) -> (QueryResult, u64) {
        let found = self.rows.get(&datacenter.folded()).cloned();
        let index = found.as_ref().map_or(self.extinct, |f| f.index.modify);
        (QueryResult::FederationState(found), index)
    }

    pub fn set(&mut self, index: u64, state: &FederationState, changes: &mut ChangeSet) {
        let mut row = state.clone();
        let key = row.key();
        row.index =
            RaftIndex { create: self.rows.get(&key).map_or(index, |r| r.index.create), modify: index };
        if row.primary_modify_index == 0 {
            row.primary_modify_index = index;
        }
        self.rows.insert(key, Arc::new(row));
        self.index = index;
        changes.touch(TableTopic::FederationStates);
    }

    pub fn delete(&mut self, index: u64, datacenter: &DatacenterName, changes: &mut ChangeSet) {
        if self.rows.remove(&datacenter.folded()).is_some() {
            (self.index, self.extinct) = (index, index);
            changes.touch(TableTopic::FederationStates);
        }
    }

    /// Applies federation states replicated from the primary datacenter.
    pub fn replicate(
        &mut self,
        index: u64,
        set: &[FederationState],
        delete: &[DatacenterName],
        changes: &mut ChangeSet,
    ) {
        set.iter().for_each(|state| self.set(index, state, changes));
        delete.iter().for_each(|datacenter| self.delete(index, datacenter, changes));
    }

    /// Adds the table's records to a snapshot.
    pub fn save(&self, parts: &mut Parts) {
        if self.index == 0 {
            return;
        }
        parts.head(Record::FederationTable { index: self.index, extinct: self.extinct });
        self.rows.values().for_each(|row| parts.head(Record::FederationState(row.clone())));
    }
    /// Inserts a row from a snapshot, without notifying watchers.
    pub fn restore(&mut self, row: Arc<FederationState>) {
        self.rows.insert(row.key(), row);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_keep_their_creation_and_the_primarys_index() {
        let (mut table, mut changes) = (FederationTable::default(), ChangeSet::new());
        let mut state = FederationState { datacenter: "DC2".into(), ..FederationState::default() };
        table.set(5, &state, &mut changes);
        assert!(changes.touches(&TableTopic::FederationStates.into()));
        let row = table.rows.get("dc2").unwrap();
        assert_eq!((row.index.create, row.index.modify, row.primary_modify_index), (5, 5, 5));
        state.primary_modify_index = 77;
        table.set(9, &state, &mut changes);
        let row = table.rows.get("dc2").unwrap();
        assert_eq!((row.index.create, row.index.modify, row.primary_modify_index), (5, 9, 77));
        changes.clear();
        table.delete(11, &"dc3".into(), &mut changes);
        assert!(changes.is_empty() && table.index == 9, "nothing was removed");
        table.delete(12, &"dc2".into(), &mut changes);
        assert!(changes.touches(&TableTopic::FederationStates.into()) && table.extinct == 12);
    }
}
