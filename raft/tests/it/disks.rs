//! Servers on disks that are full, hung, slow or damaged.

use crate::upgrade::{Net, peer, set, start_configured, start_with, until};
use raft::{
    DiskProblem, RaftHandle, Server, ServerId, StartError, recovery,
    storage::{Conditions, Driver, Files, MemFiles, Names, Storage, Tail},
};
use rand::{SeedableRng, rngs::SmallRng};
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use types::{
    RequestError, Tenancy,
    acl::{AclCommand, TokenPurpose, TokenWrite},
    command::{Command, KvOp},
    format::FORMAT,
};

const DRIVER: Driver = Driver::Simulated { delay: Duration::from_micros(100) };
const HUNG: Duration = Duration::from_secs(3600);

async fn start(net: &Net, n: u8, files: &MemFiles) -> Result<RaftHandle, StartError> {
    start_with(net, n, files, FORMAT, DRIVER).await
}

async fn cluster(net: &Net, size: u8) -> (Vec<RaftHandle>, Vec<MemFiles>) {
    let (mut servers, files) = (Vec::new(), (0..size).map(|_| MemFiles::new()).collect::<Vec<_>>());
    for (n, files) in (1..).zip(&files) {
        servers.push(start(net, n, files).await.unwrap());
    }
    assert!(servers.iter().all(RaftHandle::agree_to_bootstrap));
    servers[0].bootstrap((1..=size).map(|n| (ServerId(n.into()), peer(n))).collect()).await.unwrap();
    until("no agreement", || servers.iter().all(|server| server.cluster_id().borrow().is_some())).await;
    (servers, files)
}

fn leader(servers: &[RaftHandle]) -> Option<usize> {
    servers.iter().position(RaftHandle::has_taken_over)
}

fn problem(server: &RaftHandle) -> Option<DiskProblem> {
    server.disk().borrow().problem
}

fn large(n: usize) -> Command {
    let op = KvOp::Set { key: format!("large/{n}").into(), value: vec![7; 10_000].into(), flags: 0 };
    Command::Kv { tenancy: Tenancy::default(), op }
}

fn delete_large() -> Command {
    Command::Kv { tenancy: Tenancy::default(), op: KvOp::DeleteTree { prefix: "large/".into() } }
}

async fn refuses_token(server: &RaftHandle, purpose: TokenPurpose) -> bool {
    let token = AclCommand::TokenSet(Box::new(TokenWrite { purpose, ..TokenWrite::default() }));
    server
        .propose(Command::Acl(Box::new(token)))
        .await
        .is_err_and(|error| error.to_string().contains("is full"))
}

fn named(files: &MemFiles, extension: &str) -> Vec<PathBuf> {
    files.paths().into_iter().filter(|path| path.extension().is_some_and(|e| e == extension)).collect()
}

fn segments(files: &MemFiles) -> Vec<PathBuf> {
    named(files, "wal")
}

