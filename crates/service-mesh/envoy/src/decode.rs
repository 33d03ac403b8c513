//! Decodes untrusted protobuf bytes to JSON.

use crate::schema::{Field, Form, Kind, Message, Schema, schema};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::encoding::{WireType, decode_key, decode_varint};
use serde_json::{Map, Value as Json, json};

const DEPTH_MAX: usize = 64;

/// The bytes are not a valid message of the requested type.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(&'static str);

type DecodeResult<T> = Result<T, DecodeError>;

/// Decodes a message of the named type, skipping unknown fields.
///
/// # Errors
/// [`DecodeError`]
pub fn decode(message: &str, bytes: &[u8]) -> DecodeResult<Json> {
    let schema = schema();
    let at = schema.find(message).ok_or(DecodeError("unknown message type"))?;
    Reader { schema, depth: 0 }.message(&schema.messages[at], bytes)
}

/// An undecoded field value.
enum Raw<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

struct Reader {
    schema: &'static Schema,
    depth: usize,
}

fn varint(bytes: &mut &[u8]) -> DecodeResult<u64> {
    decode_varint(bytes).map_err(|_e| DecodeError("invalid varint"))
}

fn take<'a>(bytes: &mut &'a [u8], n: u64) -> DecodeResult<&'a [u8]> {
    let n = usize::try_from(n).ok().filter(|n| *n <= bytes.len());
    let (taken, rest) = bytes.split_at(n.ok_or(DecodeError("truncated field"))?);
    *bytes = rest;
    Ok(taken)
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |n, byte| n << 8 | u64::from(*byte))
}

fn next<'a>(bytes: &mut &'a [u8]) -> DecodeResult<(u32, Raw<'a>)> {
    let (number, wire) = decode_key(bytes).map_err(|_e| DecodeError("invalid field key"))?;
    let raw = match wire {
        WireType::Varint => Raw::Number(varint(bytes)?),
        WireType::SixtyFourBit => Raw::Number(little_endian(take(bytes, 8)?)),
        WireType::LengthDelimited => {
            let length = varint(bytes)?;
            Raw::Bytes(take(bytes, length)?)
        }
        WireType::ThirtyTwoBit => Raw::Number(little_endian(take(bytes, 4)?)),
        WireType::StartGroup | WireType::EndGroup => return Err(DecodeError("unsupported wire type")),
    };
    Ok((number, raw))
}

