//! The one module that names the binary codec.
//!
//! Everything stored or sent begins with the format that it needs, one byte. That byte also selects the layout of extensible records:
//! positional up to format 3, and with tagged fields from [`TAGGED`] on. Decoding is bounded and never panics.
//!
//! The generic entry points are `#[inline(never)]`, which lets dependent crates reuse an instance instead of compiling it again.

mod extensible;
mod layout;
mod tags;

pub(crate) use extensible::{Added, Frozen, Packed, deserialize, extensible, serialize};
pub(crate) use layout::is_tagged;
pub use layout::{Critical, Needs, lowest, reading};
pub use tags::Unknown;
pub(crate) use tags::{Tag, Tags};
#[cfg(test)]
pub(crate) use tests::check_recorded;

use crate::format::{FIRST, FORMAT, TAGGED};
use bincode::error::{DecodeError, EncodeError};
use layout::Layout;
use serde::{Serialize, de::DeserializeOwned};

/// Largest message that [`decode`] accepts, bytes.
pub const DECODE_BYTES_MAX: usize = 256 << 20;

/// Why bytes could not be turned into a value. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The value cannot be represented (a sequence without length, …): a programming error of the caller.
    #[error("cannot encode: {0}")]
    Encode(String),
    /// Not a message of ours, or a damaged one.
    #[error("cannot decode: {0}")]
    Decode(String),
    /// Written for newer programs.
    #[error("it {}", crate::format::needs(*.0, FORMAT))]
    Version(u8),
    /// Bytes were left over.
    #[error("{0} bytes after the end of the message")]
    Trailing(usize),
    /// The reader would ignore a field that restricts access.
    #[error("the field {} restricts access, and {}: upgrade the agent that asks", .0.field, crate::format::needs(.0.format, *.1))]
    Critical(Critical, u8),
}

impl From<EncodeError> for CodecError {
    fn from(error: EncodeError) -> Self {
        Self::Encode(if let EncodeError::OtherString(text) = error { text } else { error.to_string() })
    }
}

impl From<DecodeError> for CodecError {
    fn from(error: DecodeError) -> Self {
        Self::Decode(if let DecodeError::OtherString(text) = error { text } else { error.to_string() })
    }
}

fn config() -> bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<DECODE_BYTES_MAX>,
> {
    bincode::config::standard().with_limit::<DECODE_BYTES_MAX>()
}

/// A buffer, or nothing while a value is only inspected. Both are one type, so that each serializer is compiled once.
struct Output<'a>(Option<&'a mut Vec<u8>>);

impl bincode::enc::write::Writer for Output<'_> {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        if let Some(out) = &mut self.0 {
            out.extend_from_slice(bytes);
        }
        Ok(())
    }
}

/// Writes a value in the current layout, without a format byte.
#[inline(never)]
fn write<T: Serialize + ?Sized>(value: &T, out: Option<&mut Vec<u8>>) -> Result<(), CodecError> {
    Ok(bincode::serde::encode_into_writer(value, Output(out), config())?)
}

/// Reads a value that fills `bytes`, in the current layout.
#[inline(never)]
pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (value, used) = bincode::serde::decode_from_slice(bytes, config())?;
    if used == bytes.len() { Ok(value) } else { Err(CodecError::Trailing(bytes.len() - used)) }
}

/// Reads the first fields of a message and ignores the rest. They must have the same layout in every format.
pub(crate) fn peek<T: DeserializeOwned>(message: &[u8]) -> Option<T> {
    bincode::serde::decode_from_slice(message.get(1..)?, config()).ok().map(|(value, _)| value)
}

/// Appends `value` to `out` in the lowest format that holds it, but at least in `format`.
///
/// # Errors
/// [`CodecError::Encode`] when the value has no binary form; `out` may then hold a partial message.
pub fn encode_into<T: Serialize + ?Sized>(
    format: u8,
    value: &T,
    out: &mut Vec<u8>,
) -> Result<(), CodecError> {
    let start = out.len();
    out.push(format);
    let (written, needed) = lowest(format, || {
        out.truncate(start + 1);
        write(value, Some(out))
    });
    out[start] = needed;
    written
}

/// A message in the lowest layout that holds `value`. Every program that knows the layout can open it, and meets newer fields as
/// unknown tags.
///
/// # Errors
/// [`CodecError::Encode`] when the value has no binary form.
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    encode_sized(0, value)
}

