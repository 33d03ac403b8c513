//! Tests the Gateway API planner on malformed objects, corrupting one field at a time.

use super::{policies::extension, *};

/// Builds two Gateways: `edge/gw` uses every resource kind, and `other/gw` shares no object with `edge/gw`.
fn installation() -> World {
    let mut world = World::outside();
    world.ca();
    world.tls_policy("p", None);
    world.secret("certs/www");
    world.grant("certs", "Gateway", json!({ "group": "", "kind": "Secret", "name": "www" }));
    world.add(Kind::MeshService, "shop/db", json!({ "name": "db" }));
    world.grant(
        "shop",
        "TCPRoute",
        json!({ "group": "consul.hashicorp.com", "kind": "MeshService", "name": "db" }),
    );
    let plain = world.object(Kind::Gateway, "edge/gw")["spec"].clone();
    world.add(Kind::Gateway, "other/gw", plain);
    world.add(Kind::Service, "other/web", Value::Null);
    world.add(Kind::HTTPRoute, "other/r", json!({ "parentRefs": [{ "name": "gw" }], "rules": to_web() }));

    world.add(Kind::GatewayClassConfig, "own", json!({ "deployment": { "maxInstances": 2 } }));
    world.add(
        Kind::GatewayClass,
        "own",
        json!({ "controllerName": CONTROLLER, "parametersRef": { "name": "own" } }),
    );
    let tls = json!({ "certificateRefs": [{ "name": "www", "namespace": "certs" }] });
    world.object(Kind::Gateway, "edge/gw")["spec"] = json!({
        "gatewayClassName": "own",
        "listeners": [{ "name": "https", "port": 443, "protocol": "HTTPS", "tls": tls }],
        "allowedListeners": { "namespaces": { "from": "Same" } },
        "tls": { "frontend": { "default": { "validation": { "caCertificateRefs": [{ "name": "ca" }] } } } },
    });
    let listeners = json!([{ "name": "db", "port": 5432, "protocol": "TCP" }]);
    world.add(
        Kind::ListenerSet,
        "edge/set",
        json!({ "parentRef": { "name": "gw" }, "listeners": listeners }),
    );
    let db =
        json!({ "group": "consul.hashicorp.com", "kind": "MeshService", "name": "db", "namespace": "shop" });
    let parents = json!([{ "kind": "ListenerSet", "name": "set" }]);
    world.add(
        Kind::TCPRoute,
        "edge/db",
        json!({ "parentRefs": parents, "rules": [{ "backendRefs": [db] }] }),
    );

    let claims = json!([{ "path": ["role"], "value": "admin" }]);
    let jwt = json!({ "jwt": { "providers": [{ "name": "okta", "verifyClaims": claims }] } });
    let access = json!([{ "action": "allow", "ips": ["192.0.2.0/24"] }]);
    let mut target = json!({ "kind": "Gateway", "name": "gw" });
    world.add(Kind::GatewayPolicy, "edge/office", json!({ "targetRef": target, "access": access }));
    target["sectionName"] = "https".into();
    world.add(Kind::GatewayPolicy, "edge/tokens", json!({ "targetRef": target, "default": jwt }));
    let filters = [
        (Kind::RouteAuthFilter, jwt),
        (Kind::RoutePolicyFilter, json!({ "access": access, "caseInsensitive": true })),
        (Kind::RouteRetryFilter, json!({ "numRetries": 2 })),
        (Kind::RouteTimeoutFilter, json!({ "idleTimeout": "1m" })),
    ]
    .map(|(kind, spec)| {
        world.add(kind, "edge/f", spec);
        extension(&kind.to_string())
    });
    let rule = json!({
        "matches": [{ "path": { "type": "Exact", "value": "/admin" } }],
        "filters": filters,
        "backendRefs": [{ "name": "web", "port": 80 }],
    });
    world.route("edge/admin", json!([rule]));
    world.settle();
    world
}

/// Copies of `value` in which one part has the wrong type or, with `typos`, a misspelt key.
fn mutations(value: &Value, typos: bool) -> Vec<Value> {
    let mut all = vec![if value.is_array() { json!({ "a": 1 }) } else { json!([1, 2]) }];
    for (i, item) in items(value).iter().enumerate() {
        for mutated in mutations(item, typos) {
            let mut copy = value.clone();
            copy[i] = mutated;
            all.push(copy);
        }
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let mut edits = Vec::from_iter(mutations(field, typos).into_iter().map(|new| (name.clone(), new)));
        // These keys are optional, so misspelling them leaves a well-formed reference.
        if typos && !["group", "kind", "sectionName"].contains(&name.as_str()) {
            edits.push((format!("{name}x"), field.clone()));
        }
        for (new_name, new) in edits {
            let mut copy = value.clone();
            copy[name] = Value::Null;
            copy[new_name] = new;
            all.push(copy);
        }
    }
    all
}

