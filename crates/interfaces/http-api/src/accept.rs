//! Accepting connections and driving them.

use crate::{
    conn,
    dispatch::Dispatcher,
    limit::{self, ClientSlot, TOO_MANY},
    shared::Shared,
};
use http::Version;
use runtime::{BoxFuture, Shutdown};
use std::{io, net::IpAddr, sync::Arc, time::Duration};
use tls::{Accepted, Refused, Tls};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader},
    task::JoinSet,
};

/// A bound listener.
pub enum HttpListener {
    /// TCP.
    Tcp(tokio::net::TcpListener),
    /// A unix socket; the caller owns the file.
    Unix(platform::socket::unix::UnixListener),
    /// Anything else, as a simulated network.
    Other(Box<dyn runtime::Listener>),
    /// HTTPS over another.
    Secure(Box<Self>, Arc<Tls>),
}

/// A byte stream of any kind.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// How long to wait after the system refused another connection (usually: no file descriptors left).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// How long a connection beyond a limit may wait before it sends its request.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(1);
/// One in this many of all connections is reserved for urgent requests.
const RESERVE_DIVISOR: usize = 16;

/// What the kernel buffers for a connection beyond what the reader has room for.
const UNSENT_BYTES_MAX: u32 = 256 << 10;

const NOT_HTTPS: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

impl HttpListener {
    async fn accept(&self) -> io::Result<(Box<dyn Io>, Option<IpAddr>)> {
        match self {
            Self::Tcp(l) => {
                let (s, addr) = l.accept().await?;
                s.set_nodelay(true)?;
                Ok((Box::new(s), Some(addr.ip().to_canonical())))
            }
            Self::Unix(l) => {
                let (s, _) = l.accept().await?;
                Ok((Box::new(s), None))
            }
            Self::Other(l) => {
                let (s, addr) = l.accept().await?;
                Ok((Box::new(s), Some(addr.ip().to_canonical())))
            }
            // The handshake is the connection's own affair: it must not hold up others.
            Self::Secure(l, _) => Box::pin(l.accept()).await,
        }
    }

    /// Accepted connections inherit the limit. A stalled reader then holds little kernel memory, and a slow one shows its progress.
    fn limit_unsent(&self) {
        match self {
            Self::Tcp(listener) => {
                platform::socket::limit_unsent(&socket2::SockRef::from(listener), UNSENT_BYTES_MAX);
            }
            Self::Secure(listener, _) => listener.limit_unsent(),
            Self::Unix(_) | Self::Other(_) => {}
        }
    }

    fn tls(&self) -> Option<&Arc<Tls>> {
        match self {
            Self::Secure(_, tls) => Some(tls),
            Self::Tcp(_) | Self::Unix(_) | Self::Other(_) => None,
        }
    }
}

