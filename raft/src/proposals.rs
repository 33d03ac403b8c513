//! Hands proposals to openraft in batches.
//!
//! A log sync, a round trip to each follower and a published version cost about the same for one entry as for many. Proposals
//! that arrive while a batch is being committed would wait for its sync and round trip anyway, so they form the next batch.

use crate::{
    shared::Shared,
    type_config::{C, Data, index},
};
use openraft::{impls::ProgressResponder, raft::ClientWriteResult};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    task::coop::unconstrained,
    time::{Instant, timeout},
};

/// A proposal and the channel for its outcome.
pub type Queued = (Data, ProgressResponder<C, ClientWriteResult<C>>);

/// Proposals in one batch. A full batch does not hold back the next one.
const BATCH_MAX: usize = 1024;
/// How long an uncommitted batch holds back the next one.
const COMMIT_WAIT: Duration = Duration::from_millis(5);
/// Turns that other tasks get between two batches. Applying, responding and reading the next requests take one each.
const GATHER_TURNS: usize = 4;
/// No further turn begins after this time, so that a runtime that is busy with reads does not hold back writes.
const GATHER_WAIT: Duration = Duration::from_millis(1);

/// Submits proposals in the order of their arrival until consensus ends.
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
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        let size = batch.len();
        // Only a hint for batching: after a change of leader, other entries or none may reach this index.
        let last = shared.log.last_index() + size as u64;
        for (data, responder) in batch.drain(..) {
            // Without yielding, so that openraft finds them together and merges them.
            if unconstrained(shared.raft.client_write_ff(data, Some(responder))).await.is_err() {
                return;
            }
        }
        if size == BATCH_MAX {
            continue;
        }
        let _ = timeout(COMMIT_WAIT, commits.wait_until(|commit| index(commit.as_ref()) >= last)).await;
        // A single writer has nobody to wait for.
        if size > 1 || !queue.is_empty() {
            gather().await;
        }
    }
}

/// Lets requests that have already arrived reach the queue. On an idle runtime it returns within microseconds.
async fn gather() {
    let begun = Instant::now();
    for _ in 0..GATHER_TURNS {
        tokio::task::yield_now().await;
        if begun.elapsed() >= GATHER_WAIT {
            return;
        }
    }
}
