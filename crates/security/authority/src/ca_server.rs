//! The leader's handling of CA requests: signing leaves and intermediates, and configuration changes.

use crate::{
    ca_rotation::Primary,
    limit::Limit,
    peering::peering_name,
    unix_s,
    vault_ca::{Connections, ttl_within},
};
use acl::{Level, Permission, Resource};
use catalog::Store;
use connect_ca::{
    CaCert, CaError, Csr, Identity, Provider, Signer, Signing, SpiffeId, check_intermediate_csr,
    configured_cluster_id, trust_domain,
};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use rpc::{Consensus, ViewHub};
use runtime::{BoxFuture, RngSeed, WallClock};
use std::sync::{Arc, OnceLock};
use tls::HostAuthorities;
use types::{
    DatacenterName, Opaque, RequestError, SecretToken, Str, Tenancy,
    ca::{CSR_RATE_LIMITED, CaAnswer, CaConfig, CaProviderState, CaRequest, CaRoot, SignedLeaf},
    command::{Command, CommandResponse},
    primary::{self, PrimaryCommand},
};

/// Length of the random ID that makes a CA certificate's name unique.
const NAME_ID_CHARS: usize = 8;

/// CA settings. No `Debug`: `ca_config` may hold secrets.
#[derive(Clone)]
pub struct AuthorityConfig {
    /// The local datacenter.
    pub datacenter: DatacenterName,
    /// The primary datacenter, which owns the root CA.
    pub primary: DatacenterName,
    /// Whether the service mesh is enabled (`connect.enabled`).
    pub enabled: bool,
    /// The name of the CA provider (`connect.ca_provider`).
    pub ca_provider: Str,
    /// `connect.ca_config`, the CA's initial configuration.
    pub ca_config: Option<Opaque>,
    /// The ACL token for the leader's own requests to the primary datacenter.
    pub token: SecretToken,
}

impl AuthorityConfig {
    /// Whether the local datacenter is the primary, and so owns the root.
    pub fn is_primary(&self) -> bool {
        self.datacenter == self.primary
    }
}

/// The dependencies of the CA.
pub struct Deps {
    /// Read access to this server's state store.
    pub hub: Arc<ViewHub>,
    /// Proposes writes and confirms leadership.
    pub consensus: Arc<dyn Consensus>,
    /// The clock for certificate validity periods.
    pub clock: Arc<dyn WallClock>,
    /// Seed for CA names, the cluster ID and jitter.
    pub seed: RngSeed,
    /// The host's CAs, which verify Vault's certificate unless the configuration specifies others.
    pub host_cas: HostAuthorities,
}

/// A server's mesh CA. It is active only on the leader.
pub struct CertificateAuthority {
    pub(crate) config: AuthorityConfig,
    hub: Arc<ViewHub>,
    pub(crate) consensus: Arc<dyn Consensus>,
    pub(crate) clock: Arc<dyn WallClock>,
    rng: Mutex<ChaCha8Rng>,
    limit: Limit,
    /// Serializes CA changes.
    pub(crate) changing: tokio::sync::Mutex<()>,
    /// The error that currently prevents CA initialization, if any.
    problem: Mutex<Str>,
    /// Why the last check of Vault failed, if it did.
    pub(crate) vault_failure: Mutex<Option<String>>,
    /// Notified when a secondary datacenter stores a new CA configuration.
    pub(crate) reconfigured: tokio::sync::Notify,
    /// Wakes the Vault maintenance task after a change or a failure.
    pub(crate) check_vault: tokio::sync::Notify,
    pub(crate) vault: Connections,
    /// Set when `CaRotation` starts.
    pub(crate) primary: OnceLock<Primary>,
    /// The cluster ID to use if this server creates the first CA. It stays the same across retries, because an earlier attempt may have
    /// created a root in Vault that contains it.
    pub(crate) new_cluster_id: Str,
}

/// The type of identity that a request may obtain a leaf for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Workload,
    Agent,
    Server,
}

/// The CA's replicated state.
#[derive(Clone, PartialEq)]
pub(crate) struct Stored {
    pub(crate) config: CaConfig,
    pub(crate) state: CaProviderState,
    pub(crate) roots: Vec<CaRoot>,
}

