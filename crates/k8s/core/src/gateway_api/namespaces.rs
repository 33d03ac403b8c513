//! The namespaces that `allowedRoutes` and `allowedListeners` admit.

use super::{
    snapshot::Snapshot,
    spec::{
        gateway::{Allowed, FromNamespaces},
        meta::Labels,
    },
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};

/// Whether `field` (`allowedRoutes` or `allowedListeners`) allows `namespace`. `own` is the namespace of the object that has the field.
/// `default` applies if `from` is unset.
pub(super) fn admits(
    snapshot: &Snapshot,
    field: &Allowed,
    default: &FromNamespaces,
    own: &str,
    namespace: &str,
) -> bool {
    match field.namespaces.from.as_ref().unwrap_or(default) {
        FromNamespaces::All => true,
        FromNamespaces::Same => namespace == own,
        FromNamespaces::Selector => {
            let both = field.namespaces.selector.as_ref().zip(snapshot.namespace_labels(namespace));
            both.is_some_and(|(selector, labels)| selects(selector, labels))
        }
        FromNamespaces::None | FromNamespaces::Other(_) => false,
    }
}

/// Whether `labels` satisfy the label selector. An expression with an unknown operator never matches.
fn selects(selector: &LabelSelector, labels: &Labels) -> bool {
    let holds = |expression: &LabelSelectorRequirement| {
        let label = labels.get(&expression.key);
        let is_listed = expression.values.iter().flatten().any(|value| Some(value) == label);
        match expression.operator.as_str() {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => label.is_some(),
            "DoesNotExist" => label.is_none(),
            _ => false,
        }
    };
    selector.match_labels.iter().flatten().all(|(name, value)| labels.get(name) == Some(value))
        && selector.match_expressions.iter().flatten().all(holds)
}
