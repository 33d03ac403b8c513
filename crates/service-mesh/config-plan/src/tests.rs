use super::*;
use report::Action;
use serde_json::{Value as Json, json};
use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};
use types::{
    Tenancy,
    entry::{ConfigEntry, EntryKind},
    record::{CheckServiceNode, NodeService, ServiceKind, ServiceProxy, Upstream},
};

/// Permissions that hide the entries with this name.
struct Hides(&'static str);

impl Permissions for Hides {
    fn may_read(&self, _: EntryKind, _: &Tenancy, name: &str) -> bool {
        name != self.0
    }
    fn may_write(&self, _: &ConfigEntry) -> bool {
        true
    }
}

fn entry(kind: &str, name: &str, mut body: Json) -> Arc<ConfigEntry> {
    (body["Kind"], body["Name"]) = (kind.into(), name.into());
    Arc::new(entries::read(&body).unwrap())
}

fn intention(source: &str, destination: &str, decision: Json) -> Arc<ConfigEntry> {
    let key = if decision.is_string() { "Action" } else { "Permissions" };
    entry("service-intentions", destination, json!({ "Sources": [{ "Name": source, key: decision }] }))
}

fn router(http: Json, to: Json) -> Arc<ConfigEntry> {
    entry("service-router", "api", json!({ "Routes": [{ "Match": { "HTTP": http }, "Destination": to }] }))
}

fn row(service: NodeService) -> CheckServiceNode {
    CheckServiceNode { node: Arc::default(), service: Arc::new(service), checks: Default::default() }
}

fn sidecar(name: &str, mode: &str, upstreams: &[&str]) -> CheckServiceNode {
    let upstreams = upstreams
        .iter()
        .map(|name| Upstream { destination_name: (*name).into(), ..Upstream::default() })
        .collect();
    let proxy = ServiceProxy {
        destination_service_name: name.into(),
        mode: mode.into(),
        upstreams,
        ..ServiceProxy::default()
    };
    row(NodeService { kind: ServiceKind::ConnectProxy, proxy: Some(proxy.into()), ..NodeService::default() })
}

/// `web` calls `api` over HTTP, under default allow.
fn cluster(stored: &[Arc<ConfigEntry>]) -> Cluster {
    let gateway =
        |name: &str, kind| row(NodeService { service: name.into(), kind, ..NodeService::default() });
    Cluster {
        datacenter: "dc1".into(),
        partition: "default".into(),
        partitions: ["default".into()].into(),
        namespaces: [Tenancy::default()].into(),
        entries: [&[entry("proxy-defaults", "global", json!({ "Config": { "protocol": "http" } }))], stored]
            .concat(),
        instances: vec![
            sidecar("web", "", &["api"]),
            sidecar("api", "", &[]),
            sidecar("pay", "", &[]),
            gateway("edge", ServiceKind::ApiGateway),
            gateway("ingress", ServiceKind::IngressGateway),
        ],
        default_allow: true,
        ..Cluster::default()
    }
}

fn write(cluster: &Cluster, entries: &[Arc<ConfigEntry>]) -> Plan {
    write_in_steps(cluster, entries).0
}

/// Returns the plan, and how often it has paused.
fn write_in_steps(cluster: &Cluster, entries: &[Arc<ConfigEntry>]) -> (Plan, usize) {
    let proposals: Vec<_> =
        entries.iter().map(|entry| Proposal { entry: entry.clone(), is_deletion: false }).collect();
    let mut work = pin!(plan(cluster, &proposals, &Hides("pay")));
    let mut pauses = 0;
    loop {
        match work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(plan) => return (plan.unwrap(), pauses),
            Poll::Pending => pauses += 1,
        }
    }
}

fn calls(cluster: &Cluster, entries: &[Arc<ConfigEntry>]) -> Vec<String> {
    let line = |call: &report::Call| {
        let after: Vec<_> = call.after.iter().map(|one| format!("{} {:?}", one.target, one.access)).collect();
        format!(
            "{:?} {}>{} {}: {}",
            call.effects,
            call.source,
            call.destination,
            call.request,
            after.join("; ")
        )
    };
    write(cluster, entries).calls.iter().map(line).collect()
}

