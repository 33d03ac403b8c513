//! A membership change that its leader did not finish.

use super::{Net, cluster, leader, peer, set, start, until, write};
use raft::{RaftHandle, storage::MemFiles};
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn the_next_leader_finishes_it_at_once() {
    let net = Net::default();
    let (mut servers, _) = cluster(&net, [4; 3]).await;
    write(&servers, set("key")).await;
    let first = leader(&servers).await;
    let newcomer = start(&net, 4, &MemFiles::new(), 4).await.unwrap();
    first.add_learner(newcomer.id(), peer(4)).await.unwrap();
    let index = write(&servers, set("key")).await;
    until("the learner does not follow", || newcomer.is_complete() && newcomer.state().index() >= index)
        .await;

    // Without the newcomer and one follower, the joint configuration is replicated but cannot commit.
    servers.retain(|server| server.id() != first.id());
    let unreachable = [newcomer.clone(), servers[1].clone()];
    unreachable.iter().for_each(|server| drop(net.0.lock().remove(&server.id())));
    tokio::select! {
        result = first.promote(newcomer.id()) => panic!("{result:?}"),
        () = until("no joint configuration", || servers[0].membership().changing) => {}
    }
    first.shutdown().await;
    net.0.lock().remove(&first.id());
    net.0.lock().extend(unreachable.map(|server| (server.id(), server)));

    servers.push(newcomer);
    until("no server leads", || servers.iter().any(RaftHandle::has_taken_over)).await;
    let elected = Instant::now();
    until("it is not finished", || !servers[0].membership().changing).await;
    assert!(elected.elapsed() < Duration::from_secs(1), "{:?}", elected.elapsed());
    assert_eq!(servers[0].membership().voters().count(), 4);
}
