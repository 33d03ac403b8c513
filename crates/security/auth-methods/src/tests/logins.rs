//! JWT and OIDC logins.

use super::support::{NOW, Server, Signer, method, token};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::time::Duration;
use types::{
    acl::{AclLink, AuthMethod, NodeIdentity},
    login::{LoginAnswer, LoginRequest, OidcReturn, OidcStart},
};

const DENIED: &str = "Permission denied";

#[tokio::test]
async fn binding_rules_determine_the_grants() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let config = json!({
        "JWTValidationPubKeys": [signer.pem()],
        "ClaimMappings": {"sub": "name", "/org/team": "team", "admin": "admin", "level": "level"},
        "ListClaimMappings": {"groups": "groups"},
    });
    server.method("jwt", &config).await.unwrap();
    let login = |claims: Value| {
        let bearer = signer.token(&claims);
        let server = &server;
        async move { server.login(&bearer).await }
    };
    let bob = json!({"exp": NOW, "sub": "Bob", "org": {"team": "A"}, "admin": true, "level": 3.7, "groups": ["ops"]});
    assert_eq!(login(bob.clone()).await.unwrap_err(), DENIED, "no rule at all");
    for (selector, kind, name) in [
        ("value.name == Bob", "service", "svc-${value.name}"),
        ("ops in list.groups and value.admin == true", "node", "n-${value.level}"),
        ("value.team == A", "role", "dev"),
        ("", "role", "${value.team}-gone"),
        ("value.name == Bob", "policy", "team/read"),
        ("value.name == bob", "service", "not-for-bob"),
        ("value.unmapped != x", "service", "for-nobody"),
    ] {
        server.rule(selector, kind, name).await.unwrap();
    }
    let made = login(bob).await.unwrap();
    assert_eq!(made.description, "token created via login: {\"pod\":\"p1\"}");
    assert!(made.local && made.auth_method == "m" && made.auth_method_namespace.is_empty());
    let services: Vec<_> = made.grants.services.iter().map(|s| s.service.as_str()).collect();
    assert_eq!(services, ["svc-bob"]);
    assert_eq!(made.grants.nodes, [NodeIdentity { node: "n-3".into(), datacenter: "dc1".into() }]);
    assert_eq!(made.roles, [AclLink { id: "id-of-dev".into(), name: "".into() }]);
    assert_eq!(made.grants.policies, [AclLink { id: "id-of-read".into(), name: "".into() }]);
    assert_ne!(made.accessor, made.secret.expose());
    assert_eq!(login(json!({"exp": NOW, "sub": "eve", "org": {"team": "B"}})).await.unwrap_err(), DENIED);
    // An invalid bind name fails the whole login.
    server.rule("", "service", "${value.name}").await.unwrap();
    assert_eq!(login(json!({"exp": NOW})).await.unwrap_err(), "invalid bind name: \"\"");
    let other = Signer::new("k").token(&json!({"exp": NOW}));
    let why = server.login(&other).await.unwrap_err();
    assert_eq!(why, "no known key successfully validated the token signature");
    assert_eq!(server.login("").await.unwrap_err(), "missing jwt");
    assert_eq!(login(json!({"exp": NOW, "sub": {}})).await.unwrap_err(), why);
    assert_eq!(Server::default().login("x").await.unwrap_err(), "ACL not found: auth method \"m\" not found");
}