#[test]
fn requests_are_named_as_the_caller_sends_them() {
    let stored =
        [router(json!({ "PathPrefix": "/pay/" }), json!({ "Service": "pay", "PrefixRewrite": "/" }))];
    let permissions = json!([
        { "Action": "allow", "HTTP": { "PathExact": "/admin/health" } },
        { "Action": "deny", "HTTP": { "PathPrefix": "/admin", "Methods": ["PUT"] } },
    ]);
    let found = calls(&cluster(&stored), &[intention("web", "pay", permissions)]);
    assert_eq!(found, ["{Denied} web>api PUT /pay/admin* except /pay/admin/health: pay Denied"]);
}

#[test]
fn a_condition_that_is_not_evaluated_is_still_compared() {
    let header = |value: &str| json!({ "Header": [{ "Name": "x", "Exact": value }] });
    let denies = |value| intention("web", "api", json!([{ "Action": "deny", "HTTP": header(value) }]));
    assert_eq!(calls(&cluster(&[denies("a")]), &[denies("b")]), ["{Conditions} web>api : api Conditional"]);
    assert_eq!(calls(&cluster(&[denies("a")]), &[denies("a")]), [""; 0]);

    let closed = cluster(&[intention("*", "pay", "deny".into())]);
    let canary = router(header("a"), json!({ "Service": "pay" }));
    assert_eq!(
        calls(&closed, &[canary]),
        ["{Denied, Rerouted} web>api : pay if header x is \"a\" Denied; api Allowed"]
    );
    let failover =
        entry("service-resolver", "api", json!({ "Failover": { "*": { "Datacenters": ["dc2"] } } }));
    assert_eq!(
        calls(&closed, &[failover]),
        ["{Rerouted} web>api : api Allowed; api in dc2 on failover 1 Allowed"]
    );
}

#[test]
fn a_hidden_intention_is_unknown() {
    let filtered = Cluster { is_filtered: true, ..cluster(&[]) };
    assert_eq!(
        calls(&filtered, &[router(json!({}), json!({ "Service": "pay" }))]),
        ["{Rerouted} web>api : pay Unknown"]
    );
}

#[test]
fn gateways_are_callers() {
    let gateway = |name: &str| {
        entry(
            "api-gateway",
            "edge",
            json!({ "Listeners": [{ "Name": name, "Port": 80, "Protocol": "http" }] }),
        )
    };
    let route = |name: &str, hosts: Json, matches: Json| {
        let rules = json!([{ "Matches": matches, "Services": [{ "Name": name }] }]);
        entry(
            "http-route",
            name,
            json!({ "Parents": [{ "Name": "edge", "SectionName": "l" }], "Hostnames": hosts, "Rules": rules }),
        )
    };
    let stored = cluster(&[gateway("l"), route("api", json!([]), json!([]))]);
    let narrow =
        route("pay", json!(["pay.test"]), json!([{ "Path": { "Match": "prefix", "Value": "/v1" } }]));
    let expected =
        ["{Denied} edge>pay.test:80 /* except /v1*: ", "{Rerouted} edge>pay.test:80 /v1*: pay Allowed"];
    assert_eq!(calls(&stored, &[narrow]), expected);
    assert_eq!(calls(&stored, &[gateway("renamed")]), ["{Denied} edge>*:80 : "]);
    assert_eq!(write(&stored, &[gateway("renamed")]).new_problems[0].entry, "http-route/api");

    let listeners =
        json!({ "Listeners": [{ "Port": 80, "Protocol": "http", "Services": [{ "Name": "*" }] }] });
    let found = calls(
        &stored,
        &[entry("ingress-gateway", "ingress", listeners), intention("ingress", "web", "deny".into())],
    );
    assert_eq!(found, ["{Allowed} ingress>api : api Allowed", "{Allowed} ingress>pay : pay Allowed"]);
}

#[test]
fn transparent_proxies_are_not_compared_pair_by_pair() {
    // Comparing every pair of these services would exceed the budget.
    let instances = (0..1500).map(|n| sidecar(&format!("s{n}"), "transparent", &[])).collect();
    let large = Cluster { instances, ..cluster(&[]) };
    let one = write(&large, &[intention("s7", "*", "deny".into())]);
    assert_eq!((one.calls.len(), one.truncated), (1499, false));
    assert!(write(&large, &[intention("*", "*", "deny".into())]).truncated);
}

