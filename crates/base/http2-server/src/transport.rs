//! The stream below `h2`: adapts the input, notes that the client is alive, and fails a write that makes no progress.

use crate::{
    scanner::{Repair, Scanner},
    settings::Port,
    targets::Transcoder,
};
use bytes::{Bytes, BytesMut};
use std::{
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

const READ_BYTES_MIN: usize = 4 << 10;

enum Adapter {
    InPlace(Scanner),
    Buffered { transcoder: Transcoder, input: BytesMut, output: Bytes },
}

pub(crate) struct Transport<'a, T> {
    io: T,
    adapter: Adapter,
    /// Set whenever input arrives.
    has_read: &'a AtomicBool,
    stall_timeout: Duration,
    /// Runs while a write is blocked.
    stall: Option<Pin<Box<Sleep>>>,
    is_flushing: bool,
}

impl<'a, T> Transport<'a, T> {
    pub fn new(io: T, port: Port, has_read: &'a AtomicBool) -> Self {
        let adapter = match port {
            Port::Https { head_bytes, .. } => Adapter::Buffered {
                transcoder: Transcoder::new(head_bytes),
                input: BytesMut::new(),
                output: Bytes::new(),
            },
            Port::Grpc => Adapter::InPlace(Scanner::new(Some(Repair::EmptyAuthority))),
        };
        Self { io, adapter, has_read, stall_timeout: port.stall_timeout(), stall: None, is_flushing: false }
    }

    fn unless_stalled<V>(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<V>>,
    ) -> Poll<io::Result<V>> {
        if written.is_ready() {
            self.stall = None;
            return written;
        }
        ready!(self.stall.get_or_insert_with(|| Box::pin(sleep(self.stall_timeout))).as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client has stopped reading")))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Transport<'_, T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match &mut this.adapter {
            Adapter::InPlace(scanner) => {
                let start = buf.filled().len();
                ready!(Pin::new(&mut this.io).poll_read(cx, buf))?;
                scanner.pass(&mut buf.filled_mut()[start..]);
            }
            Adapter::Buffered { transcoder, input, output } => {
                while output.is_empty() {
                    if input.is_empty() {
                        input.reserve(READ_BYTES_MIN);
                        if ready!(pin!(this.io.read_buf(input)).poll(cx))? == 0 {
                            break;
                        }
                    }
                    *output = transcoder.step(input).map_err(io::Error::other)?;
                }
                buf.put_slice(&output.split_to(output.len().min(buf.remaining())));
            }
        }
        this.has_read.store(true, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Transport<'_, T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // TLS would buffer the data although the socket is blocked, which is not progress.
        if self.is_flushing {
            ready!(self.as_mut().poll_flush(cx))?;
        }
        let written = Pin::new(&mut self.io).poll_write_vectored(cx, bufs);
        self.unless_stalled(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.io).poll_flush(cx);
        self.is_flushing = flushed.is_pending();
        self.unless_stalled(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.io).poll_shutdown(cx);
        self.unless_stalled(cx, closed)
    }
}
