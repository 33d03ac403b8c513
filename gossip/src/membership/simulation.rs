//! Memory sharing that lets one process simulate 10,000 members.

use super::Core;
use crate::{meta::Meta, roster::Roster, wire::WireError};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

/// Decoded member records that simulated members share. It is not bounded.
#[derive(Clone, Default)]
pub struct SharedRecords(Arc<Mutex<ByBytes>>);

type ByBytes = HashMap<Box<[u8]>, Meta, ahash::RandomState>;

impl SharedRecords {
    pub(super) fn decode(&self, record: &[u8]) -> Result<Meta, WireError> {
        let mut records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(meta) = records.get(record) {
            return Ok(meta.clone());
        }
        let meta = Meta::decode(record)?;
        records.insert(record.into(), meta.clone());
        Ok(meta)
    }
}

impl Core {
    /// Saves memory in a simulation: stores member records in the shared `records`, and emits no [`crate::MemberEvent::Join`].
    /// Network traffic is unaffected.
    pub fn share_records(&mut self, records: SharedRecords) {
        self.shared_records = Some(records);
        self.roster.hides_joins = true;
    }

    /// For a simulation: turns `cores` into a pool that has converged, without messages or events. They share the memory of their
    /// member tables.
    pub fn converge(cores: &mut [Self], now: Duration) {
        let mut roster = Roster::default();
        for core in &*cores {
            roster.up(core.id(), now);
            roster.observe_incarnation(&core.id(), core.sink.incarnation);
            roster.learn(core.meta.clone());
        }
        roster.notifications.clear();
        for core in cores {
            core.roster = roster.shared_with(&core.roster);
            core.start_or_stop_probing(now);
        }
    }
}
