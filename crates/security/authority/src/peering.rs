//! The certificate that a server presents to peered clusters.
//!
//! With the built-in provider, every server holds the CA's key and signs its own certificate when a peer connects. This needs neither a
//! leader nor a Raft write, and picks up a CA rotation at the next handshake.
//! With Vault, each server requests its certificate from the leader in advance.

use crate::{ca_server::Stored, schedule, unix_s};
use connect_ca::{Csr, Identity, KeyPair, Settings, Signing, SpiffeId, key_pem, leaf_csr, trust_domain};
use parking_lot::Mutex;
use poll::Backoff;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rpc::ViewHub;
use runtime::{RngSeed, Tasks, WallClock};
use std::{error::Error, fmt, sync::Arc, time::Duration};
use tls::PeeringCertificateError;
use types::{
    DatacenterName, SecretToken, Str,
    ca::{CaAnswer, CaRequest},
};

/// The interval for checking the certificate against the local CA state, and the maximum backoff after a failed request.
const PERIOD: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));
/// A bit set in random serial numbers, so that they cannot collide with the CA's sequential serial numbers.
const SERIAL_MARK: u64 = 1 << 62;

/// Issues and renews this server's peering certificate.
pub struct PeeringLeaf {
    datacenter: DatacenterName,
    hub: Arc<ViewHub>,
    clock: Arc<dyn WallClock>,
    rng: Mutex<ChaCha8Rng>,
    cached: Mutex<Option<Issued>>,
}

struct Issued {
    chain: Str,
    key: SecretToken,
    /// The CA certificate that signed the leaf.
    issuer: Str,
    /// When to renew the certificate, in Unix seconds.
    renew_at: i64,
    /// When the certificate expires, in Unix seconds.
    not_after: i64,
}

impl Issued {
    fn is_current(&self, issuer: &str, now: i64) -> bool {
        self.issuer == issuer && now < self.renew_at
    }
}

/// The name by which peers dial the servers of a datacenter.
pub(crate) fn peering_name(datacenter: &DatacenterName, trust_domain: &str) -> String {
    format!("server.{}.peering.{trust_domain}", datacenter.folded())
}

impl fmt::Debug for PeeringLeaf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeeringLeaf").finish_non_exhaustive()
    }
}

impl PeeringLeaf {
    /// Creates the issuer. No certificate is issued until [`Self::current`] or [`Self::start`] is called.
    pub fn new(
        datacenter: DatacenterName,
        hub: Arc<ViewHub>,
        clock: Arc<dyn WallClock>,
        seed: RngSeed,
    ) -> Self {
        Self {
            datacenter,
            hub,
            clock,
            rng: Mutex::new(seed.fork("peering serial")),
            cached: Mutex::default(),
        }
    }

    /// Returns the peering certificate chain, signed by the active CA, and its private key, both as PEM.
    ///
    /// # Errors
    /// The CA is not initialized, or cannot sign.
    pub fn current(&self) -> Result<(Str, SecretToken), PeeringCertificateError> {
        let stored = Stored::of(&self.hub.load()).ok_or(PeeringCertificateError::NoCa)?;
        let now = unix_s(&*self.clock);
        let mut cached = self.cached.lock();
        let issued = match cached.take() {
            Some(issued) if issued.is_current(&stored.state.root_pem, now) => issued,
            Some(issued) if stored.config.is_vault() && now < issued.not_after => issued,
            _ if stored.config.is_vault() => return Err(PeeringCertificateError::AwaitingVault),
            _ => self.issue(&stored, now).map_err(|e| PeeringCertificateError::Signing(e.to_string()))?,
        };
        let issued = cached.insert(issued);
        Ok((issued.chain.clone(), issued.key.clone()))
    }

    /// Starts the task that asks `leader` to sign the peering certificate when the CA provider is Vault.
    pub fn start(self: Arc<Self>, leader: Arc<dyn rpc::Authority>, tasks: &Tasks) {
        tasks.spawn_cancellable("peering certificate", async move { self.keep_signed(&*leader).await });
    }

    async fn keep_signed(&self, leader: &dyn rpc::Authority) {
        let (mut backoff, mut logged) = (PERIOD, String::new());
        loop {
            let applied = self.hub.applied();
            let Some(stored) = Stored::of(&self.hub.load()) else {
                self.hub.wait_applied(applied + 1).await;
                continue;
            };
            let is_current =
                |issued: &Issued| issued.is_current(&stored.state.root_pem, unix_s(&*self.clock));
            if stored.config.is_vault() && !self.cached.lock().as_ref().is_some_and(is_current) {
                match self.request(&stored, leader).await.map_err(|error| error.to_string()) {
                    Ok(issued) => {
                        *self.cached.lock() = Some(issued);
                        backoff.reset();
                        logged.clear();
                    }
                    Err(error) => {
                        if error != logged {
                            tracing::warn!(%error, "cannot obtain this server's peering certificate, trying again");
                        }
                        backoff.advance();
                        logged = error;
                    }
                }
            }
            tokio::time::sleep(backoff.delay()).await;
        }
    }

    async fn request(&self, stored: &Stored, leader: &dyn rpc::Authority) -> Result<Issued, Box<dyn Error>> {
        let (key, _, csr) = self.csr(stored)?;
        let request = CaRequest::SignServer { csr: csr.into() };
        let CaAnswer::Leaf(leaf) = leader.authority(None, &SecretToken::default(), request).await? else {
            return Err("leaf certificate expected".into());
        };
        Ok(Issued {
            chain: leaf.cert_pem,
            key: SecretToken::new(key_pem(&key).ok_or("the key has no PEM form")?),
            issuer: stored.state.root_pem.clone(),
            renew_at: schedule::renew_at(leaf.valid_after, leaf.valid_before, 0.0),
            not_after: leaf.valid_before,
        })
    }

    fn csr(&self, stored: &Stored) -> Result<(KeyPair, SpiffeId, String), Box<dyn Error>> {
        let trust_domain = trust_domain(&stored.config.cluster_id);
        let name = peering_name(&self.datacenter, &trust_domain);
        let id =
            SpiffeId { trust_domain, who: Identity::Server { datacenter: self.datacenter.folded().into() } };
        let key = connect_ca::generate_key()?;
        let csr = leaf_csr(&key, &id, &[name], &[])?;
        Ok((key, id, csr))
    }

    fn issue(&self, stored: &Stored, now: i64) -> Result<Issued, Box<dyn Error>> {
        let (key, id, csr) = self.csr(stored)?;
        let csr = Csr::parse(&csr)?;
        let serial = self.rng.lock().random_range(SERIAL_MARK..2 * SERIAL_MARK);
        let signing = Signing { serial, now, ttl: Settings::of(&stored.config)?.leaf_ttl };
        let leaf = stored.signer()?.leaf(&csr, &id, signing)?;
        let mut chain = leaf.cert_pem;
        chain.extend(
            stored.active().ok_or("there is no active root")?.intermediate_certs.iter().map(Str::as_str),
        );
        Ok(Issued {
            chain: chain.into(),
            key: SecretToken::new(key_pem(&key).ok_or("the key has no PEM form")?),
            issuer: stored.state.root_pem.clone(),
            renew_at: schedule::renew_at(leaf.not_before, leaf.not_after, 0.0),
            not_after: leaf.not_after,
        })
    }
}