#[tokio::test(start_paused = true)]
async fn a_server_that_has_filled_its_disk_takes_deletions_and_recovers_by_itself() {
    let (servers, files) = cluster(&Net::default(), 1).await;
    files[0].change(|disk| disk.capacity = Some(2 << 20));
    let (server, mut warned) = (&servers[0], false);
    let mut written = 0;
    let refusal = loop {
        match server.propose(large(written)).await {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        warned |= problem(server) == Some(DiskProblem::NearlyFull);
    };
    assert!(
        matches!(&refusal, RequestError::Refused(why) if why.contains("is full") && why.contains("delete data")),
        "{refusal}"
    );
    assert!(warned && written > 80, "{written} keys");
    server.read_point().await.unwrap();
    assert!(refuses_token(server, TokenPurpose::Create).await);
    assert!(!refuses_token(server, TokenPurpose::Login).await);
    server.propose(delete_large()).await.unwrap();
    until("it does not make room", || problem(server).is_none()).await;
    server.propose(large(0)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_server_starts_and_leads_on_a_disk_that_other_files_have_filled() {
    let net = Net::default();
    let (servers, files) = cluster(&net, 1).await;
    servers[0].propose(large(0)).await.unwrap();
    servers[0].shutdown().await;
    files[0].limit_space(0);
    let server = start(&net, 1, &files[0]).await.unwrap();
    until("it does not lead", || server.has_taken_over() && problem(&server) == Some(DiskProblem::Full))
        .await;
    assert!(matches!(server.propose(set("new")).await, Err(RequestError::Refused(_))));
    let mut logins = 0;
    while !refuses_token(&server, TokenPurpose::Login).await {
        logins += 1;
        assert!(logins < 100_000, "logins are never refused");
    }
    assert!(logins > 0);
    for _ in 0..20 {
        server.propose(delete_large()).await.unwrap();
    }
    files[0].change(|disk| disk.capacity = None);
    until("it does not notice the space", || problem(&server).is_none()).await;
    server.propose(set("new")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_refuses_data_for_which_no_majority_has_room() {
    let (servers, _) = cluster(&Net::default(), 3).await;
    let at = leader(&servers).unwrap();
    let full = |n: usize| (servers[(at + n) % 3].id(), DiskProblem::Full);
    servers[at].set_peer_disks([full(1)].into());
    servers[at].propose(large(0)).await.unwrap();
    servers[at].set_peer_disks([full(1), full(2)].into());
    assert!(matches!(servers[at].propose(large(1)).await, Err(RequestError::Refused(_))));
    servers[at].propose(delete_large()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_hung_disk_hands_over_and_follows() {
    let (servers, files) = cluster(&Net::default(), 3).await;
    let hung = leader(&servers).unwrap();
    files[hung].change(|disk| disk.latency = HUNG);
    servers[hung].propose(set("the others commit it")).await.unwrap();
    until("it does not hand over", || leader(&servers).is_some_and(|next| next != hung)).await;
    let next = &servers[leader(&servers).unwrap()];
    until("it does not know the leader", || {
        servers[hung].status_now().leader.is_some_and(|(id, _)| id == next.id())
    })
    .await;
    assert_eq!(problem(&servers[hung]), Some(DiskProblem::Hung));
    let (index, _) = next.propose(set("after")).await.unwrap();
    files[hung].change(|disk| disk.latency = Duration::ZERO);
    until("it does not recover", || {
        servers[hung].status_now().applied >= index && problem(&servers[hung]).is_none()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_outlasts_a_slow_sync_of_its_target() {
    for (size, stall_ms) in
        [2, 3].into_iter().flat_map(|size| (100..=900).step_by(100).map(move |ms| (size, ms)))
    {
        let (servers, files) = cluster(&Net::default(), size).await;
        let from = leader(&servers).unwrap();
        let target = (from + 1) % servers.len();
        files[target].change(|disk| disk.latency = Duration::from_millis(stall_ms));
        let _ = timeout(Duration::from_millis(10), servers[from].propose(set("unsynced"))).await;
        let recover = async {
            tokio::time::sleep(Duration::from_millis(stall_ms)).await;
            files[target].change(|disk| disk.latency = Duration::ZERO);
        };
        let (outcome, ()) = tokio::join!(servers[from].transfer_leader(Some(servers[target].id())), recover);
        let winner = match outcome {
            Ok(()) => servers[target].id(),
            Err(raft::AdminError::OtherLeader(id)) if id != servers[target].id() => id,
            Err(error) => panic!("{size} servers, {stall_ms} ms: {error}"),
        };
        assert!(servers.iter().any(|server| server.id() == winner && server.status_now().is_leader()));
        assert!(!servers[from].status_now().is_leader());
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_hung_disk_times_out() {
    let (servers, files) = cluster(&Net::default(), 2).await;
    let from = leader(&servers).unwrap();
    files[1 - from].change(|disk| disk.latency = HUNG);
    assert_eq!(servers[from].transfer_leader(None).await, Err(raft::AdminError::TransferTimeout));
}

#[tokio::test(start_paused = true)]
async fn a_transfer_fails_if_another_server_wins() {
    let net = Net::default();
    let (mut servers, _files) = cluster(&net, 3).await;
    let from = servers.remove(leader(&servers).unwrap());
    let [unreachable, winner] = [servers[0].id(), servers[1].id()];
    net.unplug(unreachable);
    from.propose(set("the winner has the whole log")).await.unwrap();
    let outcomes = tokio::join!(from.transfer_leader(Some(unreachable)), from.transfer_leader(Some(winner)));
    assert_eq!(outcomes, (Err(raft::AdminError::OtherLeader(winner)), Ok(())));
}

#[tokio::test(start_paused = true)]
async fn two_of_three_servers_elect_a_leader_with_syncs_of_two_seconds() {
    let net = Net::default();
    let (mut servers, files) = cluster(&net, 3).await;
    files.iter().for_each(|files| files.change(|disk| disk.latency = Duration::from_secs(2)));
    let old = servers.remove(leader(&servers).unwrap());
    let (term, begun) = (old.status_now().term, Instant::now());
    net.unplug(old.id());
    old.shutdown().await;
    until("no leader", || leader(&servers).is_some()).await;
    assert!(begun.elapsed() < Duration::from_secs(15), "{:?}", begun.elapsed());
    let next = &servers[leader(&servers).unwrap()];
    // Write enough entries to trigger a snapshot and a purge.
    for n in 0..70 {
        next.propose(large(n)).await.unwrap();
    }
    assert_eq!((next.status_now().term, problem(next)), (term + 1, Some(DiskProblem::Slow)));
}

/// The storage layer reports a vote as saved before it is synced, so the vote response must wait for the sync.
#[tokio::test(start_paused = true)]
async fn a_vote_counts_only_when_it_is_on_disk() {
    for hung in 0..2 {
        let net = Net::default();
        let (mut servers, mut files) = cluster(&net, 3).await;
        let at = leader(&servers).unwrap();
        let (old, _) = (servers.remove(at), files.remove(at));
        files[hung].change(|disk| disk.latency = HUNG);
        net.unplug(old.id());
        old.shutdown().await;
        let elected = until("no leader", || servers.iter().any(|server| server.status_now().is_leader()));
        assert!(timeout(Duration::from_secs(30), elected).await.is_err(), "a leader with one stored vote");
        files[hung].change(|disk| disk.latency = Duration::ZERO);
        until("no leader", || leader(&servers).is_some()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_needs_a_recovery_to_start_without_the_end_of_its_log() {
    let (servers, files) = cluster(&Net::default(), 1).await;
    for n in 0..70 {
        servers[0].propose(large(n)).await.unwrap();
    }
    until("no snapshot", || servers[0].status_now().snapshot > 0).await;
    servers[0].shutdown().await;
    let all = segments(&files[0]);
    let last = all.last().unwrap();
    type Damage<'a> = &'a dyn Fn(&MemFiles);
    let damages: [(&str, Damage<'_>); 3] = [
        ("segments after", &|files| files.remove(last).unwrap()),
        ("all segments", &|files| all.iter().for_each(|path| files.remove(path).unwrap())),
        ("has 4096 of its", &|files| files.set_bytes(last, files.bytes(last).unwrap()[..4096].to_vec())),
    ];
    for (text, damage) in damages {
        let (net, files) =
            (Net::default(), files[0].crash_as(Tail::Kept, Names::Kept, &mut SmallRng::seed_from_u64(0)));
        damage(&files);
        for _ in 0..2 {
            let error = start(&net, 1, &files).await.err().unwrap();
            assert!(
                matches!(error, StartError::LostLog { .. }) && error.to_string().contains(text),
                "{error}"
            );
        }
        let storage = Storage { files: Arc::new(files.clone()), dir: "/raft".into(), driver: DRIVER };
        recovery::rewrite(ServerId(1), &storage, &[Server { id: ServerId(1), peer: peer(1), voter: true }])
            .unwrap();
        let server = start(&net, 1, &files).await.unwrap();
        until("it does not lead", || server.has_taken_over()).await;
        assert!(server.propose(set("after")).await.unwrap().0 > 50);
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_store_entries_does_not_pass_for_current() {
    type Fault = fn(&MemFiles);
    let faults: [Fault; 3] = [
        |files| files.limit_space(0),
        |files| files.change(|disk| disk.is_read_only = true),
        |files| files.change(|disk| disk.latency = HUNG),
    ];
    for (kind, fault) in faults.into_iter().enumerate() {
        let (servers, files) = cluster(&Net::default(), 3).await;
        let at = leader(&servers).unwrap();
        let (follower, disk) = (&servers[(at + 1) % 3], &files[(at + 1) % 3]);
        fault(disk);
        let is_cut_off = || follower.since_leader_contact() > Some(Duration::from_secs(5));
        let (mut index, begun) = (0, Instant::now());
        // Keep writing until the follower stalls. It can apply some entries from memory before its disk fault shows.
        while !(follower.is_stalled() && is_cut_off()) {
            assert!(begun.elapsed() < Duration::from_secs(60), "fault {kind} does not stall it");
            index = servers[at].propose(large(0)).await.unwrap().0;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        assert!(!servers[(at + 2) % 3].is_stalled());
        disk.change(|disk| *disk = Conditions::default());
        until("it does not catch up", || follower.status_now().applied >= index).await;
        assert!(!follower.is_stalled() && !is_cut_off());
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_does_not_pass_for_current_before_it_has_applied_its_log() {
    let (servers, files) = cluster(&Net::default(), 1).await;
    let written = servers[0].propose(set("last")).await.unwrap().0;
    // The commit index of the last write is not on the disk yet.
    let files = files[0].copy();
    servers[0].shutdown().await;
    files.change(|disk| disk.latency = Duration::from_secs(1));
    let server = start(&Net::default(), 1, &files).await.unwrap();
    until("it does not lead", || server.status().borrow().is_leader()).await;
    assert!(server.status_now().applied < written);
    assert_eq!(server.since_leader_contact(), None);
    until("it does not become current", || server.since_leader_contact() == Some(Duration::ZERO)).await;
    assert!(server.status_now().applied >= written);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_has_missed_its_demotion_does_not_prevent_a_slow_election() {
    for latency_ms in [600, 1200, 2000] {
        let net = Net::default();
        let (servers, files) = cluster(&net, 3).await;
        let at = leader(&servers).unwrap();
        let (slow, demoted) = ((at + 1) % 3, &servers[(at + 2) % 3]);
        net.unplug(demoted.id());
        demoted.shutdown().await;
        servers[at].demote(demoted.id()).await.unwrap();
        for server in [&servers[at], &servers[slow]] {
            server.shutdown().await;
        }
        files[slow].change(|disk| disk.latency = Duration::from_millis(latency_ms));
        let mut servers = Vec::new();
        for (n, files) in (1..).zip(&files) {
            servers.push(
                start_configured(&net, n, files, DRIVER, |config| config.prevote = false).await.unwrap(),
            );
        }
        until("no leader lasts", || servers.iter().all(|server| server.membership().voters().count() == 2))
            .await;
        until("nothing is committed", || leader(&servers).is_some()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_replaces_its_damaged_snapshot_for_a_new_server() {
    let net = Net::default();
    let (servers, files) = cluster(&net, 1).await;
    for n in 0..70 {
        servers[0].propose(large(n)).await.unwrap();
    }
    let index = servers[0].trigger_snapshot().await.unwrap();
    files[0].flip(&named(&files[0], "snap")[0], 5000);
    let new = start(&net, 2, &MemFiles::new()).await.unwrap();
    servers[0].add_learner(new.id(), peer(2)).await.unwrap();
    let is_detached = || servers[0].status_now().progress.iter().any(|progress| progress.is_detached);
    until("it passes for a follower", is_detached).await;
    until("it does not catch up", || new.status_now().applied >= index && !is_detached()).await;
    servers[0].shutdown().await;
    start(&net, 1, &files[0]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_server_refuses_writes_while_its_log_is_gone() {
    let (servers, files) = cluster(&Net::default(), 1).await;
    servers[0].propose(set("first")).await.unwrap();
    let (server, segment) = (&servers[0], segments(&files[0]).pop().unwrap());
    let moved = segment.with_extension("moved");
    files[0].rename(&segment, &moved).unwrap();
    until("it does not notice", || problem(server) == Some(DiskProblem::Unwritable)).await;
    for command in [set("lost"), delete_large()] {
        assert!(matches!(server.propose(command).await, Err(RequestError::Refused(_))));
    }
    server.read_point().await.unwrap();
    files[0].rename(&moved, &segment).unwrap();
    until("it does not recover", || problem(server).is_none()).await;
    server.propose(set("kept")).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn servers_that_bootstrapped_on_read_only_disks_vote_after_a_restart() {
    let (net, files) = (Net::default(), [(); 3].map(|()| MemFiles::new()));
    let start_all = async || {
        let mut servers = Vec::new();
        for (n, files) in (1..).zip(&files) {
            servers.push(start(&net, n, files).await.unwrap());
        }
        servers
    };
    let set_read_only = |is_read_only| {
        for disk in &files[1..] {
            disk.change(|disk| disk.is_read_only = is_read_only);
        }
    };
    let servers = start_all().await;
    set_read_only(true);
    assert!(servers.iter().all(RaftHandle::agree_to_bootstrap));
    servers[0].bootstrap((1..=3).map(|n| (ServerId(n.into()), peer(n))).collect()).await.unwrap();
    until("it does not notice", || problem(&servers[1]).is_some()).await;
    set_read_only(false);
    until("no agreement", || servers.iter().all(|server| server.cluster_id().borrow().is_some())).await;
    for server in servers {
        server.shutdown().await;
    }
    let servers = start_all().await;
    until("no leader", || leader(&servers).is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_leads_again_after_a_crash_at_its_first_write() {
    // Vary how long the disk stays read-only, because both the log write and the removal of the `incomplete` marker file wait for it to
    // recover.
    for shortage_ms in (0..600).step_by(20) {
        let (net, files) = (Net::default(), MemFiles::new());
        let server = start(&net, 1, &files).await.unwrap();
        files.change(|disk| disk.is_read_only = true);
        let first_write = async {
            server.bootstrap([(server.id(), peer(1))].into()).await.unwrap();
            until("no leader", || server.has_taken_over()).await;
            while server.propose(set("first")).await.is_err() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            files.crash_as(Tail::Dropped, Names::Undone, &mut SmallRng::seed_from_u64(0))
        };
        let shortage = async {
            tokio::time::sleep(Duration::from_millis(shortage_ms)).await;
            files.change(|disk| disk.is_read_only = false);
        };
        let (left, ()) = tokio::join!(first_write, shortage);
        let restarted = start(&net, 1, &left).await.unwrap();
        until(&format!("no leader after {shortage_ms} ms"), || restarted.has_taken_over()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_server_replaces_a_deleted_snapshot_or_older_segment() {
    for extension in ["snap", "wal"] {
        let net = Net::default();
        let (servers, files) = cluster(&net, 1).await;
        let mut index = 0;
        for n in 0..100 {
            index = servers[0].propose(large(n)).await.unwrap().0;
            if n == 70 {
                servers[0].trigger_snapshot().await.unwrap();
            }
        }
        let deleted = named(&files[0], extension).into_iter().rev().nth(usize::from(extension == "wal"));
        files[0].remove(&deleted.unwrap()).unwrap();
        let opens = async || start(&Net::default(), 1, &files[0].copy()).await;
        assert!(opens().await.is_err(), "the {extension} file is not needed");
        tokio::time::sleep(Duration::from_secs(5)).await;
        let restarted = opens().await.unwrap();
        until("entries are lost", || restarted.status_now().applied >= index).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_lags_stalls_before_its_disk_counts_as_hung() {
    let (servers, files) = cluster(&Net::default(), 3).await;
    let at = leader(&servers).unwrap();
    let follower = &servers[(at + 1) % 3];
    files[(at + 1) % 3].change(|disk| disk.latency = HUNG);
    while problem(follower).is_none() && !follower.is_stalled() {
        servers[at].propose(set("ahead")).await.unwrap();
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(problem(follower), None);
}

#[tokio::test(start_paused = true)]
async fn a_recovery_refuses_a_log_whose_snapshot_is_gone() {
    let (servers, files) = cluster(&Net::default(), 1).await;
    for n in 0..70 {
        servers[0].propose(large(n)).await.unwrap();
    }
    until("no snapshot", || servers[0].status_now().snapshot > 0).await;
    servers[0].shutdown().await;
    files[0].remove(&named(&files[0], "snap")[0]).unwrap();
    let storage = Storage { files: Arc::new(files[0].clone()), dir: "/raft".into(), driver: DRIVER };
    let alone = [Server { id: ServerId(1), peer: peer(1), voter: true }];
    let error = recovery::rewrite(ServerId(1), &storage, &alone).unwrap_err();
    assert!(error.to_string().contains("the newest snapshot reaches 0"), "{error}");
}