impl Stored {
    pub(crate) fn of(store: &Store) -> Option<Self> {
        let (config, roots) = store.ca()?;
        let state = store.ca_provider_state()?.clone();
        Some(Self { config: config.clone(), state, roots: roots.to_vec() })
    }

    pub(crate) fn active(&self) -> Option<&CaRoot> {
        self.roots.iter().find(|r| r.active)
    }

    pub(crate) fn active_root(&self) -> Result<&CaRoot, RequestError> {
        self.active().ok_or_else(|| refused("there is no active root"))
    }

    pub(crate) fn provider(&self) -> Result<Provider, RequestError> {
        Provider::stored(&self.config, &self.state).map_err(refused)
    }

    pub(crate) fn signing_cert(&self) -> Result<CaCert, CaError> {
        CaCert::read(&self.state.root_pem)
    }

    /// The signing certificate with its private key, which only the built-in provider stores.
    pub(crate) fn signer(&self) -> Result<Signer, CaError> {
        Signer::read(&self.state.root_pem, &self.state.private_key_pem)
    }
}

pub(crate) fn refused(reason: impl std::fmt::Display) -> RequestError {
    RequestError::Refused(Str::from(reason.to_string()))
}

impl CertificateAuthority {
    /// Creates the CA.
    pub fn new(config: AuthorityConfig, deps: Deps) -> Arc<Self> {
        let Deps { hub, consensus, clock, seed, host_cas } = deps;
        let new_cluster_id = config.ca_config.as_ref().and_then(configured_cluster_id).unwrap_or_else(|| {
            uuid::Builder::from_random_bytes(seed.fork("cluster ID").random()).into_uuid().to_string().into()
        });
        Arc::new(Self {
            config,
            hub,
            consensus,
            clock,
            rng: Mutex::new(seed.fork("authority")),
            limit: Limit::default(),
            changing: tokio::sync::Mutex::default(),
            problem: Mutex::default(),
            vault_failure: Mutex::default(),
            reconfigured: tokio::sync::Notify::new(),
            check_vault: tokio::sync::Notify::new(),
            vault: Connections::new(host_cas),
            primary: OnceLock::new(),
            new_cluster_id,
        })
    }

    /// Reads the CA's state linearizably.
    pub(crate) async fn stored(&self) -> Result<Option<Stored>, RequestError> {
        // A new leader may not have applied all entries from the previous term yet.
        self.consensus.read_point().await?;
        Ok(Stored::of(&self.hub.load()))
    }

    pub(crate) fn check_enabled(&self) -> Result<(), RequestError> {
        if !self.config.enabled {
            return Err(refused("Connect must be enabled in order to use this endpoint"));
        }
        Ok(())
    }

    async fn ready(&self) -> Result<Stored, RequestError> {
        self.check_enabled()?;
        self.stored().await?.ok_or_else(|| {
            let problem = self.problem.lock();
            match problem.as_str() {
                "" => refused("the certificate authority is not initialized yet, try again later"),
                reason => refused(format!("the certificate authority is not initialized yet: {reason}")),
            }
        })
    }

    /// Why the CA could not be set up or maintained, when this server last tried as the leader.
    pub fn failure(&self) -> Option<String> {
        let problem = Some(self.problem.lock().to_string()).filter(|problem| !problem.is_empty());
        self.vault_failure.lock().clone().or(problem)
    }

    /// Records the CA initialization error to return to clients. Returns whether it differs from the previous error.
    pub(crate) fn set_problem(&self, reason: &str) -> bool {
        let mut problem = self.problem.lock();
        let changed = problem.as_str() != reason;
        *problem = Str::new(reason);
        changed
    }

    pub(crate) fn jitter_seed(&self) -> u64 {
        self.rng.lock().random()
    }

    /// Returns a random alphanumeric ID for a CA certificate's name.
    pub(crate) fn name_id(&self) -> String {
        let mut rng = self.rng.lock();
        (0..NAME_ID_CHARS).map(|_| char::from_digit(rng.random_range(0..36), 36).unwrap_or('0')).collect()
    }

    /// Allocates a serial number. Returns the Raft index of the allocation, and the number.
    pub(crate) async fn serial(&self) -> Result<(u64, u64), RequestError> {
        match self.consensus.propose(Command::CaSerial).await? {
            (index, CommandResponse::Number(serial)) => Ok((index, serial)),
            (_, other) => Err(RequestError::Malformed(Str::from(format!("serial number: {other:?}")))),
        }
    }

