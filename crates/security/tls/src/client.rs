//! Clients that follow nobody's configuration file: probes of checks, and the command line.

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

/// A client that verifies by `roots`, or not at all when there are none, and shows `own` if asked.
///
/// # Errors
/// The library's, for a key that does not fit its certificate.
pub fn plain_client(
    roots: Option<Arc<RootCertStore>>,
    own: Option<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
) -> Result<ClientConfig, Error> {
    let builder = verifying(roots)?;
    let Some((chain, key)) = own else { return Ok(builder.with_no_client_auth()) };
    let key = load::certified(chain, suites::all().key_provider.load_private_key(key)?)?;
    Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))))
}

fn verifying(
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
    /// The authorities of `internal_rpc`, by which probes may verify, too; `None` when the agent names none.
    pub fn authorities(&self) -> Option<Arc<RootCertStore>> {
        self.material().roots.clone()
    }

    /// A client for probes of checks, which verifies like [`plain_client`] and shows the certificate of `internal_rpc`.
    ///
    /// # Errors
    /// The library's.
    pub fn probe_client(&self, roots: Option<Arc<RootCertStore>>) -> Result<ClientConfig, Error> {
        let builder = verifying(roots)?;
        Ok(match self.material().key.clone() {
            Some(key) => builder.with_client_cert_resolver(key),
            None => builder.with_no_client_auth(),
        })
    }
}
