//! Tests with the keys in `keys.json` and their signatures of the text `message`, made with Python's `cryptography`. There are two edge
//! cases: the P-521 key's `x` lacks a leading zero, and the P-256 key's certificate is signed with Ed25519.
#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use base64::Engine as _;
use jwks::{Algorithm, BASE64, Key, Signed};
use serde_json::{Value, json};

const PUBLIC: [&str; 5] = ["rsa", "p-256", "p-384", "p-521", "ed25519"];

fn field(key: &str, name: &str) -> Value {
    serde_json::from_str::<Value>(include_str!("keys.json")).unwrap()[key][name].take()
}

fn text(key: &str, name: &str) -> String {
    field(key, name).as_str().unwrap().to_owned()
}

/// A JWKS with one key, some of whose fields are replaced.
fn document(key: &str, fields: Value) -> Value {
    let mut jwk = field(key, "jwk");
    jwk.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    json!({ "keys": [jwk] })
}

fn read(key: &str, fields: Value) -> Option<Key> {
    Key::of_document(&document(key, fields)).unwrap().pop()
}

fn verifies_message(key: &Key, signer: &str, key_id: Option<&str>, message: &str) -> bool {
    let algorithm = Algorithm::with_hmac(&text(signer, "alg")).unwrap();
    let signature = &BASE64.decode(text(signer, "signature")).unwrap();
    key.verifies(&Signed { algorithm, key_id, message: message.as_bytes(), signature })
}

fn verifies(key: &Key, signer: &str) -> bool {
    verifies_message(key, signer, None, "message")
}

#[test]
fn a_key_verifies_only_its_own_signature_of_the_message() {
    for name in PUBLIC {
        for key in [read(name, json!({})).unwrap(), Key::of_pem(&text(name, "pem")).unwrap()] {
            for signer in PUBLIC.into_iter().chain(["secret"]) {
                assert_eq!(verifies(&key, signer), signer == name, "{name} {signer}");
            }
            assert!(!verifies_message(&key, name, None, "massage"), "{name}");
        }
    }
    assert!(verifies(&Key::of_pem(&text("p-256", "certificate")).unwrap(), "p-256"));
}

#[test]
fn the_label_of_a_pem_block_is_ignored() {
    for (form, own) in [("pem", "PUBLIC KEY"), ("certificate", "CERTIFICATE")] {
        for label in ["PUBLIC KEY", "CERTIFICATE", "RSA PUBLIC KEY"] {
            let key = Key::of_pem(&text("p-256", form).replace(own, label)).unwrap();
            assert!(verifies(&key, "p-256"), "{form} as {label}");
        }
    }
}

#[test]
fn an_rsa_modulus_counts_without_its_leading_zeros() {
    let padded = |name: &str| {
        let modulus = BASE64.decode(field(name, "jwk")["n"].as_str().unwrap()).unwrap();
        read(name, json!({ "n": BASE64.encode([vec![0; 128], modulus].concat()) })).unwrap()
    };
    assert!(verifies(&padded("rsa"), "rsa"));
    for weak in [padded("rsa-1024"), Key::of_pem(&text("rsa-1024", "pem")).unwrap()] {
        assert!(!verifies(&weak, "rsa-1024"));
    }
}

#[test]
fn a_short_key_verifies_nothing() {
    assert!(!verifies(&read("ed25519", json!({ "x": "AQAB" })).unwrap(), "ed25519"));
}

#[test]
fn the_fields_of_a_jwk_restrict_it() {
    let key = read("rsa", json!({ "kid": "a", "alg": "RS256", "use": "sig" })).unwrap();
    assert_eq!(
        [Some("a"), None, Some("b")].map(|id| verifies_message(&key, "rsa", id, "message")),
        [true, true, false]
    );
    assert!(!verifies(&read("rsa", json!({ "alg": "RS384" })).unwrap(), "rsa"));
    for (name, fields) in [
        ("rsa", json!({ "use": "enc" })),
        ("rsa", json!({ "alg": "HS256" })),
        ("rsa", json!({ "alg": "none" })),
        ("ed25519", json!({ "crv": "P-256" })),
        ("secret", json!({})),
    ] {
        assert!(read(name, fields.clone()).is_none(), "{name} {fields}");
    }
}

#[test]
fn a_shared_secret_is_read_only_on_request() {
    let keys = Key::with_secrets(&document("secret", json!({ "alg": "HS256" }))).unwrap();
    assert!(verifies(&keys[0], "secret"));
    assert_eq!(Algorithm::of_name("HS256"), None);
    for name in ["RS256", "ES512"] {
        assert_eq!(Algorithm::of_name(name).unwrap().to_string(), name);
    }
}

#[test]
fn an_error_says_what_is_missing() {
    assert!(Key::of_document(&json!({})).unwrap_err().to_string().contains("\"keys\""));
    for (pem, error) in [
        (String::new(), "does not contain any valid public keys"),
        (
            "-----BEGIN PRIVATE KEY-----\nMAMCAQA=\n-----END PRIVATE KEY-----\n".into(),
            "PRIVATE KEY holds neither",
        ),
        (text("x25519", "pem"), "unsupported key type"),
    ] {
        let found = Key::of_pem(&pem).unwrap_err().to_string();
        assert!(found.contains(error), "{found}");
    }
}
