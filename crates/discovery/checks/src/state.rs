//! The handle.

use crate::{FileDefinitions, LoadError, LocalConfig, Ports, files, inner::Inner, store::Store, sync};
use local::{
    AggregatedHealth, Change, Key, LocalError, PersistedCheckState, ProbeKind, Registry, Source,
    content_hash, truncate_ttl_output,
};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;
use types::{
    SecretToken, Str, Tenancy,
    definition::{CheckDefinition, ServiceDefinition},
    record::{ExposePath, HealthCheck, NODE_MAINTENANCE, NodeService},
    validate,
};

/// Handle of the local state; clones share it.
#[derive(Clone)]
pub struct LocalState {
    inner: Arc<Inner>,
}

impl LocalState {
    /// Loads definitions of files, then what is persisted, and starts checks and anti-entropy.
    ///
    /// # Errors
    /// A definition is refused (text: `Failed to register service "x": …`, `Failed to register check 'x': …`), or the data
    /// directory cannot be used.
    pub async fn start(config: LocalConfig, files: FileDefinitions, ports: Ports) -> Result<Self, LoadError> {
        let store = match &config.data_dir {
            Some(dir) => Some(Store::open(dir.clone()).await.map_err(|e| {
                LocalError::Internal(Str::from(format!("failed to open the data directory: {e}")))
            })?),
            None => None,
        };
        let tasks = ports.tasks.clone();
        let inner = Arc::new(Inner::new(config, ports, store));
        files::start(&inner, files).await?;
        tasks.spawn_critical("anti-entropy", sync::run(Arc::clone(&inner)));
        tasks.spawn_cancellable("removal of critical services", crate::reap::run(Arc::clone(&inner)));
        let saved = Arc::clone(&inner);
        tasks.spawn("saving of registrations", async move {
            if let Some(persistence) = &saved.persistence {
                persistence.run(&saved).await;
            }
        });
        Ok(Self { inner })
    }

    /// What keeps the catalog or the data directory from matching this state.
    pub fn problems(&self) -> crate::Problems {
        let is_unsaved =
            self.inner.persistence.as_ref().is_some_and(crate::persistence::Persistence::is_failing);
        self.inner.problems.lock().shown(is_unsaved)
    }

    /// Saves and applies a write of `service` or `check`, and tries to sync it before answering.
    async fn settle(
        &self,
        service: Option<&Key>,
        check: Option<&Key>,
        write: impl Fn(&mut Registry, u64) -> Result<Change, LocalError>,
    ) -> Result<(), LocalError> {
        self.inner.write(service, check, write).await?;
        self.inner.signal.round().await;
        Ok(())
    }

    /// Registers or replaces a service with its checks and sidecar, and tries to sync before it answers.
    ///
    /// # Errors
    /// The definition is refused or cannot be persisted; nothing was changed.
    pub async fn register_service(
        &self,
        definition: ServiceDefinition,
        source: Source,
        replace_existing_checks: bool,
        token: SecretToken,
    ) -> Result<(), LocalError> {
        let id = if definition.id.is_empty() { &definition.name } else { &definition.id };
        self.settle(Some(&Key::new(&definition.tenancy, id)), None, |r, now| {
            r.register_service(&definition, source, replace_existing_checks, &token, now)
        })
        .await
    }

    /// Removes a service, its checks and its sidecar.
    ///
    /// # Errors
    /// [`LocalError::NotFound`].
    pub async fn deregister_service(&self, key: impl Into<Key>) -> Result<(), LocalError> {
        let key = key.into();
        self.settle(Some(&key), None, |r, _| r.deregister_service(&key)).await
    }

    /// Registers or replaces one check of the node, or of the service that it names.
    ///
    /// # Errors
    /// The definition is refused or cannot be persisted; nothing was changed.
    pub async fn register_check(
        &self,
        definition: CheckDefinition,
        source: Source,
        token: SecretToken,
    ) -> Result<(), LocalError> {
        let id = if definition.id.is_empty() { &definition.name } else { &definition.id };
        let service = Key::new(&definition.tenancy, &definition.service_id);
        self.settle(Some(&service), Some(&Key::new(&definition.tenancy, id)), |r, now| {
            r.register_check(&definition, source, &token, now)
        })
        .await
    }

