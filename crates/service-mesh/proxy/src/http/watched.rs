//! An HTTP/1 client's connection, which reports its progress to the [`Peer`].

use super::{limits::FREE_HEAD_BYTES, peer::Peer};
use crate::{budget::Reserved, stream::Stream};
use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The transport that hyper reads from.
pub(super) type Transport = http_heads::Heads<Watched>;

/// A client stream that records when a request's headers start to arrive, and charges large headers to the memory budget.
pub(super) struct Watched {
    pub(super) stream: Stream,
    peer: Arc<Peer>,
    head: (usize, Option<Reserved>),
}

impl Watched {
    pub(super) fn new(stream: Stream, peer: Arc<Peer>) -> Self {
        Self { stream, peer, head: (0, None) }
    }

    /// Applies the header timeout and memory budget to partial request headers that were pipelined behind the previous request.
    pub(super) fn continue_head(&mut self, bytes: usize) -> io::Result<()> {
        self.peer.activity.lock().head_since.get_or_insert_with(|| self.peer.shared().common.now());
        self.charge(bytes)
    }

    fn charge(&mut self, bytes: usize) -> io::Result<()> {
        self.head = (bytes, None);
        if let Some(excess @ 1..) = bytes.checked_sub(FREE_HEAD_BYTES) {
            self.head.1 =
                Some(self.peer.shared().common.heads.take(excess).ok_or(io::ErrorKind::OutOfMemory)?);
        }
        Ok(())
    }

    pub(super) fn is_over_budget(&self) -> bool {
        self.head.0 > FREE_HEAD_BYTES && self.head.1.is_none()
    }

    pub(super) fn has_partial_head(&self) -> bool {
        self.head.0 > 0 && self.peer.activity.lock().head_since.is_some()
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (&mut *self, buffer.filled().len());
        let read = Pin::new(&mut this.stream).poll_read(cx, buffer);
        this.peer.awaits_input.store(read.is_pending(), Relaxed);
        if read.is_pending() && this.head.0 == 0 {
            return read;
        }
        let (shared, mut activity) = (this.peer.shared(), this.peer.activity.lock());
        if activity.head_since.is_none() {
            this.head = (0, None);
        }
        ready!(read)?;
        if activity.open == 0 {
            activity.head_since.get_or_insert_with(|| shared.common.now());
            drop(activity);
            this.charge(this.head.0 + buffer.filled().len() - before)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.as_mut().poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.peer.awaits_input.store(false, Relaxed);
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.peer.is_blocked.store(written.is_pending(), Relaxed);
        written
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.peer.is_blocked.store(flushed.is_pending(), Relaxed);
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.peer.awaits_input.store(false, Relaxed);
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
