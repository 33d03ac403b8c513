mod model;

use super::*;
use crate::install::{Install, Login, NamespaceMapping};
use k8s_openapi::api::core::v1::{Pod, Service};
use serde_json::{Value, from_value, json};
use std::collections::BTreeMap;
use types::{Str, Tenancy, txn::TXN_OPS_MAX};

fn install() -> Install {
    Install { namespace: "consul".into(), partition: "default".into(), ..Install::default() }
}

fn cluster(install: &Install) -> Cluster {
    let mut cluster = Cluster::new(Settings::new(install, "cluster-1").unwrap());
    cluster.set_node("n1", Some(KubeNode::of(&Default::default())));
    cluster
}

/// A ready pod of the application `web`. Annotation keys are given without their prefix.
fn pod(name: &str, annotations: Value) -> Value {
    let annotations: BTreeMap<String, Value> = annotations
        .as_object()
        .unwrap()
        .iter()
        .map(|(key, value)| (crate::annotations::key(key), value.clone()))
        .collect();
    json!({
        "metadata": { "name": name, "namespace": "shop", "uid": name, "labels": { "app": "web" }, "annotations": annotations },
        "spec": { "nodeName": "n1", "serviceAccountName": "web", "containers": [
            { "name": "consul-dataplane", "ports": [{ "name": "prometheus", "containerPort": 20200 }] },
            { "name": "web", "ports": [{ "name": "http", "containerPort": 8080 }, { "name": "grpc", "containerPort": 9090 }] },
        ] },
        "status": { "hostIP": "10.0.0.1", "podIP": "10.1.0.1", "conditions": [{ "type": "Ready", "status": "True" }] },
    })
}

fn service(name: &str, kind: &str, ip: &str) -> Value {
    json!({
        "metadata": { "name": name, "namespace": "shop" },
        "spec": { "type": kind, "selector": { "app": "web" }, "clusterIPs": [ip],
                  "ports": [{ "port": 80, "targetPort": "http", "nodePort": 31001 }] },
    })
}

fn set_pod(cluster: &mut Cluster, pod: &Value) {
    cluster.set_pod(
        pod["metadata"]["uid"].as_str().unwrap(),
        Some(KubePod::of(&from_value(pod.clone()).unwrap())),
    );
}

fn set_service(cluster: &mut Cluster, service: &Value) {
    let typed: Service = from_value(service.clone()).unwrap();
    cluster.set_service(service["metadata"]["name"].as_str().unwrap(), KubeService::of(&typed));
}

fn register(install: &Install, pod: &Value, services: &[Value]) -> Result<Registration, String> {
    let mut cluster = cluster(install);
    set_pod(&mut cluster, pod);
    services.iter().for_each(|service| set_service(&mut cluster, service));
    cluster
        .registration(pod["metadata"]["uid"].as_str().unwrap(), None)
        .map(Option::unwrap)
        .map_err(|e| e.message)
}

impl Registration {
    /// The JSON of each service row and its check.
    fn json(&self) -> Vec<(Value, Value)> {
        self.instances.iter().map(|instance| (json!(instance.service), json!(instance.check))).collect()
    }
}

/// A fake catalog. It models only the transaction behaviour that the ledger can observe.
#[derive(Default)]
struct Catalog {
    services: BTreeMap<String, Value>,
    checks: BTreeMap<String, Value>,
    index: u64,
}

impl Catalog {
    /// Writes all changed pods and returns the events.
    fn sync(&mut self, cluster: &mut Cluster, ledger: &mut Ledger) -> Vec<Notice> {
        let uids = cluster.take_changed(usize::MAX);
        let (changes, notices): (Vec<_>, Vec<_>) = uids.iter().map(|uid| ledger.plan(cluster, uid)).unzip();
        for batch in batches(changes.into_iter().flatten().collect()) {
            let body = transaction(&batch);
            let operations = api::request::txn(body.to_string().as_bytes(), &Tenancy::default()).unwrap();
            assert!(operations.len() <= TXN_OPS_MAX);
            assert_eq!(types::txn::mistakes(&operations), []);
            self.index += 1;
            let results: Vec<Value> =
                body.as_array().unwrap().iter().filter_map(|op| self.apply(op)).collect();
            ledger.confirm(cluster, &batch, &results);
        }
        notices.into_iter().flatten().collect()
    }

    fn apply(&mut self, op: &Value) -> Option<Value> {
        let (kind, op) = op.as_object().unwrap().iter().next().unwrap();
        let mut row = op[kind].clone();
        row["ModifyIndex"] = json!(self.index);
        let id = row["ID"].as_str().or(row["ServiceID"].as_str()).unwrap_or_default().to_owned();
        match (kind.as_str(), op["Verb"].as_str().unwrap()) {
            ("Service", "delete") => {
                self.checks.remove(&id);
                self.services.remove(&id);
                return None;
            }
            ("Service", _) => self.services.insert(id, row.clone()),
            ("Check", _) => self.checks.insert(id, row.clone()),
            _ => None,
        };
        Some(json!({ kind: row }))
    }

    fn compare(&mut self, cluster: &mut Cluster, ledger: &mut Ledger) {
        self.mark_differences(cluster, ledger);
        self.sync(cluster, ledger);
    }

