//! Lets hyper accept requests that it would reject under any configuration. Examples are unescaped quotes in a query, a target of 70,000
//! bytes, folded headers, 150 headers,
//! and more than 16 KiB of chunk extensions. hyper still parses each request, and decides where it ends.
//!
//! [`Heads`] wraps the connection that hyper reads. Most request heads pass through unchanged. From the others it removes the parts that
//! hyper would reject, and [`Line`] holds those parts until hyper yields the request.
//!
//! Input after a head is withheld until hyper reports the body length, so the start of the next head is known even with pipelining. After
//! input that is not a request, everything passes through unchanged.

mod chunks;
mod lenient;

pub use lenient::{HEADERS_MAX, Odd, is_odd};

use bytes::{Buf as _, BytesMut};
use chunks::{Chunks, Scanned};
use lenient::HeadKind;
use parking_lot::Mutex;
use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum bytes of pipelined requests that are read ahead while a request is pending.
const READ_AHEAD_MAX: usize = 64 << 10;
/// Largest response that is copied into one buffer. Up to this size, copying is cheaper than a vectored write.
const COALESCE_BYTES_MAX: usize = 16 << 10;

/// The input expected next on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Next {
    /// The next bytes are a request head (request line and headers).
    Head,
    /// No input is expected until hyper has parsed the request and reported its body length.
    Request,
    /// This many body bytes, then a head.
    Body(u64),
    /// The next bytes are the rest of a chunked body, followed by a request head.
    Chunked(Chunks),
    /// Unknown: all input passes through.
    Anything,
}

/// State shared between a connection's reader and its request handlers.
pub struct Line(Mutex<State>);

struct State {
    next: Next,
    odd: Option<Box<Odd>>,
    head_bytes_max: usize,
    reports_oversized: bool,
}

/// The action to take on the next input bytes.
enum Step {
    /// Pass this many bytes (at least one) to hyper unchanged.
    Pass(usize),
    /// Wait for the rest of an incomplete head.
    Wait,
    /// Rewrite the request head, which has this length in bytes.
    Reduce(usize),
    /// Replace a request head that exceeds a limit.
    Oversized,
    /// Drop this many bytes of a chunk extension.
    Skip(usize, Chunks),
}

impl State {
    fn is_oversized(&self, head: &[u8]) -> bool {
        head.len() > self.head_bytes_max || lenient::has_too_many_headers(head)
    }

    /// Chooses the action for `bytes`. The first `searched` bytes are known not to end a head. Only [`Step::Pass`] changes the state.
    fn step(&mut self, bytes: &[u8], searched: usize) -> Step {
        let (next, length) = match self.next {
            // Pass over blank lines before a request head, because some clients send one after a body.
            Next::Head if bytes.iter().all(|b| matches!(b, b'\r' | b'\n')) => (Next::Head, bytes.len()),
            Next::Head => match lenient::classify(bytes, searched) {
                HeadKind::Part if bytes.len() <= self.head_bytes_max => return Step::Wait,
                HeadKind::Part if self.reports_oversized => return Step::Oversized,
                HeadKind::Odd { length } if self.reports_oversized && self.is_oversized(&bytes[..length]) => {
                    return Step::Oversized;
                }
                HeadKind::Part => (Next::Anything, bytes.len()),
                HeadKind::Odd { length } if length <= self.head_bytes_max => return Step::Reduce(length),
                HeadKind::Plain { length } | HeadKind::Odd { length } => (Next::Request, length),
            },
            Next::Body(left) => match usize::try_from(left) {
                Ok(left) if left <= bytes.len() => (Next::Head, left),
                _ => (Next::Body(left - bytes.len() as u64), bytes.len()),
            },
            Next::Chunked(chunks) => match chunks.scan(bytes) {
                Scanned::Part { next, length } => (Next::Chunked(next), length),
                Scanned::Extension { next, length } => return Step::Skip(length, next),
                Scanned::End { length } => (Next::Head, length),
                Scanned::Unknown => (Next::Anything, bytes.len()),
            },
            // If hyper keeps reading without yielding a request, it disagrees with us about where the head ends, so stop inspecting.
            Next::Request | Next::Anything => (Next::Anything, bytes.len()),
        };
        self.next = next;
        Step::Pass(length)
    }
}

impl Line {
    /// Records that hyper has parsed the latest request head, whose body has `length` bytes (`None` if chunked). Returns the parts that
    /// were removed from that head before hyper saw it.
    pub fn requested(&self, length: Option<u64>) -> Option<Box<Odd>> {
        let mut state = self.0.lock();
        if state.next == Next::Request {
            state.next = match length {
                Some(0) => Next::Head,
                Some(left) => Next::Body(left),
                None => Next::Chunked(Chunks::START),
            };
        }
        state.odd.take()
    }

    /// Makes an oversized head reach the handler as the connection's last request, with [`Odd::is_oversized`] set. The handler can then
    /// explain the error, whereas hyper's own error response has no body.
    pub fn report_oversized(&self) {
        self.0.lock().reports_oversized = true;
    }

    /// Stops parsing for a protocol upgrade: all further bytes pass through unchanged, as they may not be HTTP.
    pub fn upgrading(&self) {
        self.0.lock().next = Next::Anything;
    }

