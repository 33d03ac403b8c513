//! Changes to the CA's configuration, root and intermediate. Each is fully prepared, then stored in one check-and-set write.

use crate::{
    ca_server::{CertificateAuthority, Stored, refused},
    unix_s,
    vault_ca::VaultCa,
};
use connect_ca::{
    CaCert, Provider, RootParams, Settings, SpiffeId, VaultSettings, common_name, external_root,
    needs_new_root, new_root, trust_domain, verify_chain,
};
use std::time::Duration;
use types::{
    RequestError, Str,
    ca::{CaConfig, CaProviderState, CaRoot, CaUpdate, VAULT},
};
use vault::NewCa;

impl CertificateAuthority {
    pub(crate) async fn configure(&self, update: CaUpdate) -> Result<(), RequestError> {
        let _one = self
            .changing
            .try_lock()
            .map_err(|_busy| refused("the certificate authority is being changed right now, try again"))?;
        self.check_enabled()?;
        let stored = self.stored().await?;
        let old = stored.as_ref().map(|stored| (&stored.config, &stored.state));
        let wanted = Provider::given(&update.provider, &update.config, old, self.config.is_primary());
        self.change(stored.as_ref(), wanted.map_err(refused)?, update.force_without_cross_signing).await
    }

    /// Replaces the `stored` CA configuration with `wanted`, or creates the first CA. `force` skips cross-signing.
    pub(crate) async fn change(
        &self,
        stored: Option<&Stored>,
        mut wanted: Provider,
        force: bool,
    ) -> Result<(), RequestError> {
        self.check_format(&wanted)?;
        wanted.config.cluster_id = stored.map_or(&self.new_cluster_id, |s| &s.config.cluster_id).clone();
        wanted.config.index = stored.map(|stored| stored.config.index).unwrap_or_default();
        let new = match self.config.is_primary() {
            true => self.as_primary(stored, &wanted, force).await?,
            false => self.as_secondary(stored, &wanted).await?,
        };
        wanted.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
        if stored == Some(&new) {
            return Ok(());
        }
        let new_root = stored.and_then(Stored::active).map(|r| &r.id) != new.active().map(|r| &r.id);
        self.store(wanted.config.index.modify, new).await?;
        self.reconfigured.notify_one();
        tracing::info!(provider = %wanted.config.provider, new_root, "certificate authority configured");
        Ok(())
    }

    /// Rejects the Vault provider while a server is too old to apply its configuration. Call it before changing anything in Vault.
    pub(crate) fn check_format(&self, wanted: &Provider) -> Result<(), RequestError> {
        let refusal = wanted.vault.as_ref().and_then(|_| self.consensus.refusal(wanted.config.format()));
        refusal.map_or(Ok(()), |why| Err(refused(format!("Vault cannot be the CA provider yet: {why}"))))
    }

    async fn as_primary(
        &self,
        stored: Option<&Stored>,
        wanted: &Provider,
        force: bool,
    ) -> Result<Stored, RequestError> {
        let (config, settings, now) = (wanted.config.clone(), &wanted.settings, unix_s(&*self.clock));
        let active = stored.and_then(Stored::active);
        let vault = wanted.vault.as_ref().map(|vault| self.vault.open(vault));
        let (mut root, mut state) = match (&vault, stored.zip(active)) {
            (Some(vault), _) => {
                let new = self.new_ca("pri", &config.cluster_id, settings.root_ttl);
                let chain = vault.root_chain(&new, settings.key).await?;
                (external_root(&config.cluster_id, &chain, now).map_err(refused)?, CaProviderState::default())
            }
            (None, Some((stored, active)))
                if !stored.config.is_vault()
                    && !needs_new_root(settings, active, &stored.state).map_err(refused)? =>
            {
                return Ok(Stored { config, ..stored.clone() });
            }
            (None, _) => self.built_in_root(&config, settings).await?,
        };
        let own = CaCert::read(&root.root_cert).map_err(refused)?.pem();
        match stored.zip(active) {
            Some((stored, active)) if active.id == root.id => {
                if let Some(vault) = &vault
                    && active.root_cert.trim() == root.root_cert.trim()
                    && let Some(same) = keep_intermediate(vault, stored, wanted, now).await?
                {
                    return Ok(same);
                }
                root.intermediate_certs = cross_signed(active, now);
            }
            // If both roots chain to the same external CA, the new root is already trusted and needs no cross-signing.
            Some((_, active)) if vault.is_some() && verify_chain(&own, [&*active.root_cert], now).is_ok() => {
                root.intermediate_certs = vec![Str::from(own)];
            }
            Some((stored, active)) if !force => {
                let cross = self.cross_sign(stored, active, &root, wanted).await.map_err(|why| match why {
                    RequestError::Refused(why) => refused(format!(
                        "The current CA Provider does not support cross-signing ({why}). You can set ForceWithoutCrossSigning to true to change the root at once; connections fail until every proxy has its new certificate."
                    )),
                    other => other,
                })?;
                root.intermediate_certs = vec![Str::from(cross)];
            }
            _ => {}
        }
        if let Some(vault) = &vault {
            state = self.add_intermediate(vault, wanted, &mut root).await?;
        }
        Ok(Stored { config, state, roots: with_active(stored, root, now) })
    }