    fn mark_differences(&self, cluster: &mut Cluster, ledger: &mut Ledger) {
        cluster.mark_changed(ledger.compare(self.snapshot(cluster)));
    }

    fn snapshot(&self, cluster: &Cluster) -> Snapshot {
        let mut snapshot = Snapshot::default();
        snapshot.add_node(
            cluster,
            "n1-virtual",
            from_value(self.services.values().cloned().collect()).unwrap(),
        );
        snapshot.add_checks(&"default".into(), from_value(self.checks.values().cloned().collect()).unwrap());
        snapshot
    }

    fn ids(&self) -> Vec<&str> {
        self.services.keys().map(String::as_str).collect()
    }
}

#[test]
fn a_pod_becomes_a_service_and_a_proxy() {
    let mut pod = pod(
        "web-1",
        json!({
            "service-tags": "a, $POD_NAME", "service-meta-team": "x", "service-meta-pod-uid": "forged",
            "connect-service-upstreams": "api.team:9091", "transparent-proxy-status": "enabled",
        }),
    );
    pod["metadata"]["labels"]["app.kubernetes.io/version"] = json!("v2");
    let install = Install { namespaces: NamespaceMapping::Mirror { prefix: "k-".into() }, ..install() };
    let registration = register(&install, &pod, &[service("web", "ClusterIP", "10.2.0.1")]).unwrap();
    let [(application, check), (proxy, _)] = &registration.json()[..] else { panic!("two rows expected") };
    assert_eq!(
        [&application["ID"], &application["Namespace"], &check["Node"]],
        ["web-1-web", "k-shop", "n1-virtual"]
    );
    assert_eq!((&application["Port"], &application["Tags"]), (&json!(8080), &json!(["a", "web-1"])));
    assert_eq!(["team", "version", "pod-uid"].map(|key| &proxy["Meta"][key]), ["x", "v2", "web-1"]);
    assert_eq!(proxy["TaggedAddresses"]["virtual"], json!({ "Address": "10.2.0.1", "Port": 80 }));
    assert_eq!(proxy["Proxy"]["Upstreams"][0]["DestinationNamespace"], "team");
    assert_eq!((&check["Status"], &registration.notice), (&json!("passing"), &None));
}

#[test]
fn labels_become_metadata_as_far_as_they_fit() {
    let mut pod = pod("web-1", json!({ "service-meta-team": "annotated" }));
    let labels = &mut pod["metadata"]["labels"];
    for key in
        ["a.example/track", "team", "pod-uid", "k8s-exposed-ports", "consul-x", "consul.hashicorp.com/x"]
    {
        labels[key] = json!("label");
    }
    let meta = |pod: &Value| register(&install(), pod, &[]).unwrap().json()[1].0["Meta"].clone();
    let few = meta(&pod);
    assert_eq!(["a_example_track", "team", "pod-uid"].map(|key| &few[key]), ["label", "annotated", "web-1"]);
    assert_eq!(few.as_object().unwrap().values().filter(|value| *value == "label").count(), 1);

    (0..100).for_each(|i| pod["metadata"]["labels"][format!("a{i}")] = json!("filler"));
    pod["metadata"]["labels"]["version"] = json!("v2");
    let many = meta(&pod);
    assert_eq!([&many["app"], &many["version"]], ["web", "v2"]);
    types::validate::metadata(&from_value(many).unwrap(), false).unwrap();
}

#[test]
fn the_proxy_knows_named_ports() {
    let annotations = json!({
        "connect-service-port": "grpc,http", "transparent-proxy-status": "enabled",
        "connect-service-upstreams": "api:1234?destination_port=admin",
    });
    let services = [service("web", "ClusterIP", "10.2.0.1")];
    let registration = register(&install(), &pod("web-1", annotations), &services).unwrap();
    let sidecar = &registration.json()[1].0;
    let body = json!({ "Node": "n", "Address": "10.0.0.1", "Service": sidecar }).to_string();
    let proxy = api::request::register(body.as_bytes()).unwrap().service.unwrap().proxy.unwrap();
    let ports: Vec<_> =
        proxy.local_ports.iter().map(|p| format!("{} {} {}", p.name, p.port, p.default)).collect();
    assert_eq!(ports, ["grpc 9090 true", "http 8080 false"]);
    assert_eq!(sidecar["TaggedAddresses"]["virtual:http"], json!({ "Address": "10.2.0.1", "Port": 80 }));
    assert_eq!(sidecar["Proxy"]["Upstreams"][0]["DestinationPort"], "admin");
}

#[test]
fn only_a_ready_pod_that_is_not_terminating_passes() {
    let status = |edit: fn(&mut Value)| {
        let mut pod = pod("web-1", json!({}));
        edit(&mut pod);
        let mut cluster = cluster(&install());
        set_pod(&mut cluster, &pod);
        cluster.registration("web-1", None).unwrap().map(|r| r.json()[1].1["Status"].clone())
    };
    assert_eq!(
        status(|pod| pod["status"]["conditions"][0]["status"] = json!("Unknown")),
        Some(json!("critical"))
    );
    assert_eq!(
        status(|pod| pod["metadata"]["deletionTimestamp"] = json!("2020-01-01T00:00:00Z")),
        Some(json!("critical"))
    );
    assert_eq!(status(|pod| pod["status"]["phase"] = json!("Succeeded")), None);
    assert_eq!(status(|pod| pod["status"]["podIP"] = Value::Null), None);
}