#[tokio::test]
async fn selectors_test_whether_a_claim_is_present() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let config = json!({
        "JWTValidationPubKeys": [signer.pem()],
        "ClaimMappings": {"svc": "nomad_service"},
        "ListClaimMappings": {"groups": "groups"},
    });
    server.method("jwt", &config).await.unwrap();
    for (selector, name) in [
        (r#""nomad_service" in value"#, "service"),
        (r#""nomad_service" not in value"#, "task"),
        ("list contains groups and value is empty", "user"),
    ] {
        server.rule(selector, "service", name).await.unwrap();
    }
    for (claims, wanted) in [
        (json!({"exp": NOW, "svc": ""}), &["service"][..]),
        (json!({"exp": NOW, "nomad_service": "unmapped"}), &["task"]),
        (json!({"exp": NOW, "groups": []}), &["task", "user"]),
    ] {
        let token = server.login(&signer.token(&claims)).await.unwrap();
        let mut services: Vec<_> = token.grants.services.iter().map(|s| s.service.as_str()).collect();
        services.sort_unstable();
        assert_eq!(services, wanted, "{claims}");
    }
}

#[tokio::test]
async fn the_method_names_its_tokens() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let config = json!({"JWTValidationPubKeys": [signer.pem()], "ClaimMappings": {"sub": "name"}});
    let set = |format: &str| {
        let method = AuthMethod { token_name_format: format.into(), ..method("jwt", &config) };
        server.ask(LoginRequest::SetMethod(Box::new(method)))
    };
    let why = set("${value.unmapped}").await.unwrap_err();
    assert!(why.starts_with("Invalid Auth Method: TokenNameFormat: "), "{why}");
    set("${auth_method_type}-${auth_method_name}-${value.name}").await.unwrap();
    server.rule("", "service", "x").await.unwrap();
    for (claims, name) in [(json!({"exp": NOW, "sub": "ann"}), "jwt-m-ann"), (json!({"exp": NOW}), "jwt-m-")]
    {
        assert_eq!(server.login(&signer.token(&claims)).await.unwrap().name, name);
    }
}

#[tokio::test]
async fn the_method_sets_token_scope_and_ttl() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let config = json!({"JWTValidationPubKeys": [signer.pem()], "ClaimMappings": {"sub": "name"}});
    let set = |rules: &[(&str, &str)]| {
        let method = AuthMethod {
            max_token_ttl_ns: 60_000_000_000,
            token_locality: "global".into(),
            namespace_rules: rules.iter().map(|(s, n)| ((*s).into(), (*n).into())).collect(),
            ..method("jwt", &config)
        };
        server.ask(LoginRequest::SetMethod(Box::new(method)))
    };
    set(&[("value.name == eve", "nowhere"), ("value.name == bob", "${value.name}"), ("", "team")])
        .await
        .unwrap();
    server.rule("", "service", "x").await.unwrap();
    let bearer = |name: &str| signer.token(&json!({"exp": NOW, "sub": name}));
    let made = server.login(&bearer("ann")).await.unwrap();
    assert!(!made.local && made.tenancy.namespace() == "team" && made.auth_method_namespace == "default");
    assert_eq!(*server.stored.ttls.lock(), [60_000_000_000]);
    let why = server.login(&bearer("bob")).await.unwrap_err();
    assert_eq!(why, "namespace \"bob\" of the new token does not exist");
}