    async fn built_in_root(
        &self,
        config: &CaConfig,
        settings: &Settings,
    ) -> Result<(CaRoot, CaProviderState), RequestError> {
        let (_, serial_number) = self.serial().await?;
        let params = RootParams {
            cluster_id: config.cluster_id.clone(),
            name_id: Str::from(self.name_id()),
            serial_number,
            now: unix_s(&*self.clock),
        };
        let (makes_rsa, settings) = (settings.key.rsa && settings.private_key.is_empty(), settings.clone());
        runtime::beside(makes_rsa, move || new_root(&params, &settings)).await.map_err(refused)
    }

    async fn cross_sign(
        &self,
        stored: &Stored,
        active: &CaRoot,
        new: &CaRoot,
        wanted: &Provider,
    ) -> Result<String, RequestError> {
        let (old, now) = (CaCert::read(&active.root_cert).map_err(refused)?, unix_s(&*self.clock));
        old.check_cross_signing(1 + u32::from(wanted.vault.is_some()), now).map_err(refused)?;
        let (_, serial) = self.serial().await?;
        if !stored.config.is_vault() {
            return stored
                .signer()
                .and_then(|old| old.cross_sign(&new.root_cert, serial, now))
                .map_err(refused);
        }
        let request = old.cross_signing_request(&new.root_cert, serial, now).map_err(refused)?;
        let settings = VaultSettings::of(&stored.config, &stored.state).map_err(refused)?;
        let mut signed = self.vault.open(&settings).root()?.sign_self_issued(&request).await;
        // Cross-signing needs Vault's `sudo` capability. If it failed with the old configuration's credentials, retry with the new ones.
        if let Some(next) = &wanted.vault
            && signed.is_err()
            && next.server.address == settings.server.address
            && next.login != settings.login
        {
            let next = VaultSettings { root: settings.root, ..next.clone() };
            signed = self.vault.open(&next).root()?.sign_self_issued(&request).await;
        }
        let checked = old.check_cross_signed(&signed.map_err(refused)?, &new.signing_key_id);
        Ok(checked.map_err(refused)?.pem())
    }

    /// Creates an intermediate in Vault, and makes it the signing certificate of `root`.
    async fn add_intermediate(
        &self,
        vault: &VaultCa<'_>,
        wanted: &Provider,
        root: &mut CaRoot,
    ) -> Result<CaProviderState, RequestError> {
        let ca = self.new_ca("pri", &wanted.config.cluster_id, wanted.settings.intermediate_ttl);
        let issuer = CaCert::read(&root.root_cert).map_err(refused)?;
        let sign = |csr| vault.sign_intermediate(&issuer, csr, ca.clone(), unix_s(&*self.clock));
        let cert = vault.new_intermediate(&ca, wanted.settings.key, &issuer, sign).await?;
        root.intermediate_certs.push(cert.pem().into());
        root.signing_key_id = cert.key_id().into();
        Ok(vault.settings.state(&cert.pem()))
    }

