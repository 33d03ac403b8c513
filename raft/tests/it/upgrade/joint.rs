//! Tests of a joint configuration that its leader did not finish. Releases up to 0.2.0 use joint consensus for every voter change.

use super::{Net, cluster, leader, peer, set, start, until, write};
use raft::{
    RaftHandle, ServerId,
    storage::{Driver, MemFiles},
    wal::{NewEntry, Position, Segments, Wal, recover},
};
use runtime::{Shutdown, Tasks};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Appends the joint configuration entry with which release 0.2.0 starts to promote server 4.
async fn append_joint(server: ServerId, files: &MemFiles) {
    let segments = Arc::new(Segments::new(Arc::new(files.clone()), "/raft/log".into(), server, 64 << 10));
    let found = recover(&segments, 0, |_| Ok(())).unwrap();
    let last = found.entries.back().unwrap().pos;
    let voters = |count: u128| (1..=count).map(ServerId).collect::<BTreeSet<_>>();
    let nodes: BTreeMap<_, _> = (1..=4).map(|n| (ServerId(n.into()), peer(n))).collect();
    let data = types::codec::encode(&(vec![voters(3), voters(4)], nodes)).unwrap().into();
    let wal = Wal::start(segments, &found, &Driver::Inline, Box::new(|_| {}), &Tasks::new(Shutdown::new()))
        .unwrap();
    let entry = NewEntry { pos: Position { index: last.index + 1, ..last }, kind: 2, data, stamp: 0 };
    wal.append(vec![entry], Box::new(Result::unwrap));
    wal.close().await;
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_it_at_once() {
    let net = Net::default();
    let (mut servers, files) = cluster(&net, [4; 3]).await;
    write(&servers, set("key")).await;
    let first = leader(&servers).await;
    let newcomer = start(&net, 4, &MemFiles::new(), 4).await.unwrap();
    first.add_learner(newcomer.id(), peer(4)).await.unwrap();
    let index = write(&servers, set("key")).await;
    until("the learner does not follow", || newcomer.is_complete() && newcomer.state().index() >= index)
        .await;

    until("a follower lags", || servers.iter().all(|server| server.state().index() >= index)).await;
    for server in &servers {
        net.unplug(server.id());
        server.shutdown().await;
    }
    for ((n, server), files) in (1..).zip(&mut servers).zip(&files) {
        append_joint(server.id(), files).await;
        *server = start(&net, n, files, 4).await.unwrap();
    }
    until("no joint configuration", || servers[0].membership().changing).await;

    servers.push(newcomer);
    until("no server leads", || servers.iter().any(RaftHandle::has_taken_over)).await;
    let elected = Instant::now();
    until("it is not finished", || !servers[0].membership().changing).await;
    assert!(elected.elapsed() < Duration::from_secs(1), "{:?}", elected.elapsed());
    assert_eq!(servers[0].membership().voters().count(), 4);
}
