use super::*;

pub(super) fn extension(kind: &str) -> Value {
    json!({ "type": "ExtensionRef", "extensionRef": { "group": "consul.hashicorp.com", "kind": kind, "name": "f" } })
}

pub(super) fn jwt() -> Value {
    json!({ "jwt": { "providers": [{ "name": "okta" }] } })
}

/// Converts an entry to the form that the HTTP API returns.
fn shown(entry: &Value) -> Value {
    let mut bytes = Vec::new();
    api::entry::encode(&mut bytes, &entries::read(entry).unwrap());
    serde_json::from_slice(&bytes).unwrap()
}

impl World {
    /// Translates a route with a single rule, and returns the last rule of the resulting entry.
    fn translated(&mut self, rule: Value) -> Value {
        self.route("edge/r", json!([rule]));
        let entry = shown(&self.entries("http-route")[0]);
        items(&entry["Rules"]).last().unwrap().clone()
    }

    fn listeners(&mut self) -> Vec<Value> {
        self.entries("api-gateway")
            .iter()
            .flat_map(|entry| items(&shown(entry)["Listeners"]).to_vec())
            .collect()
    }

    /// Makes the servers refuse the pending changes to entries of a kind.
    pub(super) fn refuse(&mut self, kind: &str) {
        for change in plan(&self.release, &self.snapshot, "t").changes {
            if matches!(&change, Change::PutEntry(key, ..) if key.kind.as_str() == kind) {
                self.snapshot.failures.insert(change.target(), "refused".to_owned());
            }
        }
    }
}

#[test]
fn standard_filters_reach_the_entry() {
    let mirror = json!({ "backendRef": { "name": "web" }, "fraction": { "numerator": 1, "denominator": 3 } });
    let path = json!({ "type": "ReplaceFullPath", "replaceFullPath": "/new" });
    let rule = World::http().translated(json!({
        "backendRefs": [{ "name": "web" }],
        "retry": { "attempts": 2, "codes": [503], "backoff": "100ms" },
        "timeouts": { "request": "9s", "backendRequest": "2s" },
        "filters": [
            { "type": "RequestMirror", "requestMirror": mirror },
            { "type": "CORS", "cors": { "allowOrigins": ["https://a.test", "https://*.b.test"] } },
            { "type": "URLRewrite", "urlRewrite": { "path": path } },
        ],
    }));
    let filters = &rule["Filters"];
    assert_eq!(filters["Mirrors"], json!([{ "Service": "web", "Namespace": "edge", "Percent": 33.3333 }]));
    assert_eq!(
        filters["CORS"]["AllowOrigins"],
        json!([{ "Exact": "https://a.test" }, { "Regex": r"https://[^/:]+\.b\.test" }])
    );
    assert_eq!(filters["PathRegexRewrite"]["Substitution"], "/new");
    assert_eq!([&filters["PerTryTimeout"], &filters["RetryBackOff"]["BaseInterval"]], ["2s", "100ms"]);
    assert_eq!(filters["TimeoutFilter"]["RequestTimeout"], 9_000_000_000_u64);
}

#[test]
fn a_redirect_needs_no_backend_and_gets_the_port_of_its_scheme() {
    for (listener, port) in [(80, Value::Null), (8080, json!(443))] {
        let mut world = World::new(json!([{ "name": "http", "port": listener, "protocol": "HTTP" }]));
        let path = json!({ "type": "ReplacePrefixMatch", "replacePrefixMatch": "/new" });
        let rule = world.translated(json!({
            "matches": [{ "path": { "value": "/old" } }],
            "filters": [{ "type": "RequestRedirect", "requestRedirect": { "scheme": "https", "path": path } }],
        }));
        let expected = json!({ "Scheme": "https", "Port": port, "PrefixRewrite": "/new/", "Status": 302 });
        assert_eq!(rule["Filters"]["Redirect"], decode::without_nulls(expected));
        assert!(rule["Services"].is_null());
    }
}

#[test]
fn a_policy_filter_is_checked_and_its_mirrors_need_grants() {
    let mut world = World::http();
    let spec = json!({
        "fault": { "delay": { "fixed": "7s" } },
        "mirrors": [{ "service": "shadow", "namespace": "test" }],
        "withoutHeaders": [{ "name": "x-debug", "match": "present" }],
        "caseInsensitive": true,
    });
    world.add(Kind::RoutePolicyFilter, "edge/f", spec);
    let rule = json!({ "backendRefs": [{ "name": "web" }], "filters": [extension("RoutePolicyFilter")] });
    let found = world.translated(rule.clone());
    assert_eq!(found["Filters"]["Fault"]["Delay"]["Fixed"], "7s");
    assert_eq!(found["Matches"][0]["Headers"][0]["Invert"], true);
    assert!(found["Filters"]["Mirrors"].is_null());
    assert_eq!(world.of_route("edge/r", "ResolvedRefs"), "False RefNotPermitted");
    world.grant("test", "HTTPRoute", json!({ "group": "", "kind": "Service" }));
    assert_eq!(world.translated(rule.clone())["Filters"]["Mirrors"][0]["Namespace"], "test");

    world.object(Kind::RoutePolicyFilter, "edge/f")["spec"]["jwt"] = json!({});
    let failing = world.translated(rule);
    assert_eq!(failing["Filters"]["DirectResponse"]["Status"], 500);
    assert_eq!(failing["Matches"][0]["Path"]["CaseInsensitive"], true);
}

