use super::{
    Config,
    catalog::{self, Instances},
    external_names,
    services::{self, Cluster, Desired},
};
use crate::install::Install;
use k8s_openapi::api::{
    core::v1::{Node, Service},
    discovery::v1::EndpointSlice,
    networking::v1::Ingress,
};
use serde_json::{Value, from_value, json};

fn install(values: Value) -> Install {
    Install {
        full_name: "consul".to_owned(),
        domain: "consul".to_owned(),
        partition: "default".to_owned(),
        values: json!({ "syncCatalog": values, "global": { "enableConsulNamespaces": true } }),
        ..Install::default()
    }
}

/// The Service `shop/web`, with `patch` merged in.
fn service(patch: &Value) -> Service {
    let mut service = json!({
        "metadata": { "name": "web", "namespace": "shop" },
        "spec": { "selector": { "app": "web" }, "ports": [
            { "name": "http", "port": 80, "nodePort": 30080 },
            { "name": "admin", "port": 81, "nodePort": 30081 },
        ] },
        "status": { "loadBalancer": { "ingress": [{ "ip": "192.0.2.1" }, { "hostname": "lb.example" }] } },
    });
    json_patch::merge(&mut service, patch);
    from_value(service).unwrap()
}

fn annotated(name: &str, value: &str) -> Value {
    json!({ "metadata": { "annotations": { crate::annotations::key(name): value } } })
}

/// Computes the desired instances of `services`. `pods` gives the readiness of the endpoints 10.0.0.1, 10.0.0.2 and so on.
fn plan(values: Value, services: &[Service], pods: &[bool], registered: &Instances) -> Desired {
    let endpoints = pods.iter().zip(1..).map(|(ready, n)| {
        json!({ "addresses": [format!("10.0.0.{n}")], "conditions": { "ready": ready }, "nodeName": "n1",
                "targetRef": { "kind": "Pod", "name": format!("web-{n}") } })
    });
    let slice: EndpointSlice = from_value(json!({
        "metadata": { "namespace": "shop", "labels": { "kubernetes.io/service-name": "web" } },
        "addressType": "IPv4",
        "ports": [{ "name": "admin", "port": 8081 }, { "name": "http", "port": 8080 }],
        "endpoints": endpoints.collect::<Vec<_>>(),
    }))
    .unwrap();
    let node: Node = from_value(json!({ "metadata": { "name": "n1" }, "status": { "addresses": [
        { "type": "InternalIP", "address": "172.16.0.1" }, { "type": "ExternalIP", "address": "203.0.113.1" },
    ] } }))
    .unwrap();
    let ingress: Ingress = from_value(json!({
        "metadata": { "namespace": "shop" },
        "spec": { "tls": [{ "hosts": ["*.example"] }], "rules": [{ "host": "shop.example", "http": { "paths": [
            { "path": "/", "pathType": "Prefix", "backend": { "service": { "name": "web" } } },
        ] } }] },
        "status": { "loadBalancer": { "ingress": [{ "ip": "192.0.2.9" }] } },
    }))
    .unwrap();
    let config = Config::new(&install(values)).unwrap();
    services::desired(&config, "c1", services, &Cluster::new([&slice], [&node], [&ingress]), registered)
}

fn addresses(desired: &Desired) -> Vec<String> {
    let mut all: Vec<_> = (desired.instances.values())
        .map(|i| {
            format!(
                "{}:{} {}",
                i.address,
                i.port,
                i.check.as_ref().map_or("-", |c| if c.passing { "up" } else { "down" })
            )
        })
        .collect();
    all.sort();
    all
}

