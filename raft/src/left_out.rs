//! Stops a server that was excluded when the cluster was recovered from quorum loss.
//!
//! Excluded servers could elect a leader among themselves, and would acknowledge writes that the recovered cluster never sees. A server
//! that learns of the recovery creates a marker file and exits. It refuses to restart while that file exists.

use crate::{shared::Shared, storage::Storage};
use std::{io, sync::Arc};

const PREFIX: &str = "left-out-";
pub(crate) const REMEDY: &str = "empty its data directory and start it again to rejoin; \
    if that recovery was a mistake, stop the recovered servers and recover these instead";

fn markers(storage: &Storage) -> io::Result<impl Iterator<Item = (String, u64)>> {
    let lineage = |name: &str| u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok();
    Ok(storage
        .files
        .list(&storage.dir)?
        .into_iter()
        .filter_map(move |name| lineage(&name).map(|n| (name, n))))
}

/// If the cluster was recovered from quorum loss without this server, returns the recovered cluster's `Identity::lineage`, as recorded in a
/// marker file. Does blocking I/O.
pub(crate) fn read(storage: &Storage) -> io::Result<Option<u64>> {
    Ok(markers(storage)?.map(|(_, lineage)| lineage).max())
}

/// Removes the marker files that keep a server excluded by a recovery from starting. Does blocking I/O.
pub(crate) fn clear(storage: &Storage) -> io::Result<()> {
    markers(storage)?.try_for_each(|(name, _)| {
        storage.files.remove(&storage.dir.join(name))?;
        storage.files.sync_dir(&storage.dir)
    })
}

/// Shuts the agent down if this server learns that the cluster was recovered from quorum loss without it.
pub(crate) async fn watch(shared: Arc<Shared>) {
    let lineage = tokio::select! {
        biased;
        lineage = shared.cluster.superseded_by.wait() => *lineage,
        () = shared.stop.wait() => return,
        () = shared.tasks.shutdown().wait() => return,
    };
    tracing::error!("a recovery of the datacenter left this server out, so it stops: {REMEDY}");
    // Stop first, so that no request is served while the marker file that blocks restarts is being synced.
    shared.stop.trigger();
    shared.tasks.shutdown().trigger();
    let _ = shared.raft.shutdown().await;
    let storage = shared.cluster.storage.clone();
    let record = move || {
        storage.files.create(&storage.dir.join(format!("{PREFIX}{lineage:x}")))?;
        storage.files.sync_dir(&storage.dir)
    };
    if let Err(error) = shared.on_disk(record).await {
        tracing::warn!(%error, "after a restart, this server runs until it learns of the recovery again");
    }
}
