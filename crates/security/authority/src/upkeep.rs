//! The leader's Vault maintenance: initializes the CA, and renews the Vault token and the intermediate.

use crate::{
    ca_server::{CertificateAuthority, Stored, refused},
    unix_s,
    vault_ca::{SKEW_S, VaultCa},
};
use connect_ca::{CaCert, Provider, trust_domain};
use poll::Backoff;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};
use types::{RequestError, ca::VAULT};

/// Maximum interval between checks.
const PERIOD: Duration = Duration::from_secs(60);
/// Minimum interval between checks, and the initial backoff.
const PAUSE: Duration = Duration::from_secs(1);
/// Maximum backoff between attempts to initialize the CA, which can sign nothing until one succeeds.
const URGENT_PAUSE: Duration = Duration::from_secs(4);

struct Checked {
    result: Result<(), RequestError>,
    /// When the next check is due; `None` to wait for a CA change.
    next: Option<Instant>,
}

/// Initializes the CA if needed, then maintains it until this server loses leadership.
pub(crate) async fn run(authority: &CertificateAuthority) {
    let (mut backoff, mut logged) = (Backoff::new(PAUSE, PERIOD), None);
    loop {
        let Ok(stored) = authority.stored().await else {
            // The read fails while leadership is unconfirmed, so retry.
            sleep(PAUSE).await;
            continue;
        };
        let Checked { result, mut next } = match stored {
            None => initialize(authority).await,
            Some(stored) => check(authority, &stored).await,
        };
        *authority.vault_failure.lock() = result.as_ref().err().map(ToString::to_string);
        match result {
            Ok(()) => {
                backoff.reset();
                if logged.take().is_some() {
                    tracing::info!("the Vault CA provider has recovered");
                }
            }
            Err(error) => {
                if logged.as_ref() != Some(&error) {
                    tracing::error!(%error, "the Vault CA provider failed, trying again");
                }
                logged = Some(error);
                next = next.into_iter().chain([Instant::now() + backoff.advance()]).min();
            }
        }
        sleep(PAUSE).await;
        tokio::select! {
            () = authority.check_vault.notified() => {}
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {}
        }
    }
}

/// Creates the CA of a primary datacenter that uses Vault. The built-in CA is created by the `leader` crate instead, and a secondary's CA
/// is derived from the primary's roots.
async fn initialize(authority: &CertificateAuthority) -> Checked {
    let config = &authority.config;
    if config.ca_provider != VAULT || !config.is_primary() {
        return Checked { result: Ok(()), next: None };
    }
    let result = match Provider::initial(VAULT, config.ca_config.as_ref(), true) {
        Ok(wanted) => authority.change(None, wanted, false).await,
        Err(error) => Err(refused(error)),
    };
    authority.set_problem(&result.as_ref().err().map(ToString::to_string).unwrap_or_default());
    Checked { result, next: Some(Instant::now() + URGENT_PAUSE) }
}

async fn check(authority: &CertificateAuthority, stored: &Stored) -> Checked {
    if !stored.config.is_vault() {
        return Checked { result: Ok(()), next: None };
    }
    let provider = match stored.provider() {
        Ok(provider) => provider,
        Err(error) => return Checked { result: Err(error), next: None },
    };
    let Some(settings) = &provider.vault else { return Checked { result: Ok(()), next: None } };
    let vault = authority.vault.open(settings);
    let (token, intermediate) =
        tokio::join!(vault.renew_token(), keep_intermediate(authority, &vault, stored, &provider));
    let period = if vault.is_down() { PAUSE } else { intermediate.clone().unwrap_or(PERIOD) };
    let next = token.iter().flatten().copied().chain([Instant::now() + period]).min();
    Checked { result: intermediate.and(token.map(drop).map_err(refused)), next }
}

/// Replaces the intermediate if it is due for renewal, missing from Vault or revoked. Returns the time until the next check.
async fn keep_intermediate(
    authority: &CertificateAuthority,
    vault: &VaultCa<'_>,
    stored: &Stored,
    provider: &Provider,
) -> Result<Duration, RequestError> {
    let now = unix_s(&*authority.clock);
    let why = match stored.signing_cert() {
        Err(_) => "the stored intermediate is not usable",
        Ok(cert) if !vault.has_issuer(&cert).await.map_err(refused)? => "it was deleted or revoked in Vault",
        Ok(cert) => match renewal_in(&cert, stored.active_root()?.not_after, now) {
            Some(wait) => return Ok(wait),
            None => "half of its lifetime has passed",
        },
    };
    let new = authority.renew(vault, stored, provider).await?;
    tracing::info!(%why, "renewed the intermediate CA in Vault");
    let (cert, domain) = (new.signing_cert().map_err(refused)?, trust_domain(&new.config.cluster_id));
    if let Err(error) = vault.delete_expired(&cert, &domain, now).await {
        tracing::warn!(%error, "cannot delete expired intermediate CAs in Vault");
    }
    Ok(PERIOD)
}

/// Returns the time until `intermediate` must be checked again, or `None` if it is due for renewal.
fn renewal_in(intermediate: &CaCert, root_not_after: i64, now: i64) -> Option<Duration> {
    // Renewing is pointless if the intermediate already lasts as long as the root.
    if intermediate.not_after() >= root_not_after.saturating_sub(2 * SKEW_S) {
        return Some(PERIOD);
    }
    let left = u64::try_from(intermediate.half_life().saturating_sub(now)).ok().filter(|left| *left > 0)?;
    Some(Duration::from_secs(left).min(PERIOD))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vault_ca::ttl_within;
    use connect_ca::{RootParams, default_config, new_root};

    #[test]
    fn an_intermediate_is_renewed_at_half_life_and_outlives_its_leaves() {
        let params =
            RootParams { cluster_id: "c".into(), name_id: "x".into(), serial_number: 1, now: 1_760_000_000 };
        let (root, _) = new_root(&params, &default_config("c", None).unwrap().1).unwrap();
        let cert = CaCert::read(&root.root_cert).unwrap();
        let (half, end, s) = (cert.half_life(), cert.not_after(), Duration::from_secs);
        assert_eq!(renewal_in(&cert, i64::MAX, params.now), Some(PERIOD));
        assert_eq!(renewal_in(&cert, i64::MAX, half - 5), Some(s(5)));
        assert_eq!(renewal_in(&cert, i64::MAX, half), None);
        assert_eq!(renewal_in(&cert, end + SKEW_S, half), Some(PERIOD), "it ends with its root");
        let leaf_ttl = |now| ttl_within(&cert, s(3600), now);
        assert_eq!([half, end - 1000, end - 8, end + 1].map(leaf_ttl), [3600, 940, 6, 0].map(s));
    }
}
