//! Routes whose parent is a Service.

use super::{
    backends::{INJECTED, of_pod},
    policies::{extension, jwt},
    *,
};

const ROUTER: &str = "service-router";

impl World {
    /// Builds a world with the mesh services `web`, `v1` and `v2` in `edge`. Only `web` has a pod.
    fn mesh() -> Self {
        let mut world = Self::http();
        world.release.mesh_routes = MeshRoutes { enabled: true, consumer_routes: true };
        world.snapshot.endpoints = Some(Endpoints::default());
        ["edge/web", "edge/v1", "edge/v2"].into_iter().for_each(|path| world.mesh_service(path));
        world.slice(json!([of_pod("10.1.0.1")]));
        world.pod("10.1.0.1", &[INJECTED, ("connect-service-port", "8080,8081")]);
        world
    }

    fn mesh_service(&mut self, path: &str) {
        let ports = json!([{ "name": "http", "port": 80 }, { "name": "h2", "port": 81 }]);
        self.add(
            Kind::Service,
            path,
            json!({ "selector": { "app": "web" }, "clusterIPs": ["10.96.0.1"], "ports": ports }),
        );
        self.name_in_mesh(path, true);
    }

    fn name_in_mesh(&mut self, path: &str, is_known: bool) {
        let Key { namespace, name, .. } = key(Kind::Service, path);
        self.snapshot
            .mesh_names
            .insert(MeshName::new(&self.release.namespaces.of(&namespace), &name), is_known);
    }

    /// Adds a route for `edge/web`, and returns its parent reference.
    fn service_route(&mut self, kind: Kind, path: &str, rules: Value) -> &mut Value {
        let parents = json!([{ "group": "", "kind": "Service", "name": "web", "namespace": "edge" }]);
        &mut self.add(kind, path, json!({ "parentRefs": parents, "rules": rules }))["spec"]["parentRefs"][0]
    }

    fn web_route(&mut self, path: &str, rules: Value) -> &mut Value {
        self.service_route(Kind::HTTPRoute, path, rules)
    }

    fn router(&mut self) -> Value {
        self.entries(ROUTER).pop().unwrap_or_default()
    }

    /// Formats each `service-router` route as `[caller: ]path -> service or status`, then the status for unmatched requests.
    fn routes(&mut self) -> Vec<String> {
        let show = |route: &Value| {
            let (http, to) = (&route["Match"]["HTTP"], &route["Destination"]);
            let caller = route["Match"]["Callers"][0]["Namespace"].as_str().map(|name| format!("{name}: "));
            let path = http["PathPrefix"]
                .as_str()
                .map_or(text(&http["PathExact"]).to_owned(), |path| format!("{path}*"));
            let target = to.get("Service").unwrap_or(&to["DirectResponse"]["Status"]);
            format!("{}{path} -> {target}", caller.unwrap_or_default()).replace('"', "")
        };
        let router = self.router();
        items(&router["Routes"])
            .iter()
            .map(show)
            .chain(router.get("Unmatched").map(Value::to_string))
            .collect()
    }
}

fn rule(path: &str, service: &str) -> Value {
    let kind = if path == "/" { "PathPrefix" } else { "Exact" };
    json!({
        "matches": [{ "path": { "type": kind, "value": path } }],
        "backendRefs": [{ "name": service, "namespace": "edge", "port": 80 }],
    })
}

#[test]
fn the_routes_of_a_service_become_its_router_in_the_order_of_the_gateway_api() {
    let mut world = World::mesh();
    world.web_route("edge/old", json!([rule("/", "web"), rule("/a", "v1")]));
    let mut posts = rule("/a", "web");
    posts["matches"][0]["method"] = "POST".into();
    world.web_route("edge/new", json!([rule("/a", "v2"), posts]));
    let call = json!({ "matches": [{ "method": { "service": "s" } }], "backendRefs": [{ "name": "v2", "port": 80 }] });
    world.service_route(Kind::GRPCRoute, "edge/calls", json!([call]));
    assert_eq!(world.routes(), ["/a -> web", "/a -> v1", "/a -> v2", "/s/* -> v2", "/* -> web", "404"]);
    assert_eq!(world.router()["Meta"][CLUSTER_IP_META], "10.96.0.1");
    assert_eq!(world.of_route("edge/new", "Programmed"), "True Programmed");
    assert_eq!(world.condition(Kind::GRPCRoute, "edge/calls", "/parents/0", "Accepted"), "True Accepted");
    world.snapshot.objects.retain(|key, _| ![Kind::HTTPRoute, Kind::GRPCRoute].contains(&key.kind));
    assert_eq!(world.router(), Value::Null);
}

