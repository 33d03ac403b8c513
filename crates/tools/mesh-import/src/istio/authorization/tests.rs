//! Policies that must fail closed.

use crate::{Import, Level, Source, testing::run};
use serde_json::{Value as Json, json};

const API: &str = "
apiVersion: v1
kind: Service
metadata: {name: api}
spec: {selector: {app: api}, ports: [{name: http, port: 80}]}
";
const INGRESS: &str = "
---
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: edge}
spec: {selector: {istio: ingressgateway}, servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}]}
";

/// Imports the YAML documents in `before`, followed by an AuthorizationPolicy.
fn import(before: &str, metadata: &str, spec: &str) -> Import {
    let policy = "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy";
    run(Source::Istio, &format!("{before}\n{policy}\nmetadata: {{name: p, {metadata}}}\nspec: {{{spec}}}"))
}

fn sources(import: &Import, name: &str) -> Json {
    import.json("service-intentions", name)["Sources"].clone()
}

fn everybody(action: &str) -> Json {
    json!({ "Name": "*", "Namespace": "*", "Action": action })
}

#[test]
fn what_cannot_be_read_denies() {
    for spec in [
        "acton: DENY, rules: [{}]",
        "action: REFUSE, rules: [{}]",
        "action: DENY, rule: [{}]",
        "action: DENY, rules: {to: []}",
        "action: DENY, rules: [{when: [{key: connection.sni, values: [a]}]}]",
        "action: CUSTOM, provider: {name: opa}, rules: [{}]",
        "rules: [{form: [{source: {namespaces: [a]}}]}]",
        "rules: [{from: {source: {namespaces: [a]}}}]",
        "rules: [{from: [{source: {}}]}]",
        "rules: [{from: [{source: {namespaces: a}}]}]",
        "rules: [{from: [{source: {notIpBlocks: [nowhere]}}]}]",
        "rules: [{when: [{key: source.ip}]}]",
        "rules: [null]",
        "rules: [everything]",
    ] {
        let import = import(API, "", &format!("selector: {{matchLabels: {{app: api}}}}, {spec}"));
        assert_eq!(sources(&import, "api"), json!([everybody("deny")]), "{spec}");
        assert!(!import.is_equivalent(), "{spec}");
    }
}

#[test]
fn a_principal_cannot_become_a_wildcard_or_change_case() {
    let import = import(
        API,
        "",
        "rules: [{from: [{source: {principals: ['cluster.local/ns/*/sa/web', cluster.local/ns/default/sa/Web]}}]}]",
    );
    assert_eq!(sources(&import, "*"), json!([everybody("deny")]));
}

#[test]
fn a_gateway_keeps_the_identity_of_its_pods() {
    let before = [API, INGRESS].concat();
    let own_namespace = import(&before, "", "rules: [{from: [{source: {namespaces: [default]}}]}]");
    let expected = json!([{ "Name": "ingressgateway", "Action": "deny" }, { "Name": "*", "Action": "allow" }, everybody("deny")]);
    assert_eq!(sources(&own_namespace, "*"), expected);
    let principal = "cluster.local/ns/istio-system/sa/istio-ingressgateway-service-account";
    let by_account =
        import(&before, "", &format!("rules: [{{from: [{{source: {{principals: [{principal}]}}}}]}}]"));
    assert_eq!(
        sources(&by_account, "*"),
        json!([{ "Name": "ingressgateway", "Action": "allow" }, everybody("deny")])
    );
}

#[test]
fn a_gateway_enforces_its_policy() {
    let on_gateway = |before: &str, rest: &str| {
        let spec = format!("selector: {{matchLabels: {{app: istio-ingressgateway}}}}, {rest}");
        import(before, "namespace: istio-system", &spec).json("api-gateway", "ingressgateway")
    };
    let access = |gateway: Json| gateway["Listeners"][0]["Access"].clone();
    let (deny, office) = (json!({ "Action": "deny" }), json!({ "Action": "allow", "IPs": ["10.0.0.0/8"] }));
    let from_office = "rules: [{from: [{source: {ipBlocks: [10.0.0.0/8]}}]}]";
    assert!(
        on_gateway(INGRESS, "rules: [{}]").is_object()
            && access(on_gateway(INGRESS, "rules: [{}]")).is_null()
    );
    assert_eq!(access(on_gateway(INGRESS, from_office)), json!([office, deny]));
    let selecting = |labels: &str| {
        let spec = format!("selector: {{matchLabels: {{{labels}}}}}, {from_office}");
        access(import(INGRESS, "namespace: istio-system", &spec).json("api-gateway", "ingressgateway"))
    };
    // The gateway's pods are not in the input. The policy therefore applies unless its selector contradicts the Gateway's.
    assert_eq!(selecting("app: edge-proxy"), json!([office, deny]));
    assert!(selecting("istio: other-gateway").is_null() && selecting("app: istio-egressgateway").is_null());
    let by_host =
        on_gateway(INGRESS, "action: DENY, rules: [{to: [{operation: {hosts: ['b.com:8443', 'c.com:*']}}]}]");
    assert_eq!(access(by_host)[0], json!({ "Action": "deny", "Hosts": ["b.com", "c.com"] }));
    let with_pod = format!(
        "{INGRESS}---\napiVersion: v1\nkind: Pod\nmetadata: {{name: p, namespace: istio-system, labels: {{istio: ingressgateway}}, \
         annotations: {{proxy.istio.io/config: 'gatewayTopology: {{numTrustedProxies: 2}}'}}}}\nspec: {{}}"
    );
    assert_eq!(on_gateway(&with_pod, "rules: [{}]")["Listeners"][0]["TrustedHops"], 2);
    let closed = import(INGRESS, "namespace: istio-system", "");
    assert_eq!(access(closed.json("api-gateway", "ingressgateway")), json!([deny]));
    let with_issuer = format!(
        "{INGRESS}---\napiVersion: security.istio.io/v1\nkind: RequestAuthentication\nmetadata: {{name: r, namespace: istio-system}}\n\
         spec: {{selector: {{matchLabels: {{istio: ingressgateway}}}}, jwtRules: [{{issuer: one, jwksUri: 'http://keys.example/'}}]}}"
    );
    let verifies = json!({ "Action": "deny", "JWT": { "Providers": [{ "Name": "one" }] } });
    assert_eq!(access(on_gateway(&with_issuer, "rules: [{}]")), json!([{ "Action": "allow" }, verifies]));
    for rest in [
        "rules: [{from: [{source: {requestPrincipals: ['*']}}]}]",
        "action: DENY, rules: [{from: [{source: {notRequestPrincipals: ['*']}}]}]",
    ] {
        let listener = &on_gateway(&with_issuer, rest)["Listeners"][0];
        assert_eq!(listener["Override"], json!({ "JWT": { "Providers": [{ "Name": "one" }] } }), "{rest}");
    }
}

