use super::matches::range_regex;
use crate::{
    Import, Source,
    testing::{case, run},
};
use serde_json::json;

#[test]
fn cases() {
    for name in [
        "17-appmesh-first-service",
        "18-appmesh-colours",
        "19-appmesh-gateway",
        "20-appmesh-json-of-the-aws-cli",
    ] {
        case(Source::AppMesh, name);
    }
}

fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: appmesh.k8s.aws/v1beta2\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
    )
}

/// A VirtualNode with a Kubernetes DNS hostname. `listener` and `spec` are extra YAML fields for those sections.
fn node(name: &str, protocol: &str, listener: &str, spec: &str) -> String {
    let discovery = format!("serviceDiscovery: {{dns: {{hostname: {name}.default.svc.cluster.local}}}}");
    let listeners = format!("listeners: [{{portMapping: {{port: 80, protocol: {protocol}}}, {listener}}}]");
    object("VirtualNode", name, &format!("{discovery}, {listeners}, {spec}"))
}

fn to(targets: &[(&str, u32)]) -> String {
    let target =
        |(name, weight): &(&str, u32)| format!("{{virtualNodeRef: {{name: {name}}}, weight: {weight}}}");
    format!("action: {{weightedTargets: [{}]}}", targets.iter().map(target).collect::<Vec<_>>().join(", "))
}

/// The virtual service `shop` with these routes, the HTTP nodes `a` and `b`, and a caller `web`.
fn shop(routes: &[String], more: &str) -> Import {
    let routes = routes.iter().map(|route| format!("{{{route}}}")).collect::<Vec<_>>().join(", ");
    let objects = [
        object("Mesh", "m", "egressFilter: {type: ALLOW_ALL}"),
        object(
            "VirtualRouter",
            "r",
            &format!("listeners: [{{portMapping: {{port: 80, protocol: http}}}}], routes: [{routes}]"),
        ),
        object("VirtualService", "shop", "provider: {virtualRouter: {virtualRouterRef: {name: r}}}"),
        node("a", "http", "", ""),
        node("b", "http", "", ""),
        node("web", "http", "", "backends: [{virtualService: {virtualServiceRef: {name: shop}}}]"),
    ];
    run(Source::AppMesh, &(objects.concat() + more))
}

fn http(matched: &str, targets: &[(&str, u32)]) -> String {
    format!("httpRoute: {{match: {{{matched}}}, {}}}", to(targets))
}

fn gateway(listener: &str, routes: &[(&str, &str, &str)]) -> String {
    let route = |(name, priority, matched): &(&str, &str, &str)| {
        let action = "action: {target: {virtualService: {virtualServiceRef: {name: shop}}}}";
        object("GatewayRoute", name, &format!("httpRoute: {{match: {{{matched}}}, {action}}}, {priority}"))
    };
    let listeners = format!("listeners: [{{portMapping: {{port: 8088, protocol: http}}, {listener}}}]");
    object("VirtualGateway", "edge", &listeners) + &routes.iter().map(route).collect::<String>()
}

#[test]
fn ranges_match_exactly_their_numbers() {
    for (low, high) in [(0, 0), (1, 9), (7, 1203), (100, 999), (-120, -8), (-15, 250), (i64::MIN, i64::MAX)] {
        let regex = pattern::Regex::anchored(&range_regex(low, high)).unwrap();
        for n in (-300..1300).chain([i64::MIN, i64::MAX]) {
            assert_eq!(regex.is_match(&n.to_string()), (low..=high).contains(&n), "{n} in {low}..={high}");
        }
        assert!(!regex.is_match("") && !regex.is_match("1x") && !regex.is_match("9223372036854775808"));
    }
}

#[test]
fn conditions_splits_and_unmatched_requests() {
    let headers = "headers: [{name: x, invert: true}, {name: v, match: {range: {start: 1, end: 4}}}]";
    let import =
        shop(&[http(&format!("prefix: /x, method: GET, port: 80, {headers}"), &[("a", 1), ("b", 2)])], "");
    let router = import.json("service-router", "shop");
    let header =
        json!([{"Name": "x", "Present": true, "Invert": true}, {"Name": "v", "Regex": r"\+?0*([1-3])"}]);
    assert_eq!(
        router["Routes"][0]["Match"]["HTTP"],
        json!({"PathPrefix": "/x", "Methods": ["GET"], "Header": header})
    );
    assert_eq!(
        (&router["Routes"][0]["Destination"]["Service"], &router["Unmatched"]),
        (&json!("shop-split-1"), &json!(404))
    );
    let splits = json!([{"Weight": 33.33, "Service": "a"}, {"Weight": 66.67, "Service": "b"}]);
    assert_eq!(import.json("service-splitter", "shop-split-1")["Splits"], splits);
    for callee in ["a", "b", "shop"] {
        assert_eq!(
            import.json("service-intentions", callee)["Sources"],
            json!([{"Name": "web", "Action": "allow"}])
        );
    }
    assert!(import.is_equivalent(), "{:?}", import.notes);
}

