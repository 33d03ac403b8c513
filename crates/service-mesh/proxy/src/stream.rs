//! A single stream type for all kinds of connection, so that the generic HTTP libraries are monomorphized only once.

use crate::{relay::Endpoint, upstream::Slot};
use bytes::{Buf as _, Bytes, BytesMut};
use passthrough::follows_orderly_close;
use platform::socket::{
    liveness::{MonitoredStream, SendQueue},
    unix::UnixStream,
};
use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    time::timeout,
};
use tokio_rustls::TlsStream;

/// The read-ahead size for rustls, which only reads 4 KiB at a time.
const READ_AHEAD_BYTES: usize = 64 << 10;
/// How long to discard client data after the proxy's last write. Closing immediately would reset the connection, and the client could
/// lose the response.
const LINGER: Duration = Duration::from_secs(1);

pub(crate) enum Io {
    Tcp(MonitoredStream),
    Unix(UnixStream),
}

/// Evaluates an expression for the stream in either variant of an enum.
macro_rules! either {
    ($value:expr, $a:path | $b:path, $stream:ident => $call:expr) => {
        match $value {
            $a($stream) => $call,
            $b($stream) => $call,
        }
    };
}

/// A socket, with the bytes that were read ahead.
pub(crate) struct Socket {
    pub(crate) io: Io,
    pub(crate) unread: Bytes,
    /// Whether the last read filled a small buffer, so more data is likely available.
    has_more: bool,
    /// For an upstream connection, the guard that counts it as open for its cluster and endpoint.
    pub(crate) slot: Option<Slot>,
    /// Whether to accept EOF without `close_notify`, which many TLS peers outside the mesh omit.
    pub(crate) may_omit_close_notify: bool,
    /// Whether the peer had closed gracefully before the first failed write; `None` until a write fails.
    closed_in_order: Option<bool>,
}

impl Socket {
    pub(crate) fn new(io: Io, slot: Option<Slot>) -> Self {
        Self {
            io,
            unread: Bytes::new(),
            has_more: false,
            slot,
            may_omit_close_notify: false,
            closed_in_order: None,
        }
    }

    pub(crate) fn local_address(&self) -> Option<SocketAddr> {
        let Io::Tcp(stream) = &self.io else { return None };
        stream.local_addr().ok()
    }

    /// Sets whether closing the socket, including by process exit, sends a TCP reset. No effect on a Unix socket.
    pub(crate) fn reset_on_close(&self, resets: bool) {
        if let Io::Tcp(stream) = &self.io
            && let Err(error) = socket2::SockRef::from(&**stream).set_linger(resets.then_some(Duration::ZERO))
        {
            tracing::debug!(%error, "cannot set SO_LINGER");
        }
    }

    pub(crate) fn send_queue(&self) -> Option<SendQueue> {
        let Io::Tcp(stream) = &self.io else { return None };
        stream.send_queue()
    }

    fn received(&self, bytes: usize) -> io::Result<()> {
        if bytes == 0 && self.closed_in_order == Some(false) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        if let Some(slot) = &self.slot {
            slot.count(bytes, 0);
        }
        Ok(())
    }

    fn sent(&mut self, result: io::Result<usize>) -> io::Result<usize> {
        match (&result, &self.slot) {
            (Ok(bytes), Some(slot)) => slot.count(0, *bytes),
            (Ok(_), None) => {}
            (Err(error), _) => {
                self.closed_in_order = self.closed_in_order.or(Some(follows_orderly_close(error)));
            }
        }
        result
    }
}

