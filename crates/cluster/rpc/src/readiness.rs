//! Tracks whether a server is initialized. An uninitialized server reports no leader, because clients treat a known leader as readiness.

use tokio::sync::watch;

/// Tracks a server's startup, and the leader initialization that follows each election and each restore.
#[derive(Default, Debug)]
pub struct Readiness {
    /// The log index at which the most recently completed leader initialization began.
    initialized: watch::Sender<u64>,
    ready: watch::Sender<bool>,
}

impl Readiness {
    /// Records the completion of the leader initialization that began at log index `index`.
    pub fn set_initialized(&self, index: u64) {
        self.initialized.send_replace(index);
    }

    /// Waits until this server completes a leader initialization that began after log index `index`. Cancel safe.
    pub async fn initialized_after(&self, index: u64) {
        // The sender lives as long as self, so this cannot fail.
        let _ = self.initialized.subscribe().wait_for(|at| *at > index).await;
    }

    /// Lets the server report its leader and accept client writes. It then stays ready, so that a later failover is not delayed.
    pub fn set_ready(&self) {
        self.ready.send_replace(true);
    }

    pub(crate) fn is_ready(&self) -> bool {
        *self.ready.borrow()
    }

    /// Waits for [`Self::set_ready`]. Cancel safe.
    pub(crate) async fn ready(&self) {
        // The sender lives as long as self, so this cannot fail.
        let _ = self.ready.subscribe().wait_for(|ready| *ready).await;
    }
}