impl Reader {
    fn message(&mut self, message: &Message, bytes: &[u8]) -> DecodeResult<Json> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(DecodeError("message nested too deeply"));
        }
        let fields = self.fields(message, bytes)?;
        self.depth -= 1;
        Ok(match message.form {
            Form::Plain => Json::Object(fields),
            Form::Any => self.any(&fields)?,
            Form::Duration => duration(&fields),
            Form::Wrapper => match fields.into_iter().next() {
                Some((_, value)) => value,
                None => self.zero(&message.fields),
            },
            Form::Struct => fields.get("fields").cloned().unwrap_or_else(|| json!({})),
            Form::List => fields.get("values").cloned().unwrap_or_else(|| json!([])),
            Form::Value => {
                fields.into_iter().next().map_or(Json::Null, |(name, value)| match name.as_str() {
                    "null_value" => Json::Null,
                    _ => value,
                })
            }
        })
    }

    /// Returns the default value of an empty wrapper message.
    fn zero(&self, fields: &[Field]) -> Json {
        match fields.first().map(|f| &f.kind) {
            Some(Kind::Bool) => json!(false),
            Some(Kind::String | Kind::Bytes) => json!(""),
            _ => json!(0),
        }
    }

    fn fields(&mut self, message: &Message, mut bytes: &[u8]) -> DecodeResult<Map<String, Json>> {
        let mut out = Map::new();
        while !bytes.is_empty() {
            let (number, raw) = next(&mut bytes)?;
            let Some(field) = message.fields.iter().find(|f| f.number == number) else { continue };
            if let Kind::Map(types) = &field.kind {
                let Raw::Bytes(entry) = raw else {
                    return Err(DecodeError("invalid wire type for a map entry"));
                };
                let (key, value) = self.entry(&types.0, &types.1, entry)?;
                let map = out.entry(field.name).or_insert_with(|| json!({}));
                if let Json::Object(map) = map {
                    map.insert(key, value);
                }
                continue;
            }
            if !field.many {
                out.insert(field.name.to_owned(), self.one(&field.kind, raw)?);
                continue;
            }
            let mut new = Vec::new();
            match raw {
                Raw::Bytes(mut packed) if field.kind.is_packed() => {
                    while !packed.is_empty() {
                        let number = match field.kind {
                            Kind::Double => little_endian(take(&mut packed, 8)?),
                            Kind::Float => little_endian(take(&mut packed, 4)?),
                            _ => varint(&mut packed)?,
                        };
                        new.push(self.one(&field.kind, Raw::Number(number))?);
                    }
                }
                raw => new.push(self.one(&field.kind, raw)?),
            }
            if let Json::Array(list) = out.entry(field.name).or_insert_with(|| json!([])) {
                list.append(&mut new);
            }
        }
        Ok(out)
    }

    fn entry(&mut self, key: &Kind, value: &Kind, mut bytes: &[u8]) -> DecodeResult<(String, Json)> {
        let (mut name, mut out) = (String::new(), Json::Null);
        while !bytes.is_empty() {
            match next(&mut bytes)? {
                (1, raw) => {
                    name = match self.one(key, raw)? {
                        Json::String(text) => text,
                        other => other.to_string(),
                    }
                }
                (2, raw) => out = self.one(value, raw)?,
                _ => {}
            }
        }
        Ok((name, out))
    }

    fn one(&mut self, kind: &Kind, raw: Raw<'_>) -> DecodeResult<Json> {
        #[allow(clippy::cast_possible_truncation, reason = "32-bit values are read into a u64")]
        Ok(match (kind, raw) {
            (Kind::String, Raw::Bytes(bytes)) => {
                let text = std::str::from_utf8(bytes)
                    .map_err(|_e| DecodeError("invalid UTF-8 in a string field"))?;
                text.into()
            }
            (Kind::Bytes, Raw::Bytes(bytes)) => STANDARD.encode(bytes).into(),
            (Kind::Message(at), Raw::Bytes(bytes)) => self.message(&self.schema.messages[*at], bytes)?,
            (Kind::Bool, Raw::Number(n)) => (n != 0).into(),
            (Kind::Double, Raw::Number(n)) => f64::from_bits(n).into(),
            (Kind::Float, Raw::Number(n)) => f32::from_bits(n as u32).into(),
            (Kind::Int32 | Kind::Int64, Raw::Number(n)) => n.cast_signed().into(),
            (Kind::Uint32 | Kind::Uint64, Raw::Number(n)) => n.into(),
            (Kind::Enum(at), Raw::Number(n)) => {
                let number = n as u32;
                let named = self.schema.enums[*at].values.iter().find(|(_, v)| v.cast_unsigned() == number);
                named.map_or_else(|| number.into(), |(name, _)| (*name).into())
            }
            _ => return Err(DecodeError("wire type does not match the field type")),
        })
    }

    fn any(&mut self, fields: &Map<String, Json>) -> DecodeResult<Json> {
        let text = |name: &str| fields.get(name).and_then(Json::as_str).unwrap_or_default();
        let (url, value) = (text("type_url"), text("value"));
        let name = url.rsplit('/').next().unwrap_or(url);
        let Some(at) = self.schema.find(name) else { return Ok(json!({ "@type": url, "value": value })) };
        let bytes = STANDARD.decode(value).map_err(|_e| DecodeError("invalid value in an Any"))?;
        self.depth += 1;
        let inner = self.message(&self.schema.messages[at], &bytes)?;
        self.depth -= 1;
        Ok(match (self.schema.messages[at].form, inner) {
            (Form::Plain, Json::Object(mut fields)) => {
                fields.insert("@type".into(), url.into());
                Json::Object(fields)
            }
            (_, inner) => json!({ "@type": url, "value": inner }),
        })
    }
}

fn duration(fields: &Map<String, Json>) -> Json {
    let part = |name: &str| fields.get(name).and_then(Json::as_i64).unwrap_or(0);
    let (seconds, nanos) = (part("seconds"), part("nanos"));
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let (seconds, nanos) = (seconds.unsigned_abs(), nanos.unsigned_abs());
    let text = match nanos {
        0 => format!("{sign}{seconds}s"),
        _ => format!("{sign}{seconds}.{}s", format!("{nanos:09}").trim_end_matches('0')),
    };
    text.into()
}
