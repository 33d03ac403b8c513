//! A client's byte stream. It outlives any one hyper `Connection`, because that is dropped while a blocking query waits.

use crate::accept::Io;
use bytes::{Buf as _, Bytes};
use http_heads::{Ahead, Heads};
use overload::{Governor, Output, Stall};
use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

/// The maximum number of bytes read ahead from the client while hyper is not driving the connection.
const READ_AHEAD_BYTES: usize = 4096;

/// The most that one read gives hyper, whose buffer doubles whenever a read fills it. That memory is outside the budget for bodies.
const READ_BYTES_MAX: usize = 60 << 10;

/// The first bytes of every response, which can be sent early to probe for a disconnect.
const PREFIX: &[u8; 7] = b"HTTP/1.";
/// The delay in milliseconds before each byte of `PREFIX` is sent to detect a disconnected client.
///
/// The first write to a closed connection causes a TCP reset, and only a later write fails. The delays grow to cover slow links.
const PROBE_PAUSES: [u64; PREFIX.len()] = [0, 0, 10, 200, 2_000, 20_000, 120_000];

/// A stream with pushed-back input that hyper reads first.
pub(super) struct Transport {
    pub(super) stream: Heads<Box<dyn Io>>,
    unread: Bytes,
    /// Number of bytes of [`PREFIX`] already sent for the next response.
    sent_ahead: usize,
    /// Timer for the next probe byte.
    probe: Option<Pin<Box<Sleep>>>,
    governor: Arc<Governor>,
    output: Output,
    stall: Stall,
    write_timeout: Option<Duration>,
    /// Runs from the first blocked write of a response until it is flushed.
    write_deadline: Option<Pin<Box<Sleep>>>,
}

impl Transport {
    pub(super) fn new(
        stream: Heads<Box<dyn Io>>,
        governor: Arc<Governor>,
        write_timeout: Option<Duration>,
    ) -> Self {
        let (output, stall) = Default::default();
        Self {
            stream,
            unread: Bytes::new(),
            sent_ahead: 0,
            probe: None,
            governor,
            output,
            stall,
            write_timeout,
            write_deadline: None,
        }
    }

    /// Fails an output operation once the client has taken nothing for too long, or has used up the write timeout.
    fn watch<T>(&mut self, cx: &mut Context<'_>, polled: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.stall.clear();
            return polled;
        }
        if let Some(limit) = self.write_timeout.filter(|_| self.output == Output::Response)
            && self.write_deadline.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(cx).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        self.stall.poll_expired(cx, &self.governor, self.output).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Pushes bytes back onto the input. They are copied, so that they do not keep a larger buffer alive.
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

    /// Resolves when the client of a waiting read has disconnected. Pipelined requests are kept.
    ///
    /// EOF alone proves nothing, because a client may half-close and keep reading. After EOF, the first bytes of the response are therefore
    /// sent early, one at a time, to see whether a write fails.
    pub(super) fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            match ready!(self.stream.poll_ahead(cx)) {
                Ok(Ahead::Input) => {}
                Ok(Ahead::End | Ahead::Full) => return self.poll_probes(cx).map(|_failed| ()),
                Err(_) => return Poll::Ready(()),
            }
        }
    }

    /// Detects a disconnected client by sending the start of the response, [`PREFIX`], one byte at a time. Completes only if a write fails.
    fn poll_probes(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
            let Some(&pause) = PROBE_PAUSES.get(self.sent_ahead) else { return Poll::Pending };
            if pause > 0 {
                let probe = self.probe.get_or_insert_with(|| Box::pin(sleep(Duration::from_millis(pause))));
                ready!(probe.as_mut().poll(cx));
            }
            let byte = &PREFIX[self.sent_ahead..=self.sent_ahead];
            if ready!(Pin::new(&mut self.stream).poll_write(cx, byte))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            (self.sent_ahead, self.probe) = (self.sent_ahead + 1, None);
        }
    }

    /// Returns how many of the next `length` response bytes to skip, because they were sent early to detect a disconnected client.
    fn skip(&mut self, length: usize) -> Option<usize> {
        let skipped = self.sent_ahead.min(length);
        (self.sent_ahead, self.probe) = (self.sent_ahead - skipped, None);
        (skipped > 0).then_some(skipped)
    }
}

