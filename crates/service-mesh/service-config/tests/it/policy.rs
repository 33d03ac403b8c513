//! Destination policies, route splits and mirrors in discovery chains.
#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use serde_json::{Value as Json, json};
use service_config::{
    View,
    chain::{Chain, ExportValidator, InvalidChain, Node, Request, compile},
};
use std::sync::Arc;
use types::{Tenancy, entry::ConfigEntry};

fn entry(kind: &str, name: &str, mut fields: Json) -> Arc<ConfigEntry> {
    (fields["Kind"], fields["Name"]) = (kind.into(), name.into());
    Arc::new(api::entry::decode(&fields).unwrap())
}

fn defaults(mut fields: Json) -> Arc<ConfigEntry> {
    fields["Config"] = json!({ "protocol": "http" });
    entry("proxy-defaults", "global", fields)
}

fn router(destination: Json) -> Arc<ConfigEntry> {
    entry("service-router", "web", json!({ "Routes": [{ "Destination": destination }] }))
}

fn chain(entries: Vec<Arc<ConfigEntry>>) -> Result<Chain, InvalidChain> {
    let request =
        Request { service: "web", datacenter: "dc1", trust_domain: "t", overrides: &Default::default() };
    compile(&View::new(&entries, &Tenancy::default()), &request)
}

#[test]
fn the_most_specific_block_of_a_policy_applies() {
    let all =
        json!({ "ConnectTimeout": 1, "LoadBalancer": { "Policy": "random" }, "Limits": { "MaxRetries": 1 } });
    let subset = json!({ "ConnectTimeout": 3, "LoadBalancer": { "Policy": "maglev" }, "Limits": { "MaxConnections": 3 } });
    let resolver = json!({
        "ConnectTimeout": 2, "LoadBalancer": { "Policy": "ring_hash" }, "Policy": { "Limits": { "MaxRetries": 2 } },
        "Subsets": { "v1": { "Policy": subset } }, "Failover": { "*": { "Service": "db" } },
    });
    let chain = chain(vec![
        defaults(json!({ "DestinationDefaults": all, "FailoverPolicy": { "Mode": "order-by-locality" } })),
        entry("service-resolver", "web", resolver),
        router(json!({ "ServiceSubset": "v1", "Mirrors": [{ "Service": "db" }] })),
    ])
    .unwrap();
    for (name, expected) in [
        ("db", (1, "random", Some(1), false)),
        ("web", (2, "ring_hash", Some(2), true)),
        ("v1.web", (3, "maglev", None, true)),
    ] {
        let Node::Resolver(node) = &chain.nodes[&*format!("resolver:{name}.default.default.dc1")] else {
            panic!("{name}")
        };
        let retries = chain.targets[&node.target].policy.limits.as_ref().unwrap().max_retries;
        let balancer = node.load_balancer.as_ref().unwrap().policy.as_str();
        assert_eq!((node.connect_timeout_ns, balancer, retries, node.failover_policy.is_some()), expected);
    }
}

#[test]
fn splits_and_mirrors_are_checked_as_targets() {
    let tcp = entry("service-defaults", "db", json!({ "Protocol": "tcp" }));
    let away = entry("service-resolver", "far", json!({ "Redirect": { "Datacenter": "dc2" } }));
    for field in ["Splits", "Mirrors"] {
        let to = |target: Json| {
            vec![defaults(json!({})), tcp.clone(), away.clone(), router(json!({ field: [target] }))]
        };
        assert!(
            chain(to(json!({ "Service": "db" }))).unwrap_err().to_string().contains("inconsistent protocols")
        );
        assert!(
            chain(to(json!({ "ServiceSubset": "v9" })))
                .unwrap_err()
                .to_string()
                .contains("does not have a subset")
        );
        for (target, why) in [
            (json!({ "Service": "far" }), "cross-datacenter"),
            (json!({ "Partition": "p" }), "cross-partition"),
        ] {
            let refusal =
                ExportValidator::default().check(&View::new(&to(target), &Tenancy::default()), "web");
            assert!(refusal.unwrap_err().to_string().contains(why), "{field}");
        }
    }
}
