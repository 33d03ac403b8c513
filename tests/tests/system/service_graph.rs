//! The service graph that the web UI draws.

use anyhow::{Result, ensure};
use harness::cluster::Cluster;
use serde_json::{Value, json};

fn one_server() -> Result<Cluster> {
    let mut cluster = Cluster::new(1, 0)?;
    cluster.nodes[0].args = vec!["-bootstrap-expect=1".into()];
    cluster.start()?;
    cluster.wait_formed(1)?;
    Ok(cluster)
}

#[test]
fn a_backend_outside_the_mesh_is_not_drawn_as_the_mesh_service_of_its_name() -> Result<()> {
    let cluster = one_server()?;
    let node = &cluster.nodes[0];
    let gateway = json!({ "Service": "edge", "Kind": "api-gateway", "Port": 8443 });
    let listeners = json!([{ "Name": "http", "Port": 80, "Protocol": "http" }]);
    let outside = json!([{ "Name": "db", "Addresses": ["192.0.2.1:80"] }]);
    for (path, body) in [
        ("catalog/register", json!({ "Node": "n", "Address": "127.0.0.9", "Service": gateway })),
        (
            "config",
            json!({ "Kind": "service-intentions", "Name": "db", "Sources": [{ "Name": "*", "Action": "deny" }] }),
        ),
        ("config", json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners })),
        (
            "config",
            json!({ "Kind": "http-route", "Name": "db", "Parents": [{ "Name": "edge" }], "ExternalServices": outside,
                "Rules": [{ "Services": [{ "Name": "db" }] }] }),
        ),
    ] {
        let answer = node.call("PUT", &format!("/v1/{path}"), &body.to_string());
        ensure!(answer.status == 200, "{body}: {}", answer.body);
    }
    let graph = node.get("/v1/internal/ui/mesh?graph").unwrap_or_default();
    let edge = json!({ "Source": "edge", "Destination": "db", "Place": { "external": "true" } });
    assert_eq!(graph["Graph"]["Edges"], json!([edge]));
    Ok(())
}

/// Returns `source>destination` for each item whose field `key` equals `value`.
fn pairs(items: &Value, key: &str, value: bool) -> Vec<String> {
    let chosen = items.as_array().into_iter().flatten().filter(|item| item[key] == value);
    chosen.map(|item| format!("{}>{}", item["Source"], item["Destination"]).replace('"', "")).collect()
}

#[test]
fn calls_edges_and_topology_follow_routers_and_bound_routes() -> Result<()> {
    let cluster = one_server()?;
    let node = &cluster.nodes[0];
    let put = |path: &str, body: Value| {
        let answer = node.call("PUT", &format!("/v1/{path}"), &body.to_string());
        assert_eq!(answer.status, 200, "{body}: {}", answer.body);
    };
    let register = |service: Value| {
        put("catalog/register", json!({ "Node": "n", "Address": "127.0.0.9", "Service": service }));
    };
    let listen = |name: &str| {
        let listeners = json!([{ "Name": name, "Port": 80, "Protocol": "http" }]);
        put("config", json!({ "Kind": "api-gateway", "Name": "edge", "Listeners": listeners }));
    };
    let upstreams = json!([{ "DestinationName": "shop", "LocalBindPort": 2 }]);
    let proxy = json!({ "DestinationServiceName": "web", "Upstreams": upstreams });
    register(json!({ "Service": "web-proxy", "Kind": "connect-proxy", "Port": 1, "Proxy": proxy }));
    register(json!({ "Service": "edge", "Kind": "api-gateway", "Port": 1 }));
    register(json!({ "Service": "cart", "Port": 1, "Connect": { "Native": true } }));
    put("namespace", json!({ "Name": "team" }));
    put("config", json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" } }));
    let routes =
        json!([{ "Match": { "HTTP": { "PathPrefix": "/pay" } }, "Destination": { "Service": "pay" } }]);
    // Give `cart` a `service-router` too. It must not affect the API gateway's route to `cart`.
    for name in ["shop", "cart"] {
        put("config", json!({ "Kind": "service-router", "Name": name, "Routes": routes }));
    }
    for (source, name, action) in [("*", "*", "deny"), ("web", "shop", "allow"), ("edge", "cart", "deny")] {
        let sources = json!([{ "Name": source, "Action": action }]);
        put("config", json!({ "Kind": "service-intentions", "Name": name, "Sources": sources }));
    }
    for (name, namespace) in [("web", "default"), ("cart", "team")] {
        let parents = json!([{ "Name": "edge", "Namespace": "default", "SectionName": name }]);
        let rules = json!([{ "Services": [{ "Name": name, "Namespace": "default" }] }]);
        let route = json!({ "Kind": "http-route", "Name": name, "Parents": parents, "Rules": rules });
        put(&format!("config?ns={namespace}"), route);
    }

    let read = |path: &str| node.get(&format!("/v1/internal/ui/{path}")).unwrap_or_default();
    for bound in ["web", "cart"] {
        listen(bound);
        let denied = [format!("edge>{bound}"), "web>pay".to_owned()];
        let drawn = read("mesh?graph");
        assert_eq!(pairs(&drawn["Graph"]["Edges"], "Denied", true), denied);
        assert_eq!(pairs(&drawn["Calls"], "Allowed", false), denied);
        assert_eq!(pairs(&drawn["Calls"], "Allowed", true), ["web>shop"]);
        assert_eq!(read("mesh")["Calls"], drawn["Calls"]);
        assert_eq!(read("service-topology/edge?kind=")["Upstreams"][0]["Name"], bound);
        assert_eq!(read("service-topology/pay?kind=")["Downstreams"][0]["Name"], "web");
    }
    Ok(())
}
