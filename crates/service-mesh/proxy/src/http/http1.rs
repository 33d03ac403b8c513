//! Serves an HTTP/1 connection.

use super::{
    BUFFER_BYTES,
    exchange::Exchange,
    peer::{Peer, poll_closing},
    request::{self, FREE_HEAD_BYTES},
    source::Source,
};
use crate::{
    budget::Reserved,
    stream::{Io, Stream},
};
use http::{HeaderValue, Request, Version, header};
use hyper::{
    body::{Body as _, Incoming},
    server::conn::http1::Builder,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use proxy_core::admit::HEAD_BYTES_MAX;
use std::{
    future::poll_fn,
    io::{self, IoSlice},
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf},
    time::timeout,
};

/// How long the rest of a request is discarded after an early response. Closing at once would reset the connection, and the client
/// could lose the response.
const LINGER: Duration = Duration::from_secs(1);
/// hyper cannot respond to a request whose head is incomplete.
const HEAD_TIMED_OUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

pub(super) async fn serve(
    peer: &Arc<Peer>,
    stream: Stream,
    mut closing: Pin<&mut (dyn Future<Output = ()> + Send)>,
) {
    let is_http10 = AtomicBool::new(false);
    let service = service_fn(|request: Request<Incoming>| {
        is_http10.store(request.version() == Version::HTTP_10, Relaxed);
        let exchange = Exchange::new(peer.clone(), !request.body().is_end_stream());
        peer.activity.lock().current = Arc::downgrade(&exchange);
        Box::pin(async move {
            // Without a response, the client tries a new connection.
            exchange.chain.as_ref().ok_or(io::Error::from(io::ErrorKind::ConnectionAborted))?;
            let mut response = request::handle(&exchange, request.map(Source::Http1)).await;
            if exchange.peer.is_closing() && !response.status().is_informational() {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok::<_, io::Error>(response)
        })
    });
    let io = TokioIo::new(Watched { stream, peer: peer.clone(), head: (0, None) });
    let mut settings = Builder::new();
    settings.max_header_size(HEAD_BYTES_MAX).max_buf_size(BUFFER_BYTES).header_read_timeout(None);
    let (mut connection, mut timer) =
        (settings.serve_connection(io, service).with_upgrades(), pin!(peer.timer()));
    let ended = poll_fn(|cx| {
        poll_closing(peer, cx, closing.as_mut());
        match Pin::new(&mut connection).poll(cx) {
            Poll::Pending => peer.poll_expired(cx, timer.as_mut()).map(|()| None),
            ended => ended.map(Some),
        }
    });
    let ended = ended.await;
    if matches!(&ended, Some(Err(error)) if error.is_parse()) {
        peer.stats.protocol_errors.increment();
    }
    let was_cut = match &ended {
        Some(Ok(())) => false,
        Some(Err(error)) => !error.is_parse(),
        None => peer.activity.lock().open > 0 || peer.is_blocked.load(Relaxed),
    };
    // There is none after an upgrade.
    let Some(parts) = connection.into_parts() else { return };
    let Watched { mut stream, head: (received, _), .. } = parts.io.into_inner();
    if !was_cut {
        let is_late = ended.is_none() && received > 0 && peer.activity.lock().head_since.is_some();
        let _ =
            Box::pin(timeout(LINGER, close(&mut stream, if is_late { HEAD_TIMED_OUT } else { b"" }))).await;
    } else if let Io::Tcp(socket) = &stream.socket().io
        && is_http10.load(Relaxed)
    {
        // An orderly close would mark the end of the body.
        let _ = socket2::SockRef::from(socket).set_linger(Some(Duration::ZERO));
    }
}

/// Sends the last bytes, and discards what the client still sends.
async fn close(stream: &mut Stream, last: &[u8]) -> io::Result<()> {
    stream.write_all(last).await?;
    let _ = stream.shutdown().await;
    while stream.read(&mut [0; 8 << 10]).await? > 0 {}
    Ok(())
}

/// Notes when a request's head begins, and charges a large one to the budget while it arrives.
pub(super) struct Watched {
    pub(super) stream: Stream,
    peer: Arc<Peer>,
    head: (usize, Option<Reserved>),
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (&mut *self, buffer.filled().len());
        let read = Pin::new(&mut this.stream).poll_read(cx, buffer);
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
            this.head.0 += buffer.filled().len() - before;
            if let Some(excess @ 1..) = this.head.0.checked_sub(FREE_HEAD_BYTES) {
                this.head.1 = None;
                this.head.1 = Some(shared.common.heads.take(excess).ok_or(io::ErrorKind::OutOfMemory)?);
            }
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
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
