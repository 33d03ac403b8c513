//! The background tasks of a gossip pool. Each runs until shutdown.

use crate::{
    driver::{Driver, Occasion, SyncError},
    files::{Former, Snapshot},
};
use poll::Backoff;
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

/// Minimum debounce delay before the member snapshot is written.
const SNAPSHOT_AFTER: Duration = Duration::from_secs(1);
/// Extra delay, per pool member, before the member list is saved. Writing a long list is costly, and a stale list is good enough for
/// rejoining.
const SNAPSHOT_AFTER_EACH: Duration = Duration::from_millis(50);
const SNAPSHOT_AFTER_MAX: Duration = Duration::from_secs(60);

/// Sends the packets that were queued because the UDP socket was not writable.
pub(crate) async fn send(
    driver: Arc<Driver>,
    socket: Arc<dyn Datagram>,
    mut packets: mpsc::Receiver<(SocketAddr, Vec<u8>)>,
) {
    // Queued packets are discarded on shutdown.
    while let Some(Some((to, bytes))) = driver.shutdown().race(packets.recv()).await {
        if let Err(error) = socket.send_to(&bytes, to).await {
            tracing::debug!(%to, %error, "sending failed");
        }
    }
}

/// Drives the core's timers.
pub(crate) async fn tick(driver: Arc<Driver>) {
    loop {
        let deadline = driver.next_deadline();
        let due = async {
            match deadline {
                Some(at) => tokio::time::sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        // This `select!` loses no wakeup: the sleep is recreated from the deadline, and `Notify` stores a notification that it missed.
        tokio::select! {
            biased;
            () = driver.shutdown().wait() => return,
            () = due => driver.with_core(|core, now| core.handle_timers(now)),
            () = driver.timers.notified() => {}
        }
    }
}

/// Writes the member snapshot whenever it changes, and retries failed writes. `written` is the snapshot last passed to the disk.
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
            driver.shutdown().sleep(wait.clamp(SNAPSHOT_AFTER, SNAPSHOT_AFTER_MAX)).await;
            changes.mark_unchanged();
        }
        let mut snapshot = driver.snapshot();
        if snapshot.members.is_empty() && !snapshot.left {
            // No live peer is known yet. Keep the previously saved members for rejoining, except those that have left.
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

/// Logs when writes of the member snapshot start failing, and when they recover. Returns whether this write failed.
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

/// Retries saving the keys in use to the keyring file, whenever a write of that file has failed.
pub(crate) async fn save_keys(driver: Arc<Driver>, path: PathBuf) {
    let saving = async {
        loop {
            driver.keys_unsaved.notified().await;
            if let Err(error) = driver.save_keys().await {
                disk::retry(&path, &error, || driver.save_keys()).await;
            }
        }
    };
    driver.shutdown().race(saving).await;
}

/// Passes the cluster ID to the gossip state machine once this server's cluster has agreed on it.
pub(crate) async fn await_cluster(driver: Arc<Driver>, mut cluster: watch::Receiver<Option<ClusterId>>) {
    let agreed = async { cluster.wait_for(Option::is_some).await.ok().and_then(|id| *id) };
    if let Some(Some(id)) = driver.shutdown().race(agreed).await {
        driver.with_core(|core, now| core.set_cluster(now, id));
    }
}

/// Rejoins the pool through the members saved by the previous run.
pub(crate) async fn rejoin(driver: Arc<Driver>, former: Vec<Former>) {
    let cluster = driver.pool().as_str();
    tracing::info!(cluster, members = former.len(), "rejoining former members");
    let mut backoff = Backoff::new(Duration::from_millis(500), driver.config.timing.reconnect_interval);
    loop {
        for Former { name, addr: to } in &former {
            if driver.shutdown().is_triggered() || driver.has_live_peers() {
                return;
            }
            match driver.sync(*to, Occasion::Rejoin, Some(name)).await {
                Ok(_) if driver.has_live_peers() => {
                    tracing::info!(cluster, %to, "rejoined");
                    return;
                }
                Ok(_) => {}
                Err(SyncError::OtherCluster(refusal)) => driver.refused(&refusal),
                Err(error) => tracing::debug!(cluster, %to, %error, "former member cannot be reached"),
            }
        }
        if !driver.shutdown().sleep(backoff.advance()).await {
            return;
        }
    }
}
