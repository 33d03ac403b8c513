//! Reserves free ports for tests.

use anyhow::Result;
use rustix::{
    net::{AddressFamily, SocketFlags, SocketType, bind, getsockname, ipproto::TCP, socket_with, sockopt},
    process::{Resource, Rlimit, getrlimit, setrlimit},
};
use std::{
    net::{Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket},
    os::{fd::OwnedFd, linux::net::SocketAddrExt as _, unix::net as unix},
    sync::{LazyLock, Mutex},
};

/// The sockets that reserve this process's ports against other tests.
///
/// Under `cargo test`, one process holds thousands of these sockets, so the initializer raises the open-file limit from the usual 1,024.
static RESERVED: LazyLock<Mutex<Vec<OwnedFd>>> = LazyLock::new(|| {
    let limit = getrlimit(Resource::Nofile);
    // Raising the descriptor limit is best effort; if it fails, a later test reports "Too many open files".
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    Mutex::default()
});

/// Claims `port` for this process. Returns false if a running test in any process has already claimed it.
pub(crate) fn claim(port: u16) -> bool {
    reserve(port, None)
}

/// Reserves `port` among test processes by binding an abstract Unix socket named after it. The kernel releases the name on exit.
fn reserve(port: u16, socket: Option<OwnedFd>) -> bool {
    let name = unix::SocketAddr::from_abstract_name(format!("praetor-test-port-{port}"));
    let Ok(claim) = name.and_then(|name| unix::UnixDatagram::bind_addr(&name)) else { return false };
    RESERVED.lock().map(|mut reserved| reserved.extend(socket.into_iter().chain([claim.into()]))).is_ok()
}

/// Reserves `n` ports that are free for TCP on every address and for UDP on 127.0.0.1.
///
/// Each is held by a bound socket that never listens, so the kernel does not assign it as an ephemeral port. A server can still bind
/// it explicitly, since servers set `SO_REUSEADDR`.
///
/// # Errors
/// No ports are available.
pub fn free_ports(n: usize) -> Result<Vec<u16>> {
    let mut held = Vec::new();
    let mut out = Vec::new();
    while out.len() < n {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, Some(TCP))?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        bind(&socket, &SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0))?;
        let port = SocketAddr::try_from(getsockname(&socket)?)?.port();
        // Hold the sockets until all ports are found, or the kernel would offer the same ports again.
        let udp = UdpSocket::bind(("127.0.0.1", port));
        if udp.is_ok() && reserve(port, Some(socket)) {
            out.push(port);
        }
        held.push(udp);
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_port_is_claimed_once() {
        assert_eq!([claim(1), claim(1)], [true, false]);
    }

    #[test]
    fn a_port_is_reserved_on_the_addresses_of_other_nodes() -> Result<()> {
        let socket = socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, Some(TCP))?;
        let address = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 3), free_ports(1)?[0]);
        anyhow::ensure!(bind(&socket, &address) == Err(rustix::io::Errno::ADDRINUSE));
        Ok(TcpListener::bind(address).map(drop)?)
    }

    #[test]
    fn a_reserved_port_must_be_bound_explicitly() -> Result<()> {
        let ports = free_ports(200)?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let at = listener.local_addr()?;
        for _ in 0..2000 {
            let stream = TcpStream::connect(at)?;
            anyhow::ensure!(!ports.contains(&stream.local_addr()?.port()), "a connection took a port");
            listener.accept()?;
        }
        for port in ports {
            anyhow::ensure!(TcpStream::connect(("127.0.0.1", port)).is_err(), "somebody listens at {port}");
            let server = TcpListener::bind(("127.0.0.1", port))?;
            TcpStream::connect(server.local_addr()?)?;
        }
        Ok(())
    }
}