#[test]
fn a_release_that_does_not_serve_them_writes_neither_routers_nor_statuses() {
    let mut world = World::mesh();
    world.web_route("edge/r", json!([rule("/", "v1")]));
    assert_eq!(world.of_route("edge/r", "Accepted"), "True Accepted");
    world.release = release(NamespaceMapping::Mirror { prefix: String::new() }, Value::Null).unwrap();
    world.web_route("edge/later", json!([rule("/", "v1")]));
    assert_eq!(world.router(), Value::Null);
    assert_eq!(world.object(Kind::HTTPRoute, "edge/later")["status"], Value::Null);
    // The first route keeps its old status, because another Helm release may have written it.
    assert_eq!(world.of_route("edge/r", "Accepted"), "True Accepted");
}

#[test]
fn a_parent_whose_calls_pass_no_router_is_refused() {
    type Edit = fn(&mut World);
    fn parent(world: &mut World) -> &mut Value {
        &mut world.object(Kind::HTTPRoute, "edge/r")["spec"]["parentRefs"][0]
    }
    let cases: [(Edit, &str); 9] = [
        (|world| parent(world)["port"] = 80.into(), "True Accepted"),
        (|world| parent(world)["port"] = 81.into(), "False UnsupportedValue"),
        (|world| parent(world)["sectionName"] = "h2".into(), "False UnsupportedValue"),
        (|world| parent(world)["port"] = 82.into(), "False NoMatchingParent"),
        (|world| parent(world)["name"] = "missing".into(), "False NoMatchingParent"),
        (
            |world| world.object(Kind::Service, "edge/web")["spec"]["clusterIPs"] = json!(["None"]),
            "False NoMatchingParent",
        ),
        (
            |world| world.object(Kind::Service, "edge/web")["spec"]["selector"] = Value::Null,
            "False NoMatchingParent",
        ),
        // The Service's pods are registered under another name.
        (|world| world.name_in_mesh("edge/web", false), "False NoMatchingParent"),
        // The Service shares its name with a mesh service, but its pods are outside the mesh.
        (
            |world| {
                world.slice(json!([of_pod("10.1.0.2")]));
                world.pod("10.1.0.2", &[]);
            },
            "False NoMatchingParent",
        ),
    ];
    for (i, (edit, expected)) in cases.into_iter().enumerate() {
        let mut world = World::mesh();
        world.web_route("edge/r", json!([rule("/", "web")]));
        edit(&mut world);
        assert_eq!(world.of_route("edge/r", "Accepted"), expected, "{i}");
        assert_eq!(world.router().is_object(), i == 0, "{i}");
    }
}

#[test]
fn a_service_that_stands_for_others_gets_a_router_only_from_its_own_namespace() {
    let mut world = World::mesh();
    world.name_in_mesh("edge/web", false);
    world.web_route("shop/r", json!([rule("/", "v2")]));
    assert_eq!(world.of_route("shop/r", "Accepted"), "False NoMatchingParent");
    assert_eq!(world.router(), Value::Null);
    world.web_route("edge/r", json!([rule("/", "v1")]));
    assert_eq!(world.routes(), ["shop: /* -> v2", "shop: /* -> 404", "/* -> v1", "404"]);
}

#[test]
fn a_service_without_pods_keeps_its_router() {
    let mut world = World::mesh();
    world.web_route("edge/r", json!([rule("/", "web"), rule("/a", "v1")]));
    let before = world.router();
    world.slice(json!([]));
    ["edge/web", "edge/v1"].into_iter().for_each(|path| world.name_in_mesh(path, false));
    assert_eq!(world.router(), before);
    assert_eq!(world.of_route("edge/r", "ResolvedRefs"), "False BackendNotFound");
}

#[test]
fn somebody_elses_router_is_neither_written_nor_deleted() {
    let mut world = World::mesh();
    let theirs = json!({ "Kind": ROUTER, "Name": "web", "Namespace": "edge", "Routes": [] });
    world.snapshot.entries.insert(entry_key(&theirs), theirs.clone());
    world.web_route("edge/r", json!([rule("/", "v1")]));
    assert_eq!(world.of_route("edge/r", "Accepted"), "False Conflicted");
    assert_eq!(world.router(), theirs);
    world.snapshot.objects.remove(&key(Kind::HTTPRoute, "edge/r"));
    assert_eq!(world.router(), theirs);
}

#[test]
fn a_consumer_route_applies_only_to_its_namespace_or_is_refused() {
    let with_consumer = |prepare: fn(&mut Release)| {
        let mut world = World::mesh();
        prepare(&mut world.release);
        ["edge/web", "edge/v1"].into_iter().for_each(|path| world.name_in_mesh(path, true));
        world.web_route("shop/r", json!([rule("/a", "v1")]));
        world
    };
    let mut world =
        with_consumer(|release| release.namespaces = NamespaceMapping::Mirror { prefix: "k-".into() });
    assert_eq!(world.routes(), ["k-shop: /a -> v1", "k-shop: /* -> 404"]);
    assert_eq!(world.router()["Meta"][CLUSTER_IP_META], Value::Null);
    let refusing: [fn(&mut Release); 2] = [
        |release| release.namespaces = NamespaceMapping::Off,
        |release| release.mesh_routes.consumer_routes = false,
    ];
    for prepare in refusing {
        let mut world = with_consumer(prepare);
        assert_eq!(world.of_route("shop/r", "Accepted"), "False UnsupportedValue");
        assert_eq!(world.router(), Value::Null);
    }
}

