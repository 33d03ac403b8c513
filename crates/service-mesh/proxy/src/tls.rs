//! Builds rustls configurations from the TLS settings of listeners and clusters.

mod params;
mod secrets;
mod verify;

pub(crate) use secrets::{Environment, Secrets};

use connect_ca::CertFacts;
use parking_lot::Mutex;
use proxy_core::connection::{PeerCertificate, Session};
use proxy_plan::{ClientAuth, ClientTls, ServerTls, Str, Trust};
use rustls::{
    ClientConfig, ProtocolVersion, ServerConfig, ServerConnection,
    client::Resumption,
    server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use std::sync::Arc;

/// Plaintext bytes in a full TLS record, chosen so that the record fits a 16 KiB allocation.
///
/// It is deliberately not a multiple of the page size. With such a size, the 5-byte record header would offset each copy's destination from
/// its source by five bytes within a page. That is the slowest case of `rep movsb` on AMD Zen 3.
pub(crate) const RECORD_BYTES: usize = (16 << 10) - 64;
/// `RECORD_BYTES` as a rustls fragment size, which includes the record header.
const FRAGMENT_SIZE: Option<usize> = Some(RECORD_BYTES + 5);
/// The size of each cluster's TLS session cache.
const CLIENT_SESSIONS: usize = 16;

/// A rustls configuration that is built on first use, and rebuilt when a secret changes. A rebuild starts a new session cache, so a session
/// is never resumed under different roots.
pub(crate) struct Cached<T>(Mutex<Option<(u64, Built<T>)>>);

type Built<T> = Result<Arc<T>, Str>;

impl<T> Default for Cached<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T> Cached<T> {
    pub(crate) fn get(
        &self,
        secrets: &Secrets,
        build: impl FnOnce() -> Result<T, String>,
    ) -> Result<Arc<T>, Str> {
        let (generation, mut known) = (secrets.generation(), self.0.lock());
        known.take_if(|(built, _)| *built != generation);
        let (_, config) = known.get_or_insert_with(|| {
            let built = build().inspect_err(|why| tracing::error!("cannot use key material: {why}"));
            (generation, built.map(Arc::new).map_err(Str::from))
        });
        config.clone()
    }
}

pub(crate) struct Server {
    config: Arc<ServerConfig>,
    /// The fallback for clients with no ALPN protocol in common, which rustls would reject but Envoy accepts.
    without_alpn: Arc<ServerConfig>,
    own_uri: Str,
}

impl Server {
    pub(crate) fn new(plan: &ServerTls, secrets: &Secrets) -> Result<Self, String> {
        let provider = Arc::new(params::provider(&plan.params));
        let trusting = |roots| WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        let algorithms = provider.signature_verification_algorithms;
        let clients: Result<Arc<dyn ClientCertVerifier>, _> = match &plan.clients {
            ClientAuth::Anonymous => Ok(WebPkiClientVerifier::no_client_auth()),
            ClientAuth::Mesh(roots) | ClientAuth::Peer(roots, _) => {
                trusting(verify::store(&secrets.roots(roots)?)?).build()
            }
            ClientAuth::Ca { roots, optional, accept_untrusted } => {
                let pinned = secrets::certificates(roots)?;
                tls::ClientVerifier::new(&verify::store(roots)?, &provider).map(|by_chain| {
                    let (optional, accept_untrusted) = (*optional, *accept_untrusted);
                    Arc::new(verify::EdgeClient { by_chain, pinned, optional, accept_untrusted, algorithms })
                        as _
                })
            }
        };
        let certificates = secrets.usable_certificates(&plan.certificates)?;
        let facts = |own: &CertifiedKey| {
            own.cert.first().and_then(|leaf| CertFacts::read(leaf).ok()).unwrap_or_default()
        };
        let own_uri = certificates
            .first()
            .and_then(|own| facts(own).uris.into_iter().next())
            .unwrap_or_default()
            .into();
        let certificates = certificates.into_iter().map(|own| (facts(&own).server_names(), own)).collect();
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&params::versions(&plan.params))
            .map_err(|e| e.to_string())?
            .with_client_cert_verifier(clients.map_err(|e| e.to_string())?)
            .with_cert_resolver(Arc::new(ByName(certificates)));
        // Use the server's cipher suite order, which prefers ChaCha20. Envoy connects with TLS 1.2 and would otherwise pick AES-GCM, under
        // which a connection must end after a limited number of records.
        config.ignore_client_order = true;
        config.max_fragment_size = FRAGMENT_SIZE;
        let without_alpn = Arc::new(config.clone());
        config.alpn_protocols = plan.alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
        Ok(Self { config: Arc::new(config), without_alpn, own_uri })
    }

    pub(crate) fn config_for(&self, hello: &ClientHello<'_>) -> Arc<ServerConfig> {
        let is_own = |offered: &[u8]| self.config.alpn_protocols.iter().any(|own| own == offered);
        if hello.alpn().is_some_and(|mut all| all.any(is_own)) { &self.config } else { &self.without_alpn }
            .clone()
    }

    /// Returns the session details of a completed handshake.
    pub(crate) fn session(&self, plan: &ServerTls, connection: &ServerConnection) -> Session {
        let peer = connection.peer_certificates().and_then(|chain| {
            let leaf = chain.first()?;
            let CertFacts { subject, issuer, uris, dns_names, .. } = CertFacts::read(leaf).ok()?;
            let hash = ring::digest::digest(&ring::digest::SHA256, leaf).as_ref().try_into().ok()?;
            let chain = chain.iter().map(|der| der.to_vec()).collect();
            Some(PeerCertificate { chain, hash, subject, issuer, uris, dns_names })
        });
        let is_old = connection.protocol_version() == Some(ProtocolVersion::TLSv1_2);
        let version = if is_old { "TLSv1.2" } else { "TLSv1.3" };
        Session { version, own_uri: self.own_uri.clone(), auth: plan.clients.clone(), peer }
    }
}

