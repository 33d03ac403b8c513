//! The cluster identity: agreement on it, including during an upgrade, and rejection of foreign servers.

use super::{Net, cluster, leader, peer, set, start, until, write};
use raft::{
    AdminError, RaftHandle, Server, ServerId, recovery,
    storage::{Driver, MemFiles, Storage},
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;
use types::member::ClusterId;

fn id(server: &RaftHandle) -> Option<ClusterId> {
    *server.cluster_id().borrow()
}

async fn agreed(servers: &[RaftHandle]) -> Option<ClusterId> {
    until("no identity", || servers.iter().all(|s| id(s).is_some())).await;
    assert!(servers.iter().all(|s| id(s) == id(&servers[0])));
    id(&servers[0])
}

async fn restart(net: &Net, server: &mut RaftHandle, files: &MemFiles, format: u8) {
    server.shutdown().await;
    *server = start(net, server.id().0 as u8, files, format).await.unwrap();
}

async fn alone(net: &Net, n: u8, format: u8) -> RaftHandle {
    let server = start(net, n, &MemFiles::new(), format).await.unwrap();
    server.bootstrap([(server.id(), peer(n))].into()).await.unwrap();
    until("it does not lead", || server.has_taken_over()).await;
    server
}

async fn replicates(servers: &[RaftHandle]) {
    let index = write(servers, set("key")).await;
    until("a server does not follow", || servers.iter().all(|s| s.state().index() >= index)).await;
}

#[tokio::test(start_paused = true)]
async fn it_is_agreed_after_the_last_upgrade_and_survives_a_rollback_and_an_empty_disk() {
    let net = Net::default();
    let (mut servers, files) = cluster(&net, [3, 3, 3]).await;
    for n in 0..3 {
        replicates(&servers).await;
        assert!(servers.iter().all(|s| id(s).is_none()));
        restart(&net, &mut servers[n], &files[n], 4).await;
    }
    let first = agreed(&servers).await;
    for n in 0..3 {
        restart(&net, &mut servers[n], &files[n], 3).await;
        replicates(&servers).await;
    }
    for n in 0..3 {
        restart(&net, &mut servers[n], &files[n], 4).await;
        replicates(&servers).await;
    }
    restart(&net, &mut servers[2], &MemFiles::new(), 4).await;
    replicates(&servers).await;
    assert_eq!(agreed(&servers).await, first);
    assert!(servers.iter().all(|s| s.cluster_refusals() == 0));
}

#[tokio::test(start_paused = true)]
async fn a_leader_adds_no_server_with_another_log_and_none_that_is_silent() {
    for theirs in [4, 3] {
        let net = Net::default();
        let (leader, other) = (alone(&net, 1, 4).await, alone(&net, 2, theirs).await);
        agreed(std::slice::from_ref(&leader)).await;
        let Err(AdminError::NotAdded(why)) = leader.add_learner(other.id(), peer(2)).await else {
            panic!("added")
        };
        assert!(why.contains("another cluster") && why.contains("empty its data directory"), "{why}");
        assert!(matches!(leader.add_learner(ServerId(9), peer(9)).await, Err(AdminError::NotAdded(_))));
        assert_eq!((leader.membership().servers.len(), leader.cluster_refusals()), (1, 1));
        let empty = start(&net, 3, &MemFiles::new(), theirs).await.unwrap();
        leader.add_learner(empty.id(), peer(3)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_formed_its_own_cluster_takes_no_entries_and_no_snapshot() {
    for format in [4, 3] {
        let net = Net::default();
        let (mut servers, _) = cluster(&net, [format; 3]).await;
        replicates(&servers).await;
        servers.remove(2).shutdown().await;
        // Use a separate network, so that the server bootstraps before the old leader reaches it.
        let other = alone(&Net::default(), 3, 4).await;
        agreed(std::slice::from_ref(&other)).await;
        let before = (other.state().index(), other.status_now().term);
        net.0.lock().insert(other.id(), other.clone());
        for n in 0..200 {
            write(&servers, set(&format!("{n}"))).await;
        }
        sleep(Duration::from_secs(5)).await;
        assert_eq!((other.state().index(), other.status_now().term), before);
        assert!(other.cluster_refusals() > 0);
        assert_eq!(servers.iter().any(|s| s.cluster_refusals() > 0), format == 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_a_recovery_left_out_does_not_return_with_its_log() {
    let net = Net::default();
    let (mut servers, files) = cluster(&net, [4; 3]).await;
    let first = agreed(&servers).await;
    replicates(&servers).await;
    servers[0].shutdown().await;
    let storage = Storage { files: Arc::new(files[0].clone()), dir: "/raft".into(), driver: Driver::Inline };
    recovery::rewrite(ServerId(1), &storage, &[Server { id: ServerId(1), peer: peer(1), voter: true }])
        .unwrap();
    let recovered = start(&net, 1, &files[0], 4).await.unwrap();
    assert_eq!(agreed(std::slice::from_ref(&recovered)).await, first, "clients see the same cluster");
    let has_stopped = |server: &RaftHandle| server.status_now().role == raft::Role::Stopped;
    until("the others go on", || servers[1..].iter().all(has_stopped)).await;
    assert!(recovered.status_now().is_leader() && recovered.cluster_refusals() > 0);
    assert!(matches!(recovered.add_learner(ServerId(2), peer(2)).await, Err(AdminError::NotAdded(_))));
    net.0.lock().remove(&ServerId(3));
    servers[2].shutdown().await;
    assert!(matches!(start(&Net::default(), 3, &files[2], 4).await, Err(raft::StartError::LeftOut { .. })));

    // A later recovery, run on the server that was left out, supersedes the first recovery.
    let (other, storage) = (Net::default(), Storage { files: Arc::new(files[2].clone()), ..storage });
    recovery::rewrite(ServerId(3), &storage, &[Server { id: ServerId(3), peer: peer(3), voter: true }])
        .unwrap();
    let later = start(&other, 3, &files[2], 4).await.unwrap();
    agreed(std::slice::from_ref(&later)).await;
    assert!(later.identity().unwrap().supersedes(recovered.identity().unwrap()));

    restart(&net, &mut servers[1], &MemFiles::new(), 4).await;
    recovered.add_learner(ServerId(2), peer(2)).await.unwrap();
    replicates(&[recovered, servers[1].clone()]).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_supersedes_a_server_that_one_survivor_never_knew() {
    let net = Net::default();
    let (mut servers, files) = cluster(&net, [4; 3]).await;
    agreed(&servers).await;
    let before = servers[0].identity().unwrap();
    net.unplug(ServerId(3));
    servers[2].shutdown().await;
    let added = start(&net, 4, &MemFiles::new(), 4).await.unwrap();
    leader(&servers[..2]).await.add_learner(added.id(), peer(4)).await.unwrap();
    replicates(&[servers[0].clone(), servers[1].clone(), added.clone()]).await;
    for server in [&added, &servers[0], &servers[1]] {
        net.unplug(server.id());
        server.shutdown().await;
    }

    let survivors = [1, 2, 3].map(|n| Server { id: ServerId(n.into()), peer: peer(n), voter: true });
    for (n, (server, files)) in (1..).zip(servers.iter_mut().zip(&files)) {
        let storage = Storage { files: Arc::new(files.clone()), dir: "/raft".into(), driver: Driver::Inline };
        recovery::rewrite(server.id(), &storage, &survivors).unwrap();
        *server = start(&net, n, files, 4).await.unwrap();
    }
    agreed(&servers).await;
    assert!(servers.iter().all(|server| server.identity().unwrap().supersedes(before)));
}