#[test]
fn the_name_comes_from_the_annotation_the_service_or_the_pod() {
    let name = |install: &Install, annotations, services: &[Value]| {
        register(install, &pod("web-1", annotations), services)
            .map(|r| (r.name.to_string(), r.notice.is_some()))
    };
    let (open, acls) = (install(), Install { login: Some(Login::default()), ..install() });
    let (shop, headless) =
        (service("shop", "ClusterIP", "10.2.0.1"), service("a-headless", "ClusterIP", "None"));
    let both = [headless, shop];
    assert_eq!(name(&open, json!({}), &[]), Ok(("web".into(), false)));
    assert_eq!(name(&open, json!({}), &both), Ok(("shop".into(), true)));
    assert_eq!(
        name(&open, json!({ "kubernetes-service": "a-headless" }), &both),
        Ok(("a-headless".into(), true))
    );
    assert_eq!(name(&open, json!({ "connect-service": "x" }), &both), Ok(("x".into(), false)));
    assert_eq!(
        name(&open, json!({}), &[service("web-nodeport", "NodePort", "10.2.0.2")]),
        Ok(("web".into(), true))
    );
    assert_eq!(name(&acls, json!({}), &both), Ok(("web".into(), true)));
    assert_eq!(name(&acls, json!({ "connect-service": "x" }), &[]), Ok(("x".into(), false)));
}

#[test]
fn exposed_ports_come_only_from_services() {
    let exposed = |install: &Install, kind| {
        let pod = pod(
            "web-1",
            json!({ "transparent-proxy-status": "enabled", "service-meta-k8s-exposed-ports": "1" }),
        );
        register(install, &pod, &[service("web", kind, "10.2.0.1")]).unwrap().json()[1].0["Meta"]["k8s-exposed-ports"].clone()
    };
    assert_eq!(exposed(&install(), "NodePort"), "8080");
    assert_eq!(exposed(&install(), "ClusterIP"), Value::Null);
    let values = json!({ "connectInject": { "transparentProxy": { "excludeExposedPorts": false } } });
    assert_eq!(exposed(&Install { values, ..install() }, "LoadBalancer"), Value::Null);
}

#[test]
fn several_ports_make_named_ports_or_several_services() {
    let rows = |annotations| register(&install(), &pod("p", annotations), &[]).unwrap().json();
    let named = rows(json!({ "connect-service-port": "http,9090", "connect-service-default-port": "grpc" }));
    assert_eq!(named[0].0["Ports"][0], json!({ "Name": "grpc", "Port": 9090, "Default": true }));
    let several = rows(json!({ "connect-service": "a,b", "connect-service-port": "http,grpc" }));
    assert_eq!(several.iter().map(|(row, _)| &row["Port"]).collect::<Vec<_>>(), [8080, 20000, 9090, 20001]);
}

#[test]
fn a_bad_annotation_is_named() {
    for (key, value) in [
        ("connect-service", "a b"),
        ("connect-service", "a,a"),
        ("connect-service-port", "htp"),
        ("service-meta-a.b", "x"),
        ("service-meta-consul-x", "x"),
        ("proxy-config-map", "[]"),
        ("exposed-paths", "{"),
        ("gateway-kind", "other"),
    ] {
        let pod: Pod = from_value(pod("p", json!({ key: value }))).unwrap();
        assert_eq!(Workload::from_pod(&pod).unwrap_err().name, key);
    }
}

#[test]
fn excluded_namespaces_cannot_register_by_labelling_a_pod() {
    let values = json!({ "connectInject": { "k8sDenyNamespaces": ["shop"] } });
    assert!(
        register(&Install { values, ..install() }, &pod("p", json!({})), &[])
            .unwrap_err()
            .contains("k8sDenyNamespaces")
    );
    let gateway =
        pod("p", json!({ "gateway-kind": "mesh-gateway", "gateway-consul-service-name": "mesh-gateway" }));
    assert!(register(&install(), &gateway, &[]).unwrap_err().contains("must run in namespace consul"));
}

#[test]
fn the_ca_bundle_goes_to_the_namespaces_of_the_mesh_that_mount_it() {
    let values = json!({ "connectInject": { "k8sDenyNamespaces": ["denied"] } });
    let mut cluster = cluster(&Install { values, ..install() });
    for (namespace, bundle) in [("shop", "own"), ("denied", "own"), ("team", "other")] {
        let mut pod = pod(namespace, json!({}));
        (pod["metadata"]["namespace"], pod["status"]) = (json!(namespace), json!({ "phase": "Pending" }));
        pod["spec"]["volumes"] =
            json!([{ "name": crate::sidecar::CA_BUNDLE_VOLUME, "configMap": { "name": bundle } }]);
        set_pod(&mut cluster, &pod);
    }
    assert_eq!(Vec::from_iter(cluster.namespaces_with_ca_bundle("own")), ["shop"]);
}

