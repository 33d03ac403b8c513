//! Scans an HTTP/2 client's frames, for two tasks that h2 has no API for. The scanner counts requests, including those that h2 rejects. It
//! also rewrites the percent-encoded `:authority` that gRPC clients send on a Unix socket. h2 still validates every frame.

use crate::connection::HTTP2_PREFACE;
use std::ops::Range;

const HEADER_BYTES: usize = 9;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x4;
const PADDED_OR_PRIORITY: u8 = 0x28;
/// How much of a header block is searched for `:authority`. A prefix suffices, because pseudo-headers come first.
const SEARCHED_BYTES: usize = 1 << 10;

/// The state of the incremental frame scanner.
#[derive(Default)]
pub struct Frames {
    rewrites_authority: bool,
    /// The bytes of the current frame header received so far.
    header: Vec<u8>,
    /// Bytes remaining in the preface or the current payload.
    left: usize,
    /// The bytes of the current frame's payload seen so far, if the payload is being searched for `:authority`.
    block: Option<Vec<u8>>,
    /// The stream whose header block the current frame completes, or 0.
    completing: u32,
    last_stream: u32,
    requests: u64,
}

impl Frames {
    /// Creates a scanner. With `rewrites_authority`, it replaces each `%` in `:authority` with `_`. The length does not change, so the
    /// HPACK table stays in sync with the client's.
    pub fn new(rewrites_authority: bool) -> Self {
        Self { rewrites_authority, left: HTTP2_PREFACE.len(), ..Self::default() }
    }

    /// Returns the number of complete request heads seen.
    pub fn requests(&self) -> u64 {
        self.requests
    }

    /// Scans the next bytes of the connection, possibly rewriting them in place.
    pub fn pass(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() {
            let wanted = if self.left > 0 { self.left } else { HEADER_BYTES - self.header.len() };
            let (piece, rest) = bytes.split_at_mut(wanted.min(bytes.len()));
            if self.left > 0 {
                self.payload(piece);
            } else {
                self.frame_header(piece);
            }
            if self.left == 0 && self.completing > self.last_stream {
                self.last_stream = self.completing;
                self.requests += 1;
            }
            bytes = rest;
        }
    }

    fn frame_header(&mut self, piece: &[u8]) {
        self.header.extend_from_slice(piece);
        let [l0, l1, l2, kind, flags, s0, s1, s2, s3] = self.header[..] else { return };
        self.header.clear();
        self.left = u32::from_be_bytes([0, l0, l1, l2]) as usize;
        let completes = matches!(kind, HEADERS | CONTINUATION) && flags & END_HEADERS != 0;
        self.completing = if completes { u32::from_be_bytes([s0 & 0x7f, s1, s2, s3]) } else { 0 };
        self.block =
            (self.rewrites_authority && kind == HEADERS && flags & PADDED_OR_PRIORITY == 0).then(Vec::new);
    }

    fn payload(&mut self, piece: &mut [u8]) {
        self.left -= piece.len();
        let Some(block) = self.block.as_mut().filter(|block| block.len() < SEARCHED_BYTES) else { return };
        let offset = block.len();
        block.extend(piece.iter().take(SEARCHED_BYTES - offset));
        let Some(authority) = (Block { bytes: block, at: 0 }).authority() else { return };
        for at in authority.start.max(offset)..authority.end.min(block.len()) {
            if block[at] == b'%' {
                piece[at - offset] = b'_';
            }
        }
    }
}

/// A cursor over the leading bytes of an HPACK header block (RFC 7541).
struct Block<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Block<'_> {
    /// Returns the byte range of a literal `:authority` without Huffman coding, which is how gRPC's C core sends it.
    fn authority(mut self) -> Option<Range<usize>> {
        loop {
            let (prefix, has_value) = match *self.bytes.get(self.at)? {
                0x80.. => (0x7f, false),
                0x40.. => (0x3f, true),
                0x20.. => (0x1f, false),
                _ => (0x0f, true),
            };
            let is_authority = match self.integer(prefix)? {
                _ if !has_value => continue,
                0 => {
                    let name = self.plain_string()?;
                    self.bytes.get(name)? == b":authority"
                }
                index => index == 1,
            };
            let value = self.plain_string()?;
            if is_authority {
                return Some(value);
            }
        }
    }

    /// Skips an HPACK string and returns its byte range, or an empty range if it is Huffman-coded.
    fn plain_string(&mut self) -> Option<Range<usize>> {
        let is_plain = self.bytes.get(self.at)? & 0x80 == 0;
        let length = self.integer(0x7f)?;
        self.at += length;
        Some(if is_plain { self.at - length..self.at } else { 0..0 })
    }

    fn integer(&mut self, prefix: u8) -> Option<usize> {
        let mut value = usize::from(self.byte()? & prefix);
        if value < prefix.into() {
            return Some(value);
        }
        for shift in [0, 7] {
            let byte = self.byte()?;
            value += usize::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }

    fn byte(&mut self) -> Option<u8> {
        self.at += 1;
        self.bytes.get(self.at - 1).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    }

    fn passed(mut bytes: Vec<u8>, piece: usize, rewrites: bool) -> (Vec<u8>, u64) {
        let mut frames = Frames::new(rewrites);
        bytes.chunks_mut(piece).for_each(|piece| frames.pass(piece));
        (bytes, frames.requests())
    }

    #[test]
    fn only_authorities_change_and_only_new_streams_count() {
        let connection = |authority: &[u8]| {
            let long_path = [&b"\x3f\xe1\x1f\x83\x04\x7f\x81\x01"[..], &[b'%'; 256]].concat();
            [
                HTTP2_PREFACE.to_vec(),
                frame(
                    HEADERS,
                    END_HEADERS,
                    1,
                    &[&long_path[..], b"\x40\x0a:authority\x05", authority, b"\0\x01a\x01%"].concat(),
                ),
                frame(0, END_HEADERS, 9, b"\x01\x01%"),
                frame(HEADERS, END_HEADERS, 1, b"\x01\x81%"),
                frame(HEADERS, 0, 3, &[b"\x11\x05", authority].concat()),
                frame(CONTINUATION, END_HEADERS, 3, b""),
                frame(HEADERS, END_HEADERS, 5, b"\x83\x84")[..10].to_vec(),
            ]
            .concat()
        };
        for piece in 1..400 {
            assert_eq!(passed(connection(b"%2Fa%"), piece, true), (connection(b"_2Fa_"), 2), "{piece}");
            assert_eq!(passed(connection(b"%2Fa%"), piece, false), (connection(b"%2Fa%"), 2), "{piece}");
        }
    }

    proptest! {
        #[test]
        fn the_sizes_of_reads_do_not_matter(block in vec(prop_oneof![0..3_u8, Just(b'%'), any::<u8>()], 0..1500), piece in 1..1200_usize) {
            let bytes = [HTTP2_PREFACE, &frame(HEADERS, END_HEADERS, 1, &block), &block].concat();
            prop_assert_eq!(passed(bytes.clone(), piece, true), passed(bytes, usize::MAX, true));
        }
    }
}
