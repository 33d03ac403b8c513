//! The JSON form in which objects are applied, and its comparison with what the API server has stored.

use crate::quantity::amount;
use k8s_openapi::{Metadata, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use serde::Serialize;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The annotation that holds the [`digest`] of an object as it was last applied.
pub(super) const DIGEST_ANNOTATION: &str = "gateway.consul.hashicorp.com/digest";

/// Returns the first 16 hex digits of the SHA-256 of `value`.
pub(super) fn digest(value: &Value) -> String {
    types::text::hex(&Sha256::digest(value.to_string())[..8])
}

/// Serializes an object and annotates it with its digest. The digest changes when a field is dropped from the desired object, which
/// comparing only the desired fields would miss.
pub(super) fn of(mut object: impl Serialize + Metadata<Ty = ObjectMeta>) -> Value {
    let digest = digest(&without_type(json!(object)));
    object.metadata_mut().annotations.get_or_insert_default().insert(DIGEST_ANNOTATION.to_owned(), digest);
    without_type(json!(object))
}

/// Removes `apiVersion` and `kind`, which are added when the object is applied.
fn without_type(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|name, _| name != "apiVersion" && name != "kind");
    }
    object
}

/// Whether `found` is a superset of `desired`. Equality would be too strict, because the API server adds defaults and omits empty values.
pub(super) fn contains(found: &Value, desired: &Value) -> bool {
    match desired {
        Value::Object(fields) => fields.iter().all(|(name, value)| match (name.as_str(), value) {
            ("requests" | "limits", Value::Object(quantities)) => {
                quantities.iter().all(|(resource, desired)| is_same_quantity(&found[name][resource], desired))
            }
            _ => contains(&found[name], value),
        }),
        Value::Array(list) => {
            list.iter().all(|value| found.as_array().into_iter().flatten().any(|item| contains(item, value)))
        }
        _ => found == desired || (found.is_null() && desired == ""),
    }
}

/// Compares quantities by value. The API server canonicalizes them (`1000m` becomes `1`) and rounds up to thousandths.
fn is_same_quantity(found: &Value, desired: &Value) -> bool {
    let amounts = found.as_str().and_then(amount).zip(desired.as_str().and_then(amount));
    amounts.map_or(found == desired, |(found, desired)| (found - desired).abs() < 0.000_99)
}