fn set_account(cluster: &mut Cluster, name: &str, service: Option<&str>) {
    let annotations = service.map(|service| json!({ crate::annotations::key("service-name"): service }));
    let account = from_value(json!({ "metadata": { "name": name, "annotations": annotations } })).unwrap();
    cluster.set_account(&format!("shop/{name}"), Some(KubeAccount::of(&account)));
}

fn with_acls() -> Install {
    Install { login: Some(Login::default()), ..install() }
}

#[test]
fn a_pod_is_registered_only_under_names_that_it_can_log_in_as() {
    let is_registered = |install: &Install, account: &str, annotations: Value| {
        let (mut cluster, mut catalog) = (cluster(install), Catalog::default());
        for (name, service) in
            [("web", None), ("admin", None), ("api", None), ("default", None), ("v2", Some("web"))]
        {
            set_account(&mut cluster, name, service);
        }
        cluster.set_accounts_listed();
        let mut pod = pod("p", annotations);
        pod["spec"]["serviceAccountName"] = json!(account);
        pod["spec"]["volumes"] =
            ["admin", "gone"].map(|name| json!({ "name": name, "secret": { "secretName": name } })).into();
        set_pod(&mut cluster, &pod);
        let failed = catalog
            .sync(&mut cluster, &mut Ledger::default())
            .iter()
            .any(|n| n.reason == "MeshRegistrationFailed");
        assert_eq!(failed, catalog.services.is_empty());
        !failed
    };
    let named = |name| json!({ "connect-service": name });
    let several = |names| json!({ "connect-service": names, "connect-service-port": "1,2" });
    let gateway = |name| json!({ "gateway-kind": "api-gateway", "gateway-consul-service-name": name });
    let values = json!({ "connectInject": { "checkServiceAccount": false } });
    for (account, annotations, expected) in [
        ("web", json!({}), true),
        ("web", named("api"), false),
        ("default", json!({}), false),
        ("v2", named("web"), true),
        ("v2", json!({}), false),
        ("missing", named("api"), false),
        ("web", several("web,admin"), true),
        ("web", several("web,api"), false),
        ("web", several("web,gone"), false),
        ("web", gateway("web"), true),
        ("web", gateway("api"), false),
    ] {
        assert_eq!(
            is_registered(&with_acls(), account, annotations.clone()),
            expected,
            "{account} {annotations}"
        );
        assert!(is_registered(&Install { values: values.clone(), ..with_acls() }, account, annotations));
    }
}

#[test]
fn a_registered_pod_stays_while_its_service_account_is_unknown() {
    let (mut before, mut catalog) = (cluster(&with_acls()), Catalog::default());
    let mut old = pod("old", json!({ "connect-service": "shop" }));
    set_account(&mut before, "web", Some("shop"));
    before.set_accounts_listed();
    set_pod(&mut before, &old);
    catalog.sync(&mut before, &mut Ledger::default());

    let (mut cluster, mut ledger) = (cluster(&with_acls()), Ledger::default());
    old["status"]["conditions"] = json!([]);
    set_pod(&mut cluster, &old);
    set_pod(&mut cluster, &pod("new", json!({ "connect-service": "shop" })));
    for _ in ["not listed", "deleted"] {
        catalog.compare(&mut cluster, &mut ledger);
        assert_eq!(catalog.ids(), ["old-shop", "old-shop-sidecar-proxy"]);
        assert_eq!(catalog.checks["old-shop"]["Status"], "critical");
        cluster.set_accounts_listed();
    }
    for (service, rows) in [("shop", 4), ("other", 0)] {
        set_account(&mut cluster, "web", Some(service));
        catalog.sync(&mut cluster, &mut ledger);
        assert_eq!(catalog.ids().len(), rows);
    }
}

#[test]
fn a_rejected_pod_is_refused_until_its_rows_are_written_and_has_an_event_each_time() {
    let (mut cluster, mut ledger, mut catalog) = (cluster(&install()), Ledger::default(), Catalog::default());
    for tag in ["a", "b"] {
        set_pod(&mut cluster, &pod("p", json!({ "service-tags": tag })));
        for is_first in [true, false] {
            let change = ledger.plan(&cluster, &"p".into()).0.unwrap();
            assert_eq!(ledger.refusals().is_empty(), is_first);
            assert_eq!(ledger.reject(&change, "too large").is_some(), is_first);
        }
        catalog.sync(&mut cluster, &mut ledger);
        assert!(ledger.refusals().is_empty());
    }
}

#[test]
fn a_mesh_gateway_waits_for_its_wan_address() {
    let install = Install { namespace: "shop".into(), ..install() };
    let annotations = json!({ "gateway-kind": "mesh-gateway", "gateway-consul-service-name": "gw", "gateway-wan-address-source": "Service" });
    let wan = |service| {
        register(&install, &pod("gw-1", annotations.clone()), &[service])
            .map(|r| r.json()[0].0["TaggedAddresses"]["wan"].clone())
    };
    assert_eq!(
        wan(service("gw", "NodePort", "10.2.0.1")),
        Ok(json!({ "Address": "10.0.0.1", "Port": 31001 }))
    );
    let mut balanced = service("gw", "LoadBalancer", "10.2.0.1");
    assert!(wan(balanced.clone()).unwrap_err().contains("no address yet"));
    balanced["status"]["loadBalancer"]["ingress"] = json!([{ "hostname": "gw.example" }]);
    assert_eq!(wan(balanced), Ok(json!({ "Address": "gw.example", "Port": 80 })));
}

