//! Decodes JSON into structs. Unlike `serde_json`, it names the field in errors, never quotes values, and rejects an array for a
//! struct.

use serde::{
    Deserialize, Deserializer,
    de::{
        self, DeserializeOwned, Error as _, Expected, IntoDeserializer, Unexpected, Visitor,
        value::{MapDeserializer, SeqDeserializer},
    },
};
use serde_json::Value;
use std::fmt;
use types::entry::{self, Reading};

/// Why a value cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodeError {
    path: String,
    message: String,
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.trim_start_matches('.') {
            "" => f.write_str(&self.message),
            path => write!(f, "{path}: {}", self.message),
        }
    }
}

impl std::error::Error for DecodeError {}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self { path: String::new(), message: message.to_string() }
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::custom(format_args!("expected {expected}"))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(found, expected)
    }
}

/// Decodes `value`, treating null fields as absent.
pub(super) fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, DecodeError> {
    T::deserialize(Node { value, step: Step::None })
}

/// A field whose decoding error is stored instead of failing the whole object.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Isolated<T>(pub(super) Result<T, DecodeError>);

impl<'de, T: DeserializeOwned> Deserialize<'de> for Isolated<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(Self(decode(&Value::deserialize(from)?)))
    }
}

/// Deserializes a field, treating a malformed value as absent.
pub(super) fn or_none<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    from: D,
) -> Result<Option<T>, D::Error> {
    Ok(Isolated::deserialize(from)?.0.ok())
}

/// Deserializes a field with the config entry decoder.
pub(super) fn as_in_entry<'de, D: Deserializer<'de>, T: entry::Value>(from: D) -> Result<T, D::Error> {
    // Use a visitor, because only errors raised in a visitor are annotated with the field name.
    from.deserialize_newtype_struct("", EntryField(T::default()))
}

struct EntryField<T>(T);

impl<'de, T: entry::Value> Visitor<'de> for EntryField<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a field of a config entry")
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(mut self, from: D) -> Result<T, D::Error> {
        let mut reading = Reading::new(&duration);
        self.0.read(&Value::deserialize(from)?, &mut reading);
        let unknown = reading.unknown.iter().map(|path| format!("unknown field {path}"));
        match reading.wrong.into_iter().chain(unknown).next() {
            Some(message) => Err(D::Error::custom(message)),
            None => Ok(self.0),
        }
    }
}

pub(super) fn duration(text: &str) -> Result<i64, String> {
    api::duration::parse_ns(text).map_err(|e| e.to_string())
}

pub(super) fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(map) => {
            map.into_iter().filter(|(_, v)| !v.is_null()).map(|(k, v)| (k, without_nulls(v))).collect()
        }
        Value::Array(list) => list.into_iter().map(without_nulls).collect(),
        other => other,
    }
}

/// A path segment: the position of a value in its parent.
#[derive(Clone, Copy)]
enum Step<'a> {
    None,
    Field(&'a str),
    Index(usize),
}

impl Step<'_> {
    fn locate(self, error: DecodeError) -> DecodeError {
        let path = match self {
            Self::None => return error,
            Self::Field(name) => format!(".{name}{}", error.path),
            Self::Index(index) => format!("[{index}]{}", error.path),
        };
        DecodeError { path, ..error }
    }
}

struct Node<'a> {
    value: &'a Value,
    step: Step<'a>,
}

impl IntoDeserializer<'_, DecodeError> for Node<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

fn items(list: &[Value]) -> impl Iterator<Item = Node<'_>> {
    list.iter().enumerate().map(|(index, value)| Node { value, step: Step::Index(index) })
}

fn fields(map: &serde_json::Map<String, Value>) -> impl Iterator<Item = (&str, Node<'_>)> {
    let present = map.iter().filter(|(_, value)| !value.is_null());
    present.map(|(name, value)| (name.as_str(), Node { value, step: Step::Field(name) }))
}

impl<'de> Deserializer<'de> for Node<'_> {
    type Error = DecodeError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let outcome = match self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(number) => match (number.as_u64(), number.as_i64()) {
                (Some(unsigned), _) => visitor.visit_u64(unsigned),
                (_, Some(signed)) => visitor.visit_i64(signed),
                _ => visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN)),
            },
            Value::String(text) => visitor.visit_str(text),
            Value::Array(list) => visitor.visit_seq(SeqDeserializer::new(items(list))),
            Value::Object(map) => visitor.visit_map(MapDeserializer::new(fields(map))),
        };
        outcome.map_err(|error| self.step.locate(error))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_map(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let outcome = match self.value {
            Value::Object(map) => visitor.visit_map(MapDeserializer::new(fields(map))),
            _ => Err(DecodeError::custom("expected an object")),
        };
        outcome.map_err(|error| self.step.locate(error))
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.value.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor
            .visit_newtype_struct(Node { step: Step::None, ..self })
            .map_err(|error| self.step.locate(error))
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct enum identifier
    }
}
