//! State shared by the handle, the check runners and the sync loop.

use crate::{
    Environment, LocalConfig,
    persistence::Persistence,
    probe::Prober,
    runner::{Aliases, Runners},
    store::{File, Store},
    sync::SyncSignal,
    views::{RegistryView, Views},
};
use local::{Change, Key, LocalError, Operation, PersistedCheckState, Registry};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use runtime::{RngSeed, Tasks, WallClock};
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::{sync::watch, time::Instant};
use types::{NodeName, SecretToken, Str, command::Command, record::status};

/// The external dependencies of the local state.
#[derive(Clone)]
pub struct Ports {
    /// Writes to the catalog.
    pub submit: Arc<dyn rpc::Writer>,
    /// Reads of the catalog.
    pub query: Arc<dyn rpc::Reader>,
    /// Returns the size of the LAN pool, which scales the full sync interval.
    pub cluster_size: Arc<dyn Fn() -> usize + Send + Sync>,
    /// Returns the names of other live agents that have this agent's node ID, e.g. because a machine was cloned.
    pub twins: Arc<dyn Fn() -> Vec<NodeName> + Send + Sync>,
    /// Increments the named metric when ACLs block a catalog write.
    pub blocked: Arc<dyn Fn(&'static str) + Send + Sync>,
    /// Wall time, for persisted TTL states.
    pub clock: Arc<dyn WallClock>,
    /// HTTP proxy and CA settings from the environment.
    pub environment: Environment,
    /// Seed for jitter.
    pub seed: RngSeed,
    /// Owns the check runners and background loops.
    pub tasks: Tasks,
}

pub(crate) struct Inner {
    pub(crate) ports: Ports,
    pub(crate) config: Mutex<LocalConfig>,
    pub(crate) registry: Mutex<Registry>,
    pub(crate) runners: Runners,
    pub(crate) prober: Prober,
    pub(crate) signal: SyncSignal,
    pub(crate) problems: Mutex<crate::problems::SyncProblems>,
    pub(crate) changed: watch::Sender<u64>,
    /// Notifies watchers when a service or check registration changes. Unlike `changed`, it ignores check results.
    pub(crate) registrations: watch::Sender<u64>,
    pub(crate) aliases: Aliases,
    revision: AtomicU64,
    views: Views,
    rng: Mutex<ChaCha8Rng>,
    started: Instant,
    pub(crate) persistence: Option<Persistence>,
}

impl Inner {
    pub(crate) fn new(config: LocalConfig, ports: Ports, store: Option<Store>) -> Self {
        Self {
            registry: Mutex::new(Registry::new(config.settings())),
            prober: Prober::new(&config, ports.environment.clone()),
            config: Mutex::new(config),
            runners: Runners::default(),
            signal: SyncSignal::default(),
            problems: Mutex::default(),
            changed: watch::Sender::new(0),
            registrations: watch::Sender::new(0),
            aliases: Aliases::default(),
            revision: AtomicU64::new(0),
            views: Views::default(),
            rng: Mutex::new(ports.seed.fork("checks")),
            started: Instant::now(),
            persistence: store.map(Persistence::new),
            ports,
        }
    }

    /// Returns the milliseconds since startup, on the monotonic clock.
    pub(crate) fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }

    pub(crate) fn at_ms(&self, ms: u64) -> Instant {
        self.started + std::time::Duration::from_millis(ms)
    }

    /// A random number in `0..1`.
    pub(crate) fn jitter(&self) -> f64 {
        self.rng.lock().random()
    }

    /// Modifies the registry and notifies watchers.
    pub(crate) fn change<T>(&self, f: impl FnOnce(&mut Registry) -> T) -> T {
        let mut registry = self.registry.lock();
        let out = f(&mut registry);
        self.publish(&mut registry);
        out
    }

    fn publish(&self, registry: &mut Registry) {
        if self.publish_health(registry) {
            self.registrations.send_replace(registry.revision());
        }
    }

    /// Notifies watchers of check results, and returns whether the revision advanced.
    fn publish_health(&self, registry: &mut Registry) -> bool {
        let revision = registry.revision();
        self.revision.store(revision, Ordering::Release);
        self.aliases.wake(&registry.take_touched());
        self.changed.send_if_modified(|seen| std::mem::replace(seen, revision) != revision)
    }

    /// Updates the registry and the check runners atomically.
    pub(crate) fn register<E>(
        self: &Arc<Self>,
        f: impl FnOnce(&mut Registry, u64) -> Result<Change, E>,
    ) -> Result<Change, E> {
        let now = self.now_ms();
        let mut registry = self.registry.lock();
        let change = f(&mut registry, now)?;
        for name in registry.undiscoverable_names(&change) {
            tracing::warn!(service = %name, "Service name will not be discoverable via DNS: it has a dot or is longer than 63 bytes");
        }
        self.apply_runners(&registry, &change);
        self.publish(&mut registry);
        Ok(change)
    }

    pub(crate) fn apply_runners(self: &Arc<Self>, registry: &Registry, change: &Change) {
        for check in &change.without_port {
            tracing::warn!(check = %check.id, "no port is left for the proxy to expose this check: raise ports.expose_max_port");
        }
        for key in &change.removed_checks {
            self.runners.stop(key);
        }
        for key in &change.restart {
            match registry.probed(key) {
                Some(definition) => self.runners.start(self, key, definition),
                None => self.runners.stop(key),
            }
        }
    }

