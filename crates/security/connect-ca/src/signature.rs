//! Verifies certificate signatures, including P-521 signatures, which `x509-parser` does not support.

use p521::ecdsa::{Signature, VerifyingKey, signature::hazmat::PrehashVerifier as _};
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use x509_parser::{
    asn1_rs::Oid,
    oid_registry::{
        OID_NIST_EC_P521, OID_SIG_ECDSA_WITH_SHA256, OID_SIG_ECDSA_WITH_SHA384, OID_SIG_ECDSA_WITH_SHA512,
    },
    prelude::X509Certificate,
    x509::SubjectPublicKeyInfo,
};

pub(crate) fn curve<'a>(key: &'a SubjectPublicKeyInfo<'_>) -> Option<Oid<'a>> {
    key.algorithm.parameters.as_ref()?.as_oid().ok()
}

pub(crate) fn is_signed_by(cert: &X509Certificate<'_>, key: &SubjectPublicKeyInfo<'_>) -> bool {
    if curve(key) != Some(OID_NIST_EC_P521) {
        return cert.verify_signature(Some(key)).is_ok();
    }
    let (algorithm, signed) = (&cert.signature_algorithm.algorithm, cert.tbs_certificate.as_ref());
    let digest = match algorithm {
        _ if *algorithm == OID_SIG_ECDSA_WITH_SHA512 => Sha512::digest(signed).to_vec(),
        _ if *algorithm == OID_SIG_ECDSA_WITH_SHA384 => Sha384::digest(signed).to_vec(),
        _ if *algorithm == OID_SIG_ECDSA_WITH_SHA256 => Sha256::digest(signed).to_vec(),
        _ => return false,
    };
    let key = VerifyingKey::from_sec1_bytes(&key.subject_public_key.data);
    key.and_then(|key| key.verify_prehash(&digest, &Signature::from_der(&cert.signature_value.data)?)).is_ok()
}

#[cfg(test)]
mod tests {
    use crate::{CaCert, KeyKind, RootParams, Signer, default_config, new_root, verify_chain};

    /// Self-signed CAs, made with `openssl req -x509`.
    const P521: &str = include_str!("signature/p521.pem");
    const OTHER_P521: &str = include_str!("signature/other-p521.pem");
    const SHA384_P521: &str = include_str!("signature/sha384-p521.pem");
    const ED25519: &str = include_str!("signature/ed25519.pem");
    const P224: &str = include_str!("signature/p224.pem");

    #[test]
    fn a_p521_root_is_verified_and_cross_signed() {
        let root = CaCert::read(P521).unwrap();
        assert_eq!(root.key_kind(), KeyKind { rsa: false, bits: 521 });
        let now = root.half_life();
        assert_eq!(verify_chain(P521, [P521], now), Ok(()));
        assert_eq!(verify_chain(OTHER_P521, [OTHER_P521], now), Ok(()), "signed with SHA-256");
        assert_eq!(verify_chain(SHA384_P521, [SHA384_P521], now), Ok(()));
        assert!(verify_chain(P521, [OTHER_P521], now).is_err(), "the same name with another key");

        let params = RootParams { cluster_id: "c".into(), name_id: "x".into(), serial_number: 1, now };
        let (_, state) = new_root(&params, &default_config("c", None).unwrap().1).unwrap();
        let old = Signer::read(&state.root_pem, &state.private_key_pem).unwrap();
        let bundle = format!("{P521}{}", old.cross_sign(P521, 2, now).unwrap());
        assert_eq!(verify_chain(&bundle, [state.root_pem.as_str()], now), Ok(()));
    }

    #[test]
    fn a_signature_that_names_an_unknown_algorithm_is_invalid() {
        let der = crate::sign::der(OTHER_P521).unwrap();
        let mut cert = crate::sign::parse(&der).unwrap();
        cert.signature_algorithm.algorithm = x509_parser::oid_registry::OID_SIG_ECDSA_WITH_SHA224;
        assert!(!super::is_signed_by(&cert, cert.public_key()));
    }

    #[test]
    fn an_unsupported_key_type_is_named() {
        for (pem, name) in [(ED25519, "Ed25519"), (P224, "P-224")] {
            let error = CaCert::read(pem).unwrap_err().to_string();
            assert!(error.contains(name), "{error}");
        }
    }
}
