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

/// Selects either a single KV key or all keys with a prefix.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct KeyRange {
    /// Partition and namespace.
    pub tenancy: Tenancy,
    /// The key or prefix.
    pub key: Str,
    /// Whether `key` is a prefix.
    pub recurse: bool,
}

impl KeyRange {
    /// Whether `key`, taken to be in the same namespace, is in the range.
    pub fn contains(&self, key: &str) -> bool {
        if self.recurse { key.starts_with(self.key.as_str()) } else { key == self.key }
    }
}
