//! Clusters with mixed formats, and data written by a newer release.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

mod identity;
mod joint;

use bytes::Bytes;
use catalog::{ChangeSet, Store};
use parking_lot::Mutex;
use raft::{
    Observer, Peer, RaftConfig, RaftHandle, ServerId, StartError, Transport, TransportError,
    storage::{Driver, MemFiles, Storage},
};
use runtime::{BoxFuture, RngSeed, Shutdown, SystemClock, Tasks};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use types::{
    RequestError, Tenancy,
    command::{Command, CommandResponse, KvOp},
    record::Partition,
};

#[derive(Clone, Default)]
pub struct Net(Arc<Mutex<BTreeMap<ServerId, RaftHandle>>>);

impl Net {
    pub fn plug(&self, handle: &RaftHandle) {
        self.0.lock().insert(handle.id(), handle.clone());
    }

    pub fn unplug(&self, id: ServerId) {
        self.0.lock().remove(&id);
    }
}

impl Transport for Net {
    fn call(
        &self,
        _: &Peer,
        to: ServerId,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        let there = self.0.lock().get(&to).cloned();
        Box::pin(async move {
            match there {
                Some(handle) => tokio::time::timeout(limit, handle.handle(request))
                    .await
                    .map_err(|_elapsed| TransportError::Timeout),
                None => Err(TransportError::Unreachable("it is down".into())),
            }
        })
    }
}

struct NoopObserver;
impl Observer for NoopObserver {
    fn published(&self, _: Arc<Store>, _: &ChangeSet) {}
    fn replaced(&self, _: Arc<Store>) {}
}

pub fn peer(n: u8) -> Peer {
    Peer { name: format!("s{n}").into(), addr: ([127, 0, 0, n], 8300).into() }
}

async fn start(net: &Net, n: u8, files: &MemFiles, format: u8) -> Result<RaftHandle, StartError> {
    start_with(net, n, files, format, Driver::Inline).await
}

pub async fn start_with(
    net: &Net,
    n: u8,
    files: &MemFiles,
    format: u8,
    driver: Driver,
) -> Result<RaftHandle, StartError> {
    start_configured(net, n, files, driver, |config| config.format = format).await
}

pub async fn start_configured(
    net: &Net,
    n: u8,
    files: &MemFiles,
    driver: Driver,
    configure: impl FnOnce(&mut RaftConfig),
) -> Result<RaftHandle, StartError> {
    let id = ServerId(n.into());
    let mut config = RaftConfig::new(id, peer(n), None);
    (config.multiplier, config.segment_bytes) = (1, 64 << 10);
    (config.snapshot_threshold, config.trailing_logs) = (50, 10);
    config.snapshot_interval = Duration::from_millis(100);
    configure(&mut config);
    let storage = Storage { files: Arc::new(files.clone()), dir: "/raft".into(), driver };
    let tasks = Tasks::new(Shutdown::new());
    let seed = RngSeed::fixed(n.into());
    let clock = Arc::new(SystemClock);
    let handle = RaftHandle::start_on(
        config,
        storage,
        Arc::new(net.clone()),
        Arc::new(NoopObserver),
        clock,
        seed,
        tasks,
    )
    .await?;
    net.plug(&handle);
    Ok(handle)
}

pub async fn until(what: &str, done: impl Fn() -> bool) {
    let begun = Instant::now();
    while !done() {
        assert!(begun.elapsed() < Duration::from_secs(60), "{what}");
        sleep(Duration::from_millis(20)).await;
    }
}

fn new_command() -> Command {
    Command::PartitionWithoutGossipSet(Box::new(Partition { name: "p".into(), ..Partition::default() }))
}

pub fn set(key: &str) -> Command {
    let op = KvOp::Set { key: key.into(), value: Bytes::from_static(b"v"), flags: 0 };
    Command::Kv { tenancy: Tenancy::default(), op }
}

async fn cluster(net: &Net, formats: [u8; 3]) -> (Vec<RaftHandle>, Vec<MemFiles>) {
    let files: Vec<MemFiles> = formats.iter().map(|_| MemFiles::new()).collect();
    let mut servers = Vec::new();
    for (n, (files, format)) in (1..).zip(files.iter().zip(formats)) {
        servers.push(start(net, n, files, format).await.unwrap());
    }
    assert!(servers.iter().all(RaftHandle::agree_to_bootstrap));
    servers[0].bootstrap((1..=3).map(|n| (ServerId(n.into()), peer(n))).collect()).await.unwrap();
    until("no server leads", || servers.iter().any(|s| s.status_now().is_leader())).await;
    (servers, files)
}