#[tokio::test(start_paused = true)]
async fn jwks_is_cached_and_refetched() {
    let (server, old, new) = (Server::default(), Signer::new("old"), Signer::new("new"));
    let url = "https://idp.test/keys";
    let publish = |keys: Value| server.web.on_json(&format!("GET {url}"), &json!({"keys": keys}));
    publish(json!([old.jwk()]));
    server.method("jwt", &json!({"JWKSURL": url, "JWKSCACert": "ca"})).await.unwrap();
    server.rule("", "service", "x").await.unwrap();
    assert!(server.web.asked().iter().all(|r| r.authorities == "ca"));
    let by = |signer: &Signer| signer.token(&json!({"exp": NOW}));
    for _ in 0..3 {
        server.login(&by(&old)).await.unwrap();
    }
    assert!(server.web.asked().is_empty(), "the keys are known");
    publish(json!([new.jwk()]));
    // Tokens with an unknown key cannot force more frequent JWKS fetches.
    server.login(&by(&new)).await.unwrap_err();
    assert!(server.web.asked().is_empty());
    tokio::time::advance(Duration::from_secs(11)).await;
    server.login(&by(&new)).await.unwrap();
    server.login(&by(&new)).await.unwrap();
    assert_eq!(server.web.asked().len(), 1);
    server.login(&by(&old)).await.unwrap_err();
    tokio::time::advance(Duration::from_secs(301)).await;
    server.web.on(&format!("GET {url}"), (500, "text/plain", "out of\norder".into()));
    server.login(&by(&new)).await.unwrap();
    server.login(&by(&new)).await.unwrap();
    server.login(&by(&old)).await.unwrap_err();
    assert_eq!(server.web.asked().len(), 1, "a failed refresh is not repeated at once");
    server.method("jwt", &json!({"JWKSURL": url, "JWKSCACert": "ca"})).await.unwrap_err();
    tokio::time::advance(Duration::from_secs(24 * 3600)).await;
    assert_eq!(
        server.login(&by(&new)).await.unwrap_err(),
        format!("{url} returned status 500: out of order")
    );
}

#[tokio::test]
async fn redirects_are_followed_to_https_only() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let url = "https://idp.test/keys";
    let config = json!({"JWKSURL": url, "JWKSCACert": "ca"});
    for target in ["https://cdn.test/k", "http://idp.test/k"] {
        server.web.on_json(&format!("GET {target}"), &json!({"keys": [signer.jwk()]}));
    }
    server.web.redirect(url, "/moved");
    server.web.redirect("https://idp.test/moved", "https://cdn.test/k");
    server.method("jwt", &config).await.unwrap();
    assert!(server.web.asked().iter().all(|r| r.authorities == "ca"));
    for (target, error) in [("http://idp.test/k", "not an https URL"), (url, "more than 5 times")] {
        server.web.redirect(url, target);
        let why = server.method("jwt", &config).await.unwrap_err();
        assert!(why.ends_with(error), "{why}");
    }
}

#[tokio::test]
async fn userinfo_and_pkce_are_optional() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    provider(&server, &signer);
    let config = json!({
        "OIDCDiscoveryURL": IDP, "OIDCClientID": "me", "OIDCClientSecret": "s", "OIDCClientUsePKCE": false,
        "AllowedRedirectURIs": ["http://ui/"],
        "ClaimMappings": {"sub": "name", "team": "team"}, "ListClaimMappings": {"groups": "groups"},
    });
    server.method("oidc", &config).await.unwrap();
    server.rule("value.name == bob", "service", "bob").await.unwrap();
    server.rule("guests not in list.groups", "service", "staff").await.unwrap();
    server.rule("value.team != guests", "service", "team").await.unwrap();
    let start = OidcStart {
        method: "m".into(),
        redirect_uri: "http://ui/".into(),
        client_nonce: types::SecretToken::new("mine"),
        ..OidcStart::default()
    };
    let Ok(LoginAnswer::Url(url)) = server.ask(LoginRequest::OidcStart(Box::new(start))).await else {
        panic!()
    };
    let query: std::collections::BTreeMap<String, String> =
        url::Url::parse(&url).unwrap().query_pairs().into_owned().collect();
    let claims = json!({"iss": IDP, "aud": "me", "exp": NOW, "sub": "bob", "nonce": query["nonce"]});
    server.web.on_json(
        &format!("POST {IDP}/token"),
        &json!({"access_token": "a", "id_token": signer.token(&claims)}),
    );
    server.web.on(&format!("GET {IDP}/me"), (403, "text/plain", String::new()));
    let made =
        token(server.ask(LoginRequest::OidcReturn(Box::new(callback(&query["state"])))).await.unwrap())
            .unwrap();
    let services: Vec<_> = made.grants.services.iter().map(|s| s.service.as_str()).collect();
    assert_eq!(services, ["bob"], "rules on unknown claims do not match");
    assert!(!query.contains_key("code_challenge"));
    assert!(server.web.asked().iter().all(|r| !r.body.contains("code_verifier")));
}

