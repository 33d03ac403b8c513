//! One type for all connections, so that the HTTP libraries are compiled once.

use crate::{relay::Endpoint, upstream::Slot};
use bytes::{Buf as _, Bytes, BytesMut};
use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    net::{TcpStream, UnixStream},
};
use tokio_rustls::TlsStream;

/// What is read at once for rustls, which asks for only 4 KiB at a time.
const READ_AHEAD_BYTES: usize = 64 << 10;

pub(crate) enum Io {
    Tcp(TcpStream),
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
    /// The last read was small and filled its buffer.
    has_more: bool,
    /// Set on an upstream connection.
    pub(crate) slot: Option<Slot>,
}

impl Socket {
    pub(crate) fn new(io: Io, slot: Option<Slot>) -> Self {
        Self { io, unread: Bytes::new(), has_more: false, slot }
    }

    pub(crate) fn local_address(&self) -> Option<SocketAddr> {
        let Io::Tcp(stream) = &self.io else { return None };
        stream.local_addr().ok()
    }

    fn count(&self, received: usize, sent: usize) {
        self.slot.iter().for_each(|slot| slot.count(received, sent));
    }
}

/// Moves bytes that were read ahead into a buffer.
fn give(unread: &mut Bytes, buffer: &mut ReadBuf<'_>) {
    let n = unread.len().min(buffer.remaining());
    buffer.put_slice(&unread[..n]);
    unread.advance(n);
    if unread.is_empty() {
        // Frees the allocation.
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
                either!(&mut this.io, Io::Tcp | Io::Unix, io => pin!(io.read_buf(&mut ahead)).poll(cx))
            )?;
            this.count(n, 0);
            (this.unread, this.has_more) = (ahead.freeze(), n == READ_AHEAD_BYTES);
        } else if this.unread.is_empty() {
            let room = buffer.remaining();
            ready!(either!(&mut this.io, Io::Tcp | Io::Unix, io => Pin::new(io).poll_read(cx, buffer)))?;
            this.count(room - buffer.remaining(), 0);
            this.has_more = buffer.remaining() == 0 && room <= 4 << 10;
            return Poll::Ready(Ok(()));
        }
        give(&mut this.unread, buffer);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let n = ready!(either!(&mut self.io, Io::Tcp | Io::Unix, io => Pin::new(io).poll_write(cx, data)))?;
        self.count(0, n);
        Poll::Ready(Ok(n))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // `send` is cheaper than `writev`.
        if let [one] = data {
            return self.poll_write(cx, one);
        }
        let n = ready!(
            either!(&mut self.io, Io::Tcp | Io::Unix, io => Pin::new(io).poll_write_vectored(cx, data))
        )?;
        self.count(0, n);
        Poll::Ready(Ok(n))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(&mut self.io, Io::Tcp | Io::Unix, io => Pin::new(io).poll_shutdown(cx))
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

    /// For the relay. Nothing may be left in `unread`.
    pub(crate) fn into_endpoint(self) -> Endpoint {
        match self.transport {
            Transport::Plain(socket) => Endpoint::plain(socket),
            Transport::Tls(stream) => either!(*stream, TlsStream::Client | TlsStream::Server, stream => {
                let (socket, tls) = stream.into_inner();
                Endpoint::tls((Box::new(socket), tls))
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
            give(&mut self.unread, buffer);
            return Poll::Ready(Ok(()));
        }
        either!(&mut self.transport, Transport::Plain | Transport::Tls, io => Pin::new(io).poll_read(cx, buffer))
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
