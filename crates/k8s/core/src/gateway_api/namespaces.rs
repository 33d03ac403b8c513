//! The namespaces that `allowedRoutes` and `allowedListeners` admit.

use super::snapshot::{Key, Kind, Snapshot, fields, items, text};
use serde_json::Value;

/// Whether the `namespaces` field of an object in namespace `own` admits `namespace`. `default` stands for a missing `from`.
pub(super) fn admits(snapshot: &Snapshot, field: &Value, default: &str, own: &str, namespace: &str) -> bool {
    match field["from"].as_str().unwrap_or(default) {
        "All" => true,
        "Same" => namespace == own,
        "Selector" => {
            let found = snapshot.objects.get(&Key::new(Kind::Namespace, "", namespace));
            found.is_some_and(|found| selects(&field["selector"], &found["metadata"]["labels"]))
        }
        _ => false,
    }
}

/// Evaluates a label selector. A missing selector, or an unknown operator, selects nothing.
fn selects(selector: &Value, labels: &Value) -> bool {
    let holds = |expression: &Value| {
        let (label, values) = (&labels[text(&expression["key"])], items(&expression["values"]));
        match text(&expression["operator"]) {
            "In" => values.contains(label),
            "NotIn" => !values.contains(label),
            "Exists" => !label.is_null(),
            "DoesNotExist" => label.is_null(),
            _ => false,
        }
    };
    selector.is_object()
        && fields(&selector["matchLabels"]).all(|(name, value)| labels[name] == *value)
        && items(&selector["matchExpressions"]).iter().all(holds)
}
