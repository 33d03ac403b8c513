use crate::{
    Import, Source,
    istio::tests::{document, each},
    testing::run,
};
use serde_json::json;

fn object(kind: &str, metadata: &str, spec: &str) -> String {
    document("gateway.networking.k8s.io/v1", kind, metadata, spec)
}

/// Imports `others` and a Gateway with one HTTP listener. `listener` holds extra YAML fields for that listener.
fn import(listener: &str, others: &[&str]) -> Import {
    let spec =
        format!("gatewayClassName: istio, listeners: [{{name: web, port: 80, protocol: HTTP, {listener}}}]");
    run(Source::Istio, &(object("Gateway", "edge", &spec) + &others.concat()))
}

fn route(rules: &str) -> String {
    object("HTTPRoute", "r", &format!("parentRefs: [{{name: edge}}], rules: [{rules}]"))
}

#[test]
fn a_route_attaches_only_where_the_listener_allows() {
    let route = object(
        "HTTPRoute",
        "r, namespace: team",
        "parentRefs: [{name: edge, namespace: default}], rules: [{backendRefs: [{name: web}]}]",
    );
    for (allowed, attaches) in [
        ("{}", false),
        ("{namespaces: {from: All}}", true),
        ("{namespaces: {from: All}, kinds: [{kind: GRPCRoute}]}", false),
        (
            "{namespaces: {from: Selector, selector: {matchLabels: {kubernetes.io/metadata.name: team}}}}",
            true,
        ),
        (
            "{namespaces: {from: Selector, selector: {matchExpressions: [{key: private, operator: DoesNotExist}]}}}",
            false,
        ),
    ] {
        let import = import(&format!("allowedRoutes: {allowed}"), &[&route]);
        assert_eq!(
            (import.json("http-route", "team/r").is_object(), import.is_equivalent()),
            (attaches, attaches),
            "{allowed}"
        );
    }
}

#[test]
fn a_backend_in_another_namespace_needs_a_grant() {
    let route = route("{backendRefs: [{name: web, namespace: team}]}");
    let grant = |name: &str| {
        let from = "from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: default}]";
        object(
            "ReferenceGrant",
            "g, namespace: team",
            &format!("{from}, to: [{{group: '', kind: Service, name: {name}}}]"),
        )
    };
    let rule = |name: &str| import("", &[&route, &grant(name)]).json("http-route", "r")["Rules"][0].clone();
    assert_eq!(rule("web")["Services"], json!([{ "Name": "web", "Namespace": "team" }]));
    assert_eq!(rule("other")["Filters"], json!({ "DirectResponse": { "Status": 500 } }));
}

#[test]
fn an_unknown_filter_is_not_skipped() {
    let import = import(
        "",
        &[&route("{filters: [{type: ExternalAuth, externalAuth: {}}], backendRefs: [{name: web}]}")],
    );
    assert_eq!(
        import.json("http-route", "r")["Rules"][0]["Filters"],
        json!({ "DirectResponse": { "Status": 500 } })
    );
    assert_eq!(import.lines(), ["lost HTTPRoute/r spec.rules[0].filters[0]"]);
}

#[test]
fn a_prefix_is_rewritten_by_segments() {
    let filter =
        "{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}";
    let import = import(
        "",
        &[&route(&format!(
            "{{matches: [{{path: {{value: /old/}}}}], filters: [{filter}], backendRefs: [{{name: web}}]}}"
        ))],
    );
    let rules = &import.json("http-route", "r")["Rules"];
    assert_eq!(each(rules, "/Matches/0/Path/Value"), json!(["/old", "/old/"]));
    assert_eq!(each(rules, "/Filters/URLRewrite/Path"), json!(["/new", "/new/"]));
}

#[test]
fn a_method_precedes_headers() {
    let rules = "{matches: [{method: POST}], backendRefs: [{name: a}]}, {matches: [{headers: [{name: x, value: z}]}], backendRefs: [{name: b}]}";
    let import = import("", &[&route(rules)]);
    let first = &import.json("http-route", "r")["Rules"][0]["Matches"];
    assert_eq!(
        (each(first, "/Method"), each(first, "/Headers/0/Name")),
        (json!(["POST", "POST"]), json!([null, "x"]))
    );
    assert!(import.is_equivalent(), "{:?}", import.notes);
}

#[test]
fn grpc_methods_are_paths_in_order_of_precedence() {
    let rules = "{matches: [{method: {service: shop.Cart}}], backendRefs: [{name: cart}]}, \
                 {matches: [{method: {service: shop.Cart, method: Add}}], backendRefs: [{name: next}]}";
    let route = object(
        "GRPCRoute",
        "r",
        &format!("parentRefs: [{{group: '', kind: Service, name: cart}}], rules: [{rules}]"),
    );
    let import = run(Source::Istio, &route);
    let router = import.json("service-router", "cart");
    assert_eq!(
        each(&router["Routes"], "/Match/HTTP"),
        json!([{ "PathExact": "/shop.Cart/Add" }, { "PathPrefix": "/shop.Cart/" }])
    );
    assert_eq!(
        (&router["Unmatched"], &import.json("service-defaults", "next")["Protocol"]),
        (&json!(404), &json!("grpc"))
    );
}

#[test]
fn client_validation_without_its_ca_closes_the_listener() {
    let listener = "{name: web, port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: c}]}}";
    let gateway = |rest: &str| {
        let spec = format!("gatewayClassName: istio, listeners: [{listener}], {rest}");
        run(Source::Istio, &object("Gateway", "edge", &spec)).json("api-gateway", "edge")
    };
    assert!(gateway("").is_object());
    assert!(
        gateway(
            "tls: {frontend: {default: {validation: {caCertificateRefs: [{kind: ConfigMap, name: ca}]}}}}"
        )
        .is_null()
    );
}

#[test]
fn a_redirect_of_a_service_gets_the_port_of_its_scheme() {
    let spec = "parentRefs: [{group: '', kind: Service, name: web, port: 8080}], \
                rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]";
    let router = run(Source::Istio, &object("HTTPRoute", "r", spec)).json("service-router", "web");
    assert_eq!(router["Routes"][0]["Destination"]["Redirect"]["Port"], 443);
}