#[test]
fn without_namespaces_an_upstream_may_name_a_kubernetes_namespace() {
    let mut cluster = cluster(&install());
    set_pod(&mut cluster, &pod("p", json!({ "connect-service-upstreams": "a.team:1,b.vms:2" })));
    cluster.take_changed(usize::MAX);
    cluster.set_namespace("team", true);
    assert_eq!(cluster.take_changed(usize::MAX), ["p"]);
    let upstreams =
        cluster.registration("p", None).unwrap().unwrap().json()[1].0["Proxy"]["Upstreams"].clone();
    assert_eq!([0, 1].map(|at| upstreams[at]["DestinationNamespace"].as_str()), [None, Some("vms")]);
}

#[test]
fn the_comparison_repairs_the_catalog_and_writes_nothing_else() {
    let (mut cluster, mut ledger, mut catalog) = (cluster(&install()), Ledger::default(), Catalog::default());
    (0..100).for_each(|n| set_pod(&mut cluster, &pod(&format!("p{n}"), json!({}))));
    catalog.sync(&mut cluster, &mut ledger);
    assert_eq!((catalog.services.len(), catalog.index), (200, 4));
    catalog.compare(&mut cluster, &mut ledger);
    assert_eq!(catalog.index, 4);

    catalog.services.remove("p1-web");
    catalog.checks.remove("p2-web");
    let edited = catalog.checks.get_mut("p3-web").unwrap();
    (edited["Status"], edited["ModifyIndex"]) = (json!("critical"), json!(5));
    catalog.compare(&mut cluster, &mut ledger);
    assert_eq!((catalog.services.len(), catalog.checks.len(), catalog.index), (200, 200, 5));
    assert_eq!(catalog.checks["p3-web"]["Status"], "passing");
}

#[test]
fn a_new_controller_removes_only_its_own_stale_rows_and_keeps_names() {
    let (mut before, mut catalog) = (cluster(&install()), Catalog::default());
    ["gone", "kept"].iter().for_each(|name| set_pod(&mut before, &pod(name, json!({}))));
    catalog.sync(&mut before, &mut Ledger::default());
    let manager = crate::annotations::MANAGER;
    for (id, meta) in [
        ("by-hand", Value::Null),
        ("other-cluster", json!({ "managed-by": manager, "pod-uid": "x", CLUSTER_META: "cluster-2" })),
        ("consul-k8s", json!({ "managed-by": manager, "pod-uid": "y" })),
    ] {
        catalog.services.insert(id.into(), json!({ "ID": id, "Meta": meta }));
    }
    let mut after = cluster(&install());
    set_pod(&mut after, &pod("kept", json!({})));
    set_service(&mut after, &service("renamed", "ClusterIP", "10.2.0.1"));
    catalog.compare(&mut after, &mut Ledger::default());
    assert_eq!(catalog.ids(), ["by-hand", "kept-web", "kept-web-sidecar-proxy", "other-cluster"]);
}

#[test]
fn a_successor_takes_over_the_ids_but_a_namesake_does_not() {
    // The order of the UIDs decides which of the two pods is planned first.
    for successor in ["a", "z"] {
        let (mut cluster, mut ledger, mut catalog) =
            (cluster(&install()), Ledger::default(), Catalog::default());
        let mut pod = pod("db-0", json!({}));
        set_pod(&mut cluster, &pod);
        catalog.sync(&mut cluster, &mut ledger);
        cluster.set_pod("db-0", None);
        pod["metadata"]["uid"] = json!(successor);
        set_pod(&mut cluster, &pod);
        assert_eq!(catalog.sync(&mut cluster, &mut ledger), []);

        (pod["metadata"]["uid"], pod["metadata"]["namespace"]) = (json!("namesake"), json!("other"));
        set_pod(&mut cluster, &pod);
        assert!(catalog.sync(&mut cluster, &mut ledger)[0].message.contains("another pod on this node"));
        assert_eq!(catalog.services["db-0-web"]["Meta"]["pod-uid"], successor);
    }
}

#[test]
fn a_cluster_ip_stays_assigned_until_its_service_is_deleted() {
    let (mut cluster, mut ledger, mut catalog) = (cluster(&install()), Ledger::default(), Catalog::default());
    let mut virtual_ips = VirtualIps::default();
    let mut writes = |cluster: &mut Cluster| {
        catalog.sync(cluster, &mut ledger);
        let planned = virtual_ips.plan(cluster, &ledger);
        planned.iter().for_each(|(service, ips)| virtual_ips.confirm(service.clone(), ips.clone()));
        planned.into_iter().map(|((_, name), ips)| (name, ips.len())).collect::<Vec<_>>()
    };
    set_service(&mut cluster, &service("web", "ClusterIP", "10.2.0.1"));
    set_pod(&mut cluster, &pod("p", json!({ "transparent-proxy-status": "enabled" })));
    set_pod(
        &mut cluster,
        &pod("q", json!({ "transparent-proxy-status": "enabled", "connect-service": "canary" })),
    );
    assert_eq!(writes(&mut cluster), [(Str::new("web"), 1)]);
    ["p", "q"].iter().for_each(|uid| cluster.set_pod(uid, None));
    assert_eq!(writes(&mut cluster), []);
    cluster.set_service("web", None);
    assert_eq!(writes(&mut cluster), [(Str::new("web"), 0)]);
}

