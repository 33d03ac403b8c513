//! Ports that are free on several addresses at once.

use crate::process::claim;
use anyhow::{Result, bail};
use rand::Rng;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};

/// An agent's ports, in the order HTTP, DNS, LAN gossip, RPC, WAN gossip.
pub type Ports = [u16; 5];

const TRIES: usize = 1000;

/// Finds ports that are free for TCP and UDP on all addresses. They are below 10,000, to avoid both the ports that the Go client's tests
/// use and the ephemeral range. A restarted agent therefore finds its port still free.
///
/// # Errors
/// No such ports are found.
pub fn common(ips: &[Ipv4Addr]) -> Result<Ports> {
    let mut found = Vec::new();
    for _ in 0..TRIES {
        let port = rand::rng().random_range(2_000..8_000);
        let free =
            |ip: &Ipv4Addr| TcpListener::bind((*ip, port)).is_ok() && UdpSocket::bind((*ip, port)).is_ok();
        if claim(port) && ips.iter().all(free) {
            found.push(port);
        }
        if let Ok(ports) = found.as_slice().try_into() {
            return Ok(ports);
        }
    }
    bail!("no free ports");
}
