#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use super::*;
use proxy_plan::{AltName, Discovery, Trust};
use serde_json::{Value as Json, json};

/// Builds a provider whose keys are in a file, unless `fields` overrides that.
fn entry(mut fields: Json) -> JwtProvider {
    (fields["Kind"], fields["Name"]) = ("jwt-provider".into(), "p".into());
    let file = json!({ "Local": { "Filename": "/keys" } });
    fields.as_object_mut().unwrap().entry("JSONWebKeySet").or_insert(file);
    let EntryBody::JwtProvider(body) = api::entry::decode(&fields).unwrap().body else { panic!("{fields}") };
    *body
}

fn remote(settings: Json) -> JwtProvider {
    entry(json!({ "JSONWebKeySet": { "Remote": settings } }))
}

fn server(entry: &JwtProvider) -> Server<'_> {
    let Ok(KeySet::Remote(server)) = KeySet::of(entry) else { panic!("{entry:?}") };
    server
}

/// Plans providers named `a`, `b` and so on. The last `dry_runs` providers are used only by dry-run intentions.
fn plan(entries: &[Json], dry_runs: usize) -> Jwt {
    let mut providers = Providers::default();
    for (at, (fields, name)) in entries.iter().zip(["a", "b", "c"]).enumerate() {
        let add = if at + dry_runs < entries.len() { Providers::add } else { Providers::add_dry_run };
        add(&mut providers, name, &entry(fields.clone()), "", &mut Resources::default()).unwrap();
    }
    let Some(Filter::Jwt(plan)) = providers.filter() else { panic!("{entries:?}") };
    *plan
}

/// Formats the JWT provider groups as text. `!` marks a group that rejects invalid tokens.
fn groups(plan: &Jwt) -> String {
    let text = |group: &ProviderGroup| group.providers.concat() + if group.reject { "!" } else { "" };
    Vec::from_iter(plan.groups.iter().map(text)).join(" ")
}

#[test]
fn providers_that_would_undo_each_other_are_alternatives() {
    let at = |place: &str, name: &str, reject: bool| json!({ "Locations": [{ place: { "Name": name } }], "Reject": reject });
    let sets = |header: &str| json!({ "ClaimsToHeaders": [{ "Claim": "sub", "Header": header }] });
    let (lenient, strict) = (|| json!({}), || json!({ "Reject": true }));
    for (entries, expected) in [
        (vec![lenient(), lenient()], "a b"),
        (vec![strict(), lenient()], "ab!"),
        (vec![lenient(), strict()], "ab!"),
        (vec![strict(), at("Header", "Authorization", false)], "ab!"),
        (vec![strict(), at("QueryParam", "access_token", false)], "ab!"),
        (vec![at("Cookie", "t", true), at("Cookie", "t", false)], "ab!"),
        (vec![at("Cookie", "t", true), at("Header", "t", true), at("QueryParam", "t", false)], "a! b! c"),
        (vec![sets("X-User"), sets("x-user"), sets("x-other")], "ab c"),
        (vec![lenient(), lenient(), strict()], "abc!"),
    ] {
        assert_eq!(groups(&plan(&entries, 0)), expected, "{entries:?}");
    }
    assert!(Providers::default().filter().is_none());
}

#[test]
fn a_provider_of_a_dry_run_comes_first_and_changes_nothing() {
    let active = |header: &str| {
        json!({ "Reject": true, "ClaimsToHeaders": [{ "Claim": "sub", "Header": format!("{header}-User") }],
            "Forwarding": { "HeaderName": format!("{header}-Payload") } })
    };
    let plan = plan(&[active("A"), active("B")], 1);
    assert_eq!(groups(&plan), "b a!");
    assert_eq!(plan.claim_headers, ["a-payload", "a-user"]);
    let effects = |p: &Provider| (p.forward, p.payload_header.is_some(), p.claims_to_headers.len());
    assert_eq!(Vec::from_iter(plan.providers.iter().map(effects)), [(false, true, 1), (true, false, 0)]);
}

#[test]
fn the_settings_of_a_provider_are_planned() {
    let fields = json!({
        "Issuer": "i", "Audiences": ["x"], "ClockSkewSeconds": 1, "CacheConfig": { "Size": 7 },
        "Locations": [{ "Header": { "Name": "h", "ValuePrefix": "T ", "Forward": true } }, { "QueryParam": { "Name": "q" } }, { "Cookie": { "Name": "c" } }],
        "Forwarding": { "HeaderName": "p", "PadForwardPayloadHeader": true },
    });
    let keys = Keys::Local(Source::File("/keys".into()));
    let plain = Provider { name: "b".into(), keys, ..Provider::default() };
    let expected = Provider {
        name: "a".into(),
        issuer: "i".into(),
        audiences: vec!["x".into()],
        headers: vec![("h".into(), "T ".into())],
        parameters: vec!["q".into()],
        cookies: vec!["c".into()],
        forward: true,
        payload_header: Some(("p".into(), true)),
        clock_skew_seconds: Some(1),
        cache_size: Some(7),
        ..plain.clone()
    };
    let plan = plan(&[fields, json!({ "Forwarding": {} })], 0);
    assert_eq!((plan.providers, plan.claim_headers), (vec![expected, plain], vec!["p".into()]));
}

