//! Crash tests for the log and snapshots: one run for each disk operation and each way of losing unsynced data.
//!
//! A random sequence of storage operations (the *script*) drives the log store and state machine as openraft would. After a power cut, the
//! disk must hold every acknowledged operation, and the interrupted one must be atomic. Reopening the storage is also interrupted at each
//! step. The script then continues, and the disk is checked again after a final power cut.

mod model;
mod script;

use crate::{
    Observer, Peer, RaftConfig, ServerId,
    log_store::LogStore,
    machine::{Machine, Published, SnapshotRule},
    newer::Newer,
    opened::{Opened, Ready},
    recovery,
    snapshot::{SnapshotDir, SnapshotFile},
    storage::{Driver, MemFiles, Names, Storage, Tail},
    type_config::{C, Runtime, SnapshotMeta},
};
use catalog::{ChangeSet, Store};
use model::{DiskState, Model};
use openraft::{RaftLogReader, StorageHelper, storage::RaftLogStorage, storage::RaftStateMachine};
use rand::{SeedableRng, rngs::SmallRng};
use runtime::{Shutdown, Tasks};
use script::{Action, Kind};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};
use types::format::FORMAT;

const DIR: &str = "/raft";
/// A small segment size, so that a script fills many segments.
const SEGMENT: u64 = 2048;
const FAR: u64 = 1 << 40;

struct NoopObserver;
impl Observer for NoopObserver {
    fn published(&self, _: Arc<Store>, _: &ChangeSet) {}
    fn replaced(&self, _: Arc<Store>) {}
}

fn peer(n: u64) -> Peer {
    Peer { name: format!("s{n}").into(), addr: ([127, 0, 0, n as u8], 8300).into() }
}

fn storage(files: &MemFiles) -> Storage {
    Storage { files: Arc::new(files.clone()), dir: DIR.into(), driver: Driver::Inline }
}

/// The storage components of one server between two power cuts.
struct Server {
    files: MemFiles,
    log: LogStore,
    machine: Machine,
    published: Arc<Published>,
    snapshots: SnapshotDir,
    /// A snapshot that was received and not yet installed.
    accepted: Option<(SnapshotMeta, SnapshotFile)>,
}

impl Server {
    /// Opens the storage as at startup, without starting openraft's tasks.
    async fn open(files: &MemFiles, cache_bytes: usize) -> Result<Self, String> {
        let mut config = RaftConfig::new(ServerId(1), peer(1), None);
        (config.segment_bytes, config.cache_bytes) = (SEGMENT, cache_bytes);
        let storage = storage(files);
        let tasks = Tasks::new(Shutdown::new());
        let opened = Opened::find(&config, &storage).map_err(|e| e.to_string())?;
        let ready = opened.start(&config, &storage, &tasks).await.map_err(|e| e.to_string())?;
        let Ready { mut log, snapshots, newest, .. } = ready;
        let rule = SnapshotRule { interval: Duration::ZERO, entries: 0 };
        let (mut machine, published) = {
            let newer = Arc::new(Newer::new(config.format));
            Machine::new(newest, log.clone(), snapshots.clone(), Arc::new(NoopObserver), rule, newer, true)
        };
        let mut helper = StorageHelper::<C, _, _>::new(&mut log, &mut machine).with_id(ServerId(1));
        helper.get_initial_state().await.map_err(|e| e.to_string())?;
        Ok(Self { files: files.clone(), log, machine, published, snapshots, accepted: None })
    }

    async fn disk_state(&mut self) -> Result<DiskState, String> {
        let state = self.log.get_log_state().await.map_err(|e| e.to_string())?;
        let entries = self.log.try_get_log_entries(..).await.map_err(|e| e.to_string())?;
        let first = state.last_purged_log_id.map_or(0, |id| id.index + 1);
        if let Some((expected, entry)) = (first..).zip(&entries).find(|(n, e)| e.log_id.index != *n) {
            return Err(format!("found entry {}, expected {expected}", entry.log_id.index));
        }
        let newest = self.snapshots.newest(FORMAT).map_err(|e| e.to_string())?;
        Ok(DiskState {
            vote: self.log.read_vote().await.map_err(|e| e.to_string())?,
            purged: state.last_purged_log_id,
            log: entries.into_iter().map(|e| (e.log_id.index, e)).collect(),
            snapshot: newest.map(|(meta, store, _)| (meta, model::bytes_of(&store))),
        })
    }
}

