use super::{
    chain::walk_chain,
    filters,
    intentions::intention,
    proxies::{Involved, states},
    upstream::{of_gateway, of_proxies},
};
use crate::commands::connect::explain::{
    call::{Call, Service, parse_service},
    print,
    step::Step,
};
use mesh::predict::Request;
use serde_json::{Value as Json, json};
use std::sync::LazyLock;
use types::names::DEFAULT;

const fn service(name: &str) -> Service<'_> {
    Service { peer: "", partition: DEFAULT, namespace: DEFAULT, name }
}

fn call() -> Call<'static> {
    static REQUEST: LazyLock<Request> = LazyLock::new(|| Request::new("GET", "/admin/x").unwrap());
    Call { source: service("web"), destination: service("api"), request: &REQUEST, port: None, mode: "" }
}

#[test]
fn an_upstream_of_another_namespace_is_another_service() {
    let proxies = json!([{ "Service": { "ID": "web-proxy", "Proxy": { "Upstreams": [
        { "DestinationName": "api", "DestinationNamespace": "team", "LocalBindPort": 9191 },
    ] } } }]);
    assert!(of_proxies(&proxies, &call()).0.stops());
    let there = Service { namespace: "team", ..call().destination };
    let (step, _) = of_proxies(&proxies, &Call { destination: there, ..call() });
    assert_eq!(
        (step.stops(), step.text.as_str()),
        (false, "web calls team/api at 127.0.0.1:9191 (proxy web-proxy)")
    );
    let near = Service { peer: "", partition: "p", namespace: "x", name: "" };
    let read = |text| parse_service(text, near).map(|s| s.full_name()).ok();
    assert_eq!(read("q/team/api").as_deref(), Some("q/team/api"));
    assert_eq!((read("team/api"), read("api")), (Some("p/team/api".into()), Some("p/x/api".into())));
    assert!(read("a/b/c/d").is_none() && read("/c").is_none() && read("").is_none());
    // An intention's source partition defaults to the destination's partition.
    let denied =
        json!([{ "SourceName": "web", "DestinationName": "api", "Precedence": 9, "Action": "deny" }]);
    let far = Service { partition: "far", ..call().source };
    assert!(intention(&denied, true, "tcp", &call()).stops());
    assert!(!intention(&denied, true, "tcp", &Call { source: far, ..call() }).stops());
    let from_far = json!([{ "SourceName": "web", "SourcePartition": "far", "DestinationName": "api",
        "Precedence": 9, "Action": "deny" }]);
    let step = intention(&from_far, true, "tcp", &Call { source: far, ..call() });
    assert_eq!(step.text, "web => default/default/api (precedence 9) denies it");
}

#[test]
fn a_peers_service_is_not_the_local_one() {
    let west = parse_service("peer:west/api", call().source).ok().unwrap();
    assert_eq!(west, Service { peer: "west", ..call().destination });
    assert!(
        ["peer:west", "peer:/api", "peer:west/a/b/c"]
            .iter()
            .all(|s| parse_service(s, call().source).is_err())
    );
    let upstream = json!({ "DestinationName": "api", "DestinationPeer": "west" });
    let proxies = json!([{ "Service": { "Proxy": { "Upstreams": [upstream] } } }]);
    assert!(of_proxies(&proxies, &call()).0.stops());
    assert!(!of_proxies(&proxies, &Call { destination: west, ..call() }).0.stops());
    let found = json!([{ "SourceName": "*", "SourcePeer": "west", "DestinationName": "api",
        "Precedence": 8, "Action": "allow" }]);
    assert!(intention(&found, false, "tcp", &call()).stops());
    let step = intention(&found, false, "tcp", &Call { source: west, ..call() });
    assert_eq!(step.text, "peer:west/* => api (precedence 8) allows it");
}

#[test]
fn the_highest_precedence_intention_decides() {
    let one = |source: &str, action: &str| json!({ "SourceName": source, "DestinationName": "api", "Precedence": 9, "Action": action });
    let stops = |found: Json, allowed, protocol| intention(&found, allowed, protocol, &call()).stops();
    assert!(stops(json!([one("web", "deny"), one("*", "allow")]), false, "tcp"));
    assert!(!stops(json!([one("cron", "deny"), one("*", "allow")]), true, "tcp"));
    assert!(stops(Json::Null, false, "tcp") && !stops(Json::Null, true, "tcp"));
    let mut requests = one("web", "");
    requests["Permissions"] = json!([
        { "Action": "deny", "HTTP": { "PathPrefix": "/admin", "Methods": ["POST"] } },
        { "Action": "allow", "HTTP": { "PathRegex": "/adm.*" } },
    ]);
    assert!(stops(json!([requests]), false, "tcp"), "nobody can look at requests");
    let step = intention(&json!([requests]), false, "http", &call());
    assert_eq!(step.text, "web => api (precedence 9), permission 2 allows GET /admin/x");
}

#[test]
fn routes_lead_from_an_api_gateway() {
    let bound = json!({ "Services": { "API": [{ "Kind": "tcp-route", "Name": "raw" }], "team/api": [] } });
    let step = of_gateway(&json!([]), Some(&bound), &call());
    assert_eq!(
        (step.stops(), step.text.as_str()),
        (false, "web is a gateway, and its tcp-route raw routes to the destination")
    );
    let elsewhere = Call { destination: service("db"), ..call() };
    assert!(of_gateway(&json!([]), Some(&bound), &elsewhere).stops());
    assert!(of_gateway(&json!([]), None, &call()).text.contains("not in the mesh"));
}

