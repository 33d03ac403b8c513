//! Work and memory grow in proportion to the input, or the input is refused.

use crate::{
    Import, InputError, Options, Source,
    budget::{Budget, Cost},
    conversion::convert_within,
    testing::file,
};
use serde_json::{Value as Json, json};
use std::rc::Rc;

fn object(version: &str, kind: &str, name: &str, spec: Json) -> String {
    let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name, "namespace": namespace }, "spec": spec }).to_string()
}

fn networking(kind: &str, name: &str, spec: Json) -> String {
    object("networking.istio.io/v1", kind, name, spec)
}

fn policy(name: &str, spec: Json) -> String {
    object("security.istio.io/v1", "AuthorizationPolicy", name, spec)
}

fn app_mesh(kind: &str, name: &str, spec: Json) -> String {
    object("appmesh.k8s.aws/v1beta2", kind, name, spec)
}

fn list(count: usize, item: impl Fn(usize) -> Json) -> Json {
    (0..count).map(item).collect()
}

fn repeat(count: usize, text: impl Fn(usize) -> String) -> String {
    (0..count).map(text).collect()
}

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";

fn http_route(spec: Json) -> String {
    object(GATEWAY_API, "HTTPRoute", "web", spec)
}

fn rules(count: usize) -> Json {
    list(
        count,
        |i| json!({ "matches": [{ "path": { "value": format!("/{i}") } }], "backendRefs": [{ "name": "web" }] }),
    )
}

fn names(count: usize) -> Json {
    list(count, |i| format!("s{i}").into())
}

fn hosts(count: usize) -> Json {
    list(count, |i| format!("h{i}.example.com").into())
}

fn routes(count: usize) -> Json {
    list(
        count,
        |i| json!({ "match": [{ "uri": { "exact": format!("/{i}") } }], "route": [{ "destination": { "host": "web" } }] }),
    )
}

fn gateway(count: usize) -> String {
    let server = |i: usize| json!({ "port": { "number": 1000 + i, "name": format!("p{i}"), "protocol": "HTTP" }, "hosts": ["*"] });
    networking("Gateway", "gw", json!({ "selector": { "istio": "edge" }, "servers": list(count, server) }))
}

/// Manifests of a Service and a Deployment named `{namespace}/s{i}`, with a service account of the same name.
fn workload(namespace: &str, i: usize, app: &str) -> String {
    let (name, labels) = (format!("{namespace}/s{i}"), json!({ "app": app }));
    let pod = json!({ "metadata": { "labels": labels }, "spec": { "serviceAccountName": format!("s{i}") } });
    object("v1", "Service", &name, json!({ "selector": labels, "ports": [{ "name": "http", "port": 80 }] }))
        + &object("apps/v1", "Deployment", &name, json!({ "template": pod }))
}

/// Manifests of `count` services, each in its own namespace and with an AuthorizationPolicy for one source.
fn mesh(count: usize, action: &str, source: impl Fn(usize) -> Json) -> String {
    repeat(count, |i| {
        let (namespace, app) = (format!("team-{i}-x"), format!("s{i}"));
        let spec = json!({ "selector": { "matchLabels": { "app": app } }, "action": action, "rules": [{ "from": [{ "source": source(i + 1) }] }] });
        workload(&namespace, i, &app) + &policy(&format!("{namespace}/p"), spec)
    })
}

fn nodes(count: usize, more: &Json) -> String {
    repeat(count, |i| {
        let (name, mut spec) = (format!("s{i}"), more.clone());
        spec["listeners"] = json!([{ "portMapping": { "port": 80, "protocol": "http" } }]);
        spec["serviceDiscovery"] = json!({ "dns": { "hostname": format!("{name}.default") } });
        let provider = json!({ "provider": { "virtualNode": { "virtualNodeRef": { "name": name } } } });
        app_mesh("VirtualNode", &name, spec) + &app_mesh("VirtualService", &name, provider)
    })
}

