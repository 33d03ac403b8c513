//! Lets HTTP/2 accept request paths that `http::Uri` rejects, as HTTP/1 connections already do.
//!
//! curl sends `?filter=Node=="a"` unescaped, and `h2` resets such a stream. This reader moves the path into a separate header before `h2`
//! sees it. Every header block is re-encoded without HPACK's dynamic table, which the change would otherwise corrupt.

use crate::heads::HEAD_MAX;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use http_heads::{HEADERS_MAX, is_odd};
use shiguredo_http2::hpack::{Decoder, Encoder};
use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};

pub(super) const PREFACE_BYTES: usize = 24;
/// The internal header that carries a request's original `:path`. A client's own header of this name is dropped.
pub(super) const TARGET_HEADER: &str = "praetor-target";

// HTTP/2 framing constants, from RFC 9113, sections 4.1, 6.2 and 6.10.
const FRAME_HEADER_BYTES: usize = 9;
const PAYLOAD_BYTES: usize = 1 << 14;
const PRIORITY_BYTES: usize = 5;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
const STREAM_ID: u32 = 0x7fff_ffff;
const PSEUDO_HEADERS: usize = 5;

/// The read half of a connection. A malformed header block is a read error, which closes the connection.
pub(super) struct AcceptAnyTarget<R> {
    reader: R,
    input: BytesMut,
    output: Bytes,
    transcoder: Transcoder,
}

impl<R> AcceptAnyTarget<R> {
    pub(super) fn new(preface: &[u8], reader: R) -> Self {
        let mut decoder = Decoder::default();
        decoder.set_max_header_list_size(Some(HEAD_MAX));
        let transcoder = Transcoder { decoder, unchanged: 0, block: None };
        Self { reader, input: BytesMut::new(), output: Bytes::copy_from_slice(preface), transcoder }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for AcceptAnyTarget<R> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.output.is_empty() {
            if let Some(output) = this.transcoder.step(&mut this.input).map_err(io::Error::other)? {
                this.output = output;
                continue;
            }
            this.input.reserve(PAYLOAD_BYTES / 4);
            if ready!(pin!(this.reader.read_buf(&mut this.input)).poll(cx))? == 0 {
                break;
            }
        }
        buf.put_slice(&this.output.split_to(this.output.len().min(buf.remaining())));
        Poll::Ready(Ok(()))
    }
}

struct Transcoder {
    decoder: Decoder,
    /// Number of bytes left in a frame that is being passed through unchanged.
    unchanged: usize,
    block: Option<Block>,
}

/// A HEADERS frame and the CONTINUATION frames received so far.
#[derive(Default)]
struct Block {
    stream: u32,
    flags: u8,
    payload: Vec<u8>,
    /// Bytes received, including frame headers, so that empty CONTINUATION frames count towards the header block's size limit.
    wire_bytes: usize,
}

impl Transcoder {
    /// Consumes at most one frame. Returns `None` if more input is needed.
    fn step(&mut self, input: &mut BytesMut) -> Result<Option<Bytes>, &'static str> {
        if self.unchanged > 0 {
            let part = input.split_to(self.unchanged.min(input.len())).freeze();
            self.unchanged -= part.len();
            return Ok((!part.is_empty()).then_some(part));
        }
        let Some(mut header) = input.get(..FRAME_HEADER_BYTES) else { return Ok(None) };
        let (length, kind, flags) = (header.get_uint(3) as usize, header.get_u8(), header.get_u8());
        let (stream, size) = (header.get_u32() & STREAM_ID, FRAME_HEADER_BYTES + length);
        match &self.block {
            None if kind != HEADERS => {
                self.unchanged = size;
                return self.step(input);
            }
            Some(block) if kind != CONTINUATION || stream != block.stream => {
                return Err("interrupted header block");
            }
            _ if length > PAYLOAD_BYTES => return Err("oversized frame"),
            _ if input.len() < size => return Ok(None),
            _ => {}
        }
        let mut payload = input.split_to(size).split_off(FRAME_HEADER_BYTES);
        if kind == HEADERS && flags & PADDED != 0 {
            let unpadded =
                payload.try_get_u8().ok().and_then(|padding| payload.len().checked_sub(padding.into()));
            payload.truncate(unpadded.ok_or("invalid padding")?);
        }
        let block = self.block.get_or_insert_with(|| Block { stream, flags, ..Block::default() });
        block.payload.extend_from_slice(&payload);
        block.wire_bytes += size;
        if block.wire_bytes > HEAD_MAX {
            return Err("oversized header block");
        }
        let Some(block) = self.block.take_if(|_| flags & END_HEADERS != 0) else {
            return Ok(Some(Bytes::new()));
        };
        Ok(Some(frames(block.stream, block.flags & !(PADDED | END_HEADERS), &self.transcode(&block)?)))
    }

    fn transcode(&mut self, block: &Block) -> Result<Vec<u8>, &'static str> {
        let prefix = if block.flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
        let (priority, encoded) = block.payload.split_at_checked(prefix).ok_or("invalid priority")?;
        let fields = self.decoder.decode(encoded).map_err(|_cause| "invalid header block")?;
        let (mut payload, mut encoder, mut target) = (priority.to_vec(), Encoder::new(0), None);
        encoder.set_huffman(false);
        let fields = fields.iter().filter(|field| field.name() != TARGET_HEADER.as_bytes());
        // Keep at most one header more than the limit, which is enough for the later check to reject the request.
        for field in fields.take(PSEUDO_HEADERS + HEADERS_MAX + 1) {
            let mut value = field.value();
            if field.name() == b":path"
                && (value.len() >= usize::from(u16::MAX) || value.iter().copied().any(is_odd))
            {
                target = Some(std::mem::replace(&mut value, b"/"));
            }
            encoder.encode_header(&mut payload, field.name(), value, false);
        }
        if let Some(target) = target {
            encoder.encode_header(&mut payload, TARGET_HEADER.as_bytes(), target, false);
        }
        Ok(payload)
    }
}