/// Whether `after` allows no more than `before`: each listener, rule and backend is unchanged or denies everything that it matched.
fn is_no_wider(before: &Value, after: &Value) -> bool {
    let each = |list: &str, denies: fn(&Value) -> bool| {
        items(&after[list]).iter().all(|item| items(&before[list]).contains(item) || denies(item))
    };
    let matches =
        |entry: &Value| Vec::from_iter(items(&entry["Rules"]).iter().map(|rule| rule["Matches"].clone()));
    each("Listeners", |listener| listener["Access"] == json!([{ "Action": "deny" }]))
        && each("Rules", |rule| rule["Filters"]["DirectResponse"]["Status"] == 500)
        && each("Services", |service| service["Name"] == "invalid_backend")
        && each("ExternalServices", |service| service["Unresolved"] == true)
        && matches(before) == matches(after)
}

fn check(world: &mut World, intact: &Observed, damaged: &Key) {
    world.settle();
    let Observed { objects, entries, .. } = &world.snapshot;
    let case = format!("{damaged}: {}", objects[damaged]);
    assert!(objects.keys().eq(intact.objects.keys()), "an object was deleted for {case}");
    assert!(entries.keys().eq(intact.entries.keys()), "an entry was deleted for {case}");
    for (key, after) in entries {
        let before = &intact.entries[key];
        assert!(is_no_wider(before, after), "{after} admits more for {case}");
        assert!(key.namespace != "other" || before == after, "{key} has changed for {case}");
    }
    for (key, after) in objects.iter().filter(|(key, _)| key.namespace == "other") {
        assert_eq!(intact.objects[key], *after, "{case}");
    }
    let is_frozen = [Kind::Gateway, Kind::GatewayClass, Kind::GatewayClassConfig].contains(&damaged.kind);
    assert_eq!(*entries == intact.entries, is_frozen, "{case}");
    // A class with a malformed `controllerName` may belong to another controller.
    let object = &objects[damaged];
    let is_ours = damaged.kind != Kind::GatewayClass || object["spec"]["controllerName"] == CONTROLLER;
    if is_ours && object["status"].is_object() {
        assert!(object["status"].to_string().contains(r#""status":"False","type":"Accepted""#), "{case}");
    }
}

fn damage(objects: &[(Kind, &str)], part: &str, typos: bool) {
    let mut world = installation();
    let intact = world.snapshot.clone();
    for (kind, path) in objects {
        let damaged = key(*kind, path);
        for mutated in mutations(&intact.objects[&damaged][part], typos) {
            world.snapshot = intact.clone();
            world.object(*kind, path)[part] = mutated;
            check(&mut world, &intact, &damaged);
        }
        world.object(*kind, path)[part] = intact.objects[&damaged][part].clone();
        world.settle();
        assert_eq!(world.snapshot.entries, intact.entries, "after the repair of {damaged}");
    }
}

#[test]
fn a_malformed_policy_filter_or_grant_denies() {
    let guards = [
        (Kind::GatewayPolicy, "edge/office"),
        (Kind::GatewayPolicy, "edge/tokens"),
        (Kind::RouteAuthFilter, "edge/f"),
        (Kind::RoutePolicyFilter, "edge/f"),
        (Kind::BackendTLSPolicy, "edge/p"),
        (Kind::ReferenceGrant, "certs/grant"),
        (Kind::ReferenceGrant, "shop/grant"),
    ];
    damage(&guards, "spec", true);
}

#[test]
fn a_malformed_route_listener_or_backend_fails_its_requests() {
    let objects = [
        (Kind::HTTPRoute, "edge/admin"),
        (Kind::TCPRoute, "edge/db"),
        (Kind::ListenerSet, "edge/set"),
        (Kind::RouteRetryFilter, "edge/f"),
        (Kind::RouteTimeoutFilter, "edge/f"),
        (Kind::MeshService, "shop/db"),
        (Kind::Service, "edge/web"),
    ];
    damage(&objects, "spec", false);
    damage(&[(Kind::Secret, "certs/www"), (Kind::ConfigMap, "edge/ca")], "data", false);
}

#[test]
fn a_malformed_gateway_or_class_changes_nothing() {
    damage(
        &[(Kind::Gateway, "edge/gw"), (Kind::GatewayClass, "own"), (Kind::GatewayClassConfig, "own")],
        "spec",
        false,
    );
}

#[test]
fn an_error_names_the_field_but_not_its_value() {
    let gateway = json!({ "spec": { "listeners": [{ "port": "secret" }] } });
    let object = Object::decode(key(Kind::Gateway, "edge/gw"), gateway);
    assert_eq!(object.error(), Some("Gateway edge/gw: spec.listeners[0].port: expected u16"));
    let policy = json!({ "spec": { "access": [{ "ip": "secret" }] } });
    let object = Object::decode(key(Kind::GatewayPolicy, "edge/p"), policy);
    assert_eq!(object.error(), Some("GatewayPolicy edge/p: spec.access: unknown field [0].ip"));
}
