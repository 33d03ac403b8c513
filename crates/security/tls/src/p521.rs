//! P-521 signing and signature verification, which `ring` lacks.

use p521::{
    SecretKey,
    ecdsa::{
        Signature, SigningKey, VerifyingKey,
        signature::{Signer as _, hazmat::PrehashVerifier as _},
    },
    elliptic_curve::{pkcs8::DecodePrivateKey as _, sec1::ToSec1Point as _},
};
use rustls::{
    Error, SignatureAlgorithm, SignatureScheme,
    crypto::{KeyProvider, WebPkiSupportedAlgorithms},
    sign::{self, Signer, public_key_to_spki},
};
use rustls_pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use std::{
    fmt,
    sync::{Arc, LazyLock},
};

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// Verifies ECDSA P-521 signatures with one hash function.
struct P521Verifier {
    id: AlgorithmIdentifier,
    hash: fn(&[u8]) -> Vec<u8>,
}

impl fmt::Debug for P521Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("P521").field(&self.id).finish()
    }
}

impl SignatureVerificationAlgorithm for P521Verifier {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = VerifyingKey::from_sec1_bytes(key).map_err(|_e| InvalidSignature)?;
        let signature = Signature::from_der(signature).map_err(|_e| InvalidSignature)?;
        key.verify_prehash(&(self.hash)(message), &signature).map_err(|_e| InvalidSignature)
    }
    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::ECDSA_P521
    }
    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

static SHA256: P521Verifier = P521Verifier { id: alg_id::ECDSA_SHA256, hash: |m| Sha256::digest(m).to_vec() };
static SHA384: P521Verifier = P521Verifier { id: alg_id::ECDSA_SHA384, hash: |m| Sha384::digest(m).to_vec() };
static SHA512: P521Verifier = P521Verifier { id: alg_id::ECDSA_SHA512, hash: |m| Sha512::digest(m).to_vec() };

type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Returns all of `ring`'s signature verification algorithms, plus P-521.
pub fn algorithms() -> WebPkiSupportedAlgorithms {
    // rustls needs `'static` slices, so they are built and leaked once.
    static ALL: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
        let library = crate::suites::ring_provider().signature_verification_algorithms;
        let mut all: Vec<Algorithm> = library.all.to_vec();
        all.extend([&SHA256 as Algorithm, &SHA384, &SHA512]);
        // Also allow P-521 keys in the other ECDSA schemes, because in TLS 1.2 a scheme does not determine the curve. TLS 1.3 is
        // unaffected, because rustls then uses only each scheme's first algorithm.
        let p521_for = |scheme| match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => Some(&SHA256 as Algorithm),
            SignatureScheme::ECDSA_NISTP384_SHA384 => Some(&SHA384 as Algorithm),
            _ => None,
        };
        let mut mapping: Vec<(SignatureScheme, &'static [Algorithm])> = library
            .mapping
            .iter()
            .map(|(scheme, known)| {
                (*scheme, &*known.iter().copied().chain(p521_for(*scheme)).collect::<Vec<_>>().leak())
            })
            .collect();
        mapping.push((SCHEME, vec![&SHA512 as Algorithm].leak()));
        WebPkiSupportedAlgorithms { all: all.leak(), mapping: mapping.leak() }
    });
    *ALL
}

/// Loads private keys of all types that `ring` supports, plus P-521.
#[derive(Debug)]
pub(crate) struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn sign::SigningKey>, Error> {
        // Like Consul, try each encoding: the label of a PEM block is often wrong.
        let bytes = || der.secret_der().to_vec();
        load_as(PrivateKeyDer::Pkcs8(bytes().into()))
            .or_else(|_not_pkcs8| load_as(PrivateKeyDer::Sec1(bytes().into())))
            .or_else(|_not_sec1| load_as(PrivateKeyDer::Pkcs1(bytes().into())))
    }
}

fn load_as(der: PrivateKeyDer<'static>) -> Result<Arc<dyn sign::SigningKey>, Error> {
    match Key::read(&der) {
        Some(key) => Ok(Arc::new(key)),
        None => crate::suites::ring_provider().key_provider.load_private_key(der),
    }
}

#[derive(Clone)]
struct Key {
    key: Arc<SigningKey>,
    public: Arc<[u8]>,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("P521 key")
    }
}

impl Key {
    fn read(der: &PrivateKeyDer<'_>) -> Option<Self> {
        let key = match der {
            PrivateKeyDer::Pkcs8(der) => SecretKey::from_pkcs8_der(der.secret_pkcs8_der()).ok()?,
            PrivateKeyDer::Sec1(der) => SecretKey::from_sec1_der(der.secret_sec1_der()).ok()?,
            _ => return None,
        };
        let public = key.public_key().to_sec1_point(false).as_bytes().into();
        Some(Self { key: Arc::new(SigningKey::from_bytes(&key.to_bytes()).ok()?), public })
    }
}

impl sign::SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }
    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, &self.public))
    }
    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        // `try_sign` hashes with SHA-512, as the scheme requires.
        let signed: Result<Signature, _> = self.key.try_sign(message);
        Ok(signed.map_err(|e| Error::General(e.to_string()))?.to_der().as_bytes().to_vec())
    }
    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
