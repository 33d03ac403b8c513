//! Serves an HTTP/1 connection. While the connection is idle, it is parked: hyper is dropped, which frees most of its memory.

use super::{
    BUFFER_BYTES,
    body::ResponseBody,
    exchange::Exchange,
    peer::{Peer, poll_closing},
    request,
    source::Source,
    watched::{Transport, Watched},
};
use crate::stream::Stream;
use http::{HeaderValue, Request, Response, StatusCode, Version, header};
use http_heads::{Ahead, Heads, Line};
use hyper::{
    body::{Body as _, Incoming},
    server::conn::http1::Builder,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use proxy_core::{
    admit::{AmbiguousFraming, HEAD_BYTES_MAX},
    headers::is_token_in,
    target::RawTarget,
};
use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Sleep, sleep};

/// The idle time after which a busy connection is parked. Parking drops hyper's state to save memory. A connection is busy if its last
/// reuse came within this time. Other connections are parked after each response.
const BUSY: Duration = Duration::from_millis(500);
/// The 408 response, written directly because hyper cannot respond to an incomplete request head.
const HEAD_TIMED_OUT: &[u8] =
    b"HTTP/1.1 408 Request Timeout\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

/// The reason why hyper stopped serving a connection.
enum End {
    Idle,
    Expired,
    Closed,
    Failed(hyper::Error),
}

/// State shared by a connection's requests.
struct Session<'a> {
    peer: &'a Arc<Peer>,
    line: Arc<Line>,
    is_http10: AtomicBool,
}

pub(super) async fn serve(
    peer: &Arc<Peer>,
    stream: Stream,
    mut closing: Pin<&mut (dyn Future<Output = ()> + Send)>,
) {
    let (mut transport, line) = Heads::new(Watched::new(stream, peer.clone()), HEAD_BYTES_MAX);
    let session = Session { peer, line, is_http10: AtomicBool::new(false) };
    let mut timer = pin!(peer.timer());
    let mut is_busy = false;
    let end = loop {
        let served = Box::pin(session.run(transport, is_busy, closing.as_mut(), timer.as_mut()));
        let Some((returned, end)) = served.await else { return };
        transport = returned;
        if !matches!(end, End::Idle) {
            break end;
        }
        if let (connection, bytes @ 1..) = transport.held()
            && connection.continue_head(bytes).is_err()
        {
            break End::Closed;
        }
        let parked_at = peer.shared().common.now();
        let woken = poll_fn(|cx| {
            poll_closing(peer, cx, closing.as_mut());
            match transport.poll_ahead(cx) {
                Poll::Ready(Ok(Ahead::Input | Ahead::Full)) => Poll::Ready(None),
                Poll::Ready(Ok(Ahead::End) | Err(_)) => Poll::Ready(Some(End::Closed)),
                Poll::Pending => peer.poll_expired(cx, timer.as_mut()).map(|()| Some(End::Expired)),
            }
        });
        if let Some(end) = woken.await {
            break end;
        }
        is_busy = peer.shared().common.now() - parked_at < BUSY;
    };
    Box::pin(session.close(transport.into_parts().0, end)).await;
}

