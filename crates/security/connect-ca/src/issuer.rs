//! Loads a signing CA from its PEM certificate and key.

use crate::{agent::AgentCertError, key_text};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, DnValue, Issuer, KeyIdMethod, KeyPair, PublicKeyData as _,
    SigningKey as _,
};
use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use x509_parser::{
    asn1_rs::{Any, BitString, Sequence, Tag, ToDer as _},
    prelude::{FromDer as _, ParsedExtension, X509Certificate, X509Name},
};

/// A CA's subject name and private key.
pub(crate) struct Authority {
    pub(crate) issuer: Issuer<'static, KeyPair>,
    /// The DER subject, which must appear unchanged as the issuer of every certificate that this CA signs.
    subject: Vec<u8>,
}

impl Authority {
    pub(crate) fn read(cert_pem: &str, key_pem: &str) -> Result<Self, AgentCertError> {
        let key = key_text::read(key_pem).ok_or(AgentCertError::Key)?;
        let der = CertificateDer::from_pem_slice(cert_pem.as_bytes()).map_err(|_pem| AgentCertError::Ca)?;
        let (_, cert) = X509Certificate::from_der(&der).map_err(|_der| AgentCertError::Ca)?;
        if cert.public_key().raw != key.subject_public_key_info() {
            return Err(AgentCertError::Pair);
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = name(cert.subject())?;
        let key_id = cert.extensions().iter().find_map(|e| match e.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
        if let Some(id) = key_id {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id);
        }
        Ok(Self { subject: cert.subject().as_raw().to_vec(), issuer: Issuer::new(params, key) })
    }

    /// Creates a temporary, untrusted CA with the DER name `subject` and a new key.
    pub(crate) fn throwaway(subject: Vec<u8>) -> Result<Self, rcgen::Error> {
        Ok(Self { subject, issuer: Issuer::new(CertificateParams::default(), crate::generate_key()?) })
    }

    /// Whether the issuer of `der` equals this CA's subject byte for byte.
    pub(crate) fn is_named_by(&self, der: &[u8]) -> bool {
        X509Certificate::from_der(der).is_ok_and(|(_, cert)| cert.issuer().as_raw() == self.subject)
    }

    /// Re-signs the X.509 v3 certificate `der`, setting its issuer to this CA's exact name. If a `subject` certificate is given, the result
    /// also takes that certificate's subject name and public key.
    ///
    /// This works around `rcgen`, which keeps only one value per attribute type and so truncates names such as `DC=example,DC=com`.
    pub(crate) fn reissue(&self, der: &[u8], subject: Option<&X509Certificate<'_>>) -> Option<Vec<u8>> {
        let [body, algorithm, _signature] = elements(der)?[..] else { return None };
        let mut fields = elements(body)?;
        // The fields of `TBSCertificate` (RFC 5280, section 4.1).
        let [_version, _serial, _algorithm, issuer, _validity, name, key, ..] = &mut fields[..] else {
            return None;
        };
        *issuer = &self.subject;
        if let Some(subject) = subject {
            (*name, *key) = (subject.subject().as_raw(), subject.public_key().raw);
        }
        let body = sequence(&fields)?;
        let signature = self.issuer.key().sign(&body).ok()?;
        sequence(&[&body, algorithm, &BitString::new(0, &signature).to_der_vec().ok()?])
    }
}

/// The encoded elements of a DER sequence.
fn elements(der: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut rest, mut all) = (Any::from_der(der).ok()?.1.data, Vec::new());
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).ok()?;
        all.push(rest.get(..rest.len() - after.len())?);
        rest = after;
    }
    Some(all)
}

fn sequence(elements: &[&[u8]]) -> Option<Vec<u8>> {
    Sequence::new(elements.concat().into()).to_der_vec().ok()
}

/// Converts a name to `rcgen`'s type. Each attribute keeps its ASN.1 string type, so that the name encodes to the same bytes.
pub(crate) fn name(given: &X509Name<'_>) -> Result<DistinguishedName, AgentCertError> {
    let mut out = DistinguishedName::new();
    for attribute in given.iter_attributes() {
        let oid: Vec<u64> = attribute.attr_type().iter().ok_or(AgentCertError::CaName)?.collect();
        let text = attribute.as_str().map_err(|_kind| AgentCertError::CaName)?;
        let invalid = |_e| AgentCertError::CaName;
        let value = match attribute.attr_value().tag() {
            Tag::PrintableString => DnValue::PrintableString(text.try_into().map_err(invalid)?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().map_err(invalid)?),
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            _ => return Err(AgentCertError::CaName),
        };
        out.push(DnType::from_oid(&oid), value);
    }
    Ok(out)
}