#[test]
fn a_router_has_the_cluster_ip_of_its_service_while_both_exist() {
    let (mut cluster, mut ledger, mut catalog) = (cluster(&install()), Ledger::default(), Catalog::default());
    let mut virtual_ips = VirtualIps::default();
    let mut writes = |cluster: &mut Cluster, router: Option<(&str, u64)>| {
        let entries = Vec::from_iter(router.map(|(owner, created)| {
            let meta = json!({ "k8s-gateway-controller": owner, "k8s-cluster-ip": "10.2.0.1" });
            json!({ "Name": "web", "Meta": meta, "CreateIndex": created })
        }));
        catalog.sync(cluster, &mut ledger);
        virtual_ips.set_routers(Routers::of(&entries, "own"));
        let planned = virtual_ips.plan(cluster, &ledger);
        planned.iter().for_each(|(service, ips)| virtual_ips.confirm(service.clone(), ips.clone()));
        planned.into_iter().map(|((_, name), ips)| format!("{name} {}", ips.len())).collect::<Vec<_>>()
    };
    set_service(&mut cluster, &service("web", "ClusterIP", "10.2.0.1"));
    set_pod(
        &mut cluster,
        &pod("p", json!({ "transparent-proxy-status": "enabled", "connect-service": "v1" })),
    );
    assert_eq!(writes(&mut cluster, Some(("other", 1))), ["v1 1"]);
    assert_eq!(writes(&mut cluster, Some(("own", 1))), ["v1 0", "web 1"]);
    assert_eq!(writes(&mut cluster, Some(("own", 1))), [""; 0]);
    assert_eq!(writes(&mut cluster, Some(("own", 2))), ["web 1"]);
    cluster.set_pod("p", None);
    assert_eq!(writes(&mut cluster, None), ["web 0"]);
    assert_eq!(writes(&mut cluster, Some(("own", 3))), ["web 1"]);
    cluster.set_service("web", None);
    assert_eq!(writes(&mut cluster, Some(("own", 3))), ["web 0"]);
}

/// Registers a transparent-proxy pod with `services`. Returns its virtual IPs and the reasons of its warning events.
fn reach(annotations: Value, services: &[Value]) -> (Vec<Str>, Vec<&'static str>) {
    let (mut cluster, mut ledger, mut catalog) = (cluster(&install()), Ledger::default(), Catalog::default());
    let mut pod = pod("p", annotations);
    pod["metadata"]["annotations"][crate::annotations::key("transparent-proxy-status")] = json!("enabled");
    pod["metadata"]["labels"]["role"] = json!("replica");
    let settings = json!({ "redirect": { "excludeInboundPorts": ["7000:7010"] } }).to_string();
    pod["spec"]["containers"][0]["env"] = json!([{ "name": crate::sidecar::VARIABLE, "value": settings }]);
    set_pod(&mut cluster, &pod);
    let (mut virtual_ips, mut ips, mut notices) = (VirtualIps::default(), Vec::new(), Vec::new());
    for service in services {
        set_service(&mut cluster, service);
        notices.extend(catalog.sync(&mut cluster, &mut ledger));
        for (service, assigned) in virtual_ips.plan(&cluster, &ledger) {
            ips = assigned.iter().cloned().collect();
            virtual_ips.confirm(service, assigned);
        }
    }
    (ips, notices.iter().filter(|notice| notice.warning).map(|notice| notice.reason).collect())
}

fn targeting(name: &str, ip: &str, port: u16) -> Value {
    let mut service = service(name, "ClusterIP", ip);
    service["spec"]["ports"][0]["targetPort"] = json!(port);
    service
}

#[test]
fn the_mesh_uses_the_ipv4_address_of_a_dual_stack_service() {
    let mut web = service("web", "ClusterIP", "fd00::1");
    assert_eq!(reach(json!({}), std::slice::from_ref(&web)), (vec![], vec!["MeshServiceUnreachable"]));
    web["spec"]["clusterIPs"] = json!(["fd00::1", "10.2.0.1"]);
    assert_eq!(reach(json!({}), std::slice::from_ref(&web)), (vec!["10.2.0.1".into()], vec![]));
    let pod = pod("p", json!({ "transparent-proxy-status": "enabled" }));
    let proxy = &register(&install(), &pod, &[web]).unwrap().json()[1].0;
    assert_eq!(proxy["TaggedAddresses"]["virtual"]["Address"], "10.2.0.1");
}

