#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use crate::{IGNORED_SETTING, Kind, ProxyKind, Resources, peers::world::World};
use proxy_plan::{Chain, Discovery, Filter, Handler, Listener, Ppm, Resource};
use serde_json::{Value as Json, json};

const PLANNED: ProxyKind = ProxyKind::Planned { format: 1, has_bootstrap: true };

/// Builds inputs in which all services use `protocol`. Invalid entries are stored unchanged.
fn world(protocol: &str, entries: &[Json]) -> World {
    let mut world = World { kind: Some(PLANNED), default_allow: true, ..World::default() };
    let defaults = json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": protocol } });
    let has_defaults = entries.iter().any(|entry| entry["Kind"] == "proxy-defaults");
    for mut entry in entries.iter().cloned().chain((!has_defaults).then_some(defaults)) {
        if entry["Kind"] == "service-defaults" {
            entry["Protocol"] = protocol.into();
        }
        world
            .entries
            .push(entries::read(&entry).unwrap_or_else(|_| api::entry::decode(&entry).unwrap()).into());
    }
    world
}

fn extended(name: &str, arguments: Json) -> Json {
    let extensions = json!([{ "Name": name, "Arguments": arguments }]);
    json!({ "Kind": "service-defaults", "Name": "web", "EnvoyExtensions": extensions })
}

fn patch(kind: &str, direction: &str, services: Json) -> Json {
    let filter = json!({ "ResourceType": kind, "TrafficDirection": direction, "Services": services });
    json!({ "Patches": [{ "Op": "remove", "Path": "/metadata", "ResourceFilter": filter }] })
}

fn lambda(service: &str, arn: &str) -> Json {
    let extension = json!({ "Name": "builtin/aws/lambda", "Required": true, "Arguments": { "ARN": arn } });
    json!({ "Kind": "service-defaults", "Name": service, "EnvoyExtensions": [extension] })
}

const ARN: &str = "arn:aws:lambda:us-east-1:1:function:f";

/// A sidecar of `web` with the upstreams `api` and `db`, and an exposed path.
fn sidecar(world: &World, config: Json, of_db: Json) -> Resources {
    let upstreams = json!([
        { "DestinationName": "api", "LocalBindPort": 1 },
        { "DestinationName": "db", "LocalBindPort": 2, "Config": of_db },
    ]);
    let expose = json!({ "Paths": [{ "Path": "/up", "ListenerPort": 3, "LocalPathPort": 80 }] });
    let proxy = json!({ "DestinationServiceName": "web", "LocalServicePort": 80, "Upstreams": upstreams, "Config": config, "Expose": expose });
    world.configure("connect-proxy", proxy).resources.unwrap()
}

fn listeners(resources: &Resources) -> Vec<Listener> {
    let each = resources.decoded_plans().filter_map(|plan| match plan {
        Resource::Listener(listener) => Some(*listener),
        _ => None,
    });
    each.collect()
}

fn open(resources: &Resources) -> String {
    Vec::from_iter(resources.of_kind(Kind::Listener).filter_map(|(name, _)| name.split(':').next())).join(" ")
}

/// The clusters that have no endpoints, each shown as the first DNS label of its name.
fn empty_clusters(resources: &Resources) -> String {
    let each = resources.decoded_plans().filter_map(|plan| match plan {
        Resource::Cluster(c) if c.discovery == Discovery::Empty => Some(c.name.split('.').next()?.to_owned()),
        _ => None,
    });
    Vec::from_iter(each).join(" ")
}

/// Each chain of the last listener: its first address or server name, and whether it is open.
fn chains(resources: &Resources) -> Vec<(String, bool)> {
    let shown = |chain: &Chain| {
        let address = chain.matches.addresses.first().map(ToString::to_string);
        let name =
            address.or_else(|| Some(chain.matches.server_names.first()?.split('.').next()?.to_owned()));
        (name.unwrap_or_default(), chain.handler != Handler::Close)
    };
    listeners(resources)
        .iter()
        .rfind(|l| !l.name.starts_with("public"))
        .unwrap()
        .all_chains()
        .map(shown)
        .collect()
}

fn assert_names(resources: &Resources, setting: &str) {
    let reports = resources.reports();
    let names = |report: &String| report.contains("it refuses") && report.contains(setting);
    assert!(!reports.is_empty() && reports.iter().all(names), "{setting}: {reports:?}");
}

