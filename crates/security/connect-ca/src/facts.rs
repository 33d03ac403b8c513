//! Extracts names and validity from a certificate.

use rustls_pki_types::{CertificateDer, pem::PemObject as _};
use std::net::IpAddr;
use x509_parser::prelude::{FromDer as _, GeneralName, ParsedExtension, X509Certificate};

/// The input is not a valid certificate.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not an X.509 certificate: {0}")]
pub struct FactsError(String);

/// Selected fields of a certificate. Nothing here is verified.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct CertFacts {
    /// The subject, such as `CN=server.dc1.consul`.
    pub subject: String,
    /// The subject's common name.
    pub common_name: Option<String>,
    /// The issuer's name.
    pub issuer: String,
    /// The DNS SANs, in certificate order.
    pub dns_names: Vec<String>,
    /// The URI SANs, in certificate order.
    pub uris: Vec<String>,
    /// The IP SANs, in certificate order.
    pub addresses: Vec<IpAddr>,
    /// The start of validity, in Unix seconds.
    pub not_before: i64,
    /// The end of validity, in Unix seconds.
    pub not_after: i64,
    /// Whether this is a CA certificate.
    pub is_ca: bool,
}

impl CertFacts {
    /// The lower-case names to match against SNI: the DNS SANs, or the common name if there are none (RFC 6125).
    pub fn server_names(&self) -> Vec<String> {
        let names = if self.dns_names.is_empty() { self.common_name.as_slice() } else { &self.dns_names };
        names.iter().map(|name| name.to_lowercase()).collect()
    }

    /// Parses a DER certificate. Never panics on malformed input.
    ///
    /// # Errors
    /// [`FactsError`] if it is not a valid certificate.
    pub fn read(der: &[u8]) -> Result<Self, FactsError> {
        let (_, cert) = X509Certificate::from_der(der).map_err(|e| FactsError(e.to_string()))?;
        let mut facts = Self {
            subject: cert.subject().to_string(),
            common_name: cert.subject().iter_common_name().find_map(|n| n.as_str().ok()).map(str::to_owned),
            issuer: cert.issuer().to_string(),
            not_before: cert.validity().not_before.timestamp(),
            not_after: cert.validity().not_after.timestamp(),
            is_ca: cert.is_ca(),
            ..Self::default()
        };
        for extension in cert.extensions() {
            let ParsedExtension::SubjectAlternativeName(names) = extension.parsed_extension() else {
                continue;
            };
            for name in &names.general_names {
                match name {
                    GeneralName::DNSName(name) => facts.dns_names.push((*name).to_owned()),
                    GeneralName::URI(uri) => facts.uris.push((*uri).to_owned()),
                    GeneralName::IPAddress(bytes) => facts.addresses.extend(address(bytes)),
                    _ => {}
                }
            }
        }
        Ok(facts)
    }

    /// Reads the first certificate of a PEM text.
    ///
    /// # Errors
    /// [`FactsError`].
    pub fn read_pem(text: &str) -> Result<Self, FactsError> {
        let der = CertificateDer::from_pem_slice(text.as_bytes()).map_err(|e| FactsError(e.to_string()))?;
        Self::read(&der)
    }

    /// Whether `name` is a DNS SAN, ignoring case. Wildcards do not match, because an agent's role must be named explicitly.
    pub fn carries(&self, name: &str) -> bool {
        self.dns_names.iter().any(|n| n.eq_ignore_ascii_case(name))
    }

    /// The certificate's names for messages: its DNS SANs, or the subject if there are none.
    pub fn shown(&self) -> String {
        if self.dns_names.is_empty() { self.subject.clone() } else { self.dns_names.join(", ") }
    }
}

pub(crate) fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return Some(v4.into());
    }
    <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_a_certificate() {
        let read = |names: &[&str]| {
            let mut params =
                rcgen::CertificateParams::new(Vec::from_iter(names.iter().map(|&name| name.into()))).unwrap();
            params.distinguished_name.push(rcgen::DnType::CommonName, "Common");
            CertFacts::read(params.self_signed(&crate::generate_key().unwrap()).unwrap().der()).unwrap()
        };
        let named = read(&["A.example", "*.b.example", "10.0.0.1", "::1"]);
        assert_eq!(named.server_names(), ["a.example", "*.b.example"]);
        assert_eq!(named.shown(), "A.example, *.b.example");
        assert_eq!(named.addresses, ["10.0.0.1", "::1"].map(|text| text.parse::<IpAddr>().unwrap()));
        assert_eq!(
            ["a.EXAMPLE", "x.b.example", "Common"].map(|name| named.carries(name)),
            [true, false, false]
        );
        let unnamed = read(&[]);
        assert_eq!((unnamed.server_names(), unnamed.shown()), (vec!["common".into()], "CN=Common".into()));
    }

    #[test]
    fn damaged_bytes_are_an_error() {
        for bytes in [&b""[..], b"nope", &[0x30, 0x84, 0xff, 0xff, 0xff, 0xff], &[0x30; 4000]] {
            assert!(CertFacts::read(bytes).is_err());
            assert!(CertFacts::read_pem(&String::from_utf8_lossy(bytes)).is_err());
        }
    }
}