    /// Renews the intermediate CA in Vault. The stored root signs it, even if Vault's root mount now has a different root.
    pub(crate) async fn renew(
        &self,
        vault: &VaultCa<'_>,
        stored: &Stored,
        provider: &Provider,
    ) -> Result<Stored, RequestError> {
        let now = unix_s(&*self.clock);
        let new = if self.config.is_primary() {
            let active = stored.active_root()?;
            let mut root = CaRoot { intermediate_certs: cross_signed(active, now), ..active.clone() };
            let state = self.add_intermediate(vault, provider, &mut root).await?;
            Stored { config: stored.config.clone(), state, roots: with_active(Some(stored), root, now) }
        } else {
            self.signed_by_primary(&self.primary_roots().await?, provider).await?
        };
        self.store(stored.config.index.modify, new.clone()).await?;
        Ok(new)
    }

    async fn as_secondary(&self, stored: Option<&Stored>, wanted: &Provider) -> Result<Stored, RequestError> {
        let settings = &wanted.settings;
        if !settings.private_key.is_empty() || !settings.root_cert.is_empty() {
            return Err(refused(format!(
                "error configuring provider: PrivateKey and RootCert are set in the primary datacenter, {}",
                self.config.primary
            )));
        }
        // Reject an unsupported key type here, instead of failing at the next renewal.
        connect_ca::can_make(settings.key).map_err(refused)?;
        let kept = match (stored, &wanted.vault) {
            (Some(stored), Some(vault)) => {
                keep_intermediate(&self.vault.open(vault), stored, wanted, unix_s(&*self.clock)).await?
            }
            (Some(stored), None) if !stored.config.is_vault() => {
                Some(Stored { config: wanted.config.clone(), ..stored.clone() })
            }
            _ => None,
        };
        match kept {
            Some(kept) => Ok(kept),
            None => self.signed_by_primary(&self.primary_roots().await?, wanted).await,
        }
    }

    /// Builds the name, SPIFFE ID and TTL of a CA certificate for Vault to create. `role` is `pri` or `sec`, for a primary or secondary
    /// datacenter.
    pub(crate) fn new_ca(&self, role: &str, cluster_id: &str, ttl: Duration) -> NewCa {
        let common_name = common_name(role, VAULT, &self.name_id(), cluster_id);
        NewCa { common_name, id: SpiffeId::signing(&trust_domain(cluster_id)), ttl }
    }
}

/// Returns `stored` with the `wanted` configuration, if the stored intermediate can be reused. The intermediate must still be valid, and
/// have the wanted mount and key type.
async fn keep_intermediate(
    vault: &VaultCa<'_>,
    stored: &Stored,
    wanted: &Provider,
    now: i64,
) -> Result<Option<Stored>, RequestError> {
    let fits = |cert: &CaCert| {
        stored.config.is_vault() && cert.key_kind() == wanted.settings.key && now < cert.not_after()
    };
    let Some(cert) = stored.signing_cert().ok().filter(fits) else { return Ok(None) };
    Ok(vault.has_issuer(&cert).await.map_err(refused)?.then(|| Stored {
        config: wanted.config.clone(),
        state: vault.settings.state(&stored.state.root_pem),
        roots: stored.roots.clone(),
    }))
}

/// The unexpired cross-signed copies of `root`, without its intermediates.
fn cross_signed(root: &CaRoot, now: i64) -> Vec<Str> {
    let Ok(own) = CaCert::read(&root.root_cert) else { return Vec::new() };
    let is_copy = |cert: CaCert| cert.key_id() == own.key_id() && now < cert.not_after();
    root.intermediate_certs.iter().filter(|pem| CaCert::read(pem).is_ok_and(is_copy)).cloned().collect()
}

fn with_active(stored: Option<&Stored>, root: CaRoot, now: i64) -> Vec<CaRoot> {
    // The new root may be a previously rotated-out root, so drop any old record of that root.
    let others = stored.iter().flat_map(|stored| &stored.roots).filter(|old| old.id != root.id);
    let mut roots: Vec<_> = others.cloned().collect();
    for old in roots.iter_mut().filter(|old| old.active) {
        old.active = false;
        old.rotated_out_at = now;
    }
    if faults::on(faults::Fault::RotationDropsRoot) {
        roots.clear();
    }
    roots.push(root);
    roots
}
