//! Settings that the built-in proxy cannot apply. If such a setting may control access, the affected traffic fails closed. Any other
//! unsupported setting is reported and ignored.

mod plans;
pub(crate) mod tcp_only;
#[cfg(test)]
mod tests;

pub(crate) use plans::Plans;

use crate::settings::Settings;

/// The key of a proxy's `Config` that replaces the application's cluster.
const LOCAL_CLUSTER_KEY: &str = "envoy_local_cluster_json";
/// The escape hatches in a proxy's `Config` that affect inbound traffic.
const INBOUND_KEYS: [&str; 2] = ["envoy_public_listener_json", LOCAL_CLUSTER_KEY];
/// The key of an upstream's `Config` that replaces its cluster.
pub(crate) const CLUSTER_KEY: &str = "envoy_cluster_json";
/// Keys of an upstream's `Config` that replace its listener or cluster.
const UPSTREAM_KEYS: [&str; 2] = ["envoy_listener_json", CLUSTER_KEY];

/// The message for an ignored, unsupported setting. Keep it stable: `connect explain` matches it, also in older agents' reports.
pub const IGNORED_SETTING: &str = "it is ignored, because it needs Envoy";

pub(crate) fn is_set(settings: &Settings, key: &str) -> bool {
    settings.get(key).is_some_and(|value| !value.is_null() && value != "")
}

/// The message for a listener or cluster that rejects all traffic because `setting` is unsupported.
pub(crate) fn closed_by(setting: &str) -> String {
    format!("it refuses all traffic, because {setting} needs Envoy")
}

/// Returns the first key in an upstream's `Config` that prevents the built-in proxy from serving that upstream.
pub(crate) fn unsupported_in_upstream(settings: &Settings) -> Option<&'static str> {
    UPSTREAM_KEYS.into_iter().find(|key| is_set(settings, key))
}
