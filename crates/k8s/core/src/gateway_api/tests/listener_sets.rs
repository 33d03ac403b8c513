use super::*;

fn http(name: &str, port: u16, hostname: &str) -> Value {
    json!({ "name": name, "port": port, "protocol": "HTTP", "hostname": hostname })
}

fn with_secret(name: &str, hostname: &str, secret: Value) -> Value {
    let tls = json!({ "certificateRefs": [secret] });
    json!({ "name": name, "port": 443, "protocol": "HTTPS", "hostname": hostname, "tls": tls })
}

/// A Gateway with this listener, which allows the ListenerSets of all namespaces.
fn shared(listener: Value) -> World {
    let mut world = World::new(json!([listener]));
    world.object(Kind::Gateway, "edge/gw")["spec"]["allowedListeners"]["namespaces"]["from"] = "All".into();
    world
}

impl World {
    fn listener_set(&mut self, path: &str, listeners: Value) {
        let parent = json!({ "name": "gw", "namespace": "edge" });
        self.add(Kind::ListenerSet, path, json!({ "parentRef": parent, "listeners": listeners }));
    }

    fn of_set(&mut self, path: &str, place: &str, condition: &str) -> String {
        self.condition(Kind::ListenerSet, path, place, condition)
    }

    fn service_ports(&mut self) -> Value {
        self.settle();
        items(&self.object(Kind::Service, "edge/gw")["spec"]["ports"])
            .iter()
            .map(|p| p["port"].clone())
            .collect()
    }
}

#[test]
fn the_gateway_decides_which_sets_attach() {
    let selector = |team| json!({ "from": "Selector", "selector": { "matchLabels": { "team": team } } });
    for (namespaces, path, is_allowed) in [
        (Value::Null, "edge/s", false),
        (json!({ "from": "Same" }), "edge/s", true),
        (json!({ "from": "Same" }), "shop/s", false),
        (selector("a"), "shop/s", true),
        (selector("b"), "shop/s", false),
    ] {
        let mut world = World::http();
        world.add(Kind::Namespace, "shop", Value::Null)["metadata"]["labels"] = json!({ "team": "a" });
        world.listener_set(path, json!([http("l", 81, "shop.test")]));
        world.settle();
        world.object(Kind::Gateway, "edge/gw")["spec"]["allowedListeners"]["namespaces"] = namespaces;
        assert_eq!(
            world.of_set(path, "", "Accepted"),
            if is_allowed { "True Accepted" } else { "False NotAllowed" }
        );
        assert_eq!(world.service_ports(), if is_allowed { json!([80, 81]) } else { json!([80]) });
        let status = &world.object(Kind::Gateway, "edge/gw")["status"];
        assert_eq!(status["attachedListenerSets"], u8::from(is_allowed));
        assert_eq!(items(&status["listeners"]).len(), 1);
    }
}

#[test]
fn a_set_follows_the_state_of_its_gateway() {
    let mut world = shared(http("own", 80, "own.test"));
    world.listener_set("shop/s", json!([http("l", 80, "shop.test")]));
    assert_eq!(world.of_set("shop/s", "", "Programmed"), "False Pending");
    world.object(Kind::Deployment, "edge/gw")["status"] = json!({ "availableReplicas": 1 });
    world.object(Kind::Service, "edge/gw")["status"]["loadBalancer"]["ingress"] =
        json!([{ "hostname": "lb" }]);
    assert_eq!(world.of_set("shop/s", "", "Programmed"), "True Programmed");
    world.object(Kind::Gateway, "edge/gw")["spec"]["addresses"] = json!([{ "type": "Hostname" }]);
    assert_eq!(world.of_set("shop/s", "", "Accepted"), "False ParentNotAccepted");
}

