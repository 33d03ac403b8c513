//! Verifies certificates against the names in the proxy's configuration, rather than against the SNI.

use super::secrets::certificates;
use connect_ca::CertFacts;
use proxy_plan::{AltName, Trust};
use rustls::{
    CertificateError, DistinguishedName, Error, RootCertStore,
    client::{
        danger::{ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::WebPkiSupportedAlgorithms,
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;

pub(super) fn store(pem: &str) -> Result<Arc<RootCertStore>, String> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates(pem)?);
    if store.is_empty() {
        Err("none of the trusted certificates can be read".to_owned())
    } else {
        Ok(Arc::new(store))
    }
}

#[derive(Debug)]
pub(super) struct Upstream {
    roots: Arc<RootCertStore>,
    /// Trusted certificates that an external server may present directly as its leaf.
    pinned: Vec<CertificateDer<'static>>,
    trust: Trust,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Upstream {
    pub(super) fn new(
        pem: &str,
        trust: Trust,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, String> {
        let pinned = if matches!(trust, Trust::External(..)) { certificates(pem)? } else { Vec::new() };
        Ok(Self { roots: store(pem)?, pinned, trust, algorithms })
    }
}

impl ServerCertVerifier for Upstream {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parse = || ParsedCertificate::try_from(leaf);
        let facts = CertFacts::read(leaf).map_err(|_e| CertificateError::BadEncoding)?;
        let Self { roots, algorithms, .. } = self;
        match self.trust {
            Trust::Mesh(..) => verify_server_cert_signed_by_trust_anchor(
                &parse()?,
                roots,
                intermediates,
                now,
                algorithms.all,
            )?,
            Trust::External(..) if is_pinned(&self.pinned, leaf, now) => {}
            Trust::External(..) => tls::verify_server_chain(leaf, intermediates, roots, algorithms, now)?,
        }
        let has = |name: &AltName| match name {
            AltName::Uri(uri) => facts.uris.iter().any(|own| own == uri.as_str()),
            AltName::Dns(host) | AltName::Ip(host) => ServerName::try_from(host.as_str())
                .is_ok_and(|host| parse().and_then(|leaf| verify_server_name(&leaf, &host)).is_ok()),
            AltName::Email(_) => false,
        };
        let is_wanted = match &self.trust {
            Trust::Mesh(_, ids) => {
                matches!(&facts.uris[..], [uri] if ids.iter().any(|id| id.eq_ignore_ascii_case(uri)))
            }
            Trust::External(_, names) => names.is_empty() || names.iter().any(has),
        };
        if is_wanted {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::NotValidForName.into())
        }
    }
    tls::signature_methods!();
}

/// Whether the leaf is itself a trusted certificate. This is checked separately because OpenSSL marks self-signed certificates as CAs by
/// default, and path validation rejects a CA as a leaf.
fn is_pinned(pinned: &[CertificateDer<'_>], leaf: &CertificateDer<'_>, now: UnixTime) -> bool {
    let is_current = |facts: CertFacts| {
        (facts.not_before..=facts.not_after).contains(&now.as_secs().try_into().unwrap_or(i64::MAX))
    };
    pinned.iter().any(|pinned| pinned[..] == leaf[..]) && CertFacts::read(leaf).is_ok_and(is_current)
}

/// Verifies clients outside the mesh.
#[derive(Debug)]
pub(super) struct EdgeClient {
    pub(super) by_chain: tls::ClientVerifier,
    pub(super) pinned: Vec<CertificateDer<'static>>,
    pub(super) optional: bool,
    pub(super) accept_untrusted: bool,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ClientCertVerifier for EdgeClient {
    fn client_auth_mandatory(&self) -> bool {
        !self.optional
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.by_chain.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.accept_untrusted || is_pinned(&self.pinned, leaf, now) {
            true => Ok(ClientCertVerified::assertion()),
            false => self.by_chain.verify_client_cert(leaf, intermediates, now),
        }
    }
    tls::signature_methods!();
}