/// Moves bytes that were read ahead into a buffer.
fn drain_unread(unread: &mut Bytes, buffer: &mut ReadBuf<'_>) {
    let n = unread.len().min(buffer.remaining());
    buffer.put_slice(&unread[..n]);
    unread.advance(n);
    if unread.is_empty() {
        // Replace the exhausted buffer, which would otherwise keep its allocation alive.
        *unread = Bytes::new();
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.unread.is_empty() && std::mem::take(&mut this.has_more) {
            let mut ahead = BytesMut::with_capacity(READ_AHEAD_BYTES);
            let n = ready!(
                either!(&mut this.io, Io::Tcp | Io::Unix, io => pin!(io.split().0.read_buf(&mut ahead)).poll(cx))
            )?;
            this.received(n)?;
            (this.unread, this.has_more) = (ahead.freeze(), n == READ_AHEAD_BYTES);
        } else if this.unread.is_empty() {
            let room = buffer.remaining();
            ready!(
                either!(&mut this.io, Io::Tcp | Io::Unix, io => Pin::new(&mut io.split().0).poll_read(cx, buffer))
            )?;
            this.received(room - buffer.remaining())?;
            this.has_more = buffer.remaining() == 0 && room <= 4 << 10;
            return Poll::Ready(Ok(()));
        }
        drain_unread(&mut this.unread, buffer);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let written =
            either!(&mut self.io, Io::Tcp | Io::Unix, io => Pin::new(&mut io.split().1).poll_write(cx, data));
        written.map(|result| self.sent(result))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // For a single buffer, `send` is cheaper than `writev`.
        if let [one] = data {
            return self.poll_write(cx, one);
        }
        let written = either!(&mut self.io, Io::Tcp | Io::Unix, io => Pin::new(&mut io.split().1).poll_write_vectored(cx, data));
        written.map(|result| self.sent(result))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        // All data has been written, so disable the reset on close, which could discard unsent data.
        self.reset_on_close(false);
        either!(&mut self.io, Io::Tcp | Io::Unix, io => Pin::new(&mut io.split().1).poll_shutdown(cx))
    }
}

pub(crate) enum Transport {
    Plain(Box<Socket>),
    Tls(Box<TlsStream<Socket>>),
}

/// A connection with or without TLS, and the plaintext that was read ahead.
pub(crate) struct Stream {
    pub(crate) transport: Transport,
    pub(crate) unread: Bytes,
}

impl Stream {
    pub(crate) fn plain(socket: Socket) -> Self {
        Self { transport: Transport::Plain(socket.into()), unread: Bytes::new() }
    }

    pub(crate) fn tls(stream: impl Into<TlsStream<Socket>>) -> Self {
        Self { transport: Transport::Tls(Box::new(stream.into())), unread: Bytes::new() }
    }

    pub(crate) fn socket(&self) -> &Socket {
        match &self.transport {
            Transport::Plain(socket) => socket,
            Transport::Tls(stream) => stream.get_ref().0,
        }
    }

    pub(crate) async fn close(mut self, last: &[u8]) {
        let close = async {
            self.write_all(last).await?;
            let _ = self.shutdown().await;
            while self.read(&mut [0; 8 << 10]).await? > 0 {}
            io::Result::Ok(())
        };
        let _gone = Box::pin(timeout(LINGER, close)).await;
    }

    /// Discards input until the peer closes, or has received all data and then sent nothing for `quiet`. The caller sets the deadline.
    pub(crate) async fn await_close(mut self, quiet: Duration) {
        let (queue, mut discarded) = (self.socket().send_queue(), vec![0; 8 << 10]);
        loop {
            let is_delivered = queue.as_ref().is_none_or(|queue| queue.bytes() == 0);
            match timeout(if is_delivered { quiet } else { LINGER }, self.read(&mut discarded)).await {
                Ok(Ok(1..)) => {}
                Err(_elapsed) if !is_delivered => {}
                _ => return,
            }
        }
    }

    /// Converts to a relay endpoint. `unread` must be empty.
    pub(crate) fn into_endpoint(self) -> Endpoint<Box<Socket>> {
        let needs_close_notify = !self.socket().may_omit_close_notify;
        match self.transport {
            Transport::Plain(socket) => Endpoint::plain(socket),
            Transport::Tls(stream) => either!(*stream, TlsStream::Client | TlsStream::Server, stream => {
                let (socket, tls) = stream.into_inner();
                Endpoint::tls((Box::new(socket), tls), needs_close_notify)
            }),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            drain_unread(&mut self.unread, buffer);
            return Poll::Ready(Ok(()));
        }
        let read = either!(&mut self.transport, Transport::Plain | Transport::Tls, io => Pin::new(io).poll_read(cx, buffer));
        Poll::Ready(match ready!(read) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof && self.socket().may_omit_close_notify => {
                Ok(())
            }
            read => read,
        })
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        either!(&mut self.transport, Transport::Plain | Transport::Tls, io => Pin::new(io).poll_write(cx, data))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(&mut self.transport, Transport::Plain | Transport::Tls, io => Pin::new(io).poll_write_vectored(cx, data))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut self.transport, Transport::Plain | Transport::Tls, io => Pin::new(io).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut self.transport, Transport::Plain | Transport::Tls, io => Pin::new(io).poll_shutdown(cx))
    }
}
