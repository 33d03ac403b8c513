//! Kubernetes and AWS IAM logins.

use super::support::{Server, Signer};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Value, json};

/// A CA certificate that only has to parse; these tests verify nothing with it.
const CA_CERT: &str = include_str!("authority.pem");

#[tokio::test]
async fn a_service_account_gets_its_service() {
    let (server, signer) = (Server::default(), Signer::new("k"));
    let (account, pod) = (signer.token(&json!({"sub": "reviewer"})), signer.token(&json!({"sub": "pod"})));
    let config = json!({"Host": "https://k8s.test/", "CACert": CA_CERT, "ServiceAccountJWT": account});
    server.method("kubernetes", &config).await.unwrap();
    let unknown = server.rule("serviceaccount.nope == x", "service", "x").await.unwrap_err();
    assert_eq!(
        unknown,
        "invalid Binding Rule: Selector is invalid: Selector \"serviceaccount.nope\" is not valid"
    );
    server.rule("serviceaccount.name!=default", "service", "${serviceaccount.name}").await.unwrap();

    let reviews = "POST https://k8s.test/apis/authentication.k8s.io/v1/tokenreviews";
    let review = |status: Value| {
        server.web.on(reviews, (201, "application/json", json!({"status": status}).to_string()));
    };
    let user = |name: &str| json!({"authenticated": true, "user": {"username": name, "uid": "u1"}});
    assert_eq!(
        server.login("x").await.unwrap_err(),
        "failed to parse and validate JWT: error parsing token: compact JWS format must have three parts"
    );
    review(json!({"authenticated": false}));
    assert_eq!(server.login(&pod).await.unwrap_err(), "lookup failed: service account jwt not valid");
    for odd in ["system:node:x", "system:serviceaccount:a/../b:c", "system:serviceaccount:a:b:c"] {
        review(user(odd));
        assert_eq!(
            server.login(&pod).await.unwrap_err(),
            "lookup failed: username returned is not a service account"
        );
    }
    review(user("system:serviceaccount:team:web"));
    let found = "GET https://k8s.test/api/v1/namespaces/team/serviceaccounts/web";
    server.web.on(found, (403, "application/json", json!({"message": "no rights"}).to_string()));
    let why = server.login(&pod).await.unwrap_err();
    assert_eq!(why, "annotation lookup failed: the Kubernetes API returned status 403 no rights");
    server.web.on_json(found, &json!({"metadata": {"name": "web"}}));
    server.web.asked();
    assert_eq!(server.login(&pod).await.unwrap().grants.services[0].service, "web");
    let asked = server.web.asked();
    assert!(asked.iter().all(|r| r.authorities == CA_CERT
        && r.headers.contains(&("Authorization".into(), format!("Bearer {account}")))));
    let sent: Value = serde_json::from_str(&asked[0].body).unwrap();
    assert_eq!(sent["spec"]["token"], pod.as_str());
    for header in [json!({"alg": "HS256"}), json!({"alg": "XX", "crit": ["x"]})] {
        let jwt = format!("{}.e30.c2ln", jwks::BASE64.encode(header.to_string()));
        review(json!({"authenticated": false}));
        assert_eq!(server.login(&jwt).await.unwrap_err(), "lookup failed: service account jwt not valid");
        review(user("system:serviceaccount:team:web"));
        assert_eq!(server.login(&jwt).await.unwrap().grants.services[0].service, "web");
    }
    let annotated = json!({"metadata": {"annotations": {"consul.hashicorp.com/service-name": "Shop"}}});
    server.web.on_json(found, &annotated);
    assert_eq!(server.login(&pod).await.unwrap().grants.services[0].service, "shop");
    review(user("system:serviceaccount:team:default"));
    server.web.on_json("GET https://k8s.test/api/v1/namespaces/team/serviceaccounts/default", &json!({}));
    assert_eq!(server.login(&pod).await.unwrap_err(), "Permission denied");

    let mut mapped = config.clone();
    mapped["MapNamespaces"] = true.into();
    server.method("kubernetes", &mapped).await.unwrap();
    review(user("system:serviceaccount:team:web"));
    assert_eq!(server.login(&pod).await.unwrap().tenancy.namespace(), "team");
    mapped["ConsulNamespacePrefix"] = "k8s-".into();
    server.method("kubernetes", &mapped).await.unwrap();
    let why = server.login(&pod).await.unwrap_err();
    assert_eq!(why, "namespace \"k8s-team\" of the new token does not exist");
}

