//! The replicated state machine: nodes, services, checks, keys, sessions, prepared queries, configuration entries,
//! the authority's roots, autopilot's settings, the gateways of other datacenters and the places of nodes in the network.
//!
//! [`Store`] is one version of the state: a handful of persistent maps, cloned in constant time, so that readers keep a
//! version while [`Store::apply`] builds the next one. Applying is a pure function of the log: this crate has no clock, no
//! randomness, no I/O and no configuration. What a write touched comes back as a [`ChangeSet`] of [`Topic`]s; what a read
//! depends on is told by [`topics_of`], without reading.
//!
//! It refuses to know JSON, tokens, filter expressions, and who is leader.
//!
//! Start with [`Store`]; `directory` says which table has which command, query, topic and record; `store::*` are the tables, each for
//! itself, and everything else stands above them. [`run_query`] reads, [`snapshot`] has streams of the whole state.
//!
//! Three rules hold everywhere:
//! - every row lives under (partition, namespace, peer); names are found by their folded form;
//! - an index never decreases: what is deleted leaves the index of the last disappearance behind;
//! - a hash map is only ever asked for one key: whatever is listed comes from an ordered map.

#![cfg_attr(not(test), warn(clippy::wildcard_enum_match_arm))]

mod admit;
mod applier;
mod apply;
mod catalog;
mod changes;
mod cow;
mod directory;
mod draft;
mod entry_changes;
mod export_resources;
mod external;
mod gateway_vips;
mod kv_history;
mod kv_replica;
mod migration;
mod namespace_defaults;
mod owners;
mod peering;
mod prefix_map;
mod primary;
mod query;
mod restore;
mod revised;
mod scope;
mod sessions;
pub mod snapshot;
mod store;
mod stored;
mod topic;
mod txn;
mod usage;

pub use self::catalog::{check_tenancy, row_tenancy};
pub use admit::prepare;
pub use applier::Applier;
pub use changes::{ApplyCtx, ChangeSet};
pub use directory::topics::{topics_of, wake_topics};
pub use draft::Draft;
pub use export_resources::writes_exports;
pub use migration::{Copied, TakeOverTrial};
pub use query::{
    all_namespaces::spans_namespaces, difference::InstanceChanges, lists_service_names, run_query,
    run_services_filtered, select_instances, sort_near,
};
pub use revised::{RevisedFailures, Revision};
pub use scope::Scope;
pub use store::{
    Store,
    kv::{KeyChanges, cut_key, cut_keys},
};
pub use topic::{AclTopic, CheckState, TableTopic, Topic};
pub use usage::Usage;