const IDP: &str = "https://idp.test";

fn provider(server: &Server, signer: &Signer) {
    let document = json!({
        "issuer": IDP,
        "authorization_endpoint": format!("{IDP}/auth?x=1"),
        "token_endpoint": format!("{IDP}/token"),
        "userinfo_endpoint": format!("{IDP}/me"),
        "jwks_uri": format!("{IDP}/keys"),
    });
    server.web.on_json(&format!("GET {IDP}/.well-known/openid-configuration"), &document);
    server.web.on_json(&format!("GET {IDP}/keys"), &json!({"keys": [signer.jwk()]}));
}

#[tokio::test]
async fn a_provider_is_trusted_only_for_its_own_issuer() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    provider(&server, &signer);
    let by = |issuer: &str| signer.token(&json!({"iss": issuer, "exp": NOW}));
    server.method("jwt", &json!({"OIDCDiscoveryURL": IDP})).await.unwrap();
    server.rule("", "service", "x").await.unwrap();
    server.login(&by(IDP)).await.unwrap();
    let why = server.login(&by("https://other.test")).await.unwrap_err();
    assert!(why.ends_with("invalid issuer claim (iss)"), "{why}");
    server
        .method("jwt", &json!({"OIDCDiscoveryURL": IDP, "BoundIssuer": "https://other.test"}))
        .await
        .unwrap();
    server.login(&by("https://other.test")).await.unwrap();
}

fn callback(state: &str) -> OidcReturn {
    OidcReturn {
        method: "m".into(),
        state: types::SecretToken::new(state),
        code: types::SecretToken::new("c0de"),
        client_nonce: types::SecretToken::new("mine"),
        meta: [("b".into(), "2".into())].into(),
        ..OidcReturn::default()
    }
}

