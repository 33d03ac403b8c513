//! Building blocks for the JSON form of Envoy messages.

use serde_json::{Value as Json, json};

/// Adds the `@type` field that makes `value` a protobuf `Any`.
pub(crate) fn typed(message: &str, mut value: Json) -> Json {
    if let Json::Object(fields) = &mut value {
        fields.insert("@type".into(), format!("{}{message}", envoy::TYPE_PREFIX).into());
    }
    value
}

/// Removes the `null` fields of an object.
pub(crate) fn some(mut value: Json) -> Json {
    if let Json::Object(fields) = &mut value {
        fields.retain(|_, v| !v.is_null());
    }
    value
}

/// Nanoseconds as a protobuf `Duration`, clamped to Envoy's range.
pub(crate) fn seconds(ns: i64) -> Json {
    let ns = ns.clamp(0, envoy::SECONDS_MAX * 1_000_000_000);
    let (whole, part) = (ns / 1_000_000_000, ns % 1_000_000_000);
    match part {
        0 => format!("{whole}s"),
        part => format!("{whole}.{part:09}s"),
    }
    .into()
}

pub(crate) fn milliseconds(ms: i64) -> Json {
    seconds(ms.saturating_mul(1_000_000))
}

/// A TCP address.
pub(crate) fn socket(address: &str, port: i64) -> Json {
    json!({ "socket_address": { "address": address, "port_value": port } })
}

/// A cluster with one address.
pub(crate) fn static_cluster(name: &str, connect_timeout_ms: i64, address: Json) -> Json {
    let endpoints = json!([{ "lb_endpoints": [{ "endpoint": { "address": address } }] }]);
    json!({
        "name": name,
        "type": "STATIC",
        "connect_timeout": milliseconds(connect_timeout_ms),
        "load_assignment": { "cluster_name": name, "endpoints": endpoints },
    })
}