/// Manifests of a virtual router and of the virtual services `v0`, `v1`, ... that use it.
fn router(routes: usize, services: usize) -> String {
    let action = json!({ "weightedTargets": [{ "virtualNodeRef": { "name": "s0" }, "weight": 1 }] });
    let routes = list(
        routes,
        |i| json!({ "httpRoute": { "match": { "prefix": format!("/{i}/") }, "action": action } }),
    );
    let provider = json!({ "provider": { "virtualRouter": { "virtualRouterRef": { "name": "r" } } } });
    nodes(1, &json!({}))
        + &app_mesh("VirtualRouter", "r", json!({ "routes": routes }))
        + &repeat(services, |i| app_mesh("VirtualService", &format!("v{i}"), provider.clone()))
}

fn run(text: &str, budget: Budget) -> (Result<Import, InputError>, Cost) {
    let source = if text.contains("appmesh") { Source::AppMesh } else { Source::Istio };
    let budget = Rc::new(budget);
    (convert_within(source, &[file("in", text)], &Options::default(), &budget), budget.used())
}

type Shape = (&'static str, fn(usize) -> String);

const LINEAR: [Shape; 7] = [
    ("suffix of principals", |n| mesh(n, "ALLOW", |i| json!({ "principals": [format!("*/sa/s{i}")] }))),
    ("prefix of principals", |n| {
        mesh(n, "ALLOW", |i| json!({ "principals": [format!("cluster.local/ns/team-{i}-x/sa/s*")] }))
    }),
    ("prefix of namespaces", |n| mesh(n, "ALLOW", |i| json!({ "namespaces": [format!("team-{i}-*")] }))),
    ("negated suffix", |n| mesh(n, "DENY", |i| json!({ "notPrincipals": [format!("*/sa/s{i}")] }))),
    ("routes", |n| networking("VirtualService", "web", json!({ "hosts": ["web"], "http": routes(n) }))),
    ("hosts of a ServiceEntry", |n| {
        networking(
            "ServiceEntry",
            "e",
            json!({ "hosts": hosts(n), "ports": [{ "number": 443, "protocol": "TLS" }] }),
        )
    }),
    ("nodes", |n| nodes(n, &json!({}))),
];

/// Inputs whose output or work is quadratic in their size `n`.
const PRODUCTS: [Shape; 20] = [
    ("hosts and routes at a gateway", |n| {
        gateway(1)
            + &networking(
                "VirtualService",
                "web",
                json!({ "hosts": hosts(n), "gateways": ["gw"], "http": routes(n) }),
            )
    }),
    ("parents and rules", |n| {
        http_route(
            json!({ "parentRefs": list(n, |i| json!({ "kind": "Service", "name": format!("s{i}") })), "rules": rules(n) }),
        )
    }),
    ("listeners and rules", |n| {
        let listeners = list(
            n,
            |i| json!({ "name": format!("l{i}"), "port": 80, "protocol": "HTTP", "hostname": format!("h{i}.example.com") }),
        );
        object(GATEWAY_API, "Gateway", "gw", json!({ "gatewayClassName": "istio", "listeners": listeners }))
            + &http_route(json!({ "parentRefs": [{ "name": "gw" }], "rules": rules(n) }))
    }),
    ("both sides of a grant", |n| {
        let from = list(
            n,
            |i| json!({ "group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": format!("n{i}") }),
        );
        object(
            GATEWAY_API,
            "ReferenceGrant",
            "g",
            json!({ "from": from, "to": list(n, |i| json!({ "group": "", "kind": "Service", "name": format!("s{i}") })) }),
        )
    }),
    ("gateway routes and routes", |n| {
        let action = json!({ "target": { "virtualService": { "virtualServiceRef": { "name": "v0" } } } });
        let route = |i| {
            app_mesh(
                "GatewayRoute",
                &format!("g{i}"),
                json!({ "httpRoute": { "match": { "prefix": format!("/g{i}/") }, "action": action } }),
            )
        };
        let listeners = json!([{ "portMapping": { "port": 80, "protocol": "http" } }]);
        router(n, 1)
            + &app_mesh("VirtualGateway", "gw", json!({ "listeners": listeners }))
            + &repeat(n, route)
    }),
    ("delegates", |n| {
        let matches = list(n, |i| json!({ "headers": { "tenant": { "exact": format!("t{i}") } } }));
        networking(
            "VirtualService",
            "root",
            json!({ "hosts": ["web"], "http": [{ "match": matches, "delegate": { "name": "d" } }] }),
        ) + &networking("VirtualService", "d", json!({ "http": routes(n) }))
    }),
    ("roots of a delegate", |n| {
        let root = |i| {
            networking(
                "VirtualService",
                &format!("s{i}"),
                json!({ "hosts": [format!("s{i}")], "http": [{ "delegate": { "name": "d" } }] }),
            )
        };
        repeat(n, root) + &networking("VirtualService", "d", json!({ "http": routes(n) }))
    }),
    ("hosts and routes", |n| {
        networking("VirtualService", "web", json!({ "hosts": names(n), "http": routes(n) }))
    }),
    ("namespaces and routes", |n| {
        networking(
            "VirtualService",
            "web",
            json!({ "hosts": ["web"], "exportTo": names(n), "http": routes(n) }),
        )
    }),
    ("listeners and routes", |n| {
        gateway(n)
            + &networking(
                "VirtualService",
                "web",
                json!({ "hosts": ["*"], "gateways": ["gw"], "http": routes(n) }),
            )
    }),
    ("gateways and routes", |n| {
        networking(
            "VirtualService",
            "web",
            json!({ "hosts": ["*"], "gateways": names(n), "http": routes(n) }),
        )
    }),
    ("matches and destinations", |n| {
        let matches = list(n, |i| json!({ "uri": { "exact": format!("/{i}") } }));
        let route = list(n, |i| json!({ "destination": { "host": format!("s{i}") }, "weight": 1 }));
        networking(
            "VirtualService",
            "web",
            json!({ "hosts": ["web"], "http": [{ "match": matches, "route": route }] }),
        )
    }),
    ("hosts and ports", |n| {
        networking(
            "ServiceEntry",
            "e",
            json!({ "hosts": hosts(n), "ports": list(n, |i| json!({ "number": i + 1, "protocol": "TLS" })) }),
        )
    }),
    ("namespaces and ServiceEntries", |n| {
        let entry = |i| json!({ "hosts": [format!("h{i}.example.com")], "ports": [{ "number": 443, "protocol": "TLS" }] });
        networking(
            "Sidecar",
            "istio-system/all",
            json!({ "outboundTrafficPolicy": { "mode": "REGISTRY_ONLY" } }),
        ) + &repeat(n, |i| {
            workload(&format!("n{i}"), i, "a") + &networking("ServiceEntry", &format!("e{i}"), entry(i))
        })
    }),
    ("namespaces and policies", |n| {
        let spec = |i| json!({ "rules": [{ "from": [{ "source": { "namespaces": [format!("n{i}")] } }] }] });
        repeat(n, |i| workload(&format!("n{i}"), i, "a") + &policy(&format!("istio-system/p{i}"), spec(i)))
    }),
    ("denied wildcards", |n| mesh(n, "DENY", |i| json!({ "principals": [format!("*/sa/s{i}")] }))),
    ("callers and paths", |n| {
        let paths = list(n, |i| format!("/{i}").into());
        let rule = json!({ "from": [{ "source": { "namespaces": names(n) } }], "to": [{ "operation": { "paths": paths } }] });
        policy("p", json!({ "selector": { "matchLabels": { "app": "web" } }, "rules": [rule] }))
    }),
    ("Services and pods", |n| repeat(n, |i| workload("default", i, "same"))),
    ("nodes and backends", |n| nodes(n, &json!({ "backendGroups": [{ "name": "*" }] }))),
    ("services of a router", |n| router(n, n)),
];

fn cost(text: &str) -> Cost {
    let (result, cost) = run(text, Budget::default());
    result.map(|_| cost).unwrap()
}

#[test]
fn four_times_the_input_costs_about_four_times_as_much() {
    for (name, shape) in LINEAR {
        let (small, large) = (cost(&shape(50)), cost(&shape(200)));
        assert!(
            large.steps < 5 * small.steps && large.bytes < 5 * small.bytes,
            "{name}: {small:?}, {large:?}"
        );
    }
}

#[test]
fn products_are_refused_with_the_limit_and_an_object() {
    let limit = Cost { bytes: 8 << 20, steps: 2_000_000 };
    for (name, shape) in PRODUCTS {
        assert!(run(&shape(10), Budget::new(limit)).0.is_ok(), "{name}");
        let error = run(&shape(400), Budget::new(limit)).0.err().expect(name).to_string();
        let names_limit = ["8 MiB of memory", "2000000 steps"].iter().any(|limit| error.contains(limit));
        assert!(names_limit && error.contains(" at in:1 needs the most"), "{name}: {error}");
    }
}

#[test]
fn many_values_and_documents_are_refused() {
    let limit = Cost { bytes: 1 << 20, steps: usize::MAX };
    let typed_list = format!("{{apiVersion: v1, kind: PodList, items: [{}]}}", "{},".repeat(5_000));
    for text in ["- a: 1\n".repeat(20_000), "[1]".repeat(20_000), "---\n".repeat(50_000), typed_list] {
        let error = run(&text, Budget::new(limit)).0.err().unwrap().to_string();
        assert!(error.contains("1 MiB of memory, and in needs the most"), "{error}");
    }
    let error = run(&format!("\n[{}a]", "1,".repeat(1_000_000)), Budget::default()).0.err().unwrap();
    assert_eq!(error.to_string(), "in:2: a list or map has more than 1000000 items; split it");
}

#[test]
fn a_collection_beyond_the_limit_is_refused_before_it_is_parsed() {
    let items = |item: &str| item.repeat(1_000_001);
    for text in [
        format!("items:\n{}", items("- id: 1\n")),
        format!("data:\n{}", items("  a: 1\n")),
        format!("{{\"items\":\n[{}1]}}", "1,".repeat(1_000_000)),
    ] {
        let (result, cost) = run(&text, Budget::default());
        assert_eq!(
            result.err().unwrap().to_string(),
            "in:2: a list or map has more than 1000000 items; split it"
        );
        assert!(cost.bytes < text.len() + (1 << 20), "{cost:?}");
    }
}

#[test]
fn a_delegate_is_charged_only_for_matches_that_intersect() {
    let input = |root: fn(usize) -> Json| {
        let rule = json!({ "match": list(100, root), "delegate": { "name": "d" } });
        networking("VirtualService", "root", json!({ "hosts": ["web"], "http": [rule] }))
            + &networking("VirtualService", "d", json!({ "http": routes(100) }))
    };
    let budget = || Budget::new(Cost { bytes: 8 << 20, steps: usize::MAX });
    assert!(run(&input(|i| json!({ "uri": { "exact": format!("/{i}") } })), budget()).0.is_ok());
    let product = input(|i| json!({ "headers": { "tenant": { "exact": format!("t{i}") } } }));
    assert!(matches!(run(&product, budget()).0, Err(InputError::TooComplex { .. })));
}

#[test]
fn a_conversion_that_runs_out_at_any_point_has_no_result() {
    for case in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/cases")).unwrap() {
        let text = std::fs::read_to_string(case.unwrap().path().join("in.yaml")).unwrap();
        let text = if text.contains("meshName") { format!("{text}\n# appmesh") } else { text };
        let needed = cost(&text);
        for part in 0..40 {
            for limit in [
                Cost { bytes: needed.bytes * part / 40, steps: usize::MAX },
                Cost { bytes: usize::MAX, steps: needed.steps * part / 40 },
            ] {
                assert!(
                    matches!(run(&text, Budget::new(limit)).0, Err(InputError::TooComplex { .. })),
                    "{limit:?}: {text}"
                );
            }
        }
    }
}
