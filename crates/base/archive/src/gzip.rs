//! Gzip streams. The writer emits a single gzip member, because earlier releases read only the first member.
//!
//! zlib-rs decompresses faster than flate2's default backend. It is not used for compression: its level 1 makes JSON a third larger, and
//! its level 2 is slower.

use crate::deflate;
use std::{
    io::{self, BufRead, Read, Write},
    num::NonZeroUsize,
    thread,
};
use zlib_rs::{Inflate, InflateFlush, Status};

/// The gzip header: magic, deflate method, no flags, no timestamp, fastest compression, unknown OS.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 255];
/// An empty deflate block that is marked as the last.
const FINAL_BLOCK: [u8; 2] = [3, 0];
/// Input size of each independently compressed block, in bytes.
pub(crate) const BLOCK_BYTES: usize = 256 << 10;
const BLOCKS_PER_THREAD: usize = 4;
/// zlib's notation for a gzip wrapper around a window of 32 KiB.
const GZIP_WINDOW_BITS: u8 = 16 + 15;

/// Compresses in independent blocks. The output does not depend on the number of threads.
pub(crate) struct GzipWriter<W> {
    out: W,
    /// Input that is not compressed yet.
    pending: Vec<u8>,
    /// Size at which `pending` is compressed; a multiple of the block size.
    batch_bytes: usize,
    crc: u32,
    /// Input size modulo 2^32.
    size: u32,
}

impl<W: Write> GzipWriter<W> {
    /// Writes the header. `threads` includes the calling thread; the other threads exist only during a call.
    pub(crate) fn new(mut out: W, threads: NonZeroUsize) -> io::Result<Self> {
        out.write_all(&HEADER)?;
        let blocks = if threads.get() == 1 { 1 } else { threads.get() * BLOCKS_PER_THREAD };
        Ok(Self { out, pending: Vec::new(), batch_bytes: blocks * BLOCK_BYTES, crc: 0, size: 0 })
    }

    /// Writes the pending input and the trailer.
    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.compress_pending()?;
        self.out
            .write_all(&[&FINAL_BLOCK[..], &self.crc.to_le_bytes(), &self.size.to_le_bytes()].concat())?;
        Ok(self.out)
    }

    fn compress_pending(&mut self) -> io::Result<()> {
        let compress = |share: &[u8]| -> io::Result<Vec<_>> {
            share.chunks(BLOCK_BYTES).map(deflate::compress).collect()
        };
        let mut shares = self.pending.chunks(BLOCKS_PER_THREAD * BLOCK_BYTES);
        let own = shares.next().unwrap_or_default();
        let blocks = thread::scope(|scope| {
            let spawn = |share| {
                let builder = thread::Builder::new().name("snapshot gzip".into());
                (share, builder.spawn_scoped(scope, move || compress(share)))
            };
            let others: Vec<_> = shares.map(spawn).collect();
            let mut blocks = compress(own)?;
            for (share, spawned) in others {
                blocks.extend(match spawned {
                    Ok(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
                    Err(_no_thread) => compress(share)?,
                });
            }
            io::Result::Ok(blocks)
        })?;
        self.crc = zlib_rs::crc32::crc32(self.crc, &self.pending);
        self.size = self.size.wrapping_add(self.pending.len() as u32);
        self.pending.clear();
        blocks.iter().try_for_each(|block| self.out.write_all(block))
    }
}

impl<W: Write> Write for GzipWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pending.len() == self.batch_bytes {
            self.compress_pending()?;
        }
        let taken = bytes.len().min(self.batch_bytes - self.pending.len());
        self.pending.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.compress_pending()?;
        self.out.flush()
    }
}

/// Decompresses a series of gzip members (RFC 1952, 2.2). It reports EOF only after verifying all checksums and sizes. Like `gzip`, it
/// ignores trailing bytes that do not begin a member, such as padding.
pub(crate) struct GzipReader<R> {
    input: R,
    inflate: Inflate,
    member_ended: bool,
}

impl<R: BufRead> GzipReader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, inflate: Inflate::new(true, GZIP_WINDOW_BITS), member_ended: false }
    }
}

impl<R: BufRead> Read for GzipReader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !out.is_empty() {
            let input = self.input.fill_buf()?;
            if self.member_ended {
                if input.first() != HEADER.first() {
                    break;
                }
                self.inflate = Inflate::new(true, GZIP_WINDOW_BITS);
            }
            let (read, written) = (self.inflate.total_in(), self.inflate.total_out());
            let status = self.inflate.decompress(input, out, InflateFlush::NoFlush).map_err(|e| {
                io::Error::new(io::ErrorKind::InvalidData, self.inflate.error_message().unwrap_or(e.as_str()))
            })?;
            let read = (self.inflate.total_in() - read) as usize;
            let written = (self.inflate.total_out() - written) as usize;
            self.input.consume(read);
            self.member_ended = status == Status::StreamEnd;
            if written > 0 {
                return Ok(written);
            }
            if read == 0 && !self.member_ended {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(0)
    }
}
