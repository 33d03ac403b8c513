//! Intentions and JWT providers.

use super::*;
use base64::{Engine as _, engine::general_purpose::STANDARD};

#[test]
fn intentions() {
    let from = |fields: Value| entry("service-intentions", json!({"Sources": [fields]}));
    let permit = |fields: Value| from(json!({"Name": "a", "Permissions": [fields]}));
    let http = |fields: Value| permit(json!({"Action": "allow", "HTTP": fields}));
    check(vec![
        (json!({"Kind": "service-intentions", "Sources": []}), "Name is required"),
        (entry("service-intentions", json!({})), "At least one source is required"),
        (
            json!({"Kind": "service-intentions", "Name": "x*", "Sources": [{"Name": "a", "Action": "allow"}]}),
            "Name: wildcard character '*' cannot be used with partial values",
        ),
        (from(json!({"Action": "allow"})), "Sources[0].Name is required"),
        (
            from(json!({"Name": "a*", "Action": "allow"})),
            "Sources[0].Name: wildcard character '*' cannot be used with partial values",
        ),
        (from(json!({"Name": "a", "Action": "x"})), "Sources[0].Action must be set to 'allow' or 'deny'"),
        (
            from(json!({"Name": "a", "Action": "allow", "Type": "y"})),
            "Sources[0].Type must be set to 'consul'",
        ),
        (
            from(json!({"Name": "a", "Action": "allow", "LegacyMeta": {"a": "b"}})),
            "Sources[0].LegacyMeta must be omitted",
        ),
        (
            from(json!({"Name": "a", "Action": "allow", "SamenessGroup": "s", "Peer": "p"})),
            "Sources[0]: cannot set both SamenessGroup and Peer",
        ),
        (
            from(json!({"Name": "a", "Action": "allow", "Peer": "*"})),
            "Sources[0].Peer: cannot use wildcard '*' in peer",
        ),
        (
            from(json!({"Name": "a", "Action": "allow", "Description": "d".repeat(513)})),
            "Sources[0].Description exceeds maximum length 512",
        ),
        (
            from(json!({"Name": "a", "Action": "allow", "Permissions": [{"Action": "allow"}]})),
            "Sources[0].Action must be omitted if Permissions are specified",
        ),
        (
            json!({"Kind": "service-intentions", "Name": "*", "Sources": [{"Name": "a", "Permissions": [{"Action": "allow"}]}]}),
            "Sources[0].Permissions cannot be specified on intentions with wildcarded destinations",
        ),
        (
            entry(
                "service-intentions",
                json!({"Sources": [{"Name": "a", "Action": "allow"}, {"Name": "a", "Action": "deny"}]}),
            ),
            "Sources[1] defines \"a\" more than once",
        ),
        (
            permit(json!({"HTTP": {"PathPrefix": "/"}})),
            "Sources[0].Permissions[0].Action must be set to 'allow' or 'deny'",
        ),
        (permit(json!({"Action": "allow"})), "Sources[0].Permissions[0].HTTP is required"),
        (http(json!({})), "Sources[0].Permissions[0].HTTP should not be empty"),
        (
            http(json!({"PathExact": "x"})),
            "Sources[0].Permissions[0].HTTP.PathExact doesn't start with '/': \"x\"",
        ),
        (
            http(json!({"PathPrefix": "x"})),
            "Sources[0].Permissions[0].HTTP.PathPrefix doesn't start with '/': \"x\"",
        ),
        (
            http(json!({"PathPrefix": "/x", "PathRegex": "x"})),
            "Sources[0].Permissions[0].HTTP should only contain at most one of PathExact, PathPrefix, or PathRegex",
        ),
        (
            http(json!({"Header": [{"Exact": "x"}]})),
            "Sources[0].Permissions[0].HTTP.Header[0] missing required Name field",
        ),
        (
            http(json!({"Header": [{"Name": "x"}]})),
            "Sources[0].Permissions[0].HTTP.Header[0] should only contain one of Present, Exact, Prefix, Suffix, Contains, or Regex",
        ),
        (
            http(json!({"Header": [{"Name": "x", "Regex": "r", "IgnoreCase": true}]})),
            "Sources[0].Permissions[0].HTTP.Header[0] should set one of Exact, Prefix, Suffix, or Contains when using IgnoreCase",
        ),
        (
            http(json!({"Methods": ["B!"]})),
            "Sources[0].Permissions[0].HTTP.Methods contains an invalid method \"B!\"",
        ),
        (
            http(json!({"Methods": ["GET", "get"]})),
            "Sources[0].Permissions[0].HTTP.Methods contains \"GET\" more than once",
        ),
        (
            entry(
                "service-intentions",
                json!({"JWT": {"Providers": [{}]}, "Sources": [{"Name": "a", "Action": "allow"}]}),
            ),
            "JWT provider name is required",
        ),
    ]);
    let ok = read(&entry("service-intentions", json!({"Sources": [
        {"Name": "*", "Action": "deny"}, {"Name": "a", "Action": "allow", "LegacyID": "id", "Precedence": 1},
    ]})))
    .unwrap();
    let EntryBody::ServiceIntentions(b) = &ok.body else { panic!("another kind") };
    let order: Vec<_> =
        b.sources.iter().map(|s| (s.name.as_str(), s.precedence, s.legacy_id.as_str())).collect();
    assert_eq!(order, [("a", 9, ""), ("*", 8, "")]);
}

