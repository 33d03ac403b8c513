//! Sessions, which hold locks in the key-value store.

use super::RaftIndex;
use crate::{
    codec::extensible,
    names::{NodeName, Str, Tenancy},
};
use serde::{Deserialize, Serialize};

/// What happens to the keys that a session holds when it ends.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SessionBehavior {
    /// The locks are released.
    #[default]
    Release,
    /// The keys are deleted.
    Delete,
}

impl SessionBehavior {
    /// The API value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Delete => "delete",
        }
    }
    /// Parses the API value; `""` is `release`.
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "" | "release" => Some(Self::Release),
            "delete" => Some(Self::Delete),
            _ => None,
        }
    }
}

/// A check of a service that a session depends on.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SessionServiceCheck {
    /// Check id.
    pub id: Str,
    /// Namespace as submitted; `""` means the session's namespace.
    pub namespace: Str,
}

extensible! {
    /// A lock holder. It is invalidated when its node or a check fails, or its TTL expires.
    #[derive(Clone, Default, PartialEq, Eq, Debug)]
    pub struct Session {
        /// The ID, a UUID.
        pub id: Str,
        /// Display name. Checks of type `session` track sessions by this name.
        pub name: Str,
        /// Node that it belongs to.
        pub node: NodeName,
        /// How long the session's keys cannot be locked after it is invalidated, in nanoseconds, as submitted by the client.
        pub lock_delay_ns: u64,
        /// What happens to the locked keys on invalidation.
        pub behavior: SessionBehavior,
        /// TTL as submitted, `""` for none.
        pub ttl: Str,
        /// TTL in nanoseconds; 0 for none.
        pub ttl_ns: u64,
        /// The IDs of the node checks that the session depends on.
        pub node_checks: Vec<Str>,
        /// The service checks that the session depends on. `None` appears as `null` in the API.
        pub service_checks: Option<Vec<SessionServiceCheck>>,
        /// Partition and namespace.
        pub tenancy: Tenancy,
        /// Raft indexes.
        pub index: RaftIndex,
    }
    named by name
}
