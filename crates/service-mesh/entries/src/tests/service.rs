//! Tests `service-defaults`, `proxy-defaults` and mesh-wide config entries.

use super::*;

#[test]
fn service_defaults() {
    let sd = |fields: Value| entry("service-defaults", fields);
    let upstream = |fields: Value| sd(json!({"UpstreamConfig": fields}));
    check(vec![
        (json!({"Kind": "service-defaults"}), "Name is required"),
        (
            json!({"Kind": "service-defaults", "Name": "*"}),
            "service-defaults name must be the name of a service, and not a wildcard",
        ),
        (
            sd(json!({"MutualTLSMode": "bogus"})),
            "Invalid MutualTLSMode \"bogus\". Must be one of \"\", \"strict\", or \"permissive\".",
        ),
        (sd(json!({"Protocol": "bogus"})), &list("invalid value for protocol: bogus")),
        (
            sd(json!({"BalanceInboundConnections": "x"})),
            &list("invalid value for balance_inbound_connections: x"),
        ),
        (
            sd(json!({"Destination": {"Port": 1}})),
            &list("Destination must contain at least one valid address"),
        ),
        (sd(json!({"Destination": {"Addresses": ["a.b"]}})), &list("Invalid Port number 0")),
        (
            sd(json!({"Destination": {"Addresses": ["a.b", "a.b"], "Port": 1}})),
            &list("Duplicate address 'a.b' is not allowed"),
        ),
        (
            sd(json!({"Destination": {"Addresses": ["*.b"], "Port": 1}})),
            &list("Destination address '*.b' is invalid Could not validate address *.b as an IP or Hostname"),
        ),
        (
            sd(json!({"UpstreamConfig": {}, "Destination": {"Addresses": ["a.b"], "Port": 1}})),
            &list("UpstreamConfig and Destination are mutually exclusive for service defaults"),
        ),
        (
            upstream(json!({"Overrides": [{"Protocol": "tcp"}]})),
            &list("error in upstream override for :: Name is required"),
        ),
        (
            upstream(json!({"Overrides": [{"Name": "*"}]})),
            &list("error in upstream override for *:: Wildcard name is not supported"),
        ),
        (
            upstream(json!({"Defaults": {"Name": "a"}})),
            &list("error in upstream defaults: Name must be empty"),
        ),
        (
            upstream(json!({"Defaults": {"BalanceOutboundConnections": "x"}})),
            &list("error in upstream defaults: invalid value for balance_outbound_connections: x"),
        ),
        (
            upstream(json!({"Defaults": {"Limits": {"MaxConnections": -1}}})),
            &list("error in upstream defaults: max connections cannot be negative"),
        ),
        (
            upstream(json!({"Defaults": {"Limits": {"MaxPendingRequests": -1}}})),
            &list("error in upstream defaults: max pending requests cannot be negative"),
        ),
        (
            upstream(json!({"Defaults": {"Limits": {"MaxConcurrentRequests": -1}}})),
            &list("error in upstream defaults: max concurrent requests cannot be negative"),
        ),
        (
            upstream(json!({"Defaults": {"PassiveHealthCheck": {"Interval": "-1s"}}})),
            &list("error in upstream defaults: passive health check interval cannot be negative"),
        ),
        (
            upstream(json!({"Defaults": {"PassiveHealthCheck": {"EnforcingConsecutive5xx": 101}}})),
            &list(
                "error in upstream defaults: passive health check enforcing_consecutive_5xx must be a percentage between 0 and 100",
            ),
        ),
        (
            upstream(json!({"Defaults": {"PassiveHealthCheck": {"MaxEjectionPercent": 101}}})),
            &list(
                "error in upstream defaults: passive health check max_ejection_percent must be a percentage between 0 and 100",
            ),
        ),
        (
            upstream(json!({"Defaults": {"PassiveHealthCheck": {"BaseEjectionTime": "-1s"}}})),
            &list("error in upstream defaults: passive health check base_ejection_time cannot be negative"),
        ),
        (sd(json!({"EnvoyExtensions": [{}]})), &list("invalid EnvoyExtensions[0]: Name is required")),
        (
            sd(json!({"EnvoyExtensions": [{"Name": "builtin/nope"}]})),
            &list(
                "invalid EnvoyExtensions[0][builtin/nope]: name \"builtin/nope\" is not a built-in extension",
            ),
        ),
        (
            sd(json!({"EnvoyExtensions": [{"Name": "builtin/lua", "EnvoyVersion": ">= x"}]})),
            &list("invalid EnvoyExtensions[0].EnvoyVersion: Malformed constraint: >= x"),
        ),
    ]);
    let ok = read(&sd(json!({"Protocol": "HTTP2", "MeshGateway": {"Mode": "any word"},
        "UpstreamConfig": {"Defaults": {"ConnectTimeoutMs": -5}},
        "EnvoyExtensions": [{"Name": "builtin/wasm", "ConsulVersion": ">= 1.2, < 2.0.0-rc1"}]})))
    .unwrap();
    let EntryBody::ServiceDefaults(b) = &ok.body else { panic!("another kind") };
    assert_eq!(b.protocol, "http2");
    assert_eq!(b.upstream_config.as_ref().unwrap().defaults.as_ref().unwrap().connect_timeout_ms, 0);
    assert_ne!(ok.hash, 0);
}

