//! Forwards bytes in both directions between two established connections, with or without TLS.
//!
//! Data moves in batches of many TLS records, with one read and one write system call per batch. The buffers belong to the worker thread, so
//! an idle connection holds none. A stalled direction keeps its batch's unsent bytes, and stops reading until they are written.

use crate::tls::RECORD_BYTES;
use passthrough::Count;
use rustls::{Connection, SupportedCipherSuite};
use std::{
    cell::RefCell,
    future::poll_fn,
    io::{self, BufRead as _, ErrorKind, IoSlice, Read as _, Write as _},
    pin::Pin,
    task::{Context, Poll, Waker, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Bytes read at once in one direction. With TLS overhead a batch still fits four 64 KiB TCP segments.
const BATCH_BYTES_MAX: usize = 254 << 10;
/// Extra buffer space for a batch's TLS record headers and authentication tags, so that a peer's full batch fits in one read.
const OVERHEAD_BYTES: usize = 1 << 10;
/// Bytes forwarded before the task yields to other connections.
const YIELD_BYTES: usize = 512 << 10;
/// The part of a TLS 1.2 key's record limit that is reserved for the handshake and alerts.
const RECORDS_RESERVED: u64 = 16;

/// A TCP or Unix socket. It must not buffer writes: it is never flushed.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Per-thread scratch buffers, used only within one poll.
#[derive(Default)]
struct Buffers {
    received: Vec<u8>,
    decrypted: Vec<u8>,
}

thread_local! {
    static BUFFERS: RefCell<Buffers> = RefCell::default();
}

/// Forwards until both directions are closed. EOF in one direction is propagated as a half-close.
///
/// # Errors
/// A socket or TLS error, or `UnexpectedEof` for a missing `close_notify`. No `close_notify` is sent after an error. Data already
/// received from the failed side is forwarded first, unless `stalled` resolves earlier.
pub(crate) async fn relay<S: Io, F: Future<Output = ()>>(
    a: &mut Endpoint<S>,
    b: &mut Endpoint<S>,
    counts: [&Count<'_>; 2],
    stalled: impl FnOnce() -> F,
) -> io::Result<()> {
    let mut directions = [Direction::Open; 2];
    let result = forward(&mut directions, a, b, counts).await;
    if let Some(failed) = directions.iter_mut().find(|direction| **direction == Direction::Unwritable) {
        *failed = Direction::Closed;
        tokio::select! {
            biased;
            _ = forward(&mut directions, a, b, counts) => {}
            () = Box::pin(stalled()) => {}
        }
    }
    result
}

async fn forward<S: Io>(
    [a_to_b, b_to_a]: &mut [Direction; 2],
    a: &mut Endpoint<S>,
    b: &mut Endpoint<S>,
    [from_a, from_b]: [&Count<'_>; 2],
) -> io::Result<()> {
    let mut since_yield = 0;
    while (*a_to_b, *b_to_a) != (Direction::Closed, Direction::Closed) {
        // The directions alternate, so that neither starves the other.
        since_yield +=
            poll_fn(|cx| match (a_to_b.poll_step(cx, a, b, from_a)?, b_to_a.poll_step(cx, b, a, from_b)?) {
                (Poll::Pending, Poll::Pending) => Poll::Pending,
                (Poll::Ready(n), Poll::Pending) | (Poll::Pending, Poll::Ready(n)) => {
                    Poll::Ready(io::Result::Ok(n))
                }
                (Poll::Ready(n), Poll::Ready(m)) => Poll::Ready(Ok(n + m)),
            })
            .await?;
        if since_yield >= YIELD_BYTES {
            since_yield = 0;
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// The state of one direction. Data that was read is delivered before a close or a failure takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Open,
    Closing,
    Closed,
    /// A read has failed.
    Failed(ErrorKind),
    /// A write has failed.
    Unwritable,
}

impl Direction {
    /// Forwards one batch or completes the close. Returns the bytes forwarded.
    fn poll_step<S: Io>(
        &mut self,
        cx: &mut Context<'_>,
        from: &mut Endpoint<S>,
        to: &mut Endpoint<S>,
        count: &Count<'_>,
    ) -> Poll<io::Result<usize>> {
        if *self != Self::Closed {
            let flushed = to.poll_flush(cx);
            if std::mem::take(&mut to.has_written) && flushed.is_pending() {
                // Report a transfer of zero bytes, so that a slow receiver that still accepts data does not count as stalled.
                count(0);
            }
            ready!(flushed).inspect_err(|_| *self = Self::Unwritable)?;
        }
        match *self {
            Self::Open => BUFFERS.with_borrow_mut(|buffers| {
                let (data, next) = ready!(from.poll_receive(cx, buffers));
                *self = next;
                count(data.len());
                to.count_records(data.len())?;
                to.send(cx, data, next == Self::Closing).inspect_err(|_| *self = Self::Unwritable)?;
                Poll::Ready(Ok(data.len()))
            }),
            Self::Closing => match ready!(Pin::new(&mut to.socket).poll_shutdown(cx)) {
                Err(e) if e.kind() != ErrorKind::NotConnected => Poll::Ready(Err(e)),
                _ => {
                    *self = Self::Closed;
                    Poll::Ready(Ok(0))
                }
            },
            Self::Closed | Self::Unwritable => Poll::Pending,
            Self::Failed(kind) => Poll::Ready(Err(kind.into())),
        }
    }
}

/// One side of a proxied connection.
pub(crate) struct Endpoint<S> {
    socket: S,
    needs_close_notify: bool,
    /// The TLS state, which also queues the records that the socket has not accepted yet.
    tls: Option<Box<Connection>>,
    /// Without TLS: the bytes that the socket has not accepted yet.
    unsent: io::Cursor<Vec<u8>>,
    has_written: bool,
    /// How many more TLS records may be sent under a TLS 1.2 key.
    /// At the limit, rustls would send `close_notify` and discard further writes.
    records_left: u64,
}

impl<S: Io> Endpoint<S> {
    pub(crate) fn plain(socket: S) -> Self {
        Self {
            socket,
            needs_close_notify: false,
            tls: None,
            unsent: io::Cursor::default(),
            has_written: false,
            records_left: u64::MAX,
        }
    }

    /// Takes over a connection whose handshake is complete.
    pub(crate) fn tls((socket, tls): (S, impl Into<Connection>), needs_close_notify: bool) -> Self {
        let mut tls = Box::new(tls.into());
        // rustls needs no buffer limit: nothing is read until its queue is empty, so the queue holds at most one batch.
        tls.set_buffer_limit(None);
        let records_left = match tls.negotiated_cipher_suite() {
            Some(SupportedCipherSuite::Tls12(suite)) => {
                suite.common.confidentiality_limit.saturating_sub(RECORDS_RESERVED)
            }
            // TLS 1.3 rekeys, so it has no record limit.
            _ => u64::MAX,
        };
        Self { tls: Some(tls), needs_close_notify, records_left, ..Self::plain(socket) }
    }

    /// Reads one batch. Returns its plaintext and the next state of the direction.
    fn poll_receive<'b>(
        &mut self,
        cx: &mut Context<'_>,
        buffers: &'b mut Buffers,
    ) -> Poll<(&'b [u8], Direction)> {
        let Buffers { received, decrypted } = buffers;
        received.resize(BATCH_BYTES_MAX + OVERHEAD_BYTES, 0);
        let Some(tls) = &mut self.tls else {
            return Poll::Ready(
                match ready!(poll_read(&mut self.socket, cx, &mut received[..BATCH_BYTES_MAX])) {
                    Ok(0) => (&[], Direction::Closing),
                    Ok(n) => (&received[..n], Direction::Open),
                    Err(e) => (&[], Direction::Failed(e.kind())),
                },
            );
        };
        // Read the socket only if rustls needs input: data or a `close_notify` may already have arrived with the handshake.
        let read = match tls.wants_read().then(|| poll_read(&mut self.socket, cx, received)) {
            None => Ok(0),
            Some(Poll::Ready(Ok(0))) if !self.needs_close_notify => {
                return Poll::Ready((&[], Direction::Closing));
            }
            Some(Poll::Ready(Ok(0))) => Err(ErrorKind::UnexpectedEof.into()),
            Some(Poll::Ready(read)) => read,
            Some(Poll::Pending) => {
                // Attempt an empty read, which makes rustls shrink its record buffer.
                let _ = tls.read_tls(&mut NoData);
                return Poll::Pending;
            }
        };
        decrypted.clear();
        let next = read.and_then(|n| decrypt(tls, &received[..n], decrypted)).unwrap_or_else(|e| {
            // Best effort: send any pending TLS alert if the socket has room.
            let _ = self.poll_flush(cx);
            Direction::Failed(e.kind())
        });
        Poll::Ready((decrypted, next))
    }

    /// Whether the socket has accepted all queued data.
    pub(crate) fn is_flushed(&self) -> bool {
        self.unsent.get_ref().is_empty() && self.tls.as_ref().is_none_or(|tls| !tls.wants_write())
    }

    /// Closes an idle endpoint gracefully, if that is possible without blocking.
    pub(crate) fn close_now(mut self) {
        let cx = &mut Context::from_waker(Waker::noop());
        if let Some(tls) = &mut self.tls {
            tls.send_close_notify();
        }
        if let Poll::Ready(Ok(())) = self.poll_flush(cx) {
            let _ = Pin::new(&mut self.socket).poll_shutdown(cx);
        }
    }

    fn count_records(&mut self, bytes: usize) -> io::Result<()> {
        let Some(left) = self.records_left.checked_sub(bytes.div_ceil(RECORD_BYTES) as u64) else {
            tracing::warn!(
                "a connection is aborted at the record limit of TLS 1.2 with AES-GCM; permit ChaCha20 or TLS 1.3"
            );
            return Err(ErrorKind::ConnectionAborted.into());
        };
        self.records_left = left;
        Ok(())
    }

    /// Writes what the socket accepts now and queues the rest. The queue must be empty on entry. With `last`, appends a `close_notify`.
    fn send(&mut self, cx: &mut Context<'_>, mut data: &[u8], last: bool) -> io::Result<()> {
        if let Some(tls) = &mut self.tls {
            tls.writer().write_all(data)?;
            if last {
                tls.send_close_notify();
            }
            // Data that the socket does not accept stays queued.
            let _ = self.poll_flush(cx)?;
        } else if !data.is_empty() {
            if let Poll::Ready(n) = Pin::new(&mut self.socket).poll_write(cx, data)? {
                data = &data[n..];
            }
            self.unsent = io::Cursor::new(data.to_vec());
        }
        Ok(())
    }

    /// Writes the queued output to the socket, then frees its buffer.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut socket = Writer { socket: &mut self.socket, cx };
        loop {
            let written = match (&mut self.tls, self.unsent.fill_buf()?) {
                (Some(tls), _) if tls.wants_write() => tls.write_tls(&mut socket),
                (_, []) => break,
                (_, unsent) => socket.write(unsent).inspect(|n| self.unsent.consume(*n)),
            };
            match written {
                Ok(0) => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                Ok(_) => self.has_written = true,
                Err(e) if e.kind() == ErrorKind::WouldBlock => return Poll::Pending,
                Err(e) => return Poll::Ready(Err(e)),
            }
        }
        self.unsent = io::Cursor::default();
        Poll::Ready(Ok(()))
    }
}

fn poll_read(socket: &mut impl Io, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
    let mut buffer = ReadBuf::new(buffer);
    Pin::new(socket).poll_read(cx, &mut buffer).map_ok(|()| buffer.filled().len())
}

/// Decrypts `records` into `plaintext`. rustls buffers an incomplete last record. Returns `Closing` after a `close_notify`, else `Open`.
fn decrypt(tls: &mut Connection, mut records: &[u8], plaintext: &mut Vec<u8>) -> io::Result<Direction> {
    loop {
        match tls.reader().into_first_chunk() {
            Ok([]) => return Ok(Direction::Closing),
            Ok(chunk) => {
                plaintext.extend_from_slice(chunk);
                let n = chunk.len();
                tls.reader().consume(n);
            }
            Err(e) if e.kind() != ErrorKind::WouldBlock => return Err(e),
            Err(_) if records.is_empty() => return Ok(Direction::Open),
            Err(_) => {
                tls.read_tls(&mut records)?;
                if let Err(e) = tls.process_new_packets() {
                    // Still deliver the records that were authenticated before the failure.
                    let _ = tls.reader().read_to_end(plaintext);
                    return Err(io::Error::new(ErrorKind::InvalidData, e));
                }
            }
        }
    }
}

/// A reader that always would block.
struct NoData;

impl io::Read for NoData {
    fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
        Err(ErrorKind::WouldBlock.into())
    }
}

/// Adapts a socket to the synchronous interface of rustls: `Pending` becomes `WouldBlock`.
struct Writer<'a, 'b> {
    socket: &'a mut dyn Io,
    cx: &'a mut Context<'b>,
}

impl io::Write for Writer<'_, '_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.write_vectored(&[IoSlice::new(data)])
    }

    fn write_vectored(&mut self, data: &[IoSlice<'_>]) -> io::Result<usize> {
        match Pin::new(&mut *self.socket).poll_write_vectored(self.cx, data) {
            Poll::Ready(written) => written,
            Poll::Pending => Err(ErrorKind::WouldBlock.into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
