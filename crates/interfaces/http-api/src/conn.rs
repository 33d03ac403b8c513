//! One connection.

pub(crate) mod http2;
pub(crate) mod incoming;
mod latch;
mod parking;
mod transport;

use crate::{
    accept::Io,
    dispatch::{Dispatcher, answer},
    heads::{HEAD_MAX, Target},
    reply::ReplyBody,
    respond::Outcome,
    timer::PatientTimer,
    wire::Wire,
};
use futures_util::{
    FutureExt as _,
    future::{Either, Map},
};
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_heads::{HEADERS_MAX, Heads, Line};
use hyper::{
    body::{Body as _, Incoming},
    rt::Timer as _,
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use latch::Latch;
use parking::Parked;
use parking_lot::Mutex;
use runtime::{BoxFuture, Shutdown};
use std::{
    convert::Infallible,
    future::{Ready, poll_fn, ready},
    net::IpAddr,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};
use transport::{Exchange, Lent, Transport};

/// How long input is discarded before a connection closes. Closing with unread input resets the connection, and a client that
/// is still sending would miss the response.
const LINGER: Duration = Duration::from_secs(2);

/// To a client that greets as if this were HTTPS: it shows an answer of plain text, and load balancers say what it was.
fn not_http() -> Response<ReplyBody> {
    let text = "400 Bad Request: the client sent an HTTPS request to an HTTP server";
    closing(StatusCode::BAD_REQUEST, text)
}

fn oversized_head() -> Response<ReplyBody> {
    let text = format!(
        "431 Request Header Fields Too Large: a request may have {HEADERS_MAX} headers, and {HEAD_MAX} bytes in its request line and headers"
    );
    closing(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, text)
}

/// A response after which the connection closes.
fn closing(status: StatusCode, text: impl Into<bytes::Bytes>) -> Response<ReplyBody> {
    let mut r = Response::new(ReplyBody::Bytes(text.into()));
    *r.status_mut() = status;
    r.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    r.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    r
}

/// A defect of one handler must not take other requests with it.
fn guarded(handler: impl Future<Output = Outcome>) -> impl Future<Output = Outcome> {
    AssertUnwindSafe(handler).catch_unwind().map(|answered| {
        answered.unwrap_or_else(|_panic| {
            tracing::error!("a request handler panicked");
            Outcome::Response(Box::new(closing(StatusCode::INTERNAL_SERVER_ERROR, "internal error")))
        })
    })
}

/// The response of a handler that has not completed.
type Pending<'a> = Map<BoxFuture<'a, Outcome>, fn(Outcome) -> Response<ReplyBody>>;

fn respond_with(handler: BoxFuture<'_, Outcome>) -> Pending<'_> {
    handler.map(Outcome::into_response)
}

/// Serves requests on `io` until the client is gone or the agent ends.
pub(crate) async fn drive(
    dispatcher: Arc<Dispatcher>,
    io: Box<dyn Io>,
    peer: Option<IpAddr>,
    shutdown: Shutdown,
) {
    let (stream, line) = Heads::new(io, HEAD_MAX);
    line.report_oversized();
    let shared = &dispatcher.shared;
    let mut transport = Transport::new(stream, shared.governor.clone(), shared.config.load().write_timeout);
    let timer = PatientTimer::default();
    let connection = Connection { dispatcher: &dispatcher, peer, shutdown: &shutdown, line, timer };
    let signal = pin!(shutdown.wait());
    let mut stop = Latch::new(signal);
    let mut woken = None;
    loop {
        let mut has_paused = false;
        // Boxed, so that a parked connection does not keep the space.
        match Box::pin(connection.serve(&mut transport, &mut stop, woken.take())).await {
            Served::Parked(parked) => match connection.park(parked, &mut transport).await {
                Woken::Encoded(wire) => {
                    if wire.send(&mut transport).await.is_err() {
                        return;
                    }
                }
                Woken::ForHyper(response) => {
                    woken = Some(response);
                    continue;
                }
                Woken::Gone => return,
            },
            Served::Idle => {}
            Served::Paused => has_paused = true,
            Served::Closed => break,
            Served::Failed(e) => {
                // Clients go away in all kinds of ways; none of them is our trouble.
                tracing::trace!(error = %e, ?peer, "HTTP connection ended");
                return;
            }
        }
        if !connection.idle(&mut transport, &mut stop, has_paused).await {
            return;
        }
    }
    if let Some(io) = transport.stream.unfinished() {
        Box::pin(linger(io, &mut stop)).await;
    }
}

/// Whether a request may take minutes although it cannot be parked: a blocking query with a body, or a profile.
fn waits_unparked<B>(request: &Request<B>) -> bool {
    let blocks = request.method() == Method::POST && request.uri().query().is_some_and(parking::blocks);
    blocks || request.uri().path().starts_with("/debug/pprof/")
}

/// Whether a request is a costly POST that changes nothing, and so may be abandoned like a GET.
fn posts_to_read<B>(request: &Request<B>) -> bool {
    request.method() == Method::POST && request.uri().path() == "/v1/config-plan"
}

async fn linger(io: &mut Box<dyn Io>, stop: impl Future<Output = ()>) {
    let mut sink = tokio::io::sink();
    tokio::select! {
        _ = tokio::time::timeout(LINGER, tokio::io::copy(io, &mut sink)) => {}
        () = stop => {}
    }
}

/// What the requests of a connection share.
struct Connection<'a> {
    dispatcher: &'a Dispatcher,
    peer: Option<IpAddr>,
    shutdown: &'a Shutdown,
    line: Arc<Line>,
    timer: PatientTimer,
}

/// Why hyper has returned the transport.
enum Served<'a> {
    /// A request waits.
    Parked(Parked<'a>),
    /// The response of a parked request is sent. There are many such connections, so they keep no buffers.
    Idle,
    /// The same, but no request has come for [`Connection::pause`].
    Paused,
    Closed,
    Failed(hyper::Error),
}

/// How the wait of a parked request has ended.
enum Woken {
    Encoded(Arc<Wire>),
    /// The placeholder is queued.
    ForHyper(Box<Response<ReplyBody>>),
    /// The client has disconnected.
    Gone,
}

/// What hyper's service tells the loop that polls hyper.
struct Handover<'a> {
    /// The response to the first request, if that is a placeholder.
    woken: Option<Box<Response<ReplyBody>>>,
    /// Set while hyper is needed only to flush.
    release: Option<Served<'a>>,
}

