//! Validates that a certificate and its private key parse and match. Error messages never contain keys.

use crate::{
    Refusal,
    refusal::{Checked, ensure, quote},
};
use x509_parser::{
    certificate::X509Certificate,
    der_parser::{
        ber::{BerObject, BerObjectContent},
        der::parse_der,
    },
    extensions::GeneralName,
    oid_registry::{OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521},
    pem::{Pem, parse_x509_pem},
    prelude::FromDer as _,
    public_key::PublicKey,
};

const RSA_BITS_MIN: usize = 2048;

const MISMATCH: &str = "tls: private key does not match public key";

/// The public part of a private key, for comparison with the certificate.
enum Key {
    /// An RSA key, identified by its modulus without leading zeros.
    Rsa(Vec<u8>),
    /// Elliptic curve: the public point, if the private key's encoding includes it.
    Curve(Option<Vec<u8>>),
    /// Another key type, whose public key would have to be derived.
    Other,
}

pub(crate) fn check_pair(certificate: &str, private_key: &str) -> Checked {
    let (_, key) = parse_x509_pem(private_key.as_bytes())
        .map_err(|_e| Refusal::from("failed to parse private key PEM"))?;
    let key = read_key(&key.label, &key.contents)?;
    if let Key::Rsa(modulus) = &key {
        ensure(modulus.len() * 8 >= RSA_BITS_MIN, || {
            format!("key length must be at least {RSA_BITS_MIN} bits")
        })?;
    }
    let (_, pem) = parse_x509_pem(certificate.as_bytes())
        .map_err(|_e| Refusal::from("failed to parse certificate PEM"))?;
    let (_, cert) = X509Certificate::from_der(&pem.contents)
        .map_err(|e| Refusal::from(format!("failed to parse certificate: {e}")))?;
    check_hosts(&cert)?;
    check_match(&cert, &key)?;
    check_usable(&cert, certificate)
}

/// Checks Envoy's requirements for a certificate and its chain.
fn check_usable(cert: &X509Certificate<'_>, chain: &str) -> Checked {
    let has_san = cert.subject_alternative_name().is_ok_and(|names| names.is_some());
    ensure(
        has_san || cert.subject().iter_common_name().next().is_some(),
        || "certificate must have a common name or a subject alternative name",
    )?;
    if let Ok(PublicKey::EC(_)) = cert.public_key().parsed() {
        let curve = cert.public_key().algorithm.parameters.as_ref().and_then(|p| p.as_oid().ok());
        ensure(
            curve.is_some_and(|oid| [OID_EC_P256, OID_NIST_EC_P384, OID_NIST_EC_P521].contains(&oid)),
            || "ECDSA keys must use the curve P-256, P-384 or P-521",
        )?;
    }
    let is_whole = |pem: Pem| pem.label != "CERTIFICATE" || pem.parse_x509().is_ok();
    ensure(
        Pem::iter_from_buffer(chain.as_bytes()).all(|pem| pem.is_ok_and(is_whole)),
        || "failed to parse certificate chain",
    )
}

fn read_key(label: &str, der: &[u8]) -> Result<Key, Refusal> {
    let damaged = || Refusal::from("failed to parse private key: unsupported or malformed key");
    let (_, object) = parse_der(der).map_err(|_e| damaged())?;
    let fields = object.as_sequence().map_err(|_e| damaged())?;
    match label {
        "RSA PRIVATE KEY" => rsa(fields).ok_or_else(damaged),
        "EC PRIVATE KEY" => Ok(curve(fields)),
        // The PKCS #8 fields are the version, the algorithm, and the key as an octet string.
        "PRIVATE KEY" => {
            let inner = fields.get(2).and_then(|o| o.as_slice().ok()).ok_or_else(damaged)?;
            Ok(match parse_der(inner) {
                Ok((_, o)) => match o.as_sequence() {
                    Ok(f) if f.len() >= 9 => rsa(f).ok_or_else(damaged)?,
                    Ok(f) => curve(f),
                    Err(_) => Key::Other,
                },
                Err(_) => Key::Other,
            })
        }
        _ => Err(damaged()),
    }
}

/// Extracts the modulus from the fields of a PKCS #1 key: version, modulus, exponents and primes.
fn rsa(fields: &[BerObject<'_>]) -> Option<Key> {
    let modulus = fields.get(1)?.as_slice().ok()?;
    Some(Key::Rsa(without_zeros(modulus).to_vec()))
}

/// Extracts the public point from the fields of a SEC 1 key: version, private key, parameters `[0]`, public point `[1]`.
fn curve(fields: &[BerObject<'_>]) -> Key {
    let point = fields.iter().skip(2).find(|o| o.header.tag().0 == 1).and_then(|o| match &o.content {
        BerObjectContent::Unknown(any) => match parse_der(any.data) {
            Ok((_, o)) => match o.content {
                BerObjectContent::BitString(_, bits) => Some(bits.data.to_vec()),
                _ => None,
            },
            Err(_) => None,
        },
        _ => None,
    });
    Key::Curve(point)
}

fn without_zeros(bytes: &[u8]) -> &[u8] {
    let zeros = bytes.iter().take_while(|b| **b == 0).count();
    &bytes[zeros..]
}

fn check_match(cert: &X509Certificate<'_>, key: &Key) -> Checked {
    let public = cert.public_key();
    let same = match (public.parsed(), key) {
        (Ok(PublicKey::RSA(rsa)), Key::Rsa(modulus)) => without_zeros(rsa.modulus) == modulus.as_slice(),
        (Ok(PublicKey::EC(point)), Key::Curve(Some(own))) => point.data() == own.as_slice(),
        (Ok(PublicKey::EC(_)), Key::Curve(None)) => true,
        (Ok(PublicKey::RSA(_) | PublicKey::EC(_)), _) | (_, Key::Rsa(_) | Key::Curve(_)) => false,
        _ => true,
    };
    ensure(same, || MISMATCH)
}

/// Checks that the common name and DNS SANs are valid hosts.
fn check_hosts(cert: &X509Certificate<'_>) -> Checked {
    let common = cert.subject().iter_common_name().filter_map(|n| n.as_str().ok());
    let names = cert.subject_alternative_name().ok().flatten();
    let alternative = names.iter().flat_map(|s| &s.value.general_names).filter_map(|n| match n {
        GeneralName::DNSName(name) => Some(*name),
        _ => None,
    });
    for host in common.chain(alternative).filter(|h| !h.is_empty()) {
        let rest = host.strip_prefix("*.").unwrap_or(host);
        ensure(crate::fields::is_hostname(rest) || rest.parse::<std::net::IpAddr>().is_ok(), || {
            format!("host {} must be a valid DNS hostname", quote(host))
        })?;
    }
    Ok(())
}

/// Repairs a bundle that was concatenated from files with byte-order marks or without a final newline.
pub(crate) fn tidy(bundle: &str) -> types::Str {
    bundle.replace('\u{feff}', "").replace("----------BEGIN", "-----\n-----BEGIN").into()
}

/// Whether a text has one or more PEM blocks, all of which are certificates.
pub(crate) fn are_certificates(text: &str) -> bool {
    let is_certificate = |pem: Pem| pem.label == "CERTIFICATE" && pem.parse_x509().is_ok();
    let mut blocks = Pem::iter_from_buffer(text.as_bytes()).peekable();
    blocks.peek().is_some() && blocks.all(|pem| pem.is_ok_and(is_certificate))
}
