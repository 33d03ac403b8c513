//! Settings that the built-in proxy cannot apply. Any of them may be access control, so the listeners that they concern are left out.

use crate::{extensions::Side, kind::Kind, resources::Resources, settings::Settings};
use serde_json::Value as Json;
use types::{Str, record::NodeService};

/// Keys of a proxy's `Config` that replace a part of the inbound path.
const INBOUND_KEYS: [&str; 2] = ["envoy_public_listener_json", "envoy_local_cluster_json"];
/// The same of an upstream's `Config`.
const UPSTREAM_KEYS: [&str; 2] = ["envoy_listener_json", "envoy_cluster_json"];
/// Keys of a proxy's `Config` that have no effect on who is admitted.
const IGNORED_KEYS: [&str; 9] = [
    "envoy_listener_tracing_json",
    "envoy_tracing_json",
    "envoy_stats_sinks_json",
    "envoy_extra_stats_sinks_json",
    "envoy_statsd_url",
    "envoy_dogstatsd_url",
    "envoy_prometheus_bind_addr",
    "envoy_extra_static_clusters_json",
    "envoy_extra_static_listeners_json",
];

/// The report for a setting that closes no listener. `connect explain` recognises it by this text, also from older agents.
pub const IGNORED_SETTING: &str = "it is ignored, because it needs Envoy";

fn is_set(settings: &Settings, key: &str) -> bool {
    settings.get(key).is_some_and(|value| !value.is_null() && value != "")
}

/// The report for a listener that is left out because of this setting.
pub(crate) fn closed_by(setting: &str) -> String {
    format!("it refuses all traffic, because {setting} needs Envoy")
}

/// The key of an upstream's `Config` that keeps the built-in proxy from serving it.
pub(crate) fn unsupported_in_upstream(settings: &Settings) -> Option<&'static str> {
    UPSTREAM_KEYS.into_iter().find(|key| is_set(settings, key))
}

/// Removes the listeners whose extensions or escape hatches the built-in proxy would skip, and reports the settings that it ignores.
pub(crate) fn restrict(out: &mut Resources, service: &NodeService) {
    let settings = Settings::new(service.proxy.as_ref().and_then(|proxy| proxy.config.as_ref()));
    let custom = INBOUND_KEYS.into_iter().find(|key| is_set(&settings, key));
    let closed = out.of_kind(Kind::Listener).filter_map(|(name, listener)| {
        let filters = listener.to_json(Kind::Listener)["filter_chains"][0]["filters"].clone();
        let last = filters.as_array().and_then(|all| all.last()).unwrap_or(&Json::Null);
        let cluster = last["typed_config"]["cluster"].as_str().unwrap_or_default();
        let custom = custom.filter(|_| Side::of(Kind::Listener, name) == Some(Side::Inbound));
        let setting = custom.or_else(|| out.extensions().needing_envoy(name, cluster))?;
        Some((name.clone(), closed_by(setting)))
    });
    for (name, why) in closed.collect::<Vec<(Str, String)>>() {
        out.remove(Kind::Listener, &name);
        out.report(Kind::Listener, &name, why);
    }
    let keys = IGNORED_KEYS.into_iter().filter(|key| is_set(&settings, key)).map(str::to_owned);
    let ignored: Vec<String> = keys.chain(out.extensions().optional().map(str::to_owned)).collect();
    for setting in ignored {
        out.report(Kind::Listener, &setting, IGNORED_SETTING.to_owned());
    }
    out.keep_nothing();
}
