//! Tracks whether a server has local state to serve stale reads from, and persists the commit index so that a restart recovers it.

use crate::shared::Shared;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// The pause between read index requests while this server has no state yet.
const RETRY: Duration = Duration::from_millis(50);
/// How long the log must be idle before the commit index is persisted separately.
const COMMIT_SAVE_DELAY: Duration = Duration::from_millis(200);

impl Shared {
    /// See [`crate::RaftHandle::has_state`].
    pub(crate) fn has_state(&self) -> bool {
        self.has_state.initialized() || self.has_taken_over()
    }
}

/// Starts the tracking tasks. Call it after the committed part of the log has been replayed.
pub(crate) fn start(shared: &Arc<Shared>) {
    // Serve the recovered state only if the log is complete. A server that was still catching up has only part of it.
    if shared.disk_guard.is_complete() && shared.published.store.load().index() > 0 {
        let _ = shared.has_state.set(());
    }
    let owner = shared.clone();
    shared.spawn("raft-state", async move {
        tokio::join!(catch_up(&owner), save_commit_index(&owner));
    });
}

async fn catch_up(shared: &Shared) {
    let mut changes = shared.server_metrics.clone();
    while !shared.has_state.initialized() {
        if shared.leader().is_none() {
            if changes.changed().await.is_err() {
                return;
            }
        } else if let Ok(index) = shared.round().await
            && shared.wait_applied(index).await
        {
            let _ = shared.has_state.set(());
        } else {
            sleep(RETRY).await;
        }
    }
}

/// Persists the commit index once the log is idle. It is normally saved with the next entry, so without this a server that restarts and
/// finds no leader would not apply the last write.
async fn save_commit_index(shared: &Shared) {
    let mut applied = shared.published.applied.subscribe();
    while applied.changed().await.is_ok() {
        sleep(COMMIT_SAVE_DELAY).await;
        if applied.has_changed().is_ok_and(|changed| !changed) && shared.log.flush().await.is_err() {
            // Nothing to do about the failed flush: the Raft log has already reported it and accepts no more writes.
            return;
        }
    }
}
