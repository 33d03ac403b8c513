#![allow(clippy::unwrap_used, clippy::panic, reason = "a failing test panics")]

use crate::{decode, encode, schema::schema, validate};
use proptest::prelude::*;
use serde_json::json;

const CLUSTER: &str = "envoy.config.cluster.v3.Cluster";

#[test]
fn the_schema_is_complete() {
    let schema = schema();
    assert!(schema.messages.len() > 1_000);
    assert!(schema.messages.is_sorted_by_key(|m| m.name));
    let lines = include_str!("schema.txt").lines();
    let fields = schema.messages.iter().map(|m| m.fields.len()).sum::<usize>();
    assert_eq!(lines.filter(|l| l.starts_with(' ')).count(), fields, "a field is of an unknown type");
}

#[test]
fn encoding_matches_protoc() {
    // The expected bytes come from `protoc --encode`.
    let cases = [
        ("google.protobuf.Duration", json!("1.5s"), "08011080cab5ee01"),
        ("google.protobuf.UInt32Value", json!(300), "08ac02"),
        ("google.protobuf.Struct", json!({ "a": 1 }), "0a0e0a01611209110000000000 00f03f"),
        ("envoy.config.core.v3.Address", json!({ "pipe": { "path": "/a" } }), "12040a022f61"),
    ];
    for (message, value, bytes) in cases {
        let ours: String = encode(message, &value).unwrap().iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(ours, bytes.replace(' ', ""), "{message}");
    }
}

#[test]
fn messages_round_trip() {
    let cluster = json!({
        "name": "a",
        "type": "EDS",
        "connect_timeout": "0.25s",
        "eds_cluster_config": { "eds_config": { "ads": {}, "resource_api_version": "V3" } },
        "circuit_breakers": { "thresholds": [{ "max_connections": 0 }, {}] },
        "typed_extension_protocol_options": { "x": {
            "@type": "type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
            "explicit_http_config": { "http2_protocol_options": {} } } },
        "metadata": { "filter_metadata": { "f": { "n": null, "l": [1.5, true, "x", { "o": {} }] } } },
        "upstream_connection_options": { "tcp_keepalive": { "keepalive_time": 9 } },
        "transport_socket": { "name": "t", "typed_config":
            { "@type": "type.googleapis.com/google.protobuf.StringValue", "value": "w" } },
    });
    assert_eq!(decode(CLUSTER, &encode(CLUSTER, &cluster).unwrap()).unwrap(), cluster);
    let as_in_json = json!({ "name": "a", "connectTimeout": "1s", "lbPolicy": 3 });
    let shown = json!({ "name": "a", "connect_timeout": "1s", "lb_policy": "RANDOM" });
    assert_eq!(decode(CLUSTER, &encode(CLUSTER, &as_in_json).unwrap()).unwrap(), shown);
}

#[test]
fn errors_have_the_field_path() {
    let listener = "envoy.config.listener.v3.Listener";
    let chains = |filter: serde_json::Value| json!({ "filter_chains": [{}, { "filters": [filter] }] });
    let cases = [
        (chains(json!({ "nam": "x" })), "Listener.filter_chains[1].filters[0].nam: Filter has no such field"),
        (
            chains(json!({ "typed_config": { "@type": "a/b.C" } })),
            "Listener.filter_chains[1].filters[0].typed_config: unknown message type \"b.C\"",
        ),
        (json!({ "name": 1 }), "Listener.name: expected a string"),
        (
            json!({ "traffic_direction": "UP" }),
            "Listener.traffic_direction: \"UP\" is not one of UNSPECIFIED, INBOUND, OUTBOUND",
        ),
        (
            json!({ "per_connection_buffer_limit_bytes": -1 }),
            "Listener.per_connection_buffer_limit_bytes: -1 is out of range",
        ),
        (
            json!({ "listener_filters_timeout": "soon" }),
            "Listener.listener_filters_timeout: expected a duration such as \"1.5s\"",
        ),
    ];
    for (value, text) in cases {
        assert_eq!(encode(listener, &value).unwrap_err().to_string(), text);
    }
}

#[test]
fn user_json_is_read_as_envoy_reads_it() {
    let written = json!({ "@type": format!("type.googleapis.com/{CLUSTER}"), "name": "a", "type": "strict_dns",
        "outlierDetection": { "consecutive5xx": { "value": 3 } }, "circuitBreakers": { "thresholds": {} } });
    let shown = json!({ "name": "a", "type": "STRICT_DNS",
        "outlier_detection": { "consecutive_5xx": 3 }, "circuit_breakers": { "thresholds": [{}] } });
    assert_eq!(validate(CLUSTER, &written), Ok(shown));
}

#[test]
fn validation_rules_name_their_field() {
    for (key, value, text) in [
        (
            "@type",
            json!("x/envoy.api.v2.Cluster"),
            "@type: expected type.googleapis.com/envoy.config.cluster.v3",
        ),
        ("name", json!(null), "name: must have a length of at least 1"),
        ("connect_timeout", json!("0s"), "connect_timeout: must be greater than 0"),
        ("connect_timeout", json!({ "minutes": 1 }), "minutes: Duration has no such field"),
        ("lb_policy", json!(99), "lb_policy: must be one of the defined values"),
        ("outlier_detection", json!({ "max_ejection_percent": 101 }), "percent: must be at most 100"),
        ("health_checks", json!([{}]), "health_checks[0].timeout: is required"),
        ("dns_resolvers", json!([{}]), "one of socket_address, pipe"),
    ] {
        let mut cluster = json!({ "name": "a" });
        cluster[key] = value;
        let error = validate(CLUSTER, &cluster).unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
}

#[test]
fn nesting_has_an_end() {
    let mut bytes = Vec::new();
    for _ in 0..10_000 {
        // Nest a `Value` in a list in another `Value`.
        let mut outer = vec![0x32];
        let inner = [vec![0x0a], length(bytes.len()), bytes].concat();
        outer.extend(length(inner.len()));
        outer.extend(inner);
        bytes = outer;
        if bytes.len() > 60_000 {
            break;
        }
    }
    assert!(decode("google.protobuf.Value", &bytes).is_err());
}

fn length(n: usize) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encode_length_delimiter(n, &mut out).unwrap();
    out
}

proptest! {
    #[test]
    fn foreign_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        for message in ["envoy.service.discovery.v3.DeltaDiscoveryRequest", "google.protobuf.Any", CLUSTER] {
            let _ = decode(message, &bytes);
        }
    }
}
