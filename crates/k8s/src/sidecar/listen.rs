//! The accept loops of the sidecar's listeners.

use super::Sidecar;
use anyhow::{Context as _, Result};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    sync::Semaphore,
    time::sleep,
};

/// Most open connections of one listener. Further ones wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 256;
/// The pause after a failed `accept`, usually for lack of file descriptors.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Runs `serve` for each connection. When the process ends, open connections get a moment to finish.
pub(super) fn spawn(
    sidecar: &Arc<Sidecar>,
    name: &'static str,
    listener: TcpListener,
    serve: impl Fn(Arc<Sidecar>, TcpStream) -> BoxFuture<'static, ()> + Send + 'static,
) {
    let (shared, slots) = (sidecar.clone(), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
    sidecar.pod.spawn(name, async move {
        while let Ok(slot) = slots.clone().acquire_owned().await {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let connection = serve(shared.clone(), stream);
                    shared.pod.tasks.spawn(name, async move {
                        connection.await;
                        drop(slot);
                    });
                }
                Err(error) => {
                    tracing::warn!("accepting a connection failed: {error}");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    });
}

/// Runs `serve` for each connection of the proxy to `socket`, which must be in the sidecar's private directory.
pub(super) fn spawn_private(
    sidecar: &Arc<Sidecar>,
    name: &'static str,
    socket: &str,
    serve: fn(Arc<Sidecar>, UnixStream) -> BoxFuture<'static, ()>,
) -> Result<()> {
    // A restarted container finds the previous socket. If it cannot be removed, binding reports that.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket).with_context(|| format!("listening on {socket}"))?;
    let shared = sidecar.clone();
    sidecar.pod.spawn(name, async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => shared.pod.spawn(name, serve(shared.clone(), stream)),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    });
    Ok(())
}
