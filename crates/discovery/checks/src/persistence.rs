//! Keeps the data directory in sync with the registry, on a disk that may be full, read-only or hung.
//!
//! A client's write is saved before it takes effect. Any other change marks its files as dirty, and their writes are retried until
//! they succeed.

use crate::{
    inner::Inner,
    store::{File, Store},
};
use disk::{Queue, Waiter};
use local::{Change, Key, LocalError, PersistedCheckState, Registry};
use parking_lot::Mutex;
use std::{collections::BTreeMap, io, sync::Arc};
use tokio::sync::Notify;
use types::{Str, record::status};

/// Check statuses, ordered from healthiest to least healthy.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Severity {
    #[default]
    Passing,
    Warning,
    Critical,
}

impl Severity {
    pub(crate) fn of(status: &str) -> Self {
        match status {
            status::PASSING => Self::Passing,
            status::WARNING => Self::Warning,
            _ => Self::Critical,
        }
    }
}

#[derive(Default)]
struct TtlState {
    /// The check's last report since the agent started.
    report: Option<PersistedCheckState>,
    /// The healthiest status that may still be saved on disk, and that the check could therefore have after a restart.
    on_disk: Severity,
}

#[derive(Default)]
struct Ledger {
    /// Files that may be out of date on disk, each with the sequence number of its last change. The map is bounded by the number of
    /// registrations plus the number of files on disk.
    dirty: BTreeMap<File, u64>,
    changes: u64,
    ttl: BTreeMap<Key, TtlState>,
    is_failing: bool,
}

pub(crate) struct Persistence {
    pub(crate) store: Store,
    queue: Queue,
    ledger: Mutex<Ledger>,
    dirtied: Notify,
}

fn files_of(change: &Change) -> impl Iterator<Item = File> {
    let services = change.services.iter().chain(&change.removed_services).cloned().map(File::Service);
    let checks = change.checks.iter().chain(&change.removed_checks).cloned().map(File::Check);
    services.chain(checks).chain(change.removed_checks.iter().cloned().map(File::State))
}