#[test]
fn without_mirroring_the_oldest_route_decides_which_service_has_a_name() {
    let mut world = World::mesh();
    world.release.namespaces = NamespaceMapping::Off;
    ["edge/v1", "shop/web"].into_iter().for_each(|path| world.mesh_service(path));
    world.web_route("edge/r", json!([rule("/", "v1")]));
    world.web_route("shop/r", json!([rule("/a", "v1")]))["namespace"] = "shop".into();
    assert_eq!(world.routes(), ["/* -> v1", "404"]);
    assert_eq!(world.of_route("shop/r", "Accepted"), "False Conflicted");
}

#[test]
fn a_backend_that_a_router_cannot_reach_fails_with_its_share() {
    for (backend, reason) in [
        (json!({ "name": "web", "port": 81 }), "BackendNotFound"),
        (json!({ "name": "plain", "port": 80 }), "BackendNotFound"),
        (json!({ "name": "cart", "namespace": "shop", "port": 80 }), "RefNotPermitted"),
    ] {
        let mut world = World::mesh();
        ["edge/plain", "shop/cart"].into_iter().for_each(|path| world.mesh_service(path));
        world.name_in_mesh("edge/plain", false);
        let to = |name: &str, port: u16| json!({ "name": name, "port": port });
        world.web_route(
            "edge/r",
            json!([{ "backendRefs": [to("v1", 80), to("v2", 80), to("v1", 81), backend] }]),
        );
        assert_eq!(world.of_route("edge/r", "ResolvedRefs"), format!("False {reason}"));
        let to = world.router()["Routes"][0]["Destination"].clone();
        let splits: Vec<_> =
            items(&to["Splits"]).iter().map(|s| format!("{} {}", text(&s["Service"]), s["Weight"])).collect();
        assert_eq!(splits, ["v1 66.66", "v2 33.34"]);
        assert_eq!(to["Fault"]["Abort"], json!({ "Status": 500, "Percent": 25 }));
    }
}

#[test]
fn a_guard_fails_its_requests_even_if_the_servers_refuse_the_new_router() {
    let access = json!({ "access": [{ "action": "allow", "ips": ["10.0.0.0/8"] }] });
    for (kind, spec) in [(Kind::RouteAuthFilter, jwt()), (Kind::RoutePolicyFilter, access)] {
        for is_refused in [false, true] {
            let mut world = World::mesh();
            world.web_route("edge/all", json!([rule("/", "v1")]));
            world.settle();
            world.add(kind, "edge/f", spec.clone());
            let mut guarded = rule("/admin", "v1");
            guarded["filters"] = json!([extension(&kind.to_string())]);
            world.web_route("edge/admin", json!([guarded]));
            world.web_route("edge/all", json!([rule("/", "v2")]));
            if is_refused {
                world.refuse(ROUTER);
            }
            let rest = if is_refused { "/* -> v1" } else { "/* -> v2" };
            assert_eq!(world.routes(), ["/admin -> 500", rest, "404"]);
            assert_eq!(world.router()["Meta"][CLUSTER_IP_META], "10.96.0.1");
            assert_eq!(world.of_route("edge/admin", "Accepted"), "False UnsupportedValue");
            assert_eq!(world.of_route("edge/all", "Programmed") == "False Pending", is_refused);
        }
    }
}

#[test]
fn a_router_outlives_the_crd_of_its_routes_but_not_its_service() {
    for has_calls in [false, true] {
        let mut world = World::mesh();
        world.web_route("edge/r", json!([rule("/a", "v1")]));
        if has_calls {
            world.service_route(Kind::GRPCRoute, "edge/calls", to_web());
        }
        let before = world.router();
        world.recreate_crd(Kind::HTTPRoute);
        assert_eq!(world.router(), before);
        world.web_route("edge/again", json!([rule("/b", "v1")]));
        assert_eq!(world.routes()[0], "/b -> v1");
        world.recreate_crd(Kind::HTTPRoute);
        world.snapshot.objects.remove(&key(Kind::Service, "edge/web"));
        assert_eq!(world.router(), Value::Null);
    }
}

#[test]
fn a_malformed_route_leaves_its_router_as_it_is() {
    let mut world = World::mesh();
    world.service_route(Kind::HTTPRoute, "edge/r", to_web());
    let before = world.entries(ROUTER);
    world.object(Kind::HTTPRoute, "edge/r")["spec"]["parentRefs"] = 1.into();
    assert_eq!(world.of_route("edge/r", "Accepted"), "False UnsupportedValue");
    assert_eq!(world.entries(ROUTER), before);
    world.snapshot.objects.remove(&key(Kind::HTTPRoute, "edge/r"));
    assert_eq!((before.len(), world.entries(ROUTER).len()), (1, 0));
}
