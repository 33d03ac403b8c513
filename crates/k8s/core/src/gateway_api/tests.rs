mod backends;
mod crds;
mod listener_sets;
mod listeners;
mod malformed;
mod mounts;
mod observed;
mod policies;
mod rules;
mod service_routes;
mod workload;

use super::*;
use crate::{
    crd::Crd,
    install::{Install, NamespaceMapping, Servers},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use observed::{Observed, entry_key, items, plan, text};
use serde_json::json;

/// A simulated Kubernetes cluster and servers that apply every plan.
struct World {
    release: Release,
    snapshot: Observed,
    clock: u32,
}

fn release(namespaces: NamespaceMapping, values: Value) -> Result<Release, String> {
    let values = json!({ "connectInject": { "apiGateway": { "managedGatewayClass": values } } });
    let install = Install { partition: "default".into(), namespaces, values, ..Install::default() };
    Release::new(&install, "cluster", &|text| serde_json::from_str(text).map_err(|e| e.to_string()))
        .map_err(|e| e.to_string())
}

impl World {
    /// Builds a world with Gateway `edge/gw` and Service `edge/web`.
    fn new(listeners: Value) -> Self {
        let release = release(NamespaceMapping::Mirror { prefix: String::new() }, Value::Null).unwrap();
        let crds = Kind::ALL.map(|kind| (kind, Crd::Installed { created: "0000".into() })).into();
        let snapshot = Observed { served: Kind::ALL.into(), crds, ..Observed::default() };
        let mut world = Self { release, snapshot, clock: 0 };
        world.add(Kind::Gateway, "edge/gw", json!({ "gatewayClassName": "consul", "listeners": listeners }));
        world.add(Kind::Service, "edge/web", Value::Null);
        world
    }

    fn http() -> Self {
        Self::new(json!([{ "name": "http", "port": 80, "protocol": "HTTP" }]))
    }

    fn add(&mut self, kind: Kind, path: &str, spec: Value) -> &mut Value {
        self.clock += 1;
        let key = key(kind, path);
        let metadata = json!({
            "namespace": key.namespace,
            "name": key.name,
            "uid": format!("uid-{}", self.clock),
            "generation": 3,
            "creationTimestamp": format!("{:04}", self.clock),
        });
        self.snapshot.objects.insert(key, json!({ "apiVersion": "v1", "metadata": metadata, "spec": spec }));
        self.object(kind, path)
    }

    fn route(&mut self, path: &str, rules: Value) -> &mut Value {
        let parents = json!([{ "name": "gw", "namespace": "edge" }]);
        self.add(Kind::HTTPRoute, path, json!({ "parentRefs": parents, "rules": rules }))
    }

    fn secret(&mut self, path: &str) {
        let example = include_str!("../../../../../configs/entries/inline-certificate.hcl");
        let pem = |label: &str| {
            let end = format!("{label}-----\n");
            let block = example.split("-----BEGIN").find(|block| block.contains(&end)).unwrap();
            STANDARD.encode(format!("-----BEGIN{}", &block[..block.rfind(&end).unwrap() + end.len()]))
        };
        let secret = self.add(Kind::Secret, path, Value::Null);
        secret["type"] = "kubernetes.io/tls".into();
        secret["data"] = json!({ "tls.crt": pem("CERTIFICATE"), "tls.key": pem("PRIVATE KEY") });
    }

    fn grant(&mut self, namespace: &str, from: &str, to: Value) {
        let from = json!([{ "group": "gateway.networking.k8s.io", "kind": from, "namespace": "edge" }]);
        self.add(Kind::ReferenceGrant, &format!("{namespace}/grant"), json!({ "from": from, "to": [to] }));
    }

    fn object(&mut self, kind: Kind, path: &str) -> &mut Value {
        self.snapshot.objects.get_mut(&key(kind, path)).unwrap()
    }

    /// Plans and applies changes until a plan is empty.
    /// The time advances each round, so a status that depends on the time fails to converge.
    fn settle(&mut self) {
        for round in 0..4 {
            let Plan { changes, statuses, .. } = plan(&self.release, &self.snapshot, &format!("t{round}"));
            if changes.is_empty() && statuses.is_empty() {
                return;
            }
            for change in changes {
                match change {
                    Change::Create(key, mut new) | Change::Update(key, mut new) => {
                        if let Some(old) = self.snapshot.objects.get(&key) {
                            mounts::start_rollout(old, &mut new);
                        }
                        self.snapshot.objects.insert(key, new);
                    }
                    Change::Delete(key, _) => drop(self.snapshot.objects.remove(&key)),
                    Change::PutEntry(key, entry, _) => {
                        let mut entry = encode_entry(&entry);
                        entry["Hash"] = entries::read(&entry).unwrap().hash.into();
                        self.snapshot.entries.insert(key, entry);
                    }
                    Change::DeleteEntry(key, _) => drop(self.snapshot.entries.remove(&key)),
                }
            }
            for (key, patch) in statuses {
                json_patch::merge(self.snapshot.objects.get_mut(&key).unwrap(), &patch);
            }
        }
        panic!("the plans do not converge");
    }

    fn entries(&mut self, kind: &str) -> Vec<Value> {
        self.settle();
        self.snapshot.entries.values().filter(|entry| entry["Kind"] == kind).cloned().collect()
    }

    /// Every rule of every `http-route` as `match path[ as rewrite] -> services or status`.
    fn rules(&mut self) -> Vec<String> {
        let show = |rule: &Value| {
            let (path, rewrite) = (&rule["Matches"][0]["Path"], &rule["Filters"]["URLRewrite"]["Path"]);
            let rewrite = if rewrite.is_null() { String::new() } else { format!(" as {rewrite}") };
            let mut names: Vec<_> = items(&rule["Services"]).iter().map(|s| s["Name"].to_string()).collect();
            names.extend(rule.pointer("/Filters/DirectResponse/Status").map(Value::to_string));
            format!("{} {}{rewrite} -> {}", path["Match"], path["Value"], names.join(",")).replace('"', "")
        };
        self.entries("http-route").iter().flat_map(|entry| items(&entry["Rules"])).map(show).collect()
    }

    /// Returns the status and reason of a condition. `pointer` is a JSON pointer into the object's status.
    fn condition(&mut self, kind: Kind, path: &str, pointer: &str, condition: &str) -> String {
        self.settle();
        let list = items(&self.object(kind, path)["status"].pointer(pointer).unwrap()["conditions"]);
        let found = list.iter().find(|c| c["type"] == condition).unwrap();
        assert_eq!(found["observedGeneration"], 3);
        format!("{} {}", found["status"], found["reason"]).replace('"', "")
    }

    fn start_pod(&mut self) {
        self.settle();
        if let Some(deployment) = self.snapshot.objects.get_mut(&key(Kind::Deployment, "edge/gw")) {
            deployment["status"] = json!({ "availableReplicas": 1 });
        }
    }

    /// Returns a route's condition after the Gateway has a ready pod.
    fn of_route(&mut self, path: &str, condition: &str) -> String {
        self.start_pod();
        self.condition(Kind::HTTPRoute, path, "/parents/0", condition)
    }

    fn of_gateway(&mut self, place: &str, condition: &str) -> String {
        self.condition(Kind::Gateway, "edge/gw", place, condition)
    }
}

fn key(kind: Kind, path: &str) -> Key {
    let (namespace, name) = path.split_once('/').unwrap_or(("", path));
    Key::new(kind, namespace, name)
}

fn to_web() -> Value {
    json!([{ "backendRefs": [{ "name": "web" }] }])
}

fn https(tls: Value) -> World {
    World::new(json!([{ "name": "https", "port": 443, "protocol": "HTTPS", "tls": tls }]))
}

#[test]
fn a_gateway_is_programmed_once_it_has_a_pod_and_an_address() {
    let mut world = World::http();
    assert_eq!(world.of_gateway("", "Programmed"), "False Pending");
    world.object(Kind::Deployment, "edge/gw")["status"] = json!({ "availableReplicas": 1 });
    assert_eq!(world.of_gateway("", "Programmed"), "False AddressNotAssigned");
    world.object(Kind::Service, "edge/gw")["status"] =
        json!({ "loadBalancer": { "ingress": [{ "hostname": "lb" }] } });
    assert_eq!(world.of_gateway("", "Programmed"), "True Programmed");
    let addresses = &world.object(Kind::Gateway, "edge/gw")["status"]["addresses"];
    assert_eq!(*addresses, json!([{ "type": "Hostname", "value": "lb" }]));
}

#[test]
fn prefixes_match_and_rewrite_whole_segments() {
    for (prefix, replacement, expected) in [
        ("/a/", "/b", &["exact /a as /b -> web", "prefix /a/ as /b/ -> web"][..]),
        ("/a", "/", &["exact /a as / -> web", "prefix /a/ as / -> web"]),
        ("/", "/b", &["prefix / as /b/ -> web"]),
    ] {
        let mut world = World::http();
        let rule = &mut world.route("edge/r", to_web())["spec"]["rules"][0];
        rule["matches"] = json!([{ "path": { "value": prefix } }]);
        let path = json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": replacement });
        rule["filters"] = json!([{ "type": "URLRewrite", "urlRewrite": { "path": path } }]);
        assert_eq!(world.rules(), expected);
    }
}

#[test]
fn weights_timeouts_and_retries_reach_the_entry() {
    let mut world = World::http();
    world.add(Kind::MeshService, "edge/vm", json!({ "name": "legacy" }));
    world.add(Kind::RouteRetryFilter, "edge/f", json!({ "numRetries": 2 }));
    world.add(Kind::RouteTimeoutFilter, "edge/f", json!({ "requestTimeout": "9s", "idleTimeout": "1m" }));
    let filter = |kind| json!({ "type": "ExtensionRef", "extensionRef": { "group": "consul.hashicorp.com", "kind": kind, "name": "f" } });
    let vm = json!({ "group": "consul.hashicorp.com", "kind": "MeshService", "name": "vm", "weight": 3 });
    let filters = [filter("RouteRetryFilter"), filter("RouteTimeoutFilter")];
    let backends = json!([{ "name": "web", "weight": 0 }, vm]);
    world.route(
        "edge/r",
        json!([{ "backendRefs": backends, "filters": filters, "timeouts": { "request": "0s" } }]),
    );
    assert_eq!(world.rules(), ["prefix / -> legacy"]);
    let rule = &world.entries("http-route")[0]["Rules"][0];
    assert_eq!(rule["Services"][0]["Weight"], 3);
    assert_eq!(rule["Filters"]["RetryFilter"], json!({ "NumRetries": 2, "RetryOnConnectFailure": false }));
    assert_eq!(
        rule["Filters"]["TimeoutFilter"],
        json!({ "RequestTimeout": -1, "IdleTimeout": 60_000_000_000_u64 })
    );
}

#[test]
fn requests_for_a_route_with_an_unusable_filter_fail_and_do_not_fall_through() {
    let auth = |name| json!({ "type": "ExtensionRef", "extensionRef": { "group": "consul.hashicorp.com", "kind": "RouteAuthFilter", "name": name } });
    let bad_header =
        json!({ "type": "RequestHeaderModifier", "requestHeaderModifier": { "remove": [":path"] } });
    for filter in [auth("empty"), auth("missing"), json!({ "type": "RequestMirror" }), bad_header] {
        let mut world = World::http();
        world.add(Kind::RouteAuthFilter, "edge/empty", json!({ "jwt": {} }));
        world.route("edge/public", to_web());
        let rule = &mut world.route("edge/admin", to_web())["spec"]["rules"][0];
        rule["matches"] = json!([{ "path": { "type": "Exact", "value": "/admin" } }]);
        rule["filters"] = json!([filter]);
        assert_eq!(world.rules(), ["prefix / -> web", "exact /admin -> 500"]);
        assert_eq!(world.of_route("edge/admin", "Accepted"), "False UnsupportedValue");
    }
}

#[test]
fn a_backend_in_another_namespace_needs_a_matching_grant() {
    let mut world = World::http();
    world.add(Kind::Service, "shop/cart", Value::Null);
    world.route("edge/r", json!([{ "backendRefs": [{ "name": "cart", "namespace": "shop" }] }]));
    for (from, to) in [
        ("TCPRoute", json!({ "group": "", "kind": "Service" })),
        ("HTTPRoute", json!({ "group": "", "kind": "Secret" })),
        ("HTTPRoute", json!({ "group": "", "kind": "Service", "name": "other" })),
    ] {
        world.grant("shop", from, to);
        assert_eq!(world.of_route("edge/r", "ResolvedRefs"), "False RefNotPermitted");
        assert_eq!(world.rules(), ["prefix / -> 500"]);
    }
    world.grant("shop", "HTTPRoute", json!({ "group": "", "kind": "Service" }));
    assert_eq!(world.entries("http-route")[0]["Rules"][0]["Services"][0]["Namespace"], "shop");
}

#[test]
fn a_certificate_of_another_namespace_is_copied_while_a_grant_exists_and_its_key_is_in_no_entry() {
    let mut world = https(json!({ "certificateRefs": [{ "name": "www", "namespace": "certs" }] }));
    world.secret("certs/www");
    assert_eq!(world.of_gateway("/listeners/0", "ResolvedRefs"), "False RefNotPermitted");
    world.grant("certs", "Gateway", json!({ "group": "", "kind": "Secret" }));
    assert_eq!(world.of_gateway("/listeners/0", "Programmed"), "True Programmed");
    let pod = world.object(Kind::Deployment, "edge/gw")["spec"]["template"]["spec"].clone();
    let copy = Key::new(Kind::Secret, "edge", pod["volumes"][1]["secret"]["secretName"].as_str().unwrap());
    assert_eq!(
        world.snapshot.objects[&copy]["data"],
        world.snapshot.objects[&key(Kind::Secret, "certs/www")]["data"]
    );
    let directory = pod["containers"][0]["volumeMounts"][1]["mountPath"].as_str().unwrap();
    assert_eq!(world.entries("file-system-certificate")[0]["PrivateKey"], format!("{directory}/tls.key"));
    assert!(!format!("{:?}", world.snapshot.entries).contains("BEGIN"));

    world.snapshot.objects.remove(&key(Kind::ReferenceGrant, "certs/grant"));
    world.settle();
    assert!(!world.snapshot.objects.contains_key(&copy));
    assert!(world.snapshot.entries.is_empty());
    assert!(world.snapshot.objects.contains_key(&key(Kind::Service, "edge/gw")));
}

#[test]
fn a_listener_whose_tls_cannot_be_honoured_is_not_served() {
    let option = |name: &str| json!({ format!("api-gateway.consul.hashicorp.com/{name}"): "TLSv1_3" });
    for (field, value, is_served) in [
        ("options", option("tls_min_version"), true),
        ("options", option("tls_cipher_suites"), false),
        ("options", option("tls_minimum"), false),
        ("mode", json!("Passthrough"), false),
        ("frontendValidation", json!({}), false),
        ("certificateRefs", json!([]), false),
        ("certificateRefs", json!([{ "name": "damaged" }]), false),
    ] {
        let mut tls = json!({ "certificateRefs": [{ "name": "www" }] });
        tls[field] = value;
        let mut world = https(tls.clone());
        world.secret("edge/www");
        world.secret("edge/damaged");
        world.object(Kind::Secret, "edge/damaged")["data"]["tls.key"] = "eA==".into();
        let versions: Vec<_> = world
            .entries("api-gateway")
            .iter()
            .map(|e| e["Listeners"][0]["TLS"]["MinVersion"].clone())
            .collect();
        assert_eq!(versions, Vec::from_iter(is_served.then_some("TLSv1_3")), "{tls}");
    }
}

#[test]
fn listeners_share_a_port_by_hostname_and_keep_their_hosts() {
    let listener =
        |name, hostname| json!({ "name": name, "port": 80, "protocol": "HTTP", "hostname": hostname });
    let mut world =
        World::new(json!([listener("any", "*.example.com"), listener("bank", "bank.example.com")]));
    let spec = &mut world.route("edge/r", to_web())["spec"];
    spec["parentRefs"][0]["sectionName"] = "any".into();
    spec["hostnames"] = json!(["a.example.com", "bank.example.com", "a.other.com", "*.com"]);
    let routes = world.entries("http-route");
    assert_eq!(routes[0]["Hostnames"], json!(["a.example.com"]));
    let conditions = &routes[1]["Rules"][0]["Matches"][0]["Headers"];
    assert_eq!(conditions[0]["Value"], r"(?i)[^:]+\.example\.com(?::[0-9]+)?");
    assert_eq!(conditions[1]["Value"], r"(?i)bank\.example\.com\.?(?::.*)?");
    let listeners = &world.object(Kind::Gateway, "edge/gw")["status"]["listeners"];
    assert_eq!([&listeners[0]["attachedRoutes"], &listeners[1]["attachedRoutes"]], [1, 0]);

    world.object(Kind::HTTPRoute, "edge/r")["spec"]["hostnames"] = json!(["example.com"]);
    assert_eq!(world.of_route("edge/r", "Accepted"), "False NoMatchingListenerHostname");
}

#[test]
fn conflicting_and_unsupported_listeners_are_reported() {
    let all = [(80, "HTTP"), (80, "TCP"), (81, "HTTP"), (81, "HTTP"), (82, "UDP"), (21000, "TCP")];
    let listeners = all
        .iter()
        .enumerate()
        .map(|(i, (port, protocol))| json!({ "name": i.to_string(), "port": port, "protocol": protocol }));
    let mut world = World::new(listeners.collect());
    assert_eq!(world.of_gateway("/listeners/0", "Conflicted"), "True ProtocolConflict");
    assert_eq!(world.of_gateway("/listeners/3", "Conflicted"), "True HostnameConflict");
    assert_eq!(world.of_gateway("/listeners/4", "Accepted"), "False UnsupportedProtocol");
    assert_eq!(world.of_gateway("/listeners/5", "Accepted"), "False PortUnavailable");
    assert_eq!(world.of_gateway("", "Accepted"), "False ListenersNotValid");
}

#[test]
fn allowed_routes_decide_which_namespaces_attach() {
    let selector =
        |expression| json!({ "from": "Selector", "selector": { "matchExpressions": [expression] } });
    for (namespaces, expected) in [
        (Value::Null, "False NotAllowedByListeners"),
        (json!({ "from": "All" }), "True Accepted"),
        (json!({ "from": "Selector" }), "False NotAllowedByListeners"),
        (selector(json!({ "key": "team", "operator": "In", "values": ["a"] })), "True Accepted"),
        (selector(json!({ "key": "team", "operator": "DoesNotExist" })), "False NotAllowedByListeners"),
    ] {
        let mut world = World::http();
        world.object(Kind::Gateway, "edge/gw")["spec"]["listeners"][0]["allowedRoutes"]["namespaces"] =
            namespaces;
        world.add(Kind::Namespace, "shop", Value::Null)["metadata"]["labels"] = json!({ "team": "a" });
        world.route("shop/r", to_web());
        assert_eq!(world.of_route("shop/r", "Accepted"), expected);
        assert_eq!(world.rules().is_empty(), expected != "True Accepted");
    }
}

#[test]
fn the_oldest_tcp_route_has_the_listener() {
    let mut world = World::new(json!([{ "name": "db", "port": 5432, "protocol": "TCP" }]));
    for path in ["edge/old", "edge/new"] {
        world.add(Kind::TCPRoute, path, json!({ "parentRefs": [{ "name": "gw" }], "rules": to_web() }));
    }
    assert_eq!(world.entries("tcp-route")[0]["Meta"]["k8s-name"], "old");
    assert_eq!(
        world.condition(Kind::TCPRoute, "edge/new", "/parents/0", "Accepted"),
        "False NotAllowedByListeners"
    );
}

#[test]
fn the_parents_of_other_controllers_are_kept() {
    let mut world = World::http();
    world.start_pod();
    let foreign = json!({ "parentRef": { "name": "other" }, "controllerName": "example.com/other" });
    let stale = json!({ "parentRef": { "name": "gone" }, "controllerName": CONTROLLER });
    world.route("edge/r", to_web())["status"] = json!({ "parents": [stale, foreign] });
    assert_eq!(world.condition(Kind::HTTPRoute, "edge/r", "/parents/1", "Programmed"), "True Programmed");
    world.snapshot.objects.remove(&key(Kind::Gateway, "edge/gw"));
    world.settle();
    assert_eq!(world.object(Kind::HTTPRoute, "edge/r")["status"]["parents"], json!([foreign]));
    assert!(world.snapshot.entries.is_empty());
}

#[test]
fn nothing_that_belongs_to_others_is_taken_over() {
    for kind in [Kind::ServiceAccount, Kind::Service, Kind::Deployment] {
        let mut world = World::http();
        let before = world.add(kind, "edge/gw", Value::Null).clone();
        assert_eq!(world.of_gateway("", "Accepted"), "False Invalid");
        assert_eq!(*world.object(kind, "edge/gw"), before);
        assert!(world.snapshot.entries.is_empty());
    }
    let mut world = World::http();
    let entry = json!({ "Kind": "api-gateway", "Namespace": "edge", "Name": "GW", "Meta": { OWNER_META: "another" } });
    world.snapshot.entries.insert(entry_key(&entry), entry.clone());
    assert_eq!(world.of_gateway("", "Accepted"), "False Invalid");
    assert_eq!(world.entries("api-gateway"), [entry]);
}

#[test]
fn the_oldest_gateway_has_its_name_in_a_shared_consul_namespace() {
    let mut world = World::http();
    world.release = release(NamespaceMapping::Off, Value::Null).unwrap();
    let spec = world.object(Kind::Gateway, "edge/gw")["spec"].clone();
    world.add(Kind::Gateway, "a/gw", spec);
    assert_eq!(world.condition(Kind::Gateway, "a/gw", "", "Accepted"), "False Invalid");
    assert_eq!(world.entries("api-gateway")[0]["Meta"]["k8s-namespace"], "edge");
}

#[test]
fn gateway_pods_read_the_ca_from_the_published_bundle() {
    let mut world = World::http();
    let servers = Servers { tls: true, ca_file: Some("/controller/ca.pem".into()), ..Servers::default() };
    let install = Install { full_name: "consul".into(), servers, ..Install::default() };
    world.release = Release::new(&install, "cluster", &|text| Err(text.to_owned())).unwrap();
    world.settle();
    let pod = &world.object(Kind::Deployment, "edge/gw")["spec"]["template"]["spec"];
    let (container, volume) = (&pod["containers"][0], &pod["volumes"][1]);
    let mount =
        items(&container["volumeMounts"]).iter().find(|mount| mount["name"] == volume["name"]).unwrap();
    let settings: Value =
        serde_json::from_str(items(&container["env"]).last().unwrap()["value"].as_str().unwrap()).unwrap();
    assert_eq!(
        (&volume["configMap"]["name"], &settings["caPem"]),
        (&json!("consul-ca-bundle"), &Value::Null)
    );
    assert_eq!(settings["servers"]["caFile"], format!("{}/ca.pem", mount["mountPath"].as_str().unwrap()));
}

#[test]
fn a_gateway_in_a_denied_namespace_gets_nothing() {
    let mut world = World::http();
    let values = json!({ "connectInject": { "k8sDenyNamespaces": ["edge"] } });
    let install = Install { values, ..Install::default() };
    world.release = Release::new(&install, "cluster", &|text| Err(text.to_owned())).unwrap();
    assert_eq!(world.of_gateway("", "Accepted"), "False Invalid");
    assert!(world.snapshot.entries.is_empty());
    assert!(!world.snapshot.objects.contains_key(&key(Kind::Deployment, "edge/gw")));
}

#[test]
fn a_gateway_that_leaves_our_class_loses_its_objects() {
    let mut world = World::http();
    world.settle();
    world.object(Kind::Gateway, "edge/gw")["spec"]["gatewayClassName"] = "other".into();
    assert!(world.entries("api-gateway").is_empty());
    assert!(!world.snapshot.objects.contains_key(&key(Kind::Deployment, "edge/gw")));
    assert!(world.snapshot.objects.contains_key(&key(Kind::Service, "edge/web")));
}

#[test]
fn chart_values_update_the_managed_config_and_bound_the_replicas() {
    let mut world = World::http();
    world.settle();
    world.object(Kind::Deployment, "edge/gw")["spec"]["replicas"] = 5.into();
    let values = json!({ "mapPrivilegedContainerPorts": 8000, "nodeSelector": r#"{"edge": "yes"}"#, "deployment": { "maxInstances": 3 } });
    world.release = release(NamespaceMapping::Off, values).unwrap();
    assert_eq!(world.entries("api-gateway")[0]["Listeners"][0]["Port"], 8080);
    assert_eq!(world.object(Kind::Service, "edge/gw")["spec"]["ports"][0]["targetPort"], 8080);
    let spec = &world.object(Kind::Deployment, "edge/gw")["spec"];
    assert_eq!(spec["replicas"], 3);
    assert_eq!(spec["template"]["spec"]["nodeSelector"], json!({ "edge": "yes" }));
    assert!(spec["template"]["spec"]["securityContext"]["sysctls"].is_null());
    assert!(
        release(NamespaceMapping::Off, json!({ "serviceType": "Headless" }))
            .unwrap_err()
            .contains("serviceType")
    );
}
