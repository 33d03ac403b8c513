#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use super::world::World;
use crate::{Input, Kind, ProxyKind, Resources};
use regex::Regex;
use serde_json::{Value as Json, json};
use types::{
    Str,
    peering::{PeerMeta, Peering, PeeringQuery},
    query::Query,
};

const GATEWAY: &str = "spiffe://local.consul/gateway/mesh/dc/dc1";
const PUBLIC: &str = "public_listener:0.0.0.0:21000";
const DB: &str = "db.default.alpha.external.alpha.consul";
const DB_SNI: &str = "db.default.default.us.external.alpha.consul";

fn id(cluster: &str, service: &str) -> String {
    format!("spiffe://{cluster}.consul/ns/default/dc/dc1/svc/{service}")
}

fn get(resources: &Resources, kind: Kind, name: &str) -> Json {
    resources.get(kind, &Str::new(name)).map(|resource| resource.to_json(kind)).unwrap_or_default()
}

fn list(value: &Json) -> impl Iterator<Item = &Json> {
    value.as_array().into_iter().flatten()
}

/// Returns the filter chain for a server name; `""` selects the chain with no SNI match.
fn chain(resources: &Resources, server_name: &str) -> Json {
    let listener = resources.of_kind(Kind::Listener).next().unwrap().1.to_json(Kind::Listener);
    let name = |chain: &Json| chain["filter_chain_match"]["server_names"][0].as_str().map(str::to_owned);
    let found = list(&listener["filter_chains"]).find(|chain| name(chain).unwrap_or_default() == server_name);
    found.cloned().unwrap_or_default()
}

/// The name of the secret with the roots that a filter chain or cluster trusts.
fn roots(of: &Json) -> &Json {
    let common = &of["transport_socket"]["typed_config"]["common_tls_context"];
    &common.get("combined_validation_context").unwrap_or(common)["validation_context_sds_secret_config"]["name"]
}

fn addresses(assignment: &Json) -> Vec<String> {
    let each = list(&assignment["endpoints"][0]["lb_endpoints"]).map(|endpoint| {
        let at = &endpoint["endpoint"]["address"]["socket_address"];
        format!("{}:{}", at["address"].as_str().unwrap(), at["port_value"])
    });
    each.collect()
}

/// Evaluates RBAC rules as Envoy does, for a certificate with these names.
fn allows(rules: &Json, names: &[&str], xfcc: &str) -> bool {
    fn holds(rule: &Json, names: &[&str], xfcc: &str) -> bool {
        let (kind, of) = rule.as_object().unwrap().iter().next().unwrap();
        let regex = |matcher: &Json| Regex::new(matcher["safe_regex"]["regex"].as_str().unwrap()).unwrap();
        match kind.as_str() {
            "and_ids" => list(&of["ids"]).all(|rule| holds(rule, names, xfcc)),
            "or_ids" => list(&of["ids"]).any(|rule| holds(rule, names, xfcc)),
            "not_id" => !holds(of, names, xfcc),
            "header" => regex(&of["string_match"]).is_match(xfcc),
            _ => names.iter().any(|name| regex(&of["principal_name"]).is_match(name)),
        }
    }
    let policies = rules["policies"].as_object().into_iter().flatten();
    let matched = policies.flat_map(|(_, policy)| list(&policy["principals"])).any(|p| holds(p, names, xfcc));
    matched != (rules["action"] == "DENY")
}

fn xfcc(uri: &str) -> String {
    format!("By={GATEWAY};Hash=00ff;URI={uri}")
}

fn web(world: &World, more: Json) -> Resources {
    let mut proxy = json!({ "DestinationServiceName": "web", "LocalServicePort": 8080 });
    proxy.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    world.proxy("connect-proxy", proxy)
}

/// A test cluster that exports `web` to the peer `alpha`, with `sources` as the intentions of `web`.
fn exporting(protocol: &str, sources: Json) -> World {
    let mut world = World::new();
    world.export("web", &["alpha"]);
    world.write(json!({ "Kind": "service-defaults", "Name": "web", "Protocol": protocol }));
    world.write(json!({ "Kind": "service-intentions", "Name": "web", "Sources": sources }));
    world
}