#[test]
fn a_redirected_pod_is_registered_with_its_ipv4_address() {
    let address = |transparent: &str, ips: &[&str]| {
        let mut pod = pod("p", json!({ "transparent-proxy-status": transparent }));
        pod["status"]["podIP"] = json!(ips[0]);
        pod["status"]["podIPs"] = ips.iter().map(|ip| json!({ "ip": ip })).collect();
        register(&install(), &pod, &[]).unwrap().json()[1].0["Address"].clone()
    };
    assert_eq!(address("enabled", &["fd00::1", "10.1.0.1"]), "10.1.0.1");
    assert_eq!(address("enabled", &["fd00::1"]), "fd00::1");
    assert_eq!(address("", &["fd00::1", "10.1.0.1"]), "fd00::1");
}

#[test]
fn a_redirected_sidecar_is_registered_with_the_ipv6_counterparts_of_its_addresses() {
    let services = [
        ("web", json!(["fd01::1", "10.2.0.1"])),
        ("alias", json!(["10.2.0.2", "fd01::2"])),
        ("six", json!(["fd01::3"])),
    ];
    let services = services.map(|(name, ips)| {
        let mut service = service(name, "ClusterIP", ips[0].as_str().unwrap());
        service["spec"]["clusterIPs"] = ips;
        service
    });
    let pairs = |transparent: &str, ips: &[&str], row: usize| {
        let mut pod = pod("p", json!({ "transparent-proxy-status": transparent }));
        pod["status"]["podIP"] = json!(ips[0]);
        pod["status"]["podIPs"] = ips.iter().map(|ip| json!({ "ip": ip })).collect();
        let rows = register(&install(), &pod, &services).unwrap().json();
        let tagged = rows[row].0["TaggedAddresses"].as_object().into_iter().flatten();
        let mut pairs = Vec::from_iter(tagged.filter_map(|(tag, to)| {
            Some(format!("{}={}", tag.strip_prefix("ipv6:")?, to["Address"].as_str()?))
        }));
        pairs.sort();
        pairs.join(" ")
    };
    for ips in [["fd00::1", "10.1.0.1"], ["10.1.0.1", "fd00::1"]] {
        assert_eq!(pairs("enabled", &ips, 1), "10.1.0.1=fd00::1 10.2.0.1=fd01::1 10.2.0.2=fd01::2");
        assert_eq!(pairs("enabled", &ips, 0) + &pairs("", &ips, 1), "");
    }
    for ip in ["fd00::1", "10.1.0.1"] {
        assert_eq!(pairs("enabled", &[ip], 1), "10.2.0.1=fd01::1 10.2.0.2=fd01::2");
    }
}

#[test]
fn a_further_service_leads_into_the_mesh_only_if_it_means_the_same() {
    let (web, alias) = (targeting("web", "10.2.0.9", 8080), targeting("alias", "10.2.0.2", 8080));
    let mut replicas = alias.clone();
    replicas["spec"]["selector"]["role"] = json!("replica");
    let with = |others: &[Value]| {
        let (ips, reasons) = reach(json!({}), &[std::slice::from_ref(&web), others].concat());
        assert!(ips.contains(&"10.2.0.9".into()));
        (ips.len(), reasons)
    };
    assert_eq!(with(std::slice::from_ref(&alias)), (2, vec![]));
    assert_eq!(with(&[alias, replicas]), (1, vec!["MeshServiceUnreachable"]));
    assert_eq!(with(&[targeting("admin", "10.2.0.2", 9090)]), (1, vec!["MeshServiceUnreachable"]));
    assert_eq!(with(&[targeting("excluded", "10.2.0.2", 7005)]), (1, vec![]));
    assert_eq!(with(&[service("public", "NodePort", "10.2.0.2")]), (1, vec![]));
    let many: Vec<_> = (10..20).map(|n| targeting(&format!("a{n}"), &format!("10.2.0.{n}"), 8080)).collect();
    assert_eq!(with(&many).0, 8);
}

/// Returns the virtual IPs of `web` after applying `states` in order. Each state gives whether the pod exists, and its Services.
fn assigned_after(restarts: bool, states: &[(bool, &[&Value])]) -> Vec<Str> {
    let (mut catalog, mut stored) = (Catalog::default(), Vec::new());
    let start = || (cluster(&install()), Ledger::default(), VirtualIps::default());
    let mut controller = start();
    for (has_pod, services) in states {
        if restarts {
            controller = start();
        }
        let (cluster, ledger, virtual_ips) = &mut controller;
        let pod = from_value(pod("p", json!({ "transparent-proxy-status": "enabled" }))).unwrap();
        cluster.set_pod("p", has_pod.then(|| KubePod::of(&pod)));
        ["web", "alias"].iter().for_each(|name| cluster.set_service(name, None));
        services.iter().for_each(|service| set_service(cluster, service));
        virtual_ips.adopt(&catalog.snapshot(cluster));
        catalog.compare(cluster, ledger);
        for (service, ips) in virtual_ips.plan(cluster, ledger) {
            stored = ips.iter().cloned().collect();
            virtual_ips.confirm(service, ips);
        }
        virtual_ips.adopt(&catalog.snapshot(cluster));
        assert_eq!(virtual_ips.plan(cluster, ledger), []);
    }
    stored
}

