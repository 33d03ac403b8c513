//! Serves one connection to a port of the agent. Each stream is a task that the connection owns.

use crate::{
    incoming::Incoming,
    response::{Chunk, answer},
    settings::Port,
    targets,
    transport::Transport,
};
use bytes::Bytes;
use h2::{Ping, PingPong, Reason, server::Connection};
use http::{Request, Response};
use hyper::body::Body;
use std::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
    time::{Instant, Sleep, sleep, timeout},
};

/// HTTP/2 pings that detect dead clients.
#[derive(Clone, Copy, Debug)]
pub struct Keepalive {
    /// Time without input before a ping.
    pub interval: Duration,
    /// How long to wait for input after a ping before closing the connection.
    pub timeout: Duration,
}

/// Why a connection has not ended in order.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The client has sent no preface, or has not answered a ping.
    #[error("the client is silent")]
    Silent,
    /// The server has stopped before the client's preface arrived.
    #[error("the server is stopping")]
    Stopped,
    /// The transport has failed, or the client has violated the protocol or stopped reading.
    #[error(transparent)]
    Protocol(#[from] h2::Error),
}

/// Answers requests with `handler` until the connection closes. After `stop`, it refuses new requests and lets running ones finish.
///
/// A handler's future and its response are dropped when the stream is reset or the connection closes. A stream on which the client takes no
/// data for the port's timeout is reset, and a connection that cannot be written for as long is closed.
///
/// # Errors
/// See [`ServeError`].
pub async fn serve<T, B>(
    io: T,
    port: Port,
    keepalive: Keepalive,
    stop: impl Future<Output = ()>,
    mut handler: impl FnMut(Request<Incoming>) -> Pin<Box<dyn Future<Output = Response<B>> + Send>>,
) -> Result<(), ServeError>
where
    T: AsyncRead + AsyncWrite + Unpin,
    B: Body<Data = Bytes> + Send + Unpin + 'static,
{
    let has_read = AtomicBool::new(false);
    let mut stop = pin!(stop);
    let mut connection: Connection<_, Chunk> = {
        let handshake = Box::pin(port.builder().handshake(Transport::new(io, port, &has_read)));
        tokio::select! {
            biased;
            done = timeout(keepalive.interval.max(keepalive.timeout), handshake) => done.map_err(|_elapsed| ServeError::Silent)??,
            () = &mut stop => return Err(ServeError::Stopped),
        }
    };
    let timer = pin!(sleep(keepalive.interval));
    let mut pings = Pings { keepalive, sender: connection.ping_pong(), timer, is_waiting: false };
    let (mut streams, mut is_stopping, mut is_silent) = (JoinSet::new(), false, false);
    let mut idle: Option<Pin<Box<Sleep>>> = None;
    let result = poll_fn(|cx| {
        while let Poll::Ready(Some(_)) = streams.poll_join_next(cx) {}
        if !is_stopping && stop.as_mut().poll(cx).is_ready() {
            is_stopping = true;
            connection.graceful_shutdown();
        }
        while let Poll::Ready(next) = connection.poll_accept(cx) {
            let Some((mut request, mut respond)) = next.transpose()? else { return Poll::Ready(Ok(())) };
            if respond.poll_reset(&mut Context::from_waker(Waker::noop())).is_ready() {
                continue;
            }
            // Bound the tasks too: a reset stream no longer counts against h2's stream limit, but its task may not have run yet.
            if streams.len() > 2 * port.streams() as usize {
                respond.send_reset(Reason::REFUSED_STREAM);
                continue;
            }
            if port != Port::Grpc {
                targets::restore(&mut request);
            }
            let (head, stream) = request.into_parts();
            let (body, first_read) = Incoming::new(&head.headers, stream);
            streams.spawn(answer(
                handler(Request::from_parts(head, body)),
                respond,
                first_read,
                port.stall_timeout(),
                port.write_timeout(),
            ));
            idle = None;
        }
        if let Some(limit) = port.idle_timeout().filter(|_| !is_stopping) {
            // Poll again, so that the end of a stream that has just begun wakes this task.
            while let Poll::Ready(Some(_)) = streams.poll_join_next(cx) {}
            if streams.is_empty()
                && idle.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(cx).is_ready()
            {
                is_stopping = true;
                connection.graceful_shutdown();
                cx.waker().wake_by_ref();
            }
        }
        if !is_silent && pings.poll_silent(cx, has_read.swap(false, Relaxed)).is_ready() {
            is_silent = true;
            connection.abrupt_shutdown(Reason::NO_ERROR);
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    })
    .await;
    drop(connection);
    streams.shutdown().await;
    if is_silent { Err(ServeError::Silent) } else { result }
}

struct Pings<'a> {
    keepalive: Keepalive,
    sender: Option<PingPong>,
    timer: Pin<&'a mut Sleep>,
    is_waiting: bool,
}

impl Pings<'_> {
    /// Ready once the client has sent nothing for the interval and the timeout. Any input counts, because a reply can queue behind data.
    fn poll_silent(&mut self, cx: &mut Context<'_>, has_read: bool) -> Poll<()> {
        if has_read {
            self.is_waiting = false;
            self.restart(self.keepalive.interval);
        }
        while self.timer.as_mut().poll(cx).is_ready() {
            if std::mem::replace(&mut self.is_waiting, true) {
                return Poll::Ready(());
            }
            if let Some(sender) = &mut self.sender {
                // h2 sends no ping until the reply to the previous one has been taken. If there was none, that ping serves again.
                drop(sender.poll_pong(cx));
                drop(sender.send_ping(Ping::opaque()));
            }
            self.restart(self.keepalive.timeout);
        }
        Poll::Pending
    }

    fn restart(&mut self, duration: Duration) {
        self.timer.as_mut().reset(Instant::now() + duration);
    }
}