fn route_rules(resources: &Resources) -> Json {
    let host = &get(resources, Kind::Route, PUBLIC)["virtual_hosts"][0];
    host["typed_per_filter_config"]["envoy.filters.http.rbac"]["rbac"]["rules"].clone()
}

fn meta(protocol: &str) -> PeerMeta {
    let spiffe_ids = vec![id("alpha", "db").into(), id("local", "db").into()];
    PeerMeta { sni: vec![DB_SNI.into()], spiffe_ids, protocol: protocol.into() }
}

#[test]
fn the_consumers_of_a_service_are_watched_only_if_there_are_peers() {
    let watches_consumers = |world: &World| {
        let dependencies =
            world.configure("connect-proxy", json!({ "DestinationServiceName": "web" })).dependencies;
        dependencies.iter().any(|input| {
            let Input::Read { query: Query::Peering(query), .. } = input else { return false };
            matches!(query, PeeringQuery::TrustBundles { service: Some(_), .. })
        })
    };
    let mut world = World::new();
    assert!(watches_consumers(&world));
    world.bundles.clear();
    assert!(!watches_consumers(&world));
}

#[test]
fn a_peer_has_its_own_chain_roots_and_rules() {
    let sources = json!([{ "Name": "*", "Action": "allow" }, { "Name": "shop", "Peer": "alpha", "Action": "allow" },
        { "Name": "*", "Peer": "beta", "Action": "allow" }]);
    let mut world = exporting("tcp", sources);
    let resources = web(&world, Json::Null);
    let (local, alpha) = (chain(&resources, ""), chain(&resources, "*.default.alpha.external.local.consul"));
    assert_eq!((roots(&local), roots(&alpha)), (&json!("roots"), &json!("roots:alpha")));
    assert!(get(&resources, Kind::Secret, "roots:beta").is_null(), "it is not exported to beta");
    let rules = &alpha["filters"][0]["typed_config"]["rules"];
    assert!(allows(rules, &[&id("alpha", "shop")], ""));
    assert!(!allows(rules, &[&id("alpha", "cron"), &id("local", "shop"), &id("beta", "shop")], ""));

    world.exports.clear();
    let unexported = web(&world, Json::Null);
    assert_eq!(get(&unexported, Kind::Listener, PUBLIC)["filter_chains"], json!([local]));
    world.export("web", &["alpha"]);
    world.old_servers = true;
    assert_eq!(web(&world, Json::Null), unexported);
}

#[test]
fn only_the_gateway_is_believed_about_a_caller() {
    let shop = xfcc(&id("alpha", "shop"));
    for default_allow in [false, true] {
        let sources = json!([{ "Name": "shop", "Peer": "alpha", "Action": "allow" },
            { "Name": "*", "Peer": "alpha", "Action": "deny" }, { "Name": "cron", "Action": "deny" }]);
        let world = World { default_allow, ..exporting("http", sources) };
        let resources = web(&world, Json::Null);
        assert!(get(&resources, Kind::Secret, "roots:alpha").is_null(), "the peer cannot bypass the gateway");
        let rules = route_rules(&resources);
        assert!(allows(&rules, &[GATEWAY], &format!("{shop},{}", xfcc(GATEWAY))));
        assert!(!allows(&rules, &[&id("local", "cron")], &shop));
        for header in [
            String::new(),
            xfcc(&id("beta", "shop")),
            xfcc(&id("local", "shop")),
            xfcc("spiffe://alphaxconsul/ns/default/dc/dc1/svc/shop"),
            xfcc("spiffe://alpha.consul/ap/other/ns/default/dc/dc1/svc/shop"),
            format!("{},{shop}", xfcc(&id("alpha", "cron"))),
            format!("{};URI={}", xfcc(&id("beta", "x")), id("alpha", "shop")),
        ] {
            assert!(!allows(&rules, &[GATEWAY], &header), "{default_allow} {header}");
        }
    }
}

