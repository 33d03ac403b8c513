//! The loops of a pool. Each ends with the shutdown signal.

use crate::{
    driver::{Driver, Occasion, SyncError},
    files::{Former, Snapshot},
};
use runtime::Datagram;
use std::{
    collections::BTreeSet,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{mpsc, watch};
use types::member::{ClusterId, MemberStatus};

/// Changes are gathered this long before the members are written down.
const SNAPSHOT_AFTER: Duration = Duration::from_secs(1);
/// A file with many members finds the pool again even when it is stale, and costs more to write. The wait is at least this for each.
const SNAPSHOT_AFTER_EACH: Duration = Duration::from_millis(50);
const SNAPSHOT_AFTER_MAX: Duration = Duration::from_secs(60);

/// Sends the packets that had to wait for the socket.
pub(crate) async fn send(
    driver: Arc<Driver>,
    socket: Arc<dyn Datagram>,
    mut packets: mpsc::Receiver<(SocketAddr, Vec<u8>)>,
) {
    loop {
        // Dropping the receive loses nothing: what is queued is not worth sending once we shut down.
        let packet = tokio::select! {
            biased;
            () = driver.shutdown().wait() => return,
            packet = packets.recv() => packet,
        };
        let Some((to, bytes)) = packet else { return };
        if let Err(error) = socket.send_to(&bytes, to).await {
            tracing::debug!(%to, %error, "sending failed");
        }
    }
}

/// Time.
pub(crate) async fn tick(driver: Arc<Driver>) {
    loop {
        let deadline = driver.next_deadline();
        let due = async {
            match deadline {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        // A dropped sleep is made anew from the deadline; a dropped notification keeps its permit.
        tokio::select! {
            biased;
            () = driver.shutdown().wait() => return,
            () = due => driver.with_core(|core, now| core.handle_timers(now)),
            () = driver.timers.notified() => {}
        }
    }
}

/// The members, written down for the next run. `written` is what the file should hold; after a failed write, it is retried.
pub(crate) async fn persist(
    driver: Arc<Driver>,
    path: PathBuf,
    mut written: Snapshot,
    first_write: io::Result<()>,
) {
    let mut is_failing = note_write(&path, false, first_write);
    let mut changes = driver.changes();
    loop {
        let ending = tokio::select! {
            biased;
            () = driver.shutdown().wait() => true,
            changed = changes.changed() => changed.is_err(),
            () = tokio::time::sleep(disk::RETRY_INTERVAL), if is_failing => false,
        };
        if !ending {
            let wait = SNAPSHOT_AFTER_EACH * written.members.len() as u32;
            tokio::select! {
                biased;
                () = driver.shutdown().wait() => {}
                () = tokio::time::sleep(wait.clamp(SNAPSHOT_AFTER, SNAPSHOT_AFTER_MAX)) => {}
            }
            changes.mark_unchanged();
        }
        let mut snapshot = driver.snapshot();
        if snapshot.members.is_empty() && !snapshot.left {
            // Whoever found nobody yet must not forget whom to look for, except those who have left.
            let members = driver.members();
            let left: BTreeSet<_> =
                members.iter().filter(|m| m.status == MemberStatus::Left).map(|m| &m.name).collect();
            snapshot
                .members
                .extend(written.members.iter().filter(|former| !left.contains(&former.name)).cloned());
        }
        if is_failing || snapshot != written {
            written = snapshot.clone();
            is_failing = note_write(&path, is_failing, driver.save_snapshot(&path, snapshot).await);
        }
        if ending {
            return;
        }
    }
}

/// Logs the first failure to write the members and the recovery. Returns whether this write failed.
pub(crate) fn note_write(path: &Path, was_failing: bool, result: io::Result<()>) -> bool {
    match &result {
        Err(error) if !was_failing => {
            tracing::warn!(path = %path.display(), %error, "cannot save the gossip members");
        }
        Ok(()) if was_failing => {
            tracing::info!(path = %path.display(), "saved the gossip members after earlier failures");
        }
        _ => {}
    }
    result.is_err()
}

/// Saves keys that are in use although their file could not be written.
pub(crate) async fn save_keys(driver: Arc<Driver>, path: PathBuf) {
    let saving = async {
        loop {
            driver.keys_unsaved.notified().await;
            if let Err(error) = driver.save_keys().await {
                disk::retry(&path, &error, || driver.save_keys()).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = driver.shutdown().wait() => {}
        () = saving => {}
    }
}

/// Tells the core when this server's cluster has agreed on its ID.
pub(crate) async fn await_cluster(driver: Arc<Driver>, mut cluster: watch::Receiver<Option<ClusterId>>) {
    let agreed = async { cluster.wait_for(Option::is_some).await.ok().and_then(|id| *id) };
    tokio::select! {
        biased;
        () = driver.shutdown().wait() => {}
        Some(id) = agreed => driver.with_core(|core, now| core.set_cluster(now, id)),
    }
}

/// Finds the pool again that an earlier run was in.
pub(crate) async fn rejoin(driver: Arc<Driver>, former: Vec<Former>) {
    let cluster = driver.pool().as_str();
    tracing::info!(cluster, members = former.len(), "rejoining former members");
    let mut wait = Duration::from_millis(500);
    loop {
        for Former { name, addr: to } in &former {
            if driver.shutdown().is_triggered() || driver.has_company() {
                return;
            }
            match driver.sync(*to, Occasion::Rejoin, Some(name)).await {
                Ok(_) if driver.has_company() => {
                    tracing::info!(cluster, %to, "rejoined");
                    return;
                }
                Ok(_) => {}
                Err(SyncError::OtherCluster(refusal)) => driver.refused(&refusal),
                Err(error) => tracing::debug!(cluster, %to, %error, "former member cannot be reached"),
            }
        }
        tokio::select! {
            biased;
            () = driver.shutdown().wait() => return,
            () = tokio::time::sleep(wait) => {}
        }
        wait = (wait * 2).min(driver.config.timing.reconnect_interval);
    }
}
