//! The predicted effects of config entry changes, as the API returns them.

use entries::lint::Finding;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// The predicted effects of a set of entry changes.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plan {
    /// The changes, in an order that the servers accept. Rejected changes come last and are excluded from the rest of the plan.
    pub changes: Vec<Change>,
    /// The lint findings that the changes would introduce.
    pub new_problems: Vec<Finding>,
    /// The lint findings that the changes would resolve.
    pub resolved_problems: Vec<Finding>,
    /// The calls whose outcome would change.
    pub calls: Vec<Call>,
    /// Whether the list of affected service calls was truncated.
    pub truncated: bool,
    /// Whether ACLs hid entries or services.
    #[serde(rename = "FilteredByACLs")]
    pub is_filtered: bool,
}

/// The planned change to one entry.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Change {
    /// The entry's label, as in a [`Finding`].
    pub entry: String,
    /// The entry's position in the request. Deletions are numbered after writes.
    pub position: usize,
    /// The kind of change.
    pub action: Action,
    /// The modify index of the stored entry, or 0 if there is none.
    pub modify_index: u64,
    /// The fields that differ between the stored and the proposed entry.
    pub fields: Vec<FieldChange>,
    /// The error with which the servers would reject the change; empty if they would accept it.
    pub error: String,
    /// Whether the servers accept the change only together with others, because no order of single writes is valid.
    #[serde(default)]
    pub needs_one_write: bool,
    /// Whether the requester may write the entry.
    pub writable: bool,
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names are self-explanatory")]
pub enum Action {
    Create,
    Update,
    Delete,
    None,
}

/// A field that differs between the stored and the proposed config entry.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FieldChange {
    /// The field path, such as `Sources[web].Action`.
    pub path: String,
    /// The old value; `null` for an added field.
    pub before: Json,
    /// The new value; `null` for a removed field.
    pub after: Json,
}

/// A set of requests from one service whose outcome the proposed config entries would change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Call {
    /// The calling service or gateway.
    pub source: String,
    /// The upstream, or `HOST:PORT` of an API gateway.
    pub destination: String,
    /// [`Self::requests`] as text. It is empty if the change affects all requests or applies at the TCP level.
    pub request: String,
    /// The affected requests.
    #[serde(flatten)]
    pub requests: Requests,
    /// The first item of `effects`.
    pub change: Effect,
    /// How the requests' outcome would differ after the change.
    pub effects: BTreeSet<Effect>,
    /// Whether requests that succeed before and after may be denied while only the caller's or only the callee's proxy has the change.
    #[serde(default)]
    pub may_fail_meanwhile: bool,
    /// The outcomes before the change; empty if there is no route.
    pub before: Vec<Outcome>,
    /// The outcomes after the change; empty if there is no route.
    pub after: Vec<Outcome>,
}

/// A set of requests. A path that ends with `*` is a prefix.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Requests {
    /// An exact path, or a prefix followed by `*`.
    pub path: String,
    /// Excluded paths under `path`.
    pub except_paths: Vec<String>,
    /// The HTTP methods; empty for all methods.
    pub methods: Vec<String>,
    /// Excluded methods.
    pub except_methods: Vec<String>,
}

/// How the outcome of a call changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    /// Requests that succeed now would be denied, or have no route.
    Denied,
    /// Requests that are now denied or have no route would succeed after the change.
    Allowed,
    /// Requests would go to different targets, or be split differently.
    Rerouted,
    /// The header, JWT or address conditions for access would change.
    Conditions,
}

/// The outcome for a share of the requests.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Outcome {
    /// The target, with the condition that selects it.
    pub target: String,
    /// Whether the target is only used under a condition, such as a header match or a failover.
    pub alternative: bool,
    /// The percentage of requests.
    pub percent: f64,
    /// Whether the target accepts the requests.
    pub access: Access,
}

/// Whether a target accepts a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// The request is denied.
    Denied,
    /// Access depends on more than the method and path.
    Conditional,
    /// Access depends on a peer, or on an entry that the requester cannot read.
    Unknown,
    /// The request is allowed.
    Allowed,
}