#[test]
fn an_extension_closes_its_side_even_if_it_is_not_required() {
    let (inbound, outbound) = ("api db exposed_path_up", "exposed_path_up public_listener");
    let authz = json!({ "Config": { "HttpService": { "Target": { "URI": "127.0.0.1:9191" } } } });
    let wasm = json!({ "PluginConfig": { "VmConfig": { "Code": { "Local": { "Filename": "/a.wasm" } } } } });
    for (name, arguments, expected) in [
        ("builtin/ext-authz", authz, inbound),
        ("builtin/wasm", wasm, inbound),
        ("builtin/lua", json!({ "Listener": "inbound", "Script": "x" }), inbound),
        ("builtin/lua", json!({ "Listener": "outbound", "Script": "x" }), outbound),
        ("custom/unknown", json!({}), inbound),
        ("builtin/property-override", patch("listener", "inbound", json!([])), inbound),
        ("builtin/property-override", patch("route", "outbound", json!([])), outbound),
        (
            "builtin/property-override",
            patch("cluster", "outbound", json!([{ "Name": "db" }])),
            "api exposed_path_up public_listener",
        ),
    ] {
        for protocol in ["tcp", "http"] {
            let resources =
                sidecar(&world(protocol, &[extended(name, arguments.clone())]), json!({}), json!({}));
            assert_eq!(open(&resources), expected, "{name} {arguments} {protocol}");
            assert_names(&resources, name);
        }
    }
}

#[test]
fn an_escape_hatch_closes_what_it_replaces() {
    for (key, of_upstream, expected, empty) in [
        ("envoy_public_listener_json", false, "api db exposed_path_up", ""),
        ("envoy_local_cluster_json", false, "api db exposed_path_up", "local_app"),
        ("envoy_listener_json", true, "api exposed_path_up public_listener", ""),
        ("envoy_cluster_json", true, "api exposed_path_up public_listener", ""),
    ] {
        let (world, hatch) = (world("http", &[]), json!({ key: "{}" }));
        let earlier = sidecar(&world, json!({}), json!({}));
        assert_eq!(
            (open(&earlier).as_str(), earlier.reports()),
            ("api db exposed_path_up public_listener", vec![])
        );
        let mut resources =
            if of_upstream { sidecar(&world, json!({}), hatch) } else { sidecar(&world, hatch, json!({})) };
        assert_names(&resources, key);
        // Simulate a build error. The fallback to the previous configuration must not restore listeners that now fail closed.
        resources
            .refused
            .extend(["db", "public_listener"].map(|name| (Kind::Listener, name.into(), String::new())));
        resources.keep(&earlier);
        assert_eq!(
            (open(&resources).as_str(), empty_clusters(&resources).as_str()),
            (expected, empty),
            "{key}"
        );
    }
}

#[test]
fn tls_settings_that_leave_nothing_to_negotiate_close_their_direction() {
    let mesh = |direction: &str, tls: &Json| json!({ "Kind": "mesh", "TLS": { direction: tls } });
    let cbc = json!({ "TLSMaxVersion": "TLSv1_2", "CipherSuites": ["TLS_RSA_WITH_AES_128_CBC_SHA"] });
    for tls in [json!({ "TLSMaxVersion": "TLSv1_1" }), cbc] {
        for (direction, expected) in
            [("Incoming", "api db exposed_path_up"), ("Outgoing", "exposed_path_up public_listener")]
        {
            let resources = sidecar(&world("tcp", &[mesh(direction, &tls)]), json!({}), json!({}));
            assert_eq!(open(&resources), expected, "{direction} {tls}");
            assert_names(&resources, "TLS versions and cipher suites");
        }
    }
    let usable = mesh("Incoming", &json!({ "TLSMaxVersion": "TLSv1_2" }));
    assert_eq!(sidecar(&world("tcp", &[usable]), json!({}), json!({})).refused, []);
}

#[test]
fn a_closed_upstream_of_a_transparent_proxy_does_not_pass_through() {
    for (entry, setting) in [
        (lambda("db", ARN), "builtin/aws/lambda"),
        (lambda("db", "invalid"), "builtin/aws/lambda"),
        (
            extended("builtin/property-override", patch("cluster", "outbound", json!([{ "Name": "db" }]))),
            "property-override",
        ),
    ] {
        let world = World { virtual_services: vec!["api", "db"], ..world("http", &[entry]) };
        let proxy = json!({ "DestinationServiceName": "web", "Mode": "transparent" });
        let resources = world.configure("connect-proxy", proxy).resources.unwrap();
        assert_eq!(
            chains(&resources),
            [("240.0.0.1".into(), true), ("240.0.0.2".into(), false), (String::new(), true)]
        );
        assert_names(&resources, setting);
        assert!(listeners(&resources).iter().all(|listener| listener.dual_stack));
    }
}

/// A sidecar's service name, its address, and its registered (IPv4, IPv6) address pairs.
type Registered<'a> = (&'a str, &'a str, &'a [(&'a str, &'a str)]);