#[test]
fn a_retry_never_waits_longer_than_its_maximum() {
    let ms = |n| Some(Duration::from_millis(n));
    for (back_off, base, max) in [
        (json!({}), ms(1000), None),
        (json!({ "MaxInterval": "5ms" }), ms(5), ms(5)),
        (json!({ "BaseInterval": "2s", "MaxInterval": "3s" }), ms(2000), ms(3000)),
    ] {
        let entry = remote(
            json!({ "URI": "http://keys/", "RetryPolicy": { "NumRetries": 2, "RetryPolicyBackOff": back_off } }),
        );
        assert_eq!(remote_keys("c", &server(&entry)).retry, Some((2, Some(BackOff { base, max }))));
    }
    for (given, expected) in [(0, 1000), (7, 7)] {
        let entry = remote(json!({ "URI": "http://keys/", "RequestTimeoutMs": given }));
        assert_eq!(Some(remote_keys("c", &server(&entry)).timeout), ms(expected));
    }
}

#[test]
fn a_jwks_server_is_always_verified() {
    let trusting = |ca: Json| json!({ "URI": "https://keys.example./", "JWKSCluster": { "TLSCertificates": { "TrustedCA": ca } } });
    let system = || json!({ "URI": "https://keys.example./" });
    for (settings, system_roots, roots) in [
        (system(), "PEM", Some(Source::Inline("PEM".into()))),
        (system(), "", None),
        (trusting(json!({ "Filename": "/ca" })), "", Some(Source::File("/ca".into()))),
        (trusting(json!({ "EnvironmentVariable": "CA" })), "", Some(Source::Environment("CA".into()))),
        (trusting(json!({})), "PEM", None),
    ] {
        let planned = cluster("c", &server(&remote(settings.clone())), system_roots);
        let expected = roots.map(|roots| Trust::External(roots, vec![AltName::Dns("keys.example".into())]));
        assert_eq!(planned.ok().map(|cluster| cluster.tls.unwrap().trust), expected, "{settings}");
    }
}

#[test]
fn logical_dns_uses_one_address() {
    for (discovery, expected) in [("", true), ("LOGICAL_DNS", false)] {
        let entry = remote(json!({ "URI": "http://keys/", "JWKSCluster": { "DiscoveryType": discovery } }));
        let cluster = cluster("c", &server(&entry), "").unwrap();
        assert!(matches!(cluster.discovery, Discovery::Dns { all, .. } if all == expected), "{discovery}");
    }
}

/// Envoy's filters for providers named `a`, `b` and so on.
fn written(entries: &[Json]) -> Vec<Json> {
    crate::write::http::http_filter(&Filter::Jwt(Box::new(plan(entries, 0))))
}

#[test]
fn envoy_removes_the_headers_of_claims_before_it_verifies() {
    let names = |filters: &[Json]| Json::from_iter(filters.iter().map(|filter| filter["name"].clone()));
    assert_eq!(names(&written(&[json!({})])), json!(["envoy.filters.http.jwt_authn"]));
    let filters = written(&[json!({ "ClaimsToHeaders": [{ "Claim": "sub", "Header": "X-User" }] })]);
    assert_eq!(
        names(&filters),
        json!(["praetor.filters.http.claim_headers", "envoy.filters.http.jwt_authn"])
    );
    assert_eq!(filters[0]["typed_config"]["mutations"]["request_mutations"], json!([{ "remove": "x-user" }]));
}

#[test]
fn envoy_verifies_each_provider_with_its_own_keys() {
    let strict = json!({ "Issuer": "i", "Audiences": ["x"], "Reject": true, "Locations": [{ "Cookie": { "Name": "t" } }] });
    let fetched = json!({ "JSONWebKeySet": { "Remote": { "URI": "http://keys/jwks" } } });
    let filter = &written(&[strict, fetched])[0]["typed_config"];
    let any_of = |name: &str, otherwise: &str| json!({ "requires_any": { "requirements": [{ "provider_name": name }, { otherwise: {} }] } });
    let groups = json!([any_of("a", "allow_missing"), any_of("b", "allow_missing_or_failed")]);
    assert_eq!(filter["rules"][0]["requires"]["requires_all"]["requirements"], groups);
    let expected = json!({
        "issuer": "i", "audiences": ["x"], "from_cookies": ["t"], "payload_in_metadata": "jwt_payload_a",
        "local_jwks": { "filename": "/keys" },
    });
    assert_eq!(filter["providers"]["a"], expected);
    assert_eq!(filter["providers"]["b"]["remote_jwks"]["http_uri"]["uri"], "http://keys/jwks");
}
