//! Encodes JSON as protobuf.

use crate::{
    TYPE_PREFIX,
    schema::{Field, Form, Kind, Message, Schema, schema},
};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE},
};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::{Map, Value as Json};

const DEPTH_MAX: usize = 64;

/// A JSON value that does not match the message schema, with its location.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{place}: {text}")]
pub struct EncodeError {
    /// The path to the value: field names and list indexes.
    pub place: String,
    /// The error message.
    pub text: String,
    /// Whether an `Any` holds a type that is not in the schema. A custom build of Envoy may still support it.
    pub unknown_type: bool,
}

type EncodeResult = Result<(), EncodeError>;

pub(crate) fn encode_error(text: impl Into<String>) -> EncodeError {
    EncodeError { place: String::new(), text: text.into(), unknown_type: false }
}

pub(crate) fn within(part: &str, e: EncodeError) -> EncodeError {
    let dot = if e.place.is_empty() || e.place.starts_with('[') { "" } else { "." };
    EncodeError { place: format!("{part}{dot}{}", e.place), ..e }
}

/// Encodes a message of the named type, such as `envoy.config.cluster.v3.Cluster`.
///
/// # Errors
/// [`EncodeError`]
pub fn encode(message: &str, value: &Json) -> Result<Vec<u8>, EncodeError> {
    let schema = schema();
    let at = schema.find(message).ok_or_else(|| encode_error(format!("unknown message type {message:?}")))?;
    let mut writer = Writer { schema, out: Vec::with_capacity(256), depth: 0 };
    writer.message(&schema.messages[at], value).map_err(|e| within(short(message), e))?;
    Ok(writer.out)
}

pub(crate) fn short(message: &str) -> &str {
    message.rsplit('.').next().unwrap_or(message)
}

struct Writer {
    schema: &'static Schema,
    out: Vec<u8>,
    depth: usize,
}

impl Writer {
    fn varint(&mut self, n: u64) {
        encode_varint(n, &mut self.out);
    }

    fn tag(&mut self, number: u32, wire: WireType) {
        encode_key(number, wire, &mut self.out);
    }

    fn bytes(&mut self, number: u32, bytes: &[u8]) {
        self.tag(number, WireType::LengthDelimited);
        self.varint(bytes.len() as u64);
        self.out.extend_from_slice(bytes);
    }

    fn length_delimited(
        &mut self,
        number: u32,
        write: impl FnOnce(&mut Self) -> EncodeResult,
    ) -> EncodeResult {
        self.tag(number, WireType::LengthDelimited);
        let begin = self.out.len();
        write(self)?;
        let end = self.out.len();
        self.varint((end - begin) as u64);
        let length = self.out.len() - end;
        self.out[begin..].rotate_right(length);
        Ok(())
    }

