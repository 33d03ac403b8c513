//! Forwards the ports of exposed paths from the pod's IPv6 address to a proxy that listens on IPv4.
//!
//! This is needed if the pod's primary address is IPv6, because the kubelet sends gRPC probes to the primary address.

use super::{
    listen,
    pod::{Pod, variable},
};
use anyhow::{Context as _, Result};
use k8s_core::sidecar::proxy::Proxy;
use std::net::Ipv6Addr;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};

/// Starts forwarding. Does nothing unless the pod's primary address is IPv6 and the proxy uses IPv4.
pub(super) async fn start(pod: &Pod, proxy: &Proxy) -> Result<()> {
    let primary = variable("POD_IP").and_then(|ip| ip.parse::<Ipv6Addr>().ok());
    let Some((primary, ipv4)) = primary.zip(proxy.ipv4()) else { return Ok(()) };
    for port in proxy.exposed_ipv4_ports() {
        let listener = TcpListener::bind((primary, port))
            .await
            .with_context(|| format!("listening on [{primary}]:{port}"))?;
        listen::spawn(pod, "dual stack", listener, move |mut client| {
            Box::pin(async move {
                let forward = async {
                    copy_bidirectional(&mut client, &mut TcpStream::connect((ipv4, port)).await?).await
                };
                if let Err(error) = forward.await {
                    tracing::debug!(port, "forwarding an exposed path failed: {error}");
                }
            })
        });
    }
    Ok(())
}
