//! Relays the built-in proxy's connections to the HTTP API from a Unix socket to a server.
//!
//! The proxy reads one server address and a CA file at startup. With the relay it holds neither, so both can change while it runs.

use super::{Sidecar, dial, listen};
use anyhow::Result;
use std::sync::Arc;
use tokio::{io::copy_bidirectional, net::UnixStream};

/// Listens at `socket`, which must be in a directory that only the sidecar's user can enter.
pub(super) fn start(sidecar: &Arc<Sidecar>, socket: &str) -> Result<()> {
    listen::spawn_private(sidecar, "api", socket, |sidecar, stream| Box::pin(relay(sidecar, stream)))
}

async fn relay(sidecar: Arc<Sidecar>, mut proxy: UnixStream) {
    let servers = &sidecar.pod.settings.servers;
    match dial::server(servers, servers.http_port, dial::HTTP1).await {
        Ok((mut server, address)) => {
            if let Err(error) = copy_bidirectional(&mut proxy, &mut server).await {
                tracing::debug!(%address, "the proxy's connection failed: {error}");
            }
        }
        Err(error) => {
            tracing::warn!(
                "cannot reach the servers' HTTP port; the proxy keeps its configuration: {error:#}"
            );
            sidecar.recheck.notify_one();
        }
    }
}