    fn message(&mut self, message: &Message, value: &Json) -> EncodeResult {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(encode_error("nested too deeply"));
        }
        let written = match message.form {
            Form::Plain => {
                // Allow `@type` on the top-level message, because Consul's escape hatches include it.
                let named = value.get("@type").and_then(Json::as_str).filter(|_| self.depth == 1);
                if named.is_some_and(|url| url.rsplit('/').next() != Some(message.name)) {
                    return Err(within(
                        "@type",
                        encode_error(format!("expected {TYPE_PREFIX}{}", message.name)),
                    ));
                }
                self.fields(message, object(value)?, named.map(|_| "@type"))
            }
            Form::Any => self.any(object(value)?),
            Form::Duration => self.duration(value),
            Form::Wrapper if value.is_object() => self.fields(message, object(value)?, None),
            Form::Wrapper => message.fields.iter().try_for_each(|field| self.field(field, value)),
            Form::Struct => object(value)?.iter().try_for_each(|(key, value)| self.entry(key, value)),
            Form::Value => self.value(value),
            Form::List => list(value)?.iter().try_for_each(|v| self.length_delimited(1, |w| w.value(v))),
        };
        self.depth -= 1;
        written
    }

    fn fields(&mut self, message: &Message, fields: &Map<String, Json>, but: Option<&str>) -> EncodeResult {
        for (key, value) in fields.iter().filter(|(key, value)| !value.is_null() && Some(key.as_str()) != but)
        {
            let Some(field) = message.field(key) else {
                return Err(within(key, encode_error(format!("{} has no such field", short(message.name)))));
            };
            self.field(field, value).map_err(|e| within(key, e))?;
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, value: &Json) -> EncodeResult {
        if let Kind::Map(types) = &field.kind {
            return object(value)?.iter().try_for_each(|(key, value)| {
                let entry = |w: &mut Self| {
                    w.one(&types.0, 1, &Json::String(key.clone()))?;
                    w.one(&types.1, 2, value)
                };
                self.length_delimited(field.number, entry).map_err(|e| within(key, e))
            });
        }
        if !field.many {
            return self.one(&field.kind, field.number, value);
        }
        // Like Envoy, accept a bare value for a repeated field, as a one-element list.
        let all = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice).iter().enumerate();
        let at = |i: usize, e| within(&format!("[{i}]"), e);
        if field.kind.is_packed() {
            return self.length_delimited(field.number, |w| {
                all.into_iter().try_for_each(|(i, v)| w.scalar(&field.kind, v).map_err(|e| at(i, e)))
            });
        }
        all.into_iter().try_for_each(|(i, v)| self.one(&field.kind, field.number, v).map_err(|e| at(i, e)))
    }

    fn one(&mut self, kind: &Kind, number: u32, value: &Json) -> EncodeResult {
        match kind {
            Kind::String => self.bytes(number, text(value)?.as_bytes()),
            Kind::Bytes => {
                let text = text(value)?;
                let bytes = STANDARD.decode(text).or_else(|_| URL_SAFE.decode(text));
                self.bytes(number, &bytes.map_err(|_text| encode_error("expected base64"))?);
            }
            Kind::Message(at) => {
                let message = &self.schema.messages[*at];
                return self.length_delimited(number, |w| w.message(message, value));
            }
            Kind::Map(_) => return Err(encode_error("unexpected map")),
            kind => {
                let wire = match kind {
                    Kind::Double => WireType::SixtyFourBit,
                    Kind::Float => WireType::ThirtyTwoBit,
                    _ => WireType::Varint,
                };
                self.tag(number, wire);
                return self.scalar(kind, value);
            }
        }
        Ok(())
    }

    /// Writes a numeric value without its tag.
    fn scalar(&mut self, kind: &Kind, value: &Json) -> EncodeResult {
        match kind {
            Kind::Double => self.out.extend_from_slice(&float(value)?.to_le_bytes()),
            #[allow(clippy::cast_possible_truncation, reason = "a protobuf float has 32 bits")]
            Kind::Float => self.out.extend_from_slice(&(float(value)? as f32).to_le_bytes()),
            Kind::Bool => {
                let set = match value {
                    Json::Bool(set) => Some(*set),
                    // JSON map keys are always strings.
                    Json::String(text) => text.parse().ok(),
                    _ => None,
                };
                self.varint(u64::from(set.ok_or_else(|| encode_error("expected true or false"))?));
            }
            Kind::Enum(at) => {
                let of = &self.schema.enums[*at];
                let number = match value {
                    Json::String(name) => of
                        .values
                        .iter()
                        .find(|(n, _)| n.eq_ignore_ascii_case(name))
                        .map(|(_, number)| *number),
                    other => other.as_i64().and_then(|n| i32::try_from(n).ok()),
                };
                let number = number.ok_or_else(|| {
                    let known: Vec<&str> = of.values.iter().map(|(name, _)| *name).collect();
                    encode_error(format!("{value} is not one of {}", known.join(", ")))
                })?;
                self.varint(i64::from(number).cast_unsigned());
            }
            Kind::Int32 => self.varint(i64::from(whole::<i32>(value)?).cast_unsigned()),
            Kind::Int64 => self.varint(whole::<i64>(value)?.cast_unsigned()),
            Kind::Uint32 => self.varint(u64::from(whole::<u32>(value)?)),
            _ => self.varint(whole::<u64>(value)?),
        }
        Ok(())
    }

    fn any(&mut self, fields: &Map<String, Json>) -> EncodeResult {
        let url =
            fields.get("@type").and_then(Json::as_str).ok_or_else(|| encode_error("\"@type\" is missing"))?;
        let name = url.rsplit('/').next().unwrap_or(url);
        let at = self.schema.find(name).ok_or_else(|| EncodeError {
            unknown_type: true,
            ..encode_error(format!("unknown message type {name:?}"))
        })?;
        let message = &self.schema.messages[at];
        self.bytes(1, format!("{TYPE_PREFIX}{name}").as_bytes());
        self.length_delimited(2, |w| match message.form {
            Form::Plain => w.fields(message, fields, Some("@type")),
            _ => w.message(message, fields.get("value").unwrap_or(&Json::Null)),
        })
    }

    fn duration(&mut self, value: &Json) -> EncodeResult {
        if let Json::Object(parts) = value {
            if let Some(key) = parts.keys().find(|key| !matches!(key.as_str(), "seconds" | "nanos")) {
                return Err(within(key, encode_error("Duration has no such field")));
            }
            for (number, name, most) in [(1, "seconds", i64::MAX), (2, "nanos", 999_999_999)] {
                let part = parts.get(name).map_or(Ok(0), whole::<i64>).map_err(|e| within(name, e))?;
                if !(0..=most).contains(&part) {
                    return Err(within(name, encode_error(format!("{part} is out of range"))));
                }
                if part != 0 {
                    self.tag(number, WireType::Varint);
                    self.varint(part.cast_unsigned());
                }
            }
            return Ok(());
        }
        let bad = || encode_error("expected a duration such as \"1.5s\"");
        let text = text(value)?.strip_suffix('s').ok_or_else(bad)?;
        let (sign, digits) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (seconds, part) = digits.split_once('.').unwrap_or((digits, ""));
        let seconds: u64 = seconds.parse().map_err(|_e| bad())?;
        let nanos: i64 = match part {
            "" => 0,
            part if part.len() <= 9 && part.bytes().all(|b| b.is_ascii_digit()) => {
                format!("{part:0<9}").parse().map_err(|_e| bad())?
            }
            _ => return Err(bad()),
        };
        let seconds = i64::try_from(seconds).map_err(|_e| bad())?;
        for (number, n) in [(1, seconds), (2, nanos)] {
            if n != 0 {
                self.tag(number, WireType::Varint);
                self.varint((sign * n).cast_unsigned());
            }
        }
        Ok(())
    }

    /// Writes one field of a `Struct`.
    fn entry(&mut self, key: &str, value: &Json) -> EncodeResult {
        self.length_delimited(1, |w| {
            w.bytes(1, key.as_bytes());
            w.length_delimited(2, |w| w.value(value))
        })
    }

    fn value(&mut self, value: &Json) -> EncodeResult {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(encode_error("nested too deeply"));
        }
        match value {
            Json::Null => {
                self.tag(1, WireType::Varint);
                self.varint(0);
            }
            Json::Number(_) => {
                self.tag(2, WireType::SixtyFourBit);
                let number = float(value)?;
                self.out.extend_from_slice(&number.to_le_bytes());
            }
            Json::String(text) => self.bytes(3, text.as_bytes()),
            Json::Bool(set) => {
                self.tag(4, WireType::Varint);
                self.varint(u64::from(*set));
            }
            Json::Object(fields) => {
                self.length_delimited(5, |w| fields.iter().try_for_each(|(key, value)| w.entry(key, value)))?;
            }
            Json::Array(all) => {
                self.length_delimited(6, |w| {
                    all.iter().try_for_each(|v| w.length_delimited(1, |w| w.value(v)))
                })?;
            }
        }
        self.depth -= 1;
        Ok(())
    }
}