    /// Whether hyper has read the whole previous request and no byte of the next request.
    pub fn is_between_requests(&self) -> bool {
        self.0.lock().next == Next::Head
    }
}

/// The result of [`Heads::poll_ahead`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ahead {
    /// The client has sent more bytes.
    Input,
    /// The client has closed its sending side.
    End,
    /// The read-ahead buffer is full.
    Full,
}

/// A connection wrapper that rewrites request heads for hyper.
pub struct Heads<I> {
    io: I,
    line: Arc<Line>,
    /// Input that was read but not yet passed to hyper.
    held: BytesMut,
    /// Length of the prefix of `held` that may be passed to hyper.
    passed: usize,
    /// Length of the prefix of `held` that is known to be an incomplete head.
    searched: usize,
}

impl<I> Heads<I> {
    /// Wraps a connection. A request head over `head_bytes_max` passes through unchanged, so that hyper rejects it.
    pub fn new(io: I, head_bytes_max: usize) -> (Self, Arc<Line>) {
        let line = Arc::new(Line(Mutex::new(State {
            next: Next::Head,
            odd: None,
            head_bytes_max,
            reports_oversized: false,
        })));
        (Self { io, line: line.clone(), held: BytesMut::new(), passed: 0, searched: 0 }, line)
    }

    /// Returns the underlying connection, if the client may still be sending a request body or further requests.
    pub fn unfinished(&mut self) -> Option<&mut I> {
        let at_rest = matches!(self.line.0.lock().next, Next::Head | Next::Request) && self.held.is_empty();
        (!at_rest).then_some(&mut self.io)
    }

    /// Returns the transport and the number of buffered bytes.
    pub fn held(&mut self) -> (&mut I, usize) {
        (&mut self.io, self.held.len())
    }

    /// Returns the transport and the buffered bytes.
    pub fn into_parts(self) -> (I, BytesMut) {
        (self.io, self.held)
    }

    fn copy_to(&mut self, buf: &mut ReadBuf<'_>) {
        let n = self.passed.min(buf.remaining());
        buf.put_slice(&self.held[..n]);
        self.held.advance(n);
        self.passed -= n;
        if self.held.is_empty() {
            // Replace the buffer instead of clearing it, to free its allocation.
            self.held = BytesMut::new();
        }
    }

    fn inspect(&mut self) {
        let mut state = self.line.0.lock();
        match state.step(&self.held, std::mem::take(&mut self.searched)) {
            Step::Pass(length) => self.passed = length,
            Step::Wait => self.searched = self.held.len(),
            Step::Skip(length, next) => {
                state.next = Next::Chunked(next);
                self.held.advance(length);
            }
            Step::Oversized => {
                state.next = Next::Anything;
                state.odd = Some(Box::new(Odd { is_oversized: true, ..Odd::default() }));
                self.held = "GET / HTTP/1.1\r\nConnection: close\r\n\r\n".into();
                self.passed = self.held.len();
            }
            Step::Reduce(length) => {
                let (mut head, odd) = lenient::reduce(&self.held[..length]);
                (state.next, state.odd, self.passed) = (Next::Request, Some(Box::new(odd)), head.len());
                head.extend_from_slice(&self.held[length..]);
                self.held = head[..].into();
            }
        }
    }
}

impl<I: AsyncRead + Unpin> Heads<I> {
    /// Reads ahead while hyper is not reading, to detect a client disconnect. The input is buffered for hyper.
    pub fn poll_ahead(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Ahead>> {
        if self.held.len() >= READ_AHEAD_MAX {
            return Poll::Ready(Ok(Ahead::Full));
        }
        let mut space = [MaybeUninit::uninit(); 4096];
        let mut buf = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut buf))?;
        self.held.extend_from_slice(buf.filled());
        Poll::Ready(Ok(if buf.filled().is_empty() { Ahead::End } else { Ahead::Input }))
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for Heads<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        loop {
            if this.passed > 0 {
                this.copy_to(buf);
                return Poll::Ready(Ok(()));
            }
            if this.held.len() > this.searched {
                this.inspect();
                continue;
            }
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
            let received = &buf.filled()[before..];
            if received.is_empty() {
                if this.held.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                // EOF within a head: pass the buffered bytes through.
                (this.line.0.lock().next, this.searched) = (Next::Anything, 0);
                continue;
            }
            // Fast path: an ordinary request is not copied.
            let step = if this.held.is_empty() { this.line.0.lock().step(received, 0) } else { Step::Wait };
            let passes = if let Step::Pass(length) = step { length } else { 0 };
            this.held.extend_from_slice(&received[passes..]);
            buf.set_filled(before + passes);
            if passes > 0 {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for Heads<I> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, data)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let length = data.iter().map(|part| part.len()).sum::<usize>();
        if data.len() < 2 || length > COALESCE_BYTES_MAX {
            return Pin::new(&mut self.io).poll_write_vectored(cx, data);
        }
        let mut space = [MaybeUninit::uninit(); COALESCE_BYTES_MAX];
        let mut whole = ReadBuf::uninit(&mut space);
        for part in data {
            whole.put_slice(part);
        }
        Pin::new(&mut self.io).poll_write(cx, whole.filled())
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
mod tests;
