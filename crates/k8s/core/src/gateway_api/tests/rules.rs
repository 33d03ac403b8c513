//! Tests route rule precedence, gRPC matches and access rules.

use super::*;

fn rule(matched: Value) -> Value {
    json!({ "matches": [matched], "backendRefs": [{ "name": "web", "port": 80 }] })
}

fn path(how: &str, value: &str) -> Value {
    json!({ "path": { "type": how, "value": value } })
}

/// Returns two rules. Gateway API precedence favours the second, but the default order favours the first.
fn misordered() -> Value {
    json!([rule(path("PathPrefix", "/a")), rule(path("Exact", "/a"))])
}

impl World {
    fn priorities(&mut self) -> Vec<i64> {
        let entries = self.entries("http-route");
        entries.iter().flat_map(|e| items(&e["Rules"])).filter_map(|rule| rule["Priority"].as_i64()).collect()
    }

    fn orders_by_priority(&mut self) -> bool {
        self.entries("api-gateway")[0]["Listeners"][0]["RoutePriorities"] == true
    }

    fn access(&mut self, list: Value) {
        self.add(Kind::RoutePolicyFilter, "edge/f", json!({ "access": list }));
        let to = json!({ "group": "consul.hashicorp.com", "kind": "RoutePolicyFilter", "name": "f" });
        self.object(Kind::HTTPRoute, "edge/r")["spec"]["rules"][0]["filters"] =
            json!([{ "type": "ExtensionRef", "extensionRef": to }]);
    }
}

#[test]
fn a_port_gets_priorities_only_if_its_order_would_be_wrong() {
    let header = |value| json!({ "headers": [{ "name": "version", "value": value }] });
    let delete = json!({ "method": "DELETE" });
    for (first, second, is_needed) in [
        (path("PathPrefix", "/a"), path("Exact", "/a"), true),
        (header("1"), delete.clone(), true),
        (path("Exact", "/a"), path("PathPrefix", "/a"), false),
        (path("PathPrefix", "/abc"), path("Exact", "/a"), false),
        (path("PathPrefix", "/"), path("PathPrefix", "/a"), false),
        (delete, header("1"), false),
        (header("1"), json!({ "method": "GET", "headers": header("2")["headers"] }), false),
    ] {
        let mut world = World::http();
        world.route("edge/old", json!([rule(first.clone())]));
        world.route("edge/new", json!([rule(second.clone())]));
        let priorities = world.priorities();
        assert_eq!(world.orders_by_priority(), is_needed, "{first} {second}");
        assert_eq!(priorities.first() < priorities.last(), is_needed, "{first} {second}");
        assert_eq!(priorities.is_empty(), !is_needed);
    }
}

#[test]
fn the_more_specific_wildcard_wins_over_the_longer_path() {
    let mut world = World::http();
    world.route("edge/any", json!([rule(path("Exact", "/login"))]));
    world.route("edge/corp", to_web())["spec"]["hostnames"] = json!(["*.corp.test"]);
    assert!(matches!(world.priorities()[..], [any, corp] if any < corp));
}

#[test]
fn a_route_gets_no_request_for_a_more_specific_listener() {
    let mut world = World::new(json!([
        { "name": "other", "port": 80, "protocol": "HTTP" },
        { "name": "corp", "port": 80, "protocol": "HTTP", "hostname": "*.corp.test" },
    ]));
    world.route("edge/guest", json!([rule(path("Exact", "/login"))]))["spec"]["parentRefs"][0]["sectionName"] =
        "other".into();
    world.route("edge/corp", to_web())["spec"]["parentRefs"][0]["sectionName"] = "corp".into();
    let value = r"(?i)[^:]+\.corp\.test\.?(?::.*)?";
    assert_eq!(
        world.entries("http-route")[0]["Rules"][0]["Matches"][0]["Headers"],
        json!([{ "Match": "regex", "Name": ":authority", "Value": value, "Invert": true }])
    );
    assert!(world.priorities().is_empty());
}