const STS: &str = "https://sts.eu-central-1.amazonaws.com/";
const IAM: &str = "https://iam.amazonaws.com/";
const CALLER: &str = "Action=GetCallerIdentity&Version=2011-06-15";

fn headers(more: &Value) -> Value {
    let mut headers = json!({
        "Authorization": ["AWS4-HMAC-SHA256 Credential=x, SignedHeaders=host;x-consul-iam-serverid, Signature=y"],
        "X-Amz-Date": ["20270115T080000Z"],
        "X-Consul-IAM-ServerID": ["dc1"],
        "Content-Length": ["43"],
    });
    more.as_object().unwrap().iter().for_each(|(name, value)| headers[name] = value.clone());
    headers
}

fn bearer(url: &str, headers: &Value, body: &str) -> String {
    json!({
        "iam_http_request_method": "POST",
        "iam_request_url": STANDARD.encode(url),
        "iam_request_headers": STANDARD.encode(headers.to_string()),
        "iam_request_body": STANDARD.encode(body),
    })
    .to_string()
}

fn caller(server: &Server, url: &str, kind: &str) {
    let xml = "<GetCallerIdentityResponse xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><GetCallerIdentityResult>\
        <Arn>arn:aws:sts::123:assumed-role/Web/session</Arn><UserId>AROA1:session</UserId><Account>123</Account>\
        </GetCallerIdentityResult></GetCallerIdentityResponse>";
    server.web.on(&format!("POST {url}"), (200, kind, xml.to_owned()));
}

#[tokio::test]
async fn an_aws_role_is_identified_by_its_signature() {
    let server = Server::default();
    let config =
        json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::123:role/Web"], "ServerIDHeaderValue": "dc1"});
    server.method("aws-iam", &config).await.unwrap();
    server.rule("entity_id == AROA1 and account_id == 123", "service", "${entity_name}").await.unwrap();
    caller(&server, STS, "text/xml");
    let good = headers(&json!({}));
    assert_eq!(server.login(&bearer(STS, &good, CALLER)).await.unwrap().grants.services[0].service, "web");
    let asked = server.web.asked();
    let names: Vec<_> = asked[0].headers.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["Host", "authorization", "x-amz-date", "x-consul-iam-serverid"]);
    assert_eq!(asked[0].headers[0].1, "sts.eu-central-1.amazonaws.com");

    let unsigned = json!({"Authorization": "AWS4-HMAC-SHA256 Credential=x, SignedHeaders=host, Signature=y"});
    for (url, headers, body, wanted) in [
        ("https://evil.test/", good.clone(), CALLER, "invalid STS hostname: \"evil.test\""),
        ("https://127.0.0.1/", good.clone(), CALLER, "invalid STS hostname: \"127.0.0.1\""),
        (
            "https://sts.amazonaws.com/x",
            good.clone(),
            CALLER,
            "invalid STS request URL: it must have a host and nothing else",
        ),
        (STS, good.clone(), "Action=AssumeRole", "invalid request body: unexpected parameter \"Action\""),
        (
            STS,
            good.clone(),
            "Action=GetCallerIdentity&X=1",
            "invalid request body: unexpected parameter \"X\"",
        ),
        (STS, good.clone(), "", "invalid request body: missing parameter \"Action\""),
        (STS, headers(&json!({"X-Evil": "1"})), CALLER, "invalid request header: \"x-evil\""),
        (
            STS,
            headers(&json!({"x-amz-date": "1"})),
            CALLER,
            "invalid login token: header \"x-amz-date\" appears twice",
        ),
        (
            STS,
            headers(&json!({"X-Consul-IAM-ServerID": ""})),
            CALLER,
            "missing header \"X-Consul-IAM-ServerID\"",
        ),
        (
            STS,
            headers(&json!({"X-Consul-IAM-ServerID": "dc2"})),
            CALLER,
            "expected \"dc1\" but got \"dc2\" for header \"X-Consul-IAM-ServerID\"",
        ),
        (STS, headers(&unsigned), CALLER, "header wasn't signed"),
    ] {
        assert_eq!(server.login(&bearer(url, &headers, body)).await.unwrap_err(), wanted);
    }
    assert!(server.web.asked().is_empty(), "nobody is asked for them");
    caller(&server, STS, "application/json");
    let why = server.login(&bearer(STS, &good, CALLER)).await.unwrap_err();
    assert_eq!(why, "body of STS response is not XML: \"application/json\"");
    server.web.on(&format!("POST {STS}"), (403, "text/xml", String::new()));
    assert_eq!(
        server.login(&bearer(STS, &good, CALLER)).await.unwrap_err(),
        "received error code 403 from STS"
    );
    caller(&server, STS, "text/xml");
    server
        .method("aws-iam", &json!({"BoundIAMPrincipalARNs": ["arn:aws:iam::123:role/other"]}))
        .await
        .unwrap();
    let why = server.login(&bearer(STS, &good, CALLER)).await.unwrap_err();
    assert_eq!(why, "IAM principal arn:aws:iam::123:role/Web is not trusted");
    assert!(server.login("{").await.unwrap_err().starts_with("invalid login token: "));
}