/// The effect of a power cut on unsynced data and directory entries.
#[derive(Clone, Copy, Debug)]
struct Loss {
    tail: Tail,
    names: Names,
}

const LOSSES: [Loss; 7] = [
    Loss { tail: Tail::Dropped, names: Names::Undone },
    Loss { tail: Tail::Dropped, names: Names::Kept },
    Loss { tail: Tail::Torn, names: Names::Undone },
    Loss { tail: Tail::Torn, names: Names::Kept },
    Loss { tail: Tail::Kept, names: Names::Undone },
    Loss { tail: Tail::Kept, names: Names::Kept },
    Loss { tail: Tail::Scattered, names: Names::Some },
];

struct Run {
    server: Server,
    model: Model,
    loss: Loss,
    /// Decides which unsynced data is lost. It is separate from the RNG that generates the test's operations.
    loss_rng: SmallRng,
    cache_bytes: usize,
    /// Completed operations by kind.
    done: BTreeMap<Kind, usize>,
}

impl Run {
    /// Simulates a power cut and restarts the server. The recovered state must equal `before` or `after`, and is the expected state from
    /// then on.
    async fn restart(&mut self, before: &Model, after: &Model) -> Result<(), String> {
        let image = self.server.files.crash_as(self.loss.tail, self.loss.names, &mut self.loss_rng);
        for cut in 0.. {
            let files = image.copy();
            files.die_after(cut);
            let opened = Server::open(&files, self.cache_bytes).await;
            if files.is_dead() {
                let again = files.crash_as(self.loss.tail, self.loss.names, &mut self.loss_rng);
                let mut server = Server::open(&again, self.cache_bytes).await.map_err(|e| {
                    format!("does not open when the opening before it lost power at its operation {cut}: {e}")
                })?;
                model::resolve(&server.disk_state().await?, before, after)?;
                continue;
            }
            files.die_after(FAR);
            self.server = opened.map_err(|e| format!("does not open: {e}"))?;
            break;
        }
        self.model = model::resolve(&self.server.disk_state().await?, before, after)?;
        // Also test recovery from quorum loss. One kind of data loss is enough, because recovery reads the same files as a normal start.
        if matches!(self.loss, Loss { tail: Tail::Torn, names: Names::Kept }) {
            self.recover(&image.copy()).await.map_err(|e| format!("recovery: {e}"))?;
        }
        self.catch_up().await
    }

    /// Checks that the files can be recovered as a single-server cluster and reopened.
    async fn recover(&self, files: &MemFiles) -> Result<(), String> {
        let alone = [crate::Server { id: ServerId(1), peer: peer(1), voter: true }];
        match (recovery::rewrite(ServerId(1), &storage(files), &alone), self.model.disk_state.last()) {
            (Err(recovery::RecoveryError::Empty), None) => Ok(()),
            (Ok(found), Some(last)) if found.last == last.index => {
                let mut server = Server::open(files, self.cache_bytes).await?;
                let (applied, members) = server.machine.applied_state().await.map_err(|e| e.to_string())?;
                let voters: Vec<_> = members.membership().voter_ids().collect();
                if voters != [ServerId(1)] || applied < self.model.disk_state.snapshot_id() {
                    return Err(format!("{voters:?} vote, applied {applied:?}"));
                }
                Ok(())
            }
            (Err(e), _) => Err(e.to_string()),
            (Ok(found), last) => Err(format!("{found:?}, the last entry is {last:?}")),
        }
    }

    /// Reapplies the committed entries, and compares the result with the model.
    async fn catch_up(&mut self) -> Result<(), String> {
        let (applied, _) = self.server.machine.applied_state().await.map_err(|e| e.to_string())?;
        self.model.check_state(applied.as_ref(), &self.server.published.store.load())?;
        let saved = self.server.log.read_committed().await.map_err(|e| e.to_string())?;
        if saved > self.model.committed {
            return Err(format!(
                "the saved commit {saved:?} is ahead of the actual {:?}",
                self.model.committed
            ));
        }
        if let Some(committed) = self.model.committed.filter(|id| applied.is_none_or(|a| a < *id)) {
            Action::Commit(committed).run(&mut self.server).await.map_err(|e| e.to_string())?;
        }
        let (applied, members) = self.server.machine.applied_state().await.map_err(|e| e.to_string())?;
        if applied != self.model.committed || members != self.model.members {
            return Err(format!(
                "applied {applied:?} with {members:?} instead of {:?}",
                self.model.committed
            ));
        }
        self.model.check_state(applied.as_ref(), &self.server.published.store.load())
    }

