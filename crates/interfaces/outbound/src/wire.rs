//! One HTTP request on a dedicated connection. Responses are parsed leniently, so that a sloppy server still counts as up.

use crate::tail::Tail;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    body::{Body, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    task::JoinSet,
};

const HEADERS_MAX: usize = 1000;
/// Maximum number of body bytes read when only the tail is kept.
const BODY_MAX: u64 = 16 << 20;

/// A bidirectional byte stream.
pub trait Io: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Io for T {}
/// A connection of any kind: TCP, TLS, a proxy tunnel or a Unix socket.
pub type Stream = Pin<Box<dyn Io>>;

/// The tasks of a connection; dropping this aborts them.
#[derive(Default)]
struct Tasks(Arc<Mutex<JoinSet<()>>>);

impl Tasks {
    fn drive(&self, connection: impl Future<Output = hyper::Result<()>> + Send + 'static) {
        // Discard the connection task's result, because the caller sees any error through the response.
        self.0.lock().spawn(async move { drop(connection.await) });
    }
}

/// A failed HTTP exchange. The message includes its cause.
#[derive(Debug, thiserror::Error)]
#[error("{}", with_cause(.0))]
pub struct SendError(hyper::Error);

/// Sends an HTTP/1.1 request and waits for the response headers. Dropping the response's extensions closes the connection.
///
/// # Errors
/// The connection fails, or the response is invalid.
pub async fn send(stream: Stream, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, SendError> {
    let tasks = Tasks::default();
    let mut builder = http1::Builder::new();
    builder
        .max_headers(HEADERS_MAX)
        .title_case_headers(true)
        .allow_obsolete_multiline_headers_in_responses(true)
        .allow_spaces_after_header_name_in_responses(true)
        .ignore_invalid_headers_in_responses(true);
    let io = TokioIo::new(WriteFirst { inner: stream, has_written: false, reader: None });
    let (mut sender, connection) = builder.handshake(io).await.map_err(SendError)?;
    // Enable hyper's upgrade support, which `CONNECT` tunnels require.
    tasks.drive(connection.with_upgrades());
    let mut response = sender.send_request(request).await.map_err(SendError)?;
    response.extensions_mut().insert(tasks.0);
    Ok(response)
}

/// Like [`send`], over HTTP/2.
///
/// # Errors
/// The connection fails, or the response is invalid.
pub async fn send_http2<B>(stream: Stream, request: Request<B>) -> hyper::Result<Response<Incoming>>
where
    B: Body<Data = Bytes, Error: std::error::Error + Send + Sync> + Send + Unpin + 'static,
{
    let tasks = Tasks::default();
    let executor = runtime::Spawner(Arc::downgrade(&tasks.0));
    let (mut sender, connection) = http2::Builder::new(executor).handshake(TokioIo::new(stream)).await?;
    tasks.drive(connection);
    let mut response = sender.send_request(request).await?;
    response.extensions_mut().insert(tasks.0);
    Ok(response)
}

/// Reads a body into `tail`. A read error is treated as the end of the body.
pub async fn read(mut body: impl Body<Data = Bytes> + Unpin, tail: &mut Tail) {
    while let Some(Ok(frame)) = body.frame().await {
        if let Some(data) = frame.data_ref() {
            tail.push(data);
        }
        if tail.total() >= BODY_MAX {
            break;
        }
    }
}

pub(crate) fn with_cause(e: &dyn std::error::Error) -> String {
    match e.source() {
        Some(cause) => format!("{e}: {cause}"),
        None => e.to_string(),
    }
}

/// Formats an I/O error, using Go's wording for the common ones.
pub fn io_text(e: &io::Error) -> String {
    match e.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".into(),
        io::ErrorKind::ConnectionReset => "connection reset by peer".into(),
        io::ErrorKind::TimedOut => "i/o timeout".into(),
        io::ErrorKind::HostUnreachable => "no route to host".into(),
        io::ErrorKind::NetworkUnreachable => "network is unreachable".into(),
        _ => e.to_string(),
    }
}

/// Delays reads until the first write. Minimal servers (`nc -l`) respond without waiting for a request, which
/// hyper would reject as unexpected data on an idle connection.
struct WriteFirst {
    inner: Stream,
    has_written: bool,
    reader: Option<Waker>,
}

impl WriteFirst {
    fn start_write(&mut self) -> Pin<&mut Stream> {
        self.has_written = true;
        if let Some(waker) = self.reader.take() {
            waker.wake();
        }
        Pin::new(&mut self.inner)
    }
}

impl AsyncRead for WriteFirst {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_written {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl AsyncWrite for WriteFirst {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.start_write().poll_write(cx, buf)
    }
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.start_write().poll_write_vectored(cx, bufs)
    }
    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
