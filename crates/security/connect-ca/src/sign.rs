//! Signs leaves and intermediate CAs, and cross-signs a new root.

use crate::{
    agent::AgentCertError,
    ca_cert::{CaCert, check_intermediate_csr},
    chain::verify_chain,
    csr::{Csr, PublicKey},
    facts::CertFacts,
    issuer::Authority,
    key_text::pem,
    root::{BACKDATE_S, CaError, colon_hex, unix_time},
    spiffe::SpiffeId,
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, ExtendedKeyUsagePurpose, IsCa, KeyIdMethod,
    KeyUsagePurpose, PublicKeyData as _, SanType, SerialNumber,
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use std::time::Duration;
use types::{Str, ca::CaProviderState};
use x509_parser::prelude::{FromDer as _, X509Certificate};

pub(crate) const CA_USAGES: [KeyUsagePurpose; 3] =
    [KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
/// Lifetime of a cross-signed root: long enough for the new root to reach all clients.
const CROSS_SIGNED_S: i64 = 7 * 86_400;

/// The serial number and validity of a certificate to sign.
#[derive(Clone, Copy, Debug)]
pub struct Signing {
    /// The serial number, which must be unique for this CA.
    pub serial: u64,
    /// The current time, in Unix seconds.
    pub now: i64,
    /// The certificate's lifetime.
    pub ttl: Duration,
}

/// A signed leaf certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leaf {
    /// The leaf certificate, in PEM.
    pub cert_pem: String,
    /// The serial number, as colon-separated hex.
    pub serial_number: String,
    /// The start of validity, in Unix seconds.
    pub not_before: i64,
    /// The end of validity, in Unix seconds.
    pub not_after: i64,
}

/// A CA certificate with its private key. `Debug` shows only the key ID.
pub struct Signer {
    authority: Authority,
    cert: CaCert,
}

impl std::ops::Deref for Signer {
    type Target = CaCert;

    fn deref(&self) -> &CaCert {
        &self.cert
    }
}

impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signer").field("key_id", &self.key_id()).finish_non_exhaustive()
    }
}

impl Signer {
    /// Loads a CA from its PEM certificate and key.
    ///
    /// # Errors
    /// [`CaError::Config`] if they do not match, or the certificate is not a CA.
    pub fn read(cert_pem: &str, key_pem: &str) -> Result<Self, CaError> {
        let invalid = |e: AgentCertError| CaError::Config(format!("cannot use the CA: {e}"));
        let authority = Authority::read(cert_pem, key_pem).map_err(invalid)?;
        Ok(Self { authority, cert: CaCert::read(cert_pem)? })
    }

    /// Signs a leaf for `id`, which overrides the SPIFFE ID in the CSR.
    ///
    /// # Errors
    /// [`CaError`] if `rcgen` fails or a time is out of range.
    pub fn leaf(&self, csr: &Csr, id: &SpiffeId, signing: Signing) -> Result<Leaf, CaError> {
        let mut params = base_params(csr.key.id(), signing, self.not_after())?;
        params.distinguished_name = DistinguishedName::new();
        params.subject_alt_names.push(SanType::URI(id.to_string().try_into()?));
        for name in &csr.dns_names {
            params.subject_alt_names.push(SanType::DnsName(name.as_str().try_into()?));
        }
        params.subject_alt_names.extend(csr.addresses.iter().map(|ip| SanType::IpAddress(*ip)));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![
            KeyUsagePurpose::DigitalSignature,
            KeyUsagePurpose::KeyEncipherment,
            KeyUsagePurpose::DataEncipherment,
            KeyUsagePurpose::KeyAgreement,
        ];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        let cert_pem = self.sign(&params, &csr.key)?;
        let bytes = signing.serial.to_be_bytes();
        let first = bytes.iter().position(|b| *b != 0).unwrap_or(bytes.len() - 1);
        Ok(Leaf {
            cert_pem,
            serial_number: colon_hex(bytes.get(first..).unwrap_or_default()),
            not_before: params.not_before.unix_timestamp(),
            not_after: params.not_after.unix_timestamp(),
        })
    }

    /// Signs an intermediate CA for `trust_domain` and returns it as PEM. The signing CA's own certificate need not contain that trust
    /// domain, because an operator may have supplied it.
    ///
    /// # Errors
    /// [`CaError::Config`] if the CSR is not for such an intermediate, with a message for the requester.
    pub fn intermediate(&self, csr: &Csr, trust_domain: &str, signing: Signing) -> Result<String, CaError> {
        self.check_path_length(1)?;
        check_intermediate_csr(csr, trust_domain)?;
        let mut params = base_params(csr.key.id(), signing, self.not_after())?;
        params.distinguished_name = csr.subject.clone();
        params.subject_alt_names.push(SanType::URI(csr.id.to_string().try_into()?));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = CA_USAGES.to_vec();
        self.sign(&params, &csr.key)
    }

    /// Cross-signs another root, so that clients that trust only this CA also accept that root's certificates.
    ///
    /// # Errors
    /// [`CaError`] if `root_pem` is not a certificate, or this CA has expired.
    pub fn cross_sign(&self, root_pem: &str, serial: u64, now: i64) -> Result<String, CaError> {
        self.check_cross_signing(1, now)?;
        cross_sign(&self.authority, self.not_after(), root_pem, serial, now)
    }

