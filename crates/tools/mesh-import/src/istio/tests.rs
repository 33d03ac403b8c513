use crate::{
    Import, Options, Source, convert,
    testing::{case, file, run},
};
use serde_json::{Value as Json, json};

/// One YAML document. `metadata` starts with the name.
pub(crate) fn document(version: &str, kind: &str, metadata: &str, spec: &str) -> String {
    format!("---\napiVersion: {version}\nkind: {kind}\nmetadata: {{name: {metadata}}}\nspec: {{{spec}}}\n")
}

fn networking(kind: &str, metadata: &str, spec: &str) -> String {
    document("networking.istio.io/v1", kind, metadata, spec)
}

fn import(documents: &[&str]) -> Import {
    run(Source::Istio, &documents.concat())
}

fn mesh_routes(http: &str) -> Import {
    import(&[&networking("VirtualService", "web", &format!("hosts: [web], http: [{http}]"))])
}

fn gateway(servers: &str) -> String {
    networking("Gateway", "gw", &format!("selector: {{istio: edge}}, servers: [{servers}]"))
}

fn gateway_routes(http: &str) -> Import {
    let routes =
        networking("VirtualService", "web", &format!("hosts: ['*'], gateways: [gw], http: [{http}]"));
    import(&[&gateway("{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}"), &routes])
}

/// The value at a JSON pointer in each item of a list.
pub(crate) fn each(list: &Json, pointer: &str) -> Json {
    list.as_array().unwrap().iter().map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}

const TO_WEB: &str = "route: [{destination: {host: web}}]";

#[test]
fn cases() {
    let directories = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/cases")).unwrap();
    let names = directories.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    let names: Vec<_> = names.filter(|name| !name.contains("appmesh")).collect();
    assert_eq!(names.len(), 16);
    names.iter().for_each(|name| case(Source::Istio, name));
}

#[test]
fn named_callers_get_the_limits_as_overrides() {
    let rule = networking(
        "DestinationRule",
        "web",
        "host: web, trafficPolicy: {connectionPool: {tcp: {maxConnections: 5}}}",
    );
    let options = Options { callers: vec!["front".into()], ..Options::default() };
    let import = convert(Source::Istio, &[file("in.yaml", &rule)], &options).unwrap();
    let expected = json!([{ "Name": "web", "Limits": { "MaxConnections": 5 } }]);
    assert_eq!(import.json("service-defaults", "front")["UpstreamConfig"]["Overrides"], expected);
}

#[test]
fn a_lost_condition_narrows_forwarding_and_widens_refusal() {
    let matches = "match: [{uri: {prefix: /admin}, headers: {'@request.auth.claims.role': {exact: guest}}}]";
    let forwards = mesh_routes(&format!("{{{matches}, {TO_WEB}}}"));
    assert_eq!(forwards.json("service-router", "web"), json!({ "Unmatched": 404 }));
    let refuses = mesh_routes(&format!("{{{matches}, directResponse: {{status: 403}}}}, {{{TO_WEB}}}"));
    let expected = json!({ "Match": { "HTTP": { "PathPrefix": "/admin" } }, "Destination": { "DirectResponse": { "Status": 403 } } });
    assert_eq!(refuses.json("service-router", "web")["Routes"][0], expected);
    assert!(!forwards.is_equivalent() && !refuses.is_equivalent());
}

#[test]
fn a_misspelt_match_does_not_match_everything() {
    let import = gateway_routes(&format!("{{matches: [{{uri: {{exact: /public}}}}], {TO_WEB}}}"));
    assert!(import.json("http-route", "web").is_null() && !import.is_equivalent());
}

#[test]
fn a_route_without_a_destination_does_not_fall_through() {
    let import = mesh_routes(&format!(
        "{{match: [{{uri: {{prefix: /x}}}}], route: [{{destination: {{host: www.example.com}}}}]}}, {{{TO_WEB}}}"
    ));
    assert_eq!(
        each(&import.json("service-router", "web")["Routes"], "/Destination/DirectResponse/Status"),
        json!([503, null])
    );
}

