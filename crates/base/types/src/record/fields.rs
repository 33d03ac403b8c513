//! Field types that several kinds of record share.

use crate::names::Str;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// String map with stable order.
pub type Map = BTreeMap<Str, Str>;

/// Raft log indexes of a row's creation and last change.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RaftIndex {
    /// Index of the entry that created the row.
    pub create: u64,
    /// Index of the entry that last changed the row.
    pub modify: u64,
}

/// Region and zone of a node or service.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Locality {
    /// Cloud region.
    pub region: Str,
    /// Zone within the region.
    pub zone: Str,
}