#[test]
fn a_restricted_peer_is_denied_where_it_cannot_be_identified() {
    let deny = json!([{ "Name": "shop", "Peer": "alpha", "Action": "deny" }]);
    let mut world = World { default_allow: true, ..exporting("http", deny) };
    let tcp = chain(&web(&world, json!({ "Config": { "protocol": "tcp" } })), "");
    assert!(!allows(&tcp["filters"][0]["typed_config"]["rules"], &[GATEWAY], ""));
    world.old_servers = true;
    let rules = route_rules(&web(&world, Json::Null));
    assert!(!allows(&rules, &[GATEWAY], &xfcc(&id("alpha", "shop"))));
    assert!(allows(&rules, &[&id("local", "shop")], ""));
}

#[test]
fn a_grpc_application_never_sees_the_header() {
    let world = exporting("grpc", json!([{ "Name": "shop", "Peer": "alpha", "Action": "allow" }]));
    let manager = &chain(&web(&world, Json::Null), "")["filters"][0]["typed_config"];
    assert_eq!(manager["forward_client_cert_details"], "FORWARD_ONLY");
    let names =
        list(&manager["http_filters"]).map(|f| f["name"].as_str().unwrap().rsplit('.').next().unwrap());
    assert_eq!(names.skip(2).collect::<Vec<_>>(), ["rbac", "header_mutation", "router"]);
}

#[test]
fn a_custom_listener_and_a_terminating_gateway_accept_peers() {
    let world = exporting("tcp", json!([{ "Name": "shop", "Peer": "alpha", "Action": "allow" }]));
    let own = crate::http::chain(crate::http::tcp_proxy("own", "local_app", None));
    let own = crate::write::Writer::default().chain(&own, None);
    let custom =
        json!({ "name": "own", "address": crate::write::json::socket("0.0.0.0", 1), "filter_chains": [own] });
    let sidecar = web(&world, json!({ "Config": { "envoy_public_listener_json": custom.to_string() } }));
    let gateway = world.proxy("terminating-gateway", Json::Null);
    for (resources, name) in [(sidecar, "*"), (gateway, "web.default")] {
        let alpha = chain(&resources, &format!("{name}.default.alpha.external.local.consul"));
        assert_eq!(roots(&alpha), "roots:alpha");
        let may =
            |service| allows(&alpha["filters"][0]["typed_config"]["rules"], &[&id("alpha", service)], "");
        assert!(may("shop") && !may("cron"));
    }
}

#[test]
fn a_custom_listener_normalizes_paths_unless_that_is_turned_off() {
    let normalizes = |world: &World, own: Option<bool>| {
        let kind = "type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager";
        let mut manager = json!({ "@type": kind, "statPrefix": "own", "routeConfig": { "name": "own" }, "httpFilters": [{ "name": "envoy.filters.http.router" }] });
        if let Some(own) = own {
            manager["normalizePath"] = own.into();
        }
        let chains = json!([{ "filters": [{ "name": "own", "typedConfig": manager }] }]);
        let custom = json!({ "address": crate::write::json::socket("0.0.0.0", 1), "filterChains": chains });
        let sidecar = web(world, json!({ "Config": { "envoy_public_listener_json": custom.to_string() } }));
        let manager = &chain(&sidecar, "")["filters"][0]["typed_config"];
        assert_eq!(manager["stat_prefix"], "own", "{:?}", sidecar.refused);
        manager["normalize_path"] == true
    };
    let mut world = exporting("http", json!([{ "Name": "shop", "Peer": "alpha", "Action": "allow" }]));
    assert_eq!([normalizes(&world, None), normalizes(&world, Some(false))], [true, false]);
    let incoming = json!({ "RequestNormalization": { "InsecureDisablePathNormalization": true } });
    world.write(json!({ "Kind": "mesh", "HTTP": { "Incoming": incoming } }));
    assert!(!normalizes(&world, None));
}

