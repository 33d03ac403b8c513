#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use super::*;
use crate::{Kind, ProxyKind, Resources, peers::world::World};
use proxy_plan::{Filter as Step, Resource};
use std::time::Duration;

const BUILT_IN: ProxyKind = ProxyKind::Planned { format: Authorizer::SINCE_FORMAT, has_bootstrap: true };

/// The resources of an HTTP service's sidecar that has the extension with `arguments`.
fn sidecar(kind: ProxyKind, arguments: Json, entries: &[Json], upstreams: Json) -> Resources {
    let mut world = World { kind: Some(kind), ..World::default() };
    let extensions = json!([{ "Name": "builtin/ext-authz", "Required": true, "Arguments": arguments }]);
    world.write(json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "EnvoyExtensions": extensions }));
    entries.iter().for_each(|entry| world.write(entry.clone()));
    let proxy = json!({ "DestinationServiceName": "web", "LocalServicePort": 80, "Upstreams": upstreams });
    world.configure("connect-proxy", proxy).resources.unwrap()
}

/// The filters of the built-in proxy's public listener.
fn steps(arguments: Json, entries: &[Json]) -> Vec<Step> {
    let resources = sidecar(BUILT_IN, arguments, entries, json!([]));
    let listener = resources.decoded_plans().find_map(|plan| match plan {
        Resource::Listener(listener) => Some(listener),
        _ => None,
    });
    let Handler::Http(http) = &listener.unwrap().chains[0].handler else { panic!("not HTTP") };
    http.filters.clone()
}

/// What `config` becomes for the built-in proxy, and for Envoy.
fn translated(config: Json) -> (Authorizer, Json) {
    let arguments = json!({ "Config": config });
    let Some(Step::Authorize(planned)) = steps(arguments.clone(), &[]).pop() else { panic!("{config}") };
    let resources = sidecar(ProxyKind::Envoy, arguments, &[], json!([]));
    let listener = resources.of_kind(Kind::Listener).next().unwrap().1.to_json(Kind::Listener);
    let filters = listener["filter_chains"][0]["filters"][0]["typed_config"]["http_filters"].as_array();
    let filter = filters.unwrap().iter().find(|filter| filter["name"] == "envoy.filters.http.ext_authz");
    (*planned, filter.unwrap()["typed_config"].clone())
}

fn local() -> Json {
    json!({ "URI": "127.0.0.1:9191" })
}

#[test]
fn each_list_of_headers_reaches_both_proxies() {
    let (planned, envoy) = translated(json!({ "HttpService": {
        "Target": local(),
        "AuthorizationRequest": {
            "AllowedHeaders": [{ "Exact": "a" }, { "Prefix": "b", "IgnoreCase": true }],
            "HeadersToAdd": [{ "Key": "x-key", "Value": "1" }],
        },
        "AuthorizationResponse": {
            "AllowedUpstreamHeaders": [{ "Suffix": "c" }],
            "AllowedUpstreamHeadersToAppend": [{ "Contains": "d" }],
            "AllowedClientHeadersOnSuccess": [{ "SafeRegex": "e+", "IgnoreCase": true }],
            "AllowedClientHeaders": [{ "Exact": "f" }],
        },
    } }));
    let expected = HttpAuthorizer {
        path_prefix: "".into(),
        to_authorizer: vec![Text::Exact("a".into(), true), Text::Prefix("b".into(), true)],
        to_upstream: vec![Text::Suffix("c".into(), true)],
        appended_to_upstream: vec![Text::Contains("d".into(), true)],
        to_allowed_client: vec![Text::Regex("e+".into())],
        to_denied_client: vec![Text::Exact("f".into(), true)],
    };
    assert_eq!(planned.protocol, AuthorizerProtocol::Http(expected));
    assert_eq!(planned.headers, [("x-key".into(), "1".into())]);

    let sent = json!([{ "exact": "a" }, { "prefix": "b", "ignore_case": true }]);
    assert_eq!(envoy["allowed_headers"]["patterns"], sent);
    let service = &envoy["http_service"];
    assert_eq!(service["authorization_request"]["headers_to_add"], json!([{ "key": "x-key", "value": "1" }]));
    let response = json!({
        "allowed_upstream_headers": { "patterns": [{ "suffix": "c" }] },
        "allowed_upstream_headers_to_append": { "patterns": [{ "contains": "d" }] },
        "allowed_client_headers_on_success": { "patterns": [{ "safe_regex": { "regex": "e+" } }] },
        "allowed_client_headers": { "patterns": [{ "exact": "f" }] },
    });
    assert_eq!(service["authorization_response"], response);
}

