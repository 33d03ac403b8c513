//! One HTTP/2 connection. Its concurrent streams count against the same limits as HTTP/1 connections.

use super::{closing, guarded, incoming::Incoming, oversized_head, posts_to_read, waits_unparked};
use crate::{
    HttpConfig,
    accept::Io,
    dispatch::{Dispatcher, answer},
    heads::{HEAD_MAX, Target},
    limit::{self, ClientSlot},
    reply::ReplyBody,
};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_heads::HEADERS_MAX;
use http2_server::{Keepalive, OriginalTarget, Port, ServeError};
use hyper::{
    body::{Body, Frame, SizeHint},
    rt::Executor as _,
};
use runtime::{BoxFuture, Shutdown, Spawner};
use std::{
    io,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, UNIX_EPOCH},
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    time::timeout,
};

/// How long to wait for the client to close after the last frame. It sends WINDOW_UPDATE frames while it reads, and a closed socket would
/// answer with a TCP reset, which discards the unsent responses.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

const KEEPALIVE: Keepalive =
    Keepalive { interval: Duration::from_secs(120), timeout: Duration::from_secs(120) };

const TOO_MANY: &str = "Too many concurrent requests from this address (limits.http_max_conns_per_client).\n";
const AGENT_FULL: &str = "Too many concurrent requests on this agent.\n";

/// Serves streams until the connection closes, and then waits for the handlers of writes.
pub(crate) async fn drive(
    dispatcher: Arc<Dispatcher>,
    mut io: Box<dyn Io>,
    peer: Option<IpAddr>,
    shutdown: Shutdown,
) {
    let tasks = Arc::default();
    let (spawner, prepaid) = (Spawner(Arc::downgrade(&tasks)), Arc::new(Semaphore::new(1)));
    match Arc::new(Connection { dispatcher, peer, shutdown, spawner, prepaid }).serve(&mut io).await {
        Ok(()) => drop(timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut io, &mut tokio::io::sink())).await),
        Err(error) => {
            tracing::trace!(%error, ?peer, "HTTP/2 connection ended");
            tls::linger(io.as_mut()).await;
        }
    }
    drop(io);
    let mut running = std::mem::take(&mut *tasks.lock());
    while running.join_next().await.is_some() {}
}

struct Connection {
    dispatcher: Arc<Dispatcher>,
    peer: Option<IpAddr>,
    shutdown: Shutdown,
    spawner: Spawner,
    /// Exempts one stream at a time from the connection limits, because the connection itself already counts against them.
    prepaid: Arc<Semaphore>,
}

/// A stream's reservation against the connection limits.
struct Slot {
    _permit: OwnedSemaphorePermit,
    _client: Option<ClientSlot>,
}

impl Connection {
    async fn serve(self: Arc<Self>, io: &mut Box<dyn Io>) -> Result<(), ServeError> {
        let HttpConfig { write_timeout, idle_timeout, .. } = **self.dispatcher.shared.config.load();
        let handler = |request: Request<_>| self.clone().call(request.map(Incoming::Http2));
        http2_server::serve(
            io,
            Port::Https { head_bytes: HEAD_MAX, write_timeout, idle_timeout },
            KEEPALIVE,
            self.shutdown.wait(),
            handler,
        )
        .await
    }

    fn call(self: Arc<Self>, request: Request<Incoming>) -> BoxFuture<'static, Response<Counted>> {
        if request.method() == Method::GET || posts_to_read(&request) || waits_unparked(&request) {
            return Box::pin(async move { self.respond(request).await });
        }
        // Run the handler as a separate task: a stream reset drops the returned future, which must not interrupt a write.
        let (sender, response) = oneshot::channel();
        self.spawner.clone().execute(async move { drop(sender.send(self.respond(request).await)) });
        Box::pin(async move {
            response.await.unwrap_or_else(|_ended| {
                closing(StatusCode::INTERNAL_SERVER_ERROR, "internal error")
                    .map(|body| Counted { body, slot: None })
            })
        })
    }

    async fn respond(&self, request: Request<Incoming>) -> Response<Counted> {
        let (mut parts, body) = request.into_parts();
        let is_head = parts.method == Method::HEAD;
        if let Some(OriginalTarget(target)) = parts.extensions.remove() {
            parts.extensions.insert(Target::read(target.as_bytes()));
        }
        if let Some(Ok(host)) = parts.uri.authority().map(|host| HeaderValue::from_str(host.as_str())) {
            parts.headers.insert(header::HOST, host);
        }
        self.dispatcher.shared.agent.http2_request();
        let slot = self.take_slot(&parts);
        let mut response = match slot {
            Err(text) => {
                let mut refusal = closing(StatusCode::TOO_MANY_REQUESTS, text);
                refusal.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
                refusal
            }
            Ok(_) if parts.headers.len() > HEADERS_MAX => oversized_head(),
            Ok(_) => guarded(answer(&self.dispatcher, parts, body, self.peer, &self.shutdown))
                .await
                .into_response(),
        };
        let now = UNIX_EPOCH + Duration::from_secs(self.dispatcher.shared.clock.unix_ms() / 1000);
        if let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(now)) {
            response.headers_mut().entry(header::DATE).or_insert(date);
        }
        if let Some(length) = response.body().size_hint().exact().filter(|length| is_head && *length > 0) {
            response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
        }
        response.map(|body| {
            let body = if is_head { ReplyBody::Bytes(Bytes::new()) } else { body };
            Counted { slot: slot.ok().filter(|_| !body.is_end_stream()).map(Arc::new), body }
        })
    }

    fn take_slot(&self, parts: &Parts) -> Result<Slot, &'static str> {
        if let Ok(permit) = self.prepaid.clone().try_acquire_owned() {
            return Ok(Slot { _permit: permit, _client: None });
        }
        let shared = &self.dispatcher.shared;
        let max = shared.config.load().max_conns_per_client;
        let client = self.peer.map(|ip| shared.clients.take(ip, if max == 0 { usize::MAX } else { max }));
        if client.as_ref().and_then(ClientSlot::reserve).is_some()
            && !self.dispatcher.is_urgent(Target::of(parts).0)
        {
            limit::refuse_outside_request(shared, self.peer);
            return Err(TOO_MANY);
        }
        let permit = shared.connections.clone().try_acquire_owned().map_err(|_exhausted| AGENT_FULL)?;
        Ok(Slot { _permit: permit, _client: client })
    }
}

/// A response body that holds the stream's slot until all chunks are sent, so a stalled client counts against the connection limits.
struct Counted {
    body: ReplyBody,
    slot: Option<Arc<Slot>>,
}

struct Chunk {
    data: Bytes,
    _slot: Option<Arc<Slot>>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Body for Counted {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        Pin::new(&mut self.body).poll_frame(cx).map_ok(|frame| {
            let slot = if self.body.is_end_stream() { self.slot.take() } else { self.slot.clone() };
            frame.map_data(|data| Bytes::from_owner(Chunk { data, _slot: slot }))
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
