//! One destination: storing and verifying a backup, retention, and finding the last good backup.

use crate::{
    plan::{self, Stored},
    scratch::Scratch,
    storage::Storage,
};
use archive::ArchiveError;
use parking_lot::Mutex;
use runtime::WallClock;
use std::{collections::BTreeMap, path::Path};
use tokio::time::Instant;

pub(crate) struct Snapshot {
    pub(crate) archive: Scratch,
    pub(crate) index: u64,
    /// When the snapshot was requested, on the wall clock and on the monotonic clock.
    pub(crate) taken_ms: u64,
    pub(crate) taken: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct VerifiedBackup {
    pub(crate) taken_ms: u64,
    pub(crate) size: u64,
}

/// A destination's status, reported by metrics and health checks.
#[derive(Clone, Default)]
pub(crate) struct Status {
    pub(crate) last_good: Option<VerifiedBackup>,
    pub(crate) saved_total: u64,
    pub(crate) failed_total: u64,
    pub(crate) failing: Option<Failing>,
    /// The error from deleting expired backups after the last backup.
    pub(crate) retention_error: Option<String>,
}

/// The state of a destination whose latest backup attempts have failed.
#[derive(Clone)]
pub(crate) struct Failing {
    pub(crate) count: u32,
    pub(crate) error: String,
    pub(crate) retry_at: Instant,
}

/// The verification state of a stored backup.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Verdict {
    Intact,
    Corrupt,
    /// The upload succeeded, but the backup could not be read back.
    Unverified,
}

/// Verification states, keyed by backup ID and size.
type Verdicts = BTreeMap<(u64, u64), Verdict>;

pub(crate) struct Destination {
    pub(crate) label: String,
    pub(crate) status: Mutex<Status>,
    storage: Storage,
    /// The verification results of stored backups. The mutex also serializes access to the storage.
    verdicts: tokio::sync::Mutex<Verdicts>,
}

impl Destination {
    pub(crate) fn new(label: String, storage: Storage) -> Self {
        Self { label, status: Mutex::default(), storage, verdicts: tokio::sync::Mutex::default() }
    }

    /// Finds the newest intact backup. A backup written by another process is downloaded and verified once, in case that process died
    /// before verifying it.
    pub(crate) async fn scan(&self, scratch: &Path, clock: &dyn WallClock) -> Result<(), String> {
        let mut verdicts = self.verdicts.lock().await;
        let mut stored = self.storage.list().await?;
        stored.sort();
        forget_deleted(&mut verdicts, &stored);
        let mut last_good = None;
        for backup in stored.iter().rev() {
            let Some(taken_ms) = backup.taken_ms(clock.unix_ms()) else { continue };
            let key = (backup.id, backup.size);
            let verdict = match verdicts.get(&key) {
                None | Some(Verdict::Unverified) => self.verify(backup.id, scratch).await?,
                Some(known) => *known,
            };
            verdicts.insert(key, verdict);
            if verdict == Verdict::Intact {
                last_good = Some(VerifiedBackup { taken_ms, size: backup.size });
                break;
            }
        }
        self.status.lock().last_good = last_good;
        Ok(())
    }

    async fn verify(&self, id: u64, scratch: &Path) -> Result<Verdict, String> {
        match Scratch::download(scratch, self.storage.get(id).await?).await?.verify().await {
            Ok(_) => Ok(Verdict::Intact),
            Err(ArchiveError::Io(e)) => Err(e.to_string()),
            Err(error) => {
                tracing::error!(destination = self.label, id, %error, "a stored backup is corrupt");
                Ok(Verdict::Corrupt)
            }
        }
    }

