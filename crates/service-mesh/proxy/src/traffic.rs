//! Progress tracking and idle timeouts for TCP and WebSocket connections.

use crate::{
    drain::{Drain, Role},
    shared::Shared,
    stats::Counter,
    stream::Stream,
};
use platform::{Os, socket::liveness::SendQueue};
use std::{
    future::pending,
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::sleep;

/// Idle timeout of a TCP or WebSocket connection while the built-in proxy shuts down.
const EXIT_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a reader may stall before the last bytes of an aborted connection are discarded.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// Both sides closed gracefully.
    Closed,
    Idle,
}

/// Tracks which end of a connection sent data last, and how many bytes each end has sent.
pub(crate) struct Traffic {
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    /// Counts progress reports, including those with no new bytes.
    steps: Counter,
    queues: [Option<SendQueue>; 2],
    awaits_answer: AtomicBool,
}

impl Traffic {
    pub(crate) fn new(ends: [&Stream; 2]) -> Self {
        let queues = ends.map(|end| end.socket().send_queue());
        Self {
            received: Counter::default(),
            sent: Counter::default(),
            steps: Counter::default(),
            queues,
            awaits_answer: AtomicBool::new(false),
        }
    }

    pub(crate) fn receive(&self, bytes: usize) {
        self.received.add(bytes);
        self.steps.increment();
        if bytes > 0 {
            self.awaits_answer.store(true, Relaxed);
        }
    }

    pub(crate) fn send(&self, bytes: usize) {
        self.sent.add(bytes);
        self.steps.increment();
        if bytes > 0 {
            self.awaits_answer.store(false, Relaxed);
        }
    }

    /// Whether the kernel is known to have delivered all data. Only Linux reports this.
    pub(crate) fn is_delivered(&self) -> bool {
        Os::CURRENT == Os::Linux && self.queued() == 0
    }

    fn queued(&self) -> u64 {
        self.queues.iter().flatten().map(SendQueue::bytes).sum()
    }

    /// Resolves when nothing was read or delivered for `limit`.
    async fn silent_for(&self, limit: Duration) {
        silence(limit, || (self.steps.get(), self.queued())).await;
    }

    /// Resolves when delivery of an aborted connection's remaining data has stalled.
    pub(crate) async fn stalled(&self) {
        self.silent_for(LAST_BYTES_TIMEOUT).await;
    }

    /// Drives the forwarding future until it ends or is idle for `idle`.
    pub(crate) async fn supervise(
        &self,
        forwarding: impl Future<Output = io::Result<()>> + Unpin,
        idle: Duration,
    ) -> io::Result<End> {
        let result = tokio::select! {
            biased;
            result = forwarding => result,
            () = self.silent_for(idle) => return Ok(End::Idle),
        };
        if result.is_err() {
            self.delivered().await;
        }
        result.map(|()| End::Closed)
    }

    /// Waits until all forwarded data is delivered or the receiver stalls, so that a following reset loses nothing. It polls, because the
    /// kernel has no event for delivery.
    async fn delivered(&self) {
        let mut queued = self.queued();
        let mut stalled = Duration::ZERO;
        while queued > 0 && stalled < LAST_BYTES_TIMEOUT {
            let pause = stalled.clamp(Duration::from_millis(1), Duration::from_millis(100));
            after(pause).await;
            let left = self.queued();
            stalled = if left < queued { Duration::ZERO } else { stalled + pause };
            queued = left;
        }
    }

    /// Resolves when the proxy is shutting down and the connection is idle, as pooled connections typically are.
    pub(crate) async fn idle_at_exit(&self, shared: &Shared, role: Role) {
        let is_exiting =
            |drains: &Vec<Drain>| drains.iter().any(|how| how.ends_idle_tunnels && how.covers(role));
        // The channel never closes, because `shared` holds the sender.
        let _ = shared.changes.subscribe().wait_for(is_exiting).await;
        loop {
            self.silent_for(EXIT_IDLE_TIMEOUT).await;
            if !self.awaits_answer.load(Relaxed) && self.queued() == 0 {
                return;
            }
        }
    }
}

pub(crate) async fn after(limit: Duration) {
    if limit == Duration::MAX { pending().await } else { Box::pin(sleep(limit)).await }
}

/// Resolves when `progress` has not changed for `limit`. May fire up to `limit / 4` late.
async fn silence<T: PartialEq>(limit: Duration, progress: impl Fn() -> T) {
    if limit == Duration::MAX {
        return pending().await;
    }
    let (mut seen, mut quarters) = (progress(), 0);
    while quarters < 4 {
        after(limit / 4).await;
        quarters = if std::mem::replace(&mut seen, progress()) == seen { quarters + 1 } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn silence_counts_from_the_last_progress() {
        let start = Instant::now();
        silence(Duration::from_secs(8), || start.elapsed().as_secs().min(20)).await;
        assert_eq!(start.elapsed().as_secs(), 28);
    }
}
