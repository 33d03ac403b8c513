//! Translates Gateway API resources into config entries, workloads and conditions.
//!
//! [`plan`] compares everything that should exist with a [`Snapshot`] of what does. It keeps no state but the metadata
//! of its entries, so nothing stale survives an outage of the controller, and no finalizers are needed.

mod changes;
mod class;
mod filters;
mod gateway;
mod hostnames;
mod listeners;
mod policies;
mod route_entries;
mod routes;
mod rules;
mod snapshot;
mod sources;
mod status;
#[cfg(test)]
mod tests;
mod workload;

pub use changes::{Change, OWNER_META};
pub use class::{CONTROLLER, Release};
pub use snapshot::{ENTRY_KINDS, EntryKey, Key, Kind, MANAGED_LABEL, Snapshot, Target};

use changes::Desired;
use serde_json::Value;
use status::Statuses;
use std::collections::BTreeSet;

/// What to write.
#[derive(Debug, Default)]
pub struct Plan {
    /// Objects and config entries, in the order in which to write them.
    pub changes: Vec<Change>,
    /// A merge patch for each `status` that is out of date. It describes the snapshot, before the changes.
    pub statuses: Vec<(Key, Value)>,
    /// The kinds whose CRD decides about a change that was left out. Add them to the snapshot and plan again.
    pub unread_crds: BTreeSet<Kind>,
    /// The entries that stay in effect although their objects are missing, because those were deleted with a CRD.
    pub kept: Vec<EntryKey>,
}

/// Plans the writes for a complete snapshot. `now` is the RFC 3339 time for conditions that change.
pub fn plan(release: &Release, snapshot: &Snapshot, now: &str) -> Plan {
    let (mut desired, mut statuses) = (Desired::new(release, snapshot), Statuses::new(now));
    let classes = class::resolve(release, snapshot, &mut statuses);
    let mut gateways = gateway::resolve(release, snapshot, &classes);
    routes::attach(&mut gateways, &classes, &mut desired, &mut statuses);
    for gateway in gateways.values() {
        gateway.build(&mut desired, &mut statuses);
    }
    policies::report(snapshot, &gateways, &mut statuses);
    let mut changes = class::managed_objects(release, snapshot);
    let (stale, kept) = desired.stale_entries();
    let unread_crds = std::mem::take(&mut desired.sources.unread);
    changes.extend(desired.changes(stale));
    Plan { changes, statuses: statuses.patches, unread_crds, kept }
}
