//! Mesh traffic across namespaces and partitions.

use super::*;

/// Registers a service with a sidecar in a namespace.
fn register_in(mesh: &Mesh, namespace: &str, name: &str, port: u16, upstreams: &Value) -> Result<()> {
    let sidecar = json!({ "Port": free_ports(1)?[0], "Address": "127.0.0.1",
        "Checks": [{ "Name": "none", "TTL": "1h", "Status": "passing" }], "Proxy": { "Upstreams": upstreams } });
    let service = json!({ "ID": format!("{name}-{namespace}"), "Name": name, "Port": port,
        "Connect": { "SidecarService": sidecar } });
    mesh.put(&format!("/v1/agent/service/register?ns={namespace}"), &service)
}

#[test]
fn namespaces_call_each_other_as_intended() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let ports = free_ports(3)?;
    let [to_cart, to_api, from_shop] = ports[..] else { anyhow::bail!("too few ports") };
    mesh.put("/v1/namespace", &json!({ "Name": "shop" }))?;
    let cart = |port: u16| json!({ "DestinationName": "cart", "DestinationNamespace": "shop", "LocalBindPort": port });
    register_in(
        &mesh,
        "default",
        "web",
        application("web")?,
        &json!([cart(to_cart), upstream("api", to_api)]),
    )?;
    register_in(&mesh, "shop", "cart", application("cart")?, &json!([]))?;
    // A service of the same name in another namespace is authorized separately.
    register_in(&mesh, "shop", "web", application("web of the shop")?, &json!([cart(from_shop)]))?;
    for (namespace, id) in [("default", "web-default"), ("shop", "cart-shop"), ("shop", "web-shop")] {
        mesh.proxy(id, &["-namespace", namespace, "-sidecar-for", id], "")?;
    }
    mesh.reaches(to_cart, "/", "x", "cart")?;
    mesh.reaches(from_shop, "/", "x", "cart")?;

    // The `*/*` intention applies where no other matches.
    mesh.put("/v1/connect/intentions/exact?source=*/*&destination=*/*", &json!({ "Action": "deny" }))?;
    mesh.refuses(to_cart, "/", 0)?;
    mesh.refuses(from_shop, "/", 0)?;
    mesh.put("/v1/connect/intentions/exact?source=shop/*&destination=*/*", &json!({ "Action": "allow" }))?;
    mesh.reaches(from_shop, "/", "x", "cart")?;
    mesh.refuses(to_cart, "/", 0)?;
    ensure!(call(mesh.http, "DELETE", "/v1/config/service-intentions/*?ns=*", "", "").status == 200);
    mesh.reaches(to_cart, "/", "x", "cart")?;

    let between = |from: &str| format!("/v1/connect/intentions/exact?source={from}&destination=shop/cart");
    mesh.put(&between("default/web"), &json!({ "Action": "deny" }))?;
    mesh.refuses(to_cart, "/", 0)?;
    mesh.reaches(from_shop, "/", "x", "cart")?;
    let check = |from: &str| {
        let path = format!("/v1/connect/intentions/check?source={from}&destination=shop/cart");
        call(mesh.http, "GET", &path, "", "").body
    };
    ensure!(
        check("default/web").contains("false") && check("shop/web").contains("true"),
        "it says otherwise"
    );
    let all = json!({ "Kind": "service-intentions", "Name": "cart", "Namespace": "shop", "Sources": [
        { "Name": "*", "Namespace": "*", "Action": "deny" }, { "Name": "web", "Namespace": "default", "Action": "allow" }] });
    mesh.config(all)?;
    mesh.reaches(to_cart, "/", "x", "cart")?;
    mesh.refuses(from_shop, "/", 0)?;

    // A route crosses namespaces. Both services get the HTTP protocol from their partition's proxy-defaults.
    mesh.config(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }))?;
    mesh.config(json!({ "Kind": "service-resolver", "Name": "api",
        "Redirect": { "Service": "cart", "Namespace": "shop" } }))?;
    mesh.reaches(to_api, "/", "x", "cart")
}

