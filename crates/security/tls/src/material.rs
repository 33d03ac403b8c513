//! The rustls configurations built from the agent's TLS files.

use crate::{
    auto_encrypt::{self, Enrollment, Learned},
    handshake::Lane,
    load::{self, ErrorContext, LocalIdentity},
    requirements,
    settings::{LoadError, Part, Settings},
    suites,
    verify::{AcceptAny, ClientVerifier, ServerVerifier},
};
use runtime::WallClock;
use rustls::{
    ClientConfig, RootCertStore, ServerConfig,
    sign::{CertifiedKey, SingleCertAndKey},
    time_provider::TimeProvider,
};
use rustls_pki_types::UnixTime;
use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

/// One of the agent's own certificates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OwnCertificate {
    /// The section of the `tls` stanza.
    pub part: &'static str,
    /// The path of the certificate (`cert_file`).
    pub file: PathBuf,
    /// The certificate's names, comma-separated.
    pub names: String,
    /// The subject of a CA above it that expires first. The times are then those of that CA.
    pub expiring_issuer: Option<String>,
    /// The start of validity, in Unix seconds.
    pub not_before: i64,
    /// The end of validity, in Unix seconds.
    pub not_after: i64,
}

/// A snapshot of all TLS configurations, which [`crate::Tls`] swaps atomically.
#[derive(Default)]
pub struct Material {
    pub(crate) settings: Settings,
    pub(crate) rpc_server: Option<Arc<ServerConfig>>,
    pub(crate) rpc_client: Option<Arc<ClientConfig>>,
    /// For servers that refuse plaintext, if this agent has a certificate and does not use TLS otherwise.
    pub(crate) rpc_on_demand: Option<Arc<ClientConfig>>,
    /// Server configuration for connections that may come through a mesh gateway. It always requires a client certificate. `None` if
    /// the agent has no certificate or no CAs.
    pub(crate) rpc_tunnel: Option<Arc<ServerConfig>>,
    /// Client configurations for tunnels, one per [`Lane`]. They always verify the server's certificate and name.
    pub(crate) tunnel_clients: Option<[Arc<ClientConfig>; Lane::ALL.len()]>,
    /// Server configuration for clients that request their first certificate, if that is enabled.
    pub(crate) rpc_enroll: Option<Arc<ServerConfig>>,
    /// Client configuration with which this agent requests its own certificate, if that is enabled.
    pub(crate) rpc_enroll_client: Option<Arc<ClientConfig>>,
    /// The trust settings sent to enrolling clients.
    pub(crate) enrollment: Enrollment,
    pub(crate) https: Option<Arc<ServerConfig>>,
    pub(crate) grpc: Option<Arc<ServerConfig>>,
    /// The CAs of `internal_rpc`. Health checks may use them, and the certificate below.
    pub(crate) roots: Option<Arc<RootCertStore>>,
    pub(crate) key: Option<Arc<SingleCertAndKey>>,
    pub(crate) own: Vec<OwnCertificate>,
}

impl fmt::Debug for Material {
    /// Omits private keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Material").field("own", &self.own).finish_non_exhaustive()
    }
}

/// Adapts the agent's clock for rustls, so that certificate validity follows simulated time.
pub(crate) struct Clock(pub(crate) Arc<dyn WallClock>);

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.unix_ms())))
    }
}

/// The loaded CAs and certificate of one `tls` section.
struct Loaded {
    roots: Option<Arc<RootCertStore>>,
    /// The CAs that verify client certificates.
    client_roots: Option<Arc<RootCertStore>>,
    own: Option<LocalIdentity>,
    /// Whether the certificate is issued by the servers, through `auto_encrypt` or `auto_config`.
    learns: bool,
}

impl Loaded {
    /// Loads the `tls` section of an API listener, which trusts only its configured CAs. With `auto_cert`, a listener without a configured
    /// certificate uses the one from `auto_encrypt`.
    fn read(part: &Part, learned: &Learned, learns: bool, auto_cert: bool) -> Result<Self, LoadError> {
        let own = learned.own.clone().filter(|_| auto_cert);
        Self::read_with(part, &Learned { own, ..Learned::default() }, learns)
    }

