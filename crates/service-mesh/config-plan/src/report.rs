//! A plan, as the API returns it.

use entries::lint::Finding;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use std::collections::BTreeSet;

/// What a set of entries would change.
#[derive(Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plan {
    /// In an order that the servers accept. Refused ones come last, and the rest of the plan is without them.
    pub changes: Vec<Change>,
    /// The problems that would appear.
    pub new_problems: Vec<Finding>,
    /// The problems that would disappear.
    pub resolved_problems: Vec<Finding>,
    /// The calls with another outcome.
    pub calls: Vec<Call>,
    /// Whether more calls change than are listed.
    pub truncated: bool,
    /// Whether ACLs hid entries or services.
    #[serde(rename = "FilteredByACLs")]
    pub is_filtered: bool,
}

/// What would happen to one entry.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Change {
    /// The entry, as in a [`Finding`].
    pub entry: String,
    /// Its position in the request. Deletions count after the entries.
    pub position: usize,
    /// The kind of change.
    pub action: Action,
    /// That of the stored entry, or 0.
    pub modify_index: u64,
    /// The values that differ.
    pub fields: Vec<FieldChange>,
    /// Why the servers would refuse it; empty if they would not.
    pub error: String,
    /// Whether the requester may write the entry.
    pub writable: bool,
}

/// The kind of a [`Change`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names say it")]
pub enum Action {
    Create,
    Update,
    Delete,
    None,
}

/// A value that differs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FieldChange {
    /// Such as `Sources[web].Action`.
    pub path: String,
    /// `null` if it is added.
    pub before: Json,
    /// `null` if it is removed.
    pub after: Json,
}

/// Requests of one service whose outcome would change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Call {
    /// The service or gateway that sends them.
    pub source: String,
    /// The upstream, or `HOST:PORT` of an API gateway.
    pub destination: String,
    /// [`Self::requests`] as text; empty for all requests and for connections.
    pub request: String,
    /// Which requests.
    #[serde(flatten)]
    pub requests: Requests,
    /// The first of the effects.
    pub change: Effect,
    /// How the outcomes differ.
    pub effects: BTreeSet<Effect>,
    /// Empty without a route.
    pub before: Vec<Outcome>,
    /// Empty without a route.
    pub after: Vec<Outcome>,
}

/// A set of requests. A path that ends with `*` is a prefix.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Requests {
    /// Their path.
    pub path: String,
    /// The paths below it that are not included.
    pub except_paths: Vec<String>,
    /// Their methods; empty for all.
    pub methods: Vec<String>,
    /// The methods that are not included.
    pub except_methods: Vec<String>,
}

/// How the outcome of a call changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    /// Requests that succeed now would be denied, or have no route.
    Denied,
    /// The reverse.
    Allowed,
    /// They would go to other targets, or in other shares.
    Rerouted,
    /// Access would depend on other headers, tokens or addresses.
    Conditions,
}

/// What happens to a share of the requests.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Outcome {
    /// Where they go, and the condition under which they do.
    pub target: String,
    /// Whether that takes a condition, such as a header or a failover.
    pub alternative: bool,
    /// Their share.
    pub percent: f64,
    /// Whether the target accepts them.
    pub access: Access,
}

/// Whether a target accepts a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Access {
    /// It does not.
    Denied,
    /// That depends on more than the method and the path.
    Conditional,
    /// A peer decides, or an entry that the requester cannot read.
    Unknown,
    /// It does.
    Allowed,
}
