//! Verifies two kinds of certificate that Go accepts but webpki rejects: X.509 v1 certificates (`openssl x509 -req` without extensions),
//! and CA certificates used as leaves (`openssl req -x509`).
//!
//! Such a certificate is accepted only if a trusted CA signed it directly, or if it is itself a trusted CA.

use rustls::{CertificateError, Error, RootCertStore, SignatureScheme, crypto::WebPkiSupportedAlgorithms};
use rustls_pki_types::{CertificateDer, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate, X509Version};

/// The side of the connection that presents the certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Server,
    Client,
}

/// Verifies an X.509 v1 or CA certificate. Returns `None` for any other certificate, which is left to webpki.
pub(crate) fn verify(
    der: &CertificateDer<'_>,
    roots: &RootCertStore,
    algorithms: &WebPkiSupportedAlgorithms,
    role: Role,
    now: UnixTime,
) -> Option<Result<(), CertificateError>> {
    let (_, cert) = X509Certificate::from_der(der).ok()?;
    let own = as_anchor(der);
    let known = own.as_ref().is_some_and(|own| roots.roots.contains(own));
    if cert.version() == X509Version::V3 && !cert.is_ca() && !known {
        return None;
    }
    Some(check_constraints(&cert, role, now).and_then(|()| {
        let signed = || roots.roots.iter().any(|anchor| has_signed(anchor, &cert, algorithms));
        if known || signed() { Ok(()) } else { Err(CertificateError::UnknownIssuer) }
    }))
}

fn as_anchor(der: &CertificateDer<'_>) -> Option<TrustAnchor<'static>> {
    Some(webpki::anchor_from_trusted_cert(der).ok()?.to_owned())
}

/// Checks the validity period, key usage and unknown critical extensions.
fn check_constraints(cert: &X509Certificate<'_>, role: Role, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < cert.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > cert.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    for extension in cert.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) => {
                let allowed = match role {
                    Role::Server => usage.server_auth,
                    Role::Client => usage.client_auth,
                };
                if !allowed && !usage.any {
                    return Err(CertificateError::InvalidPurpose);
                }
            }
            ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_)
            // Ignore name constraints, because they apply only to certificates that this certificate issues.
            | ParsedExtension::NameConstraints(_) => {}
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}

/// Whether the CA `anchor` signed the certificate directly. Always false for a CA with name constraints.
fn has_signed(
    anchor: &TrustAnchor<'_>,
    cert: &X509Certificate<'_>,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    if sequence(&anchor.subject) != cert.issuer().as_raw()
        || anchor.name_constraints.is_some()
        || cert.tbs_certificate.signature != cert.signature_algorithm
    {
        return false;
    }
    let spki = SubjectPublicKeyInfoDer::from(sequence(&anchor.subject_public_key_info));
    let Ok(key) = RawPublicKeyEntity::try_from(&spki) else { return false };
    let wanted = cert.signature_algorithm.algorithm.as_bytes();
    let named = |id: &[u8]| id.get(2..).is_some_and(|id| id.starts_with(wanted));
    let mut fitting = algorithms.all.iter().filter(|a| named(a.signature_alg_id().as_ref()));
    fitting
        .any(|a| key.verify_signature(*a, cert.tbs_certificate.as_ref(), &cert.signature_value.data).is_ok())
}

/// The public key of a certificate of any version.
pub(crate) fn public_key(der: &CertificateDer<'_>) -> Result<SubjectPublicKeyInfoDer<'static>, Error> {
    let (_, cert) = X509Certificate::from_der(der).map_err(|_e| CertificateError::BadEncoding)?;
    Ok(SubjectPublicKeyInfoDer::from(cert.public_key().raw.to_vec()))
}

/// Whether this is an X.509 v1 certificate, whose key must be read with [`public_key`].
pub(crate) fn is_version_1(der: &CertificateDer<'_>) -> bool {
    X509Certificate::from_der(der).is_ok_and(|(_, cert)| cert.version() != X509Version::V3)
}

/// Verifies a TLS 1.2 handshake signature. It tries each algorithm of `scheme`, because TLS 1.2 schemes do not specify a curve.
pub(crate) fn verify_tls12_signature(
    message: &[u8],
    key: &SubjectPublicKeyInfoDer<'_>,
    scheme: SignatureScheme,
    signature: &[u8],
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), Error> {
    let key = RawPublicKeyEntity::try_from(key).map_err(|_e| CertificateError::BadEncoding)?;
    let mut fitting = algorithms.mapping.iter().filter(|(s, _)| *s == scheme).flat_map(|(_, all)| *all);
    if fitting.any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok()) {
        Ok(())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}

/// Wraps a value in a DER `SEQUENCE` header, which trust anchors omit.
pub(crate) fn sequence(value: &[u8]) -> Vec<u8> {
    let length = value.len().to_be_bytes();
    let length = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let mut out = vec![0x30];
    if value.len() >= 0x80 {
        out.push(0x80 | length.len() as u8);
    }
    // Stripping leading zeros leaves no bytes for a length of 0, but DER needs one.
    out.extend_from_slice(if length.is_empty() { &[0] } else { length });
    out.extend_from_slice(value);
    out
}