#[test]
fn a_route_may_rewrite_the_path() {
    let regex = json!({ "PathRegexRewrite": { "Pattern": "^/admin/(.*)$", "Substitution": "/\\1/y" } });
    for (http, to, expected) in [
        (json!({ "PathPrefix": "/admin/" }), json!({ "PrefixRewrite": "/v2/" }), "GET /v2/x"),
        (json!({ "PathExact": "/admin/x" }), json!({ "PrefixRewrite": "/v2/" }), "GET /v2/"),
        (json!({ "PathPrefix": "/admin/" }), json!({}), "GET /admin/x"),
        (json!({ "PathPrefix": "/admin/" }), regex, "GET /x/y"),
    ] {
        let routes =
            json!([{ "Definition": { "Match": { "HTTP": http }, "Destination": to }, "NextNode": "next" }]);
        let chain = json!({ "Nodes": { "start": { "Type": "router", "Routes": routes } } });
        assert_eq!(walk_chain(&chain, "start", &call(), &mut Vec::new())[0].request.line(), expected);
    }
}

#[test]
fn an_extension_is_named_with_what_is_known_of_it() {
    let asks = json!({ "Config": { "HttpService": { "Target": { "Service": { "Name": "opa" } } } } });
    let given = json!([
        { "Name": "builtin/ext-authz", "Required": true, "Arguments": asks },
        { "Name": "builtin/lua", "Arguments": { "Listener": "inbound", "Script": "x" } },
    ]);
    let row = json!({ "Service": { "Kind": "connect-proxy", "Proxy": { "EnvoyExtensions": given } } });
    let found = filters::extensions(&json!([row, row]), service("api"), None, true);
    let obstacle = Step::bad("instances", "opa has no instance");
    let steps = [(0, None), (0, Some(&obstacle)), (1, None)]
        .map(|(at, obstacle)| filters::extension(&found[at], "api", obstacle));
    assert_eq!((found.len(), steps.each_ref().map(print::mark)), (2, ["warn", "NO", "warn"]));
    assert_eq!(steps[1].text, "builtin/ext-authz of api cannot ask the authorizer opa: opa has no instance");
    assert!(steps[2].text.ends_with("the built-in proxy cannot run it, and refuses the call"), "{steps:?}");
}

#[test]
fn a_request_follows_routes_and_splits() {
    let route =
        |http: Json, next: &str| json!({ "Definition": { "Match": { "HTTP": http } }, "NextNode": next });
    let resolver = |target: &str| json!({ "Type": "resolver", "Resolver": { "Target": target } });
    let chain = json!({ "Nodes": {
        "router:api": { "Type": "router", "Routes": [
            route(json!({ "PathPrefix": "/", "QueryParam": [{ "Name": "new" }] }), "resolver:two"),
            route(json!({ "PathExact": "/other" }), "resolver:two"),
            route(json!({ "PathPrefix": "/" }), "splitter:api"),
        ] },
        "splitter:api": { "Type": "splitter", "Splits": [
            { "Weight": 90, "NextNode": "resolver:one" }, { "Weight": 10, "NextNode": "resolver:two" } ] },
        "resolver:one": resolver("one"), "resolver:two": resolver("two"),
    } });
    let mut steps = Vec::new();
    let found = walk_chain(&chain, "router:api", &call(), &mut steps);
    let shares: Vec<_> = found.iter().map(|e| (e.target.as_str(), e.share.round())).collect();
    assert_eq!(shares, [("one", 90.0), ("two", 10.0)]);
    let texts: Vec<_> = steps.iter().map(|s| s.text.as_str()).collect();
    assert_eq!(texts, ["route 1 matches depending on headers and query parameters", "route 3 matches"]);
}

#[test]
fn a_setting_that_the_built_in_proxy_ignores_is_only_a_note() {
    let steps = |refused: Json| {
        let proxy =
            json!({ "ID": "api-proxy", "Service": "api", "CertificateEnd": "2030", "Refused": refused });
        states(
            &json!([proxy]),
            &Involved { source: Some("web"), is_gateway: false, upstream: "api", destinations: vec!["api"] },
        )
    };
    let ignored = json!({ "Type": "listener", "Name": "(envoy_statsd_url)", "Reason": "it is ignored, because it needs Envoy" });
    let closed =
        json!({ "Type": "listener", "Name": "(public_listener)", "Reason": "it refuses all traffic" });

    let found = steps(json!([ignored]));
    let rows: Vec<_> = found.iter().map(|step| (print::mark(step), step.text.as_str())).collect();
    assert_eq!(
        rows,
        [
            ("ok", "api-proxy is configured, certificate until 2030"),
            ("note", "api-proxy ignores envoy_statsd_url, which needs Envoy")
        ]
    );
    assert_eq!(print::blocker(&found, "web", "api"), None);

    let unrelated = json!({ "Type": "listener", "Name": "(db)", "Reason": "it refuses all traffic" });
    assert_eq!(print::mark(&steps(json!([unrelated]))[0]), "warn");

    let blocker = print::blocker(&steps(json!([ignored, closed])), "web", "api").unwrap();
    assert_eq!(blocker.trim(), "web does not reach api: api-proxy lacks a listener: it refuses all traffic");
}
