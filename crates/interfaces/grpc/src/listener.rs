//! Accepts connections, limits their number, and performs TLS handshakes.

use crate::{
    connection::{self, Io},
    router::Router,
};
use http2_server::Keepalive;
use runtime::Shutdown;
use std::{io, net::IpAddr, sync::Arc, time::Duration};
use tls::{Accepted, Refused, Tls};
use tokio::{task::JoinSet, time::timeout};

/// Concurrent connections per listener. Further clients wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 16_384;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a failed `accept`, usually for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long connections may take to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A bound listener.
pub enum GrpcListener {
    /// TCP, on the real network or any other [`runtime::Net`].
    Tcp(Box<dyn runtime::Listener>),
    /// A Unix socket; the caller owns the file.
    Unix(platform::socket::unix::UnixListener),
    /// TLS over another listener.
    Secure(Box<Self>, Arc<Tls>),
    /// The same, but it serves plaintext too.
    Both(Box<Self>, Arc<Tls>),
}

impl GrpcListener {
    /// The next connection, before any handshake. Cancel safe.
    async fn accept(&self) -> io::Result<(Box<dyn Io>, Option<IpAddr>)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, from) = listener.accept().await?;
                Ok((Box::new(stream), Some(from.ip())))
            }
            Self::Unix(listener) => Ok((Box::new(listener.accept().await?.0), None)),
            Self::Secure(listener, _) | Self::Both(listener, _) => Box::pin(listener.accept()).await,
        }
    }

    fn tls(&self) -> Option<Arc<Tls>> {
        match self {
            Self::Secure(_, tls) | Self::Both(_, tls) => Some(tls.clone()),
            Self::Tcp(_) | Self::Unix(_) => None,
        }
    }
}

/// Serves `router` on `listener` until shutdown.
pub async fn serve(listener: GrpcListener, router: Router, keepalive: Keepalive, shutdown: Shutdown) {
    let mut connections = JoinSet::new();
    let mut log = runtime::LogThrottle::default();
    let serves_plaintext = matches!(listener, GrpcListener::Both(..));
    loop {
        let accepted = tokio::select! {
            () = shutdown.wait() => break,
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => accepted,
        };
        match accepted {
            Ok((io, remote)) => {
                let mut slot = None;
                if let (Some(clients), Some(ip)) = (&router.clients, remote) {
                    slot = clients.take(ip);
                    if slot.is_none() {
                        if log.allows() {
                            tracing::warn!(
                                "refused a gRPC connection from {ip}: it has reached limits.grpc_max_conns_per_client"
                            );
                        }
                        continue;
                    }
                }
                let (tls, router, shutdown) =
                    (listener.tls(), router.for_connection(remote), shutdown.clone());
                connections.spawn(async move {
                    let io = match tls {
                        None => Some((io, router)),
                        Some(tls) => Box::pin(handshake(&tls, io, router, serves_plaintext)).await,
                    };
                    if let Some((io, router)) = io {
                        connection::run(io, router, keepalive, shutdown).await;
                    }
                    drop(slot);
                });
            }
            Err(e) => {
                if log.allows() {
                    tracing::warn!(error = %e, "cannot accept a gRPC connection");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    // Wait for the connections to drain. Any still open at the timeout are aborted when the `JoinSet` is dropped.
    let _ = timeout(DRAIN_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

/// Performs the TLS handshake. Returns the stream and the services that its client may call, or logs the failure and returns `None`.
async fn handshake(
    tls: &Tls,
    io: Box<dyn Io>,
    router: Router,
    serves_plaintext: bool,
) -> Option<(Box<dyn Io>, Router)> {
    let accepted = timeout(HANDSHAKE_TIMEOUT, router.handshake(tls.accept_grpc(io))).await;
    let is_peer = matches!(&accepted, Ok(Ok(accepted)) if accepted.is_peer());
    let router = if is_peer { router.restricted_to_peers() } else { router };
    match accepted {
        Ok(Ok(Accepted::Session(session))) => return Some((session, router)),
        Ok(Ok(Accepted::Plain(io))) if serves_plaintext => return Some((Box::new(io), router)),
        Ok(Ok(Accepted::Plain(_))) => tracing::debug!("a plaintext client connected to the gRPC TLS port"),
        Ok(Err(Refused::Tls(why))) => tracing::warn!("refused a gRPC connection: {why}"),
        Ok(Err(Refused::Io(e))) => tracing::trace!(error = %e, "gRPC client disconnected"),
        Err(_elapsed) => tracing::debug!("a gRPC client did not finish its handshake in time"),
    }
    None
}
