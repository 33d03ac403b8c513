//! The accept loops of the sidecar's listeners.

use super::pod::Pod;
use anyhow::{Context as _, Result};
use futures_util::future::BoxFuture;
use std::{sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream, UnixListener, UnixStream},
    sync::Semaphore,
    time::sleep,
};

/// The maximum number of open connections per listener. Excess connections wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 256;
/// The pause after a failed `accept`, usually for lack of file descriptors.
pub(super) const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Runs `serve` for each connection. When the process ends, open connections get a moment to finish.
pub(super) fn spawn(
    pod: &Pod,
    name: &'static str,
    listener: TcpListener,
    serve: impl Fn(TcpStream) -> BoxFuture<'static, ()> + Send + 'static,
) {
    let (tasks, slots) = (pod.tasks.clone(), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
    pod.spawn(name, async move {
        while let Ok(slot) = slots.clone().acquire_owned().await {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let connection = serve(stream);
                    tasks.spawn(name, async move {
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
    pod: &Pod,
    name: &'static str,
    socket: &str,
    serve: impl Fn(UnixStream) -> BoxFuture<'static, ()> + Send + 'static,
) -> Result<()> {
    // Remove the stale socket after a container restart. If that fails, `bind` reports the error.
    let _ = std::fs::remove_file(socket);
    let listener = UnixListener::bind(socket).with_context(|| format!("listening on {socket}"))?;
    let tasks = pod.tasks.clone();
    pod.spawn(name, async move {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            tasks.spawn_cancellable(name, serve(stream));
        }
    });
    Ok(())
}
