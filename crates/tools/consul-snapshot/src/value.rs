//! MessagePack values as Consul writes them, decoded within limits.
//!
//! Consul uses one type for text and bytes, and stores times as bytes, so the field decides what a raw value means.

use crate::{Error, Result, damaged};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rmp::Marker;
use serde_json::Value as Json;
use std::io::{self, Read};
use types::{Str, Tenancy, record::RaftIndex};

const RECORD_BYTES_MAX: u64 = 32 << 20;
const RECORD_VALUES_MAX: u64 = 1_000_000;
const DEPTH_MAX: usize = 100;
/// The maximum number of bytes preallocated for a raw value.
const RESERVED_BYTES_MAX: u64 = 64 << 10;
/// The highest Raft index accepted from a snapshot. It leaves room for the indexes of writes after the restore.
const INDEX_MAX: u64 = 1 << 62;
/// Seconds from the year 1, where Go's times begin, to 1970.
const UNIX_EPOCH_S: i64 = 62_135_596_800;
/// Names of the record fields that hold a timestamp.
const TIMES: [&str; 10] = [
    "CreateTime",
    "ExpirationTime",
    "CreatedAt",
    "UpdatedAt",
    "LegacyCreateTime",
    "LegacyUpdateTime",
    "LastTransitionTime",
    "NotBefore",
    "NotAfter",
    "RotatedOutAt",
];

/// A decoded value. It has no `Debug`, because it may hold secrets.
#[derive(Clone, Default)]
pub(crate) enum Value {
    #[default]
    Nil,
    Bool(bool),
    Int(i128),
    Float(f64),
    Raw(Vec<u8>),
    List(Vec<Self>),
    Map(Vec<(Str, Self)>),
}

/// Reads one value. Returns it with its size in bytes.
pub(crate) fn read(input: &mut dyn Read) -> Result<(Value, u64)> {
    let mut decoder = Decoder { input, bytes: 0, values: 0 };
    let value = decoder.value(0)?;
    Ok((value, decoder.bytes))
}

struct Decoder<'a> {
    input: &'a mut dyn Read,
    bytes: u64,
    values: u64,
}

fn read_error(error: io::Error) -> Error {
    if error.kind() == io::ErrorKind::UnexpectedEof { damaged("it ends early") } else { Error::Read(error) }
}