#[test]
fn gateways_lead_to_services_of_other_namespaces() -> Result<()> {
    let envoy = envoy()?;
    let mut mesh = Mesh::start(envoy, "", "")?;
    let ports = free_ports(7)?;
    let [http, tcp, api, to_old, in_port, api_port, out_port] = ports[..] else {
        anyhow::bail!("too few ports")
    };
    mesh.put("/v1/namespace", &json!({ "Name": "shop" }))?;
    mesh.config(json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }))?;
    for namespace in ["default", "shop"] {
        let plain = json!({ "Kind": "service-defaults", "Name": "raw", "Protocol": "tcp" });
        mesh.put(&format!("/v1/config?ns={namespace}"), &plain)?;
    }
    let old = json!({ "DestinationName": "old", "DestinationNamespace": "shop", "LocalBindPort": to_old });
    register_in(&mesh, "default", "web", application("web")?, &json!([old]))?;
    register_in(&mesh, "shop", "web", application("web of the shop")?, &json!([]))?;
    register_in(&mesh, "shop", "raw", application("raw of the shop")?, &json!([]))?;
    for (namespace, id) in [("default", "web-default"), ("shop", "web-shop"), ("shop", "raw-shop")] {
        mesh.proxy(id, &["-namespace", namespace, "-sidecar-for", id], "")?;
    }
    let service = json!({ "Name": "old", "Port": application("old of the shop")?, "Address": "127.0.0.1" });
    mesh.put("/v1/agent/service/register?ns=shop", &service)?;

    // Two services with the same name share one listener.
    let of_shop = |name: &str| json!({ "Name": name, "Namespace": "shop" });
    mesh.config(json!({ "Kind": "ingress-gateway", "Name": "in", "Listeners": [
        { "Port": http, "Protocol": "http", "Services": [{ "Name": "web", "Hosts": ["web.example"] },
            { "Name": "web", "Namespace": "shop", "Hosts": ["shop.example"] }] },
        { "Port": tcp, "Protocol": "tcp", "Services": [of_shop("raw")] }] }))?;
    let address = format!("127.0.0.1:{in_port}");
    mesh.proxy("in", &["-gateway", "ingress", "-register", "-service", "in", "-address", &address], "")?;
    mesh.reaches(http, "/", "web.example", "web")?;
    mesh.reaches(http, "/", "shop.example", "web of the shop")?;
    mesh.reaches(tcp, "/", "x", "raw of the shop")?;
    mesh.put("/v1/connect/intentions/exact?source=in&destination=shop/web", &json!({ "Action": "deny" }))?;
    let denied = |(status, _): &(u16, String)| *status == 403;
    mesh.until("the gateway is refused", || get(http, "/", "shop.example"), denied)?;
    mesh.reaches(http, "/", "web.example", "web")?;

    mesh.config(json!({ "Kind": "api-gateway", "Name": "api",
        "Listeners": [{ "Name": "http", "Port": api, "Protocol": "http" }] }))?;
    let matches = |path: &str| json!([{ "Path": { "Match": "prefix", "Value": path } }]);
    mesh.config(json!({ "Kind": "http-route", "Name": "www", "Hostnames": ["www.example"],
        "Parents": [{ "Kind": "api-gateway", "Name": "api", "SectionName": "http" }], "Rules": [
            { "Matches": matches("/"), "Services": [of_shop("web")] },
            { "Matches": matches("/both/"), "Services": [{ "Name": "web" }, of_shop("web")] }] }))?;
    let address = format!("127.0.0.1:{api_port}");
    mesh.proxy("api", &["-gateway", "api", "-register", "-service", "api", "-address", &address], "")?;
    mesh.reaches(api, "/", "www.example", "web of the shop")?;
    for wanted in ["i am web\n", "i am web of the shop"] {
        let is_it = |(_, text): &(u16, String)| text.contains(wanted);
        mesh.until("each gets its share", || get(api, "/both/", "www.example"), is_it)?;
    }

    // A terminating gateway can link a service from another namespace.
    mesh.config(json!({ "Kind": "terminating-gateway", "Name": "out", "Services": [of_shop("old")] }))?;
    let address = format!("127.0.0.1:{out_port}");
    mesh.proxy(
        "out",
        &["-gateway", "terminating", "-register", "-service", "out", "-address", &address],
        "",
    )?;
    mesh.reaches(to_old, "/", "x", "old of the shop")?;
    let services = call(mesh.http, "GET", "/v1/catalog/gateway-services/out", "", "").body;
    ensure!(services.contains(r#""Service":{"Name":"old","Namespace":"shop"}"#), "{services}");
    let exposing = call(mesh.http, "GET", "/v1/health/ingress/web?ns=shop", "", "").body;
    ensure!(exposing.contains(r#""Service":"in""#), "{exposing}");
    Ok(())
}

#[test]
fn partitions_reach_each_other_through_gateways() -> Result<()> {
    let envoy = envoy()?;
    let mut one = Mesh::start(envoy.clone(), "", "")?;
    one.put("/v1/partition", &json!({ "Name": "team" }))?;
    let join = format!("server = false\npartition = \"team\"\nretry_join = [\"127.0.0.1:{}\"]", one.lan);
    let mut two = Mesh::start_as("two", envoy, &join, "")?;
    // An agent in a partition uses that partition by default, both for API requests and for its own registrations.
    let first = one.http;
    let nodes = |of: &str| call(first, "GET", &format!("/v1/health/node/two?partition={of}"), "", "").body;
    let alive = |text: &String| text.contains(r#""Status":"passing""#) && text.contains("serfHealth");
    two.until("the node is in its partition", || nodes("team"), alive)?;
    ensure!(nodes("default") == "[]", "the node is in two partitions");

    let ports = free_ports(3)?;
    for (mesh, port) in [(&mut one, ports[0]), (&mut two, ports[1])] {
        let at = format!("127.0.0.1:{port}");
        mesh.proxy("gateway", &["-gateway", "mesh", "-register", "-address", &at, "-wan-address", &at], "")?;
    }
    two.register("counting", "counting", application("counting")?, &no_meta(), &json!([]))?;
    two.proxy("counting", &["-sidecar-for", "counting"], "")?;
    let far = json!({ "DestinationName": "counting", "DestinationPartition": "team", "LocalBindPort": ports[2],
        "MeshGateway": { "Mode": "local" } });
    one.register("dashboard", "dashboard", application("dashboard")?, &no_meta(), &json!([far]))?;
    one.proxy("dashboard", &["-sidecar-for", "dashboard"], "")?;
    // A partition is closed to others until it exports something.
    let explained = one.cli_output(&["connect", "explain", "dashboard", "team/default/counting"])?;
    ensure!(explained.contains("team/default/counting is not exported to partition default"), "{explained}");
    one.refuses(ports[2], "/", 0)?;
    two.cli_output(&["services", "export", "-name", "counting", "-consumer-partitions", "default"])?;
    let exported = one.cli_output(&["services", "exported-services", "-partition", "team"])?;
    ensure!(exported.ends_with("counting  team       default                    default\n"), "{exported}");
    one.reaches(ports[2], "/", "x", "counting")?;
    let intention =
        "/v1/connect/intentions/exact?source=default/default/dashboard&destination=team/default/counting";
    two.put(intention, &json!({ "Action": "deny" }))?;
    one.refuses(ports[2], "/", 0)?;
    call(two.http, "DELETE", intention, "", "");
    one.reaches(ports[2], "/", "x", "counting")?;
    // The gateway is the only path, so calls fail without it.
    two.proxies.retain(|(name, _)| name != "gateway");
    one.refuses(ports[2], "/", 0)?;

    // An agent's node is deregistered when it leaves.
    two.agent.signal(Signal::TERM)?;
    one.until("the node is gone or critical", || nodes("team"), |text| !alive(text)).map(|_| ())
}

#[test]
fn built_in_proxies_run_without_a_client_agent() -> Result<()> {
    const ROOT: &str = "e0000000-0000-4000-8000-00000000000e";
    let acl = format!(
        "default_intention_policy = \"allow\"\n\
         acl {{ enabled = true default_policy = \"deny\" tokens {{ initial_management = \"{ROOT}\" }} }}"
    );
    let mut mesh = Mesh::start(PathBuf::new(), &acl, ROOT)?;
    let rules = r#"namespace_prefix "" { service_prefix "" { policy = "read" } }"#;
    mesh.put("/v1/acl/policy", &json!({ "Name": "cross", "Rules": rules }))?;
    let ports = free_ports(3)?;
    let to_db =
        json!([{ "DestinationName": "db", "DestinationNamespace": "bank", "LocalBindPort": ports[2] }]);
    let secret = |n: usize| format!("a0000000-0000-4000-8000-00000000000{n}");
    for (n, (namespace, name, upstreams)) in
        [("bank", "db", json!([])), ("shop", "web", to_db)].into_iter().enumerate()
    {
        mesh.put(
            "/v1/namespace",
            &json!({ "Name": namespace, "ACLs": { "PolicyDefaults": [{ "Name": "cross" }] } }),
        )?;
        let token = json!({ "SecretID": secret(n), "ServiceIdentities": [{ "ServiceName": name }] });
        mesh.put(&format!("/v1/acl/token?ns={namespace}"), &token)?;
        let proxy = json!({ "DestinationServiceName": name, "LocalServicePort": application(name)?, "Upstreams": upstreams });
        let service = json!({ "Kind": "connect-proxy", "ID": "proxy", "Service": format!("{name}-sidecar-proxy"),
            "Address": "127.0.0.1", "Port": ports[n], "Proxy": proxy });
        let registration = json!({ "Node": "virtual", "Address": "127.0.0.1", "Service": service });
        mesh.put(&format!("/v1/catalog/register?ns={namespace}"), &registration)?;
        let args =
            ["-proxy-id", "proxy", "-node-name", "virtual", "-namespace", namespace, "-token", &secret(n)];
        mesh.built_in(name, &args)?;
    }
    mesh.reaches(ports[2], "/", "x", "db")?;

    // The configuration includes the private key, so `service:read` is not enough.
    let path = "/v1/agent/connect/configuration/proxy?node-name=virtual&ns=bank";
    let refused = call(mesh.http, "GET", path, "", &secret(1));
    ensure!(refused.status == 403 && refused.body.contains("service:write"), "{refused:?}");
    Ok(())
}