#[test]
fn a_route_with_a_lost_condition_is_left_out_and_allows_nothing() {
    for matched in [
        "prefix: /, cookie: x",
        "prefix: /, port: 81",
        "prefix: [/]",
        "headers: [{name: x, match: {glob: y}}]",
    ] {
        let import = shop(&[http(matched, &[("a", 1)])], "");
        assert_eq!(import.json("service-router", "shop"), json!({"Unmatched": 404}), "{matched}");
        assert!(import.json("service-intentions", "a").is_null());
        assert!(
            import.lines()[0].starts_with("lost VirtualRouter/r spec.routes[0].httpRoute.match."),
            "{matched}"
        );
    }
}

#[test]
fn a_missing_target_answers_503_and_an_invalid_route_closes_the_router() {
    let import = shop(&[http("prefix: /x", &[("gone", 1)]), http("prefix: /", &[("a", 1)])], "");
    assert_eq!(
        import.json("service-router", "shop")["Routes"][0]["Destination"],
        json!({"DirectResponse": {"Status": 503}})
    );
    let import = shop(&[http("path: {regex: '('}", &[("a", 1)]), http("prefix: /b", &[("b", 1)])], "");
    let router = import.json("service-router", "shop");
    assert_eq!((router["Routes"].as_array().unwrap().len(), &router["Unmatched"]), (1, &json!(503)));
    assert_eq!(import.lines(), ["lost VirtualRouter/r", "lost VirtualService/shop"]);
}

#[test]
fn routes_without_a_priority_are_not_shadowed() {
    let import =
        shop(&["/z", "/", "/long"].map(|prefix| http(&format!("prefix: {prefix}"), &[("a", 1)])), "");
    let routes = &import.json("service-router", "shop")["Routes"];
    assert_eq!(
        [0, 1, 2].map(|i| routes[i]["Match"]["HTTP"]["PathPrefix"].as_str().unwrap()),
        ["/z", "/long", "/"]
    );
}

#[test]
fn a_route_to_the_services_own_node_does_not_pass_its_splitter() {
    let routes = [http("prefix: /old", &[("shop", 1)]), http("prefix: /", &[("shop", 1), ("a", 1)])];
    let import = shop(&routes, &node("shop", "http", "", ""));
    assert!(import.json("service-splitter", "shop").is_null());
    assert_eq!(
        import.json("service-splitter", "shop-split-1")["Splits"][0],
        json!({"Weight": 50, "Service": "shop"})
    );
}

#[test]
fn tcp_goes_to_the_largest_target() {
    let nodes = node("c", "tcp", "", "") + &node("d", "tcp", "", "");
    let import = shop(&[format!("tcpRoute: {{{}}}", to(&[("c", 1), ("d", 3)]))], &nodes);
    assert_eq!(import.json("service-resolver", "shop"), json!({"Redirect": {"Service": "d"}}));
    assert_eq!(import.lines(), ["lost VirtualRouter/r spec.routes[0].tcpRoute.action.weightedTargets"]);
    assert!(import.json("service-intentions", "c").is_null());
}

#[test]
fn listener_settings() {
    let listener = "timeout: {http: {perRequest: {unit: s, value: 0}}}, healthCheck: {path: /}, \
        connectionPool: {http: {maxConnections: 10, maxPendingRequests: 5}}, tls: {mode: STRICT, validation: {trust: {}}}, \
        outlierDetection: {maxServerErrors: 3, interval: {unit: s, value: 5}, maxEjectionPercent: 50}";
    let import = shop(
        &[http("prefix: /", &[("c", 1)])],
        &node("c", "http", listener, "logging: {accessLog: {file: {path: /log}}}"),
    );
    assert_eq!(
        import.json("service-defaults", "c"),
        json!({"Protocol": "http", "MaxInboundConnections": 10, "LocalRequestTimeoutMs": -1})
    );
    let outlier = json!({"Interval": "5s", "MaxFailures": 3, "MaxEjectionPercent": 50});
    let limits = json!({"MaxConnections": 10, "MaxPendingRequests": 5, "Unlimited": true});
    assert_eq!(
        import.json("service-resolver", "c")["Policy"],
        json!({"Limits": limits, "OutlierDetection": outlier})
    );
    assert_eq!(
        import.json("service-defaults", "web")["UpstreamConfig"]["Overrides"],
        json!([{"Name": "shop", "PassiveHealthCheck": outlier}])
    );
    assert_eq!(
        import.json("service-intentions", "c")["Sources"][1],
        json!({"Name": "*", "Namespace": "*", "Action": "deny"})
    );
    assert_eq!(
        import.json("proxy-defaults", "global")["AccessLogs"],
        json!({"Enabled": true, "Type": "file", "Path": "/log"})
    );
    assert!(import.lines().contains(&"todo VirtualNode/c spec.listeners[0].healthCheck".to_owned()));
}

