//! The status of classes, Gateways and listeners, and access restrictions on listeners.

use super::*;

fn gateway(world: &mut World) -> &mut Value {
    world.object(Kind::Gateway, "edge/gw")
}

fn status(world: &mut World) -> Value {
    world.settle();
    gateway(world)["status"].clone()
}

fn entry(world: &mut World) -> Value {
    world.entries("api-gateway").pop().unwrap_or_default()
}

/// Makes the servers refuse the pending change to the gateway's entry.
fn refuse(world: &mut World) {
    let key = entry_key(&json!({ "Kind": "api-gateway", "Namespace": "edge", "Name": "gw" }));
    world.snapshot.failures.insert(Target::Entry(key), "refused".to_owned());
}

fn with_client_ca(mode: &str) -> World {
    let mut world = https(json!({ "certificateRefs": [{ "name": "www" }] }));
    world.secret("edge/www");
    let encoded = text(&world.object(Kind::Secret, "edge/www")["data"]["tls.crt"]);
    let pem = String::from_utf8(STANDARD.decode(encoded).unwrap()).unwrap();
    world.add(Kind::ConfigMap, "edge/ca", Value::Null)["data"]["ca.crt"] = pem.into();
    gateway(&mut world)["spec"]["tls"]["frontend"]["default"]["validation"] =
        json!({ "mode": mode, "caCertificateRefs": [{ "group": "", "kind": "ConfigMap", "name": "ca" }] });
    world
}

fn add_access(world: &mut World, name: &str, access: Value) {
    let spec = json!({ "targetRef": { "kind": "Gateway", "name": "gw" }, "access": access });
    world.add(Kind::GatewayPolicy, name, spec);
}

/// Converts access rules to their config entry form.
fn stored(access: &Value) -> Value {
    let entry = json!({ "Kind": "api-gateway", "Listeners": [{ "Access": access }] });
    encode_entry(&decode_entry(&entry).unwrap())["Listeners"][0]["Access"].take()
}

fn office() -> Value {
    json!([{ "action": "allow", "ips": ["192.0.2.0/24"] }])
}

#[test]
fn a_class_lists_its_features_in_order_where_the_api_has_the_field() {
    for is_recent in [true, false] {
        let mut world = World::http();
        world.snapshot.served.retain(|kind| is_recent || *kind != Kind::ListenerSet);
        world.settle();
        let listed = items(&world.object(Kind::GatewayClass, "consul")["status"]["supportedFeatures"]);
        assert_eq!(listed.contains(&json!({ "name": "HTTPRoute" })), is_recent);
        assert!(listed.iter().map(|feature| text(&feature["name"])).is_sorted());
    }
}

#[test]
fn the_protocol_and_the_allowed_kinds_decide_the_supported_kinds() {
    for (protocol, mode, allowed, supported, accepted, resolved) in [
        ("HTTP", None, &[][..], &["HTTPRoute", "GRPCRoute"][..], "True Accepted", "True ResolvedRefs"),
        ("HTTP", None, &["GRPCRoute"], &["GRPCRoute"], "True Accepted", "True ResolvedRefs"),
        ("HTTP", None, &["Other", "HTTPRoute"], &["HTTPRoute"], "True Accepted", "False InvalidRouteKinds"),
        ("TLS", Some("Passthrough"), &["TCPRoute"], &[], "True Accepted", "False InvalidRouteKinds"),
        ("TLS", Some("Terminate"), &[], &["TLSRoute"], "True Accepted", "False InvalidCertificateRef"),
    ] {
        let mut world = World::new(json!([{
            "name": "l",
            "port": 80,
            "protocol": protocol,
            "tls": mode.map(|mode| json!({ "mode": mode })),
            "allowedRoutes": { "kinds": Value::from_iter(allowed.iter().map(|kind| json!({ "kind": kind }))) },
        }]));
        let status = status(&mut world);
        let kinds = items(&status["listeners"][0]["supportedKinds"]).iter();
        assert_eq!(Vec::from_iter(kinds.map(|kind| text(&kind["kind"]))), supported);
        assert_eq!(world.of_gateway("/listeners/0", "Accepted"), accepted);
        assert_eq!(world.of_gateway("/listeners/0", "ResolvedRefs"), resolved);
    }
}

