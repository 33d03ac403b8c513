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

#[cfg(test)]
mod tests {
    use crate::{
        Observer, Peer, RaftConfig, RaftHandle, ServerId, Transport, TransportError,
        storage::{Driver, Storage},
    };
    use bytes::Bytes;
    use catalog::{ChangeSet, Store};
    use futures_util::future::join_all;
    use runtime::{BoxFuture, RngSeed, Shutdown, SystemClock, Tasks};
    use std::{sync::Arc, time::Duration};
    use tokio::time::sleep;
    use types::command::Command;

    const MS: Duration = Duration::from_millis(1);

    struct Alone;

    impl Transport for Alone {
        fn call(
            &self,
            _: &Peer,
            _: ServerId,
            _: Bytes,
            _: Duration,
        ) -> BoxFuture<'_, Result<Bytes, TransportError>> {
            Box::pin(std::future::pending())
        }
    }

    impl Observer for Alone {
        fn published(&self, _: Arc<Store>, _: &ChangeSet) {}
        fn replaced(&self, _: Arc<Store>) {}
    }

    /// Proposes one command, and ten more 1 ms later. Returns how many are in the log at `at`.
    async fn appended(sync: Duration, at: Duration) -> u64 {
        let (id, alone) = (ServerId(1), Arc::new(Alone));
        let server = RaftHandle::start_on(
            RaftConfig::new(id, Peer::default(), None),
            Storage { driver: Driver::Simulated { delay: sync / 2 }, ..Storage::memory() },
            alone.clone(),
            alone,
            Arc::new(SystemClock),
            RngSeed::fixed(1),
            Tasks::new(Shutdown::new()),
        );
        let server = server.await.unwrap();
        server.bootstrap([(id, Peer::default())].into()).await.unwrap();
        assert!(server.wait_applied(1).await);
        let before = server.status_now().last_log;
        let propose = async || server.propose(Command::Batch(Vec::new())).await.unwrap().0 - before;
        let (first, rest, appended) = tokio::join!(
            propose(),
            async {
                sleep(MS).await;
                join_all((0..10).map(|_| propose())).await
            },
            async {
                sleep(at).await;
                server.status_now().last_log - before
            },
        );
        assert_eq!((first, rest), (1, (2..=11).collect::<Vec<u64>>()));
        server.shutdown().await;
        appended
    }

    #[tokio::test(start_paused = true)]
    async fn proposals_wait_for_the_previous_commit_but_not_for_long() {
        assert_eq!(appended(MS * 40, MS * 4).await, 1);
        assert_eq!(appended(MS * 2, MS * 4).await, 11);
        assert_eq!(appended(MS * 40, MS * 8).await, 11);
    }
}
