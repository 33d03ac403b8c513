//! Validates settings for Envoy's bootstrap. An invalid value in proxy-defaults would prevent every proxy from starting.

use super::{Checked, require};
use crate::refusal::Refusal;
use serde_json::Value as Json;
use service_config::settings::{Settings, duration_ns};
use std::net::SocketAddr;

/// Keys that hold JSON, with their protobuf message types.
const MESSAGES: [(&str, &str); 5] = [
    ("envoy_extra_static_clusters_json", "envoy.config.cluster.v3.Cluster"),
    ("envoy_extra_static_listeners_json", "envoy.config.listener.v3.Listener"),
    ("envoy_extra_stats_sinks_json", "envoy.config.metrics.v3.StatsSink"),
    ("envoy_stats_config_json", "envoy.config.metrics.v3.StatsConfig"),
    ("envoy_tracing_json", "envoy.config.trace.v3.Tracing"),
];

/// Parses the value of `key` as comma-separated JSON objects, optionally in brackets.
///
/// # Errors
/// The value is not JSON.
pub fn messages(config: &Settings, key: &str) -> Result<Vec<Json>, Refusal> {
    let text = config.text(key).trim();
    let list = if text.starts_with('[') { text.to_owned() } else { format!("[{text}]") };
    let mut list: Vec<Json> =
        serde_json::from_str(&list).map_err(|e| format!("{key} is not valid JSON: {e}"))?;
    // Strip `@type`. Users add it because other `envoy_*_json` keys take it, but Envoy's bootstrap has no such field.
    for fields in list.iter_mut().filter_map(Json::as_object_mut) {
        fields.remove("@type");
    }
    Ok(list)
}

/// Checks the tracing provider of `envoy_tracing_json` for use in listeners.
///
/// # Errors
/// It is invalid, or of a type that only a custom build of Envoy knows.
pub fn tracer(provider: &Json) -> Result<Json, Refusal> {
    envoy::validate("envoy.config.trace.v3.Tracing.Http", provider).map_err(|e| e.to_string().into())
}

/// The address of a listener for metrics.
///
/// # Errors
/// The value is not an IP address with a port.
pub fn bind_address(config: &Settings, key: &str) -> Result<Option<SocketAddr>, Refusal> {
    match config.text(key).trim() {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_e| {
            format!(
                "invalid {key}: {:?} is no address with a port such as 0.0.0.0:9102",
                format!("{text:.64}")
            )
            .into()
        }),
    }
}

/// `envoy_stats_flush_interval` in seconds, the only unit that Envoy reads.
///
/// # Errors
/// The value is not a duration in Envoy's range.
pub fn flush_interval(config: &Settings) -> Result<Option<String>, Refusal> {
    let text = config.text("envoy_stats_flush_interval").trim();
    match duration_ns(text).map(|ns| ns / 1_000_000) {
        _ if text.is_empty() => Ok(None),
        Some(ms @ 1..300_000) => Ok(Some(format!("{}s", ms as f64 / 1000.0))),
        _ => Err("envoy_stats_flush_interval must be a duration of at least 1ms and less than 5m".into()),
    }
}

pub(super) fn check(config: &Settings) -> Checked {
    for (key, message) in MESSAGES {
        for value in messages(config, key)? {
            match envoy::validate(message, &value) {
                Err(error) if !error.unknown_type => {
                    return Err(format!("{key}: {:.512}", error.to_string()).into());
                }
                _ => {}
            }
        }
    }
    let prometheus = bind_address(config, "envoy_prometheus_bind_addr")?;
    let stats = bind_address(config, "envoy_stats_bind_addr")?;
    require(
        stats.is_none() || stats != prometheus,
        "envoy_prometheus_bind_addr and envoy_stats_bind_addr must differ",
    )?;
    for key in ["envoy_statsd_url", "envoy_dogstatsd_url"] {
        let url = config.text(key).trim();
        let udp = url.strip_prefix("udp://").is_some_and(|at| at.parse::<SocketAddr>().is_ok());
        let unix = key == "envoy_dogstatsd_url" && url.starts_with("unix://");
        // A URL with environment variables cannot be validated here, because they are expanded on the proxy's host.
        require(
            url.is_empty() || udp || unix || url.contains('$'),
            format_args!("{key} must be udp://IP:PORT"),
        )?;
    }
    let mut tags = config.list("envoy_stats_tags").iter().filter_map(Json::as_str);
    require(tags.all(|tag| !tag.is_empty() && !tag.starts_with('=')), "envoy_stats_tags: a tag has no name")?;
    flush_interval(config).map(drop)
}