    /// Removes a check.
    ///
    /// # Errors
    /// [`LocalError::NotFound`].
    pub async fn deregister_check(&self, key: impl Into<Key>) -> Result<(), LocalError> {
        let key = key.into();
        self.settle(None, Some(&key), |r, _| r.deregister_check(&key)).await
    }

    /// Result of a TTL check, sent by the application. `status` is one of the three words.
    ///
    /// # Errors
    /// [`LocalError::NotFound`]; [`LocalError::Internal`] when it is no TTL check, or a restart could undo the report; [`LocalError::BadRequest`] for another word.
    pub async fn update_ttl(
        &self,
        key: impl Into<Key>,
        status: &str,
        output: &str,
    ) -> Result<(), LocalError> {
        let key = key.into();
        validate::update_status(status).map_err(|e| LocalError::BadRequest(Str::from(e.to_string())))?;
        let (ttl, limit) = {
            let registry = self.inner.registry.lock();
            let entry = registry.check(&key).ok_or_else(|| LocalError::unknown_check(&key.id))?;
            match &entry.definition {
                Some(d) if ProbeKind::of(d) == Some(ProbeKind::Ttl) => (d.ttl, registry.output_limit(d)),
                _ => {
                    return Err(LocalError::Internal(Str::from(format!(
                        "CheckID {:?} does not have associated TTL",
                        key.id
                    ))));
                }
            }
        };
        let output = truncate_ttl_output(output, limit);
        self.inner.runners.extend_ttl(&key, ttl);
        let expires_ms = self.inner.ports.clock.unix_ms().saturating_add(ttl.as_millis() as u64);
        let report =
            PersistedCheckState { key, status: Str::new(status), output: Str::from(output), expires_ms };
        self.inner.report(report).await
    }

    /// Puts the node into maintenance or takes it out; `reason` may be empty.
    ///
    /// # Errors
    /// When it cannot be persisted.
    pub async fn node_maintenance(
        &self,
        enable: bool,
        reason: &str,
        token: SecretToken,
    ) -> Result<(), LocalError> {
        let key =
            Key::new(&self.inner.registry.lock().settings().node.tenancy.node_scope(), NODE_MAINTENANCE);
        self.settle(None, Some(&key), |r, now| Ok(r.node_maintenance(enable, reason, &token, now))).await
    }

    /// Puts a service into maintenance or takes it out; `reason` may be empty.
    ///
    /// # Errors
    /// [`LocalError::NotFound`].
    pub async fn service_maintenance(
        &self,
        key: impl Into<Key>,
        enable: bool,
        reason: &str,
        token: SecretToken,
    ) -> Result<(), LocalError> {
        let key = key.into();
        self.settle(Some(&key), None, |r, now| r.service_maintenance(&key, enable, reason, &token, now)).await
    }