#[test]
fn only_an_ip_address_can_be_requested() {
    for (address, expected) in [
        (json!({ "type": "IPAddress" }), "True Accepted"),
        (json!({ "type": "IPAddress", "value": "192.0.2.1" }), "True Accepted"),
        (json!({ "type": "Hostname" }), "False UnsupportedAddress"),
    ] {
        let mut world = World::http();
        gateway(&mut world)["spec"]["addresses"] = json!([address]);
        assert_eq!(world.of_gateway("", "Accepted"), expected);
    }
}

#[test]
fn a_listener_without_its_client_ca_is_not_accepted() {
    let mut world = with_client_ca("AllowValidOnly");
    assert_eq!(world.of_gateway("", "ResolvedRefs"), "True ResolvedRefs");
    world.snapshot.objects.remove(&key(Kind::ConfigMap, "edge/ca"));
    assert_eq!(world.of_gateway("/listeners/0", "Accepted"), "False NoValidCACertificate");
    assert_eq!(world.of_gateway("", "ResolvedRefs"), "False ListenersNotResolved");
}

#[test]
fn the_insecure_fallback_is_reported_while_it_is_set_and_survives_older_servers() {
    let mut world = with_client_ca("AllowInsecureFallback");
    assert_eq!(world.of_gateway("", "InsecureFrontendValidationMode"), "True ConfigurationChanged");
    assert_eq!(entry(&mut world)["Listeners"][0]["TLS"]["AcceptUntrusted"], true);
    refuse(&mut world);
    let tls = &entry(&mut world)["Listeners"][0]["TLS"];
    assert_eq!(json!([tls["ClientCertificateOptional"], tls["AcceptUntrusted"]]), json!([true, null]));

    world.snapshot.failures.clear();
    gateway(&mut world)["spec"]["tls"]["frontend"]["default"]["validation"]["mode"] = "AllowValidOnly".into();
    assert!(!status(&mut world).to_string().contains("Insecure"));
    let tls = &entry(&mut world)["Listeners"][0]["TLS"];
    assert_eq!(json!([tls["ClientCertificateOptional"], tls["AcceptUntrusted"]]), json!([null, null]));
    refuse(&mut world);
    assert!(entry(&mut world).is_null());
}

#[test]
fn the_backend_certificate_is_mounted_while_it_may_be_used() {
    let mut world = World::http();
    gateway(&mut world)["spec"]["tls"]["backend"]["clientCertificateRef"] =
        json!({ "name": "client", "namespace": "certs" });
    assert_eq!(world.of_gateway("", "ResolvedRefs"), "False RefNotPermitted");
    world.grant("certs", "Gateway", json!({ "group": "", "kind": "Secret" }));
    assert_eq!(world.of_gateway("", "ResolvedRefs"), "False InvalidClientCertificateRef");
    assert_eq!(world.of_gateway("", "Accepted"), "True Accepted");
    assert!(entry(&mut world)["BackendCertificate"].is_null());

    world.secret("certs/client");
    assert_eq!(world.of_gateway("", "ResolvedRefs"), "True ResolvedRefs");
    let files = world.entries("file-system-certificate").remove(0);
    assert_eq!(entry(&mut world)["BackendCertificate"]["Name"], files["Name"]);
    let pod = &world.object(Kind::Deployment, "edge/gw")["spec"]["template"]["spec"];
    let directory = text(&pod["containers"][0]["volumeMounts"][1]["mountPath"]);
    assert_eq!(files["PrivateKey"], format!("{directory}/tls.key"));
}

#[test]
fn access_rules_guard_a_listener_or_close_it() {
    let path = json!([{ "action": "allow", "http": { "pathPrefix": "/public" } }]);
    for (protocol, access, is_served) in [
        ("HTTP", office(), true),
        ("TCP", office(), true),
        ("HTTP", path.clone(), true),
        ("TCP", path, false),
        ("HTTP", json!([]), false),
        ("HTTP", json!([{ "action": "allow", "ip": ["192.0.2.0/24"] }]), false),
    ] {
        let mut world = World::new(json!([{ "name": "l", "port": 80, "protocol": protocol }]));
        add_access(&mut world, "edge/p", access.clone());
        let entry = entry(&mut world);
        assert_eq!(entry.pointer("/Listeners/0/Access"), is_served.then_some(&stored(&access)));
        assert_eq!(entry.is_object(), is_served, "{access}");
    }
    let closers: [fn(&mut World); 2] = [refuse, |world| add_access(world, "edge/second", office())];
    for close in closers {
        let mut world = World::http();
        world.settle();
        add_access(&mut world, "edge/p", office());
        close(&mut world);
        assert!(entry(&mut world).is_null());
    }
}

