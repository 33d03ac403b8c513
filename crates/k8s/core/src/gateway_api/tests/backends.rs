//! Backends in and outside the mesh, their ports and their TLS.

use super::*;
use crate::{annotations::key as annotation, model};
use std::sync::Arc;

impl World {
    /// Builds a world with the route `edge/r` to port 80 of `edge/web`, which is outside the mesh.
    pub(super) fn outside() -> Self {
        let mut world = Self::http();
        let ports = json!([{ "name": "http", "port": 80 }, { "name": "h2", "port": 81, "appProtocol": "kubernetes.io/h2c" }]);
        world.add(Kind::Service, "edge/web", json!({ "clusterIPs": ["10.96.0.1"], "ports": ports }));
        world.snapshot.endpoints = Some(Endpoints::default());
        world.snapshot.mesh_names.insert(MeshName::new("edge", "web"), false);
        world.route("edge/r", to_port(80));
        world
    }

    /// Replaces the EndpointSlice of the Service `edge/web`, whose target ports are 8080 and 8081.
    pub(super) fn slice(&mut self, endpoints: Value) {
        let slice = json!({
            "metadata": { "namespace": "edge", "labels": { "kubernetes.io/service-name": "web" } },
            "addressType": "IPv4",
            "ports": [{ "name": "h2", "port": 8081 }, { "name": "http", "port": 8080 }],
            "endpoints": endpoints,
        });
        let slice = Slice::of(&serde_json::from_value(slice).unwrap());
        self.snapshot.endpoints.as_mut().unwrap().slices = vec![Arc::new(slice)];
    }

    pub(super) fn pod(&mut self, address: &str, annotations: &[(&str, &str)]) {
        let annotations =
            Value::from_iter(annotations.iter().map(|(name, value)| (annotation(name), *value)));
        let pod = json!({
            "metadata": { "namespace": "edge", "name": "pod", "annotations": annotations },
            "spec": { "containers": [{ "name": "app" }] },
            "status": { "podIP": address },
        });
        let pod = PodSummary::of(&serde_json::from_value(pod).unwrap());
        self.snapshot.endpoints.as_mut().unwrap().pods.push(Arc::new(pod));
    }

    /// The first external service of the first `http-route`; null if it has none.
    fn external(&mut self) -> Value {
        self.entries("http-route")[0]["ExternalServices"][0].clone()
    }

    pub(super) fn ca(&mut self) -> String {
        self.secret("edge/www");
        let encoded = text(&self.object(Kind::Secret, "edge/www")["data"]["tls.crt"]);
        let pem = String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap();
        self.add(Kind::ConfigMap, "edge/ca", Value::Null)["data"]["ca.crt"] = json!(pem);
        pem
    }

    /// Adds a BackendTLSPolicy with the hostname `<name>.test`, and returns its `validation` block for editing.
    pub(super) fn tls_policy(&mut self, name: &str, section: Option<&str>) -> &mut Value {
        let spec = json!({
            "targetRefs": [{ "group": "", "kind": "Service", "name": "web", "sectionName": section }],
            "validation": {
                "hostname": format!("{name}.test"),
                "caCertificateRefs": [{ "group": "", "kind": "ConfigMap", "name": "ca" }],
            },
        });
        &mut self.add(Kind::BackendTLSPolicy, &format!("edge/{name}"), spec)["spec"]["validation"]
    }

    fn of_policy(&mut self, name: &str, condition: &str) -> String {
        self.condition(Kind::BackendTLSPolicy, &format!("edge/{name}"), "/ancestors/0", condition)
    }
}

pub(super) const INJECTED: (&str, &str) = ("connect-inject-status", "injected");

fn to_port(port: u16) -> Value {
    json!([{ "backendRefs": [{ "name": "web", "port": port }] }])
}

fn manual(address: &str) -> Value {
    json!({ "addresses": [address] })
}

pub(super) fn of_pod(address: &str) -> Value {
    json!({ "addresses": [address], "targetRef": { "kind": "Pod" } })
}