/// The same, for a message that is expected to have about `bytes`.
///
/// # Errors
/// As [`encode`].
pub fn encode_sized<T: Serialize + ?Sized>(bytes: usize, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut out = Vec::with_capacity(bytes + 128);
    encode_into(FIRST, value, &mut out)?;
    out[0] = out[0].min(TAGGED);
    Ok(out)
}

/// The message of `value` with another last field, given as its own message from [`encode`]. That field is `placeholder` in `value`, and
/// no part of `value` may be an extensible record.
///
/// # Errors
/// [`CodecError::Encode`] when `value` has no binary form or does not end with `placeholder`, or `last` is empty.
pub fn encode_with_last<T: Serialize, L: Serialize>(
    value: &T,
    placeholder: &L,
    last: &[u8],
) -> Result<Vec<u8>, CodecError> {
    let (whole, end) = (encode(value)?, encode(placeholder)?);
    let (head, (format, last)) = whole[1..]
        .strip_suffix(&end[1..])
        .zip(last.split_first())
        .ok_or_else(|| CodecError::Encode("the last field cannot be replaced".into()))?;
    Ok([&[*format], head, last].concat())
}

/// A message for programs that understand `format` and all fields of `value`: others refuse it by its first byte.
///
/// # Errors
/// [`CodecError::Encode`] when the value has no binary form.
pub fn encode_as<T: Serialize + ?Sized>(format: u8, value: &T) -> Result<Vec<u8>, CodecError> {
    let mut out = Vec::with_capacity(128);
    encode_into(format, value, &mut out)?;
    Ok(out)
}

/// A message that a program of format `reader` can decode. Before format 4, it lacks the optional fields that the reader does not know.
///
/// # Errors
/// [`CodecError::Critical`] when the reader does not know a critical field, and [`CodecError::Encode`].
pub fn encode_for<T: Serialize + ?Sized>(reader: u8, value: &T) -> Result<Vec<u8>, CodecError> {
    if let Some(critical) = needs(value).withheld_from(reader) {
        return Err(CodecError::Critical(critical, reader));
    }
    if reader >= TAGGED {
        return encode(value);
    }
    let mut out = vec![FIRST];
    layout::scoped(Layout::Lossy, || write(value, Some(&mut out))).0?;
    Ok(out)
}

/// What the tagged fields of `value` require of a reader.
pub fn needs<T: Serialize + ?Sized>(value: &T) -> Needs {
    // A value without a binary form is reported when it is encoded.
    layout::scoped(Layout::WHOLE, || write(value, None)).1
}

/// `value` without the fields that are newer than `format`, critical or not.
///
/// # Errors
/// [`CodecError::Encode`] when the value has no binary form.
pub fn without_newer<T: Serialize + DeserializeOwned>(format: u8, value: &T) -> Result<T, CodecError> {
    let mut out = vec![TAGGED];
    layout::scoped(Layout::Tagged { up_to: format }, || write(value, Some(&mut out))).0?;
    decode(&out)
}

/// Reads one value that fills `bytes` completely.
///
/// # Errors
/// [`CodecError::Version`], [`CodecError::Trailing`], and [`CodecError::Decode`], also for an unknown critical field.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (&version, rest) = bytes.split_first().ok_or_else(|| CodecError::Decode("empty message".into()))?;
    if !(FIRST..=FORMAT).contains(&version) {
        return Err(CodecError::Version(version));
    }
    reading(version, || read(rest), CodecError::Decode)
}

/// The deepest nesting of a recursive type that [`nested`] decodes.
pub const NESTED_MAX: u32 = 4;

thread_local! {
    static NESTED: std::cell::Cell<u32> = const { std::cell::Cell::new(0) };
}

/// Leaves a level when it is dropped.
struct Level;

impl Level {
    fn enter() -> Option<Self> {
        NESTED.with(|n| {
            let deeper = n.get() + 1;
            (deeper <= NESTED_MAX).then(|| {
                n.set(deeper);
                Self
            })
        })
    }
}

impl Drop for Level {
    fn drop(&mut self) {
        NESTED.with(|n| n.set(n.get() - 1));
    }
}

/// For fields that hold values of the type that they are in: a few bytes for each level would otherwise be enough to run a
/// reader out of stack.
pub fn nested<'de, D: serde::Deserializer<'de>, T: serde::Deserialize<'de>>(from: D) -> Result<T, D::Error> {
    let _level = Level::enter()
        .ok_or_else(|| <D::Error as serde::de::Error>::custom("a message is nested too deeply"))?;
    T::deserialize(from)
}

#[cfg(test)]
mod tests;
