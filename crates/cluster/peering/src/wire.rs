//! Reads and writes protobuf fields without intermediate structs.
//!
//! Peering resources avoid generated structs for two reasons. First, decoding a repeated field can allocate a hundred times the input's
//! size before any limit is checked.
//! Second, every change resends the whole service, so copying its rows into structs would dominate the latency.

use crate::error::Refusal;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const DELIMITED: u64 = 2;
const FIXED32: u64 = 5;

fn malformed() -> Refusal {
    Refusal::invalid("malformed protobuf")
}

#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Varint(u64),
    Delimited(&'a [u8]),
    Fixed,
}

impl<'a> Value<'a> {
    pub fn bytes(self) -> Result<&'a [u8], Refusal> {
        if let Self::Delimited(bytes) = self { Ok(bytes) } else { Err(malformed()) }
    }

    pub fn text(self) -> Result<&'a str, Refusal> {
        str::from_utf8(self.bytes()?).map_err(|_utf8| Refusal::invalid("a string is not UTF-8"))
    }

    pub fn int(self) -> Result<i64, Refusal> {
        if let Self::Varint(value) = self { Ok(value.cast_signed()) } else { Err(malformed()) }
    }
}

/// Calls `visit` with the number and value of each field of a message.
pub(crate) fn fields<'a>(
    mut message: &'a [u8],
    mut visit: impl FnMut(u64, Value<'a>) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let varint = |input: &mut &[u8]| decode_varint(input).map_err(|_varint| malformed());
    let take = |input: &mut &'a [u8], len: u64| {
        usize::try_from(len).ok().and_then(|len| input.split_off(..len)).ok_or_else(malformed)
    };
    while !message.is_empty() {
        let key = varint(&mut message)?;
        let value = match key & 7 {
            VARINT => Value::Varint(varint(&mut message)?),
            DELIMITED => {
                let len = varint(&mut message)?;
                Value::Delimited(take(&mut message, len)?)
            }
            FIXED64 => take(&mut message, 8).map(|_| Value::Fixed)?,
            FIXED32 => take(&mut message, 4).map(|_| Value::Fixed)?,
            _ => return Err(malformed()),
        };
        visit(key >> 3, value)?;
    }
    Ok(())
}

#[derive(Default)]
pub(crate) struct Writer(pub Vec<u8>);

impl Writer {
    /// Writes a string unless it is empty.
    pub fn text(&mut self, field: u64, text: &str) {
        if !text.is_empty() {
            self.element(field, text);
        }
    }

    /// Writes an element of a repeated string.
    pub fn element(&mut self, field: u64, text: &str) {
        encode_varint(field << 3 | DELIMITED, &mut self.0);
        encode_varint(text.len() as u64, &mut self.0);
        self.0.extend_from_slice(text.as_bytes());
    }

    /// Writes a number unless it is 0.
    pub fn int(&mut self, field: u64, value: i64) {
        if value != 0 {
            encode_varint(field << 3 | VARINT, &mut self.0);
            encode_varint(value.cast_unsigned(), &mut self.0);
        }
    }

    /// Writes a nested message.
    pub fn message(&mut self, field: u64, write: impl FnOnce(&mut Self)) {
        encode_varint(field << 3 | DELIMITED, &mut self.0);
        // Reserve one byte for the length varint, which usually suffices. If it needs more, the content is shifted.
        let at = self.0.len();
        self.0.push(0);
        write(self);
        let end = self.0.len();
        let len = (end - at - 1) as u64;
        let width = encoded_len_varint(len);
        if width > 1 {
            self.0.resize(end + width - 1, 0);
            self.0.copy_within(at + 1..end, at + width);
        }
        encode_varint(len, &mut &mut self.0[at..at + width]);
    }
}