#[test]
fn a_service_outside_the_mesh_has_the_ready_endpoints_of_its_port() {
    let mut world = World::outside();
    assert_eq!(world.external(), json!({ "Name": "web.edge.80" }));
    world.pod("10.0.0.2", &[]);
    let unready = json!({ "addresses": ["10.0.0.3"], "conditions": { "ready": false } });
    world.slice(json!([of_pod("10.0.0.2"), manual("10.0.0.1"), unready, manual("fd00::1")]));
    assert_eq!(world.external()["Addresses"], json!(["10.0.0.1:8080", "10.0.0.2:8080"]));
    assert_eq!(world.rules(), ["prefix / -> web.edge.80"]);

    world.route("edge/r", to_port(81));
    world.slice(json!([manual("fd00::1")]));
    assert_eq!(
        world.external(),
        json!({ "Name": "web.edge.81", "Addresses": ["[fd00::1]:8081"], "HTTP2": true })
    );
    world.route("edge/r", to_port(82));
    assert_eq!(world.of_route("edge/r", "ResolvedRefs"), "False BackendNotFound");
    world.object(Kind::Service, "edge/web")["spec"]["type"] = "ExternalName".into();
    assert_eq!(world.of_route("edge/r", "ResolvedRefs"), "False InvalidKind");
}

#[test]
fn local_and_virtual_addresses_and_unknown_pods_are_left_out() {
    let mut world = World::outside();
    for endpoint in [
        "127.0.0.2",
        "::1",
        "::ffff:127.0.0.1",
        "0.0.0.0",
        "::",
        "169.254.1.1",
        "fe80::1",
        "240.0.0.1",
        "10.96.0.1",
        "web.test",
    ]
    .map(manual)
    .into_iter()
    .chain([of_pod("10.0.0.9")])
    {
        world.slice(json!([endpoint]));
        assert_eq!(world.external(), json!({ "Name": "web.edge.80" }), "{endpoint}");
    }
}

#[test]
fn any_sign_of_the_mesh_selects_the_mesh() {
    let signs: [fn(&mut World); 7] = [
        |world| world.pod("10.0.0.2", &[INJECTED]),
        |world| world.pod("::ffff:10.0.0.2", &[("connect-inject", "true")]),
        |world| world.pod("10.0.0.2", &[("connect-inject", "perhaps")]),
        |world| {
            world.add(Kind::Namespace, "edge", Value::Null)["metadata"]["labels"] =
                json!({ "connect-inject": "enabled" });
        },
        |world| world.snapshot.mesh_names.values_mut().for_each(|is_known| *is_known = true),
        |world| world.snapshot.mesh_names.clear(),
        |world| world.snapshot.endpoints = None,
    ];
    for (i, sign) in signs.into_iter().enumerate() {
        let mut world = World::outside();
        world.pod("10.0.0.1", &[]);
        world.slice(
            json!([of_pod("10.0.0.1"), { "addresses": ["10.0.0.2"], "conditions": { "ready": false } }]),
        );
        assert_eq!(world.rules(), ["prefix / -> web.edge.80"]);
        sign(&mut world);
        assert_eq!(
            (world.rules(), world.external()),
            (vec!["prefix / -> web".to_owned()], Value::Null),
            "{i}"
        );
    }
}

#[test]
fn a_mesh_backend_stays_one_while_it_has_no_pods() {
    let mut world = World::outside();
    world.pod("10.0.0.1", &[INJECTED]);
    world.slice(json!([of_pod("10.0.0.1")]));
    world.settle();
    for endpoints in [json!([]), json!([of_pod("10.0.0.2")])] {
        world.slice(endpoints);
        assert_eq!(world.rules(), ["prefix / -> web"]);
    }
    world.pod("10.0.0.2", &[]);
    assert_eq!(world.rules(), ["prefix / -> web.edge.80"]);
}

#[test]
fn a_plan_names_what_it_depends_on() {
    let mut world = World::outside();
    world.snapshot.mesh_names.clear();
    world.slice(json!([manual("10.0.0.1")]));
    assert_eq!(
        plan(&world.release, &world.snapshot, "t").unread_names,
        [MeshName::new("edge", "web")].into()
    );
    world.snapshot.mesh_names.insert(MeshName::new("edge", "web"), false);
    world.pod("10.0.0.1", &[]);
    world.pod("10.0.0.2", &[]);
    let watched_endpoints = plan(&world.release, &world.snapshot, "t").watched_endpoints;
    let Endpoints { pods, slices } = world.snapshot.endpoints.unwrap();
    assert_eq!(
        [watched_endpoints.of_pod(&pods[0]), watched_endpoints.of_pod(&pods[1])],
        [Some(Impact::Addresses), None]
    );
    assert_eq!(watched_endpoints.of_slice(&slices[0]), Some(Impact::Addresses));
}

