//! Relays the built-in proxy's connections to the HTTP API from a Unix socket to a server.
//!
//! The proxy reads one server address and a CA file at startup. With the relay it holds neither, so both can change while it runs.

use super::{dial, listen, pod::Pod};
use anyhow::Result;
use k8s_core::install::Servers;
use tokio::{io::copy_bidirectional, net::UnixStream};

/// Listens at `socket`, which must be in a directory that only the sidecar's user can enter.
pub(super) fn start(pod: &Pod, socket: &str) -> Result<()> {
    let servers = pod.settings.servers.clone();
    listen::spawn_private(pod, "api", socket, move |stream| Box::pin(relay(servers.clone(), stream)))
}

async fn relay(servers: Servers, mut proxy: UnixStream) {
    match dial::server(&servers, servers.http_port, dial::HTTP1).await {
        Ok((mut server, address)) => {
            if let Err(error) = copy_bidirectional(&mut proxy, &mut server).await {
                tracing::debug!(%address, "the proxy's connection failed: {error}");
            }
        }
        Err(error) => {
            tracing::warn!(
                "cannot reach the servers' HTTP port; the proxy keeps its configuration: {error:#}"
            );
        }
    }
}
