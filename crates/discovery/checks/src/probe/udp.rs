//! The UDP check: sends a datagram, and passes unless an error comes back.

use super::outcome::Outcome;
use outbound::{dial, wire::io_text};
use std::{net::SocketAddr, time::Duration};
use tokio::{net::UdpSocket, time::timeout};
use types::definition::CheckDefinition;

/// Longest wait for an ICMP port unreachable error. If nothing arrives, the check passes.
const RESPONSE_TIMEOUT_MAX: Duration = Duration::from_secs(10);
const MESSAGE: &[u8] = b"Consul UDP health check\n";

pub(super) async fn probe(c: &CheckDefinition, io_timeout: Duration) -> Outcome {
    match exchange(&c.udp, io_timeout.min(RESPONSE_TIMEOUT_MAX)).await {
        Ok(()) => Outcome::passing(format!("UDP connect {}: Success", c.udp)),
        Err(text) => Outcome::critical(text),
    }
}

async fn exchange(target: &str, io_timeout: Duration) -> Result<(), String> {
    let (host, port) = dial::host_port("udp", target)?;
    let addresses = timeout(io_timeout, super::RESOLVER.lookup(host, port))
        .await
        .map_err(|_elapsed| format!("dial udp {target}: i/o timeout"))?
        .map_err(|cause| format!("dial udp: lookup {host}: {}", dial::lookup_failure(&cause)))?;
    let mut failure = None;
    // Try every address: `localhost` has two, and most services listen on only one.
    for address in addresses {
        match probe_address(address, io_timeout).await {
            Ok(()) => return Ok(()),
            Err(text) => failure = failure.or(Some(text)),
        }
    }
    Err(failure.unwrap_or_else(|| format!("dial udp: lookup {host}: no such host")))
}

async fn probe_address(address: SocketAddr, io_timeout: Duration) -> Result<(), String> {
    let bind_addr: SocketAddr =
        if address.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
    let text = |verb: &str, e: &std::io::Error| format!("{verb} udp {address}: {}", io_text(e));
    let socket = UdpSocket::bind(bind_addr).await.map_err(|e| text("bind", &e))?;
    socket.connect(address).await.map_err(|e| text("dial", &e))?;
    socket.send(MESSAGE).await.map_err(|e| text("write", &e))?;
    let mut buffer = [0; 64];
    match timeout(io_timeout, socket.recv(&mut buffer)).await {
        Ok(Err(e)) if !platform::socket::is_truncated(&e) => Err(text("read", &e)),
        // Both a response and a timeout pass, because a UDP service need not reply.
        _ => Ok(()),
    }
}