#[test]
fn the_gateway_and_then_the_oldest_set_win_a_conflict() {
    let mut world = shared(http("own", 80, "own.test"));
    let tcp = json!({ "name": "tcp", "port": 80, "protocol": "TCP" });
    world.listener_set("shop/old", json!([http("own", 80, "own.test"), tcp, http("shop", 80, "shop.test")]));
    world.listener_set("shop/new", json!([http("shop", 80, "shop.test")]));
    assert_eq!(world.of_gateway("", "Accepted"), "True Accepted");
    assert_eq!(world.of_set("shop/old", "", "Accepted"), "True ListenersNotValid");
    assert_eq!(world.of_set("shop/old", "/listeners/0", "Programmed"), "False HostnameConflict");
    assert_eq!(world.of_set("shop/old", "/listeners/1", "Conflicted"), "True ProtocolConflict");
    assert_eq!(world.of_set("shop/old", "/listeners/2", "Accepted"), "True Accepted");
    assert_eq!(world.of_set("shop/new", "", "Programmed"), "False ListenersNotValid");
    assert_eq!(world.object(Kind::Gateway, "edge/gw")["status"]["attachedListenerSets"], 1);
}

#[test]
fn a_route_attaches_only_to_the_listeners_of_the_parent_that_it_names() {
    let mut world = shared(http("own", 80, "own.test"));
    world.listener_set("shop/s", json!([http("l", 80, "shop.test")]));
    let set = json!({ "kind": "ListenerSet", "name": "s", "namespace": "shop" });
    world.route("edge/r", to_web())["spec"]["parentRefs"] =
        json!([{ "name": "gw", "sectionName": "l" }, set]);
    world.route("shop/r", to_web())["spec"]["parentRefs"] = json!([set]);
    assert_eq!(world.of_route("edge/r", "Accepted"), "False NoMatchingParent");
    assert_eq!(
        world.condition(Kind::HTTPRoute, "edge/r", "/parents/1", "Accepted"),
        "False NotAllowedByListeners"
    );
    assert_eq!(world.of_route("shop/r", "Accepted"), "True Accepted");
    assert_eq!(world.object(Kind::ListenerSet, "shop/s")["status"]["listeners"][0]["attachedRoutes"], 1);
    assert_eq!(world.object(Kind::Gateway, "edge/gw")["status"]["listeners"][0]["attachedRoutes"], 0);

    world.object(Kind::Gateway, "edge/gw")["spec"]["allowedListeners"] = Value::Null;
    assert_eq!(world.of_route("shop/r", "Accepted"), "False NoMatchingParent");
    assert!(world.entries("http-route").iter().all(|entry| entry["Meta"]["k8s-namespace"] != "shop"));
}

#[test]
fn a_set_takes_no_hostname_from_a_listener_that_excludes_its_namespace() {
    let mut world = shared(http("own", 80, "*.example.com"));
    world.route("edge/r", to_web())["spec"]["hostnames"] = json!(["bank.example.com", "*.example.com"]);
    let before = world.entries("http-route");
    world.listener_set("shop/s", json!([http("l", 80, "bank.example.com")]));
    assert_eq!(world.of_set("shop/s", "/listeners/0", "Accepted"), "False HostnameConflict");
    assert_eq!(world.entries("http-route"), before);
    world.object(Kind::Gateway, "edge/gw")["spec"]["listeners"][0]["allowedRoutes"]["namespaces"]["from"] =
        "All".into();
    assert_eq!(world.of_set("shop/s", "/listeners/0", "Accepted"), "True Accepted");
}

#[test]
fn a_set_presents_no_certificate_for_a_hostname_of_the_gateway() {
    // The test certificate is for www.example.com, so it conflicts only if the Gateway's own listener has that hostname.
    for (hostname, expected) in [("www.example.com", "False HostnameConflict"), ("own.test", "True Accepted")]
    {
        let mut world = shared(with_secret("l", hostname, json!({ "name": "www" })));
        world.listener_set("shop/s", json!([with_secret("l", "shop.test", json!({ "name": "www" }))]));
        world.secret("edge/www");
        world.secret("shop/www");
        assert_eq!(world.of_set("shop/s", "/listeners/0", "Accepted"), expected);
        assert_eq!(world.entries("file-system-certificate").len(), 1 + usize::from(hostname == "own.test"));
    }
}