#[test]
fn an_upstream_trusts_only_its_peer() {
    let mut world = World::new();
    let upstream = |mode: &str| {
        json!({ "Upstreams": [{ "DestinationName": "db", "DestinationPeer": "alpha", "LocalBindPort": 5000,
            "MeshGateway": { "Mode": mode } }] })
    };
    assert_eq!(get(&web(&world, upstream("")), Kind::Cluster, DB), json!({ "name": DB, "type": "STATIC" }));
    for at in [("192.0.2.1", 443), ("192.0.2.1", 443), ("192.0.2.2", 0), ("no host", 443)] {
        world.import(at, &meta("grpc"));
    }
    world.register(
        json!({ "Service": "gateway", "Kind": "mesh-gateway", "Address": "10.0.0.9", "Port": 8443 }),
    );
    let resources = web(&world, upstream("remote"));
    let cluster = get(&resources, Kind::Cluster, DB);
    let tls = &cluster["transport_socket"]["typed_config"];
    assert_eq!((roots(&cluster), &tls["sni"]), (&json!("roots:alpha"), &json!(DB_SNI)));
    assert!(tls.to_string().contains(&id("alpha", "db")) && !tls.to_string().contains("local.consul"));
    assert!(cluster["typed_extension_protocol_options"].is_object());
    assert_eq!(addresses(&get(&resources, Kind::Endpoints, DB)), ["192.0.2.1:443"]);
    let listener = get(&resources, Kind::Listener, "db?peer=alpha:127.0.0.1:5000");
    let manager = &listener["filter_chains"][0]["filters"][0]["typed_config"];
    assert_eq!(manager["stat_prefix"], "upstream_peered.db.default.alpha");
    assert_eq!(addresses(&get(&web(&world, upstream("local")), Kind::Endpoints, DB)), ["10.0.0.9:8443"]);
}

#[test]
fn failover_and_virtual_ips_lead_to_peers() {
    let mut world = World::new();
    world.import(("gateway.example", 443), &meta("tcp"));
    let targets = json!([{ "Peer": "gone" }, { "Peer": "alpha" }]);
    world.write(
        json!({ "Kind": "service-resolver", "Name": "db", "Failover": { "*": { "Targets": targets } } }),
    );
    let overrides = json!([{ "Name": "db", "Peer": "alpha", "ConnectTimeoutMs": 2000 }]);
    world.write(
        json!({ "Kind": "service-defaults", "Name": "web", "UpstreamConfig": { "Overrides": overrides } }),
    );
    let proxy =
        json!({ "Mode": "transparent", "Upstreams": [{ "DestinationName": "db", "LocalBindPort": 5000 }] });
    let resources = web(&world, proxy);
    let member = |i: u8| {
        get(&resources, Kind::Cluster, &format!("failover-target~{i}~db.default.dc1.internal.local.consul"))
    };
    assert_eq!(member(1)["type"], "STATIC");
    assert_eq!(roots(&member(2)), "roots:alpha");
    assert_eq!(addresses(&member(2)["load_assignment"]), ["gateway.example:443"]);
    let redirected =
        &get(&resources, Kind::Listener, "outbound_listener:127.0.0.1:15001")["filter_chains"][0];
    assert_eq!(redirected["filter_chain_match"]["prefix_ranges"][0]["address_prefix"], "240.0.0.7");
    assert_eq!(redirected["filters"][0]["typed_config"]["cluster"], DB);
    assert_eq!(get(&resources, Kind::Cluster, DB)["connect_timeout"], "2s");
}

