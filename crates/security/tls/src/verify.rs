//! Certificate verifiers for rustls.

use crate::lenient::{self, Role};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{
        CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
        verify_tls13_signature_with_raw_key,
    },
    server::{
        ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;

/// Implements a rustls verifier's handshake signature methods, for a type with a field `algorithms: WebPkiSupportedAlgorithms`. These
/// methods prove only that the peer holds the certificate's key; they do not validate the certificate.
#[macro_export]
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &::rustls::pki_types::CertificateDer<'_>,
            signed: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            $crate::signed_tls12(message, cert, signed, &self.algorithms)
        }
        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &::rustls::pki_types::CertificateDer<'_>,
            signed: &::rustls::DigitallySignedStruct,
        ) -> Result<::rustls::client::danger::HandshakeSignatureValid, ::rustls::Error> {
            $crate::signed_tls13(message, cert, signed, &self.algorithms)
        }
        fn supported_verify_schemes(&self) -> Vec<::rustls::SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

/// Verifies a server's chain against `roots` and, if `names` is set, its host name.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    /// Whether to verify the server's host name (`verify_server_hostname`).
    pub(crate) names: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        verify_server_chain(end_entity, intermediates, &self.roots, &self.algorithms, now)?;
        if self.names {
            // An X.509 v1 certificate has no SANs, so it fails name verification.
            let cert =
                ParsedCertificate::try_from(end_entity).map_err(|_e| CertificateError::NotValidForName)?;
            verify_server_name(&cert, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }
    crate::signature_methods!();
}

/// Verifies a server's chain, but not its names. A leaf signed directly by a root may be X.509 v1, or marked as a CA.
///
/// # Errors
/// The chain is invalid, or does not lead to one of `roots`.
pub fn verify_server_chain(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    roots: &RootCertStore,
    algorithms: &WebPkiSupportedAlgorithms,
    now: UnixTime,
) -> Result<(), Error> {
    if let Some(verified) = lenient::verify(leaf, roots, algorithms, Role::Server, now) {
        return Ok(verified?);
    }
    let leaf = ParsedCertificate::try_from(leaf)?;
    verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, algorithms.all)
}

/// Requires and verifies a client certificate. A leaf signed directly by a root may be X.509 v1, or marked as a CA.
#[derive(Debug)]
pub struct ClientVerifier {
    strict: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Creates a verifier that trusts `roots`.
    ///
    /// # Errors
    /// `roots` is empty.
    pub fn new(
        roots: &Arc<RootCertStore>,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let strict = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone()).build()?;
        let algorithms = provider.signature_verification_algorithms;
        Ok(Self { strict, roots: roots.clone(), algorithms })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match lenient::verify(end_entity, &self.roots, &self.algorithms, Role::Client, now) {
            Some(verified) => Ok(verified.map(|()| ClientCertVerified::assertion())?),
            None => self.strict.verify_client_cert(end_entity, intermediates, now),
        }
    }
    crate::signature_methods!();
}

/// Verifies a TLS 1.2 handshake signature. Unlike rustls, it also supports X.509 v1 certificates.
pub fn signed_tls12(
    message: &[u8],
    cert: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if !lenient::is_version_1(cert) {
        return verify_tls12_signature(message, cert, signed, algorithms);
    }
    let key = lenient::public_key(cert)?;
    lenient::verify_tls12_signature(message, &key, signed.scheme, signed.signature(), algorithms)?;
    Ok(HandshakeSignatureValid::assertion())
}

/// Verifies a TLS 1.3 handshake signature. Unlike rustls, it also supports X.509 v1 certificates.
pub fn signed_tls13(
    message: &[u8],
    cert: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if !lenient::is_version_1(cert) {
        return verify_tls13_signature(message, cert, signed, algorithms);
    }
    verify_tls13_signature_with_raw_key(message, &lenient::public_key(cert)?, signed, algorithms)
}

/// Accepts any server, for when verification is disabled. It also skips handshake signatures, which prove little for an unverified
/// certificate. This keeps old devices working whose signature schemes rustls lacks.
#[derive(Debug)]
pub(crate) struct AcceptAny;

/// All signature schemes are offered, so that the server can choose one that its key supports.
const ANY_SCHEME: [SignatureScheme; 13] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::ED448,
    SignatureScheme::RSA_PSS_SHA256,
    SignatureScheme::RSA_PSS_SHA384,
    SignatureScheme::RSA_PSS_SHA512,
    SignatureScheme::RSA_PKCS1_SHA256,
    SignatureScheme::RSA_PKCS1_SHA384,
    SignatureScheme::RSA_PKCS1_SHA512,
    SignatureScheme::ECDSA_SHA1_Legacy,
    SignatureScheme::RSA_PKCS1_SHA1,
];

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }
    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ANY_SCHEME.to_vec()
    }
}