impl AsyncWrite for Transport {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        if let Some(skipped) = self.skip(data.len()) {
            return Poll::Ready(Ok(skipped));
        }
        let polled = Pin::new(&mut self.stream).poll_write(cx, data);
        self.watch(cx, polled)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(skipped) = self.skip(data.iter().map(|part| part.len()).sum()) {
            return Poll::Ready(Ok(skipped));
        }
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        self.watch(cx, polled)
    }
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        if polled.is_ready() {
            self.write_deadline = None;
        }
        self.watch(cx, polled)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The connection's stream, on loan to hyper. It outlives the hyper connection.
pub(super) struct Lent<'a> {
    pub(super) transport: &'a mut Transport,
    /// Whether the last output operation was a completed flush. If so, hyper holds no unwritten output.
    pub(super) flushed: &'a AtomicBool,
    pub(super) exchange: &'a Exchange,
}

/// The state of the current request.
#[derive(Default)]
pub(super) struct Exchange {
    /// Set while the response may never end, as for an event stream. EOF from the client then counts as a disconnect.
    pub(super) open_ended: AtomicBool,
    /// Set while a read has arrived in full and has no response yet. It is abandoned if the client disconnects.
    pub(super) is_reading: Arc<AtomicBool>,
    /// Set while the response is a stream.
    pub(super) is_streaming: AtomicBool,
}

impl Lent<'_> {
    fn output(&mut self) -> Pin<&mut Transport> {
        self.flushed.store(false, Relaxed);
        self.transport.output =
            if self.exchange.is_streaming.load(Relaxed) { Output::Stream } else { Output::Response };
        Pin::new(self.transport)
    }
}

/// Reads at most [`READ_BYTES_MAX`] into a larger buffer. Not inlined, because of its large frame.
#[inline(never)]
fn poll_read_part(
    stream: &mut Heads<Box<dyn Io>>,
    cx: &mut Context<'_>,
    buf: &mut ReadBuf<'_>,
) -> Poll<io::Result<()>> {
    #[expect(
        clippy::large_stack_arrays,
        reason = "a part of hyper's buffer would have to be zeroed for each read"
    )]
    let mut space = [MaybeUninit::uninit(); READ_BYTES_MAX];
    let mut part = ReadBuf::uninit(&mut space);
    Pin::new(stream).poll_read(cx, &mut part).map_ok(|()| buf.put_slice(part.filled()))
}

impl AsyncRead for Lent<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Transport { stream, unread, .. } = &mut *self.transport;
        if unread.is_empty() && buf.remaining() <= READ_BYTES_MAX {
            return Pin::new(stream).poll_read(cx, buf);
        }
        if unread.is_empty() {
            return poll_read_part(stream, cx, buf);
        }
        let n = unread.len().min(buf.remaining());
        buf.put_slice(&unread[..n]);
        unread.advance(n);
        if unread.is_empty() {
            // Replace the drained buffer to free its allocation.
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
        self.transport.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.output().poll_flush(cx))?;
        self.flushed.store(true, Relaxed);
        // Check for a client disconnect in `poll_flush`, because it is the only method that hyper keeps calling during a streamed response.
        if self.exchange.open_ended.load(Relaxed) {
            match self.transport.stream.poll_ahead(cx)? {
                Poll::Ready(Ahead::End) => return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
                Poll::Ready(Ahead::Input) => cx.waker().wake_by_ref(),
                Poll::Ready(Ahead::Full) | Poll::Pending => {}
            }
        } else if self.exchange.is_reading.load(Relaxed) && self.transport.poll_gone(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.output().poll_shutdown(cx)
    }
}
