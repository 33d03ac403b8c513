//! Config entries that use every tagged field.

use serde_json::{Value, json};

/// The name of the gateway and of both routes.
pub(super) const NAME: &str = "tagged";

/// An API gateway and its routes. `ca` is any PEM certificate.
pub(super) fn gateway(ca: &str) -> [Value; 3] {
    let certificate = json!({"Kind": "inline-certificate", "Name": "inline"});
    let access = json!([{"Action": "deny", "IPs": ["192.0.2.0/24"]}, {"Action": "allow"}]);
    let tls = json!({"CA": ca, "SNI": "billing.example", "SubjectAltNames": ["billing.internal"]});
    let billing = json!({"Name": "billing", "Addresses": ["192.0.2.7:8443"], "TLS": tls});
    let mut with_http2 = billing.clone();
    with_http2["HTTP2"] = true.into();
    [
        json!({
            "Kind": "api-gateway", "Name": NAME, "BackendCertificate": certificate,
            "Listeners": [
                {
                    "Name": "https", "Port": 443, "Protocol": "http", "Access": access, "RoutePriorities": true,
                    "TLS": {
                        "Certificates": [certificate], "ClientCA": ca,
                        "ClientCertificateOptional": true, "AcceptUntrusted": true,
                    },
                },
                {"Name": "tcp", "Port": 9000, "Protocol": "tcp"},
            ],
        }),
        json!({
            "Kind": "http-route", "Name": NAME, "Parents": [{"Name": NAME, "SectionName": "https"}],
            "Rules": [{
                "Priority": 7, "Filters": {"Access": access},
                "Services": [{"Name": "web", "Port": 8080}, {"Name": "billing"}, {"Name": "lost"}],
            }],
            "ExternalServices": [with_http2, {"Name": "lost", "Unresolved": true}],
        }),
        json!({
            "Kind": "tcp-route", "Name": NAME, "Parents": [{"Name": NAME, "SectionName": "tcp"}],
            "Services": [{"Name": "ext", "Port": 5432}],
            "ExternalServices": [billing],
        }),
    ]
}

/// The fields of entries that format 6 adds, each with its JSON pointer in the result of [`newer`].
pub(super) const NEWER_FIELDS: [(&str, &str); 14] = [
    ("ServiceDefaults.max_request_headers_kb", "/0/MaxRequestHeadersKB"),
    (
        "UpstreamLimits.passive_health_check",
        "/0/UpstreamConfig/Defaults/Limits/PassiveHealthCheck/MaxFailures",
    ),
    (
        "PassiveHealthCheck.consecutive_5xx",
        "/0/UpstreamConfig/Defaults/Limits/PassiveHealthCheck/Consecutive5xx",
    ),
    (
        "PassiveHealthCheck.consecutive_gateway_failure",
        "/0/UpstreamConfig/Defaults/Limits/PassiveHealthCheck/ConsecutiveGatewayFailure",
    ),
    (
        "PassiveHealthCheck.enforcing_consecutive_gateway_failure",
        "/0/UpstreamConfig/Defaults/Limits/PassiveHealthCheck/EnforcingConsecutiveGatewayFailure",
    ),
    ("MeshDirectionTls.ecdh_curves", "/1/TLS/Incoming/ECDHCurves"),
    ("ApiGateway.tls", "/2/TLS/Enabled"),
    ("ApiGateway.defaults", "/2/Defaults/MaxConnections"),
    ("ApiGatewayListener.max_request_headers_kb", "/2/Listeners/0/MaxRequestHeadersKB"),
    ("ApiGatewayTls.sds", "/2/Listeners/0/TLS/SDS"),
    ("HttpService.tls", "/3/Rules/0/Services/0/TLS/SDS"),
    ("HttpService.limits", "/3/Rules/0/Services/0/Limits/MaxConnections"),
    ("TcpService.tls", "/4/Services/0/TLS/SDS"),
    ("TcpService.limits", "/4/Services/0/Limits/MaxConnections"),
];

