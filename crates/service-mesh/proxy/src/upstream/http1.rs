//! An HTTP/1.1 connection to an endpoint.

use super::{Cluster, Failure, host::Host, pool::Age, slot::Slot};
use crate::{
    common::Common,
    http::{BUFFER_BYTES, RequestBody, Source},
    stream::Stream,
};
use http::{Request, Response};
use hyper::client::conn::http1::{Builder, SendRequest};
use hyper_util::rt::TokioIo;
use proxy_core::admit::{HEAD_BYTES_MAX, HEADER_FIELDS_MAX};
use std::{
    io::{self, ErrorKind, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct Http1 {
    sender: SendRequest<RequestBody>,
    pub(super) age: Age,
    pub(super) local: Option<SocketAddr>,
}

impl Http1 {
    pub(super) async fn connect(
        common: &Common,
        cluster: &Cluster,
        host: &Host,
        slot: Slot,
    ) -> Result<Self, Failure> {
        let age = Age::new(cluster, common);
        let stream = host.connect(common, cluster, slot).await?;
        let local = stream.socket().local_address();
        // hyper's own limit is the same, and setting it would cost an allocation for each response.
        const { assert!(HEADER_FIELDS_MAX == 100) };
        let handshake = Builder::new()
            .max_header_size(HEAD_BYTES_MAX)
            .max_buf_size(BUFFER_BYTES)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(TokioIo::new(UntilRead(stream)));
        let (sender, connection) = handshake.await.map_err(|e| Failure::Connect(e.to_string().into()))?;
        // Requests report the connection's error.
        common.spawn("upstream connection", async move { drop(connection.with_upgrades().await) });
        Ok(Self { sender, age, local })
    }

    pub(super) fn is_ready(&self) -> bool {
        self.sender.is_ready()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Waits until it takes another request; false if it never will.
    pub(super) async fn ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    pub(super) async fn send(&mut self, request: Request<RequestBody>) -> Result<Response<Source>, Failure> {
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

/// Reports a closed connection only to its reader. A server may respond and close before it has the whole request, and hyper would
/// drop that response at the first failed write.
pub(crate) struct UntilRead(pub(crate) Stream);

fn unless_closed<T>(result: Poll<io::Result<T>>, discarded: impl FnOnce() -> T) -> Poll<io::Result<T>> {
    match result {
        Poll::Ready(Err(e)) if matches!(e.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
            Poll::Ready(Ok(discarded()))
        }
        other => other,
    }
}

impl AsyncRead for UntilRead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for UntilRead {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.0).poll_write_vectored(cx, data);
        unless_closed(written, || data.iter().map(|part| part.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        unless_closed(Pin::new(&mut self.0).poll_flush(cx), || ())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