/// Pods are created and deleted on a few reused addresses, while the EndpointSlice lags behind or runs ahead.
#[test]
fn no_mesh_pod_is_dialed_directly_in_the_model() {
    model::run(|mut random| {
        let (mut world, addresses) = (World::outside(), ["10.0.0.1", "10.0.0.2", "10.0.0.3"]);
        let mut plain = Vec::new();
        for _ in 0..6 {
            if random.one_in(2) {
                let listed = addresses.into_iter().filter(|_| random.one_in(2));
                world.slice(listed.map(of_pod).collect());
            } else {
                world.snapshot.endpoints.as_mut().unwrap().pods.clear();
                plain.clear();
                for address in addresses {
                    match random.below(4) {
                        0 => world.pod(address, &[INJECTED]),
                        1 => {}
                        _ => {
                            world.pod(address, &[]);
                            plain.push(json!(format!("{address}:8080")));
                        }
                    }
                }
            }
            assert!(items(&world.external()["Addresses"]).iter().all(|address| plain.contains(address)));
        }
    });
}

#[test]
fn a_mesh_backend_has_a_port_only_if_that_is_not_the_default() {
    let named = ("connect-service-port", "8080,8081");
    for (annotations, port, expected) in [
        (&[INJECTED][..], 81, Value::Null),
        (&[INJECTED, named], 80, Value::Null),
        (&[INJECTED, named], 81, json!(8081)),
        (&[INJECTED, named, ("transparent-proxy-status", "enabled")], 81, json!(81)),
    ] {
        let mut world = World::outside();
        world.pod("10.0.0.1", annotations);
        world.slice(json!([of_pod("10.0.0.1")]));
        world.route("edge/r", to_port(port));
        assert_eq!(world.entries("http-route")[0]["Rules"][0]["Services"][0]["Port"], expected);
    }
}

#[test]
fn an_invalid_backend_keeps_its_share() {
    let mut world = World::http();
    world.route(
        "edge/r",
        json!([{ "backendRefs": [{ "name": "gone", "weight": 90 }, { "name": "web", "weight": 10 }] }]),
    );
    assert_eq!(world.rules(), ["prefix / -> invalid_backend,web"]);
    assert_eq!(world.entries("http-route")[0]["Rules"][0]["Services"][0]["Weight"], 90);
    assert_eq!(world.external(), json!({ "Name": "invalid_backend", "Unresolved": true }));
    for backends in [json!([{ "name": "gone" }]), json!([{ "name": "web", "weight": 0 }]), Value::Null] {
        world.route("edge/r", json!([{ "backendRefs": backends, "retry": {} }]));
        assert_eq!((world.rules(), world.external()), (vec!["prefix / -> 500".to_owned()], Value::Null));
    }
}

#[test]
fn a_mirror_may_be_outside_the_mesh() {
    let mut world = World::outside();
    let mirror =
        json!({ "type": "RequestMirror", "requestMirror": { "backendRef": { "name": "web", "port": 81 } } });
    world.object(Kind::HTTPRoute, "edge/r")["spec"]["rules"][0]["filters"] = json!([mirror]);
    let entry = &world.entries("http-route")[0];
    assert_eq!(entry["Rules"][0]["Filters"]["Mirrors"], json!([{ "Service": "web.edge.81" }]));
    assert_eq!(entry["ExternalServices"][1]["Name"], "web.edge.81");
}

#[test]
fn the_oldest_and_most_specific_tls_policy_applies() {
    let mut world = World::outside();
    let pem = world.ca();
    world.tls_policy("whole", None)["subjectAltNames"] =
        json!([{ "type": "URI", "uri": "spiffe://test/web" }]);
    world.tls_policy("later", None);
    world.tls_policy("typo", Some("htp"));
    assert_eq!(
        world.external()["TLS"],
        json!({ "CA": pem, "SNI": "whole.test", "SubjectAltNames": ["spiffe://test/web"] })
    );
    world.tls_policy("port", Some("http"));
    assert_eq!(world.external()["TLS"]["SNI"], "port.test");
    assert_eq!(
        ["whole", "port", "later", "typo"].map(|name| world.of_policy(name, "Accepted")),
        ["True Accepted", "True Accepted", "False Conflicted", "False TargetNotFound"]
    );

    world.snapshot.mesh_names.insert(MeshName::new("edge", "web"), true);
    assert_eq!(world.of_policy("port", "Accepted"), "False Invalid");
    world.snapshot.objects.remove(&key(Kind::HTTPRoute, "edge/r"));
    world.settle();
    assert_eq!(world.object(Kind::BackendTLSPolicy, "edge/port")["status"]["ancestors"], json!([]));
}

