//! Hands proposals to openraft in batches.
//!
//! A log sync, a round trip to each follower and a published version cost about the same for one entry as for many. Proposals
//! that arrive while a batch is being committed would wait for its sync and round trip anyway, so they form the next batch.

use crate::{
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

/// Proposals in one batch. A full batch does not hold back the next one.
const BATCH_MAX: usize = 1024;
/// How long an uncommitted batch holds back the next one.
const COMMIT_WAIT: Duration = Duration::from_millis(5);
/// Turns that other tasks get between two batches. Applying, responding and reading the next requests take one each.
const GATHER_TURNS: usize = 4;
/// No further turn begins after this time, so that a runtime that is busy with reads does not hold back writes.
const GATHER_WAIT: Duration = Duration::from_millis(1);
/// Added to that time for each proposal of the last batch: about one response and the client's next request.
const GATHER_WAIT_EACH: Duration = Duration::from_micros(40);
/// Limits the sum, because requests that trickle in would delay the batch for as long as it allows.
const GATHER_WAIT_MAX: Duration = Duration::from_millis(10);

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
    // The previous batch: its size, its last index, and until when it holds back the next one.
    let (mut size, mut last, mut until) = (0, 0, Instant::now());
    while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
        if size < BATCH_MAX && batch.len() < BATCH_MAX {
            let is_committed = |commit: &Option<LogId>| index(commit.as_ref()) >= last;
            let overlaps = !is_committed(&commits.get());
            if overlaps {
                let _ = timeout_at(until, commits.wait_until(is_committed)).await;
            }
            // A single writer has nobody to wait for.
            if overlaps || size > 1 {
                let returning = if overlaps { size } else { size.saturating_sub(batch.len()) };
                gather(&queue, returning).await;
                let room = BATCH_MAX - batch.len();
                batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(room));
            }
        }
        size = batch.len();
        // Only a hint for batching: after a change of leader, other entries or none may reach this index.
        (last, until) = (shared.log.last_index() + size as u64, Instant::now() + COMMIT_WAIT);
        for (data, responder) in batch.drain(..) {
            // Without yielding, so that openraft finds them together and merges them.
            if unconstrained(shared.raft.client_write_ff(data, Some(responder))).await.is_err() {
                return;
            }
        }
    }
}

/// Lets up to `returning` clients of the last batch join the next one, for as long as requests keep arriving. On an idle runtime it
/// returns within microseconds.
async fn gather<T>(queue: &mpsc::Receiver<T>, returning: usize) {
    let deadline = Instant::now() + (GATHER_WAIT + GATHER_WAIT_EACH * returning as u32).min(GATHER_WAIT_MAX);
    let (mut queued, mut idle_turns) = (queue.len(), 0);
    let expected = (queued + returning).min(BATCH_MAX);
    while queued < expected && idle_turns < GATHER_TURNS && Instant::now() < deadline {
        tokio::task::yield_now().await;
        let before = std::mem::replace(&mut queued, queue.len());
        idle_turns = if queued > before { 0 } else { idle_turns + 1 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn requests_that_trickle_in_delay_a_batch_for_a_bounded_time() {
        const STEP: Duration = Duration::from_micros(100);
        for (returning, expected) in [(5, STEP * 5), (50, STEP * 30), (1000, GATHER_WAIT_MAX)] {
            let ((sender, queue), begun) = (mpsc::channel(BATCH_MAX), Instant::now());
            let trickle = async {
                while sender.try_send(()).is_ok() {
                    tokio::time::advance(STEP).await;
                }
            };
            tokio::select! {
                biased;
                () = gather(&queue, returning) => {}
                () = trickle => {}
            }
            assert_eq!(begun.elapsed(), expected, "{returning} returning");
        }
    }
}
