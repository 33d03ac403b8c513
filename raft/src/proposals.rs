//! Hands proposals to openraft in batches.
//!
//! A batch of entries costs about as much to sync and replicate as a single entry. Proposals that arrive while one batch is being committed
//! would have to wait for it anyway, so they form the next batch.

use crate::{
    batching::{self, Previous},
    shared::Shared,
    type_config::{C, Data, LogId, index},
};
use openraft::{impls::ProgressResponder, raft::ClientWriteResult};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    task::coop::unconstrained,
    time::{Instant, timeout_at},
};

/// A proposal and the channel for its outcome.
pub type Queued = (Data, ProgressResponder<C, ClientWriteResult<C>>);

/// Maximum proposals per batch. After a full batch, the next one starts without waiting.
const BATCH_MAX: usize = 1024;
/// Maximum time for which an uncommitted batch delays the next batch.
const COMMIT_WAIT: Duration = Duration::from_millis(5);

/// Submits proposals to openraft in arrival order until Raft shuts down.
pub(crate) async fn run(shared: Arc<Shared>, queue: mpsc::Receiver<Queued>) {
    tokio::select! {
        biased;
        () = submit(&shared, queue) => {}
        () = shared.stop.wait() => {}
    }
}

async fn submit(shared: &Shared, mut queue: mpsc::Receiver<Queued>) {
    let mut commits = shared.raft.watch_commit_progress();
    let mut batch = Vec::new();
    // The previous batch's size and last log index, and the deadline until which the next batch waits for it to commit.
    let (mut size, mut last, mut until) = (0, 0, Instant::now());
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        if size < BATCH_MAX && batch.len() < BATCH_MAX {
            let is_committed = |commit: &Option<LogId>| index(commit.as_ref()) >= last;
            let overlaps = !is_committed(&commits.get());
            if overlaps {
                let _ = timeout_at(until, commits.wait_until(is_committed)).await;
            }
            batching::fill(&mut batch, BATCH_MAX, &mut queue, Previous { size, overlaps }).await;
        }
        size = batch.len();
        // Predict the batch's last log index. This is only a hint for batching: after a leader change, that index may hold another entry or
        // never be reached.
        (last, until) = (shared.log.last_index() + size as u64, Instant::now() + COMMIT_WAIT);
        for (data, responder) in batch.drain(..) {
            // Submit without yielding, so that openraft receives the proposals together and merges them.
            if unconstrained(shared.raft.client_write_ff(data, Some(responder))).await.is_err() {
                return;
            }
        }
    }
}
