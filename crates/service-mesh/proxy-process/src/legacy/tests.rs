use super::*;
use pattern::Regex;
use proxy_plan::{Discovery, Trust, access::Caller};
use serde_json::json;

fn principal(regex: &str) -> Json {
    json!({ "authenticated": { "principal_name": { "safe_regex": { "regex": regex } } } })
}

fn rules(action: &str, principals: &[Json]) -> Json {
    json!({ "action": action, "policies": { "p": { "permissions": [{ "any": true }], "principals": principals } } })
}

#[test]
fn rbac_rules_keep_their_decisions() {
    let regexes = [
        r"^spiffe://t\.consul/ns/(?i:shop)/dc/[^/]+/svc/(?i:web)$",
        r"^spiffe://t\.consul/ns/(?i:shop)/dc/[^/]+/svc/(?i:a%20b\.c)$",
        r"^spiffe://t\.consul/ns/(?i:shop)/dc/[^/]+/svc/[^/]+$",
        r"^spiffe://t\.consul/ns/[^/]+/dc/[^/]+/svc/[^/]+$",
        r"^spiffe://t\.consul/ap/(?i:east)/ns/[^/]+/dc/[^/]+/svc/[^/]+$",
    ];
    let compiled = regexes.map(|regex| Regex::anchored(regex).unwrap());
    let mut callers = vec!["spiffe://t.consul/gateway/mesh/dc/dc1".to_owned()];
    for prefix in ["t.consul", "t.consul/ap/east", "t.consul/ap/west", "txconsul"] {
        for (namespace, name) in [("shop", "Web"), ("shop", "a%20b.c"), ("Shop", "db"), ("other", "web")] {
            callers.push(format!("spiffe://{prefix}/ns/{namespace}/dc/dc1/svc/{name}"));
        }
    }
    // Try every subset of the regexes. Bit `i` of `listed` adds a principal that matches regex `i` and none of the regexes before it.
    for listed in 0..1 << regexes.len() {
        let is_listed = |position: usize| listed >> position & 1 == 1;
        let own = |position: usize| {
            let earlier = regexes[..position].iter().map(|regex| json!({ "not_id": principal(regex) }));
            json!({ "and_ids": { "ids": Vec::from_iter(earlier.chain([principal(regexes[position])])) } })
        };
        let principals = Vec::from_iter((0..regexes.len()).filter(|at| is_listed(*at)).map(own));
        for action in ["ALLOW", "DENY"] {
            let access = rbac::convert(&rules(action, &principals)).unwrap();
            for id in &callers {
                let matches = compiled.iter().position(|regex| regex.is_match(id)).is_some_and(is_listed);
                let allowed = access.allows(Caller { id: Some(id), address: None }, None);
                assert_eq!(allowed, matches == (action == "ALLOW"), "{action} {listed:b} {id}");
            }
        }
    }
}

#[test]
fn other_rbac_rules_are_refused() {
    assert!(!rbac::convert(&json!({})).unwrap().default);
    for regex in [
        ".*",
        r"^spiffe://t.consul/ns/(?i:a)/dc/[^/]+/svc/(?i:b)$",
        r"^spiffe://t/ns/[^/]+/dc/[^/]+/svc/(?i:b)$",
        r"^spiffe://t/ns/(?i:a)/dc/[^/]+/svc/(?i:b|c)$",
        r"^spiffe://t/ns/(?i:a)/dc/[^/]+/svc/(?i:\d)$",
        r"^spiffe://t/ns/(?i:a)/dc/[^/]+/svc/(?i:%2A)$",
    ] {
        assert!(rbac::convert(&rules("DENY", &[principal(regex)])).is_err(), "{regex}");
    }
    let paths = json!({ "policies": { "p": { "permissions": [{ "url_path": {} }], "principals": [{ "any": true }] } } });
    assert!(rbac::convert(&paths).is_err());
}

#[test]
fn tcp_resources_become_plans_and_other_listeners_stay_closed() {
    let at = |port: u16| json!({ "socket_address": { "address": "127.0.0.1", "port_value": port } });
    let filter = |kind: &str, mut settings: Json| {
        settings["@type"] = format!("type.googleapis.com/envoy.{kind}").into();
        json!({ "name": kind, "typed_config": settings })
    };
    let listener = |chain: Json| json!({ "address": at(1), "filter_chains": [chain] });
    let (tcp, allow_all) = (
        filter("TcpProxy", json!({ "cluster": "db" })),
        filter("RBAC", json!({ "rules": { "action": "DENY" } })),
    );
    let with_plan = |plan: Json| {
        listener(
            json!({ "transport_socket": {}, "filters": [allow_all, tcp], "metadata": { "filter_metadata": { METADATA_KEY: plan } } }),
        )
    };
    let names = json!({ "match_typed_subject_alt_names": [{ "matcher": { "exact": "spiffe://x/svc/db" } }] });
    let context = json!({ "common_tls_context": { "combined_validation_context": { "default_validation_context": names } } });
    let converted = convert(&json!({
        "listener": {
            "db": listener(json!({ "filters": [tcp] })),
            "public": with_plan(json!({ "default": false, "rules": [] })),
            "later": with_plan(json!({ "default": false, "rules": [], "later": 1 })),
            "open": listener(json!({ "transport_socket": {}, "filters": [tcp] })),
            "http": listener(json!({ "filters": [filter("HttpConnectionManager", json!({}))] })),
        },
        "cluster": { "db": { "connect_timeout": "1.5s", "transport_socket": { "typed_config": context } }, "unknown": {} },
        "endpoints": { "db": { "endpoints": [
            { "priority": 3, "lb_endpoints": [{ "endpoint": { "address": at(8) }, "health_status": "UNHEALTHY" }] },
            { "lb_endpoints": [{ "endpoint": { "address": at(7) }, "load_balancing_weight": 3 }] },
        ] } },
    }));
    let closed = converted.problems.iter().filter_map(|problem| problem.split(':').next());
    assert_eq!(Vec::from_iter(closed), ["http", "later", "open"]);
    use Resource::{Cluster, Endpoints, Listener};
    let [Endpoints(endpoints), Cluster(db), Cluster(unknown), Listener(upstream), Listener(public)] =
        &converted.resources[..]
    else {
        panic!("{:?}", converted.resources)
    };
    let seen = endpoints.groups.iter().map(|g| (g.priority, g.endpoints[0].weight, g.endpoints[0].healthy));
    assert_eq!(Vec::from_iter(seen), [(0, 3, true), (1, 1, false)]);
    assert_eq!(db.tls.as_ref().unwrap().trust, Trust::Mesh("roots".into(), vec!["spiffe://x/svc/db".into()]));
    assert_eq!((db.connect_timeout.unwrap().as_millis(), &unknown.discovery), (1500, &Discovery::Catalog));
    assert!(upstream.chains[0].tls.is_none());
    assert!(!public.chains[0].access.as_ref().unwrap().rules.default, "the plan takes precedence");
}
