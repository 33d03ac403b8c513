#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use super::*;
use crate::{Kind, ProxyKind, Resources, peers::world::World};
use proxy_plan::{Filter as Step, Resource};
use std::time::Duration;

const BUILT_IN: ProxyKind = ProxyKind::Planned { format: Authorizer::SINCE_FORMAT, has_bootstrap: true };

/// The `service-defaults` of `web`, with the extension.
fn protected(protocol: &str, required: bool, arguments: Json) -> Json {
    let extensions = json!([{ "Name": "builtin/ext-authz", "Required": required, "Arguments": arguments }]);
    json!({ "Kind": "service-defaults", "Name": "web", "Protocol": protocol, "EnvoyExtensions": extensions })
}

/// The resources of the sidecar of `web`.
fn sidecar(kind: ProxyKind, entries: &[Json], upstreams: Json) -> Resources {
    let mut world = World { kind: Some(kind), ..World::default() };
    entries.iter().for_each(|entry| world.write(entry.clone()));
    let proxy = json!({ "DestinationServiceName": "web", "LocalServicePort": 80, "Upstreams": upstreams });
    world.configure("connect-proxy", proxy).resources.unwrap()
}

/// What the built-in proxy's public listener does, if it is open.
fn public_handler(resources: &Resources) -> Option<Handler> {
    resources.decoded_plans().find_map(|plan| match plan {
        Resource::Listener(l) if l.name.starts_with("public") => Some(l.chains[0].handler.clone()),
        _ => None,
    })
}

/// The filters of the built-in proxy's public listener.
fn steps(entries: &[Json]) -> Vec<Step> {
    let handler = public_handler(&sidecar(BUILT_IN, entries, json!([])));
    let Some(Handler::Http(http)) = handler else { panic!("not HTTP") };
    http.filters.clone()
}

/// The built-in proxy's cluster for a service.
fn cluster_of(resources: &Resources, service: &str) -> Cluster {
    let name = format!("{service}.default.dc1.internal.local.consul");
    let found = resources.decoded_plans().find_map(|plan| match plan {
        Resource::Cluster(cluster) if cluster.name == name.as_str() => Some(*cluster),
        _ => None,
    });
    found.unwrap()
}

/// What `config` becomes for the built-in proxy, and for Envoy.
fn translated(config: Json) -> (Authorizer, Json) {
    let entries = [protected("http", true, json!({ "Config": config }))];
    let Some(Step::Authorize(planned)) = steps(&entries).pop() else { panic!("{config}") };
    let resources = sidecar(ProxyKind::Envoy, &entries, json!([]));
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
            "AllowedUpstreamHeaders": [{ "Suffix": "-C" }],
            "AllowedUpstreamHeadersToAppend": [{ "Contains": "d" }],
            "AllowedClientHeadersOnSuccess": [{ "SafeRegex": "e+", "IgnoreCase": true }],
            "AllowedClientHeaders": [{ "Exact": "f" }],
        },
    } }));
    let expected = HttpAuthorizer {
        path_prefix: "".into(),
        to_authorizer: vec![Text::Exact("a".into(), false), Text::Prefix("b".into(), true)],
        to_upstream: vec![Text::Suffix("-C".into(), true)],
        appended_to_upstream: vec![Text::Contains("d".into(), false)],
        to_allowed_client: vec![Text::Regex("e+".into())],
        to_denied_client: vec![Text::Exact("f".into(), false)],
    };
    assert_eq!(planned.protocol, AuthorizerProtocol::Http(expected));
    assert_eq!(planned.headers, [("x-key".into(), "1".into())]);

    let sent = json!([{ "exact": "a" }, { "prefix": "b", "ignore_case": true }]);
    assert_eq!(envoy["allowed_headers"]["patterns"], sent);
    let service = &envoy["http_service"];
    assert_eq!(service["authorization_request"]["headers_to_add"], json!([{ "key": "x-key", "value": "1" }]));
    let response = json!({
        "allowed_upstream_headers": { "patterns": [{ "suffix": "-C", "ignore_case": true }] },
        "allowed_upstream_headers_to_append": { "patterns": [{ "contains": "d" }] },
        "allowed_client_headers_on_success": { "patterns": [{ "safe_regex": { "regex": "e+" } }] },
        "allowed_client_headers": { "patterns": [{ "exact": "f" }] },
    });
    assert_eq!(service["authorization_response"], response);
}

