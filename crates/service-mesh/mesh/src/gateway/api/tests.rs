#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use crate::{Kind, peers::world::World};
use serde_json::json;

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