#[test]
fn tcp_services_lose_http_conditions_as_in_istio() {
    let database = API.replace("name: http", "name: tcp");
    let rules = "rules: [{from: [{source: {ipBlocks: [10.0.0.0/8]}}], to: [{operation: {methods: [GET]}}]}]";
    let of = |action: &str| {
        sources(
            &import(
                &database,
                "",
                &format!("selector: {{matchLabels: {{app: api}}}}, action: {action}, {rules}"),
            ),
            "api",
        )
    };
    assert_eq!(of("ALLOW"), json!([everybody("deny")]));
    let expected = json!([{ "Action": "deny", "IPs": ["10.0.0.0/8"] }, { "Action": "allow", "IPs": ["0.0.0.0/0", "::/0"] }]);
    assert_eq!(of("DENY")[0]["Permissions"], expected);
}

#[test]
fn claim_headers_that_nothing_verifies_close_the_service() {
    let authentication = "---\napiVersion: security.istio.io/v1\nkind: RequestAuthentication\nmetadata: {name: r}\n\
                          spec: {jwtRules: [{issuer: keyless, outputPayloadToHeader: x-user}]}";
    assert_eq!(
        sources(&import(&[API, authentication].concat(), "", "rules: [{}]"), "api"),
        json!([everybody("deny")])
    );
}

#[test]
fn a_dry_run_is_not_enforced() {
    let import =
        import(API, "annotations: {istio.io/dry-run: 'true'}", "targetRefs: [{kind: Service, name: api}]");
    assert_eq!(import.json("service-intentions", "api"), json!({ "DryRunSources": [everybody("deny")] }));
    assert!(import.notes.iter().all(|note| note.level == Level::Note), "{:?}", import.notes);
}

#[test]
fn a_namespace_with_workloads_is_reported_not_to_hold_the_default_gateway() {
    let access =
        |import: &Import| import.json("api-gateway", "ingressgateway")["Listeners"][0]["Access"].clone();
    assert_eq!(access(&import(INGRESS, "", "")), json!([{ "Action": "deny" }]));
    let pod = "---\napiVersion: v1\nkind: Pod\nmetadata: {name: api, labels: {app: api}}\nspec: {}";
    let beside = import(&[INGRESS, pod].concat(), "", "");
    assert!(access(&beside).is_null() && !beside.is_equivalent());
}

#[test]
fn a_gateway_of_the_gateway_api_may_have_further_labels() {
    let gateway = "apiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\nmetadata: {name: edge}\n\
                   spec: {gatewayClassName: istio, listeners: [{name: web, port: 80, protocol: HTTP}]}";
    let access = |metadata: &str| {
        let import = import(
            gateway,
            metadata,
            "selector: {matchLabels: {service.istio.io/canonical-name: edge-istio}}",
        );
        import.json("api-gateway", "edge")["Listeners"][0]["Access"].clone()
    };
    assert_eq!((access(""), access("namespace: other")), (json!([{ "Action": "deny" }]), Json::Null));
}

#[test]
fn an_issuer_that_may_not_apply_admits_no_token() {
    let issuer = "---\napiVersion: security.istio.io/v1\nkind: RequestAuthentication\nmetadata: {name: r, namespace: team}\n\
                  spec: {jwtRules: [{issuer: one, jwksUri: 'http://keys.example/'}]}";
    let admits = |metadata: &str| {
        let import = import(
            &[INGRESS, issuer].concat(),
            metadata,
            "rules: [{from: [{source: {requestPrincipals: ['*']}}]}]",
        );
        let listener = &import.json("api-gateway", "ingressgateway")["Listeners"][0];
        listener["Access"].as_array().is_none_or(|all| all.iter().any(|one| one["Action"] == "allow"))
    };
    assert!(admits("namespace: team") && !admits("namespace: istio-system"));
}
