//! Public keys from PEM and JWKS (RFC 7517), and signature verification with `jsonwebtoken`.
//!
//! This crate fills the following gaps in `jsonwebtoken`:
//! - It lacks ES512, so that algorithm uses `p521`, and a key's `alg` is parsed here.
//! - It accepts 1024-bit RSA keys and panics on a short Ed25519 key, so key sizes are checked first.
//! - JWK numbers may have base64 padding or lack leading zeros.
//! - It mistakes any certificate signed with Ed25519 for an Ed25519 key, so PEM is parsed with `x509-parser`.

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use jsonwebtoken::{
    AlgorithmFamily, DecodingKey,
    jwk::{AlgorithmParameters, EllipticCurve},
};
use p521::ecdsa::signature::Verifier as _;
use serde::Deserialize as _;
use serde_json::Value;
use std::{fmt, ops::RangeInclusive};
use x509_parser::{
    pem::Pem,
    prelude::{FromDer as _, X509Certificate},
    public_key::PublicKey,
    x509::SubjectPublicKeyInfo,
};

const KEYS_MAX: usize = 256;
/// Accepted sizes of an RSA modulus: 2048 to 8192 bits.
const RSA_MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;

/// Base64url that tolerates padding, which some providers add.
pub const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A signature algorithm.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Algorithm {
    /// An algorithm that `jsonwebtoken` implements.
    Common(jsonwebtoken::Algorithm),
    /// ECDSA with P-521.
    Es512,
}

/// An error in parsing a PEM key or a JWKS.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct KeyError(String);

impl Algorithm {
    /// Parses an `alg` value. Rejects `none` and HMAC.
    pub fn of_name(name: &str) -> Option<Self> {
        Self::with_hmac(name)
            .filter(|found| !matches!(found, Self::Common(a) if a.family() == AlgorithmFamily::Hmac))
    }

    /// Like `of_name`, but also accepts HMAC, which only keys from [`Key::with_secrets`] can verify.
    pub fn with_hmac(name: &str) -> Option<Self> {
        if name == "ES512" { Some(Self::Es512) } else { name.parse().ok().map(Self::Common) }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Common(algorithm) => write!(f, "{algorithm:?}"),
            Self::Es512 => f.write_str("ES512"),
        }
    }
}

#[derive(Clone, Debug)]
enum Material {
    Common(DecodingKey),
    P521(p521::ecdsa::VerifyingKey),
    /// A key of a supported type but an unacceptable size. It verifies no signature, but does not invalidate the other keys in its set.
    Unusable,
}

impl Material {
    fn rsa(modulus: &[u8], exponent: &[u8]) -> Self {
        let [n, e] = [modulus, exponent].map(|n| &n[n.iter().take_while(|byte| **byte == 0).count()..]);
        if RSA_MODULUS_BYTES.contains(&n.len()) && !e.is_empty() {
            Self::Common(DecodingKey::from_rsa_raw_components(n, e))
        } else {
            Self::Unusable
        }
    }

    fn point(curve: &EllipticCurve, point: &[u8]) -> Self {
        match (curve, point.len()) {
            (EllipticCurve::P256, 65) | (EllipticCurve::P384, 97) => {
                Self::Common(DecodingKey::from_ec_der(point))
            }
            (EllipticCurve::Ed25519, 32) => Self::Common(DecodingKey::from_ed_der(point)),
            (EllipticCurve::P521, _) => {
                p521::ecdsa::VerifyingKey::from_sec1_bytes(point).map_or(Self::Unusable, Self::P521)
            }
            _ => Self::Unusable,
        }
    }

    fn from_jwk(jwk: &Value) -> Option<Self> {
        let decode = |text: &str| BASE64.decode(text).ok();
        match AlgorithmParameters::deserialize(jwk).ok()? {
            AlgorithmParameters::RSA(key) => Some(Self::rsa(&decode(&key.n)?, &decode(&key.e)?)),
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => {
                Some(Self::point(&key.curve, &decode(&key.x)?))
            }
            AlgorithmParameters::EllipticCurve(key) => {
                let width: usize = match key.curve {
                    EllipticCurve::P256 => 32,
                    EllipticCurve::P384 => 48,
                    EllipticCurve::P521 => 66,
                    _ => return None,
                };
                // Build the EC point in uncompressed SEC 1 encoding.
                let mut point = vec![4];
                for coordinate in [decode(&key.x)?, decode(&key.y)?] {
                    point.extend(std::iter::repeat_n(0, width.checked_sub(coordinate.len())?));
                    point.extend(coordinate);
                }
                Some(Self::point(&key.curve, &point))
            }
            _ => None,
        }
    }

