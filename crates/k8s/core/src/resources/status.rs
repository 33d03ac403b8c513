//! The status of a resource, and its `Synced` condition.

use super::{Resource, external::Instance};
use crate::consul::nullable;
use serde::{Deserialize, Serialize};

const SYNCED: &str = "Synced";
/// The maximum message length in bytes.
const MESSAGE_MAX: usize = 8192;

/// The `status` of a custom resource of any kind. Unset fields are omitted, so it also serves as a merge patch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    #[serde(deserialize_with = "nullable", skip_serializing_if = "Vec::is_empty")]
    pub(super) conditions: Vec<Condition>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_synced_time: Option<String>,
    /// The catalog instance that a `Registration` resource has registered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub registered: Option<Instance>,
    /// Where the last peering token was stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<RecordedSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) latest_peering_version: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token_digest: Option<String>,
    /// The state of the peering.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
}

impl Status {
    pub(crate) fn synced(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.kind == SYNCED)
    }
}

/// A reference to a peering token's Secret, as recorded in a status. Missing and unknown fields are tolerated, unlike in a spec.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedSecret {
    /// The Secret's name.
    pub name: String,
    pub(super) key: String,
    pub(super) backend: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    pub(crate) reason: String,
    pub(crate) message: String,
    pub(crate) observed_generation: Option<i64>,
    last_transition_time: Option<String>,
}

impl Condition {
    pub(crate) fn is_true(&self) -> bool {
        self.status == "True"
    }
}

/// Why a custom resource failed to sync to Consul.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The spec cannot be translated.
    Invalid,
    /// An older resource has the same target.
    Duplicate,
    /// The servers rejected a request or did not respond.
    Consul,
    /// Another writer owns the entry, and its content differs.
    ExternallyManaged,
    /// The resource asks to adopt an existing config entry, but that entry differs from the resource.
    MigrationFailed,
}

impl Reason {
    /// Returns the condition's `reason` string.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Invalid => "InvalidSpecError",
            Self::Duplicate => "DuplicateResourceError",
            Self::Consul => "ConsulAgentError",
            Self::ExternallyManaged => "ExternallyManagedConfigError",
            Self::MigrationFailed => "MigrationFailedError",
        }
    }
}

/// The result of a sync.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Consul was changed to match the resource.
    Written,
    /// Consul already matches the resource. The message may be empty.
    Unchanged(String),
    /// Consul does not match the resource.
    Failed(Reason, String),
}

impl Resource {
    /// Whether the status says that the current spec is in effect.
    pub fn synced(&self) -> bool {
        self.status
            .synced()
            .is_some_and(|synced| synced.is_true() && synced.observed_generation == Some(self.generation))
    }

    /// The fields to merge into the status, or `None` if it already reports this outcome.
    pub fn status_change(&self, outcome: &Outcome, unix_ms: u64) -> Option<Status> {
        let now = api::time::rfc3339(i64::try_from(unix_ms - unix_ms % 1000).unwrap_or_default());
        let (status, reason, message) = match outcome {
            Outcome::Written => ("True", "Synced", ""),
            Outcome::Unchanged(message) => ("True", "Synced", message.as_str()),
            Outcome::Failed(reason, message) => ("False", reason.as_str(), message.as_str()),
        };
        let old = self.status.synced();
        let since = old.filter(|old| old.status == status).and_then(|old| old.last_transition_time.as_ref());
        let condition = Condition {
            kind: SYNCED.to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: message[..message.floor_char_boundary(MESSAGE_MAX)].to_owned(),
            observed_generation: Some(self.generation),
            last_transition_time: Some(since.unwrap_or(&now).clone()),
        };
        if Some(&condition) == old && *outcome != Outcome::Written {
            return None;
        }
        let last_synced_time = condition.is_true().then_some(now);
        Some(Status { conditions: vec![condition], last_synced_time, ..Status::default() })
    }
}