    fn read_with(part: &Part, learned: &Learned, learns: bool) -> Result<Self, LoadError> {
        let provider = suites::provider(part)?;
        let roots = auto_encrypt::with(load::authorities(part)?, &learned.server_authorities)?;
        let client_roots = auto_encrypt::with(roots.clone(), &learned.client_authorities)?.map(Arc::new);
        let roots = roots.map(Arc::new);
        let own = match (load::own(part, &provider)?, &learned.own) {
            (None, Some((chain, key))) => Some(auto_encrypt::own(chain, key, &provider)?),
            (own, _) => own,
        };
        requirements::verification(part, roots.is_some(), own.is_some() || learns)?;
        Ok(Self { roots, client_roots, own, learns })
    }

    fn resolver(&self) -> Option<Arc<SingleCertAndKey>> {
        let own = self.own.as_ref()?;
        Some(Arc::new(SingleCertAndKey::from(CertifiedKey::new(own.key.cert.clone(), own.key.key.clone()))))
    }

    /// Builds the server configuration; `None` without a certificate.
    fn server(&self, part: &Part, clock: &Arc<Clock>) -> Result<Option<Arc<ServerConfig>>, LoadError> {
        let Some(resolver) = self.resolver() else { return Ok(None) };
        let fail = |e: &dyn fmt::Display| ErrorContext(part.name).plain(format!("TLS cannot be set up: {e}"));
        let provider = Arc::new(suites::provider(part)?);
        let builder = ServerConfig::builder_with_details(provider.clone(), clock.clone())
            .with_protocol_versions(suites::versions(part))
            .map_err(|e| fail(&e))?;
        let builder = match &self.client_roots {
            Some(roots) if part.verify_incoming => {
                let verifier = ClientVerifier::new(roots, &provider).map_err(|e| fail(&e))?;
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
            _ => builder.with_no_client_auth(),
        };
        Ok(Some(Arc::new(builder.with_cert_resolver(resolver))))
    }

    /// Builds the client configuration; `None` if outgoing connections do not use TLS.
    fn client(
        &self,
        part: &Part,
        names: bool,
        clock: &Arc<Clock>,
    ) -> Result<Option<Arc<ClientConfig>>, LoadError> {
        let secured = part.verify_outgoing || (self.learns && self.own.is_some());
        let Some(roots) = self.roots.clone().filter(|_| secured) else { return Ok(None) };
        let fail = |e: &dyn fmt::Display| ErrorContext(part.name).plain(format!("TLS cannot be set up: {e}"));
        let provider = Arc::new(suites::provider(part)?);
        let algorithms = provider.signature_verification_algorithms;
        let builder = ClientConfig::builder_with_details(provider, clock.clone())
            .with_protocol_versions(suites::versions(part))
            .map_err(|e| fail(&e))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier { roots, algorithms, names }));
        let mut config = match self.resolver() {
            Some(resolver) => builder.with_client_cert_resolver(resolver),
            None => builder.with_no_client_auth(),
        };
        // A resumed session would skip verifying the certificates, which may have been replaced.
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Some(Arc::new(config)))
    }
}

