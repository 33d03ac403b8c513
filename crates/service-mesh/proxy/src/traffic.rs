//! The progress of a TCP or WebSocket connection, and the waits that depend on it.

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

/// Idle time of a TCP or WebSocket connection while the built-in proxy exits.
const EXIT_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a reader may stall before the last bytes of an aborted connection are discarded.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// By both ends, in order.
    Closed,
    Idle,
}

/// Which end of a connection has sent last, and how much both have sent.
pub(crate) struct Traffic {
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
    /// Counts each report of progress, also one without new bytes.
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

    /// Whether the kernel is known to have delivered everything. Only Linux tells.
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

    /// Resolves when the last bytes of an aborted connection have stopped moving.
    pub(crate) async fn stalled(&self) {
        self.silent_for(LAST_BYTES_TIMEOUT).await;
    }

    /// Runs the forwarding until it ends, or is silent for `idle`.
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

    /// Waits until a reset would discard no forwarded bytes, or their reader has stalled. The kernel has no event for that.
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

    /// Resolves when the proxy is exiting and the connection is idle, as those in a pool are.
    pub(crate) async fn idle_at_exit(&self, shared: &Shared, role: Role) {
        let is_exiting =
            |drains: &Vec<Drain>| drains.iter().any(|how| how.ends_idle_tunnels && how.covers(role));
        // `shared` holds the sender.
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

/// Resolves when `progress` has not changed for `limit`, at most a quarter late.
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