impl Persistence {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, queue: Queue::default(), ledger: Mutex::default(), dirtied: Notify::new() }
    }

    /// Applies `write` to the registry only after its result is saved to disk. The result comes from a dry run on the partial copy that
    /// `excerpt` makes, which must include every row that `write` can modify.
    pub(crate) async fn write_ahead(
        &self,
        inner: &Arc<Inner>,
        excerpt: impl FnOnce(&Registry) -> Registry,
        write: impl Fn(&mut Registry, u64) -> Result<Change, LocalError>,
    ) -> Result<(), LocalError> {
        let failed = |error: io::Error| {
            self.note_failure(&error);
            LocalError::Internal(Str::from(format!(
                "failed to persist the registration, nothing was changed: {error}"
            )))
        };
        let turn = self.queue.turn().await.map_err(failed)?;
        let mut preview = excerpt(&inner.registry.lock());
        let change = write(&mut preview, inner.now_ms())?;
        let planned: BTreeMap<File, Option<Vec<u8>>> = files_of(&change)
            .map(|file| file.content(&preview).map(|content| (file, content)))
            .collect::<io::Result<_>>()
            .map_err(failed)?;
        // Mark the files dirty first, so that they are rewritten from the unchanged registry if the write fails or is cancelled.
        self.mark(planned.keys().filter(|file| !matches!(file, File::State(_))).cloned());
        let transaction = self.store.transaction(planned.clone());
        turn.run(|waiter| transaction.commit(waiter)).await.map_err(failed)?;

        let change = inner.register(write)?;
        self.changed(&change);
        // Mark a file clean only if its saved content is still current, because a reload may have changed the registry meanwhile.
        let registry = inner.registry.lock();
        let mut ledger = self.ledger.lock();
        for (file, saved) in &planned {
            if file.content(&registry).is_ok_and(|content| content == *saved) {
                ledger.dirty.remove(file);
            }
        }
        Ok(())
    }

    /// Marks the files of an applied change as dirty, and returns them.
    pub(crate) fn changed(&self, change: &Change) -> Vec<File> {
        for key in &change.removed_checks {
            self.ledger.lock().ttl.remove(key);
        }
        let files: Vec<File> = files_of(change).collect();
        self.mark(files.iter().cloned());
        files
    }

    pub(crate) fn mark(&self, files: impl IntoIterator<Item = File>) {
        let mut ledger = self.ledger.lock();
        ledger.changes += 1;
        let number = ledger.changes;
        ledger.dirty.extend(files.into_iter().map(|file| (file, number)));
        self.dirtied.notify_one();
    }

    /// Records the status with which a TTL check was restored.
    pub(crate) fn restored(&self, key: Key, status: &str) {
        self.ledger.lock().ttl.insert(key, TtlState { report: None, on_disk: Severity::of(status) });
    }

    /// Records a TTL check's report. The caller holds the registry lock, so reports are recorded in the order they were applied.
    pub(crate) fn reported(&self, report: PersistedCheckState) {
        let key = report.key.clone();
        self.ledger.lock().ttl.entry(key.clone()).or_default().report = Some(report);
        self.mark([File::State(key)]);
    }

    /// Saves the last report of a check.
    ///
    /// # Errors
    /// Saving failed, and a restart could restore a healthier status than `status`.
    pub(crate) async fn save_report(&self, inner: &Inner, key: &Key, status: &str) -> io::Result<()> {
        self.flush_file(inner, &File::State(key.clone())).await.or_else(|error| {
            let on_disk = self.ledger.lock().ttl.get(key).map(|state| state.on_disk);
            if on_disk.is_some_and(|on_disk| on_disk < Severity::of(status)) { Err(error) } else { Ok(()) }
        })
    }

    /// Writes the dirty files among `files`. [`Self::run`] retries failures.
    pub(crate) async fn flush(&self, inner: &Inner, files: Vec<File>) {
        for file in files {
            if self.flush_file(inner, &file).await.is_err_and(|e| e.kind() == io::ErrorKind::TimedOut) {
                return;
            }
        }
    }

    /// Writes dirty files until shutdown.
    pub(crate) async fn run(&self, inner: &Inner) {
        let shutdown = inner.ports.tasks.shutdown();
        while !shutdown.is_triggered() {
            let due = async {
                self.dirtied.notified().await;
                tokio::time::sleep(disk::RETRY_INTERVAL).await;
            };
            shutdown.race(due).await;
            let dirty = self.ledger.lock().dirty.keys().cloned().collect();
            self.flush(inner, dirty).await;
            let mut ledger = self.ledger.lock();
            if !ledger.dirty.is_empty() {
                self.dirtied.notify_one();
            } else if std::mem::take(&mut ledger.is_failing) {
                tracing::info!("the saved services and checks are up to date again");
            }
        }
    }

    async fn flush_file(&self, inner: &Inner, file: &File) -> io::Result<()> {
        self.write_file(inner, file).await.inspect_err(|error| self.note_failure(error))
    }

    async fn write_file(&self, inner: &Inner, file: &File) -> io::Result<()> {
        let turn = self.queue.turn().await?;
        let Some(number) = self.ledger.lock().dirty.get(file).copied() else { return Ok(()) };
        let mut content = file.content(&inner.registry.lock())?;
        // For a TTL report: the check's key, its new status, and whether that status is worse than the one on disk.
        let mut report = None;
        if let File::State(key) = file
            && let Some(TtlState { report: Some(last), on_disk }) = self.ledger.lock().ttl.get_mut(key)
        {
            content = Some(last.to_bytes().map_err(io::Error::other)?);
            let severity = Severity::of(&last.status);
            report = Some((key, severity, *on_disk < severity));
            *on_disk = severity.min(*on_disk);
        }
        let is_worse = report.is_some_and(|(.., is_worse)| is_worse);
        let transaction = self.store.transaction([(file.clone(), content)]).durable(is_worse);
        // Do not roll the file back if the write times out, because the registry already contains this change.
        let written = turn.run(|_| transaction.commit(&Waiter::default())).await;
        let mut saved = report.map(|(key, severity, _)| (key, severity));
        match &written {
            Ok(()) => {}
            Err(error) if is_worse && error.kind() != io::ErrorKind::TimedOut => {
                let (store, file) = (self.store.clone(), file.clone());
                turn.run(move |_| store.invalidate(&file)).await?;
                saved = saved.map(|(key, _)| (key, Severity::Critical));
            }
            Err(_) => return written,
        }
        let mut ledger = self.ledger.lock();
        if let Some((key, severity)) = saved
            && let Some(state) = ledger.ttl.get_mut(key)
        {
            state.on_disk = severity;
        }
        if written.is_ok() && ledger.dirty.get(file) == Some(&number) {
            ledger.dirty.remove(file);
        }
        written
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.ledger.lock().is_failing
    }

    fn note_failure(&self, error: &io::Error) {
        if !std::mem::replace(&mut self.ledger.lock().is_failing, true) {
            tracing::error!(%error, "cannot save services and checks in the data directory");
        }
    }
}
