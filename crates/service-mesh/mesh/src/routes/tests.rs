#![allow(clippy::unwrap_used, reason = "a failing test panics")]

use super::*;
use crate::write::Writer;
use serde_json::{Value as Json, json};
use service_config::{
    View,
    chain::{Request, compile},
};
use std::sync::Arc;
use types::Tenancy;

/// The chain of `web` with these routes and default timeouts and retries.
fn chain(routes: Json, resolver: Json) -> Chain {
    let defaults =
        json!({ "RequestTimeout": "1s", "IdleTimeout": "-1s", "NumRetries": 2, "RetryOn": ["reset"] });
    let entries = [
        ("proxy-defaults", "global", json!({ "Config": { "protocol": "http" }, "RouteDefaults": defaults })),
        ("service-router", "web", json!({ "Routes": routes })),
        ("service-resolver", "web", resolver),
    ];
    let entries = Vec::from(entries.map(|(kind, name, mut entry)| {
        (entry["Kind"], entry["Name"]) = (kind.into(), name.into());
        Arc::new(entries::read(&entry).unwrap())
    }));
    let request =
        Request { service: "web", datacenter: "dc1", trust_domain: "t", overrides: &Default::default() };
    compile(&View::new(&entries, &Tenancy::default()), &request).unwrap()
}

fn column(routes: &[Route], pointer: &str) -> Json {
    routes
        .iter()
        .map(|route| Writer::default().route(route).pointer(pointer).cloned().unwrap_or_default())
        .collect()
}

#[test]
fn defaults_fill_in_what_route_and_resolver_leave_unset() {
    let routes = json!([
        { "Destination": { "RequestTimeout": "3s", "NumRetries": 1 } },
        { "Destination": { "Service": "db" } },
    ]);
    let chain = chain(routes, json!({ "RequestTimeout": "2s" }));
    let local = of_chain(&mut Resources::default(), &chain);
    assert_eq!(column(&local, "/route/timeout"), json!(["3s", "1s", "2s"]));
    assert_eq!(column(&local, "/route/idle_timeout"), json!(["0s", "0s", "0s"]));
    assert_eq!(column(&local, "/route/retry_policy/retry_on"), json!(["", "reset", "reset"]));
    assert!(filters(local.iter()).is_empty());

    let exported = for_peers(&mut Resources::default(), &chain);
    assert_eq!(column(&exported, "/route/timeout"), json!(["3s", "1s", "2s"]));
    assert_eq!(column(&exported, "/route/retry_policy/num_retries"), json!([1, null, null]));
}

#[test]
fn a_fault_that_cannot_reach_its_callee_is_reported() {
    let routes = json!([{ "Destination": { "Fault": { "Abort": { "Status": 503 }, "At": "callee" } } }]);
    for (resolver, reports) in [(json!({}), 0), (json!({ "Redirect": { "Service": "db" } }), 1)] {
        let mut out = Resources::default();
        let written = of_chain(&mut out, &chain(routes.clone(), resolver));
        assert_eq!(out.refused.len(), reports);
        assert!(filters(written.iter()).is_empty(), "the caller must not inject it too");
        assert_eq!(written[0].headers.request.add[0].value, "http=503/1000000ppm");
    }
}