impl Session<'_> {
    /// Lets hyper serve requests. Returns `None` after an upgrade.
    async fn run(
        &self,
        transport: Transport,
        is_busy: bool,
        mut closing: Pin<&mut (dyn Future<Output = ()> + Send)>,
        mut timer: Pin<&mut Sleep>,
    ) -> Option<(Transport, End)> {
        let peer = self.peer;
        let mut settings = Builder::new();
        settings.max_header_size(HEAD_BYTES_MAX).max_buf_size(BUFFER_BYTES).header_read_timeout(None);
        let service = service_fn(|request| Box::pin(self.respond(request)));
        let mut connection = settings.serve_connection(TokioIo::new(transport), service).with_upgrades();
        let mut poll_hyper = |cx: &mut Context<'_>| {
            Pin::new(&mut connection).poll(cx).map(|result| result.map_or_else(End::Failed, |()| End::Closed))
        };
        let mut idle_timer = pin!(is_busy.then(|| sleep(BUSY)));
        let end = poll_fn(|cx| {
            poll_closing(peer, cx, closing.as_mut());
            let mut polled = poll_hyper(cx);
            if polled.is_pending() && self.poll_idle(cx, idle_timer.as_mut().as_pin_mut()).is_ready() {
                // hyper does not expose whether it is idle. Poll it again: it is idle if it only tries to read.
                peer.awaits_input.store(false, Relaxed);
                polled = poll_hyper(cx);
                if polled.is_pending() && peer.awaits_input.load(Relaxed) && self.idle_since().is_some() {
                    return Poll::Ready(End::Idle);
                }
            }
            if polled.is_ready() {
                polled
            } else {
                peer.poll_expired(cx, timer.as_mut()).map(|()| End::Expired)
            }
        });
        let end = end.await;
        let parts = connection.into_parts()?;
        let has_lost_input = matches!(end, End::Idle) && !parts.read_buf.trim_ascii().is_empty();
        Some((parts.io.into_inner(), if has_lost_input { End::Closed } else { end }))
    }

    /// Returns the end time of the last exchange, if all its bytes were transferred and no new exchange has started.
    fn idle_since(&self) -> Option<Duration> {
        let activity = self.peer.activity.lock();
        let is_idle =
            activity.open == 0 && !self.peer.is_blocked.load(Relaxed) && self.line.is_between_requests();
        is_idle.then_some(activity.idle_since)
    }

    /// Ready when the connection is idle. With a `timer`, ready only after the connection has been idle for [`BUSY`].
    fn poll_idle(&self, cx: &mut Context<'_>, timer: Option<Pin<&mut Sleep>>) -> Poll<()> {
        let Some(since) = self.idle_since() else { return Poll::Pending };
        let Some(mut timer) = timer else { return Poll::Ready(()) };
        ready!(timer.as_mut().poll(cx));
        let due = self.peer.shared().common.instant(since + BUSY);
        if due > timer.deadline() {
            timer.as_mut().reset(due);
        }
        timer.poll(cx)
    }

    /// Handles a request. Not an `async fn`, because the setup must run before hyper reads further.
    fn respond(
        &self,
        mut request: Request<Incoming>,
    ) -> impl Future<Output = io::Result<Response<ResponseBody>>> + use<> {
        let removed = self.line.requested(request.body().size_hint().exact());
        if removed.as_ref().is_some_and(|removed| removed.has_folded_framing) {
            request.extensions_mut().insert(AmbiguousFraming);
        }
        if let Some(target) = removed.and_then(|removed| removed.restore(request.headers_mut())) {
            request.extensions_mut().insert(RawTarget(target));
        }
        let asks_for_upgrade = is_token_in(request.headers(), &header::UPGRADE, "websocket");
        if asks_for_upgrade {
            self.line.upgrading();
        }
        let is_http10 = request.version() == Version::HTTP_10;
        self.is_http10.store(is_http10, Relaxed);
        let exchange = Exchange::new(self.peer.clone(), !request.body().is_end_stream());
        self.peer.activity.lock().current = Arc::downgrade(&exchange);
        async move {
            // Without a filter chain, the current configuration does not serve this connection.
            // Close it silently, so that the client reconnects.
            exchange.chain.as_ref().ok_or(io::Error::from(io::ErrorKind::ConnectionAborted))?;
            let mut response = request::handle(&exchange, request.map(Source::Http1)).await;
            let ends_by_closing = is_http10
                && !response.body().is_end_stream()
                && !response.headers().contains_key(header::CONTENT_LENGTH);
            let is_last = ends_by_closing || asks_for_upgrade || exchange.peer.is_closing();
            if is_last && !response.status().is_informational() {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
                if is_http10 {
                    // Mark the response as HTTP/1.0, or hyper would replace `Connection: close` with `keep-alive`.
                    *response.version_mut() = Version::HTTP_10;
                }
            }
            Ok(response)
        }
    }

    async fn close(&self, connection: Watched, end: End) {
        let peer = self.peer;
        let is_responding = peer.activity.lock().open > 0 || peer.is_blocked.load(Relaxed);
        let last = match end {
            End::Failed(error) if error.is_parse() => {
                tracing::debug!(listener = %peer.client.facts.listener, "a request is malformed: {error}");
                peer.stats.protocol_errors.increment();
                let (status, details) = match error.is_parse_too_large() {
                    true => (StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, "http1.headers_too_large"),
                    false => (StatusCode::BAD_REQUEST, "http1.codec_error"),
                };
                Exchange::record_refusal(peer, Some(status), "DPE", details);
                &[]
            }
            _ if connection.is_over_budget() => {
                peer.stats.overloads.increment();
                return Exchange::record_refusal(peer, None, "OM", "overload");
            }
            End::Expired if !is_responding && connection.has_partial_head() => {
                Exchange::record_refusal(
                    peer,
                    Some(StatusCode::REQUEST_TIMEOUT),
                    "",
                    "request_header_timeout",
                );
                HEAD_TIMED_OUT
            }
            End::Expired if !is_responding => &[],
            End::Idle | End::Closed => &[],
            // Reset the connection, because an HTTP/1.0 client would take a clean close as the end of the body.
            End::Expired | End::Failed(_) => {
                return connection.stream.socket().reset_on_close(self.is_http10.load(Relaxed));
            }
        };
        connection.stream.close(last).await;
    }
}
