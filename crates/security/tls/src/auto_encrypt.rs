//! Certificates and CAs that an agent receives at run time through `auto_encrypt` or `auto_config`, in addition to its configured files.

use crate::{
    load::{ErrorContext, LocalIdentity, add, certified},
    settings::LoadError,
};
use connect_ca::CertFacts;
use rustls::{RootCertStore, crypto::CryptoProvider};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use std::path::Path;
use types::{SecretToken, Str};

/// The label that error messages use for certificates received at run time.
const SOURCE: &str = "auto_encrypt";

/// TLS material received at run time, as PEM. The CAs apply only to `internal_rpc`.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Learned {
    /// Additional CAs for verifying servers.
    pub server_authorities: Vec<Str>,
    /// Additional CAs for verifying clients.
    pub client_authorities: Vec<Str>,
    /// This agent's certificate chain and key, used if none is configured.
    pub own: Option<(Str, SecretToken)>,
    /// Verify server host names even if the configuration does not require it.
    pub verify_server_hostname: bool,
}

/// The settings that a server sends to a client along with its certificate.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Enrollment {
    /// The CAs for verifying servers, as PEM.
    pub authorities: Vec<Str>,
    /// Whether to verify server host names.
    pub verify_server_hostname: bool,
}

/// Adds PEM CAs to `roots`.
pub(crate) fn with(roots: Option<RootCertStore>, more: &[Str]) -> Result<Option<RootCertStore>, LoadError> {
    if more.is_empty() {
        return Ok(roots);
    }
    let mut store = roots.unwrap_or_else(RootCertStore::empty);
    for pem in more {
        add(&mut store, Path::new(SOURCE), pem.as_bytes()).map_err(|e| ErrorContext(SOURCE).plain(e))?;
    }
    Ok(Some(store))
}

/// Loads the received certificate and key.
pub(crate) fn own(
    chain: &str,
    key: &SecretToken,
    provider: &CryptoProvider,
) -> Result<LocalIdentity, LoadError> {
    let fail = |e: &str| {
        ErrorContext(SOURCE).plain(format!("the certificate issued by the servers is not usable: {e}"))
    };
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|e| fail(&e.to_string()))?;
    let first = chain.first().ok_or_else(|| fail("the chain is empty"))?;
    let facts = CertFacts::read(first).map_err(|e| fail(&e.to_string()))?;
    let key = PrivateKeyDer::from_pem_slice(key.expose().as_bytes()).map_err(|_pem| fail("no key"))?;
    let key =
        provider.key_provider.load_private_key(key).map_err(|_key| fail("its key type is not supported"))?;
    let key = certified(chain, key).map_err(|_other| fail("it does not match the private key"))?;
    Ok(LocalIdentity { key, facts, expiring_issuer: None, file: SOURCE.into() })
}
