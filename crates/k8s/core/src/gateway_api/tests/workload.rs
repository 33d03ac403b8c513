//! The Deployment and the Service of a Gateway.

use super::*;

fn with_class(values: Value) -> World {
    World { release: release(NamespaceMapping::Off, values).unwrap(), ..World::http() }
}

fn request(world: &mut World, addresses: &[&str]) -> String {
    world.object(Kind::Gateway, "edge/gw")["spec"]["addresses"] =
        addresses.iter().map(|address| json!({ "value": address })).collect();
    world.settle();
    world.object(Kind::Deployment, "edge/gw")["status"] = json!({ "availableReplicas": 1 });
    world.of_gateway("", "Programmed")
}

#[test]
fn pods_get_the_global_settings_of_the_chart() {
    let global = json!({
        "imagePullSecrets": [{ "name": "registry" }],
        "extraLabels": { "tier": 1, "component": "other" },
        "openshift": { "enabled": true },
    });
    let install = Install { values: json!({ "global": global }), ..Install::default() };
    let mut world = World::http();
    world.release = Release::new(&install, "cluster", &|text| Err(text.to_owned())).unwrap();
    world.settle();
    let pod = &world.object(Kind::Deployment, "edge/gw")["spec"]["template"];
    let labels = &pod["metadata"]["labels"];
    assert_eq!([&labels["tier"], &labels["component"]], ["1", "api-gateway"]);
    assert_eq!(pod["spec"]["imagePullSecrets"], global["imagePullSecrets"]);
    assert!(pod["spec"]["securityContext"]["runAsUser"].is_null());
}

#[test]
fn quantities_are_compared_by_amount() {
    for (given, stored, is_same) in [
        (json!("1000m"), "1", true),
        (json!(0.5), "500m", true),
        (json!("1.5Gi"), "1536Mi", true),
        (json!("1e3"), "1k", true),
        (json!("100u"), "1m", true),
        (json!("100m"), "101m", false),
        (json!("1Gi"), "1G", false),
    ] {
        let mut world = with_class(json!({ "resources": { "limits": { "cpu": given } } }));
        world.settle();
        let pod = &mut world.object(Kind::Deployment, "edge/gw")["spec"]["template"]["spec"];
        pod["containers"][0]["resources"]["limits"]["cpu"] = stored.into();
        assert_eq!(plan(&world.release, &world.snapshot, "t").changes.is_empty(), is_same, "{given}");
    }
}

#[test]
fn a_static_address_is_requested_from_the_load_balancer() {
    let mut world = World::http();
    assert_eq!(request(&mut world, &["192.0.2.1"]), "False AddressNotAssigned");
    for (assigned, expected) in [("192.0.2.2", "False AddressNotUsable"), ("192.0.2.1", "True Programmed")] {
        world.object(Kind::Service, "edge/gw")["status"]["loadBalancer"]["ingress"] =
            json!([{ "ip": assigned }]);
        assert_eq!(world.of_gateway("", "Programmed"), expected);
    }
    for unusable in [&["192.0.2.1", "192.0.2.2"][..], &["127.0.0.1"], &["edge.test"]] {
        assert_eq!(request(&mut world, unusable), "False AddressNotUsable");
        assert_eq!(world.object(Kind::Service, "edge/gw")["spec"]["loadBalancerIP"], "192.0.2.1");
    }
}

#[test]
fn a_static_cluster_ip_changes_only_with_a_new_service() {
    let mut world = with_class(json!({ "serviceType": "ClusterIP" }));
    assert_eq!(request(&mut world, &["10.96.0.7"]), "True Programmed");
    assert_eq!(request(&mut world, &["10.96.0.8"]), "False AddressNotUsable");
    world.snapshot.objects.remove(&key(Kind::Service, "edge/gw"));
    assert_eq!(world.of_gateway("", "Programmed"), "True Programmed");
}
