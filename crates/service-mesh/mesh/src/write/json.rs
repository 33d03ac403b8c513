//! Building blocks for the JSON form of Envoy messages.

use proxy_plan::{Address, Ppm};
use serde_json::{Value as Json, json};
use std::time::Duration;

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

pub(super) fn duration(time: Duration) -> Json {
    seconds(time.as_nanos().try_into().unwrap_or(i64::MAX))
}

pub(super) fn percent(share: Ppm) -> Json {
    json!({ "value": f64::from(share.0) / 10_000.0 })
}

/// A repeated field, omitted if it is empty.
pub(super) fn list<T>(items: &[T]) -> Option<&[T]> {
    (!items.is_empty()).then_some(items)
}

/// A string field, omitted if it is empty.
pub(super) fn text(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

pub(crate) fn socket(address: &str, port: u16) -> Json {
    json!({ "socket_address": { "address": address, "port_value": port } })
}

pub(super) fn address(address: &Address) -> Json {
    match address {
        Address::Tcp(host, port) => socket(host, *port),
        Address::Unix(path, mode) => json!({ "pipe": some(json!({ "path": path, "mode": mode })) }),
    }
}

pub(super) fn single_address(cluster: &str, address: Json) -> Json {
    json!({ "cluster_name": cluster, "endpoints": [{ "lb_endpoints": [{ "endpoint": { "address": address } }] }] })
}

pub(crate) fn static_cluster(name: &str, address: Json) -> Json {
    json!({ "name": name, "type": "STATIC", "connect_timeout": "5s", "load_assignment": single_address(name, address) })
}

/// The `ConfigSource` for resources that are delivered over the proxy's ADS stream.
pub(super) fn ads(fetch_timeout: Option<Duration>) -> Json {
    some(
        json!({ "ads": {}, "resource_api_version": "V3", "initial_fetch_timeout": fetch_timeout.map(duration) }),
    )
}

pub(crate) fn filter(name: &str, message: &str, settings: Json) -> Json {
    let mut out = json!({ "name": name });
    out["typed_config"] = typed(&format!("envoy.extensions.filters.{message}"), settings);
    out
}

pub(crate) fn http_options(settings: Json) -> Json {
    let message = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    json!({ message: typed(message, settings) })
}

/// Looks up a field of a user-supplied message by its protobuf or JSON name.
pub(crate) fn field<'a>(of: &'a mut Json, name: &str, in_json: &str) -> Option<&'a mut Json> {
    let name = if of.get(name).is_some() { name } else { in_json };
    of.get_mut(name)
}

/// Returns the list of network filters of each filter chain of a listener.
pub(crate) fn network_filters(listener: &mut Json) -> impl Iterator<Item = &mut Vec<Json>> {
    let chains = field(listener, "filter_chains", "filterChains").and_then(Json::as_array_mut);
    chains.into_iter().flatten().filter_map(|chain| chain.get_mut("filters")?.as_array_mut())
}

/// The settings of each HTTP connection manager in a listener.
pub(crate) fn managers(listener: &mut Json) -> impl Iterator<Item = &mut Json> {
    network_filters(listener).flatten().filter_map(|filter| {
        let settings = field(filter, "typed_config", "typedConfig")?;
        let is = settings["@type"].as_str().is_some_and(|kind| kind.ends_with(".HttpConnectionManager"));
        is.then_some(settings)
    })
}
