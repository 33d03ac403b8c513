//! An HTTP/2 connection to an endpoint.

use super::{Cluster, Failure, host::Host, slot::Slot};
use crate::{
    common::Common,
    http::{
        Chunk, Corked, FRAME_BYTES_MAX, RequestBody, SEND_BUFFER_BYTES, STREAM_WINDOW, STREAMS_MAX,
        SendError, Source, send_body,
    },
    stats::Gauge,
};
use h2::{Ping, PingPong, Reason, client::SendRequest};
use http::{Request, Response};
use hyper::body::Body as _;
use proxy_core::admit::HEAD_BYTES_MAX;
use std::{
    future::poll_fn,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    task::Poll,
    time::Duration,
};
use tokio::{
    sync::{Notify, SetOnce},
    time::{sleep, timeout},
};

/// The stream limit that is assumed until the upstream's first SETTINGS frame arrives. It bounds the requests that wait for that frame.
const ASSUMED_STREAMS: usize = 100;
/// The number of requests to send before the upstream's SETTINGS frame arrives. It is not zero, because some servers send SETTINGS only
/// after the first request.
const EARLY_STREAMS: usize = 1;
/// The connection's receive window. It covers every stream's window, so that stalled streams cannot block other streams.
const CONNECTION_WINDOW: u32 = STREAMS_MAX * STREAM_WINDOW;
/// The HTTP/2 keepalive interval. gRPC servers close connections that ping more than once in five minutes without traffic.
const PING_INTERVAL: Duration = Duration::from_secs(310);
/// The ping timeout, which is also the minimum interval between pings.
const PING_TIMEOUT: Duration = Duration::from_secs(20);

struct Established {
    sender: SendRequest<Chunk>,
    local: Option<SocketAddr>,
}

#[derive(Default)]
pub(super) struct Http2 {
    state: SetOnce<Result<Established, Failure>>,
    /// Set when the peer's limit of streams is known, or the connection has ended.
    settled: Arc<SetOnce<()>>,
    pub(super) streams: Gauge,
    responses: AtomicU64,
    /// Limits the pings that cancelled requests trigger to one per response. Holds `responses + 1` as of the last such ping, or 0 if there
    /// has been none.
    ping_requested_at: AtomicU64,
    closed: AtomicBool,
    /// Wakes the task that sends pings.
    ping_requested: Arc<Notify>,
}

/// A guard that triggers a ping if a request is cancelled before its response. This detects a dead upstream even when clients cancel before
/// any proxy timeout fires.
struct Awaited<'a> {
    connection: &'a Http2,
    responses: u64,
}

impl Drop for Awaited<'_> {
    fn drop(&mut self) {
        let Self { connection, responses } = *self;
        // Ping at most once between two responses, because gRPC servers limit pings without data.
        if connection.responses.load(Relaxed) == responses
            && connection.ping_requested_at.swap(responses + 1, Relaxed) <= responses
        {
            connection.request_ping();
        }
    }
}