#[test]
fn a_service_that_stops_qualifying_loses_its_address_also_while_the_controller_is_down() {
    let (web, headless) = (targeting("web", "10.2.0.1", 8080), targeting("web", "None", 8080));
    let (alias, admin) = (targeting("alias", "10.2.0.2", 8080), targeting("alias", "10.2.0.2", 9090));
    for restarts in [false, true] {
        let after = |before: &[&Value], has_pod, now: &[&Value]| {
            assigned_after(restarts, &[(true, before), (has_pod, now)])
        };
        assert_eq!(after(&[&headless, &alias], true, &[&headless, &alias]), ["10.2.0.2"]);
        assert_eq!(after(&[&headless, &alias], true, &[&headless, &admin]), [""; 0]);
        assert_eq!(after(&[&web, &alias], true, &[&web, &admin]), ["10.2.0.1"]);
        assert_eq!(after(&[&web, &alias], true, &[]), [""; 0]);
        // A Service without pods keeps its virtual IP, because failover needs it.
        assert_eq!(after(&[&web, &alias], false, &[&web]), ["10.2.0.1"]);
    }
}

#[test]
fn a_service_that_misses_the_mesh_port_gets_an_event() {
    let reasons = |annotations, port| reach(annotations, &[targeting("web", "10.2.0.1", port)]).1;
    assert_eq!(reasons(json!({}), 9090), ["MeshServicePort"]);
    assert!(reasons(json!({ "connect-service-port": "http,grpc" }), 9090).is_empty());
    assert!(reasons(json!({}), 7000).is_empty());
}

#[test]
fn a_token_belongs_to_a_pod_only_within_its_method_and_partition() {
    let token = |pod: &str, partition: &str| -> LoginToken {
        let description = format!("token created via login: {}", json!({ "pod": pod, "pod-uid": "web-1" }));
        from_value(
            json!({ "AuthMethod": "m", "Local": true, "Partition": partition, "Description": description }),
        )
        .unwrap()
    };
    let owner = token("shop/web-1", "").owner("m", "default", true).unwrap();
    let has_ended = |name| owner.has_ended(Some(&from_value(pod(name, json!({}))).unwrap()));
    assert_eq!((has_ended("web-1"), has_ended("successor"), owner.has_ended(None)), (false, true, true));
    assert_eq!(token("shop/web-1", "k8s").owner("m", "default", true), None);
    assert_eq!(token("shop/web-1", "").owner("other", "default", true), None);
    assert_eq!(token("shop/web-1", "").owner("m", "default", false), None);
    assert_eq!(token("shop/../../secrets", "").owner("m", "default", true), None);
}

/// Returns transactions that cover every row field, both with and without the optional fields.
fn sample_transactions() -> Value {
    let values =
        json!({ "connectInject": { "consulNode": { "meta": { "rack": "a", "synthetic-node": "no" } } } });
    let namespaces = NamespaceMapping::Mirror { prefix: "k-".into() };
    let mut cluster = cluster(&Install { namespace: "shop".into(), namespaces, values, ..install() });
    let mut ledger = Ledger::default();
    let mut write = |cluster: &mut Cluster| {
        let uids = cluster.take_changed(usize::MAX);
        let changes: Vec<_> = uids.iter().filter_map(|uid| ledger.plan(cluster, uid).0).collect();
        ledger.confirm(cluster, &changes, &[]);
        transaction(&changes)
    };
    let mut bare = pod("bare", json!({}));
    bare["spec"]["containers"] = json!([{ "name": "web" }]);
    bare["status"]["conditions"] = json!([]);
    set_pod(&mut cluster, &bare);
    let first = write(&mut cluster);

    cluster.set_pod("bare", None);
    let labels = json!({ "topology.kubernetes.io/region": "r", "topology.kubernetes.io/zone": "z" });
    cluster.set_node(
        "n1",
        Some(KubeNode::of(&from_value(json!({ "metadata": { "labels": labels } })).unwrap())),
    );
    set_service(&mut cluster, &service("web", "NodePort", "10.2.0.1"));
    let full = json!({
        "connect-service-port": "grpc,http", "transparent-proxy-status": "enabled", "service-tags": "a,b",
        "proxy-config-map": r#"{"protocol": "http"}"#, "exposed-paths": r#"[{"Path": "/ready", "ListenerPort": 20300}]"#,
        "connect-service-upstreams": "api.team.part:1:dc2?destination_port=admin&mesh_gateway_mode=local&local_bind_address=::1,\
            db.svc.east.peer:2,prepared_query:near:3",
    });
    set_pod(&mut cluster, &pod("full", full));
    for kind in ["mesh", "ingress", "terminating"] {
        let annotations = json!({
            "gateway-kind": format!("{kind}-gateway"), "gateway-consul-service-name": kind, "gateway-wan-address-source": "Service",
        });
        set_pod(&mut cluster, &pod(kind, annotations));
    }
    json!([first, write(&mut cluster)])
}

#[test]
fn transactions_match_the_recorded_json() {
    let sent = sample_transactions();
    let recorded: Value = serde_json::from_str(include_str!("transactions.json")).unwrap();
    assert!(sent == recorded, "now sent: {sent}");
}