    /// Persists and applies an API write atomically.
    ///
    /// The `write` closure may modify only these rows: `check`, `service`, the service's sidecar, and the checks of those two services.
    pub(crate) async fn write(
        self: &Arc<Self>,
        service: Option<&Key>,
        check: Option<&Key>,
        write: impl Fn(&mut Registry, u64) -> Result<Change, LocalError>,
    ) -> Result<(), LocalError> {
        match &self.persistence {
            Some(persistence) => persistence.write_ahead(self, |r| r.excerpt(service, check), write).await,
            None => self.register(write).map(drop),
        }
    }

    /// Saves an already applied change. A failed save is retried in the background.
    pub(crate) async fn persist(&self, change: &Change) {
        if let Some(persistence) = &self.persistence {
            persistence.flush(self, persistence.changed(change)).await;
        }
    }

    /// Saves the ports of file-defined sidecars. A failed save is retried in the background.
    pub(crate) async fn persist_ports(&self) {
        if let Some(persistence) = &self.persistence {
            persistence.mark([File::Ports]);
            persistence.flush(self, vec![File::Ports]).await;
        }
    }

    /// Applies and saves a TTL check's report. The report applies even if saving fails, so that a failed instance gets no traffic.
    pub(crate) async fn report(&self, report: PersistedCheckState) -> Result<(), LocalError> {
        let (now, jitter) = (self.now_ms(), self.jitter());
        let PersistedCheckState { key, status, output, .. } = &report;
        self.update(key, "Check is now critical", |r| {
            if let Some(persistence) = self.persistence.as_ref().filter(|_| r.check(key).is_some()) {
                persistence.reported(report.clone());
            }
            r.update_check(key, status, output, now, jitter)
        });
        let Some(persistence) = &self.persistence else { return Ok(()) };
        persistence.save_report(self, key, status).await.map_err(|error| {
            LocalError::Internal(Str::from(format!(
                "the status is in effect, but cannot be saved and may be lost at a restart: {error}"
            )))
        })
    }

    pub(crate) fn view(&self) -> Arc<RegistryView> {
        self.views.get(self.revision.load(Ordering::Acquire), || RegistryView::of(&self.registry.lock()))
    }

    /// Records a probe result. The registry applies the success and failure thresholds.
    pub(crate) fn observe(&self, key: &Key, status: &'static str, output: &str) {
        let (now, jitter) = (self.now_ms(), self.jitter());
        let mut is_tolerated = false;
        self.update(key, "Check is now critical", |r| {
            let changed = r.observe(key, status, output, now, jitter);
            is_tolerated = status == status::CRITICAL && r.check(key).is_some_and(|c| c.row.status != status);
            changed
        });
        if is_tolerated {
            tracing::warn!(check = %key.id, "Check failed, but has not reached its threshold");
        }
    }

    /// Sets a check's status without applying thresholds, as for an alias check.
    pub(crate) fn set_status(&self, key: &Key, status: &str, output: &str) {
        let (now, jitter) = (self.now_ms(), self.jitter());
        self.update(key, "Check is now critical", |r| r.update_check(key, status, output, now, jitter));
    }

    pub(crate) fn expire(&self, key: &Key, output: &str) {
        let (now, jitter) = (self.now_ms(), self.jitter());
        let text = "Check missed TTL, is now critical";
        self.update(key, text, |r| r.update_check(key, status::CRITICAL, output, now, jitter));
    }

    /// Updates a check, and logs its first status and each change. `critical` is the log message for the critical status.
    fn update(&self, key: &Key, critical: &'static str, f: impl FnOnce(&mut Registry) -> bool) {
        let row = |r: &Registry| r.check(key).map(|c| Arc::clone(&c.row));
        let mut registry = self.registry.lock();
        let (before, changed, after) = (row(&registry), f(&mut registry), row(&registry));
        self.publish_health(&mut registry);
        drop(registry);
        if !changed {
            return;
        }
        self.signal.wake();
        let (Some(before), Some(after)) = (before, after) else { return };
        if before.status == after.status && !before.output.is_empty() {
            return;
        }
        let (check, service) = (&after.check_id, &after.service_id);
        match after.status.as_str() {
            status::PASSING => tracing::info!(%check, %service, "Check is now passing"),
            status::WARNING => tracing::warn!(%check, %service, "Check is now warning"),
            _ => tracing::warn!(%check, %service, "{critical}"),
        }
    }

    /// Returns the token for a sync operation. Node updates and deregistrations use the agent token, because the token that made a
    /// registration may have been deleted since.
    pub(crate) fn token_of(&self, operation: &Operation) -> SecretToken {
        let own = match operation.command() {
            Command::Deregister(_) => true,
            Command::Register(r) => r.service.is_none() && r.checks.is_empty(),
            _ => false,
        };
        if own { self.agent_token() } else { self.given_or_default(operation.token()) }
    }

    pub(crate) fn given_or_default(&self, token: &SecretToken) -> SecretToken {
        if token.is_empty() { self.config.lock().default_token.clone() } else { token.clone() }
    }

    pub(crate) fn agent_token(&self) -> SecretToken {
        self.config.lock().agent_token.clone()
    }
}