#[tokio::test]
async fn entity_details_must_belong_to_the_caller() {
    let server = Server::default();
    let config = json!({
        "BoundIAMPrincipalARNs": ["arn:aws:iam::123:role/shop/*"], "EnableIAMEntityDetails": true, "IAMEntityTags": ["team"],
        "STSEndpoint": "https://sts.internal/",
    });
    server.method("aws-iam", &config).await.unwrap();
    server
        .rule("entity_tags.team == A and entity_path == `/shop/`", "service", "${entity_tags.team}")
        .await
        .unwrap();
    caller(&server, "https://sts.internal/", "text/xml");
    let role = |id: &str, path: &str| {
        let xml = format!(
            "<GetRoleResponse><GetRoleResult><Role><Arn>arn:aws:iam::123:role{path}Web</Arn><RoleId>{id}</RoleId><Tags>\
             <member><Key>other</Key><Value>x</Value></member><member><Key>team</Key><Value>A</Value></member></Tags>\
             </Role></GetRoleResult></GetRoleResponse>"
        );
        server.web.on(&format!("POST {IAM}"), (200, "text/xml; charset=utf-8", xml));
    };
    let second = |url: &str| {
        headers(&json!({
            "X-Consul-IAM-GetEntity-Method": ["POST"],
            "X-Consul-IAM-GetEntity-URL": [url],
            "X-Consul-IAM-GetEntity-Headers": [json!({"Authorization": "x", "X-Amz-Date": "y"}).to_string()],
            "X-Consul-IAM-GetEntity-Body": ["Action=GetRole&RoleName=Web&Version=2010-05-08"],
        }))
    };
    role("AROA1", "/shop/");
    assert_eq!(
        server.login(&bearer(STS, &second(IAM), CALLER)).await.unwrap().grants.services[0].service,
        "a"
    );
    assert_eq!(server.web.asked()[0].url, "https://sts.internal/", "the operator's endpoint");
    let why = server.login(&bearer(STS, &headers(&json!({})), CALLER)).await.unwrap_err();
    assert_eq!(why, "missing header \"X-Consul-IAM-GetEntity-Method\"");
    let why = server.login(&bearer(STS, &second("https://evil.test/"), CALLER)).await.unwrap_err();
    assert_eq!(why, "invalid IAM hostname: \"evil.test\"");
    role("AROA2", "/shop/");
    let why = server.login(&bearer(STS, &second(IAM), CALLER)).await.unwrap_err();
    assert_eq!(why, "unique id mismatch in login token");
    role("AROA1", "/other/");
    let why = server.login(&bearer(STS, &second(IAM), CALLER)).await.unwrap_err();
    assert_eq!(why, "IAM principal arn:aws:iam::123:role/other/Web is not trusted");
}