#[test]
fn a_route_whose_jwt_the_servers_refuse_is_closed() {
    let mut world = World::http();
    world.route("edge/r", to_web());
    world.settle();
    world.add(Kind::RouteAuthFilter, "edge/f", jwt());
    world.object(Kind::HTTPRoute, "edge/r")["spec"]["rules"][0]["filters"] =
        json!([extension("RouteAuthFilter")]);
    world.refuse("http-route");
    assert_eq!(world.rules(), ["prefix / -> gw_unavailable"]);
    world.snapshot.failures.clear();
    assert_eq!(world.rules(), ["prefix / -> web"]);
    assert_eq!(
        shown(&world.entries("http-route")[0])["Rules"][0]["Filters"]["JWT"]["Providers"][0]["Name"],
        "okta"
    );
}

#[test]
fn a_gateway_policy_guards_its_listener_or_closes_it() {
    let listener = |name, port| json!({ "name": name, "port": port, "protocol": "HTTP" });
    let mut world = World::new(json!([listener("open", 80), listener("guarded", 81)]));
    let target = json!({ "kind": "Gateway", "name": "gw", "namespace": "edge", "sectionName": "guarded" });
    let policy = json!({ "targetRef": target, "default": jwt() });
    let guarded =
        |world: &mut World| Vec::from_iter(world.listeners().iter().map(|l| l["Default"]["JWT"].is_object()));
    world.add(Kind::GatewayPolicy, "other/p", policy.clone());
    assert_eq!(guarded(&mut world), [false, false]);
    world.add(Kind::GatewayPolicy, "edge/p", policy.clone());
    world.refuse("api-gateway");
    assert_eq!(guarded(&mut world), [false]);
    world.snapshot.failures.clear();
    assert_eq!(guarded(&mut world), [false, true]);
    assert_eq!(world.condition(Kind::GatewayPolicy, "edge/p", "", "Accepted"), "True Accepted");

    world.add(Kind::GatewayPolicy, "edge/second", policy);
    assert_eq!(guarded(&mut world), [false]);
    assert_eq!(world.of_gateway("/listeners/1", "Accepted"), "False UnsupportedValue");
    assert_eq!(world.condition(Kind::GatewayPolicy, "edge/p", "", "Accepted"), "False Invalid");
}

#[test]
fn a_guarded_listener_does_not_share_the_port_of_an_open_one() {
    let listener =
        |name| json!({ "name": name, "port": 80, "protocol": "HTTP", "hostname": format!("{name}.test") });
    let mut world = World::new(json!([listener("open"), listener("guarded")]));
    let target = json!({ "kind": "Gateway", "name": "gw", "sectionName": "guarded" });
    world.add(Kind::GatewayPolicy, "edge/p", json!({ "targetRef": target, "override": jwt() }));
    world.route("edge/r", to_web());
    assert_eq!(world.entries("http-route")[0]["Hostnames"], json!(["open.test"]));
    assert_eq!(world.of_gateway("/listeners/1", "Conflicted"), "True ProtocolConflict");
}

#[test]
fn a_listener_is_served_only_with_its_client_ca() {
    let mut world = https(json!({ "certificateRefs": [{ "name": "www" }] }));
    world.secret("edge/www");
    let validation = json!({ "caCertificateRefs": [{ "group": "", "kind": "ConfigMap", "name": "ca" }] });
    world.object(Kind::Gateway, "edge/gw")["spec"]["tls"]["frontend"]["default"]["validation"] = validation;
    assert_eq!(world.of_gateway("/listeners/0", "ResolvedRefs"), "False InvalidCACertificateRef");
    assert!(world.listeners().is_empty());
    let encoded = text(&world.object(Kind::Secret, "edge/www")["data"]["tls.crt"]);
    let pem = String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap();
    world.add(Kind::ConfigMap, "edge/ca", Value::Null)["data"]["ca.crt"] = json!(pem);
    assert_eq!(world.listeners()[0]["TLS"]["ClientCA"], pem);
    world.object(Kind::Gateway, "edge/gw")["spec"]["tls"]["frontend"]["perPort"] =
        json!([{ "port": 443, "tls": {} }]);
    assert!(world.listeners()[0]["TLS"]["ClientCA"].is_null());
}

#[test]
fn the_oldest_tls_route_has_each_server_name() {
    let tls = json!({ "mode": "Passthrough" });
    let mut world = World::new(json!([{ "name": "tls", "port": 443, "protocol": "TLS", "tls": tls }]));
    for (name, hosts) in [("a", json!(["a.test"])), ("b", json!(["a.test", "*.test"])), ("c", Value::Null)] {
        let spec = json!({ "parentRefs": [{ "name": "gw" }], "hostnames": hosts, "rules": to_web() });
        world.add(Kind::TLSRoute, &format!("edge/{name}"), spec);
    }
    let names = Value::from_iter(world.entries("tcp-route").iter().map(|entry| entry["ServerNames"].clone()));
    assert_eq!(names, json!([null, ["a.test"], ["*.test"]]));
    assert_eq!(world.listeners()[0]["TLS"]["Passthrough"], true);
}

#[test]
fn a_gateway_with_external_entries_only_gets_pods() {
    let mut world = World::new(json!([{ "name": "http", "port": 8088, "protocol": "TCP" }]));
    world.object(Kind::Gateway, "edge/gw")["metadata"]["annotations"] =
        json!({ "api-gateway.consul.hashicorp.com/external-entries": "true" });
    let entry = json!({ "Kind": "api-gateway", "Namespace": "edge", "Name": "gw" });
    world.snapshot.entries.insert(entry_key(&entry), entry.clone());
    world.add(Kind::TCPRoute, "edge/r", json!({ "parentRefs": [{ "name": "gw" }], "rules": to_web() }));
    assert_eq!(world.of_gateway("", "Accepted"), "True Accepted");
    assert_eq!(Vec::from_iter(world.snapshot.entries.values()), [&entry]);
    assert_eq!(world.object(Kind::Service, "edge/gw")["spec"]["ports"][0]["port"], 8088);
}
