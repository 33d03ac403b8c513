//! Closes TCP connections to dead peers.

#[cfg(not(target_os = "linux"))]
mod absent;
#[cfg(target_os = "linux")]
mod linux;

#[cfg(not(target_os = "linux"))]
pub use absent::*;
#[cfg(target_os = "linux")]
pub use linux::*;

use super::AsSocket;
use socket2::{SockRef, TcpKeepalive};
use std::{io, time::Duration};

/// TCP keepalive timing that drops a connection after 50 s of silence, and tolerates outages shorter than 30 s.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(15)).with_interval(Duration::from_secs(5));
const PROBES: u32 = 7;

/// Sets the default keepalive of proxied connections. Accepted connections inherit it from their listener.
pub fn enable_keepalive(socket: &impl AsSocket) -> io::Result<()> {
    set_keepalive(socket, &KEEPALIVE, Some(PROBES))
}

/// Enables TCP keepalive. `probes` has no effect on Windows Server 2016, which always sends ten probes.
pub fn set_keepalive(socket: &impl AsSocket, times: &TcpKeepalive, probes: Option<u32>) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let Some(probes) = probes else { return socket.set_tcp_keepalive(times) };
    match socket.set_tcp_keepalive(&times.clone().with_retries(probes)) {
        Err(_) if cfg!(windows) => socket.set_tcp_keepalive(times),
        set => set,
    }
}

/// Keepalive with the system's default idle time and interval. Windows sets both in one call, so it needs explicit values.
pub const SYSTEM_KEEPALIVE: TcpKeepalive = if cfg!(windows) {
    TcpKeepalive::new().with_time(Duration::from_hours(2)).with_interval(Duration::from_secs(1))
} else {
    TcpKeepalive::new()
};
