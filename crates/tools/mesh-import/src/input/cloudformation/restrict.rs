//! Replaces the unknown parts of a resource with values at least as restrictive as any real value.

use super::value::Value;
use types::Str;

/// Settings that do not affect access, and can be dropped if unknown.
const OPTIONAL: [&str; 8] = [
    "backendDefaults",
    "clientPolicy",
    "connectionPool",
    "healthCheck",
    "logging",
    "outlierDetection",
    "retryPolicy",
    "timeout",
];
/// The maximum length of a path or key in a report, in characters.
const FIELD_CHARS_MAX: usize = 200;
const ASSUMES_CLIENT_CERTS: &str = "the listener counts as one that requires client certificates";

/// A field whose value could not be evaluated from the template, with the reason.
pub(super) struct Gap {
    pub field: String,
    pub reason: Str,
}

/// The unknown values that were replaced, each with the consequence.
type Replaced = Vec<(Gap, &'static str)>;

/// Replaces the unknown values in a resource's properties. Fails with the first one that has no safe replacement.
pub(super) fn replace_unknown(properties: Value, replaced: &mut Replaced) -> Result<Value, Gap> {
    replace(properties, "", "", Some(replaced))
}

/// Returns a safe replacement for a property whose value is partly unknown, and a description of the effect. `KEY[]` denotes a list item.
fn replacement(key: &str) -> Option<(Value, &'static str)> {
    let validation = || Value::Map(Vec::new());
    Some(match key {
        _ if OPTIONAL.contains(&key) => (Value::Absent, "the setting is left out"),
        "backends" | "backends[]" => (Value::Absent, "the call is not allowed"),
        "weightedTargets" | "target" => (Value::Absent, "the route has no target"),
        "certificate" => (Value::Absent, "the certificate is left out"),
        "validation" => (validation(), ASSUMES_CLIENT_CERTS),
        "tls" => (Value::map([("validation".into(), validation())]), ASSUMES_CLIENT_CERTS),
        _ => return None,
    })
}

/// Replaces unknown values recursively. If `replaced` is `None`, fails on any unknown value instead.
fn replace(value: Value, key: &str, field: &str, mut replaced: Option<&mut Replaced>) -> Result<Value, Gap> {
    let is_whole = OPTIONAL.contains(&key);
    let mut child = |value, key: &str, field: String| {
        replace(value, key, &field, replaced.as_deref_mut().filter(|_| !is_whole))
    };
    let result = match value {
        Value::Absent | Value::Text(_) => Ok(value),
        Value::Unknown(reason) => Err(Gap { field: field.to_owned(), reason }),
        Value::List(items) => {
            let key = format!("{key}[]");
            let items =
                items.into_iter().enumerate().map(|(i, item)| child(item, &key, format!("{field}[{i}]")));
            items.collect::<Result<Vec<_>, _>>().map(|items| Value::list(items.into_iter()))
        }
        Value::Map(members) => {
            let dot = if field.is_empty() { "" } else { "." };
            let members = members.into_iter().map(|(key, value)| {
                Ok((
                    key.clone(),
                    child(value, &key, format!("{field:.FIELD_CHARS_MAX$}{dot}{key:.FIELD_CHARS_MAX$}"))?,
                ))
            });
            members.collect::<Result<Vec<_>, _>>().map(Value::map)
        }
    };
    match (result, replaced.zip(replacement(key))) {
        (Err(gap), Some((replaced, (value, consequence)))) => {
            replaced.push((gap, consequence));
            Ok(value)
        }
        (result, _) => result,
    }
}

/// Returns the properties to keep from a resource that could not be evaluated.
///
/// A virtual node that may require client certificates keeps its `serviceDiscovery`, which identifies its service. Other resources keep
/// nothing.
pub(super) fn retained_properties(kind: &str, properties: &Value) -> Value {
    let (spec, verifies) = (properties.get("spec"), |listener: &Value| {
        !matches!(listener.get("tls").get("validation"), Value::Absent)
    });
    let may_verify = match spec.get("listeners") {
        Value::List(listeners) => listeners.iter().any(verifies),
        other @ (Value::Absent | Value::Unknown(_) | Value::Text(_) | Value::Map(_)) => verifies(other),
    };
    if kind != "VirtualNode" || !may_verify {
        return Value::Absent;
    }
    let within = |key: &str, value| Value::map([(key.into(), value)]);
    within("spec", within("serviceDiscovery", spec.get("serviceDiscovery").clone()))
}
