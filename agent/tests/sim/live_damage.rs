//! Corrupts the files of a running server, which must repair them automatically. The only other faults meanwhile are slow disks and links.

use crate::{
    check::Mark,
    healing::{all_vote, await_that},
    host::{self, PRIMARY, files_named},
    net::HostState,
    world::World,
};
use raft::storage::{Files, MemFiles};
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom},
};
use rand_chacha::ChaCha8Rng;
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

pub async fn cause(world: &Arc<World>, rng: &mut ChaCha8Rng) {
    if !all_vote(world, PRIMARY) {
        return;
    }
    if world.servers(PRIMARY).len() >= 3 && rng.random() {
        corrupt_snapshot(world, rng).await;
    } else {
        delete_file(world, rng).await;
    }
}

/// Deletes a Raft snapshot, or a log segment other than the newest, from a random server's disk.
async fn delete_file(world: &World, rng: &mut ChaCha8Rng) {
    let at = *world.servers(PRIMARY).choose(rng).expect("servers");
    // Pause the workload, or the next regular snapshot would mask a failure to repair the file.
    let _paused = world.load.write().await;
    let (disk, id) = world.host(at, |host| (host.files.clone(), host.id));
    let mut files = [files_named(&disk, "snap"), files_named(&disk, "wal")].concat();
    files.pop();
    let Some(path) = files.choose(rng) else { return };
    world.note(&format!("{} of the running {} is deleted", path.display(), world.name(at)));
    disk.remove(path).expect("a working disk");
    let check = |disk: &MemFiles| raft::recovery::inspect(id, &host::storage(&disk.copy(), Duration::ZERO));
    let is_needed = check(&disk).is_err();
    await_that(world, "a deleted file is not replaced", async || check(&disk).err().map(|e| e.to_string()))
        .await;
    if is_needed {
        world.journal.mark(Mark::LostFileReplaced);
    }
}

/// Changes a byte of the leader's snapshot before a follower needs it.
async fn corrupt_snapshot(world: &Arc<World>, rng: &mut ChaCha8Rng) {
    let Some(leader) = world.leader(PRIMARY) else { return };
    let leading = leader.id().0 as usize - 1;
    let follower = world.servers(PRIMARY).into_iter().filter(|at| *at != leading).choose(rng).expect("three");
    world.crash(follower, HostState::Gone, rng);
    sleep(Duration::from_secs(5)).await;
    let _paused = world.load.write().await;
    let disk = world.disk(leading);
    let damage = files_named(&disk, "snap").pop().map(|path| {
        let at = (rng.random::<f64>() * disk.bytes(&path).expect("listed").len() as f64) as usize;
        world.note(&format!("a byte of {} of the running {} changes", path.display(), world.name(leading)));
        disk.flip(&path, at);
        (disk.bytes(&path), path, at)
    });
    let index = leader.status_now().applied;
    world.start(follower).await;
    let Some(raft) = world.raft(follower) else { return };
    let needs_snapshot = raft.status_now().last_log + 30 < leader.status_now().snapshot;
    await_that(world, "a follower does not catch up from a damaged snapshot", async || {
        (raft.status_now().applied < index).then(|| world.name(follower))
    })
    .await;
    match damage {
        // Undo corruption that was never detected, or the next restart would fail.
        Some((bytes, path, at)) if disk.bytes(&path) == bytes => disk.flip(&path, at),
        Some(_) if needs_snapshot => world.journal.mark(Mark::DamagedSnapshotReplaced),
        _ => {}
    }
}