/// Entries with the fields of format 6. The first has only optional ones.
pub(super) fn newer() -> [Value; 5] {
    let (tls, limits) =
        (json!({"SDS": {"ClusterName": "sds", "CertResource": "edge"}}), json!({"MaxConnections": 9}));
    let check = json!({"MaxFailures": 2, "Consecutive5xx": 3, "ConsecutiveGatewayFailure": 4, "EnforcingConsecutiveGatewayFailure": 100});
    let services = |name: &str| json!([{"Name": name, "TLS": tls, "Limits": limits}]);
    [
        json!({
            "Kind": "service-defaults", "Name": "newer", "Protocol": "http", "MaxRequestHeadersKB": 96,
            "UpstreamConfig": {"Defaults": {"Limits": {"PassiveHealthCheck": check}}},
        }),
        json!({"Kind": "mesh", "TLS": {"Incoming": {"ECDHCurves": ["X25519"]}}}),
        json!({
            "Kind": "api-gateway", "Name": "newer", "TLS": {"Enabled": true}, "Defaults": limits,
            "Listeners": [
                {"Name": "https", "Port": 443, "Protocol": "http", "MaxRequestHeadersKB": 96, "TLS": tls},
                {"Name": "tcp", "Port": 9000, "Protocol": "tcp"},
            ],
        }),
        json!({
            "Kind": "http-route", "Name": "newer", "Parents": [{"Name": "newer", "SectionName": "https"}],
            "Rules": [{"Services": services("newer")}],
        }),
        json!({"Kind": "tcp-route", "Name": "newer", "Parents": [{"Name": "newer", "SectionName": "tcp"}], "Services": services("ext")}),
    ]
}

/// The `*/*` intentions, which deny one caller.
pub(super) fn all_namespaces(denied: &str) -> Value {
    let sources = json!([{"Name": denied, "Action": "deny"}]);
    json!({"Kind": "service-intentions", "Namespace": "*", "Name": "*", "Sources": sources})
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const RECORDED: &str = include_str!("../../../crates/base/types/src/codec/tags.txt");
    /// Records that exist only in the tests of the codec.
    const TEST_RECORDS: [&str; 2] = ["Earlier.", "Later."];
    /// `tagged.rs` registers an instance with the first. The others need ACLs, which the upgrade test has not.
    const NOT_OF_ENTRIES: [&str; 3] =
        ["NodeService.min_health_percent", "AclToken.name", "AuthMethod.token_name_format"];
    /// The fields that format 4 adds, each with its JSON pointer in the result of [`gateway`].
    const FIELDS: [(&str, &str); 10] = [
        ("ApiGateway.backend_certificate", "/0/BackendCertificate"),
        ("ApiGatewayListener.access", "/0/Listeners/0/Access"),
        ("ApiGatewayListener.route_priorities", "/0/Listeners/0/RoutePriorities"),
        ("ApiGatewayTls.accept_untrusted", "/0/Listeners/0/TLS/AcceptUntrusted"),
        ("HttpFilters.access", "/1/Rules/0/Filters/Access"),
        ("HttpRoute.external_services", "/1/ExternalServices"),
        ("HttpRule.priority", "/1/Rules/0/Priority"),
        ("HttpService.port", "/1/Rules/0/Services/0/Port"),
        ("TcpRoute.external_services", "/2/ExternalServices"),
        ("TcpService.port", "/2/Services/0/Port"),
    ];

    #[test]
    fn the_entries_use_every_tagged_field() {
        let tagged = RECORDED.lines().filter(|line| !line.starts_with('#') && !line.ends_with(" packed"));
        let recorded: BTreeSet<_> = tagged
            .filter_map(|line| Some(line.split_once(' ')?.0))
            .filter(|field| !TEST_RECORDS.iter().any(|record| field.starts_with(record)))
            .collect();
        let used = BTreeSet::from_iter(
            FIELDS.iter().chain(&NEWER_FIELDS).map(|(field, _)| *field).chain(NOT_OF_ENTRIES),
        );
        assert_eq!(recorded, used, "set each new field in `newer`, and list it in `NEWER_FIELDS`");
        let entries = json!(gateway("PEM"));
        for (field, pointer) in FIELDS {
            assert!(entries.pointer(pointer).is_some(), "{field} is not set at {pointer}");
        }
    }
}