impl Decoder<'_> {
    fn count_bytes(&mut self, length: u64) -> Result<()> {
        self.bytes += length;
        if self.bytes > RECORD_BYTES_MAX {
            return Err(damaged(format!("it is larger than {RECORD_BYTES_MAX} bytes")));
        }
        Ok(())
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.count_bytes(N as u64)?;
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes).map_err(read_error)?;
        Ok(bytes)
    }

    fn unsigned<const N: usize>(&mut self) -> Result<u64> {
        Ok(self.fixed::<N>()?.into_iter().fold(0, |n, byte| n << 8 | u64::from(byte)))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        self.values += 1;
        if self.values > RECORD_VALUES_MAX {
            return Err(damaged(format!("it has more than {RECORD_VALUES_MAX} values")));
        }
        if depth > DEPTH_MAX {
            return Err(damaged(format!("it is nested more than {DEPTH_MAX} levels deep")));
        }
        let marker = Marker::from_u8(self.fixed::<1>()?[0]);
        let number = match marker {
            Marker::FixStr(n) | Marker::FixArray(n) | Marker::FixMap(n) | Marker::FixPos(n) => n.into(),
            Marker::U8 | Marker::Str8 | Marker::Bin8 | Marker::Ext8 => self.unsigned::<1>()?,
            Marker::U16 | Marker::Str16 | Marker::Bin16 | Marker::Ext16 | Marker::Array16 | Marker::Map16 => {
                self.unsigned::<2>()?
            }
            Marker::U32 | Marker::Str32 | Marker::Bin32 | Marker::Ext32 | Marker::Array32 | Marker::Map32 => {
                self.unsigned::<4>()?
            }
            Marker::U64 => self.unsigned::<8>()?,
            Marker::FixExt1 => 1,
            Marker::FixExt2 => 2,
            Marker::FixExt4 => 4,
            Marker::FixExt8 => 8,
            Marker::FixExt16 => 16,
            _ => 0,
        };
        Ok(match marker {
            Marker::Reserved => return Err(damaged("it is not MessagePack")),
            Marker::Null => Value::Nil,
            Marker::True | Marker::False => Value::Bool(marker == Marker::True),
            Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
                Value::Int(number.into())
            }
            Marker::FixNeg(n) => Value::Int(n.into()),
            Marker::I8 => Value::Int(i8::from_be_bytes(self.fixed()?).into()),
            Marker::I16 => Value::Int(i16::from_be_bytes(self.fixed()?).into()),
            Marker::I32 => Value::Int(i32::from_be_bytes(self.fixed()?).into()),
            Marker::I64 => Value::Int(i64::from_be_bytes(self.fixed()?).into()),
            // Widen through the shortest decimal representation, so that 90.1 does not become 90.0999985.
            Marker::F32 => {
                Value::Float(f32::from_be_bytes(self.fixed()?).to_string().parse().map_err(damaged)?)
            }
            Marker::F64 => Value::Float(f64::from_be_bytes(self.fixed()?)),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => self.raw(number)?,
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => self.raw(number)?,
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                Value::List((0..number).map(|_| self.value(depth + 1)).collect::<Result<_>>()?)
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                Value::Map((0..number).map(|_| self.pair(depth + 1)).collect::<Result<_>>()?)
            }
            // A MessagePack extension, including its type byte. Converted record types never contain one.
            _ => self.raw(number + 1)?,
        })
    }

    fn pair(&mut self, depth: usize) -> Result<(Str, Value)> {
        let key = match self.value(depth)? {
            Value::Raw(text) => Str::new(String::from_utf8_lossy(&text)),
            // In `bound-api-gateway` entries, the keys of the service map are themselves maps. Use their `Name` field as the key.
            other => other.text("Name").unwrap_or_default(),
        };
        Ok((key, self.value(depth)?))
    }

    fn raw(&mut self, length: u64) -> Result<Value> {
        self.count_bytes(length)?;
        let mut bytes = Vec::new();
        while (bytes.len() as u64) < length {
            let at = bytes.len();
            bytes.resize(at + (length - at as u64).min(RESERVED_BYTES_MAX) as usize, 0);
            self.input.read_exact(&mut bytes[at..]).map_err(read_error)?;
        }
        Ok(Value::Raw(bytes))
    }
}

fn wrong(key: &str, wanted: &str) -> Error {
    damaged(format!("{key} is not {wanted}"))
}

/// Rejects a Raft index so high that later writes could overflow it.
pub(crate) fn checked_index(index: u64) -> Result<u64> {
    if index <= INDEX_MAX { Ok(index) } else { Err(damaged(format!("index {index} is too high"))) }
}

/// Converts Go's binary time encoding (version, seconds since year 1, nanoseconds, zone) to Unix milliseconds.
fn unix_ms(raw: &[u8]) -> Option<i64> {
    let ([1, time @ .., _, _] | [2, time @ .., _, _, _]) = raw else { return None };
    let (seconds, nanos) = time.split_first_chunk()?;
    let nanos = u32::from_be_bytes(nanos.try_into().ok()?);
    let seconds = i64::from_be_bytes(*seconds);
    // Bound the seconds, so that the conversion to milliseconds cannot overflow.
    (0..1 << 40).contains(&seconds).then(|| (seconds - UNIX_EPOCH_S) * 1000 + i64::from(nanos / 1_000_000))
}

/// The accessors return the zero value for a missing field, and an error for a field of the wrong type.
impl Value {
    pub(crate) fn get(&self, key: &str) -> &Self {
        static NIL: Value = Value::Nil;
        let Self::Map(fields) = self else { return &NIL };
        fields.iter().find(|(name, _)| name == key).map_or(&NIL, |(_, value)| value)
    }

    /// Removes and returns a field of a map; `Nil` if it is missing.
    pub(crate) fn take(&mut self, key: &str) -> Self {
        let Self::Map(fields) = self else { return Self::Nil };
        fields.iter().position(|(name, _)| name == key).map_or(Self::Nil, |at| fields.remove(at).1)
    }

    pub(crate) fn is_nil(&self) -> bool {
        matches!(self, Self::Nil)
    }

