//! Tests the validation of config entry values that Envoy would reject.

use super::*;

fn headers(direction: &str, changes: Value) -> Value {
    entry("service-router", json!({"Routes": [{"Destination": {direction: changes}}]}))
}

fn defaults(key: &str, value: Value) -> Value {
    entry("proxy-defaults", json!({"Name": "global", key: value}))
}

fn ingress(service: Value) -> Value {
    let listener = json!({"Port": 443, "Protocol": "http", "Services": [service]});
    entry("ingress-gateway", json!({"TLS": {"Enabled": true}, "Listeners": [listener]}))
}

fn hosts(count: usize) -> Value {
    ingress(json!({"Name": "a", "Hosts": (0..count).map(|i| format!("h{i}.example")).collect::<Vec<_>>()}))
}

#[test]
fn refusals_name_the_field() {
    let balancer = |value: Value| entry("service-resolver", json!({"LoadBalancer": value}));
    for (value, text) in [
        (
            headers("RequestHeaders", json!({"Remove": ["Host"]})),
            "Routes[0]: RequestHeaders: header \"Host\"",
        ),
        (headers("ResponseHeaders", json!({"Set": {"Host": "a"}})), "ResponseHeaders: header \"Host\""),
        (headers("RequestHeaders", json!({"Set": {":path": "/"}})), "pseudo-headers cannot be changed"),
        (headers("RequestHeaders", json!({"Add": {"a": "b\r\nc"}})), "value must not contain NUL, CR or LF"),
        (
            headers("RequestHeaders", json!({"Add": {"a": "%STATUS%"}})),
            "%STATUS% is not an Envoy command operator",
        ),
        (
            defaults("AccessLogs", json!({"JSONFormat": r#"{"a": ["%STATUS%"]}"#})),
            "AccessLogs: JSONFormat: %STATUS%",
        ),
        (
            defaults("Config", json!({"Envoy_Stats_Flush_Interval": "5m"})),
            "envoy_stats_flush_interval must be",
        ),
        (defaults("Config", json!({"envoy_extra_static_clusters_json": r#"{"nam": "a"}"#})), "Cluster.nam"),
        (
            defaults("Expose", json!({"Paths": [{"ListenerPort": 70000}]})),
            "Expose.Paths[0]: ListenerPort 70000",
        ),
        (
            balancer(json!({"Policy": "least_request", "LeastRequestConfig": {"ChoiceCount": 1}})),
            "at least 2",
        ),
        (ingress(json!({"Name": "a", "Hosts": ["a.example", "A.example"]})), "Hosts must be unique"),
        (ingress(json!({"Name": "a", "Hosts": ["a.example:70000"]})), "must be a valid DNS hostname"),
        (hosts(1001), "at most 1000 hosts"),
    ] {
        let found = read(&value).map(|e| e.name).unwrap_err().to_string();
        assert!(found.contains(text), "{text}: {found}");
    }
}

#[test]
fn unusual_values_that_work_are_accepted() {
    let split = |variant: &str| json!({"Weight": 50, "RequestHeaders": {"Set": {"x-variant": variant}}});
    let custom = r#"{"name": "a", "typed_config": {"@type": "type.googleapis.com/custom.Sink"}}"#;
    for value in [
        headers(
            "RequestHeaders",
            json!({"Set": {"Host": "a:1", "b": "50% off", "c": "%REQ(x-a)% %HOSTNAME% %%ENVIRONMENT(A)%%"}}),
        ),
        entry("service-splitter", json!({"Splits": [split("a"), split("b")]})),
        ingress(json!({"Name": "a", "Hosts": ["a.example", "a.example:443", "*.example:8443"]})),
        defaults(
            "Config",
            json!({"envoy_stats_flush_interval": "1m", "envoy_extra_stats_sinks_json": custom}),
        ),
        hosts(1000),
    ] {
        assert_eq!(read(&value).err(), None, "{value}");
    }
}

#[test]
fn unsafe_operators_are_refused_in_every_header() {
    for text in [
        "%ENVIRONMENT(CONSUL_HTTP_TOKEN)%",
        "50% %PROTOCOL%%ENVIRONMENT(A):9%",
        "%CEL(xds.node)%",
        r#"%COALESCE({"operators":[{"command":"ENVIRONMENT","param":"A"}]})%"#,
        "%FILTER_STATE(a)%",
        "%PER_REQUEST_STATE(a)%",
        r#"%%DYNAMIC_METADATA(["\u0025ENVIRONMENT(A)\u0025"])%%"#,
    ] {
        let set = json!({"Set": {"x": text}});
        let splits = json!([{"Weight": 100, "ResponseHeaders": set}]);
        let route = |rule: Value| entry("http-route", json!({"Parents": [{"Name": "g"}], "Rules": [rule]}));
        for value in [
            headers("RequestHeaders", json!({"Add": {"x": text}})),
            headers("Splits", splits.clone()),
            entry("service-splitter", json!({"Splits": splits})),
            ingress(json!({"Name": "a", "RequestHeaders": set})),
            route(json!({"Filters": {"Headers": [set]}, "Services": [{"Name": "a"}]})),
            route(json!({"Services": [{"Name": "a", "ResponseFilters": {"Headers": [set]}}]})),
        ] {
            let found = read(&value).map(|e| e.name).unwrap_err().to_string();
            assert!(found.contains("is not allowed in a header value"), "{value}: {found}");
            let mut stored = api::entry::decode(&value).unwrap();
            assert_eq!(crate::prepare_stored(&mut stored).err(), None, "{value}");
            assert_eq!(crate::proxy::headers::remove_unsafe(&mut stored.body).len(), 1, "{value}");
            assert_eq!(crate::prepare(&mut stored).err(), None, "{value}");
            let (bootstrap, removed) = crate::read_bootstrap(&value).unwrap();
            assert_eq!((bootstrap.body, removed.len()), (stored.body, 1), "{value}");
        }
    }
}
