//! The prost codec of all generated services.
//!
//! It differs from `tonic-prost` in two ways: buffers start empty instead of at 8 KiB per stream and direction, and a malformed request
//! is `INVALID_ARGUMENT` instead of `INTERNAL`.

use prost::Message;
use std::marker::PhantomData;
use tonic::{
    Code, Status,
    codec::{self, BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// Largest request message in bytes. A proxy with thousands of resources sends less than 1 MiB.
pub const MESSAGE_MAX: usize = 4 << 20;

/// Encodes responses of type `E` and decodes requests of type `D`.
pub struct Codec<E, D>(PhantomData<fn(E) -> D>);

impl<E, D> Default for Codec<E, D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E: Message + 'static, D: Message + Default + 'static> codec::Codec for Codec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<E: Message, D> Encoder for Codec<E, D> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, message: E, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message.encode(buffer).map_err(|e| Status::internal(e.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        unbuffered()
    }
}

impl<E, D: Message + Default> Decoder for Codec<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        D::decode(buffer)
            .map(Some)
            .map_err(|e| Status::invalid_argument(format!("the request cannot be read: {e}")))
    }

    fn buffer_settings(&self) -> BufferSettings {
        unbuffered()
    }
}

/// Disables preallocation and batching. The buffer size is 1 rather than 0, because tonic's compression divides by it.
fn unbuffered() -> BufferSettings {
    BufferSettings::new(1, 0)
}

/// Maps tonic's `OUT_OF_RANGE` for an oversized message to the `RESOURCE_EXHAUSTED` that clients expect. Services must therefore not return
/// `OUT_OF_RANGE` themselves.
pub(crate) fn correct_size_error(status: Status) -> Status {
    if status.code() == Code::OutOfRange { Status::resource_exhausted(status.message()) } else { status }
}
