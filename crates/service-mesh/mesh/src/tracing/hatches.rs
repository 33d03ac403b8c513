//! Applies tracing to Envoy's HTTP listeners, including custom ones.
//! Escape hatches take precedence over the `Tracing` block of `proxy-defaults`.

use crate::{
    input::Proxy,
    kind::Kind,
    resources::Resources,
    settings::Settings,
    write::{
        json::managers,
        tracing::{self, no_sampling},
    },
};
use entries::proxy::{EscapeHatch, bootstrap::tracer};
use serde_json::Value as Json;

/// The tracing settings for all HTTP listeners of a proxy.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct TracingHatches {
    /// The parsed `envoy_listener_tracing_json` escape hatch.
    settings: Option<Json>,
    /// The tracing provider, from central configuration or from `envoy_tracing_json`.
    ///
    /// For `envoy_tracing_json`, this is the value that the proxy started with. Envoy would reject a newer value, because its bootstrap
    /// lacks the new collector's cluster.
    provider: Option<Json>,
}

/// Whether a log format or a setting may refer to metadata, in any of Envoy's spellings.
pub(crate) fn mentions_metadata(text: &str) -> bool {
    text.to_ascii_lowercase().contains("metadata")
}

impl TracingHatches {
    /// Whether the user's tracing settings may take a custom tag from Envoy's metadata.
    pub(crate) fn reads_metadata(&self) -> bool {
        self.settings.as_ref().is_some_and(|settings| mentions_metadata(&settings.to_string()))
    }

    /// Parses the listeners' tracing settings and the tracing provider. Invalid values are reported and omitted.
    pub(crate) fn new(
        out: &mut Resources,
        settings: &Settings,
        proxy: &Proxy,
        plan: Option<&proxy_plan::Tracing>,
    ) -> Self {
        let provider = serde_json::from_str(&proxy.tracer).ok().map(|value| tracer(&value));
        let [settings, provider] = [EscapeHatch::TRACING.read(settings), provider.transpose()]
            .map(|read| read.map_err(|why| out.report(Kind::Listener, "tracing", why.into())).ok().flatten());
        Self {
            settings: settings.or_else(|| plan.map(tracing::settings)),
            provider: plan.map(tracing::provider).or(provider),
        }
    }

    /// Returns the listener with tracing added, or `None` if tracing is not configured.
    pub(crate) fn apply(&self, name: &str, listener: &Json) -> Option<Json> {
        self.settings.as_ref().or(self.provider.as_ref())?;
        // Do not sample exposed paths, which serve health checks and metrics scrapes.
        let settings = self.settings.as_ref().filter(|_| !name.starts_with("exposed_path_"));
        let mut out = listener.clone();
        for tracing in managers(&mut out).filter_map(|manager| manager.get_mut("tracing")) {
            if let Some(settings) = settings.filter(|_| *tracing == no_sampling()) {
                *tracing = settings.clone();
            }
            if let (Some(provider), Json::Object(fields)) = (&self.provider, tracing) {
                fields.entry("provider").or_insert_with(|| provider.clone());
            }
        }
        Some(out)
    }
}
