//! Replaces the unknown parts of a resource by something that allows no more than any value could have.

use super::value::Value;
use types::Str;

/// Settings that do not decide who can reach what.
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
/// Most characters of a path or key that a report repeats.
const FIELD_CHARS_MAX: usize = 200;
const VERIFIES: &str = "the listener counts as one that requires client certificates";

/// An unknown value.
pub(super) struct Gap {
    pub field: String,
    pub why: Str,
}

/// Each gap that was filled, with what follows from that.
type Replaced = Vec<(Gap, &'static str)>;

/// A resource's properties without unknown values, or the first of them that has no replacement.
pub(super) fn replace_unknown(properties: Value, replaced: &mut Replaced) -> Result<Value, Gap> {
    replace(properties, "", "", Some(replaced))
}

/// What stands in for the value of a key if any part of it is unknown. `KEY[]` is an item of a list.
fn replacement(key: &str) -> Option<(Value, &'static str)> {
    let validation = || Value::Map(Vec::new());
    Some(match key {
        _ if OPTIONAL.contains(&key) => (Value::Absent, "the setting is left out"),
        "backends" | "backends[]" => (Value::Absent, "the call is not allowed"),
        "weightedTargets" | "target" => (Value::Absent, "the route leads nowhere"),
        "certificate" => (Value::Absent, "the certificate is left out"),
        "validation" => (validation(), VERIFIES),
        "tls" => (Value::map([("validation".into(), validation())]), VERIFIES),
        _ => return None,
    })
}

/// Without `replaced`, this only looks for a gap.
fn replace(value: Value, key: &str, field: &str, mut replaced: Option<&mut Replaced>) -> Result<Value, Gap> {
    let is_whole = OPTIONAL.contains(&key);
    let mut child = |value, key: &str, field: String| {
        replace(value, key, &field, replaced.as_deref_mut().filter(|_| !is_whole))
    };
    let result = match value {
        Value::Absent | Value::Text(_) => Ok(value),
        Value::Unknown(why) => Err(Gap { field: field.to_owned(), why }),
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

/// What the converter needs of a resource that is left out: the service discovery of a node that may have verified its clients.
pub(super) fn remains(kind: &str, properties: &Value) -> Value {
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