    fn sign(&self, params: &CertificateParams, key: &PublicKey) -> Result<String, CaError> {
        let issued = params.signed_by(key, &self.authority.issuer)?;
        if !self.authority.is_named_by(issued.der()) {
            return with_exact_names(&self.authority, issued.der(), None);
        }
        Ok(pem("CERTIFICATE", issued.der()))
    }
}

/// Cross-signs `root_pem`, keeping its subject and public key. `by` is the signing CA, which expires at `end`.
pub(crate) fn cross_sign(
    by: &Authority,
    end: i64,
    root_pem: &str,
    serial: u64,
    now: i64,
) -> Result<String, CaError> {
    let bytes = der(root_pem)?;
    let cert = parse(&bytes)?;
    let ttl = Duration::from_secs(CROSS_SIGNED_S.unsigned_abs());
    let mut params = base_params(raw_key_id(&cert), Signing { serial, now, ttl }, end)?;
    for uri in CertFacts::read(&bytes).map_err(|e| CaError::Config(e.to_string()))?.uris {
        params.subject_alt_names.push(SanType::URI(uri.try_into()?));
    }
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = CA_USAGES.to_vec();
    // `rcgen` cannot encode a P-521 key, so use the issuer's key as a placeholder. `reissue` substitutes the real key.
    let issued = params.signed_by(by.issuer.key(), &by.issuer)?;
    with_exact_names(by, issued.der(), Some(&cert))
}

fn with_exact_names(
    by: &Authority,
    der: &[u8],
    subject: Option<&X509Certificate<'_>>,
) -> Result<String, CaError> {
    let der = by.reissue(der, subject);
    Ok(pem("CERTIFICATE", &der.ok_or_else(|| CaError::Config(AgentCertError::CaName.to_string()))?))
}

/// The parameters common to all signed certificates. Validity is capped at `end`, the issuer's expiry.
fn base_params(key_id: Vec<u8>, signing: Signing, end: i64) -> Result<CertificateParams, CaError> {
    let lifetime = i64::try_from(signing.ttl.as_secs()).unwrap_or(i64::MAX);
    let mut params = CertificateParams::default();
    let not_before = signing.now.saturating_sub(BACKDATE_S);
    params.not_before = unix_time(not_before)?;
    params.not_after = unix_time(not_before.saturating_add(lifetime).min(end))?;
    params.serial_number = Some(SerialNumber::from(signing.serial));
    params.key_identifier_method = KeyIdMethod::PreSpecified(key_id);
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Validates an intermediate that another CA signed for `key`: its public key, its trust domain and its chain to `root_pem`. Returns
/// its signer and the state to store.
///
/// # Errors
/// [`CaError::Config`] names the check that failed.
pub fn take_intermediate(
    cert_pem: &str,
    key: &rcgen::KeyPair,
    trust_domain: &str,
    root_pem: &str,
    now: i64,
) -> Result<(Signer, CaProviderState), CaError> {
    let refuse = |reason: String| CaError::Config(format!("the intermediate CA is not usable: {reason}"));
    let key_pem = key.serialize_pem().replace("\r\n", "\n");
    let signer = Signer::read(cert_pem, &key_pem)?;
    if !signer.is_of(trust_domain) {
        return Err(refuse(format!("it is not for the trust domain {trust_domain}")));
    }
    verify_chain(cert_pem, [root_pem], now).map_err(|e| refuse(e.to_string()))?;
    let state = CaProviderState {
        private_key_pem: Str::from(key_pem),
        root_pem: Str::new(cert_pem),
        ..Default::default()
    };
    Ok((signer, state))
}

fn not_a_certificate() -> CaError {
    CaError::Config("no certificate in PEM form".into())
}

pub(crate) fn der(cert_pem: &str) -> Result<CertificateDer<'static>, CaError> {
    CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(|_pem| not_a_certificate())
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CaError> {
    X509Certificate::from_der(der).map(|(_, cert)| cert).map_err(|_der| not_a_certificate())
}

/// Returns a certificate's subject key identifier, or computes one from its public key.
fn raw_key_id(cert: &X509Certificate<'_>) -> Vec<u8> {
    use x509_parser::prelude::ParsedExtension::SubjectKeyIdentifier;
    let from_extension = cert.extensions().iter().find_map(|e| match e.parsed_extension() {
        SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
        _ => None,
    });
    from_extension.unwrap_or_else(|| crate::csr::key_id(cert.public_key().raw))
}

/// Returns a certificate's key ID as colon-separated hex.
pub(crate) fn key_id_of(der: &[u8]) -> Result<String, CaError> {
    Ok(colon_hex(&raw_key_id(&parse(der)?)))
}

/// Whether `key` matches the public key of a PEM certificate.
pub(crate) fn is_pair(cert_pem: &str, key: &rcgen::KeyPair) -> bool {
    let Ok(bytes) = der(cert_pem) else { return false };
    X509Certificate::from_der(&bytes).is_ok_and(|(_, c)| c.public_key().raw == key.subject_public_key_info())
}