/// Selects a certificate by SNI: the first exact match, else the first wildcard match, else the first certificate.
#[derive(Debug)]
struct ByName(Vec<(Vec<String>, Arc<CertifiedKey>)>);

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let with = |name: String| self.0.iter().find(|(names, _)| names.contains(&name));
        let named = |sni: &str| {
            with(sni.to_ascii_lowercase())
                .or_else(|| with(format!("*.{}", sni.split_once('.')?.1.to_ascii_lowercase())))
        };
        hello.server_name().and_then(named).or(self.0.first()).map(|(_, key)| key.clone())
    }
}

pub(crate) fn client(plan: &ClientTls, secrets: &Secrets) -> Result<ClientConfig, String> {
    let params = plan.params.clone().unwrap_or_default();
    let provider = Arc::new(params::provider(&params));
    let pem = match &plan.trust {
        Trust::Mesh(roots, _) => secrets.roots(roots)?,
        Trust::External(source, _) => secrets.read(source)?,
    };
    let verifier =
        verify::Upstream::new(&pem, plan.trust.clone(), provider.signature_verification_algorithms)?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&params::versions(&params))
        .map_err(|e| e.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match &plan.certificate {
        Some(own) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(secrets.certificate(own)?)))
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = plan.alpn.iter().map(|name| name.as_bytes().to_vec()).collect();
    config.max_fragment_size = FRAGMENT_SIZE;
    config.resumption = Resumption::in_memory_sessions(CLIENT_SESSIONS);
    Ok(config)
}

/// A ClientHello without an SNI.
pub(crate) fn client_hello() -> Result<Vec<u8>, rustls::Error> {
    let config = ClientConfig::builder_with_provider(Arc::new(params::provider(&Default::default())))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(rustls::RootCertStore::empty())
        .with_no_client_auth();
    let mut hello = Vec::new();
    let mut connection =
        rustls::ClientConnection::new(Arc::new(config), std::net::Ipv4Addr::UNSPECIFIED.into())?;
    connection.write_tls(&mut hello).map_err(|error| rustls::Error::General(error.to_string()))?;
    Ok(hello)
}