#[test]
fn unknown_modes_are_kept_with_a_warning() {
    for kind in ["service-defaults", "proxy-defaults"] {
        let name = if kind == "proxy-defaults" { "global" } else { "web" };
        let read = |fields: Value| {
            let mut v = entry(kind, fields);
            v["Name"] = json!(name);
            read(&v).unwrap()
        };
        let odd = read(json!({"Mode": "bogus", "MeshGateway": {"Mode": "x"}}));
        assert_eq!(
            crate::warnings(&odd),
            ["Invalid Proxy Mode: \"bogus\"", "Invalid Mesh Gateway Mode: \"x\""]
        );
        let mut shown = Vec::new();
        api::entry::encode(&mut shown, &odd);
        assert!(String::from_utf8(shown).unwrap().contains(r#""Mode":"bogus""#));
        assert!(crate::warnings(&read(json!({"Mode": "transparent"}))).is_empty());
    }
}

#[test]
fn proxy_defaults() {
    let pd = |fields: Value| {
        let mut v = entry("proxy-defaults", fields);
        v["Name"] = json!("");
        v
    };
    let logs = |fields: Value| pd(json!({"AccessLogs": fields}));
    check(vec![
        (
            json!({"Kind": "proxy-defaults", "Name": "other"}),
            "invalid name (\"other\"), only \"global\" is supported",
        ),
        (
            pd(json!({"Config": {"praetor_local_service_ports": [["http", 80, true]]}})),
            "Config: praetor_local_service_ports is reserved; set LocalServicePorts on the proxy",
        ),
        (
            pd(json!({"MutualTLSMode": "x"})),
            "Invalid MutualTLSMode \"x\". Must be one of \"\", \"strict\", or \"permissive\".",
        ),
        (logs(json!({"Type": "x"})), "invalid access log type: x"),
        (logs(json!({"Type": "file"})), "path must be specified when using file type access logs"),
        (logs(json!({"Path": "/x"})), "path is only valid for file type access logs"),
        (
            logs(json!({"JSONFormat": "{}", "TextFormat": "x"})),
            "cannot specify both access log JSONFormat and TextFormat",
        ),
        (
            logs(json!({"JSONFormat": "{"})),
            "invalid access log json for JSON format: EOF while parsing an object at line 1 column 1",
        ),
        (
            pd(json!({"FailoverPolicy": {"Mode": "x"}})),
            "Failover-policy mode must be one of '', 'sequential', or 'order-by-locality'",
        ),
        (
            pd(json!({"EnvoyExtensions": [{"Name": "x"}]})),
            &list("invalid EnvoyExtensions[0][x]: name \"x\" is not a built-in extension"),
        ),
    ]);
    assert_eq!(read(&pd(json!({}))).unwrap().name, "global");
}

#[test]
fn mesh() {
    let tls = |side: &str, fields: Value| json!({"Kind": "mesh", "TLS": {side: fields}});
    let normal =
        |fields: Value| json!({"Kind": "mesh", "HTTP": {"Incoming": {"RequestNormalization": fields}}});
    check(vec![
        (
            tls("Incoming", json!({"TLSMinVersion": "x"})),
            "error in incoming TLS configuration: no matching TLS version found for x, please specify one of [TLS_AUTO, TLSv1_0, TLSv1_1, TLSv1_2, TLSv1_3]",
        ),
        (
            tls(
                "Outgoing",
                json!({"TLSMinVersion": "TLSv1_3", "CipherSuites": ["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"]}),
            ),
            "error in outgoing TLS configuration: configuring CipherSuites is only applicable to connections negotiated with TLS 1.2 or earlier, TLSMinVersion is set to TLSv1_3",
        ),
        (
            normal(json!({"HeadersWithUnderscoresAction": "x"})),
            "error in incoming HTTP configuration: no matching HeadersWithUnderscoresAction value found for x, please specify one of [ALLOW, REJECT_REQUEST, DROP_HEADER]",
        ),
        (
            normal(json!({"PathWithEscapedSlashesAction": "x"})),
            "error in incoming HTTP configuration: no matching PathWithEscapedSlashesAction value found for x, please specify one of [IMPLEMENTATION_SPECIFIC_DEFAULT, KEEP_UNCHANGED, REJECT_REQUEST, UNESCAPE_AND_REDIRECT, UNESCAPE_AND_FORWARD]",
        ),
    ]);
    let text = read(&tls("Incoming", json!({"CipherSuites": ["x"]}))).unwrap_err().to_string();
    assert!(text.contains("no matching TLS Cipher Suite found for x"), "{text}");
    assert_eq!(read(&json!({"Kind": "mesh"})).unwrap().name, "mesh");
}

#[test]
fn inbound_settings_are_refused_with_their_path() {
    let read = |fields: Value| read(&entry("service-defaults", fields));
    let limits = |level: Value| json!({"RateLimits": {"InstanceLevel": level}});
    let route = |mut route: Value| {
        route["RequestsPerSecond"] = 1.into();
        limits(json!({"Routes": [route]}))
    };
    for (fields, expected) in [
        (limits(json!({})), "RateLimits.InstanceLevel.RequestsPerSecond must be from 1"),
        (limits(json!({"RequestsPerSecond": 1_i64 << 32})), "RequestsPerSecond must be from 1 to 4294967295"),
        (limits(json!({"RequestsPerSecond": 1, "RequestsMaxBurst": -1})), "InstanceLevel.RequestsMaxBurst"),
        (limits(json!({"Routes": [{"PathExact": "/"}]})), "InstanceLevel.Routes[0].RequestsPerSecond"),
        (limits(json!({"Routes": vec![json!({}); 257]})), "Routes has more than 256"),
        (route(json!({})), "Routes[0] must set exactly one"),
        (route(json!({"PathExact": "/", "PathPrefix": "/"})), "Routes[0] must set exactly one"),
        (route(json!({"PathPrefix": "a"})), "Routes[0].PathPrefix must start with '/'"),
        (route(json!({"PathRegex": "("})), "Routes[0].PathRegex \"(\" is not"),
        (json!({"Ports": [{"Port": 65536}]}), "Ports[0].Port must be from 1 to 65535"),
        (json!({"Ports": [{"Port": 1}, {"Port": 1}]}), "Ports[1].Port 1 is listed twice"),
        (json!({"Ports": [{"Port": 1, "MutualTLSMode": "off"}]}), "Ports[0].MutualTLSMode"),
        (json!({"TrustedHops": 17}), "TrustedHops must be at most 16"),
        (
            json!({"PlaintextIntentions": true, "Destination": {"Addresses": ["a.b"], "Port": 1}}),
            "need a sidecar",
        ),
    ] {
        let error = read(fields).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let mut tcp = route(json!({"PathRegex": "/a.*"}));
    tcp["Protocol"] = "tcp".into();
    assert_eq!(crate::warnings(&read(tcp).unwrap()), ["RateLimits apply only to HTTP protocols"]);
}
