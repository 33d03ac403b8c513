//! The `status` of the kinds that the controller reports on.

use super::{gateway::GroupKind, meta::Reference};
use crate::gateway_api::decode::or_none;
use serde::Serialize;
use serde_json::{Map, Value};

structs! {
    /// The union of the status fields of all kinds. A patch omits the fields that are `None`.
    #[derive(Serialize)]
    struct Status {
        conditions: Option<Vec<StoredCondition>>,
        /// The features of a GatewayClass. A value that fails to decode is ignored, because its type varies between Gateway API versions.
        #[serde(default, deserialize_with = "or_none")]
        supported_features: Option<Vec<Feature>>,
        addresses: Option<Vec<Address>>,
        attached_listener_sets: Option<u32>,
        listeners: Option<Vec<ListenerStatus>>,
        parents: Option<Vec<ParentStatus>>,
        ancestors: Option<Vec<AncestorStatus>>,
    }

    #[derive(Serialize)]
    #[serde(default)]
    struct StoredCondition {
        r#type: String,
        status: String,
        reason: String,
        message: String,
        observed_generation: Option<i64>,
        last_transition_time: Option<String>,
    }

    #[derive(Serialize)]
    struct Feature {
        name: String,
    }

    #[derive(Serialize)]
    #[serde(default)]
    struct Address {
        r#type: String,
        value: String,
    }

    #[derive(Serialize)]
    #[serde(default)]
    struct ListenerStatus {
        name: String,
        supported_kinds: Vec<GroupKind>,
        attached_routes: u32,
        conditions: Vec<StoredCondition>,
    }

    #[derive(Serialize)]
    struct ParentStatus {
        parent_ref: Reference,
        controller_name: String,
        conditions: Option<Vec<StoredCondition>>,
        /// Preserves unknown fields, so that other controllers' items are written back intact.
        #[serde(flatten)]
        unknown: Map<String, Value>,
    }

    #[derive(Serialize)]
    struct AncestorStatus {
        ancestor_ref: Reference,
        controller_name: String,
        conditions: Option<Vec<StoredCondition>>,
        #[serde(flatten)]
        unknown: Map<String, Value>,
    }
}