#[test]
fn changes_are_ordered_so_that_the_servers_accept_them() {
    let defaults = |protocol: &str| entry("service-defaults", "api", json!({ "Protocol": protocol }));
    let permissions = intention("web", "api", json!([{ "Action": "deny", "HTTP": { "PathPrefix": "/" } }]));
    let order = |plan: Plan| {
        Vec::from_iter(plan.changes.iter().map(|change| (change.position, change.error.is_empty())))
    };
    assert_eq!(
        order(write(&cluster(&[defaults("tcp")]), &[permissions.clone(), defaults("http")])),
        [(1, true), (0, true)]
    );
    let stored = cluster(&[permissions]);
    assert_eq!(
        order(write(&stored, &[defaults("tcp"), intention("web", "api", "deny".into())])),
        [(1, true), (0, true)]
    );
    assert_eq!(order(write(&stored, &[defaults("tcp")])), [(0, false)]);
    // Removing the `web` source makes it fall back to the wildcard intention, so the wildcard deny must be written first.
    let moved = [
        intention("pay", "api", "allow".into()),
        intention("*", "*", "deny".into()),
        intention("api", "pay", "allow".into()),
    ];
    assert_eq!(order(write(&stored, &moved)), [(2, true), (1, true), (0, true)]);
}

#[test]
fn a_difference_names_sources_and_hides_keys() {
    let certificate =
        |key: &str| entry("file-system-certificate", "c", json!({ "Certificate": "c", "PrivateKey": key }));
    let stored = cluster(&[intention("web", "api", "deny".into()), certificate("old")]);
    let plan = write(&stored, &[certificate("new"), intention("web", "api", "allow".into())]);
    let expected = json!([
        [{ "Path": "PrivateKey", "Before": "(hidden)", "After": "(hidden)" }],
        [{ "Path": "Sources[web].Action", "Before": "deny", "After": "allow" }],
    ]);
    assert_eq!(json!(Vec::from_iter(plan.changes.iter().map(|change| &change.fields))), expected);
    assert!(write(&stored, &stored.entries).changes.iter().all(|change| change.action == Action::None));
}

#[test]
fn a_change_that_may_deny_requests_says_so() {
    let route = |regex: &str, to: &str| json!({ "Match": { "HTTP": { "PathRegex": regex } }, "Destination": { "Service": to } });
    let routes = |routes: Json| entry("service-router", "api", json!({ "Routes": routes }));
    let (narrow, wide) = (route("/a/b.*", "api"), route("/a.*", "pay"));
    let needs_header = json!([{ "Action": "deny", "HTTP": { "Header": [{ "Name": "x", "Present": true, "Invert": true }] } }]);
    let removal = json!({ "Remove": ["x"] });
    let split = json!({ "Splits": [{ "Weight": 100, "RequestHeaders": { "Set": { "x": "%PROTOCOL%" } } }] });
    let subset = json!({ "DefaultSubset": "v2", "Subsets": { "v2": { "Filter": "Service.Meta.v == 2" } } });
    for (stored, change, effects) in [
        (routes(json!([narrow, wide])), routes(json!([wide, narrow])), "{Rerouted, Conditions}"),
        (routes(json!([narrow, wide])), routes(json!([wide])), "{Rerouted, Conditions}"),
        (
            intention("web", "api", needs_header.clone()),
            router(json!({}), json!({ "RequestHeaders": removal })),
            "{Denied}",
        ),
        (intention("web", "api", needs_header), entry("service-splitter", "api", split), "{Conditions}"),
        (routes(json!([])), router(json!({}), json!({ "Service": "gone" })), "{Denied}"),
        (routes(json!([])), entry("service-resolver", "api", subset), "{Denied}"),
    ] {
        let found = calls(&cluster(&[stored, intention("*", "pay", "deny".into())]), &[change]);
        assert!(matches!(&found[..], [one] if one.starts_with(effects)), "{effects}: {found:?}");
    }
}

