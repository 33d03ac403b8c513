//! Detection of TCP peers that vanished without closing their connections.

use platform::socket::{AsSocket, limit_retransmission, liveness::set_keepalive};
use socket2::{SockRef, TcpKeepalive};
use std::{io, time::Duration};

/// Idle time before the first keepalive probe.
const IDLE: Duration = Duration::from_secs(15);
/// Time between unanswered probes.
const INTERVAL: Duration = Duration::from_secs(10);
/// A connection is closed once its peer has acknowledged nothing for this long.
const DEAD_PEER_TIMEOUT: Duration = Duration::from_secs(45);
/// Number of unanswered probes within `DEAD_PEER_TIMEOUT`.
const PROBES: u32 = 3;

/// Makes the kernel close a connection whose peer is dead. Accepted connections inherit this from their listener.
///
/// The same timeout applies while the peer's receive buffer is full, so this is unsuitable for tunnels.
pub fn detect_dead_peer(socket: &impl AsSocket) {
    if let Err(error) = configure(socket) {
        tracing::debug!(%error, "cannot enable TCP keepalive");
    }
}

fn configure(socket: &impl AsSocket) -> io::Result<()> {
    set_keepalive(socket, &TcpKeepalive::new().with_time(IDLE).with_interval(INTERVAL), Some(PROBES))?;
    // Also limit the retransmission time, because TCP sends no keepalive probes while data is unacknowledged.
    limit_retransmission(&SockRef::from(socket), DEAD_PEER_TIMEOUT)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn accepted_connections_inherit_the_timeouts() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        detect_dead_peer(&listener);
        let _client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (accepted, _) = listener.accept().unwrap();
        let socket = SockRef::from(&accepted);
        assert!(socket.keepalive().unwrap());
        assert_eq!(socket.tcp_keepalive_time().unwrap(), IDLE);
        assert_eq!(socket.tcp_user_timeout().unwrap(), Some(IDLE + INTERVAL * PROBES));
    }
}
