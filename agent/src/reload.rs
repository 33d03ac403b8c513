//! Configuration reload.

use crate::{agent::Agent, convert, local_state, metering, migrating, preflight::definitions};
use config::RuntimeConfig;
use dns::DnsConfig;
use membership::tags;
use std::sync::Arc;

/// Rereads the configuration, and returns it with its warnings, or an error message.
pub type Reloader = Box<dyn Fn() -> Result<(RuntimeConfig, Vec<String>), String> + Send + Sync>;

/// The configuration loader, and a lock that serializes reloads.
pub(crate) struct Reloading {
    read: Reloader,
    mutex: tokio::sync::Mutex<()>,
}

impl Reloading {
    pub(crate) fn new(read: Reloader) -> Self {
        Self { read, mutex: tokio::sync::Mutex::default() }
    }
}

impl Agent {
    pub(crate) fn use_tokens(&self) {
        let tokens = &self.base.tokens;
        self.local.set_tokens(tokens.default(), tokens.agent());
        self.service.set_replication_token(tokens.replication());
        self.dns.store(Arc::new(DnsConfig { token: tokens.dns(), ..DnsConfig::clone(&self.dns.load()) }));
    }

    /// Rereads the configuration and applies the reloadable settings.
    ///
    /// # Errors
    /// A message for the operator. If reading or validation fails, nothing has changed.
    pub(crate) async fn reload_config(&self) -> Result<(), String> {
        // Concurrent reloads would interleave their changes.
        let _guard = self.reloading.mutex.lock().await;
        // Reopen the logs first, so that log rotation works even if the configuration is invalid.
        self.base.world.logs.reopen();
        if let Some(audit) = &self.base.world.audit {
            audit.reopen();
        }
        let (mut new, warnings) = (self.reloading.read)()?;
        let watches =
            config::watch::parse_all(&new.watches).map_err(|e| format!("Failed reloading watches: {e}"))?;
        let old = self.base.config.load_full();
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        let dns = convert::dns(&new).await?;
        let material = self
            .base
            .tls
            .prepare(convert::tls(&new))
            .map_err(|e| format!("Failed reloading tls configuration: {e}"))?;
        let consul = migrating::prepare(&self.base, self.server.as_ref(), &new)
            .map_err(|e| format!("Failed reloading {e}"))?;
        self.base.world.logs.set_libraries(new.log.libraries);
        match new.log.level.parse::<telemetry::Level>() {
            Ok(level) => self.base.world.logs.set_level(level),
            Err(_unknown) => {
                tracing::warn!(level = %new.log.level, "invalid log level, keeping the old one");
                new.log.level = old.log.level.clone();
            }
        }
        let report = config::diff(&old, &new);
        for key in &report.needs_restart {
            tracing::warn!(%key, "changed, but takes effect only after a restart");
        }
        self.dns.store(Arc::new(DnsConfig { token: self.dns.load().token.clone(), ..dns }));
        self.base.tls.install(material);
        self.service.limits().set(convert::rates(&new));
        self.migrating.install(&self.service, &new, consul);
        // `filter_default` is not reloadable.
        self.base.metrics.set_filter(metering::filter(&new.telemetry, old.telemetry.filter_default));
        if let Some(http) = self.http.get() {
            http.watches.set(watches);
            let mut settings = convert::http(&old);
            settings.enable_debug = new.http.enable_debug;
            settings.max_conns_per_client = new.http.max_conns_per_client as usize;
            http.server.reconfigure(settings);
        }
        let mut local = convert::local(&old, &self.base.node_id, None);
        local.node.meta = convert::node_meta(&new);
        local.discard_check_output = new.check.discard_output;
        local.data_dir = old.data_dir.clone();
        local.probe_tls = old.tls.for_checks.then(|| self.base.tls.clone());
        self.local.reconfigure(local);
        self.base.tokens.reload(&new);
        self.use_tokens();
        let files = local_state::files(&new, &self.base.tokens);
        let result = self
            .local
            .reload(files)
            .await
            .map_err(|e| format!("Failed reloading services: {}", definitions::explain(&new, &e)));
        if old.node.meta != new.node.meta {
            self.gossip
                .members
                .pool()
                .set_tags(tags::lan(&convert::membership(&old, &self.base.node_id)))
                .await
                .map_err(|e| e.to_string())?;
        }
        self.base.config.store(Arc::new(new));
        result?;
        tracing::info!("configuration reloaded");
        Ok(())
    }
}
