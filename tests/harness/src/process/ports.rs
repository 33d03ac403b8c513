//! The ports that a test gives to its servers.
//!
//! They are consecutive numbers outside the kernel's ephemeral range, so nothing takes one before its server starts, or while that
//! restarts. In its own network namespace, a test always gets the same ports. Tests that share the host's network get different blocks.

use anyhow::{Context, Result};
use std::{
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::RangeInclusive,
    os::{linux::net::SocketAddrExt as _, unix::net as unix},
    sync::{Mutex, PoisonError},
};

const BLOCK: u16 = 256;
/// The ranges also avoid Consul's default ports, and those from 10,000 on, which the Go client's tests use.
const RANGES: [RangeInclusive<u16>; 2] = [61_184..=65_535, 1_024..=7_935];

/// Claims a block of ports until this process exits.
///
/// # Errors
/// Every block is claimed or in use.
pub fn port_block() -> Result<RangeInclusive<u16>> {
    static CLAIMS: Mutex<Vec<unix::UnixDatagram>> = Mutex::new(Vec::new());
    let is_free = |port| {
        let address = (Ipv4Addr::UNSPECIFIED, port);
        TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
    };
    let try_claim = |first: u16| {
        // The name of an abstract socket is unique in a network namespace, and the kernel releases it on exit.
        let name = unix::SocketAddr::from_abstract_name(format!("praetor-test-ports-{first}")).ok()?;
        let (claim, block) = (unix::UnixDatagram::bind_addr(&name).ok()?, first..=first + (BLOCK - 1));
        block.clone().all(is_free).then_some((claim, block))
    };
    let mut firsts = RANGES.into_iter().flat_map(|range| range.step_by(BLOCK.into()));
    let (claim, block) = firsts.find_map(try_claim).context("no block of ports is free")?;
    CLAIMS.lock().unwrap_or_else(PoisonError::into_inner).push(claim);
    Ok(block)
}

/// Returns `n` ports that no other test uses, for TCP and UDP on every address.
///
/// # Errors
/// See [`port_block`].
pub fn free_ports(n: usize) -> Result<Vec<u16>> {
    static UNUSED: Mutex<Vec<u16>> = Mutex::new(Vec::new());
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    while unused.len() < n {
        unused.extend(port_block()?);
    }
    Ok(unused.drain(..n).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_port_is_given_out_twice() -> Result<()> {
        let ports = [free_ports(3)?, port_block()?.collect(), free_ports(BLOCK.into())?].concat();
        assert_eq!(ports.iter().collect::<BTreeSet<_>>().len(), 3 + 2 * usize::from(BLOCK));
        Ok(())
    }

    #[test]
    fn a_block_with_a_server_is_passed_over() -> Result<()> {
        crate::needs::ensure_own_network()?;
        let first = *RANGES[0].start();
        let _tcp = TcpListener::bind(("127.0.0.3", first + 7))?;
        let _udp = UdpSocket::bind(("127.0.0.1", first + BLOCK))?;
        assert_eq!(*port_block()?.start(), first + 2 * BLOCK);
        Ok(())
    }
}
