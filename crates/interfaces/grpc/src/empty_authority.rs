//! Accepts the empty `:authority` header that consul-dataplane and Consul's Kubernetes controllers send.
//!
//! The `h2` crate resets a stream with an empty `:authority`, but accepts one without that header. grpc-go encodes it as a one-byte index
//! into HPACK's static table (RFC 7541, appendix A), after the other pseudo-headers. This module replaces that byte with the index of an
//! empty `accept` header, so frame lengths and the dynamic table do not change. Other encodings pass through to `h2`.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
const TYPE_HEADERS: u8 = 1;
const FLAGS_PADDED_OR_PRIORITY: u8 = 0x08 | 0x20;
const EMPTY_AUTHORITY: u8 = 0x80 | 1;
const EMPTY_ACCEPT: u8 = 0x80 | 19;

/// The HPACK parser state at the next byte of a frame's payload.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    /// At the start of an HPACK header field.
    Field,
    /// Within the continuation bytes of an HPACK integer.
    Integer,
    /// At the length byte of an HPACK literal value.
    Length,
    /// Within an HPACK literal value, with this many bytes left.
    Value(u8),
    /// The rest of the frame needs no inspection.
    Skip,
}

impl Position {
    /// Returns the HPACK scanner's state after it consumes `byte` (RFC 7541, section 6).
    fn after(self, byte: u8) -> Self {
        match (self, byte) {
            // An indexed field or a table size update.
            (Self::Field, 0xff | 0x3f) | (Self::Integer, 0x80..) => Self::Integer,
            (Self::Field, 0x80.. | 0x20..=0x3e) | (Self::Integer, _) => Self::Field,
            // A literal `:method`, `:path` or `:scheme`, with or without indexing.
            (Self::Field, 0x42..=0x47 | 0x02..=0x07) => Self::Length,
            (Self::Length, 0x01..=0x7e | 0x81..=0xfe) => Self::Value(byte & 0x7f),
            (Self::Value(..=1), _) => Self::Field,
            (Self::Value(left), _) => Self::Value(left - 1),
            (Self::Field | Self::Length | Self::Skip, _) => Self::Skip,
        }
    }
}

/// Wraps the server side of an HTTP/2 connection, and replaces empty `:authority` headers in its input.
pub(crate) struct AcceptEmptyAuthority<T> {
    io: T,
    header: [u8; FRAME_HEADER_BYTES],
    header_filled: usize,
    payload_left: usize,
    position: Position,
}

impl<T> AcceptEmptyAuthority<T> {
    pub(crate) fn new(io: T) -> Self {
        Self {
            io,
            header: [0; FRAME_HEADER_BYTES],
            header_filled: 0,
            payload_left: PREFACE_BYTES,
            position: Position::Skip,
        }
    }

    fn rewrite(&mut self, mut bytes: &mut [u8]) {
        while let Some(byte) = bytes.first_mut() {
            let mut consumed = 1;
            if self.payload_left == 0 {
                self.read_frame_header(*byte);
            } else if self.position == Position::Skip {
                consumed = self.payload_left.min(bytes.len());
                self.payload_left -= consumed;
            } else {
                if self.position == Position::Field && *byte == EMPTY_AUTHORITY {
                    *byte = EMPTY_ACCEPT;
                }
                self.position = self.position.after(*byte);
                self.payload_left -= 1;
            }
            bytes = &mut bytes[consumed..];
        }
    }

    fn read_frame_header(&mut self, byte: u8) {
        self.header[self.header_filled] = byte;
        self.header_filled = (self.header_filled + 1) % FRAME_HEADER_BYTES;
        if self.header_filled == 0 {
            let [high, middle, low, kind, flags, ..] = self.header;
            self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
            let starts_with_field = kind == TYPE_HEADERS && flags & FLAGS_PADDED_OR_PRIORITY == 0;
            self.position = if starts_with_field { Position::Field } else { Position::Skip };
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for AcceptEmptyAuthority<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(cx, buf))?;
        self.rewrite(&mut buf.filled_mut()[start..]);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for AcceptEmptyAuthority<T> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{DATA, HEADERS, PREFACE, SETTINGS, frame};

    #[test]
    fn only_the_authority_changes_however_the_input_is_split() {
        let input = |authority| {
            [
                PREFACE.to_vec(),
                frame(SETTINGS, 0, 0, &[]),
                frame(DATA, 0, 0x81, &[0x81; 0x181]),
                // The byte that encodes an empty `:authority` also appears here in a table size, a value and another header. Those copies
                // must not be rewritten.
                frame(
                    HEADERS,
                    4,
                    1,
                    &[0x3f, 0x81, 1, 0x83, 0x45, 0x82, 0x81, 0x81, authority, 0x5f, 0x81, 0x81],
                ),
                // Here 0x81, the byte for an empty `:authority`, also appears in a multi-byte index and as a value length.
                frame(HEADERS, 4, 3, &[0xff, 0x81, 0, 0x05, 0x81, 0x81, authority]),
                // These frames contain 0x81, the byte for an empty `:authority`, in a length, a priority field and a pad length. It must
                // not be rewritten there.
                frame(HEADERS, 4, 5, &[[0x45, 0x7f].as_slice(), &[0x81; 200]].concat()),
                frame(HEADERS, 0x24, 7, &[0x81; 5]),
                frame(HEADERS, 0x0c, 9, &[0x81]),
            ]
            .concat()
        };
        for size in 1..=input(0).len() {
            let (mut bytes, mut reader) = (input(EMPTY_AUTHORITY), AcceptEmptyAuthority::new(()));
            bytes.chunks_mut(size).for_each(|chunk| reader.rewrite(chunk));
            assert_eq!(bytes, input(EMPTY_ACCEPT), "reads of {size} bytes");
        }
    }
}
