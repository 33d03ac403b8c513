//! Initialization at the start of a term.

use super::{Duties, Halt, reconcile::Nodes};
use crate::{authority, claims::Gone};
use rand::Rng;
use types::{
    RequestError,
    command::Command,
    names::fold,
    query::{Query, QueryResult},
};

impl<R: Rng> Duties<'_, R> {
    /// Commits a barrier write, then creates what is missing: ACL secrets, autopilot settings, the CA, bootstrap configuration
    /// entries and the servers' nodes.
    pub(crate) async fn establish(&mut self) -> Result<(), Halt> {
        // Abort any restore that a previous leader started.
        let (index, _) = self.write(Command::RestoreAbort).await?;
        self.initialize_acls().await?;
        if let QueryResult::Autopilot(_, stored) = self.read(Query::Autopilot).await?
            && stored.modify == 0
        {
            self.write(Command::AutopilotSet { config: self.config.autopilot.clone(), cas: Some(0) }).await?;
        }
        // Skip a Vault CA. The `authority` crate initializes it separately, so that waiting for Vault blocks no other leader duty.
        if self.config.makes_root
            && self.config.ca_provider != types::ca::VAULT
            && matches!(self.read(Query::CaConfig).await?, QueryResult::CaConfig(None))
        {
            let (id, overrides) = (self.config.ca_cluster_id.as_ref(), self.config.ca_config.as_ref());
            let planned = authority::first_root(
                &self.config.ca_provider,
                id,
                overrides,
                self.clock.unix_ms(),
                self.rng,
            );
            let made = match planned {
                Ok(planned) => runtime::beside(planned.has_slow_keygen(), move || planned.make()).await,
                Err(error) => Err(error),
            };
            match made {
                Ok(command) => {
                    self.write(command).await?;
                    tracing::info!("initialized the certificate authority");
                }
                // Only an operator can fix this error, so log it and continue with the other duties.
                Err(error) => tracing::error!(%error, "failed to initialize the certificate authority"),
            }
        }
        self.bootstrap_entries().await?;
        let mut servers = Nodes::new();
        for member in self.members.members().iter().filter(|m| m.server().is_some()) {
            servers.entry(member.tenancy()).or_default().insert(fold(&member.name), Gone::Unknown);
        }
        self.reconcile(servers).await?;
        self.readiness.set_initialized(index);
        Ok(())
    }

    /// Creates missing bootstrap configuration entries. An entry that conflicts with stored ones is logged and skipped.
    async fn bootstrap_entries(&mut self) -> Result<(), Halt> {
        for entry in &self.config.config_entries {
            let (kind, name) = (entry.kind(), entry.name.clone());
            let query = Query::ConfigEntry { tenancy: entry.tenancy.clone(), kind, name: name.clone() };
            if !matches!(self.read(query).await?, QueryResult::ConfigEntry(None)) {
                continue;
            }
            let command = Command::ConfigEntrySet { entry: Box::new(entry.clone()), cas: Some(0) };
            match self.write(command).await {
                Ok(_) => tracing::info!(%kind, %name, "created config entry"),
                Err(Halt::Retry(error @ RequestError::Refused(_))) => {
                    tracing::error!(%kind, %name, %error, "failed to create the config entry of config_entries.bootstrap");
                }
                Err(halt) => return Err(halt),
            }
        }
        Ok(())
    }
}
