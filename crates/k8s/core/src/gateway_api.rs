//! Translates Gateway API resources into config entries, workloads and conditions.
//!
//! [`plan`] compares the desired state with a [`Snapshot`] of the observed state. The only persistent state is the metadata of the
//! config entries, so nothing stale survives a controller outage, and no finalizers are needed.

mod addresses;
mod backend_tls;
mod backends;
mod certificates;
mod changes;
mod class;
mod decode;
mod endpoints;
mod entry;
mod failing;
mod features;
mod filters;
mod gateway;
mod gateway_entries;
mod grants;
mod hostnames;
mod keys;
mod listener_sets;
mod listeners;
mod manifest;
mod matches;
mod membership;
mod mounts;
mod namespaces;
mod object;
mod order;
mod overtaking;
mod pod;
mod policies;
mod release;
mod route_entries;
mod router;
mod routes;
mod rules;
mod service_routes;
mod snapshot;
mod sources;
mod spec;
mod status;
#[cfg(test)]
mod tests;
mod workload;

pub use changes::Change;
pub use class::CONTROLLER;
pub use decode::DecodeError;
pub use endpoints::{Endpoints, Impact, PodSummary, Slice, WatchedEndpoints};
pub use entry::{decode_entry, encode_entry};
pub use keys::{ENTRY_KINDS, EntryKey, Key, Kind, MANAGED_LABEL, MeshName, Target};
pub use object::Object;
pub use release::{MeshRoutes, OWNER_META, Release, owner};
pub use service_routes::CLUSTER_IP_META;
pub use snapshot::{Instances, Snapshot};

use changes::Desired;
use order::{Order, Port};
use serde_json::Value;
use status::Statuses;
use std::{collections::BTreeSet, net::IpAddr};

/// The writes of one reconciliation.
#[derive(Debug, Default)]
pub struct Plan {
    /// The writes to Kubernetes objects and config entries, in the order in which to apply them.
    pub changes: Vec<Change>,
    /// A merge patch for each outdated `status`. The patches reflect the observed state, before `changes` are applied.
    pub statuses: Vec<(Key, Value)>,
    /// The kinds whose CRD must be read before a change can be planned. The caller adds the CRDs to the snapshot and plans again.
    pub unread_crds: BTreeSet<Kind>,
    /// The entries that are kept because their source objects were deleted together with a CRD.
    pub kept: Vec<EntryKey>,
    /// Service names that the plan assumed to be in the mesh. The caller looks them up, adds the results to the snapshot and plans again.
    pub unread_names: BTreeSet<MeshName>,
    /// Mesh backends that the plan assumed to have instances, each with the address of a ready endpoint. The caller looks them up in the
    /// catalog, adds the results to the snapshot and plans again.
    pub unread_instances: BTreeSet<(MeshName, IpAddr)>,
    /// The Service endpoints that this plan depends on. If there are any, the plan is valid only if the snapshot's `endpoints` field was
    /// set.
    pub watched_endpoints: WatchedEndpoints,
}

/// Plans the writes that reconcile the observed state in `snapshot`. `now` is the RFC 3339 time for conditions that change.
pub fn plan(release: &Release, snapshot: &Snapshot, now: &str) -> Plan {
    let (plan, misordered) = plan_with(release, snapshot, now, BTreeSet::new());
    if misordered.is_empty() { plan } else { plan_with(release, snapshot, now, misordered).0 }
}

/// Builds a plan in which the gateway ports in `ports` order their routes by priority. Also returns any other ports that need priorities.
fn plan_with(
    release: &Release,
    snapshot: &Snapshot,
    now: &str,
    ports: BTreeSet<Port>,
) -> (Plan, BTreeSet<Port>) {
    let order = Order::new(release, snapshot, ports);
    let (mut desired, mut statuses) = (Desired::new(release, snapshot, order), Statuses::new(now));
    let classes = class::resolve(release, snapshot, &mut statuses);
    let mut gateways = gateway::resolve(&classes, &mut desired, &mut statuses);
    routes::attach(&mut gateways, &classes, &mut desired, &mut statuses);
    for gateway in gateways.values() {
        gateway.build(&mut desired, &mut statuses);
    }
    policies::report(snapshot, &gateways, &mut statuses);
    let watched_endpoints = std::mem::take(&mut desired.backends.membership.watched_endpoints);
    let unread_names = std::mem::take(&mut desired.backends.membership.unread);
    let unread_instances = std::mem::take(&mut desired.backends.membership.unread_instances);
    desired.backends.policies.report(&classes, &watched_endpoints, &mut statuses);
    let misordered = desired.order.misordered();
    let mut changes = class::managed_objects(release, snapshot);
    let (stale, kept) = desired.stale_entries();
    let unread_crds = std::mem::take(&mut desired.sources.unread);
    changes.extend(desired.changes(stale));
    (
        Plan {
            changes,
            statuses: statuses.patches,
            unread_crds,
            kept,
            unread_names,
            unread_instances,
            watched_endpoints,
        },
        misordered,
    )
}
