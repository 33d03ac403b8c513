//! Mutual TLS by identities of the mesh: names of hosts do not count.

use crate::{
    model::{LOCAL_ROOTS, Outgoing, Pems},
    tls_params::TlsParams,
};
use connect_ca::CertFacts;
use parking_lot::Mutex;
use rustls::{
    CertificateError, ClientConfig, Error, RootCertStore, ServerConfig,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::WebPkiSupportedAlgorithms,
    server::{ParsedCertificate, WebPkiClientVerifier},
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _};
use std::{collections::BTreeMap, sync::Arc};

/// What the proxy shows, and whom it believes.
pub(crate) struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    /// The local roots and each peer's, by the name of their secret. They are never mixed.
    roots: BTreeMap<String, String>,
    /// By the roots that they trust. Each has its own session cache, so a session cannot be resumed under other roots.
    servers: Mutex<BTreeMap<(String, TlsParams), Arc<ServerConfig>>>,
    /// For connections, by roots and by whom they are for: sessions are taken up again.
    clients: Mutex<BTreeMap<ClientKey, Arc<ClientConfig>>>,
}

type ClientKey = (String, Vec<String>, TlsParams);

fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().map_err(|e| e.to_string())
}

impl Identity {
    /// # Errors
    /// A text that is no certificate or key, or a key of another certificate. Unusable roots of a peer fail only its connections.
    pub(crate) fn new(pems: &Pems) -> Result<Self, String> {
        let identity = Self {
            chain: certificates(&pems.chain)?,
            key: PrivateKeyDer::from_pem_slice(pems.key.as_bytes()).map_err(|e| e.to_string())?,
            roots: pems.roots.clone(),
            servers: Mutex::default(),
            clients: Mutex::default(),
        };
        identity.server(LOCAL_ROOTS, TlsParams::default())?;
        Ok(identity)
    }

    fn store(&self, roots: &str) -> Result<Arc<RootCertStore>, String> {
        let mut store = RootCertStore::empty();
        for root in
            certificates(self.roots.get(roots).ok_or_else(|| format!("there is no secret {roots:?}"))?)?
        {
            store.add(root).map_err(|e| e.to_string())?;
        }
        Ok(Arc::new(store))
    }

    /// For a connection from a client that `roots` must vouch for.
    pub(crate) fn server(&self, roots: &str, params: TlsParams) -> Result<Arc<ServerConfig>, String> {
        let key = (roots.to_owned(), params);
        if let Some(known) = self.servers.lock().get(&key) {
            return Ok(known.clone());
        }
        let provider = Arc::new(params.provider());
        let callers = WebPkiClientVerifier::builder_with_provider(self.store(roots)?, provider.clone());
        let callers = callers.build().map_err(|e| e.to_string())?;
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&params.versions())
            .and_then(|b| {
                b.with_client_cert_verifier(callers)
                    .with_single_cert(self.chain.clone(), self.key.clone_key())
            })
            .map_err(|e| e.to_string())?;
        // Envoy connects with TLS 1.2 and lists AES-GCM first.
        config.ignore_client_order = true;
        let made = Arc::new(config);
        self.servers.lock().insert(key, made.clone());
        Ok(made)
    }

    /// For a connection to one of the wanted identities.
    pub(crate) fn client(&self, wanted: &Outgoing) -> Result<Arc<ClientConfig>, String> {
        let key = (wanted.roots.clone(), wanted.identities.clone(), wanted.params);
        if let Some(known) = self.clients.lock().get(&key) {
            return Ok(known.clone());
        }
        let provider = Arc::new(wanted.params.provider());
        let verifier = ByIdentity {
            roots: self.store(&wanted.roots)?,
            algorithms: provider.signature_verification_algorithms,
            identities: wanted.identities.clone(),
        };
        let made = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&wanted.params.versions())
            .and_then(|b| {
                let builder = b.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
                builder.with_client_auth_cert(self.chain.clone(), self.key.clone_key())
            })
            .map(Arc::new)
            .map_err(|e| e.to_string())?;
        self.clients.lock().insert(key, made.clone());
        Ok(made)
    }
}

/// The identity in a certificate that was verified.
pub(crate) fn uri(certificates: Option<&[CertificateDer<'_>]>) -> Option<String> {
    let facts = CertFacts::read(certificates?.first()?).ok()?;
    // Who had two would be whoever a rule asks for.
    match <[String; 1]>::try_from(facts.uris) {
        Ok([one]) => Some(one),
        Err(_) => None,
    }
}

#[derive(Debug)]
struct ByIdentity {
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
    identities: Vec<String>,
}

impl ServerCertVerifier for ByIdentity {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, algorithms)?;
        let found = uri(Some(std::slice::from_ref(end_entity)));
        match found.is_some_and(|uri| self.identities.iter().any(|id| id.eq_ignore_ascii_case(&uri))) {
            true => Ok(ServerCertVerified::assertion()),
            false => Err(CertificateError::NotValidForName.into()),
        }
    }
    tls::signature_methods!();
}