#[test]
fn a_path_prefix_has_one_leading_slash() {
    for (given, expected) in [("", None), ("check", Some("/check")), ("/check", Some("/check"))] {
        let (planned, envoy) =
            translated(json!({ "HttpService": { "Target": local(), "PathPrefix": given } }));
        let AuthorizerProtocol::Http(http) = planned.protocol else { panic!("{planned:?}") };
        assert_eq!(http.path_prefix, expected.unwrap_or_default());
        assert_eq!(envoy["http_service"]["path_prefix"].as_str(), expected);
    }
}

#[test]
fn the_settings_of_a_grpc_authorizer_replace_their_defaults() {
    let (planned, envoy) = translated(json!({ "GrpcService": { "Target": local() }, "StatusOnError": 0 }));
    assert_eq!(planned.protocol, AuthorizerProtocol::Grpc { authority: None, includes_certificate: false });
    assert_eq!((planned.status_on_error, planned.stat_prefix.as_str()), (403, "response"));
    assert_eq!(envoy["stat_prefix"], "response");
    assert_ne!(envoy["failure_mode_allow"], true, "the extension is required");

    let (planned, envoy) = translated(json!({
        "GrpcService": { "Target": local(), "Authority": "guard", "InitialMetadata": [{ "Key": "k", "Value": "v" }] },
        "IncludePeerCertificate": true, "StatusOnError": 503, "StatPrefix": "guarded",
    }));
    let protocol = AuthorizerProtocol::Grpc { authority: Some("guard".into()), includes_certificate: true };
    assert_eq!((planned.protocol, planned.headers), (protocol, vec![("k".into(), "v".into())]));
    assert_eq!((planned.status_on_error, planned.stat_prefix.as_str()), (503, "guarded"));
    assert_eq!(envoy["stat_prefix"], "guarded");
}

#[test]
fn an_authorizer_between_the_filters_of_a_jwt_follows_its_verification() {
    let provider = json!({
        "Kind": "jwt-provider", "Name": "p", "Issuer": "i", "JSONWebKeySet": { "Local": { "Filename": "/keys" } },
        "ClaimsToHeaders": [{ "Claim": "sub", "Header": "x-user" }],
    });
    let intentions = json!({
        "Kind": "service-intentions", "Name": "web", "JWT": { "Providers": [{ "Name": "p" }] },
        "Sources": [{ "Name": "*", "Action": "allow" }],
    });
    let place = json!({ "Location": "BeforeFirstMatch", "FilterName": crate::write::jwt::FILTER });
    let arguments = json!({ "Config": { "GrpcService": { "Target": local() } }, "InsertOptions": place });
    let steps = steps(arguments, &[provider, intentions]);
    assert!(matches!(steps[..], [.., Step::Jwt(_), Step::Authorize(_), Step::Intentions]), "{steps:?}");
}

#[test]
fn only_the_upstream_of_the_authorizer_configures_its_cluster() {
    let arguments = json!({ "Config": { "GrpcService": { "Target": { "Service": { "Name": "db" } } } } });
    for (key, value, applies) in [
        ("DestinationName", "DB", true),
        ("DestinationName", "api", false),
        ("DestinationNamespace", "other", false),
        ("DestinationPeer", "alpha", false),
        ("DestinationType", "prepared_query", false),
    ] {
        let mut upstream =
            json!({ "DestinationName": "db", "LocalBindPort": 1, "Config": { "connect_timeout_ms": 1234 } });
        upstream[key] = value.into();
        let resources = sidecar(BUILT_IN, arguments.clone(), &[], json!([upstream]));
        let timeout = resources.decoded_plans().find_map(|plan| match plan {
            Resource::Cluster(c) if c.name == "db.default.dc1.internal.local.consul" => c.connect_timeout,
            _ => None,
        });
        assert_eq!(timeout, Some(Duration::from_millis(if applies { 1234 } else { 5000 })), "{upstream}");
    }
}