/// Returns the leader among the first two servers, which support all formats. If the third leads, it transfers leadership first.
async fn leader(servers: &[RaftHandle]) -> RaftHandle {
    let begun = Instant::now();
    loop {
        for server in servers.iter().filter(|s| s.status_now().is_leader()) {
            if server.id() != ServerId(3) {
                return server.clone();
            }
            // An error is fine: the server may already have lost leadership.
            let _ = server.transfer_leader(Some(ServerId(1))).await;
        }
        assert!(begun.elapsed() < Duration::from_secs(60), "none of the newer servers leads");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Writes through the current leader, and returns the index.
async fn write(servers: &[RaftHandle], command: Command) -> u64 {
    loop {
        match leader(servers).await.propose(command.clone()).await {
            Ok((index, answer)) => {
                assert_eq!(answer, CommandResponse::Ok);
                return index;
            }
            Err(RequestError::NotLeader) => sleep(Duration::from_millis(20)).await,
            Err(e) => panic!("{e}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_format_stops_applying_but_not_voting() {
    let net = Net::default();
    let (mut servers, files) = cluster(&net, [2, 2, 1]).await;
    let before = write(&servers, set("before")).await;
    until("the old server does not follow", || servers[2].state().index() >= before).await;
    let index = write(&servers, new_command()).await;
    for n in 0..100 {
        write(&servers, set(&format!("after/{n}"))).await;
    }
    until("it does not stop", || servers[2].stopped().is_some()).await;
    let why = servers[2].stopped().unwrap().to_owned();
    assert!(why.contains(&format!("log entry {index} needs")) && why.contains("format 2"), "{why}");
    assert!((before..index).contains(&servers[2].state().index()), "what it has stays");
    until("its log does not grow", || servers[2].status_now().last_log >= index + 100).await;
    assert_eq!(servers[2].status_now().applied, servers[2].state().index());
    let leading = leader(&servers).await;
    // Even an explicit transfer must not make the outdated server the leader.
    let _ = leading.transfer_leader(Some(ServerId(3))).await;
    until("nobody leads", || servers.iter().any(|s| s.status_now().is_leader())).await;
    assert!(!servers[2].status_now().is_leader(), "it must never lead");

    // With one of the two upgraded servers down, the other needs the outdated server's vote.
    let down = leader(&servers).await;
    net.0.lock().remove(&down.id());
    down.shutdown().await;
    let other = servers[..2].iter().find(|s| s.id() != down.id()).unwrap().clone();
    until("its vote does not count", || other.status_now().is_leader()).await;
    let last = write(std::slice::from_ref(&other), set("with its vote")).await;
    assert!(!servers[2].status_now().is_leader());

    // The old release refuses to restart on this data, and the newer one resumes from it.
    net.0.lock().remove(&ServerId(3));
    servers.remove(2).shutdown().await;
    let old = files[2].copy();
    let refused = start(&net, 3, &old, 1).await.err().unwrap();
    assert!(matches!(refused, StartError::Newer { .. }), "{refused}");
    assert!(refused.to_string().contains("understands format 2, this one understands 1"), "{refused}");
    assert_eq!(old.steps(), 0, "nothing on disk changed");
    let upgraded = start(&net, 3, &files[2], 2).await.unwrap();
    until("it does not catch up", || upgraded.state().index() >= last).await;
    assert_eq!(upgraded.stopped(), None);
}

#[tokio::test(start_paused = true)]
async fn a_newer_snapshot_is_neither_installed_nor_started_from() {
    let net = Net::default();
    let (mut servers, files) = cluster(&net, [2, 2, 1]).await;
    write(&servers, set("before")).await;
    until("the old server does not follow", || servers[2].state().index() > 1).await;
    net.0.lock().remove(&ServerId(3));
    let had = servers[2].state();
    write(&servers, new_command()).await;
    for n in 0..300 {
        write(&servers, set(&format!("after/{n}"))).await;
    }
    let leading = leader(&servers).await;
    let snapshot = leading.trigger_snapshot().await.unwrap();
    until("the log is not purged", || leading.status_now().snapshot >= snapshot).await;
    net.0.lock().insert(ServerId(3), servers[2].clone());
    until("it takes no notice", || servers[2].stopped().is_some()).await;
    assert!(servers[2].stopped().unwrap().contains("format 2"));
    assert_eq!(servers[2].state().index(), had.index());

    let newer = leading.id().0 as usize - 1;
    net.0.lock().remove(&leading.id());
    servers[newer].shutdown().await;
    servers.clear();
    let refused = start(&net, newer as u8 + 1, &files[newer], 1).await.err().unwrap();
    assert!(matches!(refused, StartError::Newer { .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn a_write_that_is_slow_to_apply_reports_its_outcome() {
    const LIMIT: Duration = Duration::from_millis(10);
    struct Slow;
    impl Observer for Slow {
        fn published(&self, _: Arc<Store>, _: &ChangeSet) {
            tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(sleep(LIMIT * 10)));
        }
        fn replaced(&self, _: Arc<Store>) {}
    }
    let config =
        RaftConfig { propose_limit: LIMIT, multiplier: 1, ..RaftConfig::new(ServerId(1), peer(1), None) };
    let (net, tasks) = (Arc::new(Net::default()), Tasks::new(Shutdown::new()));
    let server =
        RaftHandle::start(config, net, Arc::new(Slow), Arc::new(SystemClock), RngSeed::fixed(1), tasks);
    let server = server.await.unwrap();
    server.bootstrap([(ServerId(1), peer(1))].into()).await.unwrap();
    until("it does not lead", || server.has_taken_over()).await;
    let (index, _) = server.propose(set("a")).await.unwrap();
    assert_eq!(server.state().index(), index);
    server.shutdown().await;
}
