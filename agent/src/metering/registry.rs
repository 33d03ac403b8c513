//! The agent's metrics registry and sinks.

use crate::{error::StartError, world::World};
use config::{RuntimeConfig, settings::TelemetrySettings};
use runtime::Tasks;
use telemetry::{Metrics, metrics::PrefixFilter};

/// Builds the metric filter from `prefix_filter`.
pub fn filter(settings: &TelemetrySettings, default: bool) -> PrefixFilter {
    let allowed = settings.allowed_prefixes.iter().map(|p| format!("+{p}"));
    let rules: Vec<String> =
        allowed.chain(settings.blocked_prefixes.iter().map(|p| format!("-{p}"))).collect();
    PrefixFilter::parse(&settings.metrics_prefix, &rules, default).0
}

/// Creates the registry and starts the configured sinks.
///
/// # Errors
/// A sink address is invalid.
pub async fn start(config: &RuntimeConfig, world: &World, tasks: &Tasks) -> Result<Metrics, StartError> {
    let t = &config.telemetry;
    let sinks = telemetry::sinks::SinkConfig {
        statsd: t.statsd_address.to_string(),
        statsite: t.statsite_address.to_string(),
        dogstatsd: t.dogstatsd_addr.to_string(),
        dogstatsd_tags: t.dogstatsd_tags.iter().map(ToString::to_string).collect(),
    };
    let sinks = sinks.sinks();
    let metrics = Metrics::new(
        telemetry::MetricsConfig {
            prefix: t.metrics_prefix.to_string(),
            hostname: (!t.disable_hostname).then(platform::host::name),
            filter: filter(t, t.filter_default),
            prometheus_retention: t.prometheus_retention,
            table: telemetry::metrics::TABLE,
            server: config.server,
            sinks: sinks.len(),
            ..telemetry::MetricsConfig::default()
        },
        world.clock.clone(),
    );
    for (number, sink) in sinks.into_iter().enumerate() {
        if !t.retry_failed_connection {
            sink.try_out(&*world.net).await.map_err(|e| StartError::Setting(e.to_string()))?;
        }
        let shutdown = tasks.shutdown().clone();
        tasks.spawn("metrics sink", sink.run(number, metrics.clone(), world.net.clone(), shutdown));
    }
    tasks.spawn("metrics", metrics.clone().run(tasks.shutdown().clone()));
    Ok(metrics)
}