#[test]
fn a_set_needs_a_grant_of_its_own() {
    let mut world = shared(http("own", 80, "own.test"));
    let secret = json!({ "name": "www", "namespace": "certs" });
    world.listener_set("edge/s", json!([with_secret("l", "shop.test", secret)]));
    world.secret("certs/www");
    for (from, expected) in [("Gateway", "False RefNotPermitted"), ("ListenerSet", "True ResolvedRefs")] {
        world.grant("certs", from, json!({ "group": "", "kind": "Secret" }));
        assert_eq!(world.of_set("edge/s", "/listeners/0", "ResolvedRefs"), expected);
    }
}

#[test]
fn a_set_escapes_no_policy() {
    let mut world = shared(http("own", 80, "own.test"));
    let jwt = json!({ "jwt": { "providers": [{ "name": "okta" }] } });
    world.add(
        Kind::GatewayPolicy,
        "edge/p",
        json!({ "targetRef": { "kind": "Gateway", "name": "gw" }, "default": jwt }),
    );
    let tcp = json!({ "name": "tcp", "port": 82, "protocol": "TCP" });
    world.listener_set("shop/s", json!([http("own", 80, "shop.test"), http("l", 81, "shop.test"), tcp]));
    let guards = |world: &mut World| {
        Value::from_iter(
            items(&world.entries("api-gateway")[0]["Listeners"])
                .iter()
                .map(|l| l["Default"]["JWT"]["Providers"][0]["Name"].clone()),
        )
    };
    assert_eq!(guards(&mut world), json!(["okta", "okta"]));
    assert_eq!(world.service_ports(), json!([80, 81]));
    assert_eq!(world.condition(Kind::GatewayPolicy, "edge/p", "", "Accepted"), "True Accepted");

    world.object(Kind::GatewayPolicy, "edge/p")["spec"]["targetRef"]["sectionName"] = "own".into();
    assert_eq!(guards(&mut world), json!(["okta", null, null]));
    assert_eq!(world.of_set("shop/s", "/listeners/0", "Conflicted"), "True ProtocolConflict");
}

#[test]
fn the_listeners_of_a_gateway_are_limited() {
    let mut world = shared(http("own", 80, "own.test"));
    world.listener_set("shop/s", (0..512).map(|i| http(&i.to_string(), 80, &format!("{i}.test"))).collect());
    assert_eq!(world.of_set("shop/s", "/listeners/510", "Accepted"), "True Accepted");
    assert_eq!(world.of_set("shop/s", "/listeners/511", "Accepted"), "False TooManyListeners");
}

#[test]
fn only_the_set_with_a_new_certificate_waits_for_the_rollout() {
    let mut world = shared(http("own", 80, "own.test"));
    world.listener_set("shop/old", json!([http("l", 80, "shop.test")]));
    mounts::finish_rollout(&mut world);
    world.secret("shop/www");
    let tls = json!({ "certificateRefs": [{ "name": "www" }] });
    world.listener_set("shop/new", json!([{ "name": "l", "port": 443, "protocol": "HTTPS", "tls": tls }]));
    world.settle();
    world.object(Kind::Service, "edge/gw")["status"]["loadBalancer"]["ingress"] =
        json!([{ "hostname": "lb" }]);
    assert_eq!(world.of_set("shop/old", "", "Programmed"), "True Programmed");
    assert_eq!(world.of_set("shop/new", "", "Programmed"), "False Pending");
    assert_eq!(world.of_gateway("", "Programmed"), "False Pending");

    world.object(Kind::Gateway, "edge/gw")["spec"]["addresses"] = json!([{ "value": "192.0.2.1" }]);
    world.settle();
    world.object(Kind::Service, "edge/gw")["status"]["loadBalancer"]["ingress"] =
        json!([{ "hostname": "lb" }]);
    assert_eq!(world.of_gateway("", "Programmed"), "False AddressNotUsable");
    assert_eq!(world.of_set("shop/old", "", "Programmed"), "False Pending");
    world.object(Kind::Service, "edge/gw")["status"]["loadBalancer"]["ingress"] =
        json!([{ "ip": "192.0.2.1" }]);
    mounts::finish_rollout(&mut world);
    assert_eq!(world.of_set("shop/new", "", "Programmed"), "True Programmed");
}