impl Material {
    /// Loads all configured files, and adds the material received at run time.
    pub(crate) fn load(settings: Settings, clock: &Arc<Clock>, learned: &Learned) -> Result<Self, LoadError> {
        let names = settings.verify_server_hostname || learned.verify_server_hostname;
        let (rpc, https, grpc) = (
            Loaded::read_with(&settings.internal_rpc, learned, settings.learns)?,
            Loaded::read(&settings.https, learned, settings.learns, true)?,
            Loaded::read(&settings.grpc, learned, settings.learns, settings.grpc_auto_cert)?,
        );
        let mut own = Vec::new();
        for (part, loaded) in
            [(&settings.internal_rpc, &rpc), (&settings.https, &https), (&settings.grpc, &grpc)]
        {
            // Several sections may share the `auto_encrypt` certificate, so list it only under `internal_rpc`.
            let listed = part.name == settings.internal_rpc.name || part.cert_file.is_some();
            own.extend(loaded.own.as_ref().filter(|_| listed).map(|o| OwnCertificate {
                part: part.name,
                file: o.file.clone(),
                names: o.facts.shown(),
                expiring_issuer: o.expiring_issuer.as_ref().map(|ca| ca.subject.clone()),
                not_before: o.expiring_issuer.as_ref().unwrap_or(&o.facts).not_before,
                not_after: o.expiring_issuer.as_ref().unwrap_or(&o.facts).not_after,
            }));
        }
        let with_alpn = |config: Option<Arc<ServerConfig>>, protocols: &[&[u8]]| {
            config.map(|config| {
                let mut config = ServerConfig::clone(&config);
                config.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
                Arc::new(config)
            })
        };
        let https = with_alpn(https.server(&settings.https, clock)?, &[b"h2", b"http/1.1"]);
        let grpc = with_alpn(grpc.server(&settings.grpc, clock)?, &[b"h2"]);
        let tunnel = Part { verify_incoming: true, verify_outgoing: true, ..settings.internal_rpc.clone() };
        let (rpc_tunnel, tunnel_clients) = match (&rpc.own, &rpc.roots) {
            (Some(_), Some(_)) => (rpc.server(&tunnel, clock)?, rpc.client(&tunnel, true, clock)?),
            _ => (None, None),
        };
        let rpc_tunnel = rpc_tunnel.map(|config| {
            let mut config = ServerConfig::clone(&config);
            config.alpn_protocols = Lane::ALL.map(|lane| lane.alpn().to_vec()).into();
            Arc::new(config)
        });
        let tunnel_clients = tunnel_clients.map(|config| {
            Lane::ALL.map(|lane| {
                let mut config = ClientConfig::clone(&config);
                config.alpn_protocols = vec![lane.alpn().to_vec()];
                Arc::new(config)
            })
        });
        let open = Part { verify_incoming: false, ..settings.internal_rpc.clone() };
        let accepts_enrollment = settings.enrolls || settings.auto_config_server;
        let rpc_enroll = if accepts_enrollment { rpc.server(&open, clock)? } else { None };
        let rpc_enroll_client =
            if settings.learns { Some(enrollment_client(&settings, &rpc, names, clock)?) } else { None };
        let rpc_client = rpc.client(&settings.internal_rpc, names, clock)?;
        let rpc_on_demand =
            if rpc_client.is_none() && rpc.own.is_some() { rpc.client(&tunnel, names, clock)? } else { None };
        let enrollment = Enrollment {
            authorities: load::authority_texts(&settings.internal_rpc),
            verify_server_hostname: settings.verify_server_hostname,
        };
        Ok(Self {
            rpc_server: rpc.server(&settings.internal_rpc, clock)?,
            rpc_tunnel,
            tunnel_clients,
            rpc_client,
            rpc_on_demand,
            rpc_enroll,
            rpc_enroll_client,
            enrollment,
            https,
            grpc,
            roots: rpc.roots.clone(),
            key: rpc.resolver(),
            own,
            settings,
        })
    }
}

/// Builds the client configuration for enrollment. It has no client certificate, and verifies the server only with `verify_outgoing`.
fn enrollment_client(
    settings: &Settings,
    rpc: &Loaded,
    names: bool,
    clock: &Arc<Clock>,
) -> Result<Arc<ClientConfig>, LoadError> {
    let part = &settings.internal_rpc;
    let fail = |e: &dyn fmt::Display| ErrorContext(part.name).plain(format!("TLS cannot be set up: {e}"));
    let provider = Arc::new(suites::provider(part)?);
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_details(provider, clock.clone())
        .with_protocol_versions(suites::versions(part))
        .map_err(|e| fail(&e))?
        .dangerous();
    let names = names || settings.auto_config_client;
    let builder = match rpc.roots.clone().filter(|_| part.verify_outgoing) {
        None if settings.auto_config_client => {
            return Err(ErrorContext(part.name).plain("auto_config requires verify_outgoing and a CA"));
        }
        Some(roots) => {
            builder.with_custom_certificate_verifier(Arc::new(ServerVerifier { roots, algorithms, names }))
        }
        None => builder.with_custom_certificate_verifier(Arc::new(AcceptAny)),
    };
    Ok(Arc::new(builder.with_no_client_auth()))
}