#[test]
fn an_absent_header_value_also_matches_a_missing_header() {
    let import = mesh_routes(&format!(
        "{{match: [{{withoutHeaders: {{x: {{exact: a}}}}, sourceLabels: {{app: front}}}}], {TO_WEB}}}"
    ));
    let routes = &import.json("service-router", "web")["Routes"];
    let expected = json!([{ "Name": "x", "Exact": "a", "Invert": true }, { "Name": "x", "Present": true, "Invert": true }]);
    assert_eq!(each(routes, "/Match/HTTP/Header/0"), expected);
    assert_eq!(routes[1]["Match"]["Callers"], json!([{ "Meta": { "app": "front" } }]));
}

#[test]
fn a_split_does_not_divert_other_routes_to_the_service() {
    let split = "{route: [{destination: {host: web}, weight: 3}, {destination: {host: next}, weight: 1}]}";
    let import = mesh_routes(&format!("{{match: [{{uri: {{exact: /pinned}}}}], {TO_WEB}}}, {split}"));
    assert!(import.json("service-splitter", "web").is_null());
    assert_eq!(
        each(&import.json("service-splitter", "web-split-2")["Splits"], "/Service"),
        json!(["web", "next"])
    );
}

#[test]
fn private_routes_apply_to_their_namespace_only() {
    let private = "hosts: [web.default.svc.cluster.local], exportTo: [.], http: [{match: [{uri: {exact: /a}}], route: [{destination: {host: stub}}]}]";
    let import = import(&[&networking("VirtualService", "web, namespace: test", private)]);
    let router = import.json("service-router", "web");
    assert_eq!(each(&router["Routes"], "/Match/Callers/0/Namespace"), json!(["test", "test"]));
    assert_eq!(each(&router["Routes"], "/Destination/DirectResponse/Status"), json!([null, 404]));
    assert!(router["Unmatched"].is_null() && import.is_equivalent());
}

#[test]
fn delegates_stay_within_their_root() {
    let root = "hosts: [web], http: [{match: [{uri: {prefix: /api}}], timeout: 3s, delegate: {name: api}}]";
    let rules = ["/api/v1", "/admin"]
        .map(|path| format!("{{match: [{{uri: {{prefix: {path}}}}}], {TO_WEB}}}"))
        .join(", ");
    let delegate =
        networking("VirtualService", "api", &format!("http: [{rules}, {{timeout: 1s, {TO_WEB}}}]"));
    let import = import(&[&networking("VirtualService", "web", root), &delegate]);
    let routes = &import.json("service-router", "web")["Routes"];
    assert_eq!(each(routes, "/Match/HTTP/PathPrefix"), json!(["/api/v1", "/api"]));
    assert_eq!(each(routes, "/Destination/RequestTimeout"), json!(["3s", "1s"]));
    assert_eq!(import.lines(), ["ignored VirtualService/api spec.http[1].match"]);
}

#[test]
fn a_gateway_keeps_the_order_of_routes() {
    let refusal = "{match: [{headers: {x-bot: {}}}], directResponse: {status: 403}}";
    let import = gateway_routes(&format!(
        "{refusal}, {{match: [{{uri: {{prefix: /api}}}}], {TO_WEB}}}, {{match: [{{uri: {{exact: /api/x}}}}], redirect: {{uri: /}}}}"
    ));
    let rules = &import.json("http-route", "web")["Rules"];
    assert_eq!(each(&rules[0]["Matches"], "/Path/Value"), json!(["/", "/api"]));
    assert_eq!(each(&rules[0]["Matches"], "/Headers/0/Name"), json!(["x-bot", "x-bot"]));
    assert!(rules[2].is_null() && import.is_equivalent(), "{:?}", import.notes);

    let import = gateway_routes(&format!(
        "{{match: [{{uri: {{regex: .*php}}}}], directResponse: {{status: 403}}}}, {{match: [{{uri: {{prefix: /articles}}}}], {TO_WEB}}}"
    ));
    assert_eq!(each(&import.json("http-route", "web")["Rules"], "/Priority"), json!([2, 1]));
    assert!(import.is_equivalent(), "{:?}", import.notes);
    // Gateway API objects cannot express priorities, so the longer path would win over the rule that returns 403. The output must therefore
    // omit the HTTP listener.
    let mut import = import;
    let objects: String = import.render(crate::Format::Crd).into_iter().map(|file| file.text).collect();
    assert!(!objects.contains("protocol: HTTP") && !import.is_equivalent(), "{objects}");
}

