//! TLS client configurations for health checks and the CLI, which do not follow the `tls` stanza.

use crate::{
    load,
    state::Tls,
    suites,
    verify::{AcceptAny, ServerVerifier},
};
use rustls::{
    ClientConfig, ConfigBuilder, Error, RootCertStore, client::WantsClientCert, sign::SingleCertAndKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::sync::Arc;

/// Builds a client that verifies servers against `roots`, or skips verification if that is `None`. `own` is the optional client
/// certificate and key.
///
/// # Errors
/// The key is unsupported or does not match its certificate.
pub fn plain_client(
    roots: Option<Arc<RootCertStore>>,
    own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
) -> Result<ClientConfig, Error> {
    let builder = builder_with_verifier(roots)?;
    let Some((chain, key)) = own else { return Ok(builder.with_no_client_auth()) };
    let key = load::certified(chain, suites::all().key_provider.load_private_key(key)?)?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))))
}

fn builder_with_verifier(
    roots: Option<Arc<RootCertStore>>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    let provider = Arc::new(suites::all());
    let algorithms = provider.signature_verification_algorithms;
    let builder =
        ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?.dangerous();
    Ok(match roots {
        Some(roots) => {
            let verifier = ServerVerifier { roots, algorithms, names: true };
            builder.with_custom_certificate_verifier(Arc::new(verifier))
        }
        None => builder.with_custom_certificate_verifier(Arc::new(AcceptAny)),
    })
}

impl Tls {
    /// The CAs of `internal_rpc`, which health checks may also use; `None` if none are configured.
    pub fn authorities(&self) -> Option<Arc<RootCertStore>> {
        self.material().roots.clone()
    }

    /// Builds a client for health checks that verifies like [`plain_client`] and presents the `internal_rpc` certificate.
    ///
    /// # Errors
    /// rustls rejects the configuration.
    pub fn probe_client(&self, roots: Option<Arc<RootCertStore>>) -> Result<ClientConfig, Error> {
        let builder = builder_with_verifier(roots)?;
        Ok(match self.material().key.clone() {
            Some(key) => builder.with_client_cert_resolver(key),
            None => builder.with_no_client_auth(),
        })
    }
}