#[test]
fn backend_groups_and_arns() {
    let more = [
        object("BackendGroup", "g", "virtualservices: [{name: shop}]"),
        node("by-group", "http", "", "backendGroups: [{name: g}]"),
        node("by-star", "http", "", "backendGroups: [{name: '*'}]"),
        node(
            "by-arn",
            "http",
            "",
            "backends: [{virtualService: {virtualServiceARN: 'arn:aws:appmesh:r:1:mesh/m/virtualService/shop.default'}}]",
        ),
    ];
    let import = shop(&[http("prefix: /", &[("a", 1)])], &more.concat());
    let sources = &import.json("service-intentions", "a")["Sources"];
    assert_eq!(
        [0, 1, 2, 3].map(|i| sources[i]["Name"].as_str().unwrap()),
        ["by-arn", "by-group", "by-star", "web"]
    );
    assert!(import.lines().is_empty(), "{:?}", import.notes);
}

#[test]
fn nodes_of_different_meshes_never_share_an_identity() {
    let document = |mesh: &str, status: &str| {
        let spec = json!({"listeners": [{"portMapping": {"port": 80, "protocol": "http"}}], "serviceDiscovery": {"dns": {"hostname": format!("db.{mesh}.local")}}});
        json!({"virtualNode": {"meshName": mesh, "virtualNodeName": "db", "spec": spec, "status": {"status": status}}}).to_string()
    };
    let import = run(
        Source::AppMesh,
        &[document("prod", "ACTIVE"), document("test", "ACTIVE"), document("old", "DELETED")].concat(),
    );
    let names: Vec<_> = import.entries.iter().map(|imported| imported.entry.name.as_str()).collect();
    assert_eq!(names, ["db", "db-test-local"]);
    assert_eq!(import.lines()[2..], ["todo VirtualNode/db spec.serviceDiscovery", "ignored VirtualNode/db"]);
}

#[test]
fn a_gateway_exposes_only_what_the_router_behind_it_matched() {
    let import = shop(&[http("prefix: /public", &[("a", 1)])], &gateway("", &[("in", "", "prefix: /shop")]));
    let rules = &import.json("http-route", "in")["Rules"];
    assert_eq!(rules[0]["Matches"], json!([{"Path": {"Match": "prefix", "Value": "/shop/public"}}]));
    assert_eq!(
        (&rules[0]["Filters"]["URLRewrite"]["Path"], &rules[0]["Services"]),
        (&json!("/public"), &json!([{"Name": "a"}]))
    );
    assert_eq!(rules[1]["Filters"], json!({"DirectResponse": {"Status": 404}}));
    assert_eq!(rules[1]["Matches"][1]["Path"]["Value"], "/shop/");
    assert!(import.is_equivalent(), "{:?}", import.notes);
}

#[test]
fn gateway_priorities_that_the_gateway_cannot_keep() {
    let routes = [
        ("first", "priority: 1", "prefix: /a/"),
        ("dead", "priority: 2", "prefix: /a/b/"),
        ("tester", "priority: 3", "prefix: /, headers: [{name: x}]"),
        ("longer", "priority: 4", "prefix: /c/"),
    ];
    let import = shop(&[http("prefix: /", &[("a", 1)])], &gateway("", &routes));
    assert!(import.json("http-route", "dead").is_null());
    assert_eq!(
        import.lines(),
        ["differs GatewayRoute/longer spec.httpRoute.match", "ignored GatewayRoute/dead spec.httpRoute"]
    );
}

#[test]
fn a_gateway_listener_keeps_its_tls_or_is_left_out() {
    let with = |tls| {
        shop(
            &[],
            &gateway(
                &format!("tls: {{mode: STRICT, certificate: {{acm: {{certificateARN: x}}}}, {tls}}}"),
                &[],
            ),
        )
    };
    let certificates = json!([{"Kind": "inline-certificate", "Name": "edge-8088"}]);
    assert_eq!(with("").json("api-gateway", "edge")["Listeners"][0]["TLS"]["Certificates"], certificates);
    assert!(with("validation: {trust: {}}").json("api-gateway", "edge").is_null());
}

#[test]
fn restrictions_that_depend_on_the_cluster_are_reported() {
    let report = |mesh: &str| run(Source::AppMesh, &(node("a", "http", "", "") + mesh)).lines();
    let backends = "differs VirtualNode spec.backends";
    assert_eq!(report(""), ["differs Mesh spec.egressFilter", backends]);
    assert_eq!(report(&object("Mesh", "m", "")), ["differs Mesh/m spec.egressFilter", backends]);
    assert!(report(&object("Mesh", "m", "egressFilter: {type: ALLOW_ALL}")).is_empty());
}
