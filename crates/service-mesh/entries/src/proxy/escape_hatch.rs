//! Escape hatches: proxy settings whose raw Envoy JSON replaces generated configuration.

use crate::refusal::Refusal;
use serde_json::{Value as Json, json};
use service_config::settings::Settings;
use types::entry::UpstreamSettings;

const CLUSTER_TYPE: &str = "envoy.config.cluster.v3.Cluster";
const LISTENER_TYPE: &str = "envoy.config.listener.v3.Listener";

/// A key of a proxy's `Config` map, and the protobuf message type of its value.
#[derive(Clone, Copy, Debug)]
pub struct EscapeHatch(&'static str, &'static str);

impl EscapeHatch {
    /// The escape hatch that replaces an upstream's cluster.
    pub const CLUSTER: Self = Self("envoy_cluster_json", CLUSTER_TYPE);
    /// The escape hatch that replaces an upstream's listener.
    pub const LISTENER: Self = Self("envoy_listener_json", LISTENER_TYPE);
    /// The escape hatch that replaces the local application's cluster.
    pub const LOCAL_CLUSTER: Self = Self("envoy_local_cluster_json", CLUSTER_TYPE);
    /// The escape hatch that replaces the public listener.
    pub const PUBLIC_LISTENER: Self = Self("envoy_public_listener_json", LISTENER_TYPE);
    /// The escape hatch that sets the tracing configuration of HTTP listeners.
    pub const TRACING: Self = Self(
        "envoy_listener_tracing_json",
        "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing",
    );

    /// Parses the message, if set, and converts its field names to snake case.
    ///
    /// # Errors
    /// Envoy would reject the message.
    pub fn read(self, config: &Settings) -> Result<Option<Json>, Refusal> {
        let Self(key, message) = self;
        let text = config.text(key);
        if text.trim().is_empty() {
            return Ok(None);
        }
        let mut value: Json =
            serde_json::from_str(text).map_err(|e| format!("{key} is not valid JSON: {e}"))?;
        super::require(value.is_object(), format_args!("{key} is not a JSON object"))?;
        if message == CLUSTER_TYPE && value["name"].as_str().is_none_or(str::is_empty) {
            // Envoy requires a cluster name, so supply a placeholder. An upstream's cluster gets its real name later.
            value["name"] = "local_app".into();
        }
        let value = envoy::validate(message, &value).map_err(|e| format!("{key}: {:.512}", e.to_string()))?;
        let has_chain = value.get("filter_chains").or_else(|| value.get("default_filter_chain")).is_some();
        if message == LISTENER_TYPE && !(has_chain && value.get("address").is_some()) {
            return Err(format!("{key}: a listener needs an address and a filter chain").into());
        }
        Ok(Some(value))
    }
}

/// Returns a warning for each invalid escape hatch of an upstream. These are not errors, because API clients expect these fields to accept
/// any text.
pub(crate) fn of_upstream(upstream: &UpstreamSettings) -> impl Iterator<Item = String> {
    let given = [
        (EscapeHatch::CLUSTER, &upstream.envoy_cluster_json),
        (EscapeHatch::LISTENER, &upstream.envoy_listener_json),
    ];
    given
        .into_iter()
        .filter_map(|(hatch, text)| hatch.read(&Settings::of(Some(json!({ hatch.0: text.as_str() })))).err())
        .map(String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_must_be_a_json_object() {
        let key = EscapeHatch::PUBLIC_LISTENER.0;
        for (text, problem) in [("1m30s", "is not valid JSON"), ("[]", "is not a JSON object")] {
            let error =
                EscapeHatch::PUBLIC_LISTENER.read(&Settings::of(Some(json!({ key: text })))).unwrap_err();
            assert!(error.to_string().starts_with(&format!("{key} {problem}")), "{error}");
        }
    }
}
