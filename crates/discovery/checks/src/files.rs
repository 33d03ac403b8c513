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

impl FileDefinitions {
    /// Registers the definitions in an empty registry, without running a check or touching the disk.
    ///
    /// # Errors
    /// The first definition that would stop an agent with this configuration from starting.
    pub fn validate(mut self, config: &LocalConfig) -> Result<(), LocalError> {
        let mut registry = Registry::new(config.settings());
        registry
            .assign_sidecar_ports(&mut self.services, &PersistedPorts::default(), &[])
            .map_err(|(name, e)| failed("service", format_args!("{name:?}"), &e))?;
        replace(&mut registry, &self, 0).map(drop)
    }
}

fn failed(what: &str, quoted: impl std::fmt::Display, e: &LocalError) -> LocalError {
    LocalError::Internal(Str::from(format!("Failed to register {what} {quoted}: {e}")))
}

/// Atomically replaces the file-defined registrations with `files`, keeping those made through the API. Retained checks keep their
/// state.
pub(crate) async fn reload(inner: &Arc<Inner>, files: FileDefinitions) -> Result<(), LocalError> {
    load(inner, files, &PersistedPorts::default(), &[]).await
}

/// Loads the file-defined registrations, then the persisted API registrations.
pub(crate) async fn start(inner: &Arc<Inner>, files: FileDefinitions) -> Result<(), LocalError> {
    let Some(persistence) = &inner.persistence else { return reload(inner, files).await };
    let store = &persistence.store;
    let services = store.services().await.map_err(unreadable)?;
    let port = |p: &PersistedService| (Key::new(&p.service.tenancy, &p.service.id), p.service.port);
    let restoring: Vec<_> = services.into_iter().map(|(_, p)| port(&p)).collect();
    load(inner, files, &store.ports().await.map_err(unreadable)?, &restoring).await?;
    restore(inner, persistence).await?;
    restore_reports(inner, persistence).await
}

fn unreadable(e: std::io::Error) -> LocalError {
    LocalError::Internal(Str::from(format!("failed to read persisted registrations: {e}")))
}

async fn load(
    inner: &Arc<Inner>,
    mut files: FileDefinitions,
    saved: &PersistedPorts,
    restoring: &[(Key, i64)],
) -> Result<(), LocalError> {
    let change = inner.register(|registry, now| {
        registry
            .assign_sidecar_ports(&mut files.services, saved, restoring)
            .map_err(|(name, e)| failed("service", format_args!("{name:?}"), &e))?;
        let mut next = registry.clone();
        let change = replace(&mut next, &files, now)?;
        *registry = next;
        Ok(change)
    })?;
    inner.persist_ports().await;
    // A file definition overrides an API registration with the same ID, so remove the persisted copy.
    inner.persist(&change).await;
    Ok(())
}

fn replace(next: &mut Registry, files: &FileDefinitions, now_ms: u64) -> Result<Change, LocalError> {
    let mut all = Change::default();
    for d in &files.services {
        let change = next
            .register_service(d, Source::File, false, &files.token, now_ms)
            .map_err(|e| failed("service", format_args!("{:?}", d.name), &e))?;
        all.merge(change);
    }
    for c in &files.checks {
        let change = next
            .register_check(c, Source::File, &files.token, now_ms)
            .map_err(|e| failed("check", format_args!("'{}'", c.name), &e))?;
        all.merge(change);
    }
    let services: BTreeSet<Key> = all.services.iter().cloned().collect();
    let checks: BTreeSet<Key> = all.checks.iter().cloned().collect();
    all.merge(next.retire_files(&services, &checks));
    Ok(all)
}

async fn restore(inner: &Arc<Inner>, persistence: &Persistence) -> Result<(), LocalError> {
    let store = &persistence.store;
    for (path, mut p) in store.services().await.map_err(unreadable)? {
        let Some(path) = move_to_partition(inner, path, &mut p.service.tenancy, &p.service.id).await else {
            continue;
        };
        let result = inner.change(|r| r.restore_service(p));
        finish_restore(inner, &path, result).await;
    }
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