    /// Services of all namespaces: a snapshot.
    pub fn all_services(&self) -> Vec<Arc<NodeService>> {
        self.inner.view().all_services()
    }
    /// Checks of all namespaces: a snapshot.
    pub fn all_checks(&self) -> Vec<Arc<HealthCheck>> {
        self.inner.view().all_checks()
    }
    /// Services of the default namespace by id: a snapshot.
    pub fn services(&self) -> Arc<BTreeMap<Str, Arc<NodeService>>> {
        self.services_in(&Tenancy::default())
    }
    /// Services of a namespace by id.
    pub fn services_in(&self, tenancy: &Tenancy) -> Arc<BTreeMap<Str, Arc<NodeService>>> {
        self.inner.view().services(tenancy)
    }
    /// Checks of the default namespace by id: a snapshot.
    pub fn checks(&self) -> Arc<BTreeMap<Str, Arc<HealthCheck>>> {
        self.checks_in(&Tenancy::default())
    }
    /// Checks of a namespace by id.
    pub fn checks_in(&self, tenancy: &Tenancy) -> Arc<BTreeMap<Str, Arc<HealthCheck>>> {
        self.inner.view().checks(tenancy)
    }
    /// One service.
    pub fn service(&self, key: &Key) -> Option<Arc<NodeService>> {
        self.inner.registry.lock().service(key).map(|s| Arc::clone(&s.row))
    }
    /// One check.
    pub fn check(&self, key: &Key) -> Option<Arc<HealthCheck>> {
        self.inner.registry.lock().check(key).map(|c| Arc::clone(&c.row))
    }
    /// Like [`Self::changed`], but check results do not move it.
    pub fn registrations(&self) -> watch::Receiver<u64> {
        self.inner.registrations.subscribe()
    }
    /// What the proxy of a service opens for its checks.
    pub fn exposed(&self, service: impl Into<Key>) -> Vec<ExposePath> {
        self.inner.registry.lock().exposed(&service.into())
    }
    /// Moves whenever [`Self::services`] or [`Self::checks`] change.
    pub fn changed(&self) -> watch::Receiver<u64> {
        self.inner.changed.subscribe()
    }
    /// Hash of a service's definition (not of its health), for `hash=` blocking; `None` when unknown.
    pub fn content_hash(&self, key: impl Into<Key>) -> Option<Str> {
        self.inner.registry.lock().service(&key.into()).map(content_hash)
    }
    /// Health of one instance; `None` when unknown.
    pub fn aggregated(&self, key: impl Into<Key>) -> Option<AggregatedHealth> {
        self.inner.registry.lock().aggregated(&key.into())
    }
    /// Health of all instances of a name, by id; empty when there is none.
    pub fn aggregated_by_name(&self, tenancy: &Tenancy, name: &str) -> Vec<AggregatedHealth> {
        self.inner.registry.lock().aggregated_by_name(tenancy, name)
    }
    /// A server has joined or come back: a sync that has failed is retried now, instead of after its backoff.
    pub fn server_added(&self) {
        self.inner.signal.server_added();
    }
    /// Compares with the catalog soon (the catalog was restored).
    pub fn sync_full_soon(&self) {
        self.inner.signal.full_soon();
    }
    /// Writes what is not in line now, as far as servers can be reached within a short limit.
    pub async fn sync_now(&self) {
        self.inner.signal.round().await;
    }
    /// Holds back syncs until [`Self::resume`]; pauses count.
    pub fn pause(&self) {
        self.inner.signal.pause();
    }
    /// Ends one [`Self::pause`] and syncs what has gathered.
    pub fn resume(&self) {
        self.inner.signal.resume();
    }
    /// Replaces everything that came from files; checks that stay keep their state. Syncs are paused meanwhile.
    ///
    /// # Errors
    /// A definition is refused, with the text of [`Self::start`]; everything stays as it was.
    pub async fn reload(&self, files: FileDefinitions) -> Result<(), LoadError> {
        self.pause();
        let loaded = files::reload(&self.inner, files).await;
        self.resume();
        loaded?;
        self.inner.signal.round().await;
        Ok(())
    }

    /// Replaces settings that can change while running: metadata and addresses of the node, limits, script permission. Tokens are
    /// replaced by [`Self::set_tokens`]. The data directory stays what it was.
    pub fn reconfigure(&self, config: LocalConfig) {
        let mut config = config;
        {
            let old = self.inner.config.lock();
            (config.default_token, config.agent_token) = (old.default_token.clone(), old.agent_token.clone());
        }
        self.inner.prober.reconfigure(&config);
        self.inner.change(|r| r.set_settings(config.settings()));
        *self.inner.config.lock() = config;
        self.inner.signal.wake();
    }
    /// Replaces the token of rows that were registered without one and that of the agent's own work, and compares again: rows
    /// that they may now write are written.
    pub fn set_tokens(&self, default: SecretToken, agent: SecretToken) {
        {
            let mut config = self.inner.config.lock();
            if (&config.default_token, &config.agent_token) == (&default, &agent) {
                return;
            }
            (config.default_token, config.agent_token) = (default, agent);
        }
        self.inner.signal.full_soon();
    }
    /// Replaces the token of the file definitions that have none of their own, and compares again.
    pub fn replace_file_token(&self, old: &SecretToken, new: &SecretToken) {
        if old != new {
            self.inner.change(|registry| registry.set_file_token(new));
            self.inner.signal.full_soon();
        }
    }
}