#[test]
fn a_header_name_matches_in_whatever_case_it_is_written() {
    for (how, text) in [
        ("Exact", "X-User"),
        ("Prefix", "X-U"),
        ("Suffix", "User"),
        ("Contains", "-U"),
        ("SafeRegex", "x-user"),
        ("SafeRegex", "X-User.*"),
        ("SafeRegex", "Cookie|X-U[^-]+"),
        ("SafeRegex", "x-u[^A-Z]+"),
        ("SafeRegex", "(?P<name>X-User)"),
        ("SafeRegex", r"\QX-User"),
    ] {
        let response = json!({ "AllowedUpstreamHeaders": [{ how: text }] });
        let (planned, envoy) =
            translated(json!({ "HttpService": { "Target": local(), "AuthorizationResponse": response } }));
        let AuthorizerProtocol::Http(http) = planned.protocol else { panic!("{planned:?}") };
        let [matcher] = &http.to_upstream[..] else { panic!("{http:?}") };
        assert_eq!(
            [matcher.matches("x-user"), matcher.matches("x-other")],
            [Some(true), Some(false)],
            "{text}"
        );
        let listed = &envoy["http_service"]["authorization_response"]["allowed_upstream_headers"];
        assert_eq!(listed["patterns"], json!([string_match(matcher)]));
    }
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
    let steps = steps(&[protected("http", true, arguments), provider, intentions]);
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
        let resources = sidecar(BUILT_IN, &[protected("http", true, arguments.clone())], json!([upstream]));
        let timeout = cluster_of(&resources, "db").connect_timeout;
        assert_eq!(timeout, Some(Duration::from_millis(if applies { 1234 } else { 5000 })), "{upstream}");
    }
}

#[test]
fn a_listener_has_its_authorizer_or_is_closed() {
    let [http, grpc] =
        ["HttpService", "GrpcService"].map(|service| json!({ service: { "Target": local() } }));
    let with_metadata = json!({ "GrpcService": { "Target": local() }, "MetadataContextNamespaces": ["jwt"] });
    let before = |name: &str| json!({ "Location": "BeforeFirstMatch", "FilterName": name });
    for (protocol, config, place, expected) in [
        ("http", &http, json!({}), Some("Intentions Authorize")),
        ("http", &grpc, json!({ "Location": "First" }), Some("Authorize Intentions")),
        ("http", &http, before("envoy.filters.http.rbac"), Some("Authorize Intentions")),
        ("http", &http, before("missing"), None),
        ("http", &with_metadata, json!({}), None),
        ("tcp", &grpc, json!({}), Some("local_ext_authz")),
        ("tcp", &http, json!({}), None),
    ] {
        let entry = protected(protocol, false, json!({ "Config": config, "InsertOptions": place }));
        let resources = sidecar(BUILT_IN, &[entry], json!([]));
        let name = |filter: &Step| match filter {
            Step::Intentions => Some("Intentions"),
            Step::Authorize(_) => Some("Authorize"),
            _ => None,
        };
        let steps = public_handler(&resources).map(|handler| match handler {
            Handler::Http(http) => Vec::from_iter(http.filters.iter().filter_map(name)).join(" "),
            Handler::Tcp(tcp) => tcp.authorizers[0].cluster.to_string(),
            Handler::Close => String::new(),
        });
        assert_eq!(steps.as_deref(), expected, "{protocol} {config} {place}");
        assert_eq!(resources.refused.is_empty(), expected.is_some());
    }
}

#[test]
fn an_authorizer_has_its_cluster_whatever_leads_to_its_service() {
    let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } });
    let resolver = |more: Json| {
        let mut entry = json!({ "Kind": "service-resolver", "Name": "db" });
        entry.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        entry
    };
    let splits = json!([{ "Weight": 100, "ServiceSubset": "a" }]);
    let splitter = json!({ "Kind": "service-splitter", "Name": "db", "Splits": splits });
    let subsets = json!({ "a": { "OnlyPassing": true } });
    for (authorizer, mut entries, of_db, called) in [
        ("db", vec![], json!({}), "db.default"),
        ("guard", vec![], json!({}), "guard.default"),
        ("db", vec![], json!({ "connect_timeout_ms": 1234 }), "db.default"),
        ("db", vec![resolver(json!({ "Subsets": subsets })), splitter], json!({}), "db.default"),
        (
            "db",
            vec![resolver(json!({ "Subsets": subsets, "DefaultSubset": "a" }))],
            json!({}),
            "a.db.default",
        ),
        ("db", vec![resolver(json!({ "Redirect": { "Service": "api" } }))], json!({}), "api.default"),
    ] {
        let config = json!({ "HttpService": { "Target": { "Service": { "Name": authorizer } } } });
        entries.extend([defaults.clone(), protected("http", false, json!({ "Config": config }))]);
        let upstreams = json!([
            { "DestinationName": "api", "LocalBindPort": 1 },
            { "DestinationName": "db", "LocalBindPort": 2, "Config": of_db },
        ]);
        let tls = json!(cluster_of(&sidecar(BUILT_IN, &entries, upstreams), authorizer).tls).to_string();
        assert!(tls.contains(&format!("\"{called}.dc1")), "{entries:?}: {tls}");
    }
}