    /// Continues the test on a copy of the disk until all current log segments are purged. This checks that no state was stored only in
    /// those segments.
    async fn check_after_purge(&self) -> Result<(), String> {
        let files = self.server.files.copy();
        let server = Server::open(&files, self.cache_bytes).await?;
        let loss_rng = self.loss_rng.clone();
        let mut run = Self { server, model: self.model.clone(), loss_rng, done: BTreeMap::new(), ..*self };
        run.catch_up().await?;
        for action in script::append_and_purge_all(&run.model, &mut run.loss_rng.clone()) {
            let what = format!("{action:?}");
            run.act(action).await.map_err(|e| format!("{what} later: {e}"))?;
        }
        let model = run.model.clone();
        run.restart(&model, &model).await.map_err(|e| format!("later: {e}"))
    }

    /// Runs one action. Returns false if a power cut interrupted it.
    async fn act(&mut self, action: Action) -> Result<bool, String> {
        let after = action.next(&self.model);
        match action.run(&mut self.server).await {
            Ok(()) => {
                self.model = after;
                *self.done.entry(action.kind()).or_default() += 1;
                Ok(true)
            }
            Err(e) if self.server.files.is_dead() => {
                let before = self.model.clone();
                self.restart(&before, &after).await.map_err(|w| format!("{action:?} failed ({e}): {w}"))?;
                Ok(false)
            }
            Err(e) => Err(format!("{action:?}: {e}")),
        }
    }
}

/// Runs the operations generated from `seed`, with a power cut at disk operation `at`. Returns the number of completed operations of each
/// kind, and whether all of them finished before the cut.
async fn run(seed: u64, at: u64, loss: Loss) -> Result<(BTreeMap<Kind, usize>, bool), String> {
    let files = MemFiles::new();
    let cache_bytes = [0, 600, 1 << 20][seed as usize % 3];
    let server = Server::open(&files, cache_bytes).await?;
    files.die_after(at);
    let loss_rng = SmallRng::seed_from_u64(seed ^ at << 8);
    let mut run = Run { server, model: Model::default(), loss, loss_rng, cache_bytes, done: BTreeMap::new() };
    let mut rng = SmallRng::seed_from_u64(seed);
    let mut uninterrupted = true;
    for kind in script::PLAN {
        for action in script::actions(kind, &run.model, &mut rng) {
            if !run.act(action).await? {
                uninterrupted = false;
                run.check_after_purge().await?;
                break;
            }
        }
    }
    // The run also counts as interrupted if the power cut hit only background disk work, in which case none of the test's own operations
    // failed.
    uninterrupted &= !run.server.files.is_dead();
    let rolled = run.server.files.paths();
    let last = rolled.iter().filter(|p| p.extension().is_some_and(|e| e == "wal")).max();
    let model = run.model.clone();
    run.restart(&model, &model).await.map_err(|w| format!("at the end: {w}"))?;
    if uninterrupted && last.is_none_or(|p| p.as_path() < Path::new("/raft/log/0000000000000008.wal")) {
        return Err(format!("few segments were filled: {rolled:?}"));
    }
    Ok((run.done, uninterrupted))
}

fn every_point(seed: u64) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    for loss in LOSSES {
        let mut at = 0;
        loop {
            let result = runtime.block_on(Runtime::scope(seed, run(seed, at, loss)));
            let (done, uninterrupted) = result
                .unwrap_or_else(|e| panic!("seed {seed}, stopped at disk operation {at}, {loss:?}: {e}"));
            if uninterrupted {
                for kind in Kind::ALL {
                    assert!(done.contains_key(&kind), "seed {seed}: nothing of kind {kind:?} in {done:?}");
                }
                break;
            }
            at += 1;
        }
        assert!(at > 100, "seed {seed}: only {at} operations");
    }
}

#[test]
fn acknowledged_data_survives_any_power_cut_seed_1() {
    every_point(1);
}

#[test]
fn acknowledged_data_survives_any_power_cut_seed_2() {
    every_point(2);
}

#[test]
fn acknowledged_data_survives_any_power_cut_seed_3() {
    every_point(3);
}

#[test]
fn acknowledged_data_survives_any_power_cut_seed_4() {
    every_point(4);
}