    /// Returns the bytes of a MessagePack string. `name` identifies the field in the error message.
    pub(crate) fn as_bytes(&self, name: &str) -> Result<&[u8]> {
        match self {
            Self::Nil => Ok(&[]),
            Self::Raw(bytes) => Ok(bytes),
            _ => Err(wrong(name, "a string")),
        }
    }

    pub(crate) fn bytes(&self, key: &str) -> Result<&[u8]> {
        self.get(key).as_bytes(key)
    }

    /// Reads the field `key` as a string. Invalid UTF-8 is replaced, as in Consul's responses.
    pub(crate) fn text(&self, key: &str) -> Result<Str> {
        Ok(Str::new(String::from_utf8_lossy(self.bytes(key)?)))
    }

    pub(crate) fn texts(&self, key: &str) -> Result<Vec<Str>> {
        self.list(key)?
            .iter()
            .map(|item| Ok(Str::new(String::from_utf8_lossy(item.as_bytes(key)?))))
            .collect()
    }

    pub(crate) fn list(&self, key: &str) -> Result<&[Self]> {
        match self.get(key) {
            Self::Nil => Ok(&[]),
            Self::List(items) => Ok(items),
            _ => Err(wrong(key, "a list")),
        }
    }

    pub(crate) fn flag(&self, key: &str) -> Result<bool> {
        match self.get(key) {
            Self::Nil => Ok(false),
            Self::Bool(flag) => Ok(*flag),
            _ => Err(wrong(key, "a boolean")),
        }
    }

    pub(crate) fn int<T: TryFrom<i128> + Default>(&self, key: &str) -> Result<T> {
        match self.get(key) {
            Self::Nil => Ok(T::default()),
            Self::Int(n) => T::try_from(*n).map_err(|_range| wrong(key, "within its range")),
            _ => Err(wrong(key, "an integer")),
        }
    }

    /// Reads the timestamp field `key` as Unix milliseconds; 0 if it is not set.
    pub(crate) fn time_ms(&self, key: &str) -> Result<i64> {
        match self.bytes(key)? {
            [] => Ok(0),
            raw => unix_ms(raw).map(|ms| ms.max(0)).ok_or_else(|| wrong(key, "a time")),
        }
    }

    pub(crate) fn index(&self) -> Result<RaftIndex> {
        let (create, modify) = (self.int("CreateIndex")?, self.int("ModifyIndex")?);
        Ok(RaftIndex { create: checked_index(create)?, modify: checked_index(modify)? })
    }

    pub(crate) fn tenancy(&self) -> Result<Tenancy> {
        Ok(Tenancy::new(&self.text("Partition")?, &self.text("Namespace")?))
    }

    /// Whether Consul Enterprise wrote this object. The community edition writes no namespace or partition field.
    pub(crate) fn is_enterprise(&self) -> bool {
        !(self.get("Partition").is_nil() && self.get("Namespace").is_nil())
    }

    /// The value as the HTTP API shows it, except that durations stay nanoseconds.
    pub(crate) fn json(&self) -> Json {
        self.json_of("", "")
    }

    fn json_of(&self, parent: &str, key: &str) -> Json {
        match self {
            Self::Nil => Json::Null,
            Self::Bool(flag) => Json::Bool(*flag),
            Self::Int(n) => serde_json::Number::from_i128(*n).map_or(Json::Null, Json::Number),
            // Consul stores every number that it received as JSON as a float, so convert whole numbers back to integers.
            Self::Float(n) if n.fract() == 0.0 && n.abs() < 9e18 => Json::from(*n as i64),
            Self::Float(n) => Json::from(*n),
            Self::Raw(raw) if matches!((parent, key), ("", "Hash") | ("TrustedCA", "InlineBytes")) => {
                Json::from(STANDARD.encode(raw))
            }
            Self::Raw(raw) => match unix_ms(raw).filter(|_| TIMES.contains(&key)) {
                Some(ms) => Json::from(api::time::rfc3339(ms)),
                None => Json::from(String::from_utf8_lossy(raw)),
            },
            Self::List(items) => items.iter().map(|item| item.json_of(parent, key)).collect(),
            Self::Map(fields) => Json::Object(
                fields.iter().map(|(name, value)| (name.to_string(), value.json_of(key, name))).collect(),
            ),
        }
    }

    /// The value as the body of an API request.
    pub(crate) fn body(&self) -> Vec<u8> {
        self.json().to_string().into_bytes()
    }
}