#[test]
fn jwt_providers() {
    let keys = |fields: Value| entry("jwt-provider", json!({"JSONWebKeySet": fields}));
    let remote = |fields: Value| {
        let mut v = json!({"URI": "https://example.com/keys"});
        v.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        keys(json!({"Remote": v}))
    };
    let local = json!({"Local": {"Filename": "keys.json"}});
    let located =
        |fields: Value| entry("jwt-provider", json!({"JSONWebKeySet": local, "Locations": [fields]}));
    let cluster = |fields: Value| remote(json!({"JWKSCluster": fields}));
    check(vec![
        (json!({"Kind": "jwt-provider", "JSONWebKeySet": local}), "Name is required"),
        (entry("jwt-provider", json!({})), "JSONWebKeySet is required"),
        (keys(json!({})), "must specify exactly one of Local or Remote JSON Web key set"),
        (keys(json!({"Local": {}})), "must specify exactly one of String or filename for local keyset"),
        (keys(json!({"Local": {"JWKS": "%%"}})), "JWKS must be valid base64 encoded string"),
        (keys(json!({"Remote": {}})), "Remote JWKS URI is required"),
        (remote(json!({"URI": "x y"})), "Remote JWKS URI is invalid: parse \"x y\": invalid URI for request"),
        (
            remote(
                json!({"RetryPolicy": {"RetryPolicyBackOff": {"BaseInterval": "2s", "MaxInterval": "1s"}}}),
            ),
            "retry policy backoff's MaxInterval should be greater or equal to BaseInterval",
        ),
        (cluster(json!({"DiscoveryType": "x"})), "unsupported jwks cluster discovery type: \"x\""),
        (
            cluster(json!({"TLSCertificates": {}})),
            "must specify exactly one of: CaCertificateProviderInstance or TrustedCA for JKWS' TLSCertificates",
        ),
        (
            cluster(json!({"TLSCertificates": {"TrustedCA": {}}})),
            "must specify exactly one of: Filename, EnvironmentVariable, InlineString or InlineBytes for JWKS's TrustedCA",
        ),
        (located(json!({})), &list("must set exactly one of: JWT location header, query param or cookie")),
        (located(json!({"Header": {}})), &list("JWT location header name must be specified")),
        (located(json!({"QueryParam": {}})), &list("JWT location query parameter name must be specified")),
        (located(json!({"Cookie": {}})), &list("JWT location cookie name must be specified")),
        (
            entry("jwt-provider", json!({"JSONWebKeySet": local, "Forwarding": {}})),
            "Header name required for forwarding config",
        ),
    ]);
    let ok = read(&entry("jwt-provider", json!({"JSONWebKeySet": local}))).unwrap();
    let EntryBody::JwtProvider(b) = &ok.body else { panic!("another kind") };
    assert_eq!(b.clock_skew_seconds, 30);
}

