//! Routes to and from peers.

use super::*;
use serde_json::json;

const DB: &str = "db.default.default.west.external.ab.consul";
const API: &str = "api.default.default.west.external.ab.consul";
const CART: &str = "cart.default.default.east.external.cd.consul";
const PEER_SERVERS: &str = "server.dc9.peering.cd.consul";
const LOCAL_SERVERS: &str = "server.dc1.peering.ab.consul";

/// `db` redirects to `web` and `api` speaks HTTP. Both are exported to `west`, which exports `cart`.
fn peered() -> (Arc<Fake>, Gateway, Tasks) {
    let (fake, gateway, tasks) = start();
    fake.set("/v1/connect/ca/roots", r#"{"TrustDomain":"ab.consul"}"#);
    fake.set("/v1/health/connect/web", ENDPOINTS);
    fake.set(
        "/v1/health/service/consul",
        r#"[{"Node":{"Address":"10.0.0.1"},"Service":{"Port":8300,"Meta":{"grpc_tls_port":"8503"}}},
            {"Node":{"Address":"10.0.0.2"},"Service":{"Port":8300}}]"#,
    );
    fake.set("/v1/config/mesh", r#"[{"Peering":{"PeerThroughMeshGateways":true}}]"#);
    fake.set(
        "/v1/exported-services",
        r#"[{"Service":"db","Consumers":{"Peers":["west","unknown"]}},{"Service":"api","Consumers":{"Peers":["west"]}},
            {"Service":"db","Namespace":"sales","Consumers":{"Peers":["north"]}}]"#,
    );
    fake.set(
        "/v1/discovery-chain/db",
        r#"{"Chain":{"Protocol":"tcp","StartNode":"r","Nodes":{"r":{"Resolver":{"Target":"t"}}},
            "Targets":{"t":{"SNI":"web.default.dc1.internal.ab.consul"}}}}"#,
    );
    fake.set("/v1/discovery-chain/api", r#"{"Chain":{"Protocol":"http"}}"#);
    fake.set("/v1/catalog/services?peer=west", r#"{"cart":[],"cart-sidecar-proxy":[],"plain":[]}"#);
    import(&fake, CART);
    (fake, gateway, tasks)
}

fn import(fake: &Fake, sni: &str) {
    let row = |host: &str, status: &str| {
        json!({ "Checks": [{ "Status": status }], "Service": { "Address": "10.9.0.1", "Port": 1,
            "TaggedAddresses": { "wan": { "Address": host, "Port": 8443 } }, "Connect": { "PeerMeta": { "SNI": [sni] } } } })
    };
    let rows = json!([row("198.51.100.1", "passing"), row("198.51.100.2", "critical")]);
    fake.set("/v1/health/connect/cart?peer=west", &rows.to_string());
}

fn peering(fake: &Fake, state: &str, manual: &[&str]) {
    let west = json!({ "Name": "west", "State": state, "PeerServerName": PEER_SERVERS,
        "PeerServerAddresses": ["[2001:db8::1]:8443", "no-port"], "ManualServerAddresses": manual });
    fake.set("/v1/peerings", &json!([west, { "Name": "north", "State": "PENDING" }]).to_string());
}

#[tokio::test(start_paused = true)]
async fn routes_follow_the_peering() {
    let (fake, gateway, _tasks) = peered();
    peering(&fake, "ACTIVE", &[]);
    until("ready", || gateway.is_ready()).await;
    assert_eq!(hosts(&gateway, DB).unwrap(), ["10.0.0.7", "10.0.0.8"]);
    assert_eq!(hosts(&gateway, CART).unwrap(), ["198.51.100.1"]);
    assert_eq!(hosts(&gateway, PEER_SERVERS).unwrap(), ["2001:db8::1"]);
    let servers = gateway.with_table(|table| find(table, LOCAL_SERVERS)).unwrap().backends;
    let servers =
        Vec::from_iter(servers.into_iter().map(|(host, port)| HostPort { host: host.into(), port }));
    assert_eq!(servers, [HostPort { host: "10.0.0.1".to_owned(), port: 8503 }]);
    assert_eq!(gateway.with_table(|table| handler(table, API)), Some(proxy_plan::Handler::Close));
    for other in [DB.replace("west", "north"), DB.replace("west", "unknown"), DB.replace("db", "web")] {
        assert_eq!(hosts(&gateway, &other), None, "{other}");
    }

    peering(&fake, "ACTIVE", &["lb.example:443"]);
    until("manual addresses", || hosts(&gateway, PEER_SERVERS).unwrap() == ["lb.example"]).await;
    fake.set("/v1/config/mesh", "[]");
    until("a direct control plane", || hosts(&gateway, LOCAL_SERVERS).is_none()).await;
    assert_eq!(hosts(&gateway, PEER_SERVERS), None);
    peering(&fake, "TERMINATED", &[]);
    until("the end", || hosts(&gateway, DB).is_none()).await;
    assert_eq!(hosts(&gateway, CART), None);
}

#[tokio::test(start_paused = true)]
async fn a_peer_cannot_take_over_a_local_name() {
    let (fake, gateway, _tasks) = peered();
    peering(&fake, "ACTIVE", &[]);
    for name in [DB, API, LOCAL_SERVERS, "web.default.dc1.internal.ab.consul", "server.dc2.consul"] {
        import(&fake, CART);
        until("the import", || hosts(&gateway, CART).is_some()).await;
        let before = hosts(&gateway, name);
        import(&fake, &name.to_uppercase());
        until("its new name", || hosts(&gateway, CART).is_none()).await;
        assert_eq!(hosts(&gateway, name), before, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn refused_peering_reads_leave_the_other_routes_alone() {
    let (fake, gateway, _tasks) = start();
    fake.set("/v1/connect/ca/roots", r#"{"TrustDomain":"ab.consul"}"#);
    fake.set("/v1/health/connect/web", ENDPOINTS);
    for path in ["health/connect/web-sidecar-proxy", "config/service-resolver"] {
        fake.set(&format!("/v1/{path}"), "[]");
    }
    fake.set("/v1/internal/federation-states/mesh-gateways", "{}");
    fake.answers.lock().insert("/v1/peerings".to_owned(), (403, "Permission denied".to_owned()));
    until("ready", || gateway.is_ready()).await;
    assert!(hosts(&gateway, "web.default.dc1.internal.ab.consul").is_some());
    assert_eq!(gateway.metrics.agent_errors.load(Relaxed), 0);
}
