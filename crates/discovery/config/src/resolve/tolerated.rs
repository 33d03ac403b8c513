//! Mistakes that Consul rejects. They are only warnings here, because earlier Praetor releases accepted them.

use super::Reader;
use crate::{merge::Value, quote, settings::RuntimeConfig};

pub(super) fn warn(r: &Reader<'_>, c: &RuntimeConfig) {
    for service in c.services.iter().filter(|s| s.native && s.port == 0 && s.socket_path.is_empty()) {
        r.warn(format!(
            "service {}: connect.native needs a port or a socket_path to be reached",
            quote(&service.name)
        ));
    }
    let services = c.services.iter().flat_map(|s| std::iter::once(s).chain(s.sidecar.as_deref()));
    for check in services.flat_map(|s| &s.checks).chain(&c.checks) {
        let has_target = [&check.grpc, &check.http, &check.tcp, &check.udp].iter().any(|t| !t.is_empty());
        if has_target && !check.script_args.is_empty() {
            r.warn(format!("check {}: args is ignored beside grpc, http, tcp or udp", quote(&check.name)));
        }
    }
    if !c.server && c.connect.ca_provider == "vault" && c.connect.ca_config.is_empty() {
        r.warn("connect.ca_provider is ignored on a client; a server would also need connect.ca_config");
    }
    if r.get("services").is_some_and(has_empty_socket_mode) {
        r.warn("an empty local_bind_socket_mode is ignored");
    }
    let interval = api::duration::parse_ns(r.text("raft_snapshot_interval"));
    if c.server && interval.is_ok_and(|ns| ns != 0 && ns < 5_000_000) {
        r.warn("raft_snapshot_interval should be at least 5ms");
    }
    let prefix = &c.telemetry.metrics_prefix;
    let is_valid = prefix.chars().all(|ch| ch.is_ascii_alphanumeric() || "_:.-".contains(ch));
    if !is_valid && !c.telemetry.prometheus_retention.is_zero() {
        r.warn(format!(
            "telemetry.metrics_prefix: the special characters of {} become _ for Prometheus",
            quote(prefix)
        ));
    }
}

fn has_empty_socket_mode(value: &Value) -> bool {
    match value {
        Value::List(items) => items.iter().any(has_empty_socket_mode),
        Value::Map(block) => {
            matches!(block.get("local_bind_socket_mode"), Some(Value::Text(mode)) if mode.is_empty())
                || block.0.values().any(has_empty_socket_mode)
        }
        _ => false,
    }
}