#[tokio::test]
async fn an_oidc_callback_completes_the_login() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    provider(&server, &signer);
    let config = json!({
        "OIDCDiscoveryURL": format!("{IDP}/"), "OIDCClientID": "me", "OIDCClientSecret": "s+3", "OIDCScopes": ["email"],
        "AllowedRedirectURIs": ["http://ui/oidc/callback"],
        "ClaimMappings": {"sub": "name"}, "ListClaimMappings": {"groups": "groups"},
    });
    server.method("oidc", &config).await.unwrap();
    server.rule("ops in list.groups", "service", "${value.name}").await.unwrap();
    let start = |redirect_uri: &str| OidcStart {
        method: "m".into(),
        redirect_uri: redirect_uri.into(),
        client_nonce: types::SecretToken::new("mine"),
        meta: [("a".into(), "1".into())].into(),
        ..OidcStart::default()
    };
    let begin = |redirect_uri: &str| server.ask(LoginRequest::OidcStart(Box::new(start(redirect_uri))));
    assert_eq!(begin("").await.unwrap_err(), "missing redirect_uri");
    assert_eq!(begin("http://evil/").await.unwrap_err(), "unauthorized redirect_uri: http://evil/");
    let LoginAnswer::Url(url) = begin("http://ui/oidc/callback").await.unwrap() else { panic!() };
    assert!(url.starts_with(&format!("{IDP}/auth?x=1&client_id=me&")), "{url}");
    let query: std::collections::BTreeMap<String, String> =
        url::Url::parse(&url).unwrap().query_pairs().into_owned().collect();
    assert_eq!((&*query["scope"], &*query["response_type"]), ("openid email", "code"));

    let finish = |callback: OidcReturn| server.ask(LoginRequest::OidcReturn(Box::new(callback)));
    let tokens = |claims: Value| {
        let body = json!({"access_token": "acce55", "id_token": signer.token(&claims)});
        server.web.on_json(&format!("POST {IDP}/token"), &body);
    };
    let claims = json!({"iss": IDP, "aud": "me", "exp": NOW, "sub": "Bob", "nonce": query["nonce"]});
    let state = query["state"].as_str();
    for (field, value, wanted) in [
        ("nonce", json!("x"), "Invalid ID token nonce."),
        ("aud", json!("other"), "error validating claims: aud claim does not match any bound audience"),
        (
            "iss",
            json!("x"),
            "error validating claims: go-jose/go-jose/jwt: validation failed, invalid issuer claim (iss)",
        ),
    ] {
        let mut wrong = claims.clone();
        wrong[field] = value;
        tokens(wrong);
        assert_eq!(finish(callback(state)).await.unwrap_err(), wanted);
    }
    tokens(claims);
    server.web.on_json(&format!("GET {IDP}/me"), &json!({"sub": "Eve", "groups": ["ops"]}));
    assert_eq!(
        finish(callback(state)).await.unwrap_err(),
        "the userinfo subject does not match the ID token"
    );
    server.web.on_json(&format!("GET {IDP}/me"), &json!({"sub": "Bob", "groups": ["ops"], "nonce": "x"}));
    server.web.asked();
    let made = token(finish(callback(state)).await.unwrap()).unwrap();
    assert_eq!(made.description, "token created via OIDC login: {\"a\":\"1\",\"b\":\"2\"}");
    assert_eq!(made.grants.services[0].service, "bob");
    let asked = server.web.asked();
    let exchange = asked.iter().find(|r| r.method == "POST").unwrap();
    let (form, verifier) = exchange.body.split_once("&code_verifier=").unwrap();
    assert_eq!((verifier.len(), &*query["code_challenge_method"]), (43, "S256"));
    assert_eq!(crate::oidc::challenge(verifier), query["code_challenge"]);
    assert_eq!(
        form,
        "grant_type=authorization_code&code=c0de&redirect_uri=http%3A%2F%2Fui%2Foidc%2Fcallback"
    );
    let secret = format!("Basic {}", STANDARD.encode("me:s%2B3"));
    assert!(exchange.headers.contains(&("Authorization".into(), secret)));

    // Any server can complete the login.
    let second = Server::default();
    provider(&second, &signer);
    second.web.on_json(&format!("GET {IDP}/me"), &json!({"sub": "Bob", "groups": ["ops"]}));
    let claims = json!({"iss": IDP, "aud": "me", "exp": NOW, "sub": "Bob", "nonce": query["nonce"]});
    second.web.on_json(
        &format!("POST {IDP}/token"),
        &json!({"access_token": "a", "id_token": signer.token(&claims)}),
    );
    second.stored.methods.lock().extend(server.stored.methods.lock().iter().cloned());
    second.stored.rules.lock().extend(server.stored.rules.lock().iter().cloned());
    let there = second.ask(LoginRequest::OidcReturn(Box::new(callback(state)))).await;
    assert_eq!(token(there.unwrap()).unwrap().grants.services[0].service, "bob");

    let missing = "Expired or missing OAuth state.";
    assert_eq!(finish(callback("")).await.unwrap_err(), missing);
    let other = OidcReturn { client_nonce: types::SecretToken::new("x"), ..callback(state) };
    assert!(finish(other).await.unwrap_err().starts_with("the client nonce does not match"));
    let refused = json!({"error": "invalid_grant", "error_description": "used"}).to_string();
    server.web.on(&format!("POST {IDP}/token"), (400, "application/json", refused));
    let why = finish(callback(state)).await.unwrap_err();
    assert_eq!(why, "Error exchanging oidc code: the provider returned status 400 invalid_grant used");
    server.clock.advance_ms(600_000);
    assert_eq!(finish(callback(state)).await.unwrap_err(), missing);
    assert_eq!(
        server.login("x").await.unwrap_err(),
        "auth method \"m\" is of type \"oidc\": log in with a browser"
    );
}
