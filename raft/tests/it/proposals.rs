//! How proposals are batched, and what the leader proposes on its own.

use bytes::Bytes;
use catalog::{ChangeSet, Store};
use futures_util::future::join_all;
use raft::{
    Observer, Peer, RaftConfig, RaftHandle, ServerId, Transport, TransportError,
    storage::{Driver, MemFiles, Storage},
};
use runtime::{BoxFuture, RngSeed, Shutdown, SystemClock, Tasks};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use types::{
    Tenancy,
    command::{Command, KvOp},
};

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

/// Starts a single-server cluster whose log writes take `sync` each.
async fn leader(sync: Duration) -> RaftHandle {
    leader_on(Storage { driver: Driver::Simulated { delay: sync / 2 }, ..Storage::memory() }).await
}

async fn leader_on(storage: Storage) -> RaftHandle {
    let (id, alone) = (ServerId(1), Arc::new(Alone));
    let server = RaftHandle::start_on(
        RaftConfig::new(id, Peer::default(), None),
        storage,
        alone.clone(),
        alone,
        Arc::new(SystemClock),
        RngSeed::fixed(1),
        Tasks::new(Shutdown::new()),
    );
    let server = server.await.unwrap();
    if !server.is_initialized() {
        server.bootstrap([(id, Peer::default())].into()).await.unwrap();
    }
    assert!(server.wait_applied(1).await);
    server
}

/// Proposes one command, and ten more 1 ms later. Returns how many of them are in the log once the duration `at` has passed.
async fn appended(sync: Duration, at: Duration) -> u64 {
    let server = leader(sync).await;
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

#[tokio::test(start_paused = true)]
async fn the_leader_discards_a_stalled_restore_but_not_a_slow_one() {
    let server = leader(MS * 2).await;
    for at in 0..4 {
        server.propose(Command::RestoreChunk { id: "r".into(), at, data: "chunk".into() }).await.unwrap();
        sleep(Duration::from_secs(100)).await;
        assert!(server.state().is_restoring(), "after chunk {at}");
    }
    sleep(Duration::from_secs(150)).await;
    assert!(!server.state().is_restoring());
    server.shutdown().await;
}

fn chunk(id: &str, at: u32, len: usize) -> Command {
    Command::RestoreChunk { id: id.into(), at, data: vec![0; len].into() }
}

#[tokio::test(start_paused = true)]
async fn a_restore_replaces_another_only_after_a_silence() {
    let server = leader(MS * 2).await;
    let running = || server.state().restore_progress().map(|(id, bytes)| (id.to_string(), bytes));
    // The restore in progress may resend its first chunk, so chunk 0 appears twice.
    for at in [0, 0, 1] {
        server.propose(chunk("a", at, 1)).await.unwrap();
        sleep(Duration::from_secs(29)).await;
        let refused = server.propose(chunk("b", 0, 5)).await.unwrap_err();
        assert!(refused.to_string().contains("another restore is in progress"), "{refused}");
    }
    assert_eq!(running(), Some(("a".into(), 2)));
    sleep(Duration::from_secs(2)).await;
    server.propose(chunk("b", 0, 5)).await.unwrap();
    server.propose(Command::discard_restore("a".into())).await.unwrap();
    assert_eq!(running(), Some(("b".into(), 5)));
    server.propose(Command::discard_restore("b".into())).await.unwrap();
    server.propose(chunk("c", 0, 7)).await.unwrap();
    assert_eq!(running(), Some(("c".into(), 7)));
    server.shutdown().await;
}

fn segments_of(storage: &Storage) -> usize {
    storage.files.list(&storage.dir.join("log")).unwrap().iter().filter(|name| name.contains(".wal")).count()
}

fn large_write() -> Command {
    let op = KvOp::Set { key: "k".into(), value: vec![0; 1 << 20].into(), flags: 0 };
    Command::Kv { tenancy: Tenancy::default(), op }
}

fn on(files: &MemFiles) -> Storage {
    Storage { files: Arc::new(files.clone()), ..Storage::memory() }
}

#[tokio::test(start_paused = true)]
async fn a_restart_at_any_point_completes_the_purge_of_a_restore() {
    for steps in 0.. {
        let files = MemFiles::new();
        let server = leader_on(on(&files)).await;
        for at in 0..17 {
            server.propose(chunk("a", at, 1 << 20)).await.unwrap();
        }
        server.propose(large_write()).await.unwrap();
        assert_eq!(segments_of(&on(&files)), 2);
        // Let the discard command's write and sync succeed, then cut the power.
        files.die_after(steps + 2);
        server.propose(Command::discard_restore("a".into())).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let was_interrupted = files.is_dead();
        server.shutdown().await;
        let storage = on(&files.copy());
        let server = leader_on(storage.clone()).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(segments_of(&storage), 1, "stopped after {steps} steps");
        server.shutdown().await;
        if !was_interrupted {
            assert!(steps > 5);
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ended_restores_leave_the_log_once_they_fill_a_segment() {
    let storage = Storage::memory();
    let server = leader_on(storage.clone()).await;
    let segments = || segments_of(&storage);
    for (id, chunks, purged) in [("small", 2, false), ("large", 40, true)] {
        for at in 0..chunks {
            server.propose(chunk(id, at, 1 << 20)).await.unwrap();
        }
        sleep(Duration::from_secs(1)).await;
        assert_eq!((server.status_now().snapshot, segments()), (0, if purged { 3 } else { 1 }));
        let (end, _) = server.propose(Command::discard_restore(id.into())).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        assert_eq!((server.status_now().snapshot, segments()), (if purged { end } else { 0 }, 1));
    }
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_purged_although_a_snapshot_and_a_restart_fell_into_it() {
    let files = MemFiles::new();
    let server = leader_on(on(&files)).await;
    for at in 0..17 {
        server.propose(chunk("a", at, 1 << 20)).await.unwrap();
    }
    let during = server.trigger_snapshot().await.unwrap();
    server.shutdown().await;
    let server = leader_on(on(&files)).await;
    // Wait for the first entry of the new term.
    assert!(server.wait_applied(during + 1).await);
    let (end, _) = server.propose(Command::RestoreAbort).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!((server.status_now().snapshot, segments_of(&on(&files))), (end, 1));
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn large_writes_stay_in_the_log_after_a_restart() {
    let files = MemFiles::new();
    let server = leader_on(on(&files)).await;
    for _ in 0..17 {
        server.propose(large_write()).await.unwrap();
    }
    server.propose(chunk("a", 0, 1 << 20)).await.unwrap();
    server.propose(Command::RestoreAbort).await.unwrap();
    server.trigger_snapshot().await.unwrap();
    server.shutdown().await;
    let server = leader_on(on(&files)).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(segments_of(&on(&files)), 2);
    server.shutdown().await;
}
