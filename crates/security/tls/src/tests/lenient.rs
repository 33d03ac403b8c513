//! Unusual certificates made by other tools: which are accepted and which are rejected.

use super::{clock, meet, tls};
use crate::{Settings, lenient::sequence, p521::Keys, server_name, settings::Part};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    SigningKey as _, date_time_ymd,
};
use rustls::{SignatureScheme, crypto::KeyProvider as _};
use rustls_pki_types::{PrivateKeyDer, PrivateSec1KeyDer};
use std::path::PathBuf;
use tempfile::TempDir;
use x509_parser::prelude::{FromDer as _, X509Certificate};

struct Files(TempDir);

fn pem(label: &str, der: &[u8]) -> String {
    use base64::Engine as _;
    let text = base64::engine::general_purpose::STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
}

impl Files {
    fn put(&self, name: &str, cert: &[u8], key: &str) {
        std::fs::write(self.path(&format!("{name}.pem")), pem("CERTIFICATE", cert)).unwrap();
        std::fs::write(self.path(&format!("{name}-key.pem")), key).unwrap();
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Settings that verify both directions. Host names are verified only if `names` is set.
    fn agent(&self, ca: &str, own: &str, names: bool) -> Settings {
        let internal_rpc = Part {
            name: "internal_rpc",
            ca_file: Some(self.path(&format!("{ca}.pem"))),
            cert_file: Some(self.path(&format!("{own}.pem"))),
            key_file: Some(self.path(&format!("{own}-key.pem"))),
            verify_incoming: true,
            verify_outgoing: true,
            ..Part::default()
        };
        Settings {
            https: Part { name: "https", ..Part::default() },
            grpc: Part { name: "grpc", ..Part::default() },
            internal_rpc,
            verify_server_hostname: names,
            server_name: server_name("dc1", "consul."),
            domain: "consul.".into(),
            ..Settings::default()
        }
    }

    /// Runs a handshake between two agents with these certificates.
    async fn meet(&self, server: (&str, &str), client: (&str, &str), names: bool) -> Result<(), String> {
        let (server, client) =
            (tls(self.agent(server.0, server.1, names)), tls(self.agent(client.0, client.1, names)));
        let (here, there) = meet(&server, &client).await;
        here.and(there).map(drop)
    }
}

/// A CA certificate, as `openssl req -x509` makes it.
fn authority() -> CertificateParams {
    let mut params = CertificateParams::new(["server.dc1.consul".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, "box");
    params
}

/// Re-signs a certificate, optionally with another key or as v1 without extensions.
fn reissue(der: &[u8], key: Option<&[u8]>, extensions: bool, sign: impl Fn(&[u8]) -> Vec<u8>) -> Vec<u8> {
    let (_, cert) = X509Certificate::from_der(der).unwrap();
    let (tbs, spki) = (cert.tbs_certificate.as_ref(), cert.public_key().raw);
    let at = tbs.windows(spki.len()).position(|w| w == spki).unwrap();
    // Find the DER-encoded X.509 version field, which follows the TBSCertificate's sequence header.
    let version = tbs.windows(5).position(|w| w == [0xa0, 3, 2, 1, 2]).unwrap();
    let from = if extensions { version } else { version + 5 };
    let rest = if extensions { &tbs[at + spki.len()..] } else { &[] };
    let tbs = sequence(&[&tbs[from..at], key.unwrap_or(spki), rest].concat());
    // ecdsa-with-SHA256, the signature algorithm of all keys in these tests.
    let algorithm = [0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let signature = sign(&tbs);
    let signature = [&[3, signature.len() as u8 + 1, 0], &signature[..]].concat();
    sequence(&[&tbs[..], &algorithm, &signature].concat())
}

#[tokio::test]
async fn one_self_signed_certificate_serves_as_ca_and_leaf() {
    let files = Files(tempfile::tempdir().unwrap());
    for name in ["a", "b"] {
        let key = connect_ca::generate_key().unwrap();
        files.put(name, authority().self_signed(&key).unwrap().der(), &key.serialize_pem());
    }
    assert_eq!(files.meet(("a", "a"), ("a", "a"), true).await, Ok(()));
    // Another certificate with the same name is rejected on either side.
    assert!(files.meet(("a", "a"), ("a", "b"), true).await.unwrap_err().contains("not signed by a CA"));
    assert!(files.meet(("a", "b"), ("a", "a"), true).await.is_err());
    let mut old = authority();
    old.not_after = date_time_ymd(2020, 1, 1);
    let key = connect_ca::generate_key().unwrap();
    files.put("old", old.self_signed(&key).unwrap().der(), &key.serialize_pem());
    assert!(files.meet(("old", "old"), ("old", "old"), false).await.unwrap_err().contains("expired"));
}

#[tokio::test]
async fn certificates_signed_by_the_ca_are_accepted_in_any_form() {
    let files = Files(tempfile::tempdir().unwrap());
    let (ca_key, other_key, key) = (
        connect_ca::generate_key().unwrap(),
        connect_ca::generate_key().unwrap(),
        connect_ca::generate_key().unwrap(),
    );
    files.put("ca", authority().self_signed(&ca_key).unwrap().der(), "");
    let sign = |key: &KeyPair, tbs: &[u8]| key.sign(tbs).unwrap();
    let ca = Issuer::new(authority(), &ca_key);
    let mut leaf = authority();
    leaf.distinguished_name.push(DnType::CommonName, "leaf");
    let issued = leaf.signed_by(&key, &ca).unwrap();
    files.put("authority", issued.der(), &key.serialize_pem());
    let old = reissue(issued.der(), None, false, |tbs| sign(&ca_key, tbs));
    files.put("version1", &old, &key.serialize_pem());
    let forged = reissue(issued.der(), None, false, |tbs| sign(&other_key, tbs));
    files.put("forged", &forged, &key.serialize_pem());
    leaf.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    files.put("client", leaf.signed_by(&key, &ca).unwrap().der(), &key.serialize_pem());

    let ask =
        async |server: &str, client: &str, names| files.meet(("ca", server), ("ca", client), names).await;
    assert_eq!(ask("authority", "authority", true).await, Ok(()));
    assert_eq!(ask("authority", "version1", true).await, Ok(()), "as a client");
    assert_eq!(ask("version1", "version1", false).await, Ok(()));
    assert!(ask("version1", "authority", true).await.is_err(), "it carries no name of a server");
    let client = tls(files.agent("ca", "version1", true));
    let (peer, _) = meet(&tls(files.agent("ca", "authority", true)), &client).await;
    assert!(peer.unwrap().not_server.is_some(), "it does not act as a server either");
    assert!(ask("authority", "forged", false).await.is_err());
    assert!(ask("forged", "authority", false).await.is_err());
    assert_eq!(ask("authority", "client", true).await, Ok(()));
    assert!(ask("client", "authority", false).await.is_err(), "its usage is that of clients");
}

#[tokio::test]
async fn keys_on_p521_sign_and_are_verified() {
    let files = Files(tempfile::tempdir().unwrap());
    // An `ECPrivateKey`: version, private scalar and curve (RFC 5915).
    let curve = [0xa0, 7, 6, 5, 0x2b, 0x81, 4, 0, 0x23];
    let secret = sequence(&[&[2, 1, 1, 4, 66, 0], &[7; 65][..], &curve].concat());
    let der = PrivateKeyDer::from(PrivateSec1KeyDer::from(secret.clone()));
    let key = Keys.load_private_key(der).unwrap();
    assert!(key.choose_scheme(&[SignatureScheme::ECDSA_NISTP384_SHA384]).is_none());
    let spki = key.public_key().unwrap();

    let ca_key = connect_ca::generate_key().unwrap();
    files.put("ca", authority().self_signed(&ca_key).unwrap().der(), "");
    let mut leaf = authority();
    leaf.is_ca = IsCa::NoCa;
    leaf.distinguished_name.push(DnType::CommonName, "leaf");
    let issued = leaf.signed_by(&ca_key, &Issuer::new(authority(), &ca_key)).unwrap();
    let secret = pem("EC PRIVATE KEY", &secret);
    for (name, extensions) in [("p521", true), ("old", false)] {
        let cert = reissue(issued.der(), Some(&spki), extensions, |tbs| ca_key.sign(tbs).unwrap());
        files.put(name, &cert, &secret);
    }
    assert_eq!(files.meet(("ca", "p521"), ("ca", "p521"), true).await, Ok(()));
    assert_eq!(files.meet(("ca", "p521"), ("ca", "old"), true).await, Ok(()));
    // A key that does not match the certificate is rejected on loading.
    std::fs::write(files.path("p521-key.pem"), ca_key.serialize_pem()).unwrap();
    let error = crate::Tls::load(files.agent("ca", "p521", true), clock()).unwrap_err();
    assert!(error.to_string().contains("private key does not match public key"), "{error}");
}
