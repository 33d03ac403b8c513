//! The fields and types of each kind's `spec`, derived from the field lists of the config entries.

use super::{KINDS, Kind, REGISTRATION, external, sample};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::LazyLock};
use types::entry::EntryKind;

/// The keys of an entry that identify it or that the servers maintain.
pub(super) const ENVELOPE: [&str; 8] =
    ["Kind", "Name", "Namespace", "Partition", "Meta", "Hash", "CreateIndex", "ModifyIndex"];

/// The type of a value in a `spec`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Shape {
    Text,
    Boolean,
    Integer,
    Number,
    List(Box<Self>),
    Map(Box<Self>),
    Record(BTreeMap<String, Self>),
    /// An object with any content.
    Free,
}

impl Shape {
    /// The shape of a kind's `spec`. It is free if the servers have no such entry.
    pub(super) fn of(kind: &Kind) -> &'static Self {
        static ALL: LazyLock<BTreeMap<&str, Shape>> = LazyLock::new(|| {
            KINDS.iter().filter_map(|kind| Some((kind.kind, Shape::infer(&sample_spec(kind)?)))).collect()
        });
        ALL.get(kind.kind).unwrap_or(&Self::Free)
    }

    /// The shape of a RoutePolicyFilter's `spec`.
    pub(crate) fn route_policy_filter() -> &'static Self {
        static SHAPE: LazyLock<Shape> = LazyLock::new(|| {
            let mut spec = sample::route_policy().unwrap_or_default();
            spec["CaseInsensitive"] = json!(true);
            spec["WithoutHeaders"] = json!([{ "Name": "", "Match": "", "Value": "" }]);
            Shape::infer(&spec)
        });
        &SHAPE
    }

    fn infer(sample: &Value) -> Self {
        match sample {
            Value::Bool(_) => Self::Boolean,
            Value::Number(number) if number.is_f64() => Self::Number,
            Value::Number(number) if number.as_i64() != Some(sample::DURATION) => Self::Integer,
            Value::Number(_) | Value::String(_) => Self::Text,
            Value::Array(_) => Self::List(Box::new(Self::infer(&sample[0]))),
            Value::Object(map) if map.contains_key(sample::TEXT) => {
                Self::Map(Box::new(Self::infer(&sample[sample::TEXT])))
            }
            Value::Object(fields) if !fields.is_empty() => {
                let mut shapes: BTreeMap<_, _> = fields
                    .iter()
                    .filter(|(name, _)| *name != "ParsedFromCheck")
                    .map(|(name, value)| (camel_case(name), Self::infer(value)))
                    .collect();
                // Existing manifests spell this field in either way.
                if fields.contains_key("UseSNI") {
                    shapes.insert("UseSNI".to_owned(), Self::Boolean);
                }
                Self::Record(shapes)
            }
            Value::Object(_) | Value::Null => Self::Free,
        }
    }

    /// Checks names and types, and calls `visit` with the path of each record. `null` counts as absent.
    pub(crate) fn check(
        &self,
        path: &str,
        value: &Value,
        visit: &dyn Fn(&str, &Value) -> Result<(), String>,
    ) -> Result<(), String> {
        match (self, value) {
            (_, Value::Null)
            | (Self::Text, Value::String(_))
            | (Self::Boolean, Value::Bool(_))
            | (Self::Number, Value::Number(_))
            | (Self::Free, Value::Object(_)) => Ok(()),
            (Self::Integer, Value::Number(number)) if number.is_i64() => Ok(()),
            (Self::List(shape), Value::Array(items)) => items
                .iter()
                .enumerate()
                .try_for_each(|(i, item)| shape.check(&format!("{path}[{i}]"), item, visit)),
            (Self::Map(shape), Value::Object(items)) => {
                items.iter().try_for_each(|(key, item)| shape.check(&format!("{path}[{key}]"), item, visit))
            }
            (Self::Record(shapes), Value::Object(fields)) => {
                for (name, field) in fields {
                    let Some(shape) = shapes.get(name) else {
                        let plain = name.replace(['_', '-'], "");
                        let similar = shapes.keys().find(|known| known.eq_ignore_ascii_case(&plain));
                        let hint =
                            similar.map(|known| format!("; did you mean {known}?")).unwrap_or_default();
                        return Err(format!("{path}.{name}: unknown field{hint}"));
                    };
                    shape.check(&format!("{path}.{name}"), field, visit)?;
                }
                visit(path, value)
            }
            _ => Err(format!("{path}: must be of type {}", self.type_name())),
        }
    }

    /// Its type in OpenAPI.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Text => "string",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::List(_) => "array",
            Self::Map(_) | Self::Record(_) | Self::Free => "object",
        }
    }
}

/// A `spec` in which every field is set.
fn sample_spec(kind: &Kind) -> Option<Value> {
    if kind == REGISTRATION {
        return Some(external::sample());
    }
    let entry = EntryKind::parse(kind.entry)?;
    let mut spec = sample::of(entry)?;
    spec.as_object_mut()?.retain(|key, _| !ENVELOPE.contains(&key.as_str()));
    if entry == EntryKind::ServiceIntentions {
        spec["Destination"] = json!({ "Name": "", "Namespace": "" });
        let computed = |key: &str| key.starts_with("Legacy") || matches!(key, "Precedence" | "Type");
        for source in ["/Sources/0", "/DryRunSources/0"] {
            spec.pointer_mut(source)?.as_object_mut()?.retain(|key, _| !computed(key));
        }
    }
    Some(spec)
}

/// Lowers the first word or initialism: `TLSMinVersion` becomes `tlsMinVersion`.
fn camel_case(name: &str) -> String {
    if name == "IPs" {
        return "ips".to_owned();
    }
    let capitals = name.bytes().take_while(u8::is_ascii_uppercase).count();
    let first_word = if capitals > 1 && capitals < name.len() { capitals - 1 } else { capitals };
    name[..first_word].to_ascii_lowercase() + &name[first_word..]
}
