//! Loads and validates a server's Raft storage at startup, and starts the log store.

use crate::{
    RaftConfig, StartError,
    disk_loss_guard::DiskLossGuard,
    identity::Stored,
    left_out,
    log_store::{Index, LogStore, position},
    lost_log,
    snapshot::{SnapshotDir, SnapshotFile},
    storage::Storage,
    type_config::SnapshotMeta,
    wal::{self, EndMarker, Recovered, Segments, Wal},
};
use catalog::Store;
use parking_lot::RwLock;
use runtime::Tasks;
use std::sync::Arc;

/// The snapshots and log, loaded and validated.
pub(crate) struct Opened {
    snapshots: SnapshotDir,
    newest: Option<(SnapshotMeta, Store, SnapshotFile)>,
    segments: Arc<Segments>,
    found: Recovered,
    disk_guard: DiskLossGuard,
    identity: Option<Stored>,
}

/// The storage with which openraft starts.
pub(crate) struct Ready {
    pub(crate) log: LogStore,
    pub(crate) snapshots: SnapshotDir,
    pub(crate) newest: Option<(SnapshotMeta, Store, SnapshotFile)>,
    /// Whether this server never took part in a cluster.
    pub(crate) pristine: bool,
    /// Tracks whether this server still has all entries that it acknowledged.
    pub(crate) disk_guard: DiskLossGuard,
    pub(crate) identity: Option<Stored>,
}

impl Opened {
    /// Loads the snapshots, the log and the marker files from the Raft directory. Does blocking I/O.
    pub(crate) fn find(config: &RaftConfig, storage: &Storage) -> Result<Self, StartError> {
        let (files, dir) = (storage.files.clone(), &storage.dir);
        let io = |source| StartError::Io { path: dir.clone(), source };
        files.create_dir(dir).map_err(io)?;
        let snapshots = SnapshotDir::open(files.clone(), dir.join("snapshots")).map_err(io)?;
        let newest = snapshots.newest(config.format)?;
        let snapshot_index =
            newest.as_ref().map_or(0, |(meta, ..)| crate::type_config::index(meta.last_log_id.as_ref()));
        let end_marker = EndMarker::new(files.clone(), dir.clone());
        let segments = Segments::new(files, dir.join("log"), config.id, config.segment_bytes);
        let segments = Arc::new(segments.with_end_marker(end_marker.clone()));
        let check_format = |found: &Recovered| found.is_understood(config.format, snapshot_index, dir);
        let found = wal::recover(&segments, config.cache_bytes, check_format)?;
        snapshots.tidy().map_err(io)?;
        // Sync the directory, because after a process crash the last change to the marker or identity file may be only in the page cache.
        storage.files.sync_dir(dir).map_err(io)?;
        found.continues(snapshot_index, &dir.join("snapshots"))?;
        let pristine = newest.is_none() && found.is_empty();
        if !pristine && left_out::read(storage).map_err(io)?.is_some() {
            return Err(StartError::LeftOut { path: dir.clone() });
        }
        let lost =
            lost_log::missing(end_marker.read().map_err(io)?, segments.end().map_err(io)?, newest.is_some());
        if let Some(what) = lost.clone() {
            let last =
                found.entries.back().map_or(snapshot_index, |entry| entry.pos.index.max(snapshot_index));
            if lost_log::is_only_voter(config, &segments, &found, newest.as_ref().map(|(meta, ..)| meta))
                .map_err(io)?
            {
                return Err(StartError::LostLog { path: segments.dir().to_owned(), what, last });
            }
            tracing::error!(
                last_index = last,
                "the end of the Raft log is lost: {what}; this server does not vote until it has caught up"
            );
        }
        let disk_guard = DiskLossGuard::load(storage.files.clone(), dir.clone(), pristine || lost.is_some())
            .map_err(io)?;
        // Record where the log now ends only after `DiskLossGuard` has persisted any loss of entries.
        // Otherwise a crash could hide that loss.
        segments.mark_end();
        // A server without a log or snapshot belongs to no cluster, so discard any stored cluster identity.
        if pristine {
            Stored::remove(&*storage.files, dir).map_err(io)?;
            left_out::clear(storage).map_err(io)?;
        }
        let identity = Stored::load(&*storage.files, dir)?;
        Ok(Self { snapshots, newest, segments, found, disk_guard, identity })
    }

    /// Starts the log's writer.
    pub(crate) async fn start(
        self,
        config: &RaftConfig,
        storage: &Storage,
        tasks: &Tasks,
    ) -> Result<Ready, StartError> {
        let Self { snapshots, newest, segments, mut found, disk_guard, identity } = self;
        let path = segments.dir().to_owned();
        let io = |source| StartError::Io { path: path.clone(), source };
        let index = Arc::new(RwLock::new(Index::default()));
        let for_writer = index.clone();
        let placed = Box::new(move |places: &[_]| for_writer.write().placed(places));
        let wal = Wal::start(segments, &found, &storage.driver, placed, tasks).map_err(io)?;
        // Drop entries that conflict with the snapshot. They remain if the power failed right after a leader's snapshot was saved. These
        // entries were never committed, and openraft would refuse to start with them.
        if let Some(snapshot_end) =
            newest.as_ref().and_then(|(meta, ..)| meta.last_log_id.as_ref()).map(position)
            && found.contradicts(snapshot_end)
        {
            wal.truncate(snapshot_end.index);
            wal.flush().await.map_err(io)?;
            found.truncate(snapshot_end.index);
        }
        let found = Index::recovered(&mut found, config.cache_bytes).map_err(io)?;
        let pristine = found.is_pristine() && newest.is_none();
        *index.write() = found;
        Ok(Ready {
            log: LogStore::new(index, Arc::new(wal)),
            snapshots,
            newest,
            pristine,
            disk_guard,
            identity,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Peer, ServerId,
        storage::{Files, MemFiles, Names, Tail},
    };
    use rand::{SeedableRng, rngs::SmallRng};

    #[test]
    fn names_found_after_a_process_crash_survive_a_power_failure() {
        let files = MemFiles::new();
        let storage = Storage { files: Arc::new(files.clone()), ..Storage::memory() };
        let snapshots = SnapshotDir::open(storage.files.clone(), storage.dir.join("snapshots")).unwrap();
        let snapshot = snapshots.write(&SnapshotMeta::default(), Store::new()).unwrap().path;
        let temporary = snapshot.with_extension("tmp");
        files.rename(&snapshot, &temporary).unwrap();
        files.sync_dir(snapshot.parent().unwrap()).unwrap();
        // The process crashes before it syncs either directory.
        files.rename(&temporary, &snapshot).unwrap();
        let marker = storage.dir.join("incomplete");
        files.create(&marker).unwrap();

        let found = Opened::find(&RaftConfig::new(ServerId(1), Peer::default(), None), &storage).unwrap();
        assert!(found.newest.is_some() && !found.disk_guard.is_complete());
        let left = files.crash_as(Tail::Dropped, Names::Undone, &mut SmallRng::seed_from_u64(0));
        assert!(left.paths().contains(&marker) && left.paths().contains(&snapshot));
    }
}
