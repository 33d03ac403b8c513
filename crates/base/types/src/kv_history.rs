//! KV history: earlier versions of the keys under chosen prefixes.

use crate::{
    Str, Tenancy,
    record::{KeyRange, KvEntry},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The format version that this module's types require.
pub const FORMAT: u8 = 5;

const VERSIONS_MAX: u64 = 10_000;
const BYTES_MAX: u64 = 1 << 30;
const BYTES_MIN: u64 = 1 << 10;
const AGE_MS_MIN: u64 = 1000;
const AGE_MS_MAX: u64 = 87_600 * 3_600_000;

/// Retention limits of a prefix's history. The oldest versions are removed first.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retention {
    /// Maximum number of earlier versions per key.
    pub versions: u64,
    /// How long a version is kept after it was replaced, in milliseconds.
    pub age_ms: u64,
    /// Maximum total size of the earlier versions under the prefix.
    pub bytes: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { versions: 10, age_ms: 30 * 24 * 3_600_000, bytes: 16 << 20 }
    }
}

/// The field of a [`Retention`] that is out of range.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe them")]
pub enum RetentionError {
    #[error("MaxVersions must be between 1 and {VERSIONS_MAX}")]
    Versions,
    #[error("MaxAge must be between 1s and 87600h")]
    Age,
    #[error("MaxBytes must be between {BYTES_MIN} and {BYTES_MAX}")]
    Bytes,
}

impl Retention {
    /// Checks that each retention setting is within its allowed range.
    ///
    /// # Errors
    /// The first field that is out of range.
    pub fn validate(&self) -> Result<(), RetentionError> {
        if !(1..=VERSIONS_MAX).contains(&self.versions) {
            Err(RetentionError::Versions)
        } else if !(AGE_MS_MIN..=AGE_MS_MAX).contains(&self.age_ms) {
            Err(RetentionError::Age)
        } else if !(BYTES_MIN..=BYTES_MAX).contains(&self.bytes) {
            Err(RetentionError::Bytes)
        } else {
            Ok(())
        }
    }
}

/// When a version was written, and by whom.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// The time of the write in Unix milliseconds; 0 if unknown.
    pub time_ms: u64,
    /// Accessor ID of the writer's token. Empty without ACLs and for the servers' own writes.
    pub accessor: Str,
}

/// A Raft command that configures or prunes the KV history.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum HistoryCommand {
    /// Starts to keep the history of a prefix, or changes its retention.
    Enable {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// The prefix, which must not overlap another prefix with history.
        prefix: Str,
        /// Retention limits.
        retention: Retention,
    },
    /// Discards the history of a prefix.
    Disable {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// The prefix.
        prefix: Str,
    },
    /// Removes earlier versions. Returns their count as `Number`.
    Purge {
        /// The keys to purge.
        keys: KeyRange,
        /// Versions up to and including this Raft index are removed.
        through: u64,
    },
    /// Removes the versions that are too old.
    Expire {
        /// The leader's wall time.
        now_ms: u64,
    },
}

/// A query of the KV history. It never blocks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub enum HistoryQuery {
    /// The prefixes with history in one namespace, or in all namespaces if `None`.
    Prefixes(Option<Tenancy>),
    /// The versions of one key, or of all changed keys under a prefix.
    Versions(KeyRange),
    /// A key as it was at an index.
    Entry {
        /// Partition and namespace.
        tenancy: Tenancy,
        /// The key.
        key: Str,
        /// The Raft index at which to read the key.
        at: u64,
    },
}

/// The result of a [`HistoryQuery`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum HistoryRows {
    /// Sorted by namespace and prefix.
    Prefixes(Vec<HistoryPrefix>),
    /// Sorted by key, then newest first.
    Versions(Vec<Version>),
    /// The KV entry at the requested index; `None` if the key did not exist then.
    Entry(Option<Arc<KvEntry>>),
    /// No history is kept for these keys.
    Disabled,
    /// The history does not reach back to the requested index.
    Forgotten,
}

/// A prefix with a history.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct HistoryPrefix {
    /// Partition and namespace.
    pub tenancy: Tenancy,
    /// The prefix.
    pub prefix: Str,
    /// Retention limits.
    pub retention: Retention,
    /// The number of recorded writes.
    pub changes: u64,
    /// Bytes counted against [`Retention::bytes`].
    pub bytes: u64,
    /// When the oldest record expires, in Unix milliseconds.
    pub next_expiry_ms: Option<u64>,
}

/// One version of a key, without its value.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Version {
    /// The key.
    pub key: Str,
    /// The index of the write.
    pub index: u64,
    /// When this version was written, and by whom.
    pub stamp: Stamp,
    /// The length of the value; `None` for a deletion.
    pub size: Option<u64>,
}
