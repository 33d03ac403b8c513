#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use crate::{Kind, Resources, input::ProxyKind, peers::world::World};
use serde_json::{Value as Json, json};

#[test]
fn a_gateway_waits_for_the_routes_of_other_namespaces() {
    let mut world = World::default();
    let listeners = json!([{ "Name": "http", "Port": 80, "Protocol": "http" }]);
    world.write(json!({ "Kind": "api-gateway", "Name": "p", "Listeners": listeners }));
    let routes = json!([{ "Kind": "http-route", "Name": "admin", "Namespace": "shop" }]);
    let bound = json!({ "Kind": "bound-api-gateway", "Name": "p", "Listeners": [{ "Name": "http", "Routes": routes }] });
    world.entries.push(api::entry::decode(&bound).unwrap().into());
    assert!(world.configure("api-gateway", json!({})).resources.is_some());
    world.pending_namespace = Some("shop");
    assert!(world.configure("api-gateway", json!({})).resources.is_none());
}

#[test]
fn tls_versions_that_a_shared_port_ignores_are_reported() {
    let reported = |version: &str| {
        let listener = |name: &str, version: &str| {
            let certificates = json!([{ "Kind": "file-system-certificate", "Name": name }]);
            json!({ "Name": name, "Port": 443, "Protocol": "http", "TLS": { "Certificates": certificates, "MinVersion": version } })
        };
        let (mut world, listeners) = (World::default(), [listener("a", "TLSv1_2"), listener("b", version)]);
        world.write(json!({ "Kind": "api-gateway", "Name": "p", "Listeners": listeners }));
        Vec::from_iter(
            world.proxy("api-gateway", json!({})).refused.into_iter().map(|(kind, name, _)| (kind, name)),
        )
    };
    assert_eq!(reported("TLSv1_2"), []);
    assert_eq!(reported("TLSv1_3"), [(Kind::Listener, "(b)".into())]);
}

