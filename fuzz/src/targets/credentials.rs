//! Certificate requests, JSON Web Tokens and their keys.

use crate::{
    fixture::{NOW_SECONDS, clock, from_json, simulate},
    input::parts,
};
use auth_methods::{AutoConfigAuthorizer, Deps, Logins};
use base64::Engine as _;
use cloud_credentials::{Fetch, FetchError, FetchResponse};
use jwks::{Algorithm, BASE64, Key, Signed};
use proxy_core::{
    admit::Arrival,
    connection::Connection,
    decide::{Environment, Rules},
    jwt::KeySet,
    routing::Router,
};
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use ring::{
    hmac,
    signature::{Ed25519KeyPair, KeyPair as _},
};
use runtime::{BoxFuture, RngSeed};
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use types::SecretToken;

const SECRET: [u8; 32] = [7; 32];
/// The default tolerance for clock skew, in seconds.
const SKEW: u64 = 60;

/// Input: a CSR, tried both as PEM and as the contents of a PEM block.
pub(super) fn csr(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let _ = connect_ca::Csr::parse(&text);
    let _ = connect_ca::Csr::parse(&connect_ca::pem("CERTIFICATE REQUEST", input));
    let _ = connect_ca::CertFacts::read(input);
    let _ = connect_ca::verify_chain(&text, [&*text], 0);
    let _ = connect_ca::SpiffeId::parse(&text);
}

/// Input: keys as JWKS, PEM or DER, then an algorithm and a signature. An auth method's key must never work as an HMAC secret.
pub(super) fn jwks(input: &[u8]) {
    let [document, algorithm, signature] = parts(input)[..] else { return };
    let json = serde_json::from_slice(document).unwrap_or_default();
    let mut keys = Key::of_document(&json).unwrap_or_default();
    keys.extend(Key::of_pem(&String::from_utf8_lossy(document)));
    for label in ["PUBLIC KEY", "CERTIFICATE"] {
        keys.extend(Key::of_pem(&connect_ca::pem(label, document)));
    }
    let message = b"e30.e30";
    let verifies = |algorithm: &str, signature: &[u8]| {
        let signed = Algorithm::with_hmac(algorithm).map(|algorithm| Signed {
            algorithm,
            key_id: None,
            message,
            signature,
        });
        signed.is_some_and(|signed| keys.iter().take(2).any(|key| key.verifies(&signed)))
    };
    // Check only that verification does not panic. It may legitimately succeed, because the fuzzer chooses both the key and the signature.
    verifies(&String::from_utf8_lossy(algorithm), signature);
    for field in ["k", "n", "x"] {
        let Some(Ok(secret)) = json["keys"][0][field].as_str().map(|text| BASE64.decode(text)) else {
            continue;
        };
        assert!(!verifies("HS256", hs256(&secret, message).as_ref()));
    }
    KeySet::read(document);
}

fn hs256(secret: &[u8], message: &[u8]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message)
}

/// Input: the header and claims of a JWT, which the target signs. The token must be accepted only with that signature, the expected
/// issuer and valid times.
pub(super) fn jwt(input: &[u8]) {
    let [header, claims] = parts(input)[..] else { return };
    if is_accepted(header, claims) {
        let claims: Value = serde_json::from_slice(claims).expect("accepted claims are JSON");
        assert_eq!(claims["iss"], "idp");
        // As in Consul, a time of 0 counts as absent.
        let time = |name: &str| claims[name].as_f64().map(f64::trunc).filter(|time| *time != 0.0);
        assert!(time("exp").is_none_or(|end| end >= (NOW_SECONDS - SKEW) as f64));
        assert!(time("nbf").is_none_or(|start| start <= (NOW_SECONDS + SKEW) as f64));
    }
}

fn is_accepted(header: &[u8], claims: &[u8]) -> bool {
    let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    let token = |signature: &[u8]| format!("{message}.{}", BASE64.encode(signature));
    let pair = Ed25519KeyPair::from_seed_unchecked(&SECRET).expect("a key");
    for unsigned in [token(&[]), String::from_utf8_lossy(header).into_owned()] {
        assert!(!proxy_accepts(&unsigned) && !server_accepts(&pair, &unsigned));
    }
    proxy_accepts(&token(hs256(&SECRET, message.as_bytes()).as_ref()))
        || server_accepts(&pair, &token(pair.sign(message.as_bytes()).as_ref()))
}

fn proxy_accepts(token: &str) -> bool {
    let provider = json!({ "name": "p", "issuer": "idp", "audiences": ["web"], "claims_to_headers": [["user.id", "x-user"]] });
    let filter = json!({ "providers": [provider], "groups": [{ "providers": ["p"], "reject": true }] });
    let (http, table, connection) = (
        &from_json(json!({ "filters": [{ "Jwt": filter }] })),
        &from_json(json!({})),
        &Connection::default(),
    );
    let keys = json!({ "keys": [{ "kty": "oct", "kid": "k", "k": BASE64.encode(SECRET) }] });
    let keys = &|_: &_| KeySet::read(keys.to_string().as_bytes()).map(Arc::new);
    let request =
        http::Request::get("/").header("host", "web").header("authorization", format!("Bearer {token}"));
    let Ok(request) = request.body(()) else { return false };
    let rng = &mut ChaCha8Rng::seed_from_u64(0);
    let arrival = Arrival { http, connection, edge: false, certificate: None };
    let Ok(mut request) = arrival.admit(request.into_parts().0, rng) else { return false };
    let mut environment =
        Environment { now: Duration::ZERO, unix_seconds: &|| NOW_SECONDS, rng, keys, count: &|_| {} };
    let rules = Rules { http, table, router: &Router::new(table), connection };
    !rules.decide(&mut request, &mut environment).tokens.is_empty()
}

/// An identity provider that answers every request with this JWKS.
struct Provider(Value);

impl Fetch for Provider {
    fn fetch(&self, _: cloud_credentials::Request) -> BoxFuture<'_, Result<FetchResponse, FetchError>> {
        let (content_type, body) = ("application/json".into(), self.0.to_string());
        Box::pin(async { Ok(FetchResponse { status: 200, content_type, body, ..FetchResponse::default() }) })
    }
}

/// Whether a server accepts the JWT. It is checked through `auto_config`, which verifies JWTs and maps claims as a `jwt` auth method does.
fn server_accepts(pair: &Ed25519KeyPair, token: &str) -> bool {
    let config = json!({
        "JWKSURL": "https://idp.invalid/keys", "JWTSupportedAlgs": ["EdDSA"], "BoundIssuer": "idp", "BoundAudiences": ["web"],
        "ClaimMappings": { "sub": "node", "/user/id": "user" }, "ListClaimMappings": { "groups": "groups" },
    });
    let authorizer =
        AutoConfigAuthorizer::new(&config, &[r#"value.node == "${node}""#.into()]).expect("valid settings");
    let key = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "k", "x": BASE64.encode(pair.public_key()) });
    simulate(async {
        let fetch = Arc::new(Provider(json!({ "keys": [key] })));
        let logins = Logins::new(Deps {
            fetch,
            clock: clock(),
            seed: RngSeed::fixed(1),
            datacenter: "dc1".into(),
            primary: true,
        });
        logins.authorize_node(&authorizer, "n1", "default", &SecretToken::new(token)).await.is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_computed_signatures_verify() {
        let claims = parts(include_bytes!("../../corpus/jwt/hs256"))[1];
        for algorithm in ["HS256", "EdDSA"] {
            assert!(is_accepted(json!({ "alg": algorithm }).to_string().as_bytes(), claims), "{algorithm}");
        }
    }
}