#[test]
fn each_service_type_is_registered_at_its_addresses() {
    let of = |values, patch| addresses(&plan(values, &[service(&patch)], &[true, false], &Instances::new()));
    let typed = |kind| json!({ "spec": { "type": kind } });
    let pods = ["10.0.0.1:8080 up", "10.0.0.2:8080 down"];
    assert_eq!(of(json!({}), json!({})), pods);
    assert_eq!(of(json!({}), annotated("service-port", "admin"))[0], "10.0.0.1:8081 up");
    assert_eq!(of(json!({}), annotated("service-port", "99"))[0], "10.0.0.1:99 up");
    assert_eq!(of(json!({}), typed("NodePort")), ["203.0.113.1:30080 down", "203.0.113.1:30080 up"]);
    assert_eq!(
        of(json!({ "nodePortSyncType": "InternalOnly" }), typed("NodePort"))[1],
        "172.16.0.1:30080 up"
    );
    assert_eq!(of(json!({}), typed("LoadBalancer")), ["192.0.2.1:80 up", "lb.example:80 up"]);
    assert_eq!(of(json!({ "syncLoadBalancerEndpoints": true }), typed("LoadBalancer")), pods);
    assert_eq!(of(json!({}), json!({ "spec": { "externalIPs": ["192.0.2.7"] } })), ["192.0.2.7:80 up"]);
    assert_eq!(of(json!({ "ingress": { "enabled": true } }), json!({})), ["shop.example:443 up"]);
    let by_ip = json!({ "ingress": { "enabled": true, "loadBalancerIPs": true } });
    assert_eq!(of(by_ip, json!({})), ["192.0.2.9:443 up"]);
    assert!(of(json!({}), typed("ExternalName")).is_empty());
}

#[test]
fn a_load_balancer_without_ready_endpoints_is_critical() {
    let balancer = service(&json!({ "spec": { "type": "LoadBalancer" } }));
    assert_eq!(addresses(&plan(json!({}), &[balancer], &[false], &Instances::new()))[0], "192.0.2.1:80 down");
}

#[test]
fn values_and_annotations_select_and_name_services() {
    let name = |values, patch| {
        let desired = plan(values, &[service(&patch)], &[true], &Instances::new());
        desired.instances.values().next().map(|i| format!("{}/{}", i.namespace, i.name))
    };
    let none = || json!({});
    assert_eq!(name(json!({ "k8sTag": null, "consulPrefix": null }), none()).unwrap(), "shop/web-shop");
    assert_eq!(
        name(json!({ "consulPrefix": "k-", "addK8SNamespaceSuffix": false }), none()).unwrap(),
        "shop/k-web"
    );
    assert_eq!(
        name(json!({ "consulPrefix": "k-" }), annotated("service-name", "front")).unwrap(),
        "shop/front"
    );
    let single =
        json!({ "consulNamespaces": { "mirroringK8S": false, "consulDestinationNamespace": "all" } });
    assert_eq!(name(single, none()).unwrap(), "all/web-shop");
    assert!(name(json!({ "default": false }), annotated("service-sync", "true")).is_some());
    assert_eq!(name(json!({ "default": false }), none()), None);
    assert_eq!(name(none(), annotated("service-sync", "false")), None);
    assert_eq!(name(json!({ "syncClusterIPServices": false }), none()), None);
    assert_eq!(name(json!({ "k8sAllowNamespaces": ["other"] }), none()), None);
    assert_eq!(name(json!({ "k8sDenyNamespaces": ["shop"] }), annotated("service-sync", "true")), None);
}

#[test]
fn a_bad_value_is_named() {
    for (key, value) in [("nodePortSyncType", "External"), ("consulWriteInterval", "30"), ("toK8S", "no")] {
        let error = Config::new(&install(json!({ key: value }))).unwrap_err().to_string();
        assert!(error.starts_with(&format!("chart value syncCatalog.{key}: ")), "{error}");
    }
}

#[test]
fn a_bad_annotation_keeps_registered_instances_current_and_adds_none() {
    let registered = plan(json!({}), &[service(&json!({}))], &[true, true], &Instances::new()).instances;
    let bad = [
        ("service-sync", "yes"),
        ("service-port", "grpc"),
        ("service-weight", "0"),
        ("service-meta-a.b", "x"),
    ];
    for (name, value) in bad {
        let services = [service(&annotated(name, value))];
        let grown = plan(json!({}), &services, &[true, false, true], &registered);
        assert_eq!(addresses(&grown), ["10.0.0.1:8080 up", "10.0.0.2:8080 down"]);
        assert!(grown.problems.values().next().unwrap().starts_with(&crate::annotations::key(name)));
        assert_eq!(addresses(&plan(json!({}), &services, &[true], &registered)), ["10.0.0.1:8080 up"]);
    }
}