#[test]
fn routes_get_only_the_hosts_that_a_server_grants() {
    let servers = gateway(
        "{port: {number: 80, name: a, protocol: HTTP}, hosts: ['./*.a.example', b.example, other/c.example]}",
    );
    let routes =
        networking("VirtualService", "web", &format!("hosts: ['*'], gateways: [gw], http: [{{{TO_WEB}}}]"));
    let import = import(&[&servers, &routes]);
    assert_eq!(import.json("http-route", "web")["Hostnames"], json!(["b.example"]));
    let condition = &import.json("http-route", "web-2")["Rules"][0]["Matches"][0]["Headers"][0];
    assert_eq!(condition["Value"], r"(?i)(?:.+\.a\.example)(?::[0-9]+)?");
}

#[test]
fn a_listener_that_would_be_weaker_is_left_out() {
    for rest in [
        "tls: {mode: MUTUAL, credentialName: c}",
        "tls: {mode: SIMPLE, credentialName: c, verifyCertificateSpki: [x]}",
        "tls: {mode: SIMPLE, credentialName: c}, bind: 127.0.0.1",
        "tls: {mode: ISTIO_MUTUAL}",
        "tls: {mode: SIMPLE}",
    ] {
        let import = import(&[&gateway(&format!(
            "{{port: {{number: 443, name: a, protocol: HTTPS}}, hosts: ['*'], {rest}}}"
        ))]);
        assert!(import.json("api-gateway", "edge").is_null() && !import.is_equivalent(), "{rest}");
    }
}

#[test]
fn passthrough_routes_by_server_name() {
    let servers = gateway(
        "{port: {number: 443, name: tls, protocol: TLS}, hosts: ['*.example'], tls: {mode: PASSTHROUGH}}",
    );
    let tls = "hosts: [db.example], gateways: [gw], tls: [{match: [{sniHosts: [db.example, db.other]}], route: [{destination: {host: db}}]}]";
    let import = import(&[&servers, &networking("VirtualService", "db", tls)]);
    assert_eq!(import.json("api-gateway", "edge")["Listeners"][0]["TLS"], json!({ "Passthrough": true }));
    assert_eq!(import.json("tcp-route", "db")["ServerNames"], json!(["db.example"]));
    assert!(import.is_equivalent(), "{:?}", import.notes);
}

#[test]
fn subsets_and_localities_keep_their_policies() {
    let locality = "localityLbSetting: {distribute: [{from: eu/a/*, to: {eu/a/*: 80, us: 20}}]}";
    let subset =
        "{name: v1, labels: {version: v1}, trafficPolicy: {outlierDetection: {consecutiveErrors: 3}}}";
    let spec = format!(
        "host: web, subsets: [{subset}], trafficPolicy: {{loadBalancer: {{warmup: {{duration: 1m}}, {locality}}}}}"
    );
    let import = import(&[&networking("DestinationRule", "web", &spec)]);
    import.assert_has(
        r#"Kind = "service-resolver", Name = "web", LoadBalancer = { Policy = "least_request" }, Policy = { WarmUp = { Duration = "1m" } }
        PrioritizeByLocality = { Distribute = [{ From = "eu/a", To = { "eu/a" = 80, "us/*" = 20 } }] }
        Subsets = { v1 = { Filter = "Service.Meta.version == v1", Policy = { OutlierDetection = { MaxFailures = 0, ConsecutiveGatewayErrors = 3 } } } }"#,
    );
    assert!(import.is_equivalent(), "{:?}", import.notes);
}

