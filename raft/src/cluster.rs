//! This server's cluster identity, and reporting of identity mismatches.

use crate::{
    ServerId,
    identity::{Identity, Stored},
    storage::Storage,
};
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use tokio::{
    sync::{SetOnce, watch},
    time::Instant,
};
use types::member::ClusterId;

/// Minimum interval between log lines about cluster identity mismatches.
const LOG_INTERVAL: Duration = Duration::from_secs(30);
pub(crate) const REMEDY: &str = "to move a server to another cluster, stop it and empty its data directory";

/// This server's cluster identity, and a count of the requests refused because they came from another cluster.
pub(crate) struct Cluster {
    pub(crate) storage: Storage,
    /// The persisted identity. The lock is held from deciding on a change until it is on disk.
    pub(crate) stored: tokio::sync::Mutex<Option<Stored>>,
    pub(crate) agreed: Mutex<Option<Identity>>,
    pub(crate) id: watch::Sender<Option<ClusterId>>,
    /// Set if a quorum recovery excluded this server. Holds the `Identity::lineage` of the recovered cluster.
    pub(crate) superseded_by: SetOnce<u64>,
    pub(crate) refusals: AtomicU64,
    logged_at: Mutex<Option<Instant>>,
}

impl Cluster {
    pub(crate) fn new(storage: Storage, stored: Option<Stored>) -> Self {
        let agreed = stored.filter(|s| s.agreed).map(|s| s.identity);
        Self {
            storage,
            stored: tokio::sync::Mutex::new(stored),
            agreed: Mutex::new(agreed),
            id: watch::Sender::new(agreed.map(|identity| identity.cluster)),
            superseded_by: SetOnce::new(),
            refusals: AtomicU64::new(0),
            logged_at: Mutex::default(),
        }
    }

    pub(crate) fn agreed(&self) -> Option<Identity> {
        *self.agreed.lock()
    }

    /// Checks the cluster identity that another server reported. If it shows a later recovery from quorum loss, records that this server
    /// was left out.
    pub(crate) fn hear_of(&self, theirs: Identity) {
        if self.agreed().is_some_and(|ours| theirs.supersedes(ours)) {
            // Keep the first superseding lineage.
            let _ = self.superseded_by.set(theirs.lineage);
        }
    }

    /// Counts and logs a cluster identity mismatch with `server`. Returns the reason for the rejection.
    pub(crate) fn refused(&self, server: ServerId, theirs: Option<Identity>) -> String {
        if let Some(theirs) = theirs {
            self.hear_of(theirs);
        }
        self.refusals.fetch_add(1, Ordering::Relaxed);
        let name = |identity: Option<Identity>| identity.map_or("unknown".to_owned(), |i| i.to_string());
        let why = format!(
            "server {server} holds the Raft log of another cluster (its ID is {}, the local ID is {}); {REMEDY}",
            name(theirs),
            name(self.agreed())
        );
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::error!("{why}");
        }
        why
    }
}