    fn from_spki(info: &SubjectPublicKeyInfo<'_>) -> Option<Self> {
        let curve = match info.parsed().ok()? {
            PublicKey::RSA(key) => return Some(Self::rsa(key.modulus, key.exponent)),
            PublicKey::EC(_) => {
                match info.algorithm.parameters.as_ref()?.as_oid().ok()?.to_id_string().as_str() {
                    "1.2.840.10045.3.1.7" => EllipticCurve::P256,
                    "1.3.132.0.34" => EllipticCurve::P384,
                    "1.3.132.0.35" => EllipticCurve::P521,
                    _ => return None,
                }
            }
            _ if info.algorithm.algorithm.to_id_string() == "1.3.101.112" => EllipticCurve::Ed25519,
            _ => return None,
        };
        Some(Self::point(&curve, &info.subject_public_key.data))
    }
}

/// A public key.
#[derive(Clone, Debug)]
pub struct Key {
    material: Material,
    /// The JWK's `kid` and `alg`, which restrict the tokens that it verifies.
    id: Option<String>,
    algorithm: Option<Algorithm>,
}

/// The parts of a JWT that are needed to verify its signature.
pub struct Signed<'a> {
    /// The token's `alg`.
    pub algorithm: Algorithm,
    /// The token's `kid`.
    pub key_id: Option<&'a str>,
    /// The encoded header and payload.
    pub message: &'a [u8],
    /// The decoded signature.
    pub signature: &'a [u8],
}

impl Key {
    fn unnamed(material: Material) -> Self {
        Self { material, id: None, algorithm: None }
    }

    /// Parses a PEM public key or certificate. As in Consul, the type is detected from the contents and the PEM label is ignored.
    ///
    /// # Errors
    /// The text contains no supported key.
    pub fn of_pem(text: &str) -> Result<Self, KeyError> {
        Self::read_pem(text).map_err(KeyError)
    }

    fn read_pem(text: &str) -> Result<Self, String> {
        let block = Pem::iter_from_buffer(text.as_bytes()).next();
        let block = block.ok_or("data does not contain any valid public keys")?.map_err(|e| e.to_string())?;
        let material = if let Ok((_, info)) = SubjectPublicKeyInfo::from_der(&block.contents) {
            Material::from_spki(&info)
        } else if let Ok((_, certificate)) = X509Certificate::from_der(&block.contents) {
            Material::from_spki(certificate.public_key())
        } else {
            return Err(format!(
                "the PEM block {:.32} holds neither a PKIX public key nor a certificate; `openssl pkey -pubout` writes such a key",
                block.label
            ));
        };
        Ok(Self::unnamed(
            material.ok_or("unsupported key type: expected RSA, P-256, P-384, P-521 or Ed25519")?,
        ))
    }

    /// Parses a JWKS, skipping unsupported keys and those not meant for signatures.
    ///
    /// # Errors
    /// The document has no `keys` array.
    pub fn of_document(document: &Value) -> Result<Vec<Self>, KeyError> {
        Self::read_document(document, false)
    }

    /// Parses a JWKS, including shared secrets for HMAC.
    ///
    /// # Errors
    /// The document has no `keys` array.
    pub fn with_secrets(document: &Value) -> Result<Vec<Self>, KeyError> {
        Self::read_document(document, true)
    }

    fn read_document(document: &Value, secrets: bool) -> Result<Vec<Self>, KeyError> {
        let keys =
            document["keys"].as_array().ok_or_else(|| KeyError("it has no list \"keys\"".to_owned()))?;
        Ok(keys.iter().take(KEYS_MAX).filter_map(|key| Self::of_json(key, secrets)).collect())
    }

    fn of_json(key: &Value, secrets: bool) -> Option<Self> {
        let text = |name: &str| key.get(name).and_then(Value::as_str);
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let material = match text("kty") {
            Some("oct") if secrets => {
                let secret = BASE64.decode(text("k")?).ok()?;
                Material::Common(DecodingKey::from_secret(&secret).ok()?)
            }
            _ => Material::from_jwk(key)?,
        };
        let algorithm = match text("alg") {
            None => None,
            Some(name) if secrets => Some(Algorithm::with_hmac(name)?),
            Some(name) => Some(Algorithm::of_name(name)?),
        };
        Some(Self { material, id: text("kid").map(str::to_owned), algorithm })
    }

    /// Whether the signature is valid under this key.
    pub fn verifies(&self, signed: &Signed<'_>) -> bool {
        let Signed { algorithm, message, signature, .. } = *signed;
        if self.algorithm.is_some_and(|own| own != algorithm)
            || self.id.as_deref().zip(signed.key_id).is_some_and(|(own, named)| own != named)
        {
            return false;
        }
        match (&self.material, algorithm) {
            // Match the key family, so that a public key never serves as an HMAC secret. `jsonwebtoken` itself rejects a wrong curve.
            (Material::Common(key), Algorithm::Common(algorithm)) if key.family() == algorithm.family() => {
                jsonwebtoken::crypto::verify(&BASE64.encode(signature), message, key, algorithm)
                    .unwrap_or(false)
            }
            (Material::P521(key), Algorithm::Es512) => p521::ecdsa::Signature::from_slice(signature)
                .is_ok_and(|signature| key.verify(message, &signature).is_ok()),
            _ => false,
        }
    }
}
