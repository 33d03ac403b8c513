//! The byte stream of a connection, which outlives the hyper connections that serve it.

use crate::{accept::Io, heads::Heads};
use bytes::{Buf as _, Bytes};
use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Most bytes that are read while no hyper connection exists.
const READ_AHEAD_BYTES: usize = 4096;

/// A stream, and the bytes that hyper reads before it.
pub(super) struct Transport {
    pub(super) stream: Heads<Box<dyn Io>>,
    unread: Bytes,
}

impl Transport {
    pub(super) fn new(stream: Heads<Box<dyn Io>>) -> Self {
        Self { stream, unread: Bytes::new() }
    }

    /// Puts bytes in front of the input. They are copied, so that they keep no larger buffer alive.
    pub(super) fn unread(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.unread = [bytes, &self.unread].concat().into();
        }
    }

    /// Waits for input without holding a buffer; `false` at the end of the stream.
    pub(super) fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<bool>> {
        if self.unread.is_empty() {
            let mut space = [MaybeUninit::uninit(); READ_AHEAD_BYTES];
            let mut buf = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buf))?;
            self.unread(buf.filled());
        }
        Poll::Ready(Ok(!self.unread.is_empty()))
    }
}

/// The transport while hyper has it.
pub(super) struct Lent<'a> {
    pub(super) transport: &'a mut Transport,
    /// Set by a completed flush, and cleared by any other output operation. Hyper flushes only when its own buffer is empty.
    pub(super) flushed: &'a AtomicBool,
}

impl Lent<'_> {
    fn output(&mut self) -> Pin<&mut Heads<Box<dyn Io>>> {
        self.flushed.store(false, Relaxed);
        Pin::new(&mut self.transport.stream)
    }
}

impl AsyncRead for Lent<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Transport { stream, unread } = &mut *self.transport;
        if unread.is_empty() {
            return Pin::new(stream).poll_read(cx, buf);
        }
        let n = unread.len().min(buf.remaining());
        buf.put_slice(&unread[..n]);
        unread.advance(n);
        if unread.is_empty() {
            // Frees the allocation.
            *unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Lent<'_> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.output().poll_write(cx, data)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.output().poll_write_vectored(cx, data)
    }
    fn is_write_vectored(&self) -> bool {
        self.transport.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.output().poll_flush(cx))?;
        self.flushed.store(true, Relaxed);
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.output().poll_shutdown(cx)
    }
}