#[test]
fn what_envoy_cannot_enforce_is_refused() {
    let provider = |key: &str, value: Value| {
        let mut fields = json!({"JSONWebKeySet": {"Local": {"Filename": "keys.json"}}});
        fields[key] = value;
        entry("jwt-provider", fields)
    };
    let remote = |key: &str, value: Value| {
        let mut fields = json!({"URI": "https://example.com/keys"});
        fields[key] = value;
        provider("JSONWebKeySet", json!({"Remote": fields}))
    };
    let tls = |fields: Value| remote("JWKSCluster", json!({"TLSCertificates": fields}));
    let sources = |sources: Value| entry("service-intentions", json!({"Sources": sources}));
    let permission = |key: &str, value: Value| {
        sources(json!([{"Name": "web", "Permissions": [{"Action": "allow", key: value}]}]))
    };
    let off_curve = STANDARD.encode(r#"{"keys": [{"kty": "EC", "x": "AQ", "y": "AQ"}]}"#);
    for (entry, reason) in [
        (provider("JSONWebKeySet", json!({"Local": {"JWKS": "e30="}})), "no valid RSA, EC, OKP or oct"),
        (provider("Forwarding", json!({"HeaderName": ":path"})), "Forwarding.HeaderName"),
        (provider("CacheConfig", json!({"Size": -1})), "CacheConfig.Size"),
        (remote("URI", json!("ftp://example.com")), "http or https"),
        (remote("URI", json!("https://example.com:70000")), "invalid port"),
        (remote("URI", json!("https://a_b.example.com")), "invalid host name"),
        (provider("JSONWebKeySet", json!({"Local": {"JWKS": off_curve}})), "no valid RSA, EC"),
        (remote("CacheDuration", json!("1ns")), "CacheDuration"),
        (remote("JWKSCluster", json!({"DiscoveryType": "EDS"})), "cannot resolve example.com"),
        (tls(json!({"TrustedCA": {"InlineString": "x"}})), "not a PEM certificate"),
        (tls(json!({"CaCertificateProviderInstance": {"InstanceName": "x"}})), "use TrustedCA"),
        (permission("HTTP", json!({"Header": [{"Name": "a\nb", "Present": true}]})), "Header[0].Name"),
        (permission("JWT", json!({})), "HTTP is required"),
        (
            permission("JWT", json!({"Providers": [{"Name": "p", "VerifyClaims": [{"Path": [""]}]}]})),
            "VerifyClaims[0].Path",
        ),
        (
            sources(json!([{"Name": "web", "Action": "deny"}, {"Name": "Web", "Action": "allow"}])),
            "more than once",
        ),
    ] {
        let refusal = read(&entry).unwrap_err().to_string();
        assert!(refusal.contains(reason), "{entry}: {refusal}");
    }
}

#[test]
fn conditions_and_dry_runs_are_refused_with_their_path() {
    let permit = |mut fields: Value| {
        fields["Action"] = "allow".into();
        json!([{"Name": "a", "Permissions": [fields]}])
    };
    let refusal = |fields: Value| read(&entry("service-intentions", fields)).unwrap_err().to_string();
    let claim = json!({"Providers": [{"Name": "p", "VerifyClaims": [{"Path": ["a"], "Value": "x", "Contains": "y"}]}]});
    for (fields, path) in [
        (json!({"IPs": ["10.0.0.0/8", "10.0.0.0/33"]}), "IPs[1]"),
        (json!({"RemoteIPs": ["::ffff:10.0.0.1"]}), "RemoteIPs[0]"),
        (json!({"IPs": vec!["::1"; 1025]}), "IPs has more"),
        (json!({"Ports": [0]}), "Ports[0]"),
        (json!({"Hosts": ["a.example:80"]}), "Hosts[0]"),
        (json!({"Hosts": ["*.a.*"]}), "Hosts[0]"),
        (json!({"Not": [{}]}), "Not[0] should"),
        (json!({"Not": [{"Ports": [65536]}]}), "Not[0].Ports[0]"),
        (json!({"Not": [{"JWT": {}}]}), "Not[0].JWT"),
        (json!({"Not": [{"HTTP": {"PathRegex": "("}}]}), "Not[0].HTTP.PathRegex"),
        (json!({"Not": [{"JWT": claim}]}), "Not[0].JWT.Providers[0].VerifyClaims[0]"),
    ] {
        for (list, dry_run) in [("Sources", false), ("Sources", true), ("DryRunSources", false)] {
            let text = refusal(json!({list: permit(fields.clone()), "DryRun": dry_run}));
            assert!(text.starts_with(&format!("{list}[0].Permissions[0].{path}")), "{text}");
        }
    }
    let one = permit(json!({"MutualTLS": false}));
    assert!(
        refusal(json!({"DryRun": true, "Sources": one, "DryRunSources": one})).starts_with("DryRun cannot")
    );
    read(&entry("service-intentions", json!({"Sources": one, "DryRunSources": one}))).unwrap();

    for (claim, header) in
        [("a..b", "x-a"), ("sub", "x a"), ("sub", "X-Forwarded-Client-Cert"), ("sub", "X-User")]
    {
        let copies = json!([{"Claim": "sub", "Header": "x-user"}, {"Claim": claim, "Header": header}]);
        let fields = json!({"JSONWebKeySet": {"Local": {"Filename": "keys"}}, "ClaimsToHeaders": copies});
        let text = read(&entry("jwt-provider", fields)).unwrap_err().to_string();
        assert!(text.starts_with("ClaimsToHeaders[1]."), "{text}");
    }
}
