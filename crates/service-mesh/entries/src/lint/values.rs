//! Values that are accepted, but are probably not what their author meant.

use super::{Linter, Problem};
use crate::document::{Document, PROTOCOLS, Value, fields_of, invalid_choice, members};
use syntax::{Data, Member};
use types::entry::{EntryKind, Shape};

/// The proxy `Config` keys that Praetor or Consul reads. Third-party proxies may read other keys, so only likely typos are reported.
const PROXY_KEYS: &str = "protocol bind_address bind_port local_service_address handshake_timeout_ms connect_timeout_ms \
    local_connect_timeout_ms local_request_timeout_ms local_idle_timeout_ms xds_fetch_timeout_ms max_inbound_connections \
    max_request_headers_kb balance_inbound_connections balance_outbound_connections envoy_bootstrap_json_tpl envoy_cluster_json \
    envoy_dns_discovery_type envoy_dogstatsd_url envoy_extra_static_clusters_json envoy_extra_static_listeners_json \
    envoy_extra_stats_sinks_json envoy_gateway_bind_addresses envoy_gateway_bind_tagged_addresses \
    envoy_gateway_max_concurrent_streams envoy_gateway_max_connections envoy_gateway_no_default_bind \
    envoy_gateway_remote_tcp_enable_keepalive envoy_gateway_remote_tcp_keepalive_interval envoy_gateway_remote_tcp_keepalive_probes \
    envoy_gateway_remote_tcp_keepalive_time envoy_gateway_request_headers_timeout_ms envoy_listener_json envoy_listener_tracing_json \
    envoy_local_cluster_json envoy_prometheus_bind_addr envoy_public_listener_json envoy_ready_bind_addr envoy_stats_bind_addr \
    envoy_stats_config_json envoy_stats_flush_interval envoy_stats_sinks_json envoy_stats_tags envoy_statsd_url \
    envoy_telemetry_collector_bind_socket_dir envoy_tracing_json envoy_server_header_name envoy_suppress_envoy_headers";

/// The top-level `Arguments` of the built-in extensions.
const ARGUMENTS: &str = "ProxyType Listener ListenerType Script InsertOptions Config Protocol PluginConfig Debug Patches ARN \
    PayloadPassthrough InvocationMode";

/// Maximum number of keys per opaque map that are checked for typos.
const KEYS_MAX: usize = 256;

/// One millisecond in nanoseconds. A shorter timeout or interval is reported as a likely mistake.
const MILLISECOND: i64 = 1_000_000;

impl Linter<'_> {
    pub(super) fn values(&mut self, document: &Document<'_>) {
        for value in &document.values {
            if let Some(message) =
                missing_unit(value).or_else(|| wildcard(value)).or_else(|| value.invalid_choice())
            {
                self.add(Problem::Suspicious, &value.path, message);
            }
            for member in members(value.node).iter().take(KEYS_MAX) {
                let message = match (value.field.record, value.field.name) {
                    ("ProxyDefaults", "Config") => proxy_setting(member),
                    ("EnvoyExtension", "Arguments") => misspelt(&member.key, ARGUMENTS),
                    _ => break,
                };
                if let Some(message) = message {
                    self.add(Problem::Suspicious, &format!("{}.{}", value.path, member.key), message);
                }
            }
        }
    }
}

fn wildcard(value: &Value<'_>) -> Option<String> {
    let is_literal = matches!(value.field.name, "PathPrefix" | "PathExact");
    (is_literal && value.text().contains('*'))
        .then(|| "* is not a wildcard here; use a PathPrefix without it, or PathRegex".to_owned())
}

fn missing_unit(value: &Value<'_>) -> Option<String> {
    let nanoseconds = match (value.shape, &value.node.data) {
        (Shape::Nanos, Data::Int(nanoseconds)) => *nanoseconds,
        (Shape::Span, Data::Text(text)) => api::duration::parse_ns(text).ok()?,
        (Shape::Int, Data::Int(count)) if value.field.name.ends_with("Ms") => {
            return few_milliseconds(*count);
        }
        _ => return None,
    };
    (1..MILLISECOND).contains(&nanoseconds).then(|| {
        format!(
            "this is {nanoseconds} nanoseconds; write a unit, as in \"{nanoseconds}s\" or \"{nanoseconds}ms\""
        )
    })
}

fn few_milliseconds(count: i64) -> Option<String> {
    (1..10).contains(&count).then(|| format!("this is {count} ms; for seconds, write {count}000"))
}

fn proxy_setting(Member { key, value, .. }: &Member) -> Option<String> {
    if let Some(field) =
        fields_of(EntryKind::ProxyDefaults).iter().find(|f| !f.record.is_empty() && is_same(key, f.name))
    {
        return Some(format!("it has no effect inside Config; move {} to the top level", field.name));
    }
    let Some(known) = PROXY_KEYS.split(' ').find(|known| is_same(key, known)) else {
        return misspelt(key, PROXY_KEYS);
    };
    match &value.data {
        Data::Text(text) if known == "protocol" => invalid_choice(text, PROTOCOLS),
        Data::Text(text) if known.ends_with("_ms") => match text.trim().parse() {
            Ok(count) => few_milliseconds(count),
            Err(_) => Some("it is ignored; write a number of milliseconds, without a unit".to_owned()),
        },
        Data::Int(count) if known.ends_with("_ms") => few_milliseconds(*count),
        _ => None,
    }
}

fn misspelt(key: &str, known: &str) -> Option<String> {
    let nearest = syntax::nearest(key, known.split(' ')).filter(|nearest| !is_same(key, nearest))?;
    Some(format!("the key is ignored; did you mean {nearest:?}?"))
}

/// Compares keys of opaque maps, ignoring case and underscores.
fn is_same(key: &str, known: &str) -> bool {
    key.replace('_', "").eq_ignore_ascii_case(&known.replace('_', ""))
}
