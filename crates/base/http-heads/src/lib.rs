//! Lets hyper read requests that it has no option to accept: with plain quotes in a query, a target of 70,000 bytes, folded headers,
//! 150 headers, or more than 16 KiB of chunk extensions. hyper still parses each request, and decides where it ends.
//!
//! [`Heads`] stands between a connection and hyper. Most heads pass as they came; of others hyper gets a smaller one, and what
//! was taken out waits in [`Line`] for the request that hyper makes of it. Hyper gets nothing beyond a head until it has told how long
//! the body is, so the start of the next head is known also when requests are pipelined. After bytes that are no request,
//! everything passes as it comes.

mod chunks;
mod lenient;

pub use lenient::{HEADERS_MAX, Odd, is_odd};

use bytes::{Buf as _, BytesMut};
use chunks::{Chunks, Scanned};
use lenient::Seen;
use parking_lot::Mutex;
use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Most bytes of later requests that are read while one waits.
const READ_AHEAD_MAX: usize = 64 << 10;
/// Longest answer that is gathered before it is written: up to here, to copy it costs less than to tell the kernel of its parts.
const GATHERED: usize = 16 << 10;

/// What comes next on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Next {
    /// A head.
    Head,
    /// Nothing, until hyper says how long the body is.
    Request,
    /// So many bytes of a body, then a head.
    Body(u64),
    /// The rest of a chunked body, then a head.
    Chunked(Chunks),
    /// Nobody knows.
    Anything,
}

/// What the reader of a connection and its requests tell each other.
pub struct Line(Mutex<State>);

struct State {
    next: Next,
    odd: Option<Box<Odd>>,
    head_bytes_max: usize,
    reports_oversized: bool,
}

/// What to do with the bytes that come next.
enum Step {
    /// Hyper gets so many of them as they are; at least one.
    Pass(usize),
    /// They are the beginning of a head.
    Wait,
    /// So many of them are a head that must be made smaller.
    Reduce(usize),
    /// They are a head that exceeds a limit.
    Oversized,
    /// So many of them are a chunk extension, which hyper does not get.
    Skip(usize, Chunks),
}

impl State {
    fn is_oversized(&self, head: &[u8]) -> bool {
        head.len() > self.head_bytes_max || lenient::has_too_many_headers(head)
    }

    /// Decides about `bytes`, of which `searched` are known to hold no end of a head. Only [`Step::Pass`] changes the state.
    fn step(&mut self, bytes: &[u8], searched: usize) -> Step {
        let (next, length) = match self.next {
            // Some clients end a body with an empty line.
            Next::Head if bytes.iter().all(|b| matches!(b, b'\r' | b'\n')) => (Next::Head, bytes.len()),
            Next::Head => match lenient::look(bytes, searched) {
                Seen::Part if bytes.len() <= self.head_bytes_max => return Step::Wait,
                Seen::Part if self.reports_oversized => return Step::Oversized,
                Seen::Odd { length } if self.reports_oversized && self.is_oversized(&bytes[..length]) => {
                    return Step::Oversized;
                }
                Seen::Part => (Next::Anything, bytes.len()),
                Seen::Odd { length } if length <= self.head_bytes_max => return Step::Reduce(length),
                Seen::Plain { length } | Seen::Odd { length } => (Next::Request, length),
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
            // Hyper reads on, so it sees no whole head where one is.
            Next::Request | Next::Anything => (Next::Anything, bytes.len()),
        };
        self.next = next;
        Step::Pass(length)
    }
}

impl Line {
    /// Hyper has made a request of the last head, whose body has `length` bytes or is chunked. Answers what was taken out.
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

    /// Turns a head that exceeds a limit into a last request with [`Odd::is_oversized`], because hyper's own refusal has no body.
    pub fn report_oversized(&self) {
        self.0.lock().reports_oversized = true;
    }

    /// Passes all further bytes unchanged, because they may belong to another protocol.
    pub fn upgrading(&self) {
        self.0.lock().next = Next::Anything;
    }

    /// Whether hyper has all of the last request, and nothing of the next.
    pub fn is_between_requests(&self) -> bool {
        self.0.lock().next == Next::Head
    }
}

/// What [`Heads::poll_ahead`] found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ahead {
    /// More bytes.
    Input,
    /// The client sends nothing more.
    End,
    /// No more is read until hyper has taken some.
    Full,
}

/// A connection, as hyper reads it.
pub struct Heads<I> {
    io: I,
    line: Arc<Line>,
    /// What was read and hyper does not have yet.
    held: BytesMut,
    /// How much of it hyper may have.
    passed: usize,
    /// How much of it is known to be an incomplete head.
    searched: usize,
}

impl<I> Heads<I> {
    /// A head that exceeds `head_bytes_max` passes unchanged, so that hyper refuses it.
    pub fn new(io: I, head_bytes_max: usize) -> (Self, Arc<Line>) {
        let line = Arc::new(Line(Mutex::new(State {
            next: Next::Head,
            odd: None,
            head_bytes_max,
            reports_oversized: false,
        })));
        (Self { io, line: line.clone(), held: BytesMut::new(), passed: 0, searched: 0 }, line)
    }

    /// The transport, if the client may still be sending a request body or further requests.
    pub fn unfinished(&mut self) -> Option<&mut I> {
        let at_rest = matches!(self.line.0.lock().next, Next::Head | Next::Request) && self.held.is_empty();
        (!at_rest).then_some(&mut self.io)
    }

    /// The transport, and the number of bytes from it that hyper does not have.
    pub fn held(&mut self) -> (&mut I, usize) {
        (&mut self.io, self.held.len())
    }

    /// The transport, and the bytes from it that hyper does not have.
    pub fn into_parts(self) -> (I, BytesMut) {
        (self.io, self.held)
    }

    fn give(&mut self, buf: &mut ReadBuf<'_>) {
        let n = self.passed.min(buf.remaining());
        buf.put_slice(&self.held[..n]);
        self.held.advance(n);
        self.passed -= n;
        if self.held.is_empty() {
            // Frees the allocation.
            self.held = BytesMut::new();
        }
    }

    /// Decides about the bytes that are held.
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
    /// Reads while hyper does not, to learn whether the client is still there. What it reads is kept for hyper.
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
                this.give(buf);
                return Poll::Ready(Ok(()));
            }
            if this.held.len() > this.searched {
                this.inspect();
                continue;
            }
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
            let came = &buf.filled()[before..];
            if came.is_empty() {
                if this.held.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                // The end; what is there is no request.
                (this.line.0.lock().next, this.searched) = (Next::Anything, 0);
                continue;
            }
            // The usual request is not copied.
            let step = if this.held.is_empty() { this.line.0.lock().step(came, 0) } else { Step::Wait };
            let passes = if let Step::Pass(length) = step { length } else { 0 };
            this.held.extend_from_slice(&came[passes..]);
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
        if data.len() < 2 || length > GATHERED {
            return Pin::new(&mut self.io).poll_write_vectored(cx, data);
        }
        let mut space = [MaybeUninit::uninit(); GATHERED];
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