#[test]
fn tls_origination_needs_a_terminating_gateway() {
    let entry = networking(
        "ServiceEntry",
        "pay",
        "hosts: [pay.example], ports: [{number: 443, name: http, protocol: HTTP}], exportTo: [.]",
    );
    let import = import(&[
        &entry,
        &networking("DestinationRule", "pay", "host: pay.example, trafficPolicy: {tls: {mode: SIMPLE}}"),
    ]);
    assert_eq!(
        import.json("service-defaults", "pay")["Destination"],
        json!({ "Addresses": ["pay.example"], "Port": 443 })
    );
    assert_eq!(
        import.json("terminating-gateway", "terminating-gateway")["Services"][0]["SNI"],
        "pay.example"
    );
    assert_eq!(
        each(&import.json("service-intentions", "pay")["Sources"], "/Action"),
        json!(["allow", "deny"])
    );
}

#[test]
fn the_most_specific_mode_applies_to_each_port() {
    let service = |name: &str| {
        document(
            "v1",
            "Service",
            name,
            &format!("selector: {{app: {name}}}, ports: [{{port: 80}}, {{port: 90}}]"),
        )
    };
    let mode = |metadata, spec| document("security.istio.io/v1", "PeerAuthentication", metadata, spec);
    let import = import(&[
        &["a", "b", "c"].map(service).concat(),
        &mode("all, namespace: istio-system", "mtls: {mode: PERMISSIVE}"),
        &mode(
            "a",
            "selector: {matchLabels: {app: a}}, mtls: {mode: STRICT}, portLevelMtls: {90: {mode: DISABLE}}",
        ),
        &mode("b", "selector: {matchLabels: {app: b, version: v1}}, mtls: {mode: STRICT}"),
    ]);
    import.assert_has(r#"Kind = "service-defaults", Name = "a", MutualTLSMode = "strict", Ports = [{ Port = 90, MutualTLSMode = "permissive" }]"#);
    import.assert_has(r#"Kind = "service-defaults", Name = "b", MutualTLSMode = "strict""#);
    assert_eq!(each(&import.json("service-defaults", "c")["Ports"], "/Port"), json!([80, 90]));
    assert!(import.json("proxy-defaults", "global")["MutualTLSMode"].is_null());
}

#[test]
fn a_lost_authorization_filter_denies() {
    let filter = |name: &str| {
        let patch = format!(
            "{{applyTo: HTTP_FILTER, patch: {{operation: INSERT_BEFORE, value: {{name: envoy.filters.http.{name}}}}}}}"
        );
        let spec = format!("workloadSelector: {{labels: {{app: web}}}}, configPatches: [{patch}]");
        import(&[&networking("EnvoyFilter", "f", &spec)]).json("service-intentions", "web")
    };
    assert_eq!(filter("ext_authz")["Sources"][0]["Action"], "deny");
    assert!(filter("compressor").is_null());
}

#[test]
fn a_custom_policy_gets_its_authorizer_or_denies() {
    let custom = |provider: &str, port: &str, more: &str| {
        let config = format!("meshConfig: {{extensionProviders: [{{name: opa, {provider}}}]}}");
        let policy =
            "selector: {matchLabels: {app: web}}, action: CUSTOM, provider: {name: opa}, rules: [{}]";
        let import = import(&[
            &document("install.istio.io/v1alpha1", "IstioOperator", "istio", &config),
            &document(
                "v1",
                "Service",
                "web",
                &format!("selector: {{app: web}}, ports: [{{name: {port}, port: 80}}]"),
            ),
            &document("security.istio.io/v1", "AuthorizationPolicy", "p", policy),
            more,
        ]);
        let extension = import.json("service-defaults", "web")["EnvoyExtensions"][0].clone();
        let is_denied = import.json("service-intentions", "web")["Sources"][0]["Action"] == "deny";
        assert_eq!(extension.is_null(), is_denied, "{provider} {port}");
        extension
    };
    let http =
        "envoyExtAuthzHttp: {service: opa.ops.svc, port: 80, headersToUpstreamOnAllow: [X-User, x-auth-*]}";
    let extension = custom(http, "http", "");
    let service = &extension["Arguments"]["Config"]["HttpService"];
    assert_eq!(extension["Required"], true);
    assert_eq!(service["Target"]["Service"], json!({ "Name": "opa", "Namespace": "ops" }));
    assert_eq!(
        service["AuthorizationResponse"]["AllowedUpstreamHeaders"],
        json!([{ "Exact": "x-user" }, { "Prefix": "x-auth-" }])
    );
    assert!(
        custom("envoyExtAuthzGrpc: {service: opa.ops.svc}", "tcp", "")["Arguments"]["Config"]["GrpcService"]
            .is_object()
    );

    let permissive = document("security.istio.io/v1", "PeerAuthentication", "p", "mtls: {mode: PERMISSIVE}");
    for (provider, port, more) in [
        (http, "tcp", ""),
        (http, "http", permissive.as_str()),
        ("envoyExtAuthzHttp: {service: auth.example.com}", "http", ""),
        ("envoyExtAuthzHttp: {service: opa.ops.svc, later: 1}", "http", ""),
        ("envoyExtAuthzHttp: {service: opa.ops.svc, headersToUpstreamOnAllow: x-user}", "http", ""),
        ("envoyExtAuthzHttp: {service: web.default.svc}", "http", ""),
    ] {
        assert!(custom(provider, port, more).is_null(), "{provider} {port} {more}");
    }
}

#[test]
fn a_custom_policy_protects_a_gateway_with_only_http_listeners() {
    let config = "meshConfig: {extensionProviders: [{name: opa, envoyExtAuthzHttp: {service: opa.ops.svc}}]}";
    let policy = "selector: {matchLabels: {istio: edge}}, action: CUSTOM, provider: {name: opa}, rules: [{}]";
    for (protocol, expected) in [("HTTP", json!("api-gateway")), ("TCP", Json::Null)] {
        let import = import(&[
            &document("install.istio.io/v1alpha1", "IstioOperator", "istio", config),
            &gateway(&format!("{{port: {{number: 80, name: a, protocol: {protocol}}}, hosts: ['*']}}")),
            &document("security.istio.io/v1", "AuthorizationPolicy", "p, namespace: istio-system", policy),
        ]);
        assert_eq!(
            import.json("service-defaults", "edge")["EnvoyExtensions"][0]["Arguments"]["ProxyType"],
            expected
        );
        assert_eq!(
            import.json("api-gateway", "edge")["Listeners"][0]["Access"].is_null(),
            !expected.is_null()
        );
    }
}

#[test]
fn tracing_takes_its_collector_from_the_mesh_configuration() {
    let config = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: istio, namespace: istio-system}\n\
                  data: {mesh: 'extensionProviders: [{name: otel, opentelemetry: {service: otel.ops.svc, port: 4317}}]'}\n";
    let telemetry = document(
        "telemetry.istio.io/v1",
        "Telemetry",
        "t, namespace: istio-system",
        "tracing: [{providers: [{name: otel}]}]",
    );
    let import = import(&[config, &telemetry]);
    assert_eq!(
        import.json("proxy-defaults", "global")["Tracing"],
        json!({ "Address": "otel.ops.svc:4317", "Sampling": 1 })
    );
    assert!(import.is_equivalent(), "{:?}", import.notes);
}

#[test]
fn a_header_with_an_unsafe_operator_is_removed_and_reported() {
    let headers = "headers: {request: {set: {x-leak: '%ENVIRONMENT(TOKEN)%', x-kept: a}}}";
    let import = mesh_routes(&format!("{{{headers}, {TO_WEB}}}"));
    let found = &import.json("service-router", "web")["Routes"][0]["Destination"]["RequestHeaders"];
    assert_eq!(*found, json!({ "Set": { "x-kept": "a" }, "Remove": ["x-leak"] }));
    assert!(!import.is_equivalent());
}

fn service(metadata: &str) -> String {
    document("v1", "Service", metadata, "selector: {app: any}, ports: [{name: http, port: 80}]")
}

#[test]
fn a_service_wins_over_a_service_entry_with_its_host() {
    let with = |metadata: &str, hosts: &str| {
        let spec = format!("hosts: [{hosts}], ports: [{{number: 80, protocol: HTTP}}]");
        let routes = "hosts: [web], http: [{route: [{destination: {host: web.default.svc.cluster.local}}]}]";
        import(&[
            &service("web"),
            &networking("ServiceEntry", metadata, &spec),
            &networking("VirtualService", "web", routes),
        ])
    };
    let import = with("old", "WEB.default.svc.cluster.local");
    assert!(import.json("service-router", "web")["Routes"][0]["Destination"]["DirectResponse"].is_null());
    assert!(import.json("service-defaults", "old").is_null());
    assert_eq!(import.lines(), ["ignored ServiceEntry/old spec.hosts[0]"]);

    let import = with("old, namespace: other", "web.default.svc.cluster.local, web.example");
    assert_eq!(
        import.json("service-defaults", "other/old")["Destination"]["Addresses"],
        json!(["web.example"])
    );
    assert_eq!(import.lines(), ["differs ServiceEntry/old spec.hosts[0]"]);
}

#[test]
fn a_service_does_not_get_the_policy_of_a_service_entry_with_its_name() {
    let entry =
        networking("ServiceEntry", "web", "hosts: [web.example], ports: [{number: 443, protocol: TLS}]");
    let spec =
        "targetRefs: [{kind: ServiceEntry, name: web}], rules: [{from: [{source: {namespaces: [shop]}}]}]";
    let import = import(&[
        &service("web"),
        &entry,
        &document("security.istio.io/v1", "AuthorizationPolicy", "p", spec),
    ]);
    assert!(import.json("service-intentions", "web").is_null());
    assert_eq!(import.json("service-defaults", "web-2")["Destination"]["Port"], 443);
    assert_eq!(
        each(&import.json("service-intentions", "web-2")["Sources"], "/Action"),
        json!(["allow", "deny"])
    );
}

const REGISTRY_ONLY: &str = "outboundTrafficPolicy: {mode: REGISTRY_ONLY}";

#[test]
fn hidden_services_are_reported() {
    let report = |root: &str, spec: &str| {
        import(&[
            &networking("Sidecar", "all, namespace: istio-system", root),
            &networking("Sidecar", "s", spec),
        ])
        .lines()
    };
    assert_eq!(report(REGISTRY_ONLY, "egress: [{hosts: [./*]}]"), ["lost Sidecar/s spec.egress[0].hosts"]);
    assert_eq!(report("", "egress: [{hosts: [./*]}]"), ["differs Sidecar/s spec.egress[0].hosts"]);
    assert!(report(REGISTRY_ONLY, "egress: [{hosts: [./*]}, {hosts: ['*/*']}]").is_empty());
    let private = service("web, annotations: {networking.istio.io/exportTo: .}");
    assert_eq!(
        import(&[&private, &networking("Sidecar", "s", "")]).lines(),
        ["lost Service/web metadata.annotations.networking.istio.io/exportTo"]
    );
}

#[test]
fn a_service_entry_is_copied_to_the_restricted_namespaces_that_see_it() {
    let entry = |metadata: &str, more: &str| {
        networking(
            "ServiceEntry",
            metadata,
            &format!("hosts: [pay.example], ports: [{{number: 443, protocol: TLS}}], {more}"),
        )
    };
    let copies = |root: &str, more: &str, other: &str| {
        let callers = service("till, namespace: a") + &service("till, namespace: b");
        let root = networking("Sidecar", "all, namespace: istio-system", root);
        let import = import(&[&callers, &root, &entry("pay, namespace: ext", more), other]);
        let has_copy = |namespace: &&str| {
            import.json("service-defaults", &format!("{namespace}/pay-ext"))["Destination"]
                == json!({ "Addresses": ["pay.example"], "Port": 443, "Direct": true })
        };
        let is_reported = import.lines().contains(&"differs ServiceEntry/pay spec.exportTo".to_owned());
        (["a", "b"].into_iter().filter(has_copy).collect::<String>(), is_reported)
    };
    let sidecar = |spec: &str| networking("Sidecar", "s, namespace: a", spec);
    let hiding = format!("{REGISTRY_ONLY}, egress: [{{hosts: [./*]}}]");
    let tls = networking("DestinationRule", "pay", "host: pay.example, trafficPolicy: {tls: {mode: SIMPLE}}");
    let policy = document(
        "security.istio.io/v1",
        "AuthorizationPolicy",
        "p, namespace: ext",
        "targetRefs: [{kind: ServiceEntry, name: pay}]",
    );
    let config = document(
        "install.istio.io/v1alpha1",
        "IstioOperator",
        "i",
        "meshConfig: {defaultServiceExportTo: [.]}",
    );
    for (root, more, other, wanted, is_reported) in [
        ("", "", "", "", false),
        ("", "", sidecar(REGISTRY_ONLY).as_str(), "a", false),
        ("", "", &tls, "", true),
        (REGISTRY_ONLY, "", "", "ab", true),
        (REGISTRY_ONLY, "exportTo: [b]", "", "b", false),
        (REGISTRY_ONLY, "exportTo: [.]", "", "", false),
        (REGISTRY_ONLY, "", &entry("own, namespace: a", "exportTo: [.]"), "b", true),
        (REGISTRY_ONLY, "", &sidecar("egress: [{hosts: [./*]}]"), "b", true),
        (REGISTRY_ONLY, "", &policy, "", true),
        (REGISTRY_ONLY, "", &config, "", true),
        (&hiding, "", &sidecar("egress: [{hosts: [ext/*.example]}]"), "a", true),
    ] {
        assert_eq!(copies(root, more, other), (wanted.to_owned(), is_reported), "{root}; {more}; {other}");
    }
}

#[test]
fn a_redirect_gets_its_derived_port() {
    // The redirect's explicit port, or else the port that Envoy takes from the request.
    let effective = |redirect: &Json, request: u64| {
        let default = if redirect["Scheme"] == "https" { 443 } else { 80 };
        let implied = if redirect["Host"].is_string() || request == 80 { default } else { request };
        redirect["Port"].as_u64().unwrap_or(implied)
    };
    let parts = [
        "",
        "scheme: http,",
        "scheme: https,",
        "authority: new.example,",
        "scheme: https, authority: new.example,",
    ];
    for (port, part) in [80, 443, 7001].into_iter().flat_map(|port| parts.map(|part| (port, part))) {
        let default = if part.contains("https") { 443 } else { 80 };
        for (derive, wanted) in [("FROM_PROTOCOL_DEFAULT", default), ("FROM_REQUEST_PORT", port)] {
            let http = format!("http: [{{redirect: {{{part} uri: /, derivePort: {derive}}}}}]");
            let import = import(&[
                &gateway(&format!("{{port: {{number: {port}, name: http, protocol: HTTP}}, hosts: ['*']}}")),
                &document(
                    "v1",
                    "Service",
                    "web",
                    &format!("selector: {{app: web}}, ports: [{{name: http, port: {port}}}]"),
                ),
                &networking("VirtualService", "edge", &format!("hosts: ['*'], gateways: [gw], {http}")),
                &networking("VirtualService", "web", &format!("hosts: [web], {http}")),
            ]);
            let (route, router) = (import.json("http-route", "edge"), import.json("service-router", "web"));
            for redirect in
                [&route["Rules"][0]["Filters"]["Redirect"], &router["Routes"][0]["Destination"]["Redirect"]]
            {
                assert!(redirect.is_object(), "{route} {router}");
                assert_eq!(effective(redirect, port), wanted, "{http} on {port}");
            }
            assert!(import.is_equivalent(), "{:?}", import.notes);
        }
    }
    assert!(!mesh_routes("{redirect: {scheme: https, derivePort: FROM_REQUEST_PORT}}").is_equivalent());
}
