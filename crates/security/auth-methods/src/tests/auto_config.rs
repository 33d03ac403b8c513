//! Tests `auto_config`: verifying intro tokens and issuing agent tokens.

use super::support::{NOW, Server, Signer};
use crate::AutoConfigAuthorizer;
use serde_json::{Value, json};
use types::{SecretToken, Str, Tenancy};

fn authorizer(mut config: Value, assertion: &str) -> Result<AutoConfigAuthorizer, String> {
    config["ClaimMappings"] = json!({"sub": "node", "team": "team"});
    config["ListClaimMappings"] = json!({"nodes": "nodes"});
    AutoConfigAuthorizer::new(&config, &[Str::new(assertion)]).map_err(|e| e.to_string())
}

#[tokio::test]
async fn assertions_bind_the_token_to_the_node() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let claims = json!({"sub": "web-1.example", "team": "shop", "nodes": ["a"], "exp": NOW + 60});
    let token = SecretToken::new(signer.token(&claims));
    let (equal, pattern) = (r#"value.node == "${node}""#, r#"value.node matches "^${node}$""#);
    let team = r#"value.team == "${partition}${segment}""#;
    let failed = Some("Permission denied: Failed JWT claim assertion");
    let invalid = Some("Invalid request field");
    for (assertion, node, partition, error) in [
        (equal, "web-1.example", "default", None),
        (equal, "WEB-1.example", "default", None),
        (equal, "web-2.example", "default", failed),
        (pattern, "web-1.example", "default", None),
        (pattern, "web.1.example", "default", failed),
        (r#""${node}" in list.nodes"#, "a", "default", None),
        (team, "n", "shop", None),
        (
            equal,
            "web-1.example",
            "shop",
            Some("Permission denied: a claim assertion must check ${partition}"),
        ),
        (team, "n", "default", failed),
        (r#"value.unmapped != "${node}""#, "n", "default", failed),
        (equal, r#"x" or value.node != "x"#, "default", invalid),
        (equal, "", "default", invalid),
        (pattern, "w.*e", "default", invalid),
        (team, "n", "a b", invalid),
    ] {
        let authorizer = authorizer(json!({"JWTValidationPubKeys": [signer.pem()]}), assertion).unwrap();
        let got = server.logins.authorize_node(&authorizer, node, partition, &token).await;
        match (got.map_err(|e| e.to_string()), error) {
            (Ok(()), None) => {}
            (Err(got), Some(wanted)) if got.starts_with(wanted) => {}
            other => panic!("{assertion} for {node:?}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn the_token_is_verified_with_the_keys_of_the_provider() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let provider = json!({"issuer": "https://idp", "jwks_uri": "https://idp/keys"});
    server.web.on_json("GET https://idp/.well-known/openid-configuration", &provider);
    server.web.on_json("GET https://idp/keys", &json!({"keys": [signer.jwk()]}));
    for config in [json!({"JWKSURL": "https://idp/keys"}), json!({"OIDCDiscoveryURL": "https://idp"})] {
        let authorizer = authorizer(config, "value.node == ${node}").unwrap();
        let check = async |signer: &Signer, exp: i64| {
            let token =
                SecretToken::new(signer.token(&json!({"iss": "https://idp", "sub": "n", "exp": exp})));
            server.logins.authorize_node(&authorizer, "n", "default", &token).await.map_err(|e| e.to_string())
        };
        assert_eq!(check(&signer, NOW + 60).await, Ok(()));
        assert!(check(&signer, NOW - 100).await.unwrap_err().ends_with("token is expired (exp)"));
        let forged = check(&Signer::new("k"), NOW + 60).await.unwrap_err();
        assert!(forged.starts_with("Permission denied: Failed JWT authorization: no known key"), "{forged}");
    }
}

#[test]
fn invalid_settings_are_named() {
    let keys = || json!({"JWKSURL": "https://idp/keys"});
    let error = |config, assertion| authorizer(config, assertion).err().unwrap();
    assert!(error(json!({}), "value.node == a").contains("static has invalid configuration: exactly one of"));
    assert!(error(keys(), "value.x == ${nope}").ends_with("1:14: unknown variable accessed: nope"));
    assert!(error(keys(), "foo ==").contains(r#"claim_assertion "foo ==" is invalid"#));
}

#[tokio::test]
async fn a_node_has_one_token() {
    let server = Server::default();
    let token = async |partition, node| {
        server.logins.node_token(&server.stored, &Tenancy::new(partition, ""), node).await.unwrap()
    };
    let first = token("default", "a").await;
    assert_eq!(token("default", "a").await, first);
    assert_ne!(token("default", "b").await, first);
    assert_ne!(token("shop", "a").await, first);
    assert_eq!(server.stored.tokens.lock().len(), 3);
}