/// Adds a gateway with one listener on port 443, and a route to `web` for each pair of host name and service.
fn with_routes(mut world: World, mut gateway: Json, routes: &[(&str, Json)]) -> World {
    (gateway["Kind"], gateway["Name"]) = ("api-gateway".into(), "p".into());
    (gateway["Listeners"][0]["Name"], gateway["Listeners"][0]["Port"]) = ("l".into(), 443.into());
    world.write(gateway);
    world.write(json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http" }));
    for (host, service) in routes {
        let rules = json!([{ "Services": [service] }]);
        world.write(json!({ "Kind": "http-route", "Name": host, "Hostnames": [host], "Parents": [{ "Name": "p" }], "Rules": rules }));
    }
    world
}

fn all(resources: &Resources, kind: Kind) -> Vec<Json> {
    resources.of_kind(kind).map(|(_, resource)| resource.to_json(kind)).collect()
}

fn tls_of(chain: &Json) -> &Json {
    &chain["transport_socket"]["typed_config"]["common_tls_context"]
}

fn reported(resources: &Resources) -> String {
    format!("{:?}", resources.refused)
}

#[test]
fn a_listener_inherits_tls_and_has_its_header_settings() {
    let listeners = json!([{ "Protocol": "grpc", "MaxRequestHeadersKB": 96 }]);
    let gateway = json!({ "TLS": { "Enabled": true, "TLSMinVersion": "TLSv1_3" }, "Listeners": listeners });
    let proxy =
        json!({ "Config": { "envoy_server_header_name": "edge", "envoy_suppress_envoy_headers": true } });
    let mut world = with_routes(World::default(), gateway, &[("a.test", json!({ "Name": "web" }))]);
    let listeners = all(&world.proxy("api-gateway", proxy.clone()), Kind::Listener);
    let chain = &listeners[0]["filter_chains"][0];
    let tls = tls_of(chain);
    assert_eq!(tls["tls_params"]["tls_minimum_protocol_version"], "TLSv1_3");
    assert_eq!(tls["alpn_protocols"][0], "h2");
    assert!(tls["tls_certificate_sds_secret_configs"][0]["name"].as_str().unwrap().ends_with("?hosts"));
    let manager = &chain["filters"].as_array().unwrap().last().unwrap()["typed_config"];
    assert_eq!((&manager["max_request_headers_kb"], &manager["server_name"]), (&json!(96), &json!("edge")));
    let filters = manager["http_filters"].as_array().unwrap();
    assert_eq!(filters[0]["name"], "envoy.filters.http.grpc_stats");
    assert_eq!(filters.last().unwrap()["typed_config"]["suppress_envoy_headers"], true);

    world.kind = World::planned().kind;
    let text = reported(&world.configure("api-gateway", proxy).resources.unwrap());
    for setting in ["MaxRequestHeadersKB", "envoy_server_header_name", "envoy_suppress_envoy_headers"] {
        assert!(text.contains(setting), "{text}");
    }
}

#[test]
fn the_certificate_of_a_route_goes_before_that_of_the_gateway() {
    let own = json!({ "Name": "web", "TLS": { "SDS": { "CertResource": "own" } } });
    let routes = [("a.test", own), ("b.test", json!({ "Name": "web" }))];
    let configure = |world, sds: Json| {
        let gateway = json!({ "TLS": { "SDS": sds }, "Listeners": [{ "Protocol": "http" }] });
        with_routes(world, gateway, &routes).configure("api-gateway", json!({})).resources.unwrap()
    };
    let sds = json!({ "ClusterName": "sds", "CertResource": "all" });
    let listeners = all(&configure(World::default(), sds.clone()), Kind::Listener);
    let served = listeners[0]["filter_chains"].as_array().unwrap().iter().map(|chain| {
        json!([
            chain["filter_chain_match"]["server_names"],
            tls_of(chain)["tls_certificate_sds_secret_configs"][0]["name"]
        ])
    });
    assert_eq!(Json::from_iter(served), json!([[null, "all"], [["a.test"], "own"]]));

    let plaintext = configure(World::default(), json!({ "ClusterName": "sds" }));
    assert!(
        all(&plaintext, Kind::Listener).is_empty() && reported(&plaintext).contains("does not terminate TLS")
    );
    assert!(reported(&configure(World::planned(), sds)).contains("refuses all traffic"));
}

#[test]
fn the_lowest_limit_of_the_routes_goes_before_the_defaults() {
    let check = json!({ "MaxFailures": 9, "Consecutive5xx": 2, "ConsecutiveGatewayFailure": 3, "EnforcingConsecutiveGatewayFailure": 40 });
    let defaults = json!({ "MaxConnections": 5, "MaxPendingRequests": 6, "PassiveHealthCheck": check });
    let gateway = json!({ "Defaults": defaults, "Listeners": [{ "Protocol": "http" }] });
    let limited = |most: u32| json!({ "Name": "web", "Limits": { "MaxConnections": most } });
    let routes = [("a.test", limited(0)), ("b.test", limited(20)), ("c.test", limited(30))];
    for (routes, connections) in [(&[("a.test", json!({ "Name": "web" }))][..], 5), (&routes[..], 20)] {
        let world = with_routes(World::default(), gateway.clone(), routes);
        let clusters = all(&world.proxy("api-gateway", json!({})), Kind::Cluster);
        assert_eq!(clusters.len(), 1);
        let expected = json!({ "max_connections": connections, "max_pending_requests": 6 });
        assert_eq!(clusters[0]["circuit_breakers"]["thresholds"][0], expected);
        let expected = json!({ "consecutive_5xx": 2, "consecutive_gateway_failure": 3, "enforcing_consecutive_gateway_failure": 40 });
        assert_eq!(clusters[0]["outlier_detection"], expected);
    }
}

#[test]
fn curves_apply_or_close_the_cluster() {
    let configure = |format: Option<u32>, curve: &str| {
        let kind = format.map(|format| ProxyKind::Planned { format, has_bootstrap: true });
        let gateway = json!({ "Listeners": [{ "Protocol": "http" }] });
        let mut world =
            with_routes(World { kind, ..World::default() }, gateway, &[("a.test", json!({ "Name": "web" }))]);
        world.write(json!({ "Kind": "mesh", "TLS": { "Outgoing": { "ECDHCurves": [curve] } } }));
        world.configure("api-gateway", json!({})).resources.unwrap()
    };
    let clusters = all(&configure(None, "P-521"), Kind::Cluster);
    assert_eq!(tls_of(&clusters[0])["tls_params"]["ecdh_curves"], json!(["P-521"]));
    assert_eq!(tls_of(&clusters[0])["tls_params"]["tls_maximum_protocol_version"], "TLSv1_3");
    for (format, curve, is_closed) in [(3, "P-384", false), (3, "P-521", true), (2, "P-384", true)] {
        assert_eq!(
            reported(&configure(Some(format), curve)).contains("ECDH curves"),
            is_closed,
            "{format} {curve}"
        );
    }
}

#[test]
fn the_header_limit_of_service_defaults_reaches_the_sidecar() {
    let mut world = World::default();
    world.write(
        json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "MaxRequestHeadersKB": 96 }),
    );
    let listeners =
        all(&world.proxy("connect-proxy", json!({ "DestinationServiceName": "web" })), Kind::Listener);
    assert!(listeners[0].to_string().contains(r#""max_request_headers_kb":96"#), "{listeners:?}");
}
