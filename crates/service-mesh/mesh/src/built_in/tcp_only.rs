//! Support for the built-in proxy of earlier releases, which reads Envoy's resources and ignores unknown fields.

use super::{IGNORED_SETTING, INBOUND_KEYS, closed_by, is_set};
use crate::{extensions::Side, kind::Kind, resources::Resources, settings::Settings};
use serde_json::Value as Json;
use types::{Str, record::NodeService};

/// Unsupported `Config` keys that are safe to ignore, because they do not control access.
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

/// Removes the listeners that need an extension or escape hatch, because the TCP-only built-in proxy would serve them without that setting.
/// Also reports the settings that it ignores.
pub(crate) fn restrict(out: &mut Resources, service: &NodeService) {
    let settings = Settings::new(service.proxy.as_ref().and_then(|proxy| proxy.config.as_ref()));
    let custom = INBOUND_KEYS.into_iter().find(|key| is_set(&settings, key));
    let closed = out.of_kind(Kind::Listener).filter_map(|(name, listener)| {
        let filters = listener.to_json(Kind::Listener)["filter_chains"][0]["filters"].clone();
        let last = filters.as_array().and_then(|all| all.last()).unwrap_or(&Json::Null);
        let cluster = last["typed_config"]["cluster"].as_str().unwrap_or_default();
        let custom = custom.filter(|_| Side::of(Kind::Listener, name) == Some(Side::Inbound));
        let setting =
            custom.or_else(|| out.extensions().needing_envoy(name, (Kind::Cluster, cluster), false))?;
        Some((name.clone(), closed_by(setting)))
    });
    for (name, why) in closed.collect::<Vec<(Str, String)>>() {
        out.remove(Kind::Listener, &name);
        out.report(Kind::Listener, &name, why);
    }
    let keys = IGNORED_KEYS.into_iter().filter(|key| is_set(&settings, key)).map(str::to_owned);
    let ignored: Vec<String> = keys.chain(out.extensions().ignored(false).map(str::to_owned)).collect();
    for setting in ignored {
        out.report(Kind::Listener, &setting, IGNORED_SETTING.to_owned());
    }
    out.keep_nothing();
}
