//! An HTTP/1.1 connection to an endpoint.

use super::{Cluster, Failure, host::Host, pool::Age, slot::Slot};
use crate::{
    common::Common,
    http::{BUFFER_BYTES, RequestBody, Source},
    stream::Stream,
};
use bytes::{Buf as _, Bytes};
use http::{Request, Response};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use proxy_core::{
    admit::{HEAD_BYTES_MAX, HEADER_FIELDS_MAX},
    target::Target,
};
use std::{
    io::{self, ErrorKind, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct Http1 {
    sender: SendRequest<RequestBody>,
    request_line: Arc<Mutex<RequestLine>>,
    pub(super) age: Age,
    pub(super) local: Option<SocketAddr>,
}

impl Http1 {
    pub(super) async fn connect(
        common: &Arc<Common>,
        cluster: &Cluster,
        host: &Host,
        slot: Slot,
    ) -> Result<Self, Failure> {
        let age = Age::new(cluster, common);
        let stream = host.connect(common, cluster, slot).await?;
        let local = stream.socket().local_address();
        // Rely on hyper's default header limit of 100, because setting the limit explicitly costs an allocation per response.
        const { assert!(HEADER_FIELDS_MAX == 100) };
        let request_line = Arc::<Mutex<RequestLine>>::default();
        let handshake = Builder::new()
            .max_header_size(HEAD_BYTES_MAX)
            .max_buf_size(BUFFER_BYTES)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(TokioIo::new(Wire { stream, request_line: request_line.clone() }));
        let (sender, connection) = handshake.await.map_err(|e| Failure::Connect(e.to_string().into()))?;
        // Connection errors surface through the requests.
        common.spawn("upstream connection", async move { drop(connection.with_upgrades().await) });
        Ok(Self { sender, request_line, age, local })
    }

    pub(super) fn is_ready(&self) -> bool {
        self.sender.is_ready()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Waits until the connection can send another request. Returns false if it is closed.
    pub(super) async fn ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    pub(super) async fn send(
        &mut self,
        request: Request<RequestBody>,
        target: &Target,
    ) -> Result<Response<Source>, Failure> {
        if target.is_masked() {
            let line = |target: &str| format!("{} {target}", request.method()).into();
            *self.request_line.lock() =
                RequestLine { masked: line(target.masked().as_str()), real: line(target.as_str()) };
        }
        let is_reused = self.age.requests > 0;
        self.age.requests = self.age.requests.saturating_add(1);
        match self.sender.try_send_request(request).await {
            Ok(response) => Ok(response.map(Source::Http1)),
            Err(mut failed) => Err(match (failed.take_message(), failed.into_error()) {
                (Some(_), _) if is_reused => Failure::Refused,
                (_, error) if error.is_user() => Failure::Client,
                (_, error) if error.is_parse() => Failure::Protocol,
                _ if is_reused => Failure::Stale,
                _ => Failure::Reset,
            }),
        }
    }
}

/// The unsent rest of a request line whose target hyper cannot represent. hyper writes `masked`, a stand-in of the same length, and the
/// connection sends `real` in its place.
#[derive(Default)]
struct RequestLine {
    masked: Bytes,
    real: Bytes,
}

/// The I/O wrapper through which hyper uses an upstream HTTP/1 connection.
pub(crate) struct Wire {
    pub(crate) stream: Stream,
    request_line: Arc<Mutex<RequestLine>>,
}

impl Wire {
    fn poll_send(&mut self, cx: &mut Context<'_>, data: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let mut line = self.request_line.lock();
        if line.masked.is_empty() {
            return Pin::new(&mut self.stream).poll_write_vectored(cx, data);
        }
        if !data.first().is_some_and(|head| head.starts_with(&line.masked)) {
            return Poll::Ready(Err(io::Error::other("the previous request is incomplete")));
        }
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, &line.real))?;
        line.masked.advance(written);
        line.real.advance(written);
        Poll::Ready(Ok(written))
    }
}

/// Ignores write errors on a closed connection, leaving the read side to report them. A server may respond and close before reading
/// the whole request, and hyper would drop that response at the first failed write.
fn unless_closed<T>(result: Poll<io::Result<T>>, discarded: impl FnOnce() -> T) -> Poll<io::Result<T>> {
    match result {
        Poll::Ready(Err(e)) if matches!(e.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
            Poll::Ready(Ok(discarded()))
        }
        other => other,
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.poll_send(cx, data);
        unless_closed(written, || data.iter().map(|part| part.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        unless_closed(Pin::new(&mut self.stream).poll_flush(cx), || ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
