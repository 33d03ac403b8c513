//! The Vault CA provider.
//!
//! The Raft state records which intermediate signs leaves; Vault's default issuer is not used. A CA change first adds objects to Vault, and
//! then takes effect in a single Raft write. If anything fails before that write, the CA keeps working as before.

use crate::ca_server::refused;
use connect_ca::{CaCert, Csr, Identity, KeyKind, Leaf, SpiffeId, VaultMount, VaultSettings};
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tls::HostAuthorities;
use tokio::time::{Instant, timeout};
use types::RequestError;
use vault::{Client, Error, Issuer, NewCa, Pki, TIMEOUT, is_host_name};

/// Maximum number of cached Vault clients. Besides the stored CA configuration, each recently proposed configuration may have one.
const CONNECTIONS_MAX: usize = 4;
/// Maximum TTL of a new intermediate mount: the longest valid `LeafCertTTL`.
const MOUNT_TTL: Duration = Duration::from_secs(8760 * 3600);
/// Seconds subtracted from a requested TTL, so that a certificate does not outlive its issuer if Vault's clock runs ahead.
pub(crate) const SKEW_S: i64 = 60;

/// An LRU cache of Vault connections. It lets the CA reuse the login made while validating a configuration. A second login could fail,
/// because an AppRole secret ID may be single-use.
pub(crate) struct Connections {
    host_cas: HostAuthorities,
    recent: Mutex<VecDeque<Arc<Connection>>>,
}

struct Connection {
    client: Client,
    /// The most recently looked-up issuer. The lock is held during a lookup, so that concurrent requests share one lookup.
    issuer: tokio::sync::Mutex<Option<KnownIssuer>>,
    /// The error from a Vault request that timed out. While it is set, requests fail immediately. It is cleared when
    /// [`VaultCa::has_issuer`] gets a response.
    outage: Mutex<Option<Error>>,
}

struct KnownIssuer {
    mount: VaultMount,
    pem: String,
    id: String,
}

impl Connections {
    pub(crate) fn new(host_cas: HostAuthorities) -> Self {
        Self { host_cas, recent: Mutex::default() }
    }

    pub(crate) fn open<'a>(&self, settings: &'a VaultSettings) -> VaultCa<'a> {
        let VaultSettings { server, login, .. } = settings;
        let mut recent = self.recent.lock();
        let known = recent.iter().position(|known| known.client.is_for(server, login));
        let connection = known.and_then(|at| recent.remove(at)).unwrap_or_else(|| {
            let client = Client::new(server.clone(), login.clone(), self.host_cas.clone());
            Arc::new(Connection { client, issuer: tokio::sync::Mutex::default(), outage: Mutex::default() })
        });
        recent.push_front(connection.clone());
        recent.truncate(CONNECTIONS_MAX);
        VaultCa { connection, settings }
    }
}

pub(crate) struct VaultCa<'a> {
    connection: Arc<Connection>,
    pub(crate) settings: &'a VaultSettings,
}