#[test]
fn an_invalid_tls_policy_fails_requests() {
    let map = |name| json!({ "group": "", "kind": "ConfigMap", "name": name });
    for (references, accepted, resolved) in [
        (json!([map("missing")]), "False NoValidCACertificate", "False InvalidCACertificateRef"),
        (json!([map("empty")]), "False NoValidCACertificate", "False InvalidCACertificateRef"),
        (
            json!([{ "group": "", "kind": "Secret", "name": "ca" }]),
            "False NoValidCACertificate",
            "False InvalidKind",
        ),
        (json!([map("ca"), map("missing")]), "False Invalid", "False InvalidCACertificateRef"),
        (json!([]), "False Invalid", "True ResolvedRefs"),
    ] {
        let mut world = World::outside();
        world.ca();
        world.add(Kind::ConfigMap, "edge/empty", Value::Null);
        world.tls_policy("p", None)["caCertificateRefs"] = references;
        assert_eq!(world.external(), json!({ "Name": "web.edge.80", "Unresolved": true }));
        assert_eq!(
            [world.of_policy("p", "Accepted"), world.of_policy("p", "ResolvedRefs")],
            [accepted, resolved]
        );
        assert_eq!(world.of_route("edge/r", "Programmed"), "False Invalid");
    }
}

#[test]
fn tls_outlives_the_crd_of_its_policy() {
    let mut world = World::outside();
    world.ca();
    world.tls_policy("p", None);
    world.settle();
    world.snapshot.objects.remove(&key(Kind::BackendTLSPolicy, "edge/p"));
    let installed = world.snapshot.crds.insert(Kind::BackendTLSPolicy, Crd::Removed).unwrap();
    world.slice(json!([manual("10.0.0.1")]));
    assert_eq!(world.external()["TLS"]["SNI"], "p.test");
    assert_eq!(world.external()["Addresses"], json!(["10.0.0.1:8080"]));
    world.snapshot.crds.insert(Kind::BackendTLSPolicy, installed);
    assert!(world.external()["TLS"].is_null());
}

#[test]
fn passthrough_has_no_tls_of_its_own_and_closes_for_an_invalid_backend() {
    let mut world = World::outside();
    world.object(Kind::Gateway, "edge/gw")["spec"]["listeners"] =
        json!([{ "name": "tls", "port": 443, "protocol": "TLS", "tls": { "mode": "Passthrough" } }]);
    world.tls_policy("invalid", None);
    world.slice(json!([manual("10.0.0.1")]));
    for (port, expected) in [
        (81, json!({ "Name": "web.edge.81", "Addresses": ["10.0.0.1:8081"] })),
        (82, json!({ "Name": "invalid_backend", "Unresolved": true })),
    ] {
        world.add(
            Kind::TLSRoute,
            "edge/r",
            json!({ "parentRefs": [{ "name": "gw" }], "rules": to_port(port) }),
        );
        assert_eq!(world.entries("tcp-route")[0]["ExternalServices"], json!([expected]));
    }
}

#[test]
fn a_mesh_backend_that_leads_to_no_instance_is_reported_and_keeps_its_rule() {
    let question = (MeshName::new("edge", "web"), "10.0.0.1".parse().unwrap());
    for (answer, condition, message) in [
        (Instances::Found, "True ResolvedRefs", ""),
        (
            Instances::Missing(vec!["shop".into()]),
            "False BackendNotFound",
            "shop, not web; use a MeshService",
        ),
        (Instances::Missing(Vec::new()), "False BackendNotFound", "recreate its pods with sidecars"),
    ] {
        let mut world = World::outside();
        world.pod("10.0.0.1", &[INJECTED]);
        world.slice(json!([of_pod("10.0.0.1")]));
        assert_eq!(plan(&world.release, &world.snapshot, "t").unread_instances, [question.clone()].into());
        world.snapshot.instances.insert(question.clone(), answer);
        assert_eq!(world.of_route("edge/r", "ResolvedRefs"), condition);
        assert!(world.object(Kind::HTTPRoute, "edge/r")["status"].to_string().contains(message));
        assert_eq!(world.rules(), ["prefix / -> web"]);
    }
}

#[test]
fn a_mesh_service_with_an_unknown_name_is_reported() {
    let mut world = World::outside();
    world.add(Kind::MeshService, "edge/vm", json!({ "name": "web" }));
    let backend = json!({ "group": "consul.hashicorp.com", "kind": "MeshService", "name": "vm" });
    world.route("edge/r", json!([{ "backendRefs": [backend] }]));
    assert_eq!(world.of_route("edge/r", "Programmed"), "False BackendNotFound");
    world.snapshot.mesh_names.insert(MeshName::new("edge", "web"), true);
    assert_eq!(world.of_route("edge/r", "Programmed"), "True Programmed");
}
