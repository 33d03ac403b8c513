//! Config entries that use every field of format 4.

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
    /// `tagged.rs` registers an instance with this field.
    const OF_INSTANCES: &str = "NodeService.min_health_percent";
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
        let used = BTreeSet::from_iter(FIELDS.map(|(field, _)| field).into_iter().chain([OF_INSTANCES]));
        assert_eq!(recorded, used, "set each new field in `gateway`, and list it in `FIELDS`");
        let entries = json!(gateway("PEM"));
        for (field, pointer) in FIELDS {
            assert!(entries.pointer(pointer).is_some(), "{field} is not set at {pointer}");
        }
    }
}
