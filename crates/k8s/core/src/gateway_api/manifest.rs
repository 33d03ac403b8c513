//! The JSON form in which objects are applied, and its comparison with what the API server has stored.

use crate::quantity::amount;
use k8s_openapi::{Metadata, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The annotation that holds the [`digest`] of an object as it was last applied.
pub(super) const DIGEST_ANNOTATION: &str = "gateway.consul.hashicorp.com/digest";

/// Sixteen hexadecimal digits that depend on `value`.
pub(super) fn digest(value: &Value) -> String {
    Sha256::digest(value.to_string()).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// An object with its digest, which reveals fields that are no longer wanted.
pub(super) fn of(mut object: impl Serialize + Metadata<Ty = ObjectMeta>) -> Value {
    let digest = digest(&without_type(json!(object)));
    object.metadata_mut().annotations.get_or_insert_default().insert(DIGEST_ANNOTATION.to_owned(), digest);
    without_type(json!(object))
}

/// The type is added when the object is applied.
fn without_type(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| name != "apiVersion" && name != "kind");
    }
    object
}

/// Whether `found` has everything in `wanted`. The API server adds defaults, and omits what is empty.
pub(super) fn contains(found: &Value, wanted: &Value) -> bool {
    match wanted {
        Value::Object(fields) => fields.iter().all(|(name, value)| match (name.as_str(), value) {
            ("requests" | "limits", Value::Object(quantities)) => {
                quantities.iter().all(|(resource, wanted)| is_same_quantity(&found[name][resource], wanted))
            }
            _ => contains(&found[name], value),
        }),
        Value::Array(list) => {
            list.iter().all(|value| found.as_array().into_iter().flatten().any(|item| contains(item, value)))
        }
        _ => found == wanted || (found.is_null() && wanted == ""),
    }
}

/// The API server stores a canonical form, such as `1` for `1000m`, rounded up to thousandths.
fn is_same_quantity(found: &Value, wanted: &Value) -> bool {
    let amounts = found.as_str().and_then(amount).zip(wanted.as_str().and_then(amount));
    amounts.map_or(found == wanted, |(found, wanted)| (found - wanted).abs() < 0.000_99)
}