impl VaultCa<'_> {
    pub(crate) fn root(&self) -> Result<Pki<'_>, RequestError> {
        let mount = self.settings.root.as_ref().ok_or_else(|| refused("RootPKIPath is not set"))?;
        Ok(Pki { client: &self.connection.client, mount })
    }

    fn intermediate(&self) -> Pki<'_> {
        Pki { client: &self.connection.client, mount: &self.settings.intermediate }
    }

    pub(crate) async fn renew_token(&self) -> Result<Option<Instant>, Error> {
        self.connection.client.renew_token().await
    }

    /// Whether Vault is considered down, so that requests fail without being sent.
    pub(crate) fn is_down(&self) -> bool {
        self.connection.outage.lock().is_some()
    }

    /// Returns the root and its issuer chain. Generates the root from `new` if the mount has none.
    pub(crate) async fn root_chain(&self, new: &NewCa, key: KeyKind) -> Result<String, RequestError> {
        let root = self.root()?;
        if let Some(chain) = root.ca_chain().await.map_err(refused)? {
            return Ok(chain);
        }
        root.generate_root(new, key).await.map_err(refused)?;
        tracing::info!(mount = %root.mount.path, "generated a root CA in Vault");
        root.ca_chain().await.map_err(refused)?.ok_or_else(|| refused("the root mount has no default issuer"))
    }

    /// Asks Vault to sign `csr` with `root`, producing the intermediate CA described by `ca`.
    pub(crate) async fn sign_intermediate(
        &self,
        root: &CaCert,
        csr: String,
        mut ca: NewCa,
        now: i64,
    ) -> Result<String, RequestError> {
        let parsed = Csr::parse(&csr).map_err(refused)?;
        ca.ttl = ttl_within(root, ca.ttl, now);
        let pem = self.root()?.sign_intermediate(&csr, &ca).await.map_err(refused)?;
        let checked = root.check_intermediate(&pem, &parsed, &ca.id.trust_domain).map_err(|why| {
            refused(format!(
                "{why}; if the root in Vault was replaced, set the CA configuration again to rotate to it"
            ))
        })?;
        Ok(checked.pem())
    }

    /// Creates an intermediate CA in Vault's PKI mount. `sign` takes its CSR and returns a certificate signed by `root`.
    pub(crate) async fn new_intermediate<F: Future<Output = Result<String, RequestError>>>(
        &self,
        ca: &NewCa,
        key: KeyKind,
        root: &CaCert,
        sign: impl FnOnce(String) -> F,
    ) -> Result<CaCert, RequestError> {
        let pki = self.intermediate();
        let (key_id, csr) = pki.generate_intermediate(ca, key, MOUNT_TTL).await.map_err(refused)?;
        let added = async {
            // Fail early if the Vault policy does not allow signing leaves.
            pki.write_leaf_role().await.map_err(refused)?;
            pki.issuer_ids().await.map_err(refused)?;
            let parsed = Csr::parse(&csr).map_err(refused)?;
            let pem = sign(csr).await?;
            let cert = root.check_intermediate(&pem, &parsed, &ca.id.trust_domain).map_err(refused)?;
            pki.import_issuer(&cert.pem()).await.map_err(refused)?;
            Ok(cert)
        }
        .await;
        if added.is_err()
            && let Err(error) = pki.delete_key(&key_id).await
        {
            tracing::debug!(%error, %key_id, "cannot delete an unused key in Vault");
        }
        added
    }

    /// Asks Vault whether it can sign with `intermediate`.
    pub(crate) async fn has_issuer(&self, intermediate: &CaCert) -> Result<bool, Error> {
        let found = async {
            let Some(id) = self.issuer_id(intermediate).await? else { return Ok(false) };
            match self.intermediate().issuer(&id).await {
                Ok(Issuer { can_sign: false, .. }) | Err(Error::Status { .. }) => {
                    *self.connection.issuer.lock().await = None;
                }
                other => return other.map(|_issuer| true),
            }
            Ok(self.issuer_id(intermediate).await?.is_some())
        }
        .await;
        *self.connection.outage.lock() =
            found.clone().err().filter(|error| matches!(error, Error::Timeout(_)));
        found
    }

    /// Returns the intermediate's issuer ID in Vault, or `None` if Vault cannot sign with it. Also creates the PKI role for leaves, because
    /// a mount that Consul set up lacks that role.
    async fn issuer_id(&self, intermediate: &CaCert) -> Result<Option<String>, Error> {
        let (pki, pem) = (self.intermediate(), intermediate.pem());
        let mut known = self.connection.issuer.lock().await;
        if let Some(known) = known.as_ref().filter(|known| known.mount == *pki.mount && known.pem == pem) {
            return Ok(Some(known.id.clone()));
        }
        for id in pki.issuer_ids().await? {
            let issuer = pki.issuer(&id).await?;
            if issuer.can_sign && CaCert::read(&issuer.certificate).is_ok_and(|c| c.pem() == pem) {
                pki.write_leaf_role().await?;
                *known = Some(KnownIssuer { mount: pki.mount.clone(), pem, id: id.clone() });
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// Signs a leaf for `id`, and checks that Vault added no names. `csr` holds the PEM text and the parsed CSR.
    pub(crate) async fn sign_leaf(
        &self,
        intermediate: &CaCert,
        csr: (&str, &Csr),
        id: &SpiffeId,
        ttl: Duration,
    ) -> Result<Leaf, Error> {
        if let Some(error) = self.connection.outage.lock().clone() {
            return Err(error);
        }
        let signed = async {
            let issuer = self.issuer_id(intermediate).await?.ok_or_else(|| {
                Error::Unusable("Vault no longer has the intermediate CA; the leader is replacing it".into())
            })?;
            let (pem, signed) = self.request_leaf(&issuer, csr, id, ttl).await?;
            intermediate.check_leaf(&pem, &signed, id).map_err(|why| Error::Malformed(why.to_string()))
        };
        let signed = timeout(TIMEOUT, signed).await.unwrap_or(Err(Error::Timeout(TIMEOUT.as_secs())));
        match &signed {
            Err(error @ Error::Timeout(_)) => *self.connection.outage.lock() = Some(error.clone()),
            // Forget the cached Vault issuer, because it or its role may have changed.
            // Skip that if the lock is held, since a lookup is then in progress.
            Err(Error::Status { .. } | Error::Malformed(_)) => {
                if let Ok(mut known) = self.connection.issuer.try_lock() {
                    *known = None;
                }
            }
            _ => {}
        }
        signed
    }

    /// Requests a leaf from Vault, and returns it with the SANs that it must have. If a DNS SAN is not a valid host name (say, it has an
    /// underscore), Vault is asked to copy the SANs from the CSR. If Vault refuses that, the invalid names are omitted.
    async fn request_leaf(
        &self,
        issuer: &str,
        (text, csr): (&str, &Csr),
        id: &SpiffeId,
        ttl: Duration,
    ) -> Result<(String, Csr), Error> {
        let (pki, mut signed) = (self.intermediate(), csr.clone());
        let omitted: Vec<String> = signed.dns_names.extract_if(.., |name| !is_host_name(name)).collect();
        if !omitted.is_empty() {
            if csr.has_only_names_of(id) {
                match pki.sign_leaf_as_requested(issuer, text, ttl).await {
                    // If Vault refuses, fall back to omitting the invalid names. A server's certificate is the exception, because it is
                    // useless without its only DNS name.
                    Err(error @ Error::Status { status: 400 | 403, .. })
                        if !matches!(id.who, Identity::Server { .. }) =>
                    {
                        tracing::warn!(%id, %error, "Vault does not sign the names in a CSR");
                    }
                    pem => return Ok((pem?, csr.clone())),
                }
            }
            tracing::warn!(%id, ?omitted, "a certificate omits names that Vault does not accept as host names");
        }
        Ok((pki.sign_leaf(issuer, (text, &signed), id, ttl).await?, signed))
    }

    /// Deletes the expired intermediates of `trust_domain`. Superseded but unexpired intermediates stay, because a restored snapshot may
    /// reference them.
    pub(crate) async fn delete_expired(
        &self,
        active: &CaCert,
        trust_domain: &str,
        now: i64,
    ) -> Result<(), Error> {
        let Some(successor) = self.issuer_id(active).await? else { return Ok(()) };
        let pki = self.intermediate();
        for id in pki.issuer_ids().await?.into_iter().filter(|id| *id != successor) {
            let issuer = pki.issuer(&id).await?;
            let is_expired = |cert: CaCert| cert.is_of(trust_domain) && cert.not_after() < now;
            if !issuer.key_id.is_empty() && CaCert::read(&issuer.certificate).is_ok_and(is_expired) {
                pki.delete_issuer(&issuer, &successor).await?;
            }
        }
        Ok(())
    }
}

/// `ttl`, shortened so that a certificate signed now expires before `issuer`.
pub(crate) fn ttl_within(issuer: &CaCert, ttl: Duration, now: i64) -> Duration {
    let left = issuer.not_after().saturating_sub(now).max(0);
    ttl.min(Duration::from_secs((left - (left / 4).min(SKEW_S)).unsigned_abs()))
}