impl Http2 {
    /// Starts connecting in the background, with one stream reserved for the caller. Connecting continues if the caller cancels.
    pub(super) fn connect(
        common: &Arc<Common>,
        cluster: &Arc<Cluster>,
        host: &Arc<Host>,
        slot: Slot,
    ) -> Arc<Self> {
        let this = Arc::new(Self::default());
        this.streams.raise();
        common.spawn(
            "upstream connection",
            run(Arc::downgrade(&this), (common.clone(), cluster.clone(), host.clone()), slot),
        );
        this
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Relaxed)
    }

    pub(super) fn is_settled(&self) -> bool {
        self.settled.initialized()
    }

    /// Waits until the upstream's concurrent stream limit is known. Returns whether the stream that the caller reserved earlier fits that
    /// limit.
    pub(super) async fn keep_stream(&self) -> bool {
        self.settled.wait().await;
        self.streams.lower();
        self.reserve(None)
    }

    pub(super) async fn established(&self) -> Result<(), Failure> {
        self.state.wait().await.as_ref().map(drop).map_err(Failure::clone)
    }

    pub(super) fn local(&self) -> Option<SocketAddr> {
        self.state.get()?.as_ref().ok()?.local
    }

    /// Reserves a stream, if both the upstream's stream limit and the configured `limit` allow it.
    pub(super) fn reserve(&self, limit: Option<u32>) -> bool {
        let of_peer = match self.state.get() {
            Some(Ok(established)) if self.is_settled() => established.sender.current_max_send_streams(),
            _ => ASSUMED_STREAMS,
        };
        self.streams.raise_below((of_peer as u64).min(limit.unwrap_or(STREAMS_MAX).into()))
    }

    /// Checks with a ping that the peer is alive.
    pub(super) fn request_ping(&self) {
        self.ping_requested.notify_one();
    }

    pub(super) async fn send(
        &self,
        common: &Common,
        request: Request<RequestBody>,
    ) -> Result<Response<Source>, Failure> {
        let Some(Ok(Established { sender, .. })) = self.state.get() else { return Err(Failure::Reset) };
        let (head, mut body) = request.into_parts();
        let is_empty = body.is_end_stream();
        let (mut response, mut stream) =
            sender.clone().send_request(Request::from_parts(head, ()), is_empty).map_err(|error| {
                // Any error here retires the connection, including stream ID exhaustion.
                let is_over = error.is_io() || error.is_go_away() || error.reason().is_some();
                self.closed.store(true, Relaxed);
                if is_over { Failure::Refused } else { Failure::Reset }
            })?;
        let mut sending =
            (!is_empty).then(|| Box::pin(async move { send_body(&mut body, &mut stream, None).await }));
        let response = poll_fn(|cx| {
            if let Some(Poll::Ready(sent)) = sending.as_mut().map(|sending| sending.as_mut().poll(cx)) {
                sending = None;
                if sent == Err(SendError::Body) {
                    return Poll::Ready(Err(Failure::Client));
                }
            }
            Pin::new(&mut response).poll(cx).map_err(|error| self.failure(&error))
        });
        let awaited = Awaited { connection: self, responses: self.responses.load(Relaxed) };
        let response = response.await;
        if response.is_err() {
            std::mem::forget(awaited);
        } else if self.responses.fetch_add(1, Relaxed) == 0 {
            let _ = self.settled.set(());
        }
        let response = response?;
        if let Some(sending) = sending {
            // Send the rest of the body in a separate task, so that sending does not depend on the client reading the response. The task
            // ends when the downstream or upstream stream ends.
            common.spawn("request body", async move {
                let _ = sending.await;
            });
        }
        Ok(response.map(Source::http2))
    }

    fn failure(&self, error: &h2::Error) -> Failure {
        if error.is_go_away() || error.is_io() {
            self.closed.store(true, Relaxed);
        }
        match error.reason() {
            // A GOAWAY fails only streams above its last stream ID, so the peer has not processed this request.
            Some(Reason::NO_ERROR) if error.is_go_away() && error.is_remote() => Failure::Refused,
            Some(Reason::REFUSED_STREAM) if error.is_remote() => Failure::Refused,
            _ if error.is_library() => Failure::Protocol,
            _ => Failure::Reset,
        }
    }
}

/// Connects, and drives the connection until its last handle and stream are gone.
async fn run(
    owner: Weak<Http2>,
    (common, cluster, host): (Arc<Common>, Arc<Cluster>, Arc<Host>),
    slot: Slot,
) {
    let is_awaited = || owner.upgrade().is_some_and(|this| this.streams.get() > 0);
    let connected = Box::pin(async move {
        let stream = host.connect(&common, &cluster, slot).await.inspect_err(|failure| {
            if !is_awaited() {
                cluster.observe_abandoned(&common, &host, failure);
            }
        })?;
        let local = stream.socket().local_address();
        let mut settings = h2::client::Builder::new();
        settings
            .initial_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .initial_max_send_streams(EARLY_STREAMS)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .max_frame_size(FRAME_BYTES_MAX)
            .max_send_buffer_size(SEND_BUFFER_BYTES)
            .max_concurrent_reset_streams(STREAMS_MAX as usize)
            .enable_push(false);
        let handshake = settings.handshake(Corked::new(stream, None)).await;
        let (sender, connection) = handshake.map_err(|e| Failure::Connect(e.to_string().into()))?;
        Ok((Established { sender, local }, connection))
    });
    let (connected, Some(this)) = (connected.await, owner.upgrade()) else { return };
    let (established, mut connection) = match connected {
        Ok(connected) => connected,
        Err(failure) => {
            this.closed.store(true, Relaxed);
            return drop(this.state.set(Err(failure)));
        }
    };
    let (pings, ping_requested, settled) =
        (connection.ping_pong(), this.ping_requested.clone(), this.settled.clone());
    drop((this.state.set(Ok(established)), this));
    let driven = poll_fn(|cx| {
        let ended = Pin::new(&mut connection).poll(cx);
        if !settled.initialized() && connection.max_concurrent_send_streams() != EARLY_STREAMS {
            let _ = settled.set(());
        }
        ended
    });
    let retire = || {
        if let Some(this) = owner.upgrade() {
            this.closed.store(true, Relaxed);
        }
        let _ = settled.set(());
    };
    let watch = async {
        unanswered(pings, &ping_requested).await;
        // After a ping timeout, take no new requests, but keep the connection open. A server that is merely busy may still finish its
        // requests, and TCP will detect a dead host.
        retire();
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        // Connection errors surface through the streams.
        _ = driven => retire(),
        () = watch => {}
    }
}

/// Resolves when a ping times out.
async fn unanswered(pings: Option<PingPong>, ping_requested: &Notify) {
    let Some(mut pings) = pings else { return std::future::pending().await };
    loop {
        let _ = timeout(PING_INTERVAL, ping_requested.notified()).await;
        if timeout(PING_TIMEOUT, pings.ping(Ping::opaque())).await.is_err() {
            return;
        }
        sleep(PING_TIMEOUT).await;
    }
}
