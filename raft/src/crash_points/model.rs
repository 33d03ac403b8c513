//! A model of the expected disk state.

use crate::type_config::{Entry, LogId, SnapshotMeta, StoredMembership, Vote};
use catalog::{Store, snapshot::Writer};
use std::{collections::BTreeMap, fmt};

/// The whole state as bytes.
pub fn bytes_of(store: &Store) -> Vec<u8> {
    Writer::new(store.clone()).flatten().collect()
}

/// The acknowledged, durable state.
#[derive(Clone, Default, PartialEq)]
pub struct DiskState {
    pub vote: Option<Vote>,
    pub purged: Option<LogId>,
    pub log: BTreeMap<u64, Entry>,
    pub snapshot: Option<(SnapshotMeta, Vec<u8>)>,
}

impl fmt::Debug for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let positions: Vec<_> =
            self.log.values().map(|e| (e.log_id.leader_id.term, e.log_id.index)).collect();
        let snapshot = self.snapshot.as_ref().map(|(meta, bytes)| (meta.last_log_id, bytes.len()));
        write!(
            f,
            "vote {:?}, purged {:?}, entries {positions:?}, snapshot {snapshot:?}",
            self.vote, self.purged
        )
    }
}

impl DiskState {
    pub fn last(&self) -> Option<LogId> {
        self.log.values().next_back().map(|e| e.log_id).or(self.purged)
    }
    pub fn snapshot_id(&self) -> Option<LogId> {
        self.snapshot.as_ref().and_then(|(meta, _)| meta.last_log_id)
    }
    /// The state after startup. Startup drops entries that conflict with the snapshot, and the whole log if it ends before the snapshot.
    fn started(mut self) -> Self {
        let Some(snapshot_end) = self.snapshot_id() else { return self };
        if self.log.get(&snapshot_end.index).is_some_and(|e| e.log_id != snapshot_end) {
            self.log.retain(|index, _| *index < snapshot_end.index);
        }
        if self.last().is_none_or(|last| last.index < snapshot_end.index) {
            self.log.clear();
            self.purged = Some(snapshot_end);
        }
        self
    }
}

/// A reference server whose operations are atomic and never fail.
#[derive(Clone, Default)]
pub struct Model {
    pub disk_state: DiskState,
    pub committed: Option<LogId>,
    /// The state and membership at `committed`.
    pub store: Store,
    pub members: StoredMembership,
    /// The serialized state at each commit index reached so far.
    pub states: BTreeMap<u64, Vec<u8>>,
}

impl Model {
    /// Checks that `store` equals the model's state at `applied`.
    pub fn check_state(&self, applied: Option<&LogId>, store: &Store) -> Result<(), String> {
        let Some(applied) = applied else { return Ok(()) };
        // If the model has no state for this index, skip the comparison. It happens later, once the remaining entries are applied.
        match self.states.get(&applied.index) {
            Some(expected) if *expected != bytes_of(store) => Err(format!("another state at {applied:?}")),
            None if self.committed.as_ref() == Some(applied) => Err(format!("no state at {applied:?}")),
            _ => Ok(()),
        }
    }
}

/// Returns whichever of `before` and `after` matches the disk state `found`.
pub fn resolve(found: &DiskState, before: &Model, after: &Model) -> Result<Model, String> {
    for model in [after, before] {
        let expected = model.disk_state.clone().started();
        if expected == *found {
            return Ok(Model { disk_state: expected, ..model.clone() });
        }
    }
    Err(format!("found   {found:?}\n  before {:?}\n  after  {:?}", before.disk_state, after.disk_state))
}
