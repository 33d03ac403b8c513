//! Entries of the key-value store.

use super::RaftIndex;
use crate::names::{Str, Tenancy};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A key and its value.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KvEntry {
    /// The key.
    pub key: Str,
    /// Opaque user-defined flags.
    pub flags: u64,
    /// The value.
    pub value: Bytes,
    /// Session that holds the lock.
    pub session: Option<Str>,
    /// Number of times the lock was acquired.
    pub lock_index: u64,
    /// Partition and namespace.
    pub tenancy: Tenancy,
    /// Raft indexes.
    pub index: RaftIndex,
}
