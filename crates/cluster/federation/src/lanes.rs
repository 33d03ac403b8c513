//! Sends gossip packets to other datacenters over one tunnel per server, opened on demand and closed when idle. As with UDP, packets
//! may be dropped: when the queue is full or no gateway is reachable.

use crate::{
    dial::{Dialer, Opened, Target},
    packets::{self, PING},
};
use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use runtime::Tasks;
use std::{collections::HashMap, future::pending, io, sync::Arc, time::Duration};
use tls::Lane;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};

/// Maximum number of queued packets per connection.
const QUEUE: usize = 256;
const BATCH_BYTES: usize = 32 << 10;
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between pings. The peer counts as dead if it has not responded by the next ping.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// Backoff after all gateways have failed.
const BACKOFF: Duration = Duration::from_millis(500);

/// The gossip packet tunnels, by target server.
pub(crate) struct Lanes {
    dialer: Arc<Dialer>,
    tasks: Tasks,
    open: Mutex<HashMap<Target, mpsc::Sender<Bytes>>>,
}

#[derive(Debug, thiserror::Error)]
enum CloseReason {
    /// The idle timeout expired.
    #[error("idle timeout")]
    Idle,
    /// The tunnel uses a fallback gateway, and a preferred one may be available again.
    #[error("retrying a preferred gateway")]
    FallbackExpired,
    /// The connection was closed or failed.
    #[error("connection closed: {0}")]
    Closed(io::Error),
    /// A ping or a write timed out.
    #[error("the peer is unresponsive")]
    Unresponsive,
}

impl Lanes {
    pub(crate) fn new(dialer: Arc<Dialer>, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self { dialer, tasks, open: Mutex::default() })
    }

    /// Queues a packet, or drops it if the queue is full.
    pub(crate) fn send(self: &Arc<Self>, target: Target, packet: &[u8]) {
        let mut open = self.open.lock();
        let mut packet = Bytes::copy_from_slice(packet);
        if let Some(lane) = open.get(&target) {
            match lane.try_send(packet) {
                Ok(()) | Err(mpsc::error::TrySendError::Full(_)) => return,
                Err(mpsc::error::TrySendError::Closed(back)) => packet = back,
            }
        }
        let (tx, rx) = mpsc::channel(QUEUE);
        // Cannot fail, because the queue is new.
        let _sent = tx.try_send(packet);
        open.insert(target.clone(), tx);
        let this = self.clone();
        // Cancellation only loses packets, which gossip tolerates.
        self.tasks.spawn_cancellable("gossip tunnel", async move { this.run(&target, rx).await });
    }

    async fn run(&self, target: &Target, mut queue: mpsc::Receiver<Bytes>) {
        loop {
            let end = match self.dialer.open(target, Lane::Packets).await {
                Ok(mut opened) => {
                    let end = forward(&mut opened, &mut queue).await;
                    if matches!(end, CloseReason::Unresponsive) {
                        self.dialer.silent(target, Lane::Packets);
                    }
                    end
                }
                Err(error) => {
                    tracing::debug!(?target, %error, "failed to open a tunnel, dropping gossip packets");
                    tokio::time::sleep(BACKOFF).await;
                    // Drop the queued packets, which are stale after the backoff.
                    while queue.try_recv().is_ok() {}
                    CloseReason::Idle
                }
            };
            tracing::debug!(?target, why = %end, "closed a gossip tunnel");
            // Hold the lock so that no packet is queued between the check and the removal.
            let mut open = self.open.lock();
            if queue.is_empty() {
                open.remove(target);
                return;
            }
        }
    }
}

async fn forward(opened: &mut Opened, queue: &mut mpsc::Receiver<Bytes>) -> CloseReason {
    let until = opened.until;
    let (mut read, mut write) = tokio::io::split(&mut opened.stream);
    let mut buf = BytesMut::with_capacity(4 << 10);
    let mut pongs = [0; 64];
    let (mut ping_at, mut awaits_pong) = (Instant::now() + PING_INTERVAL, false);
    let mut idle_at = Instant::now() + IDLE_TIMEOUT;
    loop {
        let fallback_expired = async {
            match until {
                Some(at) => sleep_until(at).await,
                None => pending().await,
            }
        };
        // All branches are cancel safe: a packet is dequeued only when its branch is taken, and received bytes only signal liveness.
        tokio::select! {
            packet = queue.recv() => match packet {
                Some(packet) => {
                    packets::put(&mut buf, &packet);
                    while buf.len() < BATCH_BYTES && let Ok(packet) = queue.try_recv() {
                        packets::put(&mut buf, &packet);
                    }
                    idle_at = Instant::now() + IDLE_TIMEOUT;
                }
                None => return CloseReason::Idle,
            },
            n = read.read(&mut pongs) => match n {
                Ok(0) => return CloseReason::Closed(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => awaits_pong = false,
                Err(e) => return CloseReason::Closed(e),
            },
            () = sleep_until(ping_at) => {
                if awaits_pong {
                    return CloseReason::Unresponsive;
                }
                buf.extend_from_slice(&PING);
                (ping_at, awaits_pong) = (Instant::now() + PING_INTERVAL, true);
            }
            () = sleep_until(idle_at) => return CloseReason::Idle,
            () = fallback_expired => return CloseReason::FallbackExpired,
        }
        let written = async {
            write.write_all(&buf).await?;
            write.flush().await
        };
        match timeout(WRITE_TIMEOUT, written).await {
            Ok(Ok(())) => buf.clear(),
            Ok(Err(e)) => return CloseReason::Closed(e),
            Err(_elapsed) => return CloseReason::Unresponsive,
        }
    }
}
