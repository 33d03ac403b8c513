//! Tests JWT signature verification and claim validation.

use super::support::{NOW, Signer, pem};
use crate::jwt::{Expected, Token};
use base64::Engine as _;
use jwks::{Algorithm, BASE64, Key};
use p521::ecdsa::{Signature, SigningKey, signature::Signer as _};
use proptest::prelude::*;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _},
};
use serde_json::{Value, json};

/// An RSA public key, followed by tokens that `openssl` signed for it with each algorithm.
const RSA: &str = include_str!("rsa.txt");

fn signed(text: &str, keys: &[Key]) -> bool {
    Token::read(text).unwrap().is_signed_by(keys)
}

/// Tampers with a token's claims and keeps its signature.
fn changed(text: &str) -> String {
    let parts: Vec<&str> = text.split('.').collect();
    format!("{}.{}.{}", parts[0], BASE64.encode(r#"{"exp":4102444801}"#), parts[2])
}

#[test]
fn all_rsa_algorithms_verify() {
    let (key, tokens) = RSA.split_once("\n\n").unwrap();
    let keys = [Key::of_pem(key).unwrap()];
    let names = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];
    assert_eq!(tokens.lines().count(), names.len());
    for (token, name) in tokens.lines().zip(names) {
        assert!(signed(token, &keys), "{name}");
        assert!(!signed(&changed(token), &keys), "{name}");
        assert!(!signed(token, &[Key::of_pem(&Signer::new("k").pem()).unwrap()]));
    }
}

#[test]
fn key_type_and_size_decide_what_verifies() {
    // Keys and correct signatures made with `openssl`.
    let cases: Vec<Value> = serde_json::from_str(include_str!("signatures.json")).unwrap();
    for case in cases {
        let keys = [Key::of_pem(case["key"].as_str().unwrap()).unwrap()];
        let token = case["token"].as_str().unwrap();
        assert_eq!(case["accepted"], signed(token, &keys), "{}", case["name"]);
        assert!(!signed(&changed(token), &keys), "{}", case["name"]);
    }
}

#[test]
fn malformed_keys_verify_nothing() {
    let n = BASE64.encode([0xff; 256]);
    for (alg, jwk) in [
        ("EdDSA", json!({"kty": "OKP", "crv": "Ed25519", "x": "AA"})),
        ("RS256", json!({"kty": "RSA", "n": "", "e": "AQAB"})),
        ("RS256", json!({"kty": "RSA", "n": n, "e": ""})),
        ("PS256", json!({"kty": "RSA", "n": n, "e": BASE64.encode([0xff; 300])})),
    ] {
        let token = format!("{}.e30.{n}", BASE64.encode(json!({"alg": alg}).to_string()));
        assert!(!signed(&token, &Key::of_document(&json!({"keys": [jwk]})).unwrap()), "{jwk}");
    }
}

#[test]
fn curves_verify_as_pem_and_as_json() {
    let message = |alg: &str| {
        format!(
            "{}.{}",
            BASE64.encode(json!({"alg": alg}).to_string()),
            BASE64.encode(r#"{"exp":4102444800}"#)
        )
    };
    let random = SystemRandom::new();
    let made = EcdsaKeyPair::generate_pkcs8(&ECDSA_P384_SHA384_FIXED_SIGNING, &random).unwrap();
    let p384 = EcdsaKeyPair::from_pkcs8(&ECDSA_P384_SHA384_FIXED_SIGNING, made.as_ref(), &random).unwrap();
    let ed = Ed25519KeyPair::from_pkcs8(Ed25519KeyPair::generate_pkcs8(&random).unwrap().as_ref()).unwrap();
    let p521 = SigningKey::from_slice(&[&[0][..], &[7; 65]].concat()).unwrap();
    let p521_public = p521::ecdsa::VerifyingKey::from(&p521).to_sec1_point(false);
    let p521_signed: Signature = p521.sign(message("ES512").as_bytes());
    for (alg, curve, head, key, signature) in [
        (
            "ES384",
            "P-384",
            "3076301006072a8648ce3d020106052b81040022036200",
            p384.public_key().as_ref(),
            p384.sign(&random, message("ES384").as_bytes()).unwrap().as_ref().to_vec(),
        ),
        (
            "ES512",
            "P-521",
            "30819b301006072a8648ce3d020106052b8104002303818600",
            p521_public.as_bytes(),
            p521_signed.to_bytes().to_vec(),
        ),
        (
            "EdDSA",
            "Ed25519",
            "302a300506032b6570032100",
            ed.public_key().as_ref(),
            ed.sign(message("EdDSA").as_bytes()).as_ref().to_vec(),
        ),
    ] {
        let token = format!("{}.{}", message(alg), BASE64.encode(signature));
        let half = key.len() / 2 + 1;
        let jwk = match alg {
            "EdDSA" => json!({"kty": "OKP", "crv": curve, "x": BASE64.encode(key)}),
            // Some providers omit leading zeros.
            _ => {
                let x: Vec<u8> = key[1..half].iter().copied().skip_while(|b| *b == 0).collect();
                json!({"kty": "EC", "crv": curve, "x": BASE64.encode(x), "y": BASE64.encode(&key[half..])})
            }
        };
        for keys in
            [vec![Key::of_pem(&pem(head, key)).unwrap()], Key::of_document(&json!({"keys": [jwk]})).unwrap()]
        {
            assert!(signed(&token, &keys), "{alg}");
            assert!(!signed(&changed(&token), &keys), "{alg}");
        }
    }
}

#[test]
fn jwk_parameters_restrict_key_use() {
    let signer = Signer::new("one");
    let token = signer.token(&json!({"exp": NOW}));
    let with = |field: &str, value: &str| {
        let mut jwk = signer.jwk();
        jwk[field] = value.into();
        Key::of_document(&json!({"keys": [{"kty": "oct", "k": "AA"}, jwk]})).unwrap()
    };
    assert!(signed(&token, &with("alg", "ES256")));
    for (field, value) in
        [("alg", "ES384"), ("alg", "HS256"), ("use", "enc"), ("kid", "two"), ("x", "AA"), ("crv", "x")]
    {
        assert!(!signed(&token, &with(field, value)), "{field} {value}");
    }
    assert_eq!(Key::of_document(&json!({})).unwrap_err().to_string(), "it has no list \"keys\"");
}

#[test]
fn invalid_claims_get_consuls_messages() {
    let signer = Signer::new("k");
    let keys = [Key::of_pem(&signer.pem()).unwrap()];
    let expected =
        Expected { issuer: "i".into(), audiences: vec!["a".into(), "b".into()], ..Expected::default() };
    let check = |claims: Value, expected: &Expected| {
        Token::read(&signer.token(&claims)).unwrap().claims(&keys, expected, NOW).map(|_| ())
    };
    let invalid = |what: &str| Err(format!("error validating claims: {what}"));
    let jose = |what: &str| invalid(&format!("go-jose/go-jose/jwt: validation failed, {what}"));
    let no_key_error = Err("no known key successfully validated the token signature".to_owned());
    for (claims, wanted) in [
        (json!({"iss": "i", "aud": "b", "exp": NOW}), Ok(())),
        (json!({"iss": "i", "aud": ["x", "a"], "exp": NOW - 60}), Ok(())),
        (json!({"iss": "i", "aud": "b", "exp": NOW - 61}), jose("token is expired (exp)")),
        (
            json!({"iss": "i", "aud": "b", "exp": NOW + 999, "nbf": NOW + 61}),
            jose("token not valid yet (nbf)"),
        ),
        (json!({"iss": "x", "aud": "b", "exp": 1}), jose("invalid issuer claim (iss)")),
        (json!({"iss": "i", "aud": "x", "exp": NOW}), invalid("aud claim does not match any bound audience")),
        (json!({"iss": "i", "exp": NOW}), invalid("aud claim does not match any bound audience")),
        // A missing `exp` or `nbf` is derived from the other time claims.
        (json!({"iss": "i", "aud": "b", "iat": NOW - 210}), Ok(())),
        (json!({"iss": "i", "aud": "b", "iat": NOW - 211}), jose("token is expired (exp)")),
        (json!({"iss": "i", "aud": "b", "exp": NOW + 211}), jose("token not valid yet (nbf)")),
        (
            json!({"iss": "i", "aud": "b"}),
            Err("no issue time, notbefore, or expiration time encoded in token".into()),
        ),
        // Claims with the wrong type.
        (json!({"iss": 1, "aud": "b", "exp": NOW}), no_key_error.clone()),
        (json!({"iss": "i", "aud": {"a": 1}, "exp": NOW}), no_key_error.clone()),
        (json!({"iss": "i", "aud": "b", "exp": "soon"}), no_key_error.clone()),
        (json!({"iss": "i", "aud": "b", "exp": 1e300}), Ok(())),
    ] {
        // Add `iat` to the far-future `exp`. Otherwise `nbf` is derived from `exp`, and the token is not valid yet.
        let claims = if claims["exp"] == json!(1e300) {
            json!({"iss": "i", "aud": "b", "iat": NOW, "exp": 1e300})
        } else {
            claims
        };
        assert_eq!(check(claims.clone(), &expected), wanted, "{claims}");
    }
    let open = Expected::default();
    assert_eq!(
        check(json!({"aud": "a", "exp": NOW}), &open),
        invalid("audience claim found in JWT but no audiences are bound")
    );
    assert_eq!(check(json!({"exp": NOW}), &open), Ok(()));
    let strict = Expected { clock_skew: -1, expiration_leeway: 5_000_000_000, ..Expected::default() };
    assert_eq!(check(json!({"iat": NOW - 5}), &strict), Ok(()));
    assert_eq!(check(json!({"iat": NOW - 6}), &strict), jose("token is expired (exp)"));
    let other = Expected { algorithms: vec![Algorithm::of_name("RS256").unwrap()], ..Expected::default() };
    let why = check(json!({"exp": NOW}), &other).unwrap_err();
    assert_eq!(why, "error parsing token: signature algorithm \"ES256\" is not allowed");
    let wrong = Signer::new("k").token(&json!({"exp": NOW}));
    assert_eq!(Token::read(&wrong).unwrap().claims(&keys, &open, NOW).map(|_| ()), no_key_error);
}

#[test]
fn malformed_tokens_are_rejected() {
    let head = |text: &str| format!("{}.e30.", BASE64.encode(text));
    assert_eq!(Token::read("").err().unwrap(), "missing jwt");
    for text in [
        "x",
        "not.a.jwt",
        "a.b.c.d",
        &head("[]"),
        &head(r#"{"alg":"none"}"#),
        &head(r#"{"alg":"HS256"}"#),
        &head(r#"{"alg":"RS256","crit":["b64"]}"#),
        &"x".repeat(1 << 20),
    ] {
        let why = Token::read(text).err().unwrap();
        assert!(why.starts_with("error parsing token: ") && why.len() < 200, "{why}");
    }
}

proptest! {
    #[test]
    fn any_bytes_are_survived(text in ".{0,200}", bytes in prop::collection::vec(any::<u8>(), 0..100)) {
        let _ = Token::read(&text);
        let _ = Token::read(&format!("{}.{}.{}", BASE64.encode(&bytes), BASE64.encode(&bytes), text));
        let _ = Key::of_pem(&pem("", &bytes));
        let _ = Key::of_document(&json!({"keys": [{"kty": "EC", "crv": "P-521", "x": BASE64.encode(&bytes), "y": text}]}));
    }
}