#[test]
fn instances_of_one_service_may_call_an_upstream_in_different_ways() {
    let (mut mixed, mut tcp) = (cluster(&[]), sidecar("web", "", &["api"]));
    let upstream = &mut Arc::make_mut(&mut tcp.service).proxy.as_mut().unwrap().upstreams[0];
    upstream.config = Some(types::Opaque::from_json(&json!({ "protocol": "tcp" })));
    mixed.instances.push(tcp);
    let found = calls(
        &mixed,
        &[router(json!({}), json!({ "Service": "pay" })), intention("web", "api", "deny".into())],
    );
    assert_eq!(found, ["{Denied} web>api over TCP : api Denied", "{Rerouted} web>api : pay Allowed"]);
}

#[test]
fn an_update_that_only_reorders_sources_says_so() {
    let allows = |names: [&str; 2]| {
        let sources = names.map(|name| json!({ "Name": name, "Action": "allow" }));
        [entry("service-intentions", "api", json!({ "Sources": sources }))]
    };
    let plan = write(&cluster(&allows(["a", "b"])), &allows(["b", "a"]));
    assert_eq!(
        json!(plan.changes[0].fields),
        json!([{ "Path": "Sources", "Before": ["a", "b"], "After": ["b", "a"] }])
    );
}

#[test]
fn a_missing_target_may_be_hidden() {
    for is_filtered in [false, true] {
        let plan = write(
            &Cluster { is_filtered, ..cluster(&[]) },
            &[router(json!({}), json!({ "Service": "gone" }))],
        );
        assert_eq!(plan.new_problems[0].message.contains("ACLs"), is_filtered);
    }
}

#[test]
fn a_plan_pauses_for_each_entry_and_each_class_of_requests() {
    let entries = (0..100).map(|n| intention("web", &format!("s{n}"), json!("deny"))).collect();
    let route = |n| json!({ "Match": { "HTTP": { "PathExact": format!("/{n}") } }, "Destination": { "Service": "pay" } });
    let routes = entry("service-router", "api", json!({ "Routes": (0..100).map(route).collect::<Json>() }));
    for entries in [entries, vec![routes]] {
        assert!(write_in_steps(&cluster(&[]), &entries).1 >= 100);
    }
}

#[test]
fn a_call_that_may_fail_while_the_change_spreads_is_named() {
    let to = |service: &str| router(json!({ "PathPrefix": "/x" }), json!({ "Service": service }));
    let access = |service, action: &str| intention("web", service, action.into());
    let mut stored = cluster(&[to("one"), access("one", "allow"), access("two", "allow")]);
    stored.instances.extend(["one", "two"].map(|name| sidecar(name, "", &[])));
    let may_fail = |entries: &[_]| {
        Vec::from_iter(write(&stored, entries).calls.iter().map(|call| call.may_fail_meanwhile))
    };
    assert_eq!(may_fail(&[to("two")]), [false]);
    assert_eq!(may_fail(&[to("two"), access("one", "deny")]), [true]);
}

#[test]
fn changes_without_a_valid_order_are_accepted_together() {
    let protocol = |name, protocol: &str| entry("service-defaults", name, json!({ "Protocol": protocol }));
    let stored = cluster(&[router(json!({ "PathPrefix": "/x" }), json!({ "Service": "two" }))]);
    let outcome = |entries: &[_]| {
        Vec::from_iter(
            write(&stored, entries).changes.iter().map(|one| (one.error.is_empty(), one.needs_one_write)),
        )
    };
    assert_eq!(outcome(&[protocol("api", "grpc"), protocol("two", "grpc")]), [(true, true); 2]);
    assert_eq!(outcome(&[protocol("api", "grpc"), protocol("two", "http2")]), [(false, false); 2]);
}

#[test]
fn a_rewrite_with_a_regular_expression_is_followed_for_an_exact_path() {
    let closed = intention("web", "api", json!([{ "Action": "deny", "HTTP": { "PathPrefix": "/admin" } }]));
    let to = json!({ "PathRegexRewrite": { "Pattern": "old", "Substitution": "admin" } });
    let found = calls(&cluster(&[closed]), &[router(json!({ "PathExact": "/old" }), to)]);
    assert_eq!(found, ["{Denied} web>api /old: api Denied"]);
}

