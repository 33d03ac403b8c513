//! A follower behind a slow link, while the leader takes a snapshot every second.

use super::{CATCH_UP_BYTES, World, recover, set};
use crate::sim::net::SlowLink;
use raft::DiskProblem;
use rand::RngExt;
use runtime::RngSeed;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

const WRITE_BYTES: usize = 1000;
const WRITE_PAUSE: Duration = Duration::from_millis(20);

/// Three servers whose state takes three chunks. Returns the position of a follower.
async fn filled(seed: u64) -> (Arc<World>, usize) {
    let world = World::started(seed, 3).await;
    world.up()[0].bootstrap(world.everyone()).await.unwrap();
    recover(&world).await;
    let leader = world.leader().unwrap();
    for n in 0..30 {
        leader.propose(set(&format!("large/{n}"), &"x".repeat(40_000))).await.unwrap();
    }
    let at = world.ids().iter().position(|id| *id != leader.id()).unwrap();
    (world, at)
}

/// Runs `script` while about 40 kB are written each second.
async fn beside_writes(world: &World, script: impl Future<Output = ()>) -> Vec<String> {
    let writes = async {
        loop {
            sleep(WRITE_PAUSE).await;
            if let Some(leader) = world.leader() {
                let _ = leader.propose(set("small", &"x".repeat(WRITE_BYTES))).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = script => {}
        () = writes => {}
    }
    world.journal.failures()
}

async fn expect_current(world: &World, at: usize) {
    let is_current = async {
        loop {
            let commit = world.up().iter().map(|server| server.status_now().commit).max().unwrap();
            sleep(Duration::from_millis(500)).await;
            if world.handle(at).unwrap().status_now().applied >= commit {
                return;
            }
        }
    };
    if timeout(Duration::from_secs(90), is_current).await.is_err() {
        world.journal.fail("the follower does not catch up".into());
    }
}

/// The link has room for the writes, so the follower must catch up, also after lost requests, its own restart or a change of leader.
pub async fn behind_a_slow_link(seed: u64) -> Vec<String> {
    let mut rng = RngSeed::fixed(seed).fork("events");
    let (world, at) = filled(seed).await;
    let script = async {
        if rng.random() {
            world.lose_disk(at, &mut rng);
        } else {
            world.crash(at, &mut rng);
        }
        sleep(Duration::from_millis(rng.random_range(2000..5000))).await;
        let loss = if rng.random() { 0.3 } else { 0.0 };
        let bytes_per_second = rng.random_range(150e3..400e3);
        world.net.slow_down(SlowLink { to: world.ids()[at], bytes_per_second, loss });
        world.start(at).await;
        sleep(Duration::from_millis(rng.random_range(0..6000))).await;
        match rng.random_range(0..3) {
            0 => drop(world.leader().unwrap().transfer_leader(None).await),
            1 => {
                world.crash(at, &mut rng);
                world.start(at).await;
            }
            _ => {}
        }
        expect_current(&world, at).await;
    };
    beside_writes(&world, script).await
}

/// Why a follower cannot catch up.
#[derive(Clone, Copy, Debug)]
pub enum Obstacle {
    /// Its link is slower than the writes.
    Link,
    /// It dies while it receives a snapshot.
    Death,
    /// The leader's disk has no room for what it needs.
    LeaderDisk,
}

/// The leader must keep a bounded log for a follower that cannot catch up, none for a dead one, and never fill its disk.
pub async fn in_vain(obstacle: Obstacle) -> Vec<String> {
    const STATE_BYTES: u64 = 1_250_000;
    let mut rng = RngSeed::fixed(1).fork("events");
    let (world, at) = filled(1).await;
    let leader = world.leader().unwrap();
    let files = world.servers.lock().iter().find(|server| server.id == leader.id()).unwrap().files.clone();
    let log_bytes = || {
        files.paths().iter().filter(|path| path.extension().is_some_and(|e| e == "wal")).count() as u64
            * (64 << 10)
    };
    let script = async {
        if !matches!(obstacle, Obstacle::Link) {
            world.crash(at, &mut rng);
            sleep(Duration::from_secs(3)).await;
            world.start(at).await;
        }
        let bytes_per_second = if matches!(obstacle, Obstacle::Death) { 200e3 } else { 20e3 };
        world.net.slow_down(SlowLink { to: world.ids()[at], bytes_per_second, loss: 0.0 });
        sleep(Duration::from_secs(4)).await;
        match obstacle {
            Obstacle::Link => {}
            Obstacle::Death => world.crash(at, &mut rng),
            Obstacle::LeaderDisk => files.limit_space(2 * STATE_BYTES),
        }
        let mut most = 0;
        for _ in 0..if matches!(obstacle, Obstacle::Link) { 240 } else { 80 } {
            sleep(Duration::from_secs(1)).await;
            most = log_bytes().max(most);
            assert!(leader.retained_bytes() <= log_bytes());
            assert!(leader.disk().borrow().problem < Some(DiskProblem::Full));
        }
        let regular = 500_000;
        assert!((regular..CATCH_UP_BYTES + 2 * STATE_BYTES + regular).contains(&most), "{most} bytes");
        if matches!(obstacle, Obstacle::Death) {
            assert!(log_bytes() < regular, "{} bytes", log_bytes());
            world.start(at).await;
        }
        world.net.heal();
        expect_current(&world, at).await;
    };
    beside_writes(&world, script).await
}
