//! The fields and types of each kind's `spec`, derived from the field lists of the config entries.

use super::{KINDS, Kind, REGISTRATION, external};
use serde_json::Value;
use std::{collections::BTreeMap, sync::LazyLock};
use types::entry::{self, EntryKind, Field, IntentionPermission, RoutePolicy, Value as _};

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
    /// Returns the shape of a kind's `spec`, or `Free` if there is no matching config entry kind.
    pub(super) fn of(kind: &Kind) -> &'static Self {
        static ALL: LazyLock<BTreeMap<&str, Shape>> =
            LazyLock::new(|| KINDS.iter().filter_map(|kind| Some((kind.kind, spec(kind)?))).collect());
        ALL.get(kind.kind).unwrap_or(&Self::Free)
    }

    pub(crate) fn route_policy_filter() -> &'static Self {
        static SHAPE: LazyLock<Shape> = LazyLock::new(|| {
            let header = Shape::record(&["name", "match", "value"], []);
            Shape::declared(RoutePolicy::shape()).with([
                ("access", Shape::declared(Vec::<IntentionPermission>::shape())),
                ("caseInsensitive", Shape::Boolean),
                ("withoutHeaders", Shape::List(Box::new(header))),
            ])
        });
        &SHAPE
    }

    /// Builds a record with the string fields `texts` and the typed fields `others`.
    pub(super) fn record<const N: usize>(texts: &[&str], others: [(&str, Self); N]) -> Self {
        Self::Record(texts.iter().map(|&name| (name.to_owned(), Self::Text)).collect()).with(others)
    }

    fn with<const N: usize>(mut self, added: [(&str, Self); N]) -> Self {
        if let Self::Record(fields) = &mut self {
            fields.extend(added.map(|(name, shape)| (name.to_owned(), shape)));
        }
        self
    }

    /// Maps the type of a config entry field to the field's type in the CRD schema.
    fn declared(shape: entry::Shape) -> Self {
        match shape {
            entry::Shape::Text | entry::Shape::Nanos | entry::Shape::Span => Self::Text,
            entry::Shape::Bool => Self::Boolean,
            entry::Shape::Int | entry::Shape::Uint => Self::Integer,
            entry::Shape::Number => Self::Number,
            entry::Shape::Free => Self::Free,
            entry::Shape::Optional(inner) => Self::declared(*inner),
            entry::Shape::List(item) => Self::List(Box::new(Self::declared(*item))),
            entry::Shape::Map(item) => Self::Map(Box::new(Self::declared(*item))),
            entry::Shape::Record(_, fields) if fields.is_empty() => Self::Free,
            entry::Shape::Record(_, fields) => Self::of_fields(fields),
        }
    }

    fn of_fields(fields: Vec<Field>) -> Self {
        let mut shapes = BTreeMap::new();
        for field in fields.into_iter().filter(|field| !is_computed(field)) {
            // Existing manifests use both spellings of this field.
            if field.name == "UseSNI" {
                shapes.insert(field.name.to_owned(), Self::Boolean);
            }
            shapes.insert(camel_case(field.name), Self::declared(field.shape));
        }
        Self::Record(shapes)
    }

    /// Validates the field names and types of `value`, and calls `visit` with the path of each record. `null` counts as absent.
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

/// Builds the shape of a kind's `spec`, if there is a matching config entry kind.
fn spec(kind: &Kind) -> Option<Shape> {
    if kind == REGISTRATION {
        return Some(external::shape());
    }
    let entry = EntryKind::parse(kind.entry)?;
    let mut fields = entry.shape().into_fields();
    fields.retain(|field| !ENVELOPE.contains(&field.name));
    let spec = Shape::of_fields(fields);
    Some(if entry == EntryKind::ServiceIntentions {
        spec.with([("destination", Shape::record(&["name", "namespace"], []))])
    } else {
        spec
    })
}

/// Whether the field is computed by the servers, and therefore not allowed in a manifest.
fn is_computed(field: &Field) -> bool {
    match field.record {
        "IntentionSource" => field.name.starts_with("Legacy") || matches!(field.name, "Precedence" | "Type"),
        _ => field.name == "ParsedFromCheck",
    }
}

/// Lowercases the first word or initialism: `TLSMinVersion` becomes `tlsMinVersion`.
fn camel_case(name: &str) -> String {
    if name == "IPs" {
        return "ips".to_owned();
    }
    let capitals = name.bytes().take_while(u8::is_ascii_uppercase).count();
    let first_word = if capitals > 1 && capitals < name.len() { capitals - 1 } else { capitals };
    name[..first_word].to_ascii_lowercase() + &name[first_word..]
}
