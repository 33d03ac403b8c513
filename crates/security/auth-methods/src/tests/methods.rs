//! Validation of auth methods and binding rules, with Consul's error messages.

use super::support::{Server, Signer, method};
use crate::method::check;
use serde_json::{Value, json};
use types::{
    acl::{AuthMethod, BindingRule},
    login::LoginRequest,
};

const SOURCES: &str =
    "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"";

#[test]
fn fields_common_to_all_methods_are_validated() {
    let with = |change: fn(&mut AuthMethod)| {
        let mut changed = method("jwt", &json!({}));
        change(&mut changed);
        check(&changed, None, false)
    };
    let bad = |what: &str| Err(format!("Invalid Auth Method: {what}"));
    assert_eq!(with(|_| {}), Ok(()));
    assert_eq!(with(|m| m.name = "".into()), bad("no Name is set"));
    let name = bad("invalid Name. Only alphanumeric characters, '-' and '_' are allowed");
    assert_eq!(with(|m| m.name = "bad name".into()), name);
    assert_eq!(with(|m| m.name = "x".repeat(129).into()), name);
    assert_eq!(with(|m| m.kind = "bogus".into()), bad("Type should be one of: [aws-iam jwt kubernetes]"));
    assert_eq!(with(|m| m.kind = "oidc".into()), Ok(()));
    let short = Err("MaxTokenTTL 1s cannot be less than 1m0s".to_owned());
    assert_eq!(with(|m| m.max_token_ttl_ns = 1_000_000_000), short);
    assert_eq!(
        with(|m| m.token_locality = "z".into()),
        bad("TokenLocality should be one of 'local' or 'global'")
    );
    let global = bad("TokenLocality 'global' can only be used in the primary datacenter");
    assert_eq!(with(|m| m.token_locality = "global".into()), global);
    let stored = method("kubernetes", &json!({}));
    let changed = check(&method("jwt", &json!({})), Some(&stored), true);
    assert_eq!(changed, Err("the Type field of an Auth Method is immutable".to_owned()));
}

#[tokio::test]
async fn settings_are_refused_by_name() {
    let (server, key) = (Server::default(), Signer::new("k").pem());
    let url = "https://idp.test";
    let oidc = |more: Value| {
        let mut all = json!({
            "OIDCDiscoveryURL": url, "OIDCClientID": "id", "OIDCClientSecret": "s", "AllowedRedirectURIs": ["http://x/"],
        });
        more.as_object().unwrap().iter().for_each(|(k, v)| all[k] = v.clone());
        all
    };
    let down = format!("GET {url}/.well-known/openid-configuration: connection refused");
    for (kind, config, wanted) in [
        ("jwt", json!({}), SOURCES.to_owned()),
        ("jwt", json!({"OIDCClientAssertion": null, "OIDCLogoutURL": ""}), SOURCES.to_owned()),
        ("oidc", json!({"OIDCClientAssertion": {"KeyAlgorithm": "RS256"}}), "'OIDCClientAssertion' is not supported: set 'OIDCClientSecret' instead".into()),
        ("jwt", json!({"JWKSURL": "http://x", "JWTValidationPubKeys": [key]}), SOURCES.to_owned()),
        ("jwt", json!({"Bogus": 1, "A": 2}), "error decoding config: 1 error(s) decoding:\n\n* '' has invalid keys: A, Bogus".into()),
        (
            "jwt",
            json!({"JWKSURL": 1, "ClaimMappings": [], "ClockSkewLeeway": "x"}),
            "error decoding config: 3 error(s) decoding:\n\n* 'ClaimMappings' expected a map, got 'list'\n* 'JWKSURL' expected a string, got 'number'\n* error decoding 'ClockSkewLeeway': invalid duration; write a duration such as 200ms, 30s, 5m or 24h".into(),
        ),
        ("jwt", json!({"JWTValidationPubKeys": ["x"]}), "error parsing public key JWTValidationPubKeys[0]: data does not contain any valid public keys".into()),
        ("jwt", json!({"jwtvalidationpubkeys": [key], "JWTSupportedAlgs": ["HS256"]}), "Invalid supported algorithm: HS256".into()),
        (
            "jwt",
            json!({"JWTValidationPubKeys": [key], "ClaimMappings": {"a": "x", "b": "x"}}),
            "ClaimMappings contains multiple mappings for key \"x\"".into(),
        ),
        ("jwt", json!({"JWTValidationPubKeys": [key], "OIDCScopes": ["a"]}), "'OIDCScopes' must not be set for type \"jwt\"".into()),
        ("jwt", json!({"JWKSURL": "https://x"}), "error checking JWKSURL: GET https://x: connection refused".into()),
        ("jwt", json!({"OIDCDiscoveryURL": url}), format!("error checking OIDCDiscoveryURL: {down}")),
        ("oidc", oidc(json!({})), format!("error checking OIDCDiscoveryURL: {down}")),
        ("oidc", oidc(json!({"OIDCClientID": ""})), "'OIDCClientID' must be set for type \"oidc\"".into()),
        ("oidc", oidc(json!({"JWKSURL": "http://x"})), "'JWKSURL' must not be set for type \"oidc\"".into()),
        ("kubernetes", json!({}), "Config.Host is required".into()),
        ("kubernetes", json!({"Host": "https://x"}), "Config.CACert is required".into()),
        ("kubernetes", json!({"Host": "https://x", "CACert": "x"}), "Config.ServiceAccountJWT is required".into()),
        (
            "kubernetes",
            json!({"Host": "https://x", "CACert": "x", "ServiceAccountJWT": "x"}),
            "Config.CACert holds no PEM certificate".into(),
        ),
        ("aws-iam", json!({}), "BoundIAMPrincipalARNs is required and must have at least 1 entry".into()),
        ("aws-iam", json!({"BoundIAMPrincipalARNs": ["x"]}), "Invalid principal ARN: \"x\"".into()),
        (
            "aws-iam",
            json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::1:*"]}),
            "Must set EnableIAMEntityDetails=true to use wildcards in BoundIAMPrincipalARNs".into(),
        ),
        (
            "aws-iam",
            json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::*"], "EnableIAMEntityDetails": true}),
            "Invalid principal ARN: \"arn:aws:iam::*\"".into(),
        ),
    ] {
        assert_eq!(server.method(kind, &config).await, Err(format!("Invalid Auth Method: {wanted}")), "{config}");
    }
    assert!(server.stored.methods.lock().is_empty());
}

