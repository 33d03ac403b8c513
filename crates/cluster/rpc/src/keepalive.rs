//! Detects a server that stops responding without closing its connections.
//!
//! The ping is an ordinary request, which every release answers at once. Unlike TCP keepalive, it detects a hung process and works end to
//! end through mesh gateways.

use crate::{conn::Conn, message::Request};
use std::{sync::Weak, time::Duration};
use tokio::time::{sleep, timeout};

/// A connection in use is pinged after a whole interval in which it received nothing.
const INTERVAL: Duration = Duration::from_secs(3);
/// Number of silent intervals after which even an unused connection is pinged.
const IDLE_INTERVALS: u32 = 10;
/// Seconds that a ping may go unanswered.
const TIMEOUT_SECONDS: u32 = 5;

/// Monitors a connection until it ends. Returns `true` if it was closed here because the server stopped responding.
pub(crate) async fn watch(conn: Weak<Conn>) -> bool {
    let (mut received, mut requests, mut silent) = (0, 0, 0);
    loop {
        sleep(INTERVAL).await;
        let Some(conn) = conn.upgrade().filter(|conn| !conn.is_closed()) else { return false };
        if conn.last_heard() != received {
            (received, requests, silent) = (conn.last_heard(), conn.requests(), 0);
            continue;
        }
        silent += 1;
        // Ping if the connection is in use: a request is pending or was sent recently.
        // Raft cancels requests early, so it rarely has one pending.
        if conn.is_waiting() || conn.requests() != requests || silent >= IDLE_INTERVALS {
            if !ping(&conn).await && conn.last_heard() == received {
                conn.close();
                return true;
            }
            (received, requests, silent) = (conn.last_heard(), conn.requests(), 0);
        }
    }
}

/// Returns whether a ping completes before the timeout.
async fn ping(conn: &Conn) -> bool {
    let mut call = Box::pin(conn.call(&Request::Datacenters));
    // Wait in one-second steps, so that a long stall of this process uses up only one second of the timeout.
    for _ in 0..TIMEOUT_SECONDS {
        if timeout(Duration::from_secs(1), &mut call).await.is_ok() {
            return true;
        }
    }
    false
}