/// Accepts until `shutdown`, then waits for the connections.
pub(crate) async fn accept_loop(dispatcher: &Arc<Dispatcher>, listener: HttpListener, shutdown: &Shutdown) {
    listener.limit_unsent();
    let mut connections: JoinSet<()> = JoinSet::new();
    let mut log = runtime::LogThrottle::default();
    loop {
        // The place is taken before accepting: when all are taken, clients wait in the kernel's queue.
        let place = tokio::select! {
            () = shutdown.wait() => break,
            place = dispatcher.shared.connections.clone().acquire_owned() => match place {
                Ok(place) => place,
                Err(_closed) => break,
            },
        };
        let accepted = tokio::select! {
            () = shutdown.wait() => break,
            accepted = listener.accept() => accepted,
        };
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((io, peer)) => {
                let task = admit(dispatcher, io, peer, listener.tls().cloned(), shutdown.clone());
                connections.spawn(async move {
                    task.await;
                    drop(place);
                });
            }
            Err(e) => {
                if log.allows() {
                    tracing::warn!(error = %e, "cannot accept an HTTP connection");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    let drain = dispatcher.shared.config.load().drain_timeout;
    let done = tokio::time::timeout(drain, async { while connections.join_next().await.is_some() {} }).await;
    if done.is_err() {
        tracing::debug!(open = connections.len(), "closing HTTP connections that did not end in time");
        connections.abort_all();
    }
}

/// Counts the connection against its client, and serves it.
fn admit(
    dispatcher: &Arc<Dispatcher>,
    io: Box<dyn Io>,
    peer: Option<IpAddr>,
    tls: Option<Arc<Tls>>,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    let (shared, config) = (&dispatcher.shared, dispatcher.shared.config.load());
    let max = match config.max_conns_per_client {
        _ if shared.connections.available_permits() < config.max_conns / RESERVE_DIVISOR => 0,
        0 => usize::MAX,
        max => max,
    };
    let slot = peer.map(|ip| shared.clients.take(ip, max));
    if let Some(replaced) = slot.as_ref().and_then(ClientSlot::reserve).cloned() {
        let once = serve_once(dispatcher.reserve(), io, peer, tls, shutdown.child());
        return Box::pin(async move {
            replaced.race(once).await;
            drop(slot);
        });
    }
    let dispatcher = dispatcher.clone();
    Box::pin(async move {
        serve(dispatcher, io, peer, tls, shutdown).await;
        drop(slot);
    })
}

async fn serve(
    dispatcher: Arc<Dispatcher>,
    io: Box<dyn Io>,
    peer: Option<IpAddr>,
    tls: Option<Arc<Tls>>,
    shutdown: Shutdown,
) {
    let session = match tls {
        None => Some((io, Version::HTTP_11)),
        // A handshake is large, and over soon.
        Some(tls) => Box::pin(secure(&dispatcher.shared, &tls, io, peer)).await,
    };
    match session {
        Some((io, Version::HTTP_2)) => Box::pin(conn::http2::drive(dispatcher, io, peer, shutdown)).await,
        Some((io, _)) => conn::drive(dispatcher, io, peer, shutdown).await,
        None => {}
    }
}

/// Serves a connection beyond a limit, if it sends something at once.
async fn serve_once(
    reserve: Arc<Dispatcher>,
    io: Box<dyn Io>,
    peer: Option<IpAddr>,
    tls: Option<Arc<Tls>>,
    stop: Shutdown,
) {
    let mut io = BufReader::with_capacity(1, io);
    if tokio::time::timeout(RESERVE_TIMEOUT, io.fill_buf()).await.is_ok() {
        return serve(reserve, Box::new(io), peer, tls, stop).await;
    }
    limit::refuse_outside_request(&reserve.shared, peer);
    // A client that expects a handshake could not read it.
    if tls.is_none() {
        let head =
            "HTTP/1.1 429 Too Many Requests\r\nContent-Type: text/plain; charset=utf-8\r\nRetry-After: 1";
        let response =
            format!("{head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{TOO_MANY}", TOO_MANY.len());
        turn_away(&mut io, response.as_bytes()).await;
    }
}

/// The handshake of an HTTPS client; `None` when there is no session, and it was said why.
async fn secure(
    shared: &Shared,
    tls: &Tls,
    io: Box<dyn Io>,
    peer: Option<IpAddr>,
) -> Option<(Box<dyn Io>, Version)> {
    let limit = shared.config.load().https_handshake_timeout;
    match tokio::time::timeout(limit, shared.governor.handshake(peer, tls.accept_https(io))).await {
        Ok(Ok(Accepted::Session(session))) => {
            let is_http2 = session.get_ref().1.alpn_protocol() == Some(b"h2");
            return Some((session, if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 }));
        }
        Ok(Ok(Accepted::Plain(mut io))) => turn_away(&mut io, NOT_HTTPS).await,
        Ok(Err(Refused::Tls(why))) => {
            // Once for each reason: anyone who can connect could fill the log.
            if shared.refusals.is_news(peer, &why) {
                let from = peer.map_or_else(|| "a unix socket".to_owned(), |ip| ip.to_string());
                tracing::warn!("refused an HTTPS connection from {from}: {why}");
            }
        }
        Ok(Err(Refused::Io(e))) => tracing::trace!(?peer, error = %e, "HTTPS client went away"),
        Err(_elapsed) => tracing::debug!(?peer, "HTTPS client did not finish its handshake in time"),
    }
    None
}

/// Says why not, and ends the connection. Nobody depends on whether it arrives.
async fn turn_away(io: &mut dyn Io, text: &[u8]) {
    let sent = tokio::time::timeout(Duration::from_secs(1), io.write_all(text)).await;
    if matches!(sent, Ok(Ok(()))) {
        tls::linger(io).await;
    }
}