#[tokio::test]
async fn invalid_rules_get_consuls_messages() {
    let server = Server::default();
    let absent = server.rule("", "service", "x").await;
    assert_eq!(absent, Err("cannot find auth method with name \"m\"".to_owned()));
    let config = json!({"JWTValidationPubKeys": [Signer::new("k").pem()], "ClaimMappings": {"sub": "name"}});
    server.method("jwt", &config).await.unwrap();
    let bad = |what: &str| Err(format!("Invalid Binding Rule: invalid BindName or BindVars: {what}"));
    for (selector, kind, name, wanted) in [
        ("", "service", "${value.name}", Ok(())),
        ("value.nope == x", "service", "x", Ok(())),
        ("value.name ==", "service", "x", Err("invalid Binding Rule: Selector is invalid: 1:1: expected a comparison such as: Name == value".to_owned())),
        ("nope == x", "service", "x", Err("invalid Binding Rule: Selector is invalid: Selector \"nope\" is not valid".to_owned())),
        ("", "", "x", Err("Invalid Binding Rule: no BindType is set".to_owned())),
        ("", "service", "", Err("Invalid Binding Rule: no BindName is set".to_owned())),
        ("", "x", "x", bad("invalid Binding Rule: unknown BindType \"x\"")),
        ("", "service", "${value.nope}", bad("failed to validate bindType \"service\": error interpreting template: 1:3: unknown variable accessed: value.nope")),
        ("", "node", "A", bad("failed to validate bindType \"node\": invalid bind name: \"A\"")),
        ("", "templated-policy", "builtin/x", bad("failed to validate bindType \"templated-policy\": invalid bind name: \"builtin/x\"")),
        ("", "templated-policy", "builtin/service", bad("failed to validate bindType \"templated-policy\": invalid bind name: \"\"")),
        ("", "templated-policy", "builtin/dns", Ok(())),
    ] {
        assert_eq!(server.rule(selector, kind, name).await, wanted, "{selector} {kind} {name}");
    }
    let set = |rule: BindingRule, create| server.ask(LoginRequest::SetRule { rule: Box::new(rule), create });
    let rule = BindingRule {
        auth_method: "m".into(),
        bind_type: "role".into(),
        bind_name: "r".into(),
        ..BindingRule::default()
    };
    let why = set(BindingRule { bind_var: "x".into(), ..rule.clone() }, true).await.unwrap_err();
    assert_eq!(why, "invalid Binding Rule: BindVars cannot be set when bind type is not templated-policy.");
    let why = set(BindingRule::default(), true).await.unwrap_err();
    assert_eq!(why, "Invalid Binding Rule: no AuthMethod is set");
    let why = set(BindingRule { id: "none".into(), ..rule.clone() }, false).await.unwrap_err();
    assert_eq!(why, "cannot find binding rule none");
    let why = set(BindingRule { id: "service x".into(), auth_method: "other".into(), ..rule }, false).await;
    assert_eq!(why.unwrap_err(), "the AuthMethod field of an Binding Rule is immutable");
}
