//! Loads configured definitions and persisted registrations at startup and on reload.

use crate::{
    LocalConfig,
    inner::Inner,
    persistence::{Persistence, Severity},
    store::{File, remove},
};
use local::{
    Change, Key, LocalError, PersistedPorts, PersistedService, ProbeKind, Registry, Source, file_name,
};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use types::{
    SecretToken, Str, Tenancy,
    definition::{CheckDefinition, ServiceDefinition},
    record::status,
};

/// The services and checks of definition files, in file order.
#[derive(Clone, Default, PartialEq, Debug)]
pub struct FileDefinitions {
    /// Services, with their checks and sidecars inside.
    pub services: Vec<ServiceDefinition>,
    /// Top-level checks.
    pub checks: Vec<CheckDefinition>,
    /// The registration token for definitions that specify none.
    pub token: SecretToken,
}

/// Why the services and checks could not be loaded.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub struct LoadError {
    /// The position of the refused definition, counting services first. `None` if the data directory is at fault.
    pub position: Option<usize>,
    /// The reason.
    pub cause: LocalError,
}

impl From<LocalError> for LoadError {
    fn from(cause: LocalError) -> Self {
        Self { position: None, cause }
    }
}

impl FileDefinitions {
    /// Registers the definitions in an empty registry, without running a check or touching the disk.
    ///
    /// # Errors
    /// The first definition that would stop an agent with this configuration and an empty data directory from starting.
    pub fn validate(self, config: &LocalConfig) -> Result<(), LoadError> {
        self.replace(&mut Registry::new(config.settings()), Saved::default(), 0).map(drop)
    }

    fn refused(&self, position: usize, e: &LocalError) -> LoadError {
        let what = match self.services.get(position) {
            Some(service) => format!("service {:?}", service.name),
            None => format!("check '{}'", self.checks[position - self.services.len()].name),
        };
        let cause = LocalError::Internal(Str::from(format!("Failed to register {what}: {e}")));
        LoadError { position: Some(position), cause }
    }

    /// Replaces the file-defined registrations of `next`. The saved services are restored after those of the files, which override them,
    /// and before the files' checks, which may belong to them.
    fn replace(
        mut self,
        next: &mut Registry,
        saved: Saved,
        now_ms: u64,
    ) -> Result<(Change, Restored), LoadError> {
        let port = |p: &PersistedService| (Key::new(&p.service.tenancy, &p.service.id), p.service.port);
        let restoring: Vec<_> = saved.services.iter().map(|(_, p)| port(p)).collect();
        next.assign_sidecar_ports(&mut self.services, &saved.ports, &restoring)
            .map_err(|(position, e)| self.refused(position, &e))?;
        let mut all = Change::default();
        for (position, d) in self.services.iter().enumerate() {
            let change = next.register_service(d, Source::File, false, &self.token, now_ms);
            all.merge(change.map_err(|e| self.refused(position, &e))?);
        }
        let services: BTreeSet<Key> = all.services.iter().cloned().collect();
        let restored = saved.services.into_iter().map(|(path, p)| (path, next.restore_service(p))).collect();
        for (position, c) in (self.services.len()..).zip(&self.checks) {
            let change = next.register_check(c, Source::File, &self.token, now_ms);
            all.merge(change.map_err(|e| self.refused(position, &e))?);
        }
        let checks: BTreeSet<Key> = all.checks.iter().cloned().collect();
        all.merge(next.retire_files(&services, &checks));
        // On a reload, a service that has left the files was still registered above, and has now taken its checks with it.
        let is_orphan = |c: &&CheckDefinition| {
            !c.service_id.is_empty() && next.service(&Key::new(&c.tenancy, &c.service_id)).is_none()
        };
        for check in self.checks.iter().filter(is_orphan) {
            tracing::warn!(
                check = %check.name,
                service = %check.service_id,
                "removed a check whose service has left the files; delete it from them, or the next reload or start fails"
            );
        }
        Ok((all, restored))
    }
}

/// The parts of the data directory that the files' definitions depend on. A reload needs none, because the registry has them.
#[derive(Default)]
struct Saved {
    ports: PersistedPorts,
    services: Vec<(PathBuf, PersistedService)>,
}

/// The outcome of restoring each saved service, with its file.
type Restored = Vec<(PathBuf, Result<Option<Change>, LocalError>)>;

/// Atomically replaces the file-defined registrations with `files`, keeping those made through the API. Retained checks keep their
/// state.
pub(crate) async fn reload(inner: &Arc<Inner>, files: FileDefinitions) -> Result<(), LoadError> {
    load(inner, files, Saved::default()).await
}