    /// Stores the CA's state atomically, with check-and-set on the index `expect`.
    pub(crate) async fn store(&self, expect: u64, new: Stored) -> Result<(), RequestError> {
        let Stored { config, state, roots } = new;
        // In a secondary, the local trust domain is the only record of which cluster the primary was.
        let before = self.hub.load().trust_domain();
        if !self.config.is_primary()
            && !before.is_empty()
            && before != trust_domain(&config.cluster_id)
            && self.consensus.refusal(primary::FORMAT).is_none()
        {
            self.consensus.propose(Command::Primary(PrimaryCommand::Keep)).await?;
        }
        let command = Command::CaSet { expect_index: expect, config, state, roots };
        let stored = self.consensus.propose(command).await;
        self.check_vault.notify_one();
        match stored? {
            (_, CommandResponse::Bool(false)) => {
                Err(refused("the certificate authority was changed at the same time, try again"))
            }
            (_, CommandResponse::Refused(text)) => Err(RequestError::Refused(text)),
            _ => Ok(()),
        }
    }

    async fn sign(&self, text: &str, subject: Subject) -> Result<SignedLeaf, RequestError> {
        let csr = Csr::parse(text).map_err(refused)?;
        let stored = self.ready().await?;
        let domain = trust_domain(&stored.config.cluster_id);
        let id = self.identity(&csr, &domain, subject)?;
        let Provider { settings, vault, .. } = stored.provider()?;
        let Some(_permit) = self.limit.admit(&settings, &id.to_string()).await else {
            return Err(refused(CSR_RATE_LIMITED));
        };
        let signer = stored.signing_cert().map_err(refused)?;
        let active = stored.active_root()?;
        let now = unix_s(&*self.clock);
        for (kind, end) in [("root", active.not_after), ("intermediate", signer.not_after())] {
            if end <= now {
                return Err(refused(format!("{kind} expired: it ended at {end} (Unix time)")));
            }
        }
        let (leaf, index) = if let Some(vault) = &vault {
            let ttl = ttl_within(&signer, settings.leaf_ttl, now);
            let leaf = self.vault.open(vault).sign_leaf(&signer, (text, &csr), &id, ttl).await.map_err(
                |reason| {
                    self.check_vault.notify_one();
                    refused(format!("cannot sign the certificate: {reason}"))
                },
            )?;
            // Vault chose the serial number.
            // Allocate a local one anyway, because that Raft write gives the leaf a new index for blocking queries.
            (leaf, self.serial().await?.0)
        } else {
            let (index, serial) = self.serial().await?;
            let signing = Signing { serial, now, ttl: settings.leaf_ttl };
            (stored.signer().and_then(|key| key.leaf(&csr, &id, signing)).map_err(refused)?, index)
        };
        let mut cert_pem = leaf.cert_pem;
        for pem in &active.intermediate_certs {
            cert_pem.push_str(pem);
        }
        Ok(SignedLeaf {
            serial_number: Str::from(leaf.serial_number),
            cert_pem: Str::from(cert_pem),
            signing_key_id: Str::new(signer.key_id()),
            uri: Str::from(id.to_string()),
            valid_after: leaf.not_before,
            valid_before: leaf.not_after,
            index,
        })
    }