#[test]
fn only_own_and_ownerless_instances_are_written() {
    let desired = plan(json!({}), &[service(&json!({}))], &[true], &Instances::new()).instances;
    let synced = |id: &str, owner: Option<&str>| {
        let mut meta = json!({ "external-source": "kubernetes", "external-k8s-ns": "shop" });
        json_patch::merge(&mut meta, &json!({ "k8s-cluster-id": owner }));
        json!({ "Namespace": "shop", "ID": id, "Service": "x", "Meta": meta })
    };
    let services = json!({ "Services": [
        synced("ours", Some("c1")), synced("theirs", Some("c2")), synced("legacy", None),
        synced("web-shop-eb33e6c8b9a8", Some("c2")), { "ID": "manual", "Service": "x", "Tags": ["k8s"] },
    ] });
    let changes = catalog::changes(
        "n",
        "c1",
        &desired,
        &catalog::registered(from_value(services).unwrap(), Vec::new()),
    );
    let written: Vec<_> =
        changes.iter().map(|change| (change.instance.id.as_str(), change.removes)).collect();
    assert_eq!(written, [("legacy", true), ("ours", true)]);
}

#[test]
fn what_was_written_reads_back_without_a_difference() {
    let desired =
        plan(json!({}), &[service(&annotated("service-weight", "5"))], &[false], &Instances::new()).instances;
    let operations = &catalog::changes("n", "c1", &desired, &Instances::new())[0].operations;
    let services = json!({ "Services": [operations[0]["Service"]["Service"]] });
    let checks = from_value(json!([operations[1]["Check"]["Check"]])).unwrap();
    let registered = catalog::registered(from_value(services).unwrap(), checks);
    assert_eq!(registered, desired);
    assert!(catalog::changes("n", "c1", &desired, &registered).is_empty());
}

#[test]
fn batches_respect_the_transaction_limits() {
    let sizes = |patch| {
        let desired = plan(json!({}), &[service(&patch)], &[true; 130], &Instances::new()).instances;
        let changes = catalog::changes("n", "c1", &desired, &Instances::new());
        catalog::batches(&changes).iter().map(|batch| batch.len()).collect::<Vec<_>>()
    };
    assert_eq!(sizes(json!({})), [64, 64, 2]);
    assert_eq!(sizes(annotated("service-tags", &"x".repeat(100_000))), [2; 65]);
}

#[test]
fn external_names_touch_only_their_own_services() {
    let install = install(json!({}));
    let config = Config::new(&install).unwrap();
    let catalog =
        from_value(json!({ "DB": [], "web": null, "moved": [], "pods": ["k8s"], "a_b": [], "1st": [] }))
            .unwrap();
    let existing = |name: &str, owner: &str, kind: &str| {
        service(&json!({
            "metadata": { "name": name, "labels": { "consul": "true", "consul.hashicorp.com/synced-by": owner } },
            "spec": { "type": kind, "externalName": "old.example" },
        }))
    };
    let services = [
        existing("web", "", "ExternalName"),
        existing("moved", "consul", "ExternalName"),
        existing("gone", "consul", "ExternalName"),
        existing("other-release", "second", "ExternalName"),
        existing("taken-over", "consul", "ClusterIP"),
    ];
    let plan = external_names::plan(&config, &install, &catalog, &services);
    let created: Vec<_> =
        plan.create.iter().map(|s| s.spec.as_ref().unwrap().external_name.as_deref()).collect();
    assert_eq!(created, [Some("db.service.consul")]);
    assert_eq!(plan.update, [(services[1].metadata.clone(), "moved.service.consul".to_owned())]);
    assert_eq!(plan.delete, [services[2].metadata.clone()]);
    assert_eq!(Vec::from_iter(plan.skipped), ["1st", "a_b"]);
}

#[test]
fn a_service_whose_consul_namespace_cannot_exist_is_left_out() {
    let values = json!({ "consulNamespaces": { "mirroringK8S": true, "mirroringK8SPrefix": "k8s-" } });
    let long =
        service(&json!({ "metadata": { "namespace": "n".repeat(63) }, "spec": { "type": "LoadBalancer" } }));
    let desired = plan(values, &[long, service(&json!({}))], &[true], &Instances::new());
    assert_eq!(desired.instances.keys().map(|key| key.0.as_str()).collect::<Vec<_>>(), ["k8s-shop"]);
    assert!(desired.problems.values().next().unwrap().starts_with("Consul namespace name"));
}