fn object(value: &Json) -> Result<&Map<String, Json>, EncodeError> {
    value.as_object().ok_or_else(|| encode_error("expected an object"))
}

fn list(value: &Json) -> Result<&Vec<Json>, EncodeError> {
    value.as_array().ok_or_else(|| encode_error("expected a list"))
}

fn text(value: &Json) -> Result<&str, EncodeError> {
    value.as_str().ok_or_else(|| encode_error("expected a string"))
}

fn float(value: &Json) -> Result<f64, EncodeError> {
    let known = match value {
        Json::String(text) if text == "Infinity" => Some(f64::INFINITY),
        Json::String(text) if text == "-Infinity" => Some(f64::NEG_INFINITY),
        Json::String(text) => text.parse().ok(),
        other => other.as_f64(),
    };
    known.ok_or_else(|| encode_error("expected a number"))
}

/// Parses an integer, also from a string or a float with no fractional part.
fn whole<T: TryFrom<i128>>(value: &Json) -> Result<T, EncodeError> {
    let number = match value {
        Json::String(text) => text.parse::<i128>().ok(),
        Json::Number(n) => {
            let exact = n.as_i64().map(i128::from).or_else(|| n.as_u64().map(i128::from));
            #[allow(clippy::cast_possible_truncation, reason = "it has no fraction, and saturates")]
            exact.or_else(|| n.as_f64().filter(|f| f.fract() == 0.0).map(|f| f as i128))
        }
        _ => None,
    };
    let number = number.ok_or_else(|| encode_error("expected a whole number"))?;
    T::try_from(number).map_err(|_range| encode_error(format!("{number} is out of range")))
}
