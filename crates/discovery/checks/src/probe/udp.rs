//! A datagram that nobody refuses.

use super::outcome::Outcome;
use outbound::{dial, wire::io_text};
use std::{net::SocketAddr, time::Duration};
use tokio::{net::UdpSocket, time::timeout};
use types::definition::CheckDefinition;

/// Long enough for the refusal of a closed port to come back; silence afterwards is success.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
const MESSAGE: &[u8] = b"Consul UDP health check\n";

pub(super) async fn probe(c: &CheckDefinition, patience: Duration) -> Outcome {
    match exchange(&c.udp, patience.min(ANSWER_WAIT_MAX)).await {
        Ok(()) => Outcome::passing(format!("UDP connect {}: Success", c.udp)),
        Err(text) => Outcome::critical(text),
    }
}

async fn exchange(target: &str, patience: Duration) -> Result<(), String> {
    let (host, port) = dial::host_port("udp", target)?;
    let found = timeout(patience, super::RESOLVER.lookup(host, port))
        .await
        .map_err(|_elapsed| format!("dial udp {target}: i/o timeout"))?
        .map_err(|cause| format!("dial udp: lookup {host}: {}", dial::lookup_failure(&cause)))?;
    let mut failure = None;
    // `localhost` has two addresses, and most services listen at one of them.
    for address in found {
        match ask(address, patience).await {
            Ok(()) => return Ok(()),
            Err(text) => failure = failure.or(Some(text)),
        }
    }
    Err(failure.unwrap_or_else(|| format!("dial udp: lookup {host}: no such host")))
}

async fn ask(address: SocketAddr, patience: Duration) -> Result<(), String> {
    let own: SocketAddr = if address.is_ipv4() { ([0, 0, 0, 0], 0).into() } else { ([0u16; 8], 0).into() };
    let text = |verb: &str, e: &std::io::Error| format!("{verb} udp {address}: {}", io_text(e));
    let socket = UdpSocket::bind(own).await.map_err(|e| text("bind", &e))?;
    socket.connect(address).await.map_err(|e| text("dial", &e))?;
    socket.send(MESSAGE).await.map_err(|e| text("write", &e))?;
    let mut buffer = [0; 64];
    match timeout(patience, socket.recv(&mut buffer)).await {
        Ok(Err(e)) if !platform::socket::is_truncated(&e) => Err(text("read", &e)),
        // An answer, or none: UDP owes us nothing.
        _ => Ok(()),
    }
}