#[test]
fn a_listener_switches_to_priorities_after_all_its_routes_and_keeps_them() {
    let mut world = World::http();
    world.route("edge/root", to_web());
    world.settle();
    let without = world.snapshot.entries.clone();
    world.route("edge/r", misordered());
    let switches = |world: &World| {
        let changes = plan(&world.release, &world.snapshot, "t").changes;
        changes
            .iter()
            .any(|change| matches!(change, Change::PutEntry(key, ..) if key.kind.as_str() == "api-gateway"))
    };
    assert!(!switches(&world));
    world.settle();
    world.snapshot.entries.extend(without);
    assert!(!switches(&world));
    assert!(world.orders_by_priority());

    world.snapshot.objects.remove(&key(Kind::HTTPRoute, "edge/r"));
    assert!(world.orders_by_priority());
    assert_eq!(world.priorities().len(), 1);
}

#[test]
fn a_guarded_route_stays_open_if_the_servers_refuse_only_its_priorities() {
    let mut world = World::http();
    world.route("edge/r", to_web());
    world.access(json!([{ "action": "allow", "ips": ["10.0.0.0/8"] }]));
    world.settle();
    world.route("edge/s", misordered());
    world.refuse("http-route");
    assert_eq!(world.rules()[..2], ["prefix / -> web", "exact /a -> web"]);
    assert!(world.priorities().is_empty() && !world.orders_by_priority());
}

#[test]
fn access_rules_reach_the_entry_or_close_the_route() {
    let allowed = json!([{ "action": "allow", "ips": ["10.0.0.0/8"] }]);
    let mut world = World::http();
    world.route("edge/r", to_web());
    world.settle();
    world.access(allowed);
    world.refuse("http-route");
    assert_eq!(world.rules(), ["prefix / -> gw_unavailable"]);
    world.snapshot.failures.clear();
    let mut shown = Vec::new();
    api::entry::encode(&mut shown, &entries::read(&world.entries("http-route")[0]).unwrap());
    let shown: Value = serde_json::from_slice(&shown).unwrap();
    assert_eq!(shown["Rules"][0]["Filters"]["Access"][0]["IPs"], json!(["10.0.0.0/8"]));
    for invalid in
        [json!([]), json!([{ "action": "allow", "ip": "10.0.0.1" }]), json!([{ "action": "alow" }])]
    {
        world.access(invalid);
        assert_eq!(world.rules(), ["prefix / -> 500"]);
    }
}

#[test]
fn grpc_methods_are_paths_without_a_timeout() {
    let mut world = World::outside();
    world.snapshot.objects.remove(&key(Kind::HTTPRoute, "edge/r"));
    let rules = [
        json!({ "method": "Get" }),
        json!({ "service": "a.B" }),
        json!({ "service": "a.B", "method": "Get" }),
        json!({ "type": "RegularExpression", "service": "^c|d$" }),
    ]
    .map(|method| rule(json!({ "method": method })));
    let spec = json!({ "parentRefs": [{ "name": "gw" }], "rules": rules });
    world.add(Kind::GRPCRoute, "edge/r", spec)["spec"]["rules"][3]["backendRefs"][0]["name"] = "gone".into();
    assert_eq!(
        world.rules(),
        [
            "regex /[^/]+/Get -> web.edge.80",
            "prefix /a.B/ -> web.edge.80",
            "exact /a.B/Get -> web.edge.80",
            "regex /(?:c|d)/[^/]+ -> 503",
        ]
    );
    assert!(world.priorities()[..3].is_sorted_by(|a, b| a < b));
    let entry = &world.entries("http-route")[0];
    assert_eq!(entry["Rules"][0]["Filters"]["TimeoutFilter"]["RequestTimeout"], -1);
    assert_eq!(entry["ExternalServices"][0]["HTTP2"], true);
}