impl<'a> Connection<'a> {
    fn header_read_timeout(&self) -> Duration {
        self.dispatcher.shared.config.load().header_read_timeout
    }

    /// How long hyper waits for the head of a request. After that, [`Self::idle`] does.
    fn pause(&self) -> Duration {
        let config = self.dispatcher.shared.config.load();
        config.idle_timeout.map_or(config.header_read_timeout, |idle| idle.min(config.header_read_timeout))
    }

    /// Runs hyper on the transport for as long as it is needed.
    async fn serve(
        &self,
        transport: &mut Transport,
        stop: &mut (impl Future<Output = ()> + Unpin),
        woken: Option<Box<Response<ReplyBody>>>,
    ) -> Served<'a> {
        let (handover, flushed) = (&Mutex::new(Handover { woken, release: None }), &AtomicBool::new(false));
        let exchange = &Exchange::default();
        let service = service_fn(move |request: Request<Incoming>| {
            exchange.open_ended.store(waits_unparked(&request), Relaxed);
            exchange
                .is_reading
                .store(request.method() == Method::GET && request.body().is_end_stream(), Relaxed);
            exchange.is_streaming.store(false, Relaxed);
            self.call(request, exchange, handover, flushed).map(move |response| {
                exchange.open_ended.store(matches!(response.body(), ReplyBody::Stream(_)), Relaxed);
                exchange.is_reading.store(false, Relaxed);
                exchange.is_streaming.store(!matches!(response.body(), ReplyBody::Bytes(_)), Relaxed);
                Ok::<_, Infallible>(response)
            })
        });
        let mut hyper = http1::Builder::new()
            .timer(self.timer.clone())
            .header_read_timeout(self.pause())
            .title_case_headers(true)
            .half_close(true)
            .serve_connection(TokioIo::new(Lent { transport, flushed, exchange }), service);
        let mut draining = false;
        let served = poll_fn(|cx| {
            loop {
                // Before the signal: a shutdown would close a connection that has not read its placeholder yet.
                if let Poll::Ready(ended) = Pin::new(&mut hyper).poll(cx) {
                    return Poll::Ready(ended.map_or_else(Served::Failed, |()| Served::Closed));
                }
                if draining {
                    return Poll::Pending;
                }
                if Pin::new(&mut *stop).poll(cx).is_pending() {
                    let release = flushed.load(Relaxed).then(|| handover.lock().release.take());
                    return release.flatten().map_or(Poll::Pending, Poll::Ready);
                }
                draining = true;
                Pin::new(&mut hyper).graceful_shutdown();
            }
        })
        .await;
        let parts = hyper.into_parts();
        parts.io.into_inner().transport.unread(&parts.read_buf);
        match served {
            // Hyper counts the pause between requests as part of the next head. Some clients never reconnect, so a pause ends nothing here.
            Served::Failed(e)
                if e.is_timeout() && flushed.load(Relaxed) && self.line.is_between_requests() =>
            {
                Served::Paused
            }
            other => other,
        }
    }

    /// Starts the handler of a request that hyper has read.
    fn call<'s>(
        &self,
        mut request: Request<Incoming>,
        exchange: &Exchange,
        handover: &'s Mutex<Handover<'a>>,
        flushed: &'s AtomicBool,
    ) -> Either<Ready<Response<ReplyBody>>, Pending<'s>> {
        let mut state = handover.lock();
        state.release = None;
        if let Some(mut response) = state.woken.take() {
            if self.shutdown.is_triggered() {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            // Hyper buffers such a body together with the head. A stream needs hyper until it ends.
            state.release = matches!(response.body(), ReplyBody::Bytes(_)).then_some(Served::Idle);
            flushed.store(false, Relaxed);
            return Either::Left(ready(*response));
        }
        let length = request.body().size_hint().exact();
        if let Some(odd) = self.line.requested(length) {
            if odd.tls {
                return Either::Left(ready(not_http()));
            }
            if odd.is_oversized {
                return Either::Left(ready(oversized_head()));
            }
            if let Some(target) = odd.restore(request.headers_mut()) {
                request.extensions_mut().insert(Target::read(&target));
            }
        }
        let ended = posts_to_read(&request).then(|| exchange.is_reading.clone());
        let (mut parts, body) = request.map(|body| incoming::Incoming::Http1(body, ended)).into_parts();
        let reads = length == Some(0) && parts.method == Method::GET;
        let placeholder = (reads && parking::may_wait(&parts)).then(|| {
            parking::detach(&mut parts);
            parking::placeholder(&parts)
        });
        let mut handler = Box::pin(guarded(answer(self.dispatcher, parts, body, self.peer, self.shutdown)));
        let Some(placeholder) = placeholder else {
            // Most reads complete at once; the others get their waker when hyper polls them.
            if reads
                && let Poll::Ready(outcome) = handler.as_mut().poll(&mut Context::from_waker(Waker::noop()))
            {
                return Either::Left(ready(outcome.into_response()));
            }
            return Either::Right(respond_with(handler));
        };
        state.release = Some(Served::Parked(Parked { placeholder, handler }));
        flushed.store(false, Relaxed);
        // Hyper polls the handler until earlier responses are flushed, and writes a response that needs no waiting as usual.
        Either::Right(respond_with(Box::pin(poll_fn(move |cx| {
            let mut state = handover.lock();
            let Some(Served::Parked(parked)) = &mut state.release else { return Poll::Pending };
            let outcome = std::task::ready!(parked.handler.as_mut().poll(cx));
            state.release = None;
            Poll::Ready(outcome)
        }))))
    }

    /// Waits for the response of a parked request.
    fn park(&self, mut parked: Parked<'a>, transport: &mut Transport) -> impl Future<Output = Woken> {
        self.timer.rest();
        poll_fn(move |cx| {
            let Poll::Ready(outcome) = parked.handler.as_mut().poll(cx) else {
                return transport.poll_gone(cx).map(|()| Woken::Gone);
            };
            let shared = &self.dispatcher.shared;
            let response = if *parked.placeholder == *parking::PERSISTENT && !self.shutdown.is_triggered() {
                match shared.encoder.encode(outcome, shared.clock.unix_ms() / 1000) {
                    Ok(wire) => return Poll::Ready(Woken::Encoded(wire)),
                    Err(response) => response,
                }
            } else {
                Box::new(outcome.into_response())
            };
            transport.unread(&parked.placeholder);
            Poll::Ready(Woken::ForHyper(response))
        })
    }

    /// Waits until hyper has something to do: a request, the end of the stream or a shutdown. `false` after an error, a slow head or
    /// the idle timeout.
    fn idle(
        &self,
        transport: &mut Transport,
        stop: &mut (impl Future<Output = ()> + Unpin),
        has_paused: bool,
    ) -> impl Future<Output = bool> {
        let idle_timeout = self.dispatcher.shared.config.load().idle_timeout;
        let spent = if has_paused { self.pause() } else { Duration::ZERO };
        let mut timeout = idle_timeout.map(|limit| self.timer.sleep(limit.saturating_sub(spent)));
        let mut is_in_head = false;
        poll_fn(move |cx| match transport.poll_input(cx) {
            Poll::Ready(input) => Poll::Ready(input.is_ok()),
            Poll::Pending if Pin::new(&mut *stop).poll(cx).is_ready() => Poll::Ready(true),
            Poll::Pending => {
                if !is_in_head && transport.stream.held().1 > 0 {
                    is_in_head = true;
                    timeout = Some(self.timer.sleep(self.header_read_timeout()));
                }
                timeout.as_mut().map_or(Poll::Pending, |timeout| timeout.as_mut().poll(cx).map(|()| false))
            }
        })
    }
}