#[test]
fn a_gateway_serves_each_peer_its_own_exports() {
    let mut world = World::new();
    world.export("web", &["alpha", "beta", "unknown"]);
    world.export("old", &["alpha"]);
    world.export("far", &["alpha"]);
    world.write(json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http" }));
    world.write(json!({ "Kind": "service-resolver", "Name": "old", "Redirect": { "Service": "new" } }));
    world.write(
        json!({ "Kind": "service-resolver", "Name": "far", "Redirect": { "Service": "db", "Peer": "beta" } }),
    );
    let resources = world.proxy("mesh-gateway", Json::Null);
    let exported = |service: &str, peer: &str| {
        chain(&resources, &format!("{service}.default.default.{peer}.external.local.consul"))
    };
    let cluster = |service: &str| exported(service, "alpha")["filters"][0]["typed_config"]["cluster"].clone();
    assert_eq!(cluster("old"), "exported~new.default.dc1.internal.local.consul");
    assert_eq!(get(&resources, Kind::Cluster, cluster("far").as_str().unwrap())["type"], "STATIC");
    assert!(exported("old", "beta").is_null() && exported("web", "unknown").is_null());

    let beta = exported("web", "beta");
    assert_eq!(roots(&beta), "roots:beta");
    let manager = &beta["filters"][0]["typed_config"];
    assert_eq!(manager["forward_client_cert_details"], "SANITIZE_SET");
    let may = |uri: &str| allows(&manager["http_filters"][0]["typed_config"]["rules"], &[], &xfcc(uri));
    let (own, other) = (id("beta", "shop"), id("alpha", "shop"));
    assert!(may(&own) && !may(&other) && !may(&format!("{own};URI={other}")) && !may(&format!("{own},x")));
    let name = "exported~web.default.dc1.internal.local.consul";
    assert_eq!(roots(&get(&resources, Kind::Cluster, name)), "roots");
    assert_eq!(chain(&resources, name), json!({ "filter_chain_match": { "server_names": [name] } }));
}

#[test]
fn a_gateway_passes_on_imports_and_peering_streams() {
    let mut world = World::new();
    world.import(("192.0.2.1", 443), &meta("tcp"));
    world.register(json!({ "Service": "consul", "Address": "10.0.0.2", "Port": 8300, "Meta": { "grpc_tls_port": "8503" } }));
    let dialer = |name: &str| Peering {
        peer_id: "id".into(),
        peer_server_name: name.into(),
        peer_server_addresses: ["[2001:db8::1]:443", "bad", "192.0.2.1:70000"].map(Str::new).into(),
        ..Peering::default()
    };
    let (own, alpha) = ("server.dc1.peering.local.consul", "server.dc2.peering.alpha.consul");
    world.peerings = [alpha, alpha, own, "db.default.dc1.internal.local.consul", "*"].map(dialer).into();
    let names = |resources: &Resources| -> Vec<_> {
        resources.of_kind(Kind::Cluster).map(|(name, _)| name.clone()).collect()
    };
    assert_eq!(names(&world.proxy("mesh-gateway", Json::Null)), [DB_SNI]);

    world.write(json!({ "Kind": "mesh", "Peering": { "PeerThroughMeshGateways": true } }));
    let resources = world.proxy("mesh-gateway", Json::Null);
    assert_eq!(names(&resources), [DB_SNI, own, alpha]);
    assert_eq!(addresses(&get(&resources, Kind::Endpoints, own)), ["10.0.0.2:8503"]);
    assert_eq!(addresses(&get(&resources, Kind::Endpoints, alpha)), ["2001:db8::1:443"]);
    let stat = |name| chain(&resources, name)["filters"][0]["typed_config"]["stat_prefix"].clone();
    assert_eq!(stat(own), "mesh_gateway_local_peering_server.default.dc1");
    assert_eq!(stat(alpha), format!("mesh_gateway_remote_peering_servers.{alpha}"));
}

#[test]
fn a_peer_cannot_claim_a_local_server_name() {
    let (mut world, domain) = (World::new(), "dc1.internal.local.consul");
    world.bundles[0].trust_domain = domain.into();
    let (sni, spiffe_ids) =
        (vec![format!("db.external.{domain}").into()], vec![format!("spiffe://{domain}/x").into()]);
    world.import(("192.0.2.1", 443), &PeerMeta { sni, spiffe_ids, protocol: "tcp".into() });
    assert_eq!(world.proxy("mesh-gateway", Json::Null).of_kind(Kind::Cluster).count(), 0);
}

#[test]
fn the_built_in_proxy_closes_the_listeners_whose_settings_it_cannot_apply() {
    let extension = |name: &str, arguments: Json| json!({ "EnvoyExtensions": [{ "Name": name, "Arguments": arguments }] });
    let target = json!({ "Target": { "URI": "127.0.0.1:9191" } });
    let lua = |side: &str| extension("builtin/lua", json!({ "Listener": side, "Script": "x" }));
    let patch = json!({ "Op": "add", "Path": "/connect_timeout/seconds", "Value": 1,
        "ResourceFilter": { "ResourceType": "cluster", "TrafficDirection": "outbound", "Services": [{ "Name": "db" }] } });
    let cluster = r#"{"name": "own"}"#;
    let upstreams = |config: Json| json!([{ "DestinationName": "api", "LocalBindPort": 1 }, { "DestinationName": "db", "LocalBindPort": 2, "Config": config }]);
    for (mut proxy, open, report) in [
        (json!({}), "api db public_listener", ""),
        (
            extension("builtin/ext-authz", json!({ "Config": { "HttpService": target } })),
            "api db",
            "builtin/ext-authz needs Envoy",
        ),
        (lua("inbound"), "api db", "builtin/lua needs Envoy"),
        (extension("custom/unknown", json!({})), "api db", "custom/unknown needs Envoy"),
        (
            json!({ "Config": { "envoy_local_cluster_json": cluster } }),
            "api db",
            "envoy_local_cluster_json needs Envoy",
        ),
        (lua("outbound"), "public_listener", "builtin/lua needs Envoy"),
        (
            extension("builtin/property-override", json!({ "Patches": [patch] })),
            "api public_listener",
            "override needs Envoy",
        ),
        (
            json!({ "Upstreams": upstreams(json!({ "envoy_cluster_json": cluster })) }),
            "api public_listener",
            "envoy_cluster_json needs Envoy",
        ),
        (
            extension("builtin/otel-access-logging", json!({ "Config": { "GrpcService": target } })),
            "api db public_listener",
            "ignored",
        ),
        (extension("builtin/lua", json!({ "ProxyType": "api-gateway" })), "api db public_listener", ""),
    ] {
        let extensions = proxy.as_object_mut().unwrap().remove("EnvoyExtensions").unwrap_or_default();
        proxy["DestinationServiceName"] = "web".into();
        if proxy["Upstreams"].is_null() {
            proxy["Upstreams"] = upstreams(json!({}));
        }
        let mut world = World { kind: Some(ProxyKind::TcpOnly), ..World::new() };
        let defaults = json!({ "Kind": "service-defaults", "Name": "web", "Protocol": "http", "EnvoyExtensions": extensions });
        world.entries.push(api::entry::decode(&defaults).unwrap().into());
        let resources = world.proxy("connect-proxy", proxy);
        let names: Vec<_> =
            resources.of_kind(Kind::Listener).filter_map(|(name, _)| name.split(':').next()).collect();
        assert_eq!(names.join(" "), open, "{defaults}");
        let reports: String = resources.refused.iter().map(|(_, _, why)| why.as_str()).collect();
        assert!(reports.contains(report) && reports.is_empty() == report.is_empty(), "{defaults}: {reports}");
    }
}

#[test]
fn the_built_in_proxy_closes_an_upstream_that_is_a_lambda_function() {
    let mut world = World { kind: Some(ProxyKind::TcpOnly), ..World::new() };
    let lambda = json!({ "Name": "builtin/aws/lambda", "Arguments": { "ARN": "arn:aws:lambda:us-east-1:1:function:f" } });
    world.write(
        json!({ "Kind": "service-defaults", "Name": "db", "Protocol": "http", "EnvoyExtensions": [lambda] }),
    );
    let upstreams = json!([{ "DestinationName": "db", "LocalBindPort": 2 }]);
    let resources =
        world.proxy("connect-proxy", json!({ "DestinationServiceName": "web", "Upstreams": upstreams }));
    assert!(resources.of_kind(Kind::Listener).all(|(name, _)| !name.starts_with("db")));
    assert!(resources.refused.iter().any(|(_, _, why)| why.contains("builtin/aws/lambda needs Envoy")));
}
