//! Decides which unknown JSON fields to ignore rather than reject. Newer Consul clients send new fields even when they are unset.

use serde_json::Value;

/// Whether an unknown field with this value is ignored: it is `null`, `false`, `""`, or contains only such values.
///
/// A field that is just `{}` is not ignored, because an empty block can enable a feature with its defaults.
pub fn is_ignored(value: &Value) -> bool {
    is_unset(value) && !value.as_object().is_some_and(serde_json::Map::is_empty)
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) | Value::Number(_) => false,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_unset),
        Value::Object(fields) => fields.values().all(is_unset),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_unset_values_are_ignored() {
        for value in [json!(null), json!(false), json!(""), json!([]), json!({"A": [""], "B": {}})] {
            assert!(is_ignored(&value), "{value}");
        }
        for value in [json!(true), json!(0), json!(" "), json!({}), json!({"A": null, "B": [{"C": "x"}]})] {
            assert!(!is_ignored(&value), "{value}");
        }
    }
}