/// Encodes `payload` as a HEADERS frame, followed by CONTINUATION frames if needed.
fn frames(stream: u32, mut flags: u8, mut payload: &[u8]) -> Bytes {
    let (mut output, mut kind) = (Vec::with_capacity(FRAME_HEADER_BYTES + payload.len()), HEADERS);
    loop {
        let (part, rest) = payload.split_at(payload.len().min(PAYLOAD_BYTES));
        output.put_uint(part.len() as u64, 3);
        output.extend([kind, if rest.is_empty() { flags | END_HEADERS } else { flags }]);
        output.put_u32(stream);
        output.extend_from_slice(part);
        if rest.is_empty() {
            return output.into();
        }
        (kind, flags, payload) = (CONTINUATION, 0, rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(input: &[u8], read_size: usize) -> Result<Vec<u8>, &'static str> {
        let (mut reader, mut output) = (AcceptAnyTarget::new(&[], ()), Vec::new());
        for read in input.chunks(read_size) {
            reader.input.extend_from_slice(read);
            while let Some(part) = reader.transcoder.step(&mut reader.input)? {
                output.extend_from_slice(&part);
            }
        }
        Ok(output)
    }

    /// Two equal requests, each followed by a DATA frame.
    fn requests(fields: &[(&str, &str)], compress: bool) -> Vec<u8> {
        let mut encoder = Encoder::default();
        encoder.set_huffman(compress);
        let requests = [1, 3].map(|stream| {
            let mut payload = vec![0; PRIORITY_BYTES];
            for (name, value) in fields {
                encoder.encode_header(&mut payload, name.as_bytes(), value.as_bytes(), compress);
            }
            [&frames(stream.into(), PRIORITY, &payload)[..], &[0, 0, 1, 0, 1, 0, 0, 0, stream, b'"']].concat()
        });
        requests.concat()
    }

    #[test]
    fn the_target_moves_however_the_input_is_split() {
        let input = requests(&[(":path", "/?a=\"b\""), (TARGET_HEADER, "/forged"), ("x", "y")], true);
        let expected = requests(&[(":path", "/"), ("x", "y"), (TARGET_HEADER, "/?a=\"b\"")], false);
        for size in 1..=input.len() {
            assert_eq!(run(&input, size).unwrap(), expected, "reads of {size} bytes");
        }
    }

    #[test]
    fn any_corrupted_byte_has_the_same_result_for_all_read_sizes() {
        let input = requests(&[(":path", "/<a>"), ("x", "y")], true);
        for (at, byte) in (0..input.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut corrupted = input.clone();
            corrupted[at] = byte;
            assert_eq!(run(&corrupted, 1), run(&corrupted, input.len()), "{byte} at {at}");
        }
    }

    #[test]
    fn a_header_block_is_bounded() {
        let empty = |kind| [0, 0, 0, kind, 0, 0, 0, 0, 1];
        let endless = [empty(HEADERS).to_vec(), empty(CONTINUATION).repeat(HEAD_MAX / 8)].concat();
        assert_eq!(run(&endless, 4096), Err("oversized header block"));
        let value = "v".repeat(4000);
        assert_eq!(run(&requests(&[("x", value.as_str()); 300], true), 4096), Err("invalid header block"));
    }
}
