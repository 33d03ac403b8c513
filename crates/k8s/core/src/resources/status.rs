//! The `Synced` condition of a resource.

use super::{Resource, items};
use serde_json::{Value, json};

/// The longest message, in bytes.
const MESSAGE_MAX: usize = 8192;

/// Why a resource is not in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The spec cannot be translated.
    Invalid,
    /// An older resource stands for the same thing.
    Duplicate,
    /// The servers refused a request or did not answer.
    Consul,
    /// Somebody else wrote a different entry.
    ExternallyManaged,
    /// The entry to adopt is different.
    MigrationFailed,
}

impl Reason {
    /// Its name in the condition.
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
    /// Consul already matches it. The message may be empty.
    Unchanged(String),
    /// Consul does not match it.
    Failed(Reason, String),
}

impl Resource {
    fn condition(&self) -> &Value {
        items(&self.status["conditions"]).find(|c| c["type"] == "Synced").unwrap_or(&Value::Null)
    }

    /// Whether the status says that the current spec is in effect.
    pub fn synced(&self) -> bool {
        self.condition()["status"] == "True" && self.condition()["observedGeneration"] == self.generation
    }

    /// The fields to merge into the status, or `None` if it already reports this outcome.
    pub fn status_change(&self, outcome: &Outcome, unix_ms: u64) -> Option<Value> {
        let now = api::time::rfc3339(i64::try_from(unix_ms - unix_ms % 1000).unwrap_or_default());
        let (status, reason, message) = match outcome {
            Outcome::Written => ("True", "Synced", ""),
            Outcome::Unchanged(message) => ("True", "Synced", message.as_str()),
            Outcome::Failed(reason, message) => ("False", reason.as_str(), message.as_str()),
        };
        let old = self.condition();
        let since = old["lastTransitionTime"].as_str().filter(|_| old["status"] == status);
        let condition = json!({
            "type": "Synced",
            "status": status,
            "reason": reason,
            "message": message[..message.floor_char_boundary(MESSAGE_MAX)],
            "observedGeneration": self.generation,
            "lastTransitionTime": since.unwrap_or(&now),
        });
        if condition == *old && *outcome != Outcome::Written {
            return None;
        }
        let mut change = json!({ "conditions": [condition] });
        if status == "True" {
            change["lastSyncedTime"] = json!(now);
        }
        Some(change)
    }
}