#[test]
fn a_change_of_normalization_alone_changes_calls() {
    let rules = json!([{ "Action": "deny", "HTTP": { "PathPrefix": "/admin" } }, { "Action": "allow", "HTTP": { "PathPrefix": "/" } }]);
    let stored = cluster(&[
        intention("web", "api", rules),
        router(json!({ "PathPrefix": "/v1" }), json!({ "PrefixRewrite": "/" })),
    ]);
    let merging = json!({ "Kind": "mesh", "HTTP": { "Incoming": { "RequestNormalization": { "MergeSlashes": true } } } });
    assert_eq!(
        calls(&stored, &[entries::read(&merging).unwrap().into()]),
        ["{Denied} web>api /v1/admin*: api Denied"]
    );
}

#[test]
fn an_external_sni_hides_a_service_from_its_terminating_gateway() {
    let mut stored =
        cluster(&[entry("terminating-gateway", "egress", json!({ "Services": [{ "Name": "bank" }] }))]);
    let service =
        |name: &str, kind| row(NodeService { service: name.into(), kind, ..NodeService::default() });
    stored.instances.extend([
        service("egress", ServiceKind::TerminatingGateway),
        service("bank", ServiceKind::Typical),
        sidecar("shop", "", &["bank"]),
    ]);
    let found =
        calls(&stored, &[entry("service-defaults", "bank", json!({ "ExternalSNI": "bank.example" }))]);
    assert_eq!(found, ["{Denied} shop>bank : bank via egress, which ExternalSNI hides it from Denied"]);
}

#[test]
fn an_extension_for_another_kind_of_proxy_is_a_problem() {
    let problems = |proxy: &str| {
        let script = json!({ "Name": "builtin/lua", "Arguments": { "ProxyType": proxy, "Listener": "inbound", "Script": "x" } });
        let plan =
            write(&cluster(&[]), &[entry("service-defaults", "api", json!({ "EnvoyExtensions": [script] }))]);
        Vec::from_iter(plan.new_problems.into_iter().map(|one| (one.problem.as_str(), one.field)))
    };
    assert_eq!(problems("connect-proxy"), []);
    assert_eq!(problems("api-gateway"), [("no-effect", "EnvoyExtensions[0]".to_owned())]);
}

#[test]
fn an_authorizer_needs_an_instance_but_no_upstream() {
    let problems = |name: &str| {
        let arguments = json!({ "Config": { "HttpService": { "Target": { "Service": { "Name": name } } } } });
        let list = json!({ "EnvoyExtensions": [{ "Name": "builtin/ext-authz", "Arguments": arguments }] });
        let plan = write(&cluster(&[]), &[entry("service-defaults", "api", list)]);
        Vec::from_iter(plan.new_problems.into_iter().map(|one| one.problem.as_str()))
    };
    assert_eq!((problems("web"), problems("opa")), (vec![], vec!["missing-target"]));
}

#[test]
fn the_id_of_an_intention_is_no_change() {
    let file = intention("web", "api", json!("allow"));
    let mut stored = ConfigEntry::clone(&file);
    let types::entry::EntryBody::ServiceIntentions(body) = &mut stored.body else { panic!("{file:?}") };
    body.sources[0].legacy_id = "8a5f0c1e-0000-4000-8000-000000000001".into();
    assert_eq!(write(&cluster(&[Arc::new(stored)]), &[file]).changes[0].action, Action::None);
}

#[test]
fn an_authorizer_makes_calls_conditional() {
    let asks = |port: u16| {
        let arguments =
            json!({ "Config": { "HttpService": { "Target": { "URI": format!("localhost:{port}") } } } });
        entry(
            "service-defaults",
            "api",
            json!({ "EnvoyExtensions": [{ "Name": "builtin/ext-authz", "Arguments": arguments }] }),
        )
    };
    assert_eq!(calls(&cluster(&[]), &[asks(1)]), ["{Denied} web>api : api Conditional"]);
    assert_eq!(calls(&cluster(&[asks(1)]), &[asks(2)]), ["{Conditions} web>api : api Conditional"]);
}