    /// Stores the snapshot, reads it back, then deletes expired backups. `is_leader` is checked before each deletion.
    pub(crate) async fn save(
        &self,
        snapshot: &Snapshot,
        retain: usize,
        is_leader: &impl AsyncFn() -> bool,
    ) -> Result<(), String> {
        let mut verdicts = self.verdicts.lock().await;
        let Snapshot { archive, index, taken_ms, .. } = snapshot;
        // Store the backup even if listing fails. A listing error only prevents the deletion of expired backups.
        let stored = self.storage.list().await;
        if let Ok(stored) = &stored {
            forget_deleted(&mut verdicts, stored);
        }
        let id = plan::next_id(stored.as_deref().unwrap_or_default(), *taken_ms);
        self.storage.put(id, archive).await?;
        let read_back = async { archive.equals(self.storage.get(id).await?).await };
        match read_back.await {
            Ok(true) => verdicts.insert((id, archive.size), Verdict::Intact),
            Ok(false) => {
                if !self.storage.overwrites()
                    && let Err(error) = self.delete(id, is_leader).await
                {
                    tracing::error!(destination = self.label, id, error, "cannot delete a corrupt backup");
                }
                return Err("cannot verify the stored backup: it differs from what was written".to_owned());
            }
            Err(error) => {
                verdicts.insert((id, archive.size), Verdict::Unverified);
                return Err(format!("cannot verify the stored backup, which is kept: {error}"));
            }
        };
        tracing::info!(destination = self.label, id, index, bytes = archive.size, "Saved snapshot");
        {
            let mut status = self.status.lock();
            status.last_good = Some(VerifiedBackup { taken_ms: *taken_ms, size: archive.size });
            status.saved_total += 1;
            status.failing = None;
        }
        if retain == 0 || self.storage.overwrites() {
            return Ok(());
        }
        let prune = async {
            let suspect = |backup: &Stored| {
                verdicts.get(&(backup.id, backup.size)).is_some_and(|v| *v != Verdict::Intact)
            };
            let mut first_error = None;
            // Continue after a failed deletion, for example of a backup under a legal hold, so that the other expired backups are still
            // deleted.
            for id in plan::expired(&stored?, id, retain, suspect) {
                if !is_leader().await {
                    return Err(NOT_LEADER.to_owned());
                }
                first_error = first_error.or(self.storage.delete(id).await.err());
            }
            first_error.map_or(Ok(()), Err)
        };
        let error = prune.await.err();
        if let Some(error) = &error {
            tracing::error!(destination = self.label, error, "cannot delete old backups");
        }
        self.status.lock().retention_error = error;
        Ok(())
    }

    async fn delete(&self, id: u64, is_leader: &impl AsyncFn() -> bool) -> Result<(), String> {
        if is_leader().await { self.storage.delete(id).await } else { Err(NOT_LEADER.to_owned()) }
    }

    /// Discards the parts of an upload that failed or was cancelled.
    pub(crate) async fn abort(&self) {
        if let Err(error) = self.storage.abort().await {
            tracing::warn!(destination = self.label, error, "cannot abort an unfinished upload");
        }
    }
}

const NOT_LEADER: &str = "leadership is not confirmed";

fn forget_deleted(verdicts: &mut Verdicts, stored: &[Stored]) {
    let keys = stored.iter().map(|backup| (backup.id, backup.size));
    *verdicts = keys.filter_map(|key| Some((key, *verdicts.get(&key)?))).collect();
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::{StreamExt, stream};
    use runtime::SystemClock;
    use std::{fs, os::unix::fs::PermissionsExt};

    async fn snapshot(scratch: &Path, taken_ms: u64) -> Snapshot {
        let bytes = archive::write(Vec::new(), &archive::Meta::new(1, 1, 5, 0), 0, &b"state"[..]).unwrap();
        let archive = Scratch::download(scratch, stream::iter([Ok(bytes.into())]).boxed()).await.unwrap();
        Snapshot { archive, index: 1, taken_ms, taken: Instant::now() }
    }

    fn destination(directory: &Path) -> Destination {
        Destination::new(String::new(), Storage::Directory(directory.to_owned()))
    }

    fn name(taken_ms: u64) -> String {
        plan::name(plan::id_at(taken_ms))
    }

    fn names(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).unwrap();
        let mut names: Vec<_> = entries.map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    #[tokio::test]
    async fn only_the_leader_deletes_and_only_its_own_names() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, consul) = (dir.path(), "consul-1479360073448728784.snap");
        fs::write(dir.join(consul), "").unwrap();
        let destination = destination(dir);
        for ms in [1, 2, 3] {
            destination.save(&snapshot(dir, ms).await, 2, &async || false).await.unwrap();
        }
        assert_eq!(names(dir), [&name(1), &name(2), &name(3), consul]);
        assert_eq!(destination.status.lock().retention_error.as_deref(), Some(NOT_LEADER));

        destination.save(&snapshot(dir, 4).await, 2, &async || true).await.unwrap();
        assert_eq!(names(dir), [&name(3), &name(4), consul]);
        assert_eq!(destination.status.lock().retention_error, None);
        assert_eq!(fs::metadata(dir.join(name(4))).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[tokio::test]
    async fn after_a_restart_a_corrupt_backup_does_not_count() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        destination(dir).save(&snapshot(dir, 1).await, 2, &async || true).await.unwrap();
        let good = fs::read(dir.join(name(1))).unwrap();
        fs::write(dir.join(name(2)), &good[..good.len() - 9]).unwrap();

        let restarted = destination(dir);
        restarted.scan(dir, &SystemClock).await.unwrap();
        assert_eq!(
            restarted.status.lock().last_good,
            Some(VerifiedBackup { taken_ms: 1, size: good.len() as u64 })
        );
        restarted.save(&snapshot(dir, 3).await, 2, &async || true).await.unwrap();
        assert_eq!(names(dir), [name(1), name(2), name(3)]);
    }
}