#[test]
fn access_rules_outlive_their_crd_but_not_their_policy() {
    for (crd, expected) in
        [(Crd::Removed, stored(&office())), (Crd::Installed { created: "0000".into() }, Value::Null)]
    {
        let mut world = World::http();
        add_access(&mut world, "edge/p", office());
        world.settle();
        world.snapshot.objects.remove(&key(Kind::GatewayPolicy, "edge/p"));
        world.snapshot.crds.insert(Kind::GatewayPolicy, crd);
        assert_eq!(entry(&mut world)["Listeners"][0]["Access"], expected);
    }
}

/// A Gateway on port 443 with a listener for each hostname and TLS mode.
fn sharing_a_port(protocol: &str, listeners: [(&str, &str); 2]) -> World {
    let listeners = listeners.map(|(hostname, mode)| {
        let tls = json!({ "mode": mode, "certificateRefs": [{ "name": "www" }] });
        json!({ "name": hostname, "hostname": hostname, "port": 443, "protocol": protocol, "tls": tls })
    });
    let mut world = World::new(json!(listeners));
    world.secret("edge/www");
    world
}

fn listed(world: &mut World, field: &str) -> Value {
    items(&entry(world)["Listeners"]).iter().map(|listener| listener[field].clone()).collect()
}

#[test]
fn a_port_terminates_tls_for_some_hostnames_and_passes_it_through_for_others() {
    let mut world = sharing_a_port("TLS", [("a.test", "Terminate"), ("b.test", "Passthrough")]);
    world.add(Kind::TLSRoute, "edge/r", json!({ "parentRefs": [{ "name": "gw" }], "rules": to_web() }));
    assert_eq!(listed(&mut world, "Name"), json!(["port-443", "port-443-terminate"]));
    let routes = world.entries("tcp-route");
    let bound = routes.iter().map(|route| json!([route["Parents"][0]["SectionName"], route["ServerNames"]]));
    assert_eq!(
        Value::from_iter(bound),
        json!([["port-443-terminate", ["a.test"]], ["port-443", ["b.test"]]])
    );
    refuse(&mut world);
    assert_eq!(listed(&mut world, "Name"), json!(["port-443"]));
}

#[test]
fn the_entry_has_the_hostnames_only_if_the_class_detects_misdirected_requests() {
    let mut world = sharing_a_port("HTTPS", [("", "Terminate"), ("a.test", "Terminate")]);
    assert_eq!(listed(&mut world, "Hostname"), json!([""]));
    world.object(Kind::GatewayClass, "consul")["metadata"]["annotations"] =
        json!({ "api-gateway.consul.hashicorp.com/detect-misdirected-requests": "true" });
    assert_eq!(listed(&mut world, "Hostname"), json!(["", "*", "a.test"]));
    assert!(world.object(Kind::GatewayClass, "consul")["status"].to_string().contains("Misdirected"));
    refuse(&mut world);
    assert_eq!(listed(&mut world, "Hostname"), json!([""]));
}

#[test]
fn the_class_reports_an_invalid_value_for_misdirected_requests() {
    let mut world = sharing_a_port("HTTPS", [("", "Terminate"), ("a.test", "Terminate")]);
    world.settle();
    world.object(Kind::GatewayClass, "consul")["metadata"]["annotations"] =
        json!({ "api-gateway.consul.hashicorp.com/detect-misdirected-requests": "yes" });
    assert_eq!(listed(&mut world, "Hostname"), json!([""]));
    let accepted = &world.object(Kind::GatewayClass, "consul")["status"]["conditions"][0];
    assert_eq!(accepted["status"], "True");
    assert!(accepted["message"].to_string().contains("is ignored: use true or false"), "{accepted}");
}