    /// Validates that this CA may issue a leaf for the CSR, and returns its SPIFFE ID.
    fn identity(&self, csr: &Csr, domain: &str, subject: Subject) -> Result<SpiffeId, RequestError> {
        let id = &csr.id;
        let (is_allowed, expected) = match subject {
            Subject::Workload => (
                matches!(id.who, Identity::Service { .. } | Identity::MeshGateway { .. }),
                "a service or a mesh gateway",
            ),
            Subject::Agent => (matches!(id.who, Identity::Agent { .. }), "an agent"),
            Subject::Server => (matches!(id.who, Identity::Server { .. }), "a server"),
        };
        if !is_allowed {
            return Err(refused(format!("SPIFFE ID in CSR must be {expected}: {id}")));
        }
        let (requested, local) = (id.datacenter().unwrap_or_default(), self.config.datacenter.as_str());
        if !requested.eq_ignore_ascii_case(local) {
            return Err(refused(format!(
                "SPIFFE ID in CSR from a different datacenter: {requested}, we are {local}"
            )));
        }
        // Reserve the DNS names that servers authenticate with, so that other callers cannot impersonate a server.
        let peering = format!(".peering.{domain}");
        let is_reserved =
            |name: &str| name.starts_with("server.") || name.trim_end_matches('.').ends_with(&peering);
        if subject == Subject::Server {
            let name = peering_name(&self.config.datacenter, domain);
            if csr.dns_names != [name.as_str()] || !csr.addresses.is_empty() {
                return Err(refused(format!("CSR SAN of a server must carry only the name {name}")));
            }
        } else if let Some(name) = csr.dns_names.iter().find(|n| is_reserved(&n.to_ascii_lowercase())) {
            return Err(refused(format!("CSR SAN must not carry the name of a server: {name}")));
        }
        if matches!(id.who, Identity::Agent { .. }) {
            // Agents send their CSR before they know the trust domain, so fill it in.
            return Ok(SpiffeId { trust_domain: domain.to_owned(), who: id.who.clone() });
        }
        if id.trust_domain != domain {
            return Err(refused(format!(
                "SPIFFE ID in CSR from a different trust domain: {}, we are {domain}",
                id.trust_domain
            )));
        }
        Ok(id.clone())
    }

    async fn sign_intermediate(&self, text: &str) -> Result<Str, RequestError> {
        let csr = Csr::parse(text).map_err(refused)?;
        if !self.config.is_primary() {
            return Err(refused(format!(
                "only the primary datacenter signs intermediate CAs, and that is {}, not {}: check primary_datacenter in the requesting datacenter",
                self.config.primary, self.config.datacenter
            )));
        }
        let stored = self.ready().await?;
        let Provider { settings, vault, .. } = stored.provider()?;
        let (domain, now) = (trust_domain(&stored.config.cluster_id), unix_s(&*self.clock));
        let pem = if let Some(vault) = &vault {
            check_intermediate_csr(&csr, &domain).map_err(refused)?;
            let root = CaCert::read(&stored.active_root()?.root_cert).map_err(refused)?;
            let ca = self.new_ca("sec", &stored.config.cluster_id, settings.intermediate_ttl);
            self.vault.open(vault).sign_intermediate(&root, text.to_owned(), ca, now).await?
        } else {
            let signer = stored.signer().map_err(refused)?;
            let (_, serial) = self.serial().await?;
            let signing = Signing { serial, now, ttl: settings.intermediate_ttl };
            signer.intermediate(&csr, &domain, signing).map_err(refused)?
        };
        tracing::info!("signed the certificate authority of a secondary datacenter");
        Ok(Str::from(pem))
    }
}

impl rpc::Authority for CertificateAuthority {
    fn needs(&self, csr: &str) -> Result<Permission, RequestError> {
        let csr = Csr::parse(csr).map_err(refused)?;
        match &csr.id.who {
            Identity::Service { partition, namespace, service, .. } => {
                let owner = Tenancy::new(partition, namespace);
                Ok(Permission::named(Resource::Service, Level::Write, &owner, service))
            }
            Identity::Agent { partition, node, .. } => {
                Ok(Permission::named(Resource::Node, Level::Write, &Tenancy::new(partition, ""), node))
            }
            Identity::MeshGateway { partition, .. } => Ok(Permission {
                tenancy: Tenancy::new(partition, ""),
                ..Permission::of(Resource::Mesh, Level::Write)
            }),
            Identity::Server { .. } | Identity::Signing => Err(acl::denied()),
        }
    }

    fn authority(
        &self,
        _datacenter: Option<&str>,
        _token: &SecretToken,
        request: CaRequest,
    ) -> BoxFuture<'_, Result<CaAnswer, RequestError>> {
        Box::pin(async move {
            match request {
                CaRequest::Sign { csr } => self.sign(&csr, Subject::Workload).await.map(CaAnswer::Leaf),
                CaRequest::SignIntermediate { csr } => {
                    self.sign_intermediate(&csr).await.map(CaAnswer::Intermediate)
                }
                CaRequest::Enroll { csr } => self.sign(&csr, Subject::Agent).await.map(CaAnswer::Leaf),
                CaRequest::SignServer { csr } => self.sign(&csr, Subject::Server).await.map(CaAnswer::Leaf),
                CaRequest::Configure(update) => self.configure(update).await.map(|()| CaAnswer::Done),
            }
        })
    }
}