/// A transparent proxy of `web`.
fn dual_stack(kind: ProxyKind, entries: &[Json], sidecars: &[Registered<'_>]) -> Resources {
    let mut world = World { kind: Some(kind), virtual_services: vec!["api", "db"], ..world("http", entries) };
    for (service, address, pairs) in sidecars {
        let tagged: Json =
            pairs.iter().map(|(v4, v6)| (crate::ipv6_tag(v4), json!({ "Address": v6 }))).collect();
        world.register(json!({
            "Service": "sidecar", "Kind": "connect-proxy", "Address": address, "Port": 20000, "TaggedAddresses": tagged,
            "Proxy": { "DestinationServiceName": service, "TransparentProxy": { "DialedDirectly": *service == "db" } },
        }));
    }
    let proxy = json!({ "DestinationServiceName": "web", "Mode": "transparent" });
    world.configure("connect-proxy", proxy).resources.unwrap()
}

/// The destination addresses that each filter chain of the outbound listener matches.
fn dialed(resources: &Resources) -> Vec<String> {
    let listener = listeners(resources).into_iter().find(|l| l.name.starts_with("outbound")).unwrap();
    let shown = |chain: &Chain| {
        let closed = (chain.handler == Handler::Close).then(|| "closed".to_owned());
        Vec::from_iter(chain.matches.addresses.iter().map(ToString::to_string).chain(closed)).join(" ")
    };
    listener.chains.iter().map(shown).collect()
}

#[test]
fn an_ipv6_address_leads_where_its_ipv4_counterpart_leads() {
    let api = [("240.0.0.1", "fd00::a"), ("10.0.0.1", "fd00::1"), ("240.0.0.2", "invalid")];
    let db = [("240.0.0.2", "fd00::b"), ("10.0.0.2", "fd00::2")];
    let sidecars = [("api", "10.0.0.1", &api[..]), ("db", "10.0.0.2", &db[..])];
    assert_eq!(
        dialed(&dual_stack(PLANNED, &[], &sidecars)),
        ["240.0.0.1 fd00::a", "10.0.0.2 fd00::2", "240.0.0.2 fd00::b"]
    );
    let without = sidecars.map(|(service, address, _)| (service, address, &[][..]));
    let envoy = |sidecars| dual_stack(ProxyKind::Envoy, &[], sidecars).version();
    assert_eq!(envoy(&sidecars), envoy(&without));
}

#[test]
fn a_service_without_instances_gets_its_ipv6_address_from_its_targets() {
    let redirect = json!({ "Kind": "service-resolver", "Name": "api", "Redirect": { "Service": "next" } });
    let resources = dual_stack(PLANNED, &[redirect], &[("next", "10.0.0.1", &[("240.0.0.1", "fd00::a")])]);
    assert_eq!(dialed(&resources), ["240.0.0.1 fd00::a", "240.0.0.2"]);
}

#[test]
fn a_service_cannot_take_the_ipv6_address_of_another() {
    let api = [("240.0.0.1", "fd00::b"), ("240.0.0.1", "fd00::2")];
    let sidecars = [
        ("api", "10.0.0.1", &api[..1]),
        ("api", "10.0.0.3", &api[1..]),
        ("db", "fd00::2", &[("240.0.0.2", "fd00::b")][..]),
    ];
    assert_eq!(
        dialed(&dual_stack(PLANNED, &[], &sidecars)),
        ["240.0.0.1", "fd00::2", "240.0.0.2", "fd00::b closed"]
    );
}

#[test]
fn a_closed_chain_of_a_gateway_keeps_its_server_name() {
    let resources =
        world("http", &[lambda("web", ARN)]).configure("terminating-gateway", json!({})).resources.unwrap();
    assert_eq!(chains(&resources), [("web".into(), false), (String::new(), true)]);
    assert_eq!(empty_clusters(&resources), "web", "the last chain finds clusters by SNI");
    assert_names(&resources, "builtin/aws/lambda");

    let sds = json!({ "SDS": { "ClusterName": "sds", "CertResource": "c" } });
    let services = json!([{ "Name": "db", "Hosts": ["db.example"], "TLS": sds }, { "Name": "api" }]);
    let listeners = json!([{ "Port": 443, "Protocol": "http", "Services": services }]);
    let entry =
        json!({ "Kind": "ingress-gateway", "Name": "p", "TLS": { "Enabled": true }, "Listeners": listeners });
    let resources = world("http", &[entry]).configure("ingress-gateway", json!({})).resources.unwrap();
    assert_eq!(chains(&resources), [("db".into(), false), (String::new(), true)]);
    assert_names(&resources, "SDS");
}

#[test]
fn an_extension_of_a_gateway_closes_it_on_either_side() {
    let listeners = json!([{ "Name": "l", "Port": 443, "Protocol": "http" }]);
    let rules = json!([{ "Filters": { "DirectResponse": { "Status": 200 } } }]);
    let gateway = json!({ "Kind": "api-gateway", "Name": "p", "Listeners": listeners });
    let route = json!({ "Kind": "http-route", "Name": "r", "Parents": [{ "Name": "p" }], "Rules": rules });
    for kind in ["api-gateway", "terminating-gateway"] {
        for (wanted, side) in [(kind, "inbound"), (kind, "outbound"), ("connect-proxy", "inbound")] {
            let lua = json!({ "Name": "builtin/lua", "Arguments": { "ProxyType": wanted, "Listener": side, "Script": "x" } });
            let mut world = world(
                "http",
                &[json!({ "Kind": "proxy-defaults", "Name": "global", "EnvoyExtensions": [lua] })],
            );
            world.write(gateway.clone());
            world.write(route.clone());
            let resources = world.configure(kind, json!({})).resources.unwrap();
            assert_eq!(open(&resources).is_empty(), wanted == kind, "{kind} {wanted} {side}");
            if wanted == kind {
                assert_names(&resources, "builtin/lua");
            }
        }
    }
}

#[test]
fn settings_that_control_no_access_are_reported_and_ignored() {
    let otel = json!({ "Config": { "GrpcService": { "Target": { "URI": "127.0.0.1:4317" } } } });
    let logs = json!({ "Enabled": true, "TextFormat": "%PROTOCOL% %UPSTREAM_PROTOCOL%" });
    let headers = json!({ "Set": { "a": "%DOWNSTREAM_TLS_CIPHER%", "b": "%PROTOCOL%" } });
    let mut world = world(
        "http",
        &[
            extended("builtin/otel-access-logging", otel),
            json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" }, "AccessLogs": logs }),
            json!({ "Kind": "service-router", "Name": "db", "Routes": [{ "Destination": { "RequestHeaders": headers } }] }),
        ],
    );
    let keys = [
        "envoy_dogstatsd_url",
        "envoy_extra_static_clusters_json",
        "envoy_extra_static_listeners_json",
        "envoy_extra_stats_sinks_json",
        "envoy_listener_tracing_json",
        "envoy_statsd_url",
        "envoy_telemetry_collector_bind_socket_dir",
        "envoy_tracing_json",
    ];
    let of_bootstrap = ["envoy_prometheus_bind_addr", "envoy_stats_bind_addr"];
    for has_bootstrap in [true, false] {
        world.kind = Some(ProxyKind::Planned { format: 1, has_bootstrap });
        let resources =
            sidecar(&world, keys.iter().chain(&of_bootstrap).map(|key| (*key, "x")).collect(), json!({}));
        assert_eq!(open(&resources), "api db exposed_path_up public_listener");
        let others = ["%DOWNSTREAM_TLS_CIPHER%", "%UPSTREAM_PROTOCOL%", "builtin/otel-access-logging"];
        let all = keys.iter().chain(&others).chain(of_bootstrap.iter().filter(|_| !has_bootstrap));
        let mut expected: Vec<_> = all.map(|name| format!("({name}): {IGNORED_SETTING}")).collect();
        expected.sort();
        assert_eq!(resources.reports(), expected);
    }
}

#[test]
fn faults_and_tracing_are_part_of_the_plan() {
    let tracing = json!({ "Address": "127.0.0.1:4317", "Sampling": 50 });
    let world = world(
        "http",
        &[
            extended("praetor/fault", json!({ "Abort": { "Status": 503 } })),
            json!({ "Kind": "proxy-defaults", "Name": "global", "Config": { "protocol": "http" }, "Tracing": tracing }),
        ],
    );
    let resources = sidecar(&world, json!({}), json!({}));
    let shown = |listener: &Listener| {
        let http = listener.chains[0].http().unwrap();
        (matches!(http.filters.last(), Some(Filter::Fault(_))), http.tracing.as_ref().unwrap().sampling)
    };
    let half = Ppm(500_000);
    assert_eq!(
        Vec::from_iter(listeners(&resources).iter().map(shown)),
        [(false, half), (false, half), (false, Ppm(0)), (true, half)]
    );
    assert!(resources.has_cluster("local_otel_tracing") && resources.refused.is_empty());
}

#[test]
fn a_later_format_gets_ours() {
    let ours = ProxyKind::Planned { format: proxy_plan::FORMAT, has_bootstrap: false };
    assert_eq!(ProxyKind::planned(std::num::NonZeroU32::MAX, false), ours);
}
