//! Detection of TCP peers that vanished without closing their connections.

use socket2::{SockRef, TcpKeepalive};
use std::{io, os::fd::AsFd, time::Duration};

/// Idle time before the first keepalive probe.
const IDLE: Duration = Duration::from_secs(15);
/// Time between unanswered probes.
const INTERVAL: Duration = Duration::from_secs(10);
/// A connection is closed once its peer has acknowledged nothing for this long.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(45);
/// Unanswered probes that fit into that time.
const PROBES: u32 = 3;

/// Has the kernel close a connection whose peer is gone. The connections that a listener accepts inherit this from it.
///
/// It also closes a connection whose peer leaves its receive buffer full for as long, so it does not suit tunnels.
pub fn detect_dead_peer(socket: &impl AsFd) {
    if let Err(error) = configure(&SockRef::from(socket)) {
        tracing::debug!(%error, "cannot enable TCP keepalive");
    }
}

fn configure(socket: &SockRef<'_>) -> io::Result<()> {
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(IDLE).with_interval(INTERVAL).with_retries(PROBES),
    )?;
    // Keepalive probes are not sent while data is unacknowledged.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(DEAD_PEER_TIMEOUT))?;
    Ok(())
}