/// Loads the file-defined registrations and the persisted API registrations.
pub(crate) async fn start(inner: &Arc<Inner>, files: FileDefinitions) -> Result<(), LoadError> {
    let Some(persistence) = &inner.persistence else { return reload(inner, files).await };
    let store = &persistence.store;
    let mut saved = Saved { ports: store.ports().await.map_err(unreadable)?, services: Vec::new() };
    for (path, mut p) in store.services().await.map_err(unreadable)? {
        if let Some(path) = move_to_partition(inner, path, &mut p.service.tenancy, &p.service.id).await {
            saved.services.push((path, p));
        }
    }
    load(inner, files, saved).await?;
    restore_checks(inner, persistence).await?;
    Ok(restore_reports(inner, persistence).await?)
}

fn unreadable(e: std::io::Error) -> LocalError {
    LocalError::Internal(Str::from(format!("failed to read persisted registrations: {e}")))
}

async fn load(inner: &Arc<Inner>, files: FileDefinitions, saved: Saved) -> Result<(), LoadError> {
    let mut restored = Restored::new();
    let change = inner.register(|registry, now| {
        let mut next = registry.clone();
        let change;
        (change, restored) = files.replace(&mut next, saved, now)?;
        *registry = next;
        Ok::<_, LoadError>(change)
    })?;
    for (path, result) in restored {
        finish_restore(inner, &path, result).await;
    }
    inner.persist_ports().await;
    // A file definition overrides an API registration with the same ID, so remove the persisted copy.
    inner.persist(&change).await;
    Ok(())
}

async fn restore_checks(inner: &Arc<Inner>, persistence: &Persistence) -> Result<(), LocalError> {
    let store = &persistence.store;
    for (path, mut p) in store.checks().await.map_err(unreadable)? {
        let Some(path) = move_to_partition(inner, path, &mut p.check.tenancy, &p.check.check_id).await else {
            continue;
        };
        let now = inner.now_ms();
        let result = inner.change(|r| r.restore_check(p, now));
        finish_restore(inner, &path, result).await;
    }
    Ok(())
}

/// Restores each TTL check's last saved status. A check never starts healthier than it was saved, whatever its configured initial status.
async fn restore_reports(inner: &Arc<Inner>, persistence: &Persistence) -> Result<(), LocalError> {
    let (unix_ms, now) = (inner.ports.clock.unix_ms(), inner.now_ms());
    let (states, mut lost) = persistence.store.states().await.map_err(unreadable)?;
    for (path, mut state) in states {
        let Key { tenancy, id } = &mut state.key;
        let Some(path) = move_to_partition(inner, path, tenancy, id).await else { continue };
        if inner.change(|r| r.restore_state(&state, unix_ms, now)) {
            inner.runners.shorten_ttl(&state.key, Duration::from_millis(state.expires_ms - unix_ms));
            continue;
        }
        let initial = inner.registry.lock().check(&state.key).map(|check| Severity::of(&check.row.status));
        if initial.is_some_and(|initial| initial < Severity::of(&state.status)) {
            lost.insert(path);
        } else {
            discard(&path).await;
        }
    }
    inner.change(|registry| {
        let is_ttl = |d: &CheckDefinition| ProbeKind::of(d) == Some(ProbeKind::Ttl);
        let checks = registry.checks().filter(|(_, check)| check.definition.as_deref().is_some_and(is_ttl));
        let checks: Vec<_> = checks.map(|(key, check)| (key.clone(), check.row.status.clone())).collect();
        for (key, mut restored) in checks {
            if lost.contains(&persistence.store.path(&File::State(key.clone()))) {
                registry.update_check(&key, status::CRITICAL, "", now, 0.0);
                restored = Str::new_static(status::CRITICAL);
            }
            persistence.restored(key, &restored);
        }
    });
    Ok(())
}

/// Moves a persisted registration into the agent's current partition, and renames its file to match. Returns `None` if the ID is
/// already in use there.
async fn move_to_partition(
    inner: &Arc<Inner>,
    path: PathBuf,
    tenancy: &mut Tenancy,
    id: &str,
) -> Option<PathBuf> {
    *tenancy = inner.registry.lock().settings().node.tenancy.named("", tenancy.namespace());
    let new_path = path.with_file_name(file_name(&Key::new(tenancy, id)));
    if new_path == path {
        return Some(path);
    }
    if tokio::fs::try_exists(&new_path).await.unwrap_or(true) {
        tracing::warn!(path = %path.display(), id, "a registration from another partition is not restored: its id is in use here");
        return None;
    }
    match tokio::fs::rename(&path, &new_path).await {
        Ok(()) => Some(new_path),
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot rename a registration");
            Some(path)
        }
    }
}

async fn finish_restore(inner: &Arc<Inner>, path: &Path, result: Result<Option<Change>, LocalError>) {
    match result {
        Ok(Some(change)) => inner.apply_runners(&inner.registry.lock(), &change),
        Ok(None) => discard(path).await,
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "failed to restore a persisted registration");
        }
    }
}

async fn discard(path: &Path) {
    if let Err(error) = remove(path).await {
        tracing::warn!(path = %path.display(), %error, "cannot remove an obsolete registration");
    }
}
