//! One HTTP/2 connection and the tasks of its calls.

use crate::{empty_authority::AcceptEmptyAuthority, router::Router, streaming};
use hyper::{rt::Executor as _, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use runtime::{Shutdown, Spawner};
use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};
use tokio::io::{AsyncRead, AsyncWrite};

/// HTTP/2 pings that detect dead clients.
#[derive(Clone, Copy, Debug)]
pub struct Keepalive {
    /// Idle time before a ping.
    pub interval: Duration,
    /// How long to wait for the reply to a keepalive ping before closing the connection.
    pub timeout: Duration,
}

/// A TCP, Unix or TLS stream.
pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

/// Serves calls until the connection closes. On shutdown it refuses new calls and lets running ones finish.
pub(crate) async fn run(mut io: Box<dyn Io>, router: Router, keepalive: Keepalive, shutdown: Shutdown) {
    if let Err(error) = serve(&mut io, router, keepalive, shutdown).await {
        tracing::trace!(%error, "gRPC connection ended");
    }
    Box::pin(tls::linger(io)).await;
}

async fn serve(
    io: &mut Box<dyn Io>,
    router: Router,
    keepalive: Keepalive,
    shutdown: Shutdown,
) -> hyper::Result<()> {
    let tasks = Arc::default();
    let spawner = Spawner(Arc::downgrade(&tasks));
    let service = service_fn(|request| {
        let (router, spawner) = (router.clone(), spawner.clone());
        // Box the future, so that its memory is freed once the response starts. The task itself lives as long as the response stream.
        Box::pin(async move {
            let mut response = router.call(request).await;
            if let Some(task) = streaming::attach(&mut response) {
                spawner.execute(task);
            }
            Ok::<_, Infallible>(response)
        })
    });
    let mut connection = pin!(
        http2::Builder::new(spawner.clone())
            .timer(TokioTimer::new())
            .keep_alive_interval(keepalive.interval)
            .keep_alive_timeout(keepalive.timeout)
            .serve_connection(TokioIo::new(AcceptEmptyAuthority::new(io)), service)
    );
    tokio::select! {
        result = connection.as_mut() => result,
        () = shutdown.wait() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    }
}
